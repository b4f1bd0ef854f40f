//! Manifests, the chunk lists of large files. A manifest grows in batches, is *published* when an entry first
//! uses it, and is *drained* (its chunk references are released in the background) once no entry does.
//!
//! A *refs row* holds a batch of consecutive chunks of a manifest.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ManifestId, ShareId, TenantId};
use hay_common::limits::{FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::model::Chunk;

use crate::command::{AddReferences, Context};
use crate::contents::leaves::{self, refs_number, row_before};
use crate::contents::{duplicates, encryption, quota, references};
use crate::limits::MANIFEST_TTL;
use crate::rows::{OpResult, Order, RowsError, first, read, refuse};
use crate::schema::charging::{ShareType, Source};
use crate::schema::keys;
use crate::schema::values::{
    Answer, CREDIT_SINCE, Content, ContentRefRow, EmptyValue, ManifestRow, ManifestState, RefsRow, Row,
    TokenRow,
};

/// The encryption mode of an empty manifest: the strictest, which each added chunk can only lower.
pub(crate) const STRICTEST_ENCRYPTION: Encryption = Encryption::Tenant;

/// The origin of chunks that are imported from another tenant.
pub(crate) struct ImportOrigin {
    /// The owning tenant.
    pub owner: TenantId,
    /// The share, if it is revocable.
    pub source_share: Option<ShareId>,
    pub share_type: ShareType,
}

/// Adds chunks to a manifest. Batches may arrive in any order. Each is checked against its neighbours, so a
/// manifest with the expected number of chunks and bytes is complete.
pub(crate) fn add_references(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &AddReferences,
) -> OpResult<Answer> {
    add(context, auth.tenant, request, None)?;
    Ok(Answer::Added)
}

/// Like [`add_references`], but also accepts chunks imported from another tenant.
pub(crate) fn add(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    request: &AddReferences,
    origin: Option<&ImportOrigin>,
) -> OpResult<()> {
    add_credited(context, tenant, request, origin, 0)
}

/// Like [`add`], but leaves `credit_bytes` out of the manifest's bytes, and therefore out of the quota. The command
/// that publishes the manifest counts the whole file.
pub(crate) fn add_credited(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    request: &AddReferences,
    origin: Option<&ImportOrigin>,
    credit_bytes: u64,
) -> OpResult<()> {
    let id = request.manifest;
    let count = request.chunks.len();
    if count == 0 || count > REFS_PER_ROW_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("a batch must have between 1 and {REFS_PER_ROW_MAX} references, got {count}"),
        );
    }
    let end_chunk =
        request.first_number.checked_add(count as u32).filter(|end_chunk| *end_chunk <= FILE_CHUNKS_MAX);
    let Some(end_chunk) = end_chunk else {
        return refuse(ErrorCode::TooLarge, format!("a file can have at most {FILE_CHUNKS_MAX} chunks"));
    };
    let usage_before = quota::usage(context.batch, tenant)?;
    let (chunks_before, bytes_before, mut min_encryption) =
        match context.read::<ManifestRow>(&keys::manifest(tenant, id))? {
            None => {
                context.update_counters(|c| c.manifests_unpublished += 1)?;
                (0, 0, STRICTEST_ENCRYPTION)
            }
            Some(ManifestRow {
                state: ManifestState::Unpublished { expires_ms, chunks, bytes },
                min_encryption,
                ..
            }) => {
                context.batch.remove(keys::manifest_expiry(expires_ms, tenant, id));
                (chunks, bytes, min_encryption)
            }
            Some(ManifestRow { state: ManifestState::Published { .. }, .. }) => {
                return refuse(
                    ErrorCode::InvalidArgument,
                    format!("manifest {id} is already published and cannot be extended"),
                );
            }
            Some(ManifestRow { state: ManifestState::Draining, .. }) => {
                return refuse(ErrorCode::CopyGone, format!("manifest {id} was abandoned; start a new one"));
            }
        };
    let chunks: Vec<Chunk> = request.chunks.iter().map(|c| c.chunk).collect();
    let row = RefsRow { offset: request.first_offset, chunks };
    let is_new = is_new_batch(context, tenant, request, end_chunk, &row)?;
    let (chunks, bytes) = if is_new {
        for chunk in &request.chunks {
            min_encryption = match origin {
                None => min_encryption.min(references::add_reference(context, tenant, chunk)?),
                Some(origin) => {
                    let source =
                        Source { revocable_share: origin.source_share, share_type: origin.share_type };
                    references::add_imported_reference(context, origin.owner, tenant, &chunk.chunk, source)?;
                    Encryption::None
                }
            };
        }
        let added_bytes = (row.end_offset() - row.offset).saturating_sub(credit_bytes);
        context.batch.put(keys::refs(tenant, id, request.first_number), &row);
        context.update_usage(tenant, |u| u.uploading_bytes += added_bytes)?;
        duplicates::count(context, tenant, id.as_bytes(), bytes_before + added_bytes, &usage_before)?;
        (chunks_before + count as u32, bytes_before + added_bytes)
    } else {
        (chunks_before, bytes_before)
    };
    let expires_ms = context.internal_expiry_after(MANIFEST_TTL);
    let state = ManifestState::Unpublished { expires_ms, chunks, bytes };
    let source_share = origin.and_then(|origin| origin.source_share);
    context.batch.put(keys::manifest(tenant, id), &ManifestRow { state, source_share, min_encryption });
    context.batch.put(keys::manifest_expiry(expires_ms, tenant, id), &EmptyValue);
    if is_new {
        quota::enforce(context, tenant, &usage_before)?;
    }
    Ok(())
}

