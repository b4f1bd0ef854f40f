//! Manifests, the chunk lists of large files. A manifest grows in batches, is published by an entry, and is
//! drained in the background once no entry uses it.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ManifestId, ShareId, TenantId};
use hay_common::limits::{FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::model::Chunk;

use super::apply::{Applied, Context, refuse};
use super::command::AddReferences;
pub(super) use super::leaves::row_before;
use super::rows::{Order, RowsError, first, read};
use super::{content, encryption, leaves, quota};
use crate::limits::MANIFEST_TTL;
use crate::schema::charging::{ShareType, Source};
use crate::schema::keys;
use crate::schema::values::{Answer, ManifestRow, ManifestState, Mark, RefsRow, Row, TokenRow};

/// The encryption mode of an empty manifest: the strictest, which each added chunk can only lower.
pub(super) const MOST_SECRET: Encryption = Encryption::Tenant;

/// The origin of chunks that are imported from another tenant.
pub(super) struct Given {
    /// The owning tenant.
    pub by: TenantId,
    /// The share, if it is revocable.
    pub came_by: Option<ShareId>,
    /// The type of the share.
    pub share: ShareType,
}

/// Adds chunks to a manifest. Batches may arrive in any order. Each is checked against its neighbours, so a
/// manifest with the expected number of chunks and bytes is complete.
pub(super) fn add_references(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &AddReferences,
) -> Applied<Answer> {
    add(context, who.tenant, wanted, None)?;
    Ok(Answer::Added)
}

/// Like [`add_references`], but also accepts chunks imported from another tenant.
pub(super) fn add(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    wanted: &AddReferences,
    given: Option<&Given>,
) -> Applied<()> {
    let id = wanted.manifest;
    let count = wanted.chunks.len();
    if count == 0 || count > REFS_PER_ROW_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("between 1 and {REFS_PER_ROW_MAX} references are added at once, not {count}"),
        );
    }
    let end = wanted.first_number.checked_add(count as u32).filter(|end| *end <= FILE_CHUNKS_MAX);
    let Some(end) = end else {
        return refuse(ErrorCode::TooLarge, format!("a file has at most {FILE_CHUNKS_MAX} chunks"));
    };
    let before = quota::usage(context.batch, tenant)?;
    let (had_chunks, had_bytes, mut kept) = match context.read::<ManifestRow>(&keys::manifest(tenant, id))? {
        None => {
            context.count(|c| c.manifests_unpublished += 1)?;
            (0, 0, MOST_SECRET)
        }
        Some(ManifestRow {
            state: ManifestState::Unpublished { expires_ms, chunks, bytes }, kept, ..
        }) => {
            context.batch.remove(keys::manifest_expiry(expires_ms, tenant, id));
            (chunks, bytes, kept)
        }
        Some(ManifestRow { state: ManifestState::Published { .. }, .. }) => {
            return refuse(ErrorCode::InvalidArgument, format!("manifest {id} is published: it can't grow"));
        }
        Some(ManifestRow { state: ManifestState::Draining, .. }) => {
            return refuse(ErrorCode::CopyGone, format!("manifest {id} was given up: begin a new one"));
        }
    };
    let chunks: Vec<Chunk> = wanted.chunks.iter().map(|c| c.chunk).collect();
    let row = RefsRow { offset: wanted.first_offset, chunks };
    let (chunks, bytes) = if place_refs(context, tenant, wanted, end, &row)? {
        for chunk in &wanted.chunks {
            kept = match given {
                None => kept.min(content::hold(context, tenant, chunk)?),
                Some(given) => {
                    let source = Source { revocable: given.came_by, by: given.share };
                    content::adopt(context, (given.by, tenant), (&chunk.chunk, source))?;
                    Encryption::None
                }
            };
        }
        let added = row.end_offset() - row.offset;
        context.batch.put(keys::refs(tenant, id, wanted.first_number), &row);
        context.account(tenant, |u| u.uploading_bytes += added)?;
        quota::settle(context, tenant, &before)?;
        (had_chunks + count as u32, had_bytes + added)
    } else {
        (had_chunks, had_bytes)
    };
    let expires_ms = context.lives_until(MANIFEST_TTL);
    let state = ManifestState::Unpublished { expires_ms, chunks, bytes };
    let came_by = given.and_then(|given| given.came_by);
    context.batch.put(keys::manifest(tenant, id), &ManifestRow { state, came_by, kept });
    context.batch.put(keys::manifest_expiry(expires_ms, tenant, id), &Mark);
    Ok(())
}

