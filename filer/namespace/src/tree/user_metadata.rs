//! Changes the user metadata of a file or directory, and leaves its content alone.

use std::collections::BTreeMap;

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::files::UpdateMetadata;
use hay_metadata::s3::S3Action;
use hay_metadata::undo::Address;

use crate::access::buckets::{Denials, settings_at};
use crate::access::permissions::Requester;
use crate::command::Context;
use crate::contents::imports::check_import_readable;
use crate::contents::manifest::keep_content;
use crate::contents::quota;
use crate::rows::{OpResult, entry_at, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::values::{Answer, Attribute, Content, EntryRow, TreeChange};
use crate::tree::directory::{check_condition, is_link_error, missing_parents, not_found};
use crate::tree::feed::append_changes;
use crate::tree::put::{EntryWrite, check_attributes, file_attributes, store_entry};

/// First state-machine version that can update user metadata.
pub const SINCE: u8 = 14;

pub(crate) fn update(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    request: &UpdateMetadata,
) -> OpResult<Answer> {
    let (tenant, path) = (requester.auth.tenant, request.path.as_str());
    let existing = find(context, requester, path)?;
    check_condition(&request.condition, path, Some(&existing))?;
    let old_pairs = existing.clone().into_info(String::new()).user_metadata;
    let mut merged: BTreeMap<_, _> = old_pairs.iter().cloned().collect();
    merged.retain(|name, _| !request.remove.contains(name));
    merged.extend(request.set.iter().cloned());
    let pairs = Vec::from_iter(merged);
    if pairs == old_pairs {
        return Ok(Answer::Done);
    }
    check_attributes(None, &pairs)?;
    let mut attributes = existing.attributes.clone();
    // An implicit directory would disappear with its last object.
    attributes.retain(|attribute| {
        !matches!(attribute, Attribute::UserMetadata(_) | Attribute::Implicit | Attribute::Placeholder)
    });
    attributes.extend(file_attributes(None, &pairs));
    if existing.content == Content::Directory {
        let change = TreeChange::DirectoryUpdated { id: existing.id, path: path.to_owned() };
        context.batch.put(keys::entry(tenant, path.as_bytes()), &EntryRow { attributes, ..existing });
        append_changes(context, tenant, [change])?;
    } else {
        replace_file(context, tenant, request, existing, attributes)?;
    }
    Ok(Answer::Done)
}

/// Returns the entry, if it has metadata that the caller may read. Whether an update changes anything would
/// otherwise reveal it.
fn find(context: &Context<'_, '_>, requester: &Requester, path: &str) -> OpResult<EntryRow> {
    if path.is_empty() {
        return refuse(ErrorCode::InvalidPath, "the root of a tree has no metadata; name a path below it");
    }
    let (tenant, parsed) = (requester.auth.tenant, EntryPath::stored(path)?);
    let Some(entry) = entry_at(context.batch, tenant, path)? else {
        // This reports a link among the parents, which the gateway then follows.
        missing_parents(context.batch, tenant, parsed)?;
        return not_found(context.batch, tenant, parsed);
    };
    if entry.is_link() {
        return is_link_error(path);
    }
    check_import_readable(context.batch, entry.source_share(), requester.is_foreign())?;
    Denials::new(context.batch, requester).check(S3Action::GetObject, path, Some(&entry))?;
    if entry.is_ciphertext() {
        let text =
            format!("{path:?} is encrypted with a customer's key (SSE-C); use S3's CopyObject with that key");
        return refuse(ErrorCode::CustomerKeyRequired, text);
    }
    Ok(entry)
}

/// Writes the file again with the same content. An S3 version never changes, so a bucket with versioning gets
/// a new one, and the old one keeps its locks.
fn replace_file(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    request: &UpdateMetadata,
    existing: EntryRow,
    mut attributes: Vec<Attribute>,
) -> OpResult<()> {
    for attribute in &mut attributes {
        if let Attribute::Object(object) = attribute {
            (object.retention, object.legal_hold) = (None, None);
        }
    }
    let usage_before = quota::usage(context.batch, tenant)?;
    let settings = settings_at(context.batch, tenant, Address::parse(&request.path).original)?;
    let (entry_id, content) = (EntryId::from_random(request.seed), existing.content);
    keep_content(context, tenant, &content)?;
    let write = EntryWrite { path: &request.path, existing: Some(existing), entry_id, content, attributes };
    store_entry(context, tenant, write, settings.as_ref(), &usage_before).map(drop)
}
