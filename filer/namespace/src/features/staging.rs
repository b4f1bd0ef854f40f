//! Staging of small contents. Their bytes travel in the put command and stay in the metadata until they are
//! packed into volumes.
//!
//! A staged copy is used only by its tenant and by importers, since only copies in volumes are merged. When
//! its last reference is dropped, it is removed immediately with its bytes, as there is no needle to delete.
//! A needle that was packed for a copy that no longer needs it is recorded as an unreferenced copy and
//! collected normally.
//!
//! The leader checks the token, conditions and quota first, to keep most rejected bytes out of the log.
//!
//! Staged bytes replace the tenant's copy in a volume. If the filer declines to stage them, the commit fails with
//! `copy_gone`, unless the tenant's copy is staged too. The gateway retries with the same sequence number. With a new
//! one, a delayed first attempt could resurrect a deleted file.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::model::{Copy, CopyState, Location};
use hay_permissions::Relation;

use crate::access::authentication::require_write;
use crate::access::permissions::{RequiredAccess, authorize_for};
use crate::command::{Caller, ChunkRef, Context, NewContent, Packed, Reply};
use crate::contents::encryption::query::mode_for_upload;
use crate::contents::references::{copy_gone, queue_for_merge, record_unused_copy};
use crate::contents::staged::{count_unstaged, staging_totals};
use crate::contents::{encryption, fences, quota, reuse, shipping};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, refuse};
use crate::schema::hints::FilePath;
use crate::schema::keys::{self, Family};
use crate::schema::values::{Answer, CopyRow, Row, StagedRow, StagingRow, TokenRow};
use crate::tree::hints;
use crate::tree::put::{check_target, put_file};

pub use hay_metadata::files::PutStaged;

fn location(number: u64) -> Location {
    Location::Staged { group: 0, number }
}

/// Returns the tree that the caller may write to. A cheap check that precedes expensive work.
///
/// # Errors
/// `unauthenticated`, `forbidden`; `not_found` if the caller has no write access to the named tree.
pub fn authorize_put(rows: &dyn Rows, caller: Caller) -> OpResult<TenantId> {
    let auth = authorize_for(rows, caller, RequiredAccess::AnywhereInTree(Relation::EDITOR))?;
    require_write(&auth)?;
    Ok(auth.tenant)
}

/// Whether the token and quota certainly allow a put that adds at most `max_usage` bytes and objects. A
/// typical put is proposed after only this check. The check reads two rows that the command also reads.
///
/// # Errors
/// As [`authorize_put`].
pub fn certainly_fits_quota(rows: &dyn Rows, caller: Caller, bytes: u64, objects: u64) -> OpResult<bool> {
    Ok(quota::fits(rows, authorize_put(rows, caller)?, bytes, objects)?)
}

/// Applies a put with inline bytes. They are staged only if they are needed and fit the staging limit.
pub(crate) fn put_staged(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &PutStaged,
) -> OpResult<Answer> {
    let file = FilePath { tenant: auth.tenant, path: request.file.path.clone() };
    let content = stage_content(context, auth, request, Some(file))?;
    put_file(context, auth, &request.file, &content)
}

/// Stages the bytes of a put if they are needed, and returns its chunk. `file` gets a location hint when they are packed.
pub(crate) fn stage_content(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &PutStaged,
    file: Option<FilePath>,
) -> OpResult<NewContent> {
    let NewContent::Chunk(ChunkRef { chunk, new_copy: None }) = request.file.content else {
        return refuse(
            ErrorCode::InvalidArgument,
            "only a single-chunk file can include its bytes in the command",
        );
    };
    let required = encryption::required_mode(context.batch, auth.tenant, Some(&request.file.path))?;
    let (copy, codec, data) = (request.copy, request.codec, request.data.clone());
    let row = StagedRow { hash: chunk.hash, copy, codec, data, file };
    let staged = stage_if_needed(context, auth.tenant, chunk.size, required, row, request.staged_bytes_max);
    if staged.is_err() {
        // An error of the target is final, so it spares the gateway from storing the bytes in a volume.
        check_target(context.batch, auth.tenant, &request.file)?;
    }
    Ok(NewContent::Chunk(ChunkRef { chunk, new_copy: staged? }))
}