/// Returns whether the batch is new, or `false` if an identical batch is already stored.
///
/// # Errors
/// `invalid_argument` if the batch conflicts with the stored rows.
fn is_new_batch(
    context: &Context<'_, '_>,
    tenant: TenantId,
    request: &AddReferences,
    end_chunk: u32,
    row: &RefsRow,
) -> OpResult<bool> {
    let conflict = |reason: &str| {
        refuse(
            ErrorCode::InvalidArgument,
            format!(
                "references from chunk {} of manifest {} {reason}",
                request.first_number, request.manifest
            ),
        )
    };
    let id = request.manifest;
    if row.offset.checked_add(row.chunks.iter().map(|c| u64::from(c.size)).sum()).is_none() {
        return conflict("exceed the maximum file offset");
    }
    if let Some((first_number, previous_row)) = row_before(context.batch, tenant, id, request.first_number)? {
        if first_number == request.first_number {
            return if previous_row == *row { Ok(false) } else { conflict("differ from the stored batch") };
        }
        let previous_end_chunk = first_number.saturating_add(previous_row.chunks.len() as u32);
        if previous_end_chunk > request.first_number {
            return conflict("overlap the previous batch");
        }
        if previous_end_chunk == request.first_number && previous_row.end_offset() != row.offset {
            return conflict("do not start where the previous batch ends");
        }
    } else if request.first_number == 0 && row.offset != 0 {
        return conflict("do not start at offset 0");
    }
    let all = keys::all_refs(tenant, id);
    let later_rows = keys::refs(tenant, id, request.first_number)..all.end;
    if let Some((key, value)) = first(context.batch, &later_rows, Order::Forward)? {
        let next_first_chunk = refs_number(&key)?;
        if next_first_chunk < end_chunk {
            return conflict("overlap the next batch");
        }
        if next_first_chunk == end_chunk
            && RefsRow::decode(&value).map_err(RowsError::from)?.offset != row.end_offset()
        {
            return conflict("do not end where the next batch starts");
        }
    }
    Ok(true)
}

/// Adds an entry's reference to the manifest. The first reference publishes it, provided that all chunks are
/// encrypted at least in mode `required`.
pub(crate) fn publish(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    expected: (ContentHash, u32, u64),
    required: Encryption,
) -> OpResult<()> {
    let (root, chunk_count, size) = expected;
    let key = keys::manifest(tenant, id);
    let row = context.read::<ManifestRow>(&key)?;
    let (source_share, min_encryption) =
        row.map_or((None, Encryption::None), |row| (row.source_share, row.min_encryption));
    let entries = match row.map(|row| row.state) {
        None | Some(ManifestState::Draining) => {
            return refuse(
                ErrorCode::CopyGone,
                format!("manifest {id} does not exist or was abandoned; start a new one"),
            );
        }
        Some(ManifestState::Unpublished { expires_ms, chunks, bytes }) => {
            // Rows never overlap, so if the chunk count and the last chunk are right, no chunk is missing.
            // The row before chunk `u32::MAX` is the last row.
            let last = row_before(context.batch, tenant, id, u32::MAX)?;
            // Credited chunks are missing from `bytes`.
            let received_bytes = match &last {
                Some((_, row)) if context.version >= CREDIT_SINCE => row.end_offset(),
                _ => bytes,
            };
            let last_end = last.map_or(0, |(number, row)| number.saturating_add(row.chunks.len() as u32));
            if chunks != chunk_count || received_bytes != size || last_end != chunk_count {
                return refuse(
                    ErrorCode::InvalidArgument,
                    format!(
                        "manifest {id} has {chunks} chunks and {received_bytes} bytes, not {chunk_count} and {size}"
                    ),
                );
            }
            if min_encryption < required {
                return encryption::policy_changed();
            }
            context.batch.remove(keys::manifest_expiry(expires_ms, tenant, id));
            context.update_usage(tenant, |u| u.uploading_bytes = u.uploading_bytes.saturating_sub(bytes))?;
            duplicates::release(context, tenant, id.as_bytes())?;
            context.update_counters(|c| {
                c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1);
                c.manifests_published += 1;
            })?;
            leaves::enqueue(context, tenant, id, chunk_count);
            0
        }
        Some(ManifestState::Published {
            entries,
            root: stored_root,
            chunk_count: stored_count,
            size: stored_size,
        }) => {
            if (stored_root, stored_count, stored_size) != expected {
                return refuse(
                    ErrorCode::InvalidArgument,
                    format!("manifest {id} is already published with different content"),
                );
            }
            entries
        }
    };
    let state = ManifestState::Published { entries: entries + 1, root, chunk_count, size };
    context.batch.put(key, &ManifestRow { source_share, ..ManifestRow::new(state) });
    Ok(())
}

