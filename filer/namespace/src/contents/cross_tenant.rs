//! Upload deduplication across tenants, for clusters whose tenants trust each other (docs/design/tenants.md).
//! An upload references another tenant's copy instead of storing its own. This reveals that another tenant
//! has the same content, so an operator must enable it.

use hay_common::ids::ContentHash;
use hay_common::model::{Chunk, Copy, CopyState, Location};

use crate::command::Action;
use crate::contents::losses;
use crate::limits::MERGE_COPIES_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::schema::keys::{self, Family};
use crate::schema::values::{ContentRefRow, CopyRow, Row};

/// First state-machine version that supports deduplication across tenants.
pub const SINCE: u8 = 4;

/// Finds a live copy of a content that is stored in a volume and referenced by some tenant, and returns it
/// with the content's size. Skips copies encrypted with a tenant's own secret, which are private to it.
pub(crate) fn find_shareable_copy(
    rows: &dyn Rows,
    hash: &ContentHash,
) -> Result<Option<(Copy, Chunk)>, RowsError> {
    let mut copies = Vec::new();
    rows.walk(&keys::copies(hash), Order::Forward, &mut |_, value| {
        let CopyRow { copy, key, .. } = CopyRow::decode(value)?;
        let is_in_volume = matches!(copy.location, Location::Volume { .. });
        copies.extend((key.is_none() && is_in_volume && copy.state == CopyState::Live).then_some(copy));
        Ok(if copies.len() < MERGE_COPIES_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    for copy in copies {
        if !losses::is_trusted(rows, &copy)? {
            continue;
        }
        // An unreferenced copy is about to be collected.
        let Some((holder, _)) = first(rows, &keys::holders(copy.id), Order::Forward)? else { continue };
        let tenant = keys::holder_tenant(&holder).ok_or_else(|| RowsError::truncated_key(Family::Holder))?;
        if let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, hash))? {
            return Ok(Some((copy, Chunk { hash: *hash, size: reference_row.size })));
        }
    }
    Ok(None)
}

/// Whether an action references a content without supplying a new copy of it.
pub fn references_existing_copy(action: &Action) -> bool {
    action.chunks().iter().any(|chunk| chunk.new_copy.is_none())
}