/// Returns the new copy of a put that carries its bytes, or `None` if the tenant's copy serves. The content has
/// `size` bytes, and the put needs the encryption `required`.
///
/// # Errors
/// `copy_gone` if the bytes cannot be staged. The gateway then verifies the tenant's copy, or stores them in a volume.
pub(crate) fn stage_if_needed(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    size: u32,
    required: Encryption,
    row: StagedRow,
    staged_bytes_max: u64,
) -> OpResult<Option<Copy>> {
    let (hash, new_mode) = (row.hash, row.codec.encryption());
    if context.version < reuse::SINCE {
        let (exists, mode) = mode_for_upload(context.batch, tenant, required, Some((&hash, size)))?;
        return Ok(if exists || new_mode < mode { None } else { stage(context, row, staged_bytes_max)? });
    }
    let mut mode = required;
    if let Some(current) = reuse::own_copy(context.batch, tenant, &hash)? {
        let current_mode = current.codec.encryption();
        // Staged bytes are stored like the new entry itself. A needle may have become unreadable.
        let is_staged = matches!(current.location, Location::Staged { .. });
        if is_staged && current.state == CopyState::Live && current_mode >= required {
            return Ok(None);
        }
        mode = mode.max(current_mode);
    }
    if new_mode < mode {
        return copy_gone(&hash);
    }
    match stage(context, row, staged_bytes_max)? {
        None => copy_gone(&hash),
        staged => Ok(staged),
    }
}

/// Stores the bytes of a new copy, unless the proposer has dropped them, or all staged bytes would then exceed
/// `staged_bytes_max`.
fn stage(
    context: &mut Context<'_, '_>,
    mut row: StagedRow,
    staged_bytes_max: u64,
) -> Result<Option<Copy>, RowsError> {
    let mut staging = staging_totals(context.batch)?;
    let (id, codec, stored_bytes) = (row.copy, row.codec, row.data.length());
    let bytes = staging.bytes.saturating_add(u64::from(stored_bytes));
    if stored_bytes == 0 || bytes > staged_bytes_max {
        return Ok(None);
    }
    let number = staging.next;
    staging = StagingRow { next: number + 1, contents: staging.contents + 1, bytes };
    context.batch.put(keys::staging(), &staging);
    let gets_hint = context.version >= hints::SINCE && codec.encryption_params().is_none();
    row.file = row.file.filter(|_| gets_hint);
    context.batch.put(keys::staged(number), &row);
    Ok(Some(Copy { id, location: location(number), codec, stored_bytes, state: CopyState::Live }))
}

/// Points staged copies, and the hints of their files, at their new needles. Copies that are no longer staged,
/// or whose needle is in a fenced volume, are left unchanged.
pub(crate) fn pack<'p>(
    context: &mut Context<'_, '_>,
    packed: impl Iterator<Item = (&'p Packed, Option<&'p FilePath>)>,
) -> Result<Reply, RowsError> {
    let (mut done, mut bytes) = (0, 0);
    for (Packed { hash, number, copy, fallback_copy_id }, file) in packed {
        let key = keys::copy(hash, copy.id);
        match context.read::<CopyRow>(&key)? {
            Some(mut row) if row.copy.location == location(*number) && !fences::covers(context, copy)? => {
                row.copy.location = copy.location;
                queue_for_merge(context, hash, &row.copy);
                shipping::enqueue(context, hash, &mut row);
                context.batch.put(key, &row);
                context.batch.remove(keys::staged(*number));
                if let Some(file) = file {
                    hints::add_packed(context, file, hash, &row.copy)?;
                }
                bytes += u64::from(copy.stored_bytes);
                done += 1;
            }
            // The command is a retry.
            Some(row) if row.copy.location == copy.location => {}
            // The copy was packed into another needle first, the tenant has dropped it, or the volume is fenced.
            _ => {
                let unused = Copy { id: *fallback_copy_id, ..*copy };
                encryption::residue::on_packed_unused(context, hash, &unused)?;
                record_unused_copy(context, hash, &unused)?;
            }
        }
    }
    if done > 0 {
        count_unstaged(context, done, bytes)?;
    }
    Ok(Reply::Progress { done, more: false })
}

/// Returns staged copies from number `first_number` onwards, oldest first. Stops at `max_copies` copies, or
/// once they total `max_bytes`.
pub fn oldest(
    rows: &dyn Rows,
    first_number: u64,
    max_copies: usize,
    max_bytes: usize,
) -> Result<Vec<(u64, StagedRow)>, RowsError> {
    let (mut found, mut total_bytes) = (Vec::new(), 0);
    let range = keys::staged(first_number)..keys::all(Family::Staged).end;
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let number = keys::staged_number(key).ok_or_else(|| RowsError::truncated_key(Family::Staged))?;
        let row = StagedRow::decode(value)?;
        total_bytes += row.data.length() as usize;
        found.push((number, row));
        Ok(if found.len() < max_copies && total_bytes < max_bytes { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(found)
}
