//! Replaces the needles of lost copies with new ones, whose bytes come from the off-site bucket.
//!
//! A copy keeps its id, so every file, version and snapshot that refers to it heals at once. The consolidation of sparse
//! volumes moves sound copies with the same command.

use hay_common::ids::ContentHash;
use hay_common::model::{Copy, CopyState, Location};

use super::{Page, copies};
use crate::command::Context;
use crate::command::offsite::Healed;
use crate::contents::fences;
use crate::contents::gc::is_held;
use crate::contents::losses::{Readability, readability_in, record};
use crate::contents::references::{queue_for_merge, record_unused_copy};
use crate::rows::{Rows, RowsError};
use crate::schema::keys::{self, Key};
use crate::schema::values::CopyRow;

/// Examines up to `max` copies from the key `from` on. Returns those that files need and no volume can serve.
pub fn lost_copies(
    rows: &dyn Rows,
    from: &Key,
    max: usize,
) -> Result<Page<(ContentHash, CopyRow)>, RowsError> {
    let losses = record(rows)?;
    if losses.is_empty() {
        return Ok((Vec::new(), None));
    }
    let (page, next) = copies(rows, from, max)?;
    let mut lost = Vec::new();
    for (hash, row) in page {
        let Location::Volume { volume, .. } = row.copy.location else { continue };
        let is_unreadable = readability_in(losses.get(&volume), row.copy.state) > Readability::Doubtful;
        if is_unreadable && is_held(rows, row.copy.id)? {
            lost.push((hash, row));
        }
    }
    Ok((lost, next))
}

pub(super) fn record_healed(context: &mut Context<'_, '_>, copies: &[Healed]) -> Result<(), RowsError> {
    context.batch.prefetch(copies.iter().map(|healed| keys::copy(&healed.hash, healed.lost.id)).collect())?;
    for Healed { hash, lost, needle } in copies {
        let key = keys::copy(hash, lost.id);
        match context.read::<CopyRow>(&key)? {
            // The command is a retry.
            Some(row) if row.copy.location == needle.location => {}
            Some(row)
                if row.copy.location == lost.location
                    && row.copy.state != CopyState::PendingDeletion
                    && !fences::covers(context, needle)? =>
            {
                let copy = Copy { id: lost.id, ..*needle };
                context.batch.put(key, &CopyRow { copy, ..row });
                queue_for_merge(context, hash, &copy);
                collect_lost_needle(context, hash, Copy { id: needle.id, ..row.copy })?;
            }
            _ => record_unused_copy(context, hash, needle)?,
        }
    }
    Ok(())
}

/// Hands the lost needle to garbage collection, because its volume may return or hold it in a corrupt state. It counts as
/// abandoned, so that no write relies on it, and the shipper does not try to read it.
fn collect_lost_needle(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    lost: Copy,
) -> Result<(), RowsError> {
    record_unused_copy(context, hash, &Copy { state: CopyState::Abandoned, ..lost })
}
