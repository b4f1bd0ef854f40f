//! Staging of small contents. Their bytes travel in the put command and stay in the metadata until they are
//! packed into volumes.
//!
//! A staged copy is used only by its tenant and by importers, since only copies in volumes are merged. When
//! its last reference is dropped, it is removed immediately with its bytes, as there is no needle to delete.
//! A needle that was packed for a copy that no longer needs it is recorded as an unreferenced copy and
//! collected normally.

use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::{Codec, Copy, CopyState, Location};
use hay_common::staged::StagedData;
use hay_permissions::Relation;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, may_write, refuse};
use super::command::{Caller, ChunkRef, NewContent, PutFile, Reply};
use super::content::{forget_needle, record_spare};
use super::permissions::{Need, enter_for};
use super::put::put_file;
use super::rows::{Order, Rows, RowsError, Walk, read};
use super::{encryption, quota};
use crate::schema::keys::{self, Family};
use crate::schema::values::{Answer, CopyRow, Row, StagedRow, StagingRow, TokenRow};

/// Creates or replaces a single-chunk file whose bytes are included in the command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutStaged {
    /// The put. Its content must be a chunk without a new copy.
    pub file: PutFile,
    /// The id for the staged copy, if one is needed.
    pub copy: CopyId,
    /// The encoding of `data`.
    pub codec: Codec,
    /// The bytes that the copy's needle will hold.
    pub data: StagedData,
    /// If staging `data` would exceed this total, the command proceeds as if it had no data.
    pub staged_bytes_max: u64,
}

/// A needle that the packer stored for a staged copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed {
    pub hash: ContentHash,
    /// The copy's staging number.
    pub number: u64,
    /// The copy with its new location.
    pub copy: Copy,
    /// A random id under which the needle is recorded for collection if the copy no longer needs it.
    pub spare: CopyId,
}

fn location(number: u64) -> Location {
    Location::Staged { group: 0, number }
}

/// Returns the tree that the caller may write to. A cheap check that precedes expensive work.
///
/// # Errors
/// `unauthenticated`, `forbidden`; `not_found` if the caller has no write access to the named tree.
pub fn may_put(rows: &dyn Rows, caller: Caller) -> Applied<TenantId> {
    let who = enter_for(rows, caller, Need::Part(Relation::EDITOR))?;
    may_write(&who)?;
    Ok(who.tenant)
}

/// Whether the token and quota certainly allow a put that adds at most `adds` bytes and objects. This check
/// alone admits a typical put to the log. It reads two rows, which the command reads too.
///
/// # Errors
/// As [`may_put`].
pub fn is_surely_allowed(rows: &dyn Rows, caller: Caller, adds: (u64, u64)) -> Applied<bool> {
    Ok(quota::has_room(rows, may_put(rows, caller)?, adds)?)
}

impl PutStaged {
    /// An upper bound on the bytes and objects that the put adds.
    pub fn adds(&self) -> (u64, u64) {
        let bytes = match &self.file.content {
            NewContent::Chunk(wanted) => u64::from(wanted.chunk.size),
            _ => 0,
        };
        (bytes, 1 + self.file.path.matches('/').count() as u64)
    }
}

/// Applies a put with inline bytes. They are staged only if they are needed and fit the staging limit.
pub(super) fn put_staged(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &PutStaged,
) -> Applied<Answer> {
    let NewContent::Chunk(ChunkRef { chunk, new_copy: None }) = wanted.file.content else {
        return refuse(ErrorCode::InvalidArgument, "only a file of one chunk comes with its bytes");
    };
    let (path, known) = (Some(wanted.file.path.as_str()), Some((&chunk.hash, chunk.size)));
    let (is_there, seal) = encryption::query::coming(context.batch, who.tenant, path, known)?;
    // Data with insufficient encryption is not staged. The gateway resends it encrypted.
    let is_fit = seal.is_none_or(|seal| wanted.codec.encryption() >= seal.encryption);
    let new_copy = if is_there || !is_fit { None } else { stage(context, &chunk.hash, wanted)? };
    put_file(context, who, &wanted.file, &NewContent::Chunk(ChunkRef { chunk, new_copy }))
}