/// Returns whether the batch is new, or `false` if an identical batch is already stored.
///
/// # Errors
/// `invalid_argument` if the batch conflicts with the stored rows.
fn place_refs(
    context: &Context<'_, '_>,
    tenant: TenantId,
    wanted: &AddReferences,
    end: u32,
    row: &RefsRow,
) -> Applied<bool> {
    let misfit = |why: &str| {
        refuse(
            ErrorCode::InvalidArgument,
            format!("references from chunk {} of manifest {} {why}", wanted.first_number, wanted.manifest),
        )
    };
    let id = wanted.manifest;
    if row.offset.checked_add(row.chunks.iter().map(|c| u64::from(c.size)).sum()).is_none() {
        return misfit("begin beyond the end of any file");
    }
    if let Some((first_number, before)) = row_before(context.batch, tenant, id, wanted.first_number)? {
        if first_number == wanted.first_number {
            return if before == *row { Ok(false) } else { misfit("differ from those that are there") };
        }
        let before_end = first_number.saturating_add(before.chunks.len() as u32);
        if before_end > wanted.first_number {
            return misfit("overlap those before them");
        }
        if before_end == wanted.first_number && before.end_offset() != row.offset {
            return misfit("do not begin where those before them end");
        }
    } else if wanted.first_number == 0 && row.offset != 0 {
        return misfit("do not begin at 0");
    }
    let all = keys::all_refs(tenant, id);
    let after = keys::refs(tenant, id, wanted.first_number)..all.end;
    if let Some((key, value)) = first(context.batch, &after, Order::Forward)? {
        let next = refs_number(&key)?;
        if next < end {
            return misfit("overlap those after them");
        }
        if next == end && RefsRow::decode(&value).map_err(RowsError::from)?.offset != row.end_offset() {
            return misfit("do not end where those after them begin");
        }
    }
    Ok(true)
}

/// Returns the first chunk number from the key of a `RefsRow`.
pub(super) fn refs_number(key: &[u8]) -> Result<u32, RowsError> {
    keys::refs_first(key).ok_or_else(|| RowsError::cut_short(keys::Family::Refs))
}

/// Adds an entry's reference to the manifest. The first reference publishes it, provided that all chunks are
/// encrypted at least in mode `least`.
pub(super) fn publish(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    wanted: (ContentHash, u32, u64),
    least: Encryption,
) -> Applied<()> {
    let (root, chunk_count, size) = wanted;
    let key = keys::manifest(tenant, id);
    let row = context.read::<ManifestRow>(&key)?;
    let (came_by, kept) = row.map_or((None, Encryption::None), |row| (row.came_by, row.kept));
    let entries = match row.map(|row| row.state) {
        None | Some(ManifestState::Draining) => {
            return refuse(
                ErrorCode::CopyGone,
                format!("manifest {id} is not there, or was given up: begin a new one"),
            );
        }
        Some(ManifestState::Unpublished { expires_ms, chunks, bytes }) => {
            // Rows never overlap, so if the chunk count and the last chunk are right, no chunk is missing.
            let last = row_before(context.batch, tenant, id, u32::MAX)?;
            let last_end = last.map_or(0, |(number, row)| number.saturating_add(row.chunks.len() as u32));
            if chunks != chunk_count || bytes != size || last_end != chunk_count {
                return refuse(
                    ErrorCode::InvalidArgument,
                    format!(
                        "manifest {id} has {chunks} chunks and {bytes} bytes, not {chunk_count} and {size}"
                    ),
                );
            }
            if kept < least {
                return encryption::changed_meanwhile();
            }
            context.batch.remove(keys::manifest_expiry(expires_ms, tenant, id));
            context.account(tenant, |u| u.uploading_bytes = u.uploading_bytes.saturating_sub(bytes))?;
            context.count(|c| {
                c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1);
                c.manifests_published += 1;
            })?;
            leaves::note(context, tenant, id, chunk_count);
            0
        }
        Some(ManifestState::Published { entries, root: r, chunk_count: c, size: s }) => {
            if (r, c, s) != wanted {
                return refuse(
                    ErrorCode::InvalidArgument,
                    format!("manifest {id} was published as another file"),
                );
            }
            entries
        }
    };
    let state = ManifestState::Published { entries: entries + 1, root, chunk_count, size };
    context.batch.put(key, &ManifestRow { came_by, ..ManifestRow::new(state) });
    Ok(())
}

