//! The shares that name the caller's tenant. Shares are keyed by their owner, so all of them are scanned.

use hay_common::ids::{ShareId, TenantId};
use hay_metadata::shared_with_me::{SharedItem, SharedKind};
use hay_permissions::Relation;

use super::{Listing, kind_at};
use crate::features::shares::offer::is_available;
use crate::rows::scan::{Scan, successor};
use crate::rows::{OpResult, RowsError};
use crate::schema::keys::{self, Family, ID_BYTES, Key};
use crate::schema::shares::{ShareRow, share_in};
use crate::schema::values::{Access, Row};

impl Listing<'_> {
    /// Examines the next share that the caller could import. Returns where to continue, or `None` after the
    /// last.
    pub(super) fn next_share(&mut self, from: Key) -> OpResult<Option<Key>> {
        if !self.wants(SharedKind::Share) || self.auth.is_ordinary_user() || self.auth.access != Access::Write
        {
            return Ok(None);
        }
        let select = |_: &[u8], value: &[u8]| -> Result<_, RowsError> {
            Ok(Some(ShareRow::decode(value)?).filter(|row| self.is_offered(row)))
        };
        match self.budget.find(self.rows, keys::all(Family::Share), from, select)? {
            Scan::Found(key, row) => {
                let ids = key.get(1..=ID_BYTES).and_then(TenantId::from_slice).zip(share_in(&key));
                let (owner, id) = ids.ok_or_else(|| RowsError::truncated_key(Family::Share))?;
                let item = self.share_item(owner, id, &row)?;
                self.items.extend(item);
                Ok(Some(successor(&key)))
            }
            Scan::Paused(from) => Ok(Some(from)),
            Scan::End => Ok(None),
        }
    }

    /// Whether a share names the caller's tenant and still accepts imports.
    fn is_offered(&self, row: &ShareRow) -> bool {
        row.allowed.iter().any(|allowed| allowed.tenant == Some(self.auth.tenant))
            && row.accepts_imports(self.now_ms)
    }

    fn share_item(&self, owner: TenantId, id: ShareId, row: &ShareRow) -> OpResult<Option<SharedItem>> {
        let Some(tree) = self.active_tree(owner)?.filter(|_| owner != self.auth.tenant) else {
            return Ok(None);
        };
        // The item has no path, because the recipient has no access to the directories above the entry.
        Ok(is_available(self.rows, owner, row)?.then(|| SharedItem {
            owner: tree.owner,
            expires_ms: row.expires_ms,
            share: Some(id),
            has_password: row.password.is_some(),
            ..self.item(SharedKind::Share, &row.path, kind_at(&row.path), Relation::VIEWER)
        }))
    }
}
