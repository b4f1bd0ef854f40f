//! What a share offers: the entries that were at their paths when it was created, and have not been written since.
//!
//! Only the stamps below a shared directory count, so renaming it or a parent, and renaming it back, changes nothing.
//!
//! A snapshot for each share would keep deleted files and charge the owner for them, so a share records only a number
//! in the change feed.
//!
//! A share from before version 29 has no number. It offers the entries that have no stamp and were modified before its
//! creation. Moves from before that version left no stamp, so it cannot detect them.

use hay_common::ids::TenantId;

use crate::rows::log_state::active_version;
use crate::rows::saved::SavedView;
use crate::rows::{Rows, RowsError, TreeView};
use crate::schema::arrival::SINCE;
use crate::schema::shares::ShareRow;
use crate::schema::values::{Content, EntryRow};
use crate::tree::arrival::Arrivals;
use crate::tree::saved::addressed_entry;

/// Decides for the entries at or below a share's path, while no directory moves.
pub(crate) struct Offer<'s> {
    share: &'s ShareRow,
    arrivals: Arrivals,
    /// The active state-machine version.
    version: u8,
}

impl<'s> Offer<'s> {
    pub fn new(rows: &dyn Rows, owner: TenantId, share: &'s ShareRow) -> Result<Self, RowsError> {
        let version = active_version(rows, u8::MAX)?;
        Ok(Self { share, arrivals: Arrivals::below(owner, &share.path), version })
    }

    /// Whether the share offers `entry`, which is at `path`. `tree` must have the owner's overlay.
    pub fn includes(&mut self, tree: &dyn Rows, path: &str, entry: &EntryRow) -> Result<bool, RowsError> {
        if self.version < SINCE || (path == self.share.path && entry.content == Content::Directory) {
            return Ok(true);
        }
        let arrival = self.arrivals.of(tree, path, entry)?;
        Ok(match self.share.last_change {
            Some(last_change) => arrival.change <= last_change,
            // This share is older than every stamp. An entry without one has only its time.
            None => arrival.change == 0 && arrival.ms < self.share.created_ms,
        })
    }
}

/// Whether the shared entry itself is at its path and is offered. Another entry at that path is not shared.
pub(crate) fn is_available(rows: &dyn Rows, owner: TenantId, share: &ShareRow) -> Result<bool, RowsError> {
    let tree = TreeView::new(rows, owner)?;
    let Some(entry) = addressed_entry(&tree, owner, &share.path)? else { return Ok(false) };
    let view = SavedView::at(&tree, owner, &share.path)?;
    Ok(entry.id == share.entry && Offer::new(rows, owner, share)?.includes(&view, &share.path, &entry)?)
}