/// Drops one reference to a manifest, from an entry or, for a shared leaf, from a file. Dropping the last one
/// queues the manifest for draining.
pub(crate) fn release(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
) -> Result<(), RowsError> {
    let key = keys::manifest(tenant, id);
    let row = context.read::<ManifestRow>(&key)?;
    let source_share = row.and_then(|row| row.source_share);
    match row.map(|row| row.state) {
        Some(ManifestState::Published { entries, root, chunk_count, size }) if entries > 1 => {
            let state = ManifestState::Published { entries: entries - 1, root, chunk_count, size };
            context.batch.put(key, &ManifestRow { source_share, ..ManifestRow::new(state) });
            Ok(())
        }
        Some(ManifestState::Published { chunk_count, .. }) => {
            leaves::dequeue(context, tenant, id, chunk_count);
            context.update_counters(|c| c.manifests_published = c.manifests_published.saturating_sub(1))?;
            queue_drain(context, tenant, id)
        }
        Some(ManifestState::Unpublished { .. } | ManifestState::Draining) | None => {
            tracing::error!(%tenant, manifest = %id, "deleted entry references an unpublished manifest");
            Ok(())
        }
    }
}

/// Abandons an unpublished manifest. Succeeds if the manifest does not exist.
pub(crate) fn abandon(context: &mut Context<'_, '_>, auth: &TokenRow, id: ManifestId) -> OpResult<Answer> {
    let row: Option<ManifestRow> = read(context.batch, &keys::manifest(auth.tenant, id))?;
    match row.map(|row| row.state) {
        Some(ManifestState::Published { .. }) => refuse(
            ErrorCode::InvalidArgument,
            format!("manifest {id} is already published; delete the file instead"),
        ),
        Some(ManifestState::Unpublished { expires_ms, .. }) => {
            discard_unpublished(context, auth.tenant, id, expires_ms)?;
            Ok(Answer::Abandoned)
        }
        Some(ManifestState::Draining) | None => Ok(Answer::Abandoned),
    }
}

/// Queues an unpublished manifest for draining.
pub(crate) fn discard_unpublished(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    expires_ms: u64,
) -> Result<(), RowsError> {
    context.batch.remove(keys::manifest_expiry(expires_ms, tenant, id));
    let row: Option<ManifestRow> = context.read(&keys::manifest(tenant, id))?;
    if let Some(ManifestState::Unpublished { bytes, .. }) = row.map(|row| row.state) {
        context.update_usage(tenant, |u| u.uploading_bytes = u.uploading_bytes.saturating_sub(bytes))?;
        duplicates::release(context, tenant, id.as_bytes())?;
    }
    context.update_counters(|c| c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1))?;
    queue_drain(context, tenant, id)
}

fn queue_drain(context: &mut Context<'_, '_>, tenant: TenantId, id: ManifestId) -> Result<(), RowsError> {
    context.batch.put(keys::manifest(tenant, id), &ManifestRow::new(ManifestState::Draining));
    context.batch.put(keys::drain_queue(context.log_ms, tenant, id), &EmptyValue);
    context.update_counters(|c| c.manifests_draining += 1)
}

/// Adds the reference of a second entry with the same content. Unlike a write, it also accepts a damaged copy.
pub(crate) fn keep_content(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    content: &Content,
) -> Result<(), RowsError> {
    if let Content::Chunk(chunk) = content {
        let key = keys::content_ref(tenant, &chunk.hash);
        if let Some(row) = context.read::<ContentRefRow>(&key)? {
            context.batch.put(key, &ContentRefRow { references: row.references + 1, ..row });
            context.update_counters(|c| c.references += 1)?;
        }
    } else if let Some(key) = content.manifest().map(|id| keys::manifest(tenant, id))
        && let Some(mut row) = context.read::<ManifestRow>(&key)?
        && let ManifestState::Published { entries, .. } = &mut row.state
    {
        *entries += 1;
        context.batch.put(key, &row);
    }
    Ok(())
}

/// Releases the references of a removed or replaced entry, at the latest when the command finishes.
pub(crate) fn drop_content(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    content: &Content,
) -> Result<(), RowsError> {
    if context.is_capturing(tenant)? {
        context.deferred_releases.push((tenant, *content));
        return Ok(());
    }
    release_content(context, tenant, content)
}

pub(crate) fn release_content(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    content: &Content,
) -> Result<(), RowsError> {
    match content {
        Content::Directory | Content::Empty | Content::Link | Content::Mount => Ok(()),
        Content::Chunk(chunk) => references::release(context, tenant, &chunk.hash),
        Content::Manifest { id, .. } => release(context, tenant, *id),
    }
}