/// Drops one reference to a manifest, from an entry or, for a shared leaf, from a file. Dropping the last one
/// queues the manifest for draining.
pub(super) fn release(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
) -> Result<(), RowsError> {
    let key = keys::manifest(tenant, id);
    let row = context.read::<ManifestRow>(&key)?;
    let came_by = row.and_then(|row| row.came_by);
    match row.map(|row| row.state) {
        Some(ManifestState::Published { entries, root, chunk_count, size }) if entries > 1 => {
            let state = ManifestState::Published { entries: entries - 1, root, chunk_count, size };
            context.batch.put(key, &ManifestRow { came_by, ..ManifestRow::new(state) });
            Ok(())
        }
        Some(ManifestState::Published { chunk_count, .. }) => {
            leaves::forget(context, tenant, id, chunk_count);
            context.count(|c| c.manifests_published = c.manifests_published.saturating_sub(1))?;
            queue_drain(context, tenant, id)
        }
        Some(ManifestState::Unpublished { .. } | ManifestState::Draining) | None => {
            tracing::error!(%tenant, manifest = %id, "an entry goes away whose manifest was not published");
            Ok(())
        }
    }
}

/// Abandons an unpublished manifest. Succeeds if the manifest does not exist.
pub(super) fn abandon(context: &mut Context<'_, '_>, who: &TokenRow, id: ManifestId) -> Applied<Answer> {
    let row: Option<ManifestRow> = read(context.batch, &keys::manifest(who.tenant, id))?;
    match row.map(|row| row.state) {
        Some(ManifestState::Published { .. }) => {
            refuse(ErrorCode::InvalidArgument, format!("manifest {id} is published: delete the file"))
        }
        Some(ManifestState::Unpublished { expires_ms, .. }) => {
            give_up(context, who.tenant, id, expires_ms)?;
            Ok(Answer::Abandoned)
        }
        Some(ManifestState::Draining) | None => Ok(Answer::Abandoned),
    }
}

/// Queues an unpublished manifest for draining.
pub(super) fn give_up(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    expires_ms: u64,
) -> Result<(), RowsError> {
    context.batch.remove(keys::manifest_expiry(expires_ms, tenant, id));
    let row: Option<ManifestRow> = context.read(&keys::manifest(tenant, id))?;
    if let Some(ManifestState::Unpublished { bytes, .. }) = row.map(|row| row.state) {
        context.account(tenant, |u| u.uploading_bytes = u.uploading_bytes.saturating_sub(bytes))?;
    }
    context.count(|c| c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1))?;
    queue_drain(context, tenant, id)
}

fn queue_drain(context: &mut Context<'_, '_>, tenant: TenantId, id: ManifestId) -> Result<(), RowsError> {
    context.batch.put(keys::manifest(tenant, id), &ManifestRow::new(ManifestState::Draining));
    context.batch.put(keys::drain_queue(context.log_ms, tenant, id), &Mark);
    context.count(|c| c.manifests_draining += 1)
}