fn stage(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    wanted: &PutStaged,
) -> Result<Option<Copy>, RowsError> {
    let PutStaged { copy: id, codec, ref data, staged_bytes_max, .. } = *wanted;
    let mut staging = staged_sums(context.batch)?;
    let stored_bytes = data.length();
    let bytes = staging.bytes.saturating_add(u64::from(stored_bytes));
    if bytes > staged_bytes_max {
        return Ok(None);
    }
    let number = staging.next;
    staging = StagingRow { next: number + 1, contents: staging.contents + 1, bytes };
    context.batch.put(keys::staging(), &staging);
    context.batch.put(keys::staged(number), &StagedRow { hash: *hash, copy: id, codec, data: data.clone() });
    Ok(Some(Copy { id, location: location(number), codec, stored_bytes, state: CopyState::Live }))
}

/// Removes a copy's staged data.
fn unstage(context: &mut Context<'_, '_>, number: u64, stored_bytes: u32) -> Result<(), RowsError> {
    let mut staging = staged_sums(context.batch)?;
    staging.contents = staging.contents.saturating_sub(1);
    staging.bytes = staging.bytes.saturating_sub(u64::from(stored_bytes));
    context.batch.put(keys::staging(), &staging);
    context.batch.remove(keys::staged(number));
    Ok(())
}

/// Removes an unreferenced copy if it is staged. Returns whether it was.
pub(super) fn forget(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<bool, RowsError> {
    let Location::Staged { number, .. } = copy.location else { return Ok(false) };
    context.batch.remove(keys::copy(hash, copy.id));
    forget_needle(context, copy);
    context.count(|c| {
        c.copies = c.copies.saturating_sub(1);
        c.copy_bytes = c.copy_bytes.saturating_sub(u64::from(copy.stored_bytes));
    })?;
    unstage(context, number, copy.stored_bytes)?;
    Ok(true)
}

/// Points staged copies at their new needles. Copies that are no longer staged are left unchanged.
pub(super) fn pack(context: &mut Context<'_, '_>, packed: &[Packed]) -> Result<Reply, RowsError> {
    let mut done = 0;
    for Packed { hash, number, copy, spare } in packed {
        let key = keys::copy(hash, copy.id);
        match context.read::<CopyRow>(&key)? {
            Some(mut row) if row.copy.location == location(*number) => {
                row.copy.location = copy.location;
                context.batch.put(key, &row);
                unstage(context, *number, copy.stored_bytes)?;
                done += 1;
            }
            // The command is a retry.
            Some(row) if row.copy.location == copy.location => {}
            // The copy was packed into another needle first, or the tenant has dropped the content.
            _ => record_spare(context, hash, &Copy { id: *spare, ..*copy })?,
        }
    }
    Ok(Reply::Swept { done, more: false })
}

/// Returns the totals of the staged contents.
pub fn staged_sums(rows: &dyn Rows) -> Result<StagingRow, RowsError> {
    Ok(read(rows, &keys::staging())?.unwrap_or_default())
}

/// Returns a copy's data, if it is staged.
///
/// # Errors
/// Fails if the data is unreadable or missing.
pub fn staged_data(rows: &dyn Rows, copy: &Copy) -> Result<Option<StagedData>, RowsError> {
    let Location::Staged { number, .. } = copy.location else { return Ok(None) };
    match read::<StagedRow>(rows, &keys::staged(number))? {
        Some(row) => Ok(Some(row.data)),
        None => Err(RowsError::Contradiction(format!("copy {} is staged, but has no data", copy.id))),
    }
}

/// Returns staged copies from number `from` onwards, oldest first. Stops at `contents` copies, or once they
/// total `bytes`.
pub fn oldest(
    rows: &dyn Rows,
    from: u64,
    contents: usize,
    bytes: usize,
) -> Result<Vec<(u64, StagedRow)>, RowsError> {
    let (mut found, mut sum) = (Vec::new(), 0);
    let range = keys::staged(from)..keys::all(Family::Staged).end;
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let number = keys::staged_number(key).ok_or_else(|| RowsError::cut_short(Family::Staged))?;
        let row = StagedRow::decode(value)?;
        sum += row.data.length() as usize;
        found.push((number, row));
        Ok(if found.len() < contents && sum < bytes { Walk::On } else { Walk::Stop })
    })?;
    Ok(found)
}
