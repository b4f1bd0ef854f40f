//! Keeps an object's S3 state across a native write that edits it or changes only its metadata.

use hay_metadata::s3::ObjectEncryption;

use crate::schema::s3::multipart::PartList;
use crate::schema::s3::objects::ObjectAttributes;
use crate::schema::values::{Attribute, Content, EntryRow};
use crate::tree::labels;

/// The type that the native API reports for a file without one, and that a client therefore sends back.
const DEFAULT_CONTENT_TYPE: &str = "application/octet-stream";

/// Adds the S3 state of `old` to the `attributes` of its replacement, if that has the same data and other user
/// metadata. This is how a native client sets a mode or time. Locks are those of the new write.
pub(crate) fn keep_state(old: &EntryRow, content: &Content, attributes: &mut Vec<Attribute>) {
    let Some(state) = old.object() else { return };
    if old.content.hash() != content.hash()
        || matches!(state.encryption, ObjectEncryption::Customer(_))
        || user_metadata(&old.attributes) == user_metadata(attributes)
    {
        return;
    }
    let mut kept = Box::<ObjectAttributes>::default();
    attributes.retain_mut(|attribute| match attribute {
        Attribute::Object(new) => {
            kept = std::mem::take(new);
            false
        }
        _ => true,
    });
    if state.encryption == ObjectEncryption::Server {
        // The new entry references the same encrypted copies.
        kept.encryption = state.encryption;
    }
    kept.acl.clone_from(&state.acl);
    kept.tags.clone_from(&state.tags);
    kept.headers.clone_from(&state.headers);
    // A page with an S3 ETag is not sandboxed, and a stored part list belongs to the old manifest.
    if state.digests.is_some()
        && content_type(&old.attributes) == content_type(attributes)
        && !matches!(state.parts, PartList::Stored(_))
    {
        kept.digests.clone_from(&state.digests);
        kept.parts.clone_from(&state.parts);
    }
    attributes.push(Attribute::Object(kept));
}

/// Adds the tags and headers of `old` to the `attributes` of its edited replacement, unless that has its own.
pub(crate) fn keep_labels(old: &EntryRow, attributes: &mut Vec<Attribute>) {
    let has_labels = |object: &ObjectAttributes| !object.tags.is_empty() || !object.headers.is_empty();
    let Some(old) = old.object().filter(|object| has_labels(object)) else { return };
    if !attributes.iter().any(|attribute| matches!(attribute, Attribute::Object(_))) {
        attributes.push(Attribute::Object(Box::default()));
    }
    for attribute in attributes {
        if let Attribute::Object(new) = attribute
            && !has_labels(new)
        {
            new.tags.clone_from(&old.tags);
            new.headers.clone_from(&old.headers);
        }
    }
}

fn user_metadata(attributes: &[Attribute]) -> Option<&Attribute> {
    attributes.iter().find(|attribute| matches!(attribute, Attribute::UserMetadata(_)))
}

fn content_type(attributes: &[Attribute]) -> &str {
    labels::content_type(attributes).unwrap_or(DEFAULT_CONTENT_TYPE)
}
