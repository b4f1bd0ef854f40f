//! The links in the caller's tree that the caller can follow. Links have no index, so the tree is scanned.

use hay_metadata::shared_with_me::{SharedItem, SharedKind};
use hay_permissions::Relation;

use super::{Listing, kind_at};
use crate::access::permissions::{Requester, RequiredAccess};
use crate::limits::LINK_RENAME_LOOKUPS_MAX;
use crate::rows::renamed_target::{rename_budget, renamed_target};
use crate::rows::scan::{Scan, successor};
use crate::rows::{OpResult, RowsError, TreeView, entry_at, unless_refused};
use crate::schema::keys::{self, Key};
use crate::schema::values::{Content, EntryRow, Row};

impl Listing<'_> {
    /// Examines the next link. Returns where to continue, or `None` after the last.
    pub(super) fn next_link(&mut self, from: Key) -> OpResult<Option<Key>> {
        let (home, anywhere) = (self.auth.tenant, RequiredAccess::AnywhereInTree(Relation::VIEWER));
        if !self.wants(SharedKind::Link)
            || unless_refused(Requester::in_tree(self.auth, home).authorize_now(self.rows, anywhere))?
                .is_none()
        {
            return Ok(None);
        }
        let select = |_: &[u8], value: &[u8]| -> Result<_, RowsError> {
            Ok(Some(EntryRow::decode(value)?).filter(|row| row.content == Content::Link))
        };
        let entries = keys::under(keys::entry(home, b""));
        match self.budget.find(&TreeView::new(self.rows, home)?, entries, from, select)? {
            Scan::Found(key, row) => {
                let item =
                    unless_refused(self.link_item(&String::from_utf8_lossy(keys::entry_path(&key)), &row))?;
                self.items.extend(item.flatten());
                Ok(Some(successor(&key)))
            }
            Scan::Paused(from) => Ok(Some(from)),
            Scan::End => Ok(None),
        }
    }

    /// Follows a link as a read would, and fails if that read would.
    fn link_item(&self, path: &str, row: &EntryRow) -> OpResult<Option<SharedItem>> {
        Requester::in_tree(self.auth, self.auth.tenant)
            .authorize_now(self.rows, RequiredAccess::Read(path))?;
        let Some(link) = row.link_target() else { return Ok(None) };
        let Some(tree) = self.active_tree(link.tenant)? else { return Ok(None) };
        let target_tree = TreeView::new(self.rows, link.tenant)?;
        let mut target_path = link.path.clone();
        if entry_at(&target_tree, link.tenant, &target_path)?.is_none() {
            self.budget.charge(LINK_RENAME_LOOKUPS_MAX);
            let Some(renamed) = renamed_target(self.rows, link, &rename_budget())? else { return Ok(None) };
            target_path = renamed;
        }
        Requester::in_tree(self.auth, link.tenant)
            .authorize_now(self.rows, RequiredAccess::Read(&target_path))?;
        if entry_at(&target_tree, link.tenant, &target_path)?.is_none_or(|target| target.is_link()) {
            return Ok(None);
        }
        let relation =
            if row.is_writable_link(path) { self.strongest_access(link.tenant, &target_path)? } else { None };
        let slash = if target_path.is_empty() || target_path.ends_with('/') { "/" } else { "" };
        Ok(Some(SharedItem {
            path: Some(format!("/{path}{slash}")),
            target: Some(format!("{}{target_path}", tree.root)),
            owner: tree.owner,
            ..self.item(SharedKind::Link, path, kind_at(&target_path), relation.unwrap_or(Relation::VIEWER))
        }))
    }
}
