//! Upload deduplication across tenants, for clusters whose tenants trust each other (docs/design/sharing.md).
//! An upload references another tenant's copy instead of storing its own. This reveals that another tenant
//! has the same content, so an operator must enable it.
//!
//! A *content* is a chunk of file data, identified by its hash, and a *copy* is one stored instance of it. A
//! copy's *holders* are the tenants that reference it. A *restricted caller* has only the access granted to
//! it: it is from another tenant, or is a user who does not manage the tenant. Its *home* is its own tenant.

use hay_common::ids::ContentHash;
use hay_common::model::{Chunk, Copy, CopyState, Location};

use super::command::{Action, Caller};
use super::content::live_reference;
use super::permissions::identify;
use super::refusal::OpResult;
use super::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::limits::MERGE_COPIES_MAX;
use crate::schema::keys::{self, Family};
use crate::schema::values::{ContentRefRow, CopyRow, Row};

/// First state-machine version that supports deduplication across tenants.
pub const SINCE: u8 = 4;

/// Finds a live copy of a content that is stored in a volume and referenced by some tenant, and returns it
/// with the content's size. Skips copies encrypted with a tenant's own secret, which are private to it.
pub(super) fn find_shareable_copy(
    rows: &dyn Rows,
    hash: &ContentHash,
) -> Result<Option<(Copy, Chunk)>, RowsError> {
    let mut copies = Vec::new();
    rows.walk(&keys::copies(hash), Order::Forward, &mut |_, value| {
        let CopyRow { copy, key } = CopyRow::decode(value)?;
        let is_in_volume = matches!(copy.location, Location::Volume { .. });
        copies.extend((key.is_none() && is_in_volume && copy.state == CopyState::Live).then_some(copy));
        Ok(if copies.len() < MERGE_COPIES_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    for copy in copies {
        if !crate::losses::is_trusted(rows, &copy)? {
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

/// Returns, for each hash, whether the upload can be skipped because some tenant has the content. Always
/// false for restricted callers.
///
/// # Errors
/// `unauthenticated`.
pub fn contents_exist(rows: &dyn Rows, caller: Caller, hashes: &[ContentHash]) -> OpResult<Vec<bool>> {
    let requester = identify(rows, caller)?;
    if requester.restricted_home.is_some() {
        return Ok(vec![false; hashes.len()]);
    }
    let exists = |hash: &ContentHash| {
        Ok(live_reference(rows, requester.auth.tenant, hash)?.is_some()
            || find_shareable_copy(rows, hash)?.is_some())
    };
    hashes.iter().map(exists).collect()
}

/// Whether an action references a content without supplying a new copy of it.
pub fn references_existing_copy(action: &Action) -> bool {
    action.chunks().iter().any(|chunk| chunk.new_copy.is_none())
}
