//! The grants that reach the caller, tree by tree.
//!
//! A grant records its entry's id, and the path that the entry had then. A grant whose entry is still at that
//! path is listed at once. A second pass counts the others, and one scan of the tree finds their entries.

use hay_common::ids::TenantId;
use hay_metadata::shared_with_me::{GrantedVia, SharedItem, SharedKind};
use hay_permissions::{Kind, Relation, Subject, Tuple};

use super::{Listing, Position, Search, Tree, kind_at};
use crate::access::permissions::{object_of, principal_in};
use crate::rows::scan::{Scan, successor};
use crate::rows::{OpResult, Order, RowsError, TreeView, entry_at, first, read};
use crate::schema::grants::{self, GrantRow};
use crate::schema::keys::{self, Family, Key};
use crate::schema::principals::principal;
use crate::schema::values::{EntryRow, PrincipalRow, Row};

impl Listing<'_> {
    /// The start of the grants. Only ordinary users need grants in their own tenant's tree.
    pub(super) fn first_tree(&self) -> OpResult<Position> {
        match (self.wants(SharedKind::Grant), self.auth.is_ordinary_user()) {
            (false, _) => Ok(self.after_grants()),
            (true, true) => Ok(Position::Grants { tree: self.auth.tenant, from: Key::new(), moved: 0 }),
            (true, false) => self.tree_after(self.auth.tenant),
        }
    }

    /// The next tree in which any principal of the caller's tenant has a grant. The caller's own tree comes
    /// first, and the others follow in id order.
    fn tree_after(&self, previous: TenantId) -> OpResult<Position> {
        let home = self.auth.tenant;
        let all = grants::holder_range(home);
        let past = |tree: TenantId| keys::under([all.start.as_slice(), tree.as_bytes()].concat()).end;
        let mut start = if previous == home { all.start.clone() } else { past(previous) };
        while start < all.end
            && let Some((key, _)) = first(self.rows, &(start..all.end.clone()), Order::Forward)?
        {
            let (tree, _) = parse_index(&key)?;
            if tree != home {
                return Ok(Position::Grants { tree, from: Key::new(), moved: 0 });
            }
            start = past(home);
        }
        Ok(self.after_grants())
    }

    fn after_grants(&self) -> Position {
        match self.search {
            Search::NotNeeded | Search::Needed => Position::Shares { from: Key::new() },
            Search::Started => Position::Links { from: Key::new() },
        }
    }

    /// The caller's subjects in a tree, each with its tenant. Other tenants' grants to everybody are left
    /// out, since listing them would let any caller discover those tenants and their public paths.
    fn subjects_in(&self, tree: TenantId) -> impl Iterator<Item = (TenantId, Subject)> {
        let is_home = tree == self.auth.tenant;
        self.subjects.subjects().filter(move |(_, subject)| is_home || *subject != Subject::Everybody)
    }

    /// Examines the next row of the grant index for `tree`, skipping other principals' rows.
    pub(super) fn next_grant(&mut self, tree: TenantId, from: Key, mut moved: u64) -> OpResult<Position> {
        let Some(view) = self.active_tree(tree)? else { return self.tree_after(tree) };
        let ranges: Vec<_> = self
            .subjects_in(tree)
            .map(|(holder, subject)| grants::subject_range(holder, tree, &subject))
            .filter(|range| range.end > from)
            .collect();
        let start = ranges.iter().map(|range| &range.start).min();
        let found = match start.zip(ranges.iter().map(|range| &range.end).max()) {
            Some((start, end)) => first(self.rows, &(start.clone().max(from)..end.clone()), Order::Forward)?,
            None => None,
        };
        let Some((key, _)) = found else {
            return match moved {
                0 => self.tree_after(tree),
                _ => Ok(Position::MovedGrants { tree, from: Key::new(), grant_from: Key::new(), moved }),
            };
        };
        if !ranges.iter().any(|range| range.contains(&key)) {
            return Ok(Position::Grants { tree, from: key, moved });
        }
        let (_, tuple) = parse_index(&key)?;
        if tuple.userset.relation == Relation::MEMBER {
            let from = grants::memberships(self.auth.tenant, &tuple.subject).end.max(successor(&key));
            return Ok(Position::Grants { tree, from, moved });
        }
        let grant = read::<GrantRow>(self.rows, &grants::grant(tree, &tuple))?;
        if let Some(grant) = grant.filter(|grant| !self.has_expired(grant.expires_ms)) {
            let entry = entry_at(&TreeView::new(self.rows, tree)?, tree, &grant.path)?
                .filter(|entry| object_of(entry) == tuple.userset.object);
            match (entry, self.search == Search::Started) {
                (Some(entry), false) => self.add_grant(view, &grant.path, &entry, &tuple, &grant)?,
                (None, false) => self.search = Search::Needed,
                (Some(_), true) => {}
                (None, true) => moved += 1,
            }
        }
        Ok(Position::Grants { tree, from: successor(&key), moved })
    }

    /// Continues the search of `tree` for entries that were renamed after the caller got a grant on them.
    pub(super) fn next_moved_grant(
        &mut self,
        tree: TenantId,
        from: Key,
        grant_from: Key,
        moved: u64,
    ) -> OpResult<Position> {
        let Some(view) = self.active_tree(tree)?.filter(|_| moved > 0) else { return self.tree_after(tree) };
        let at = |from, grant_from, moved| Ok(Position::MovedGrants { tree, from, grant_from, moved });
        let with_grants = |_: &[u8], value: &[u8]| -> Result<_, RowsError> {
            Ok(Some(EntryRow::decode(value)?).filter(EntryRow::has_grants))
        };
        let entries = keys::under(keys::entry(tree, b""));
        let (key, entry) =
            match self.budget.find(&TreeView::new(self.rows, tree)?, entries, from, with_grants)? {
                Scan::Found(key, entry) => (key, entry),
                Scan::Paused(from) => return at(from, Key::new(), moved),
                Scan::End => return self.tree_after(tree),
            };
        let path = String::from_utf8_lossy(keys::entry_path(&key)).into_owned();
        let range = grants::grants_on(tree, &object_of(&entry));
        // The entry at which the previous page paused may be gone.
        let grant_from = if range.contains(&grant_from) { grant_from } else { Key::new() };
        let select = |key: &[u8], value: &[u8]| -> Result<_, RowsError> {
            let (_, tuple) =
                grants::parse_grant(key).ok_or_else(|| RowsError::truncated_key(Family::Grant))?;
            let grant = GrantRow::decode(value)?;
            let is_match = grant.path != path
                && !self.has_expired(grant.expires_ms)
                && self.subjects_in(tree).any(|subject| subject == (grant.holder, tuple.subject));
            Ok(is_match.then_some((tuple, grant)))
        };
        match self.budget.find(self.rows, range, grant_from, select)? {
            Scan::Found(grant_key, (tuple, grant)) => {
                self.add_grant(view, &path, &entry, &tuple, &grant)?;
                at(key, successor(&grant_key), moved - 1)
            }
            Scan::Paused(grant_from) => at(key, grant_from, moved),
            Scan::End => at(successor(&key), Key::new(), moved),
        }
    }

    fn add_grant(
        &mut self,
        tree: Tree,
        path: &str,
        entry: &EntryRow,
        tuple: &Tuple,
        grant: &GrantRow,
    ) -> OpResult<()> {
        // The grant on a namespace's root is the membership, which has its own item.
        if tree.owner.is_none() && path.is_empty() {
            return Ok(());
        }
        let (mut path, mut owner, mut relation) = (path.to_owned(), tree.owner, tuple.userset.relation);
        if let Some(mount) = entry.link_target() {
            // A grant on a mount gives at most the tenant's access, and none once the membership has ended.
            let Some(access) = self.strongest_access(mount.tenant, "")? else { return Ok(()) };
            // A weaker relation compares as greater.
            (owner, relation) = (None, relation.max(access));
            path.push('/');
        }
        let item = SharedItem {
            path: Some(format!("{}{path}", tree.root)),
            owner,
            expires_ms: grant.expires_ms,
            via: Some(self.via(&tuple.subject)?),
            ..self.item(SharedKind::Grant, &path, kind_at(&path), relation)
        };
        self.items.push(item);
        Ok(())
    }

    fn via(&self, subject: &Subject) -> Result<GrantedVia, RowsError> {
        Ok(match (subject, principal_in(subject)) {
            (Subject::Everybody, _) => GrantedVia::Everybody,
            (Subject::Set(set), Some(group)) if set.object.kind == Kind::Group => {
                let row = read::<PrincipalRow>(self.rows, &principal(self.auth.tenant, group))?;
                GrantedVia::Group(row.map_or_else(|| group.to_string(), |row| row.name))
            }
            (Subject::Set(_), _) => GrantedVia::Tenant,
            (Subject::Principal(_) | Subject::Object(_), _) => GrantedVia::Direct,
        })
    }
}

fn parse_index(key: &[u8]) -> Result<(TenantId, Tuple), RowsError> {
    grants::parse_subject_index(key).ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))
}
