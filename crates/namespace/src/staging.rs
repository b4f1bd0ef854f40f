//! Small contents whose bytes come with the commands that put them, and stand in the metadata until they are packed into volumes.
//!
//! A staged copy is its tenant's, and of those who import what it holds: only what is in volumes is merged. When the last lets go of it, it goes at
//! once, with its bytes: no needle has to be deleted first. A needle that was stored for a copy which needs none any more is recorded as a copy that
//! nobody points to, and is collected like any.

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

/// Makes a file of one chunk appear whose bytes come with it, or replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutStaged {
    /// What is put. Its content is a chunk without a copy.
    pub file: PutFile,
    /// The id of the copy, where one is needed.
    pub copy: CopyId,
    /// How the data are coded.
    pub codec: Codec,
    /// What its needle will hold.
    pub data: StagedData,
    /// With more bytes than these staged, the data are dropped: the command goes on as if they had not come.
    pub staged_bytes_max: u64,
}

/// A needle that was stored for a staged copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed {
    /// Of which content.
    pub hash: ContentHash,
    /// The number under which the copy is staged.
    pub number: u64,
    /// The copy as it is to be.
    pub copy: Copy,
    /// The id under which the needle is recorded where the copy needs it no more. Random.
    pub spare: CopyId,
}

fn location(number: u64) -> Location {
    Location::Staged { group: 0, number }
}

/// Whose tree a caller may change: asked before what costs much.
///
/// # Errors
/// `unauthenticated`, `forbidden`; `not_found` where a tree is named that is not the caller's.
pub fn may_put(rows: &dyn Rows, caller: Caller) -> Applied<TenantId> {
    let who = enter_for(rows, caller, Need::Part(Relation::EDITOR))?;
    may_write(&who)?;
    Ok(who.tenant)
}

/// Whether token and quota surely allow a put that adds so many bytes, files and directories at most. The usual put is let into the log by
/// this alone: it reads two rows, which the command reads too.
///
/// # Errors
/// As [`may_put`].
pub fn is_surely_allowed(rows: &dyn Rows, caller: Caller, adds: (u64, u64)) -> Applied<bool> {
    Ok(quota::has_room(rows, may_put(rows, caller)?, adds)?)
}

impl PutStaged {
    /// The most bytes, files and directories that it adds.
    pub fn adds(&self) -> (u64, u64) {
        let bytes = match &self.file.content {
            NewContent::Chunk(wanted) => u64::from(wanted.chunk.size),
            _ => 0,
        };
        (bytes, 1 + self.file.path.matches('/').count() as u64)
    }
}

/// Applies a put that brings its bytes. They are kept only where they are needed, and there is room.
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
    // What came in the clear where it must not stays out, and comes again as it is to be.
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

/// Removes the data of a copy.
fn unstage(context: &mut Context<'_, '_>, number: u64, stored_bytes: u32) -> Result<(), RowsError> {
    let mut staging = staged_sums(context.batch)?;
    staging.contents = staging.contents.saturating_sub(1);
    staging.bytes = staging.bytes.saturating_sub(u64::from(stored_bytes));
    context.batch.put(keys::staging(), &staging);
    context.batch.remove(keys::staged(number));
    Ok(())
}

/// Forgets a copy that nobody points to any more, if it is staged. Says whether it was.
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

/// Has copies be where needles were stored for them. Changes only what is still staged.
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
            // The command came before.
            Some(row) if row.copy.location == copy.location => {}
            // Another needle was first, or the tenant has let go of the content.
            _ => record_spare(context, hash, &Copy { id: *spare, ..*copy })?,
        }
    }
    Ok(Reply::Swept { done, more: false })
}

/// How much is staged.
///
/// # Errors
/// When it can't be read.
pub fn staged_sums(rows: &dyn Rows) -> Result<StagingRow, RowsError> {
    Ok(read(rows, &keys::staging())?.unwrap_or_default())
}

/// The data of a copy, where it is staged.
///
/// # Errors
/// When they can't be read, or are not there.
pub fn staged_data(rows: &dyn Rows, copy: &Copy) -> Result<Option<StagedData>, RowsError> {
    let Location::Staged { number, .. } = copy.location else { return Ok(None) };
    match read::<StagedRow>(rows, &keys::staged(number))? {
        Some(row) => Ok(Some(row.data)),
        None => Err(RowsError::Contradiction(format!("copy {} is staged, but has no data", copy.id))),
    }
}

/// Staged copies from number `from` on, the oldest first: at most `contents`, and no more once they have `bytes`.
///
/// # Errors
/// When rows can't be read.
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
