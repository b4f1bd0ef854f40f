//! Copies an object by sharing its chunks.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_metadata::s3::{CopyObject, ObjectAspect, ObjectEncryption, ObjectRef, Written};

use super::put::{NewData, check_new_object, required_mode, store};
use super::read::{find_readable, hash_of};
use crate::access::buckets::Bucket;
use crate::command::{ChunkRef, Context, NewContent};
use crate::contents::quota;
use crate::rows::{OpResult, Rows, refuse};
use crate::schema::values::{Content, EntryRow};

/// Applies CopyObject from the bucket `source`. A copy of an imported file inherits its revocable share.
pub(crate) fn copy(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    source: &Bucket,
    request: &CopyObject,
) -> OpResult<Written> {
    let object = &request.object;
    let checked = check_new_object(context.batch, bucket, object)?;
    if source.tenant != bucket.tenant {
        return cannot_share("the source is in another tree");
    }
    let entry = unchanged_source(
        context.batch,
        source,
        &request.source,
        request.source_hash,
        request.source_modified_ms,
    )?;
    let attributes = entry.object().cloned().unwrap_or_default();
    let is_customer = |encryption| matches!(encryption, ObjectEncryption::Customer(_));
    // The gateway repeats the source's key check if the copy has the same key.
    let (old, new) = (attributes.encryption, object.settings.encryption);
    if old != new && (is_customer(old) || is_customer(new)) {
        return cannot_share("the source and the copy do not have the same customer key");
    }
    let required = required_mode(context.batch, bucket, object, &checked)?;
    let content = match entry.content {
        Content::Chunk(chunk) => NewContent::Chunk(ChunkRef { chunk, new_copy: None }),
        // A published manifest does not record the encryption of its chunks.
        Content::Manifest { .. }
            if required > Encryption::None && attributes.encryption != ObjectEncryption::Server =>
        {
            return cannot_share("the source's chunks are not known to be encrypted");
        }
        Content::Manifest { id, root, chunk_count, size } => {
            NewContent::Manifest { id, root, chunk_count, size }
        }
        Content::Empty | Content::Directory | Content::Link | Content::Mount => NewContent::Empty,
    };
    let usage_before = quota::usage(context.batch, bucket.tenant)?;
    let data = NewData {
        content: &content,
        digests: attributes.digests,
        parts: attributes.parts,
        source_share: entry.source_share(),
        native_md5: entry.native_md5(),
    };
    store(context, bucket, object, checked, data, required, &usage_before)
}

/// Returns the source of a copy, if the caller may read it and it is still what the gateway found.
pub(crate) fn unchanged_source(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &ObjectRef,
    hash: ContentHash,
    modified_ms: u64,
) -> OpResult<EntryRow> {
    let entry = find_readable(rows, bucket, object, ObjectAspect::Data)?.1.entry;
    if entry.delete_marker || hash_of(&entry) != hash || entry.modified_ms != modified_ms {
        let text = format!("source object {:?} changed during the copy; try again", object.key);
        return refuse(ErrorCode::SourceChanged, text);
    }
    Ok(entry)
}

fn cannot_share(reason: &str) -> OpResult<Written> {
    refuse(ErrorCode::CopyGone, format!("{reason}; read the data and store it again"))
}
