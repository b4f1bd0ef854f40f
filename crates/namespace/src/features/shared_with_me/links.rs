//! The links in the caller's tree that the caller can follow. Links have no index, so the tree is scanned.

use hay_metadata::shared_with_me::{SharedItem, SharedKind};
use hay_permissions::Relation;

use super::scan::{Scan, successor};
use super::{Listing, kind_at, permitted};
use crate::access::permissions::{RequiredAccess, authorize_for, identify};
use crate::command::Caller;
use crate::rows::{OpResult, RowsError, TreeView};
use crate::schema::keys::{self, Key};
use crate::schema::path::EntryPath;
use crate::schema::values::{Attribute, Content, EntryRow, Row};
use crate::tree::follow::follow;

impl Listing<'_> {
    /// Examines the next link. Returns where to continue, or `None` after the last.
    pub(super) fn next_link(&mut self, from: Key) -> OpResult<Option<Key>> {
        let (home, anywhere) = (self.auth.tenant, RequiredAccess::AnywhereInTree(Relation::VIEWER));
        if !self.wants(SharedKind::Link)
            || permitted(authorize_for(self.rows, &self.token, anywhere))?.is_none()
        {
            return Ok(None);
        }
        let select = |_: &[u8], value: &[u8]| -> Result<_, RowsError> {
            Ok(Some(EntryRow::decode(value)?).filter(|row| row.content == Content::Link))
        };
        let entries = keys::under(keys::entry(home, b""));
        match self.budget.find(&TreeView::new(self.rows, home)?, entries, from, select)? {
            Scan::Found(key, row) => {
                let item = permitted(self.link_item(&String::from_utf8_lossy(keys::entry_path(&key)), &row))?;
                self.items.extend(item.flatten());
                Ok(Some(successor(&key)))
            }
            Scan::Paused(from) => Ok(Some(from)),
            Scan::End => Ok(None),
        }
    }

    /// Follows a link as a read would, and fails if that read would.
    fn link_item(&self, path: &str, row: &EntryRow) -> OpResult<Option<SharedItem>> {
        let caller = Caller::from(&self.token);
        let requester = identify(self.rows, caller)?;
        requester.authorize_now(self.rows, RequiredAccess::Read(path))?;
        let Some(link) = follow(self.rows, caller, &requester, EntryPath::parse(path)?)? else {
            return Ok(None);
        };
        let Some(tree) = self.active_tree(link.tenant())? else { return Ok(None) };
        link.entry(&TreeView::new(self.rows, link.tenant())?)?;
        let relation = match row.attributes.contains(&Attribute::ReadOnly) {
            true => None,
            false => self.strongest_access(link.tenant(), &link.path)?,
        };
        let slash = if link.path.is_empty() || link.path.ends_with('/') { "/" } else { "" };
        Ok(Some(SharedItem {
            path: Some(format!("/{path}{slash}")),
            target: Some(format!("{}{}", tree.root, link.path)),
            owner: tree.owner,
            ..self.item(SharedKind::Link, path, kind_at(&link.path), relation.unwrap_or(Relation::VIEWER))
        }))
    }
}
