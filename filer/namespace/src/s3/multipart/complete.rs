//! Builds an object's manifest from the chunks of an upload's parts, and publishes it.
//!
//! Until the last command, the manifest's row records 0 bytes, because the parts already count against the
//! quota. If the gateway stops halfway, the manifest expires like any unpublished one.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ManifestId, TenantId};
use hay_common::limits::{FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::model::Chunk;
use hay_metadata::s3::{
    BATCH_CHUNKS_MAX, ChunkBatch, CompleteMultipart, CompletedUpload, NewObject, ObjectEncryption,
    PART_BYTES_MIN, PartInfo, S3Action, S3Code, UploadRef, Written,
};

use super::parts::{self, Part};
use super::{Upload, cleanup, upload_for, with_conditions};
use crate::access::buckets::Bucket;
use crate::command::{ChunkRef, Context, NewContent};
use crate::contents::imports::check_import_readable;
use crate::contents::leaves::row_before;
use crate::contents::manifest::STRICTEST_ENCRYPTION;
use crate::contents::{loans, quota, references};
use crate::limits::{MANIFEST_TTL, MULTIPART_INLINE_PARTS_MAX, UPLOAD_RESULT_RETENTION};
use crate::rows::{OpResult, Refusal, Rows, refuse};
use crate::s3::{data, objects};
use crate::schema::keys;
use crate::schema::s3::multipart::{self as schema, MultipartResultRow, MultipartRow, PartList, PartListRow};
use crate::schema::values::{EmptyValue, ManifestRow, ManifestState, RefsRow};

/// Adds a batch, other than the last, to a manifest.
pub(super) fn assemble(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    manifest: ManifestId,
    batch: &ChunkBatch,
) -> OpResult<Written> {
    let upload = upload_for(context.batch, bucket, &batch.upload)?;
    let required = required_mode(context, bucket, &batch.upload, &upload)?;
    let parts = parts::select(context.batch, bucket.tenant, batch.upload.id, &batch.parts, batch.revision)?;
    let chunks = reusable_chunks(context, bucket.tenant, &parts, batch.skip)?;
    append(context, bucket.tenant, manifest, &chunks, required, false).map_err(explain_unusable_copy)?;
    Ok(Written::default())
}

/// Publishes the object, closes the upload and stores the result for retries. The object consists of the
/// parts' chunks, unless a `rechunked` content replaces them.
pub(super) fn complete(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    request: &CompleteMultipart,
    rechunked: Option<NewContent>,
) -> OpResult<Written> {
    let (tenant, batch) = (bucket.tenant, &request.last_batch);
    let Upload { key, row } = Upload::open(context.batch, bucket, &batch.upload, S3Action::PutObject)?;
    let parts = parts::select(context.batch, tenant, batch.upload.id, &batch.parts, batch.revision)?;
    let (chunk_count, size) = totals(&parts)?;
    let usage_before = quota::usage(context.batch, tenant)?;
    check_import_readable(context.batch, row.source_share, bucket.is_foreign())?;
    let (content, last_chunks) = match rechunked {
        Some(content) => (content, Vec::new()),
        None => {
            let chunks = reusable_chunks(context, tenant, &parts, batch.skip)?;
            let content = match (chunk_count, chunks.first()) {
                (0, _) => NewContent::Empty,
                (1, Some(only)) => NewContent::Chunk(*only),
                _ => NewContent::Manifest { id: request.manifest, root: request.root, chunk_count, size },
            };
            (content, chunks)
        }
    };
    let explain = |refusal| if rechunked.is_some() { refusal } else { explain_unusable_copy(refusal) };
    let (manifest, content_size) = match content {
        NewContent::Empty => (None, 0),
        NewContent::Chunk(only) => (None, only.chunk.size.into()),
        NewContent::Manifest { id, chunk_count, size, .. } => {
            let required = required_mode(context, bucket, &batch.upload, &row)?;
            if append(context, tenant, id, &last_chunks, required, true).map_err(explain)?
                != (chunk_count, size)
            {
                return manifest_lost();
            }
            let key = keys::manifest(tenant, id);
            if let (Some(_), Some(manifest)) = (row.source_share, context.read::<ManifestRow>(&key)?) {
                context.batch.put(key, &ManifestRow { source_share: row.source_share, ..manifest });
            }
            (Some(id), size)
        }
    };
    if content_size != size {
        return manifest_lost();
    }
    let infos: Vec<PartInfo> =
        parts.into_iter().map(|(number, row)| parts::describe(number, row).info).collect();
    let part_list = match manifest {
        Some(manifest) if infos.len() > MULTIPART_INLINE_PARTS_MAX => {
            let count = infos.len() as u16;
            context.batch.put(schema::part_list(tenant, manifest), &PartListRow(infos));
            PartList::Stored(count)
        }
        _ => PartList::Inline(infos),
    };
    let had_loan = loans::end(context, tenant, batch.upload.id)?;
    cleanup::close(context, &key, &row)?;

    let MultipartRow { settings, conditions, source_share, bytes, .. } = row;
    let (encryption, digests) = (settings.encryption, request.digests.clone());
    let object = NewObject {
        key: batch.upload.key.clone(),
        settings,
        condition: request.condition.clone(),
        entry_id: request.entry_id,
        directory_seed: request.directory_seed,
    };
    let bucket = with_conditions(bucket, &conditions);
    let data = objects::NewData {
        content: &content,
        digests: Some(digests.clone()),
        parts: part_list,
        source_share,
        native_md5: None,
    };
    let written = objects::publish(context, &bucket, &object, data, &usage_before).map_err(explain)?;
    if had_loan {
        quota::enforce_after_loan(context.batch, tenant, &usage_before, bytes)?;
    }

    let (key, expires_ms) = (schema::result_of(&key), context.expiry_after(UPLOAD_RESULT_RETENTION));
    context.batch.put(schema::expiry(expires_ms, &key), &EmptyValue);
    let result = CompletedUpload { digests, encryption, written };
    context.batch.put(key, &MultipartResultRow { result, conditions, expires_ms });
    Ok(written)
}

pub(super) fn required_mode(
    context: &Context<'_, '_>,
    bucket: &Bucket,
    name: &UploadRef,
    upload: &MultipartRow,
) -> OpResult<Encryption> {
    let wants_encryption = upload.settings.encryption == ObjectEncryption::Server;
    data::required_mode(context.batch, bucket, &bucket.path(&name.key)?, wants_encryption)
}

/// Checks the sizes of an object's parts. Returns the number of their chunks and bytes.
fn totals(parts: &[Part]) -> OpResult<(u32, u64)> {
    if let Some((number, _)) = parts.iter().rev().skip(1).find(|(_, row)| row.content.size() < PART_BYTES_MIN)
    {
        return S3Code::EntityTooSmall.fail(format_args!(
            "part {number} is too small; each part but the last needs {PART_BYTES_MIN} bytes"
        ));
    }
    let chunks = parts.iter().fold(0_u32, |sum, (_, row)| sum.saturating_add(row.content.chunk_count()));
    Ok((chunks, parts.iter().map(|(_, row)| row.content.size()).sum()))
}

/// Returns one batch of the parts' chunks, none of which may be offline.
fn reusable_chunks(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    parts: &[Part],
    skip: u32,
) -> OpResult<Vec<ChunkRef>> {
    let chunks = parts::chunks(context.batch, tenant, parts, skip, BATCH_CHUNKS_MAX)?;
    context.batch.prefetch(chunks.iter().map(|chunk| keys::content_ref(tenant, &chunk.hash)).collect())?;
    chunks.iter().try_for_each(|chunk| check_online(context.batch, tenant, chunk))?;
    Ok(chunks.into_iter().map(|chunk| ChunkRef { chunk, new_copy: None }).collect())
}

/// Appends chunks to an unpublished manifest, which is created if necessary. Returns the number of its chunks
/// and bytes. With `is_last`, the bytes are recorded, so that the manifest can be published.
pub(super) fn append(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    chunks: &[ChunkRef],
    required: Encryption,
    is_last: bool,
) -> OpResult<(u32, u64)> {
    let key = keys::manifest(tenant, id);
    let (mut count, mut size, mut min_encryption) = match context.read::<ManifestRow>(&key)? {
        None => {
            context.update_counters(|c| c.manifests_unpublished += 1)?;
            (0, 0, STRICTEST_ENCRYPTION)
        }
        Some(ManifestRow {
            state: ManifestState::Unpublished { expires_ms, chunks, bytes: 0 },
            min_encryption,
            ..
        }) => {
            context.batch.remove(keys::manifest_expiry(expires_ms, tenant, id));
            let last_row = row_before(context.batch, tenant, id, u32::MAX)?;
            (chunks, last_row.map_or(0, |(_, row)| row.end_offset()), min_encryption)
        }
        Some(_) => return manifest_lost(),
    };
    if count.saturating_add(chunks.len() as u32) > FILE_CHUNKS_MAX {
        return S3Code::EntityTooLarge
            .fail(format_args!("an object can have at most {FILE_CHUNKS_MAX} chunks"));
    }
    for reference in chunks {
        let copy = references::add_reference_with_mode(context, tenant, reference, required)?;
        min_encryption = min_encryption.min(copy.codec.encryption());
    }
    for row_chunks in chunks.chunks(REFS_PER_ROW_MAX) {
        let row =
            RefsRow { offset: size, chunks: row_chunks.iter().map(|reference| reference.chunk).collect() };
        context.batch.put(keys::refs(tenant, id, count), &row);
        (count, size) = (count + row_chunks.len() as u32, row.end_offset());
    }
    let (bytes, expires_ms) = (if is_last { size } else { 0 }, context.internal_expiry_after(MANIFEST_TTL));
    context
        .update_usage(tenant, |usage| usage.uploading_bytes = usage.uploading_bytes.saturating_add(bytes))?;
    let state = ManifestState::Unpublished { expires_ms, chunks: count, bytes };
    context.batch.put(key, &ManifestRow { min_encryption, ..ManifestRow::new(state) });
    context.batch.put(keys::manifest_expiry(expires_ms, tenant, id), &EmptyValue);
    Ok((count, size))
}

pub(super) fn manifest_lost<T>() -> OpResult<T> {
    refuse(ErrorCode::SourceChanged, "the object's manifest does not match its parts; try again")
}

/// An outage gets an error that clients retry, so that it does not end a long upload.
pub(super) fn check_online(rows: &dyn Rows, tenant: TenantId, chunk: &Chunk) -> OpResult<()> {
    match references::is_offline(rows, tenant, &chunk.hash)? {
        true => S3Code::SlowDown
            .fail("a part is in a volume that is offline; try again later, or upload it again"),
        false => Ok(()),
    }
}

/// After `copy_gone`, a gateway normally sends the data. Here only the client has it.
fn explain_unusable_copy(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::Failure(failure) if failure.code == ErrorCode::CopyGone => {
            let text = "a part is damaged, or was stored before the current encryption policy applied; \
                 upload the parts again";
            S3Code::InvalidPart.failure(text).into()
        }
        other => other,
    }
}
