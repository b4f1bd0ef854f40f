//! Contents that other tenants have, for clusters whose tenants trust each other: who stores one counts on their copy, and brings none of his own
//! (docs/design/sharing.md). He can tell by it that somebody has the same; so this is done only where an operator has it done.

use hay_common::ids::ContentHash;
use hay_common::model::{Chunk, Copy, CopyState, Location};

use super::apply::Applied;
use super::command::{Action, Caller};
use super::content::owns;
use super::permissions::visit;
use super::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::limits::MERGE_COPIES_MAX;
use crate::schema::keys::{self, Family};
use crate::schema::values::{CopyRow, OwnRow, Row};

/// From this version of what commands do on there is this.
pub const SINCE: u8 = 4;

/// A copy of a content that some tenant uses and that may be relied on, and how large the content is. One with a key of its own is its
/// tenant's alone.
pub(super) fn copy_of_others(
    rows: &dyn Rows,
    hash: &ContentHash,
) -> Result<Option<(Copy, Chunk)>, RowsError> {
    let mut copies = Vec::new();
    rows.walk(&keys::copies(hash), Order::Forward, &mut |_, value| {
        let CopyRow { copy, key } = CopyRow::decode(value)?;
        let is_in_volume = matches!(copy.location, Location::Volume { .. });
        copies.extend((key.is_none() && is_in_volume && copy.state == CopyState::Live).then_some(copy));
        Ok(if copies.len() < MERGE_COPIES_MAX { Walk::On } else { Walk::Stop })
    })?;
    for copy in copies {
        // One that nobody points to is about to go.
        let Some((holder, _)) = first(rows, &keys::holders(copy.id), Order::Forward)? else { continue };
        let tenant = keys::holding_tenant(&holder).ok_or_else(|| RowsError::cut_short(Family::Holder))?;
        if let Some(own) = read::<OwnRow>(rows, &keys::own(tenant, hash))? {
            return Ok(Some((copy, Chunk { hash: *hash, size: own.size })));
        }
    }
    Ok(None)
}

/// Of which contents the bytes need not be stored, as the caller's tenant or another has them. Guests hear of none.
///
/// # Errors
/// `unauthenticated`.
pub fn are_there(rows: &dyn Rows, caller: Caller, hashes: &[ContentHash]) -> Applied<Vec<bool>> {
    let visitor = visit(rows, caller)?;
    if visitor.guest_of.is_some() {
        return Ok(vec![false; hashes.len()]);
    }
    let is_there = |hash: &ContentHash| {
        Ok(owns(rows, visitor.who.tenant, hash)?.is_some() || copy_of_others(rows, hash)?.is_some())
    };
    hashes.iter().map(is_there).collect()
}

/// Whether a command counts on contents that came without bytes.
pub fn counts_on_others(action: &Action) -> bool {
    action.chunks().iter().any(|wanted| wanted.new_copy.is_none())
}
