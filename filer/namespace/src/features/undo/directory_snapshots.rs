//! Finds a present directory in the snapshots, whatever it was called then (docs/design/contents.md).
//!
//! This is a search, because an index by id would add a row to every saved directory. The caller learns the present
//! path only if it may read there, and the totals only if it may open the whole snapshot.
//!
//! Renames of the snapshot's own directory, and of those above it, are always followed. A renamed directory inside the
//! snapshot is found if it still has the same parent and was among that parent's first 10,000 entries, or if its last
//! move started at its path in the snapshot and the change feed still has that move.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::undo::{
    Address, DirectorySnapshot, DirectorySnapshotsPage, DirectorySnapshotsQuery, SavedKind, SavedList,
};
use hay_permissions::Relation;

use super::query::page_size;
use crate::access::buckets::Denials;
use crate::access::buckets::scope::is_granted;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::Caller;
use crate::limits::{DENIAL_STEPS_MAX, SAVED_BATCH_MAX, SNAPSHOT_SEARCH_ENTRIES_MAX};
use crate::rows::entry_cache::EntryCache;
use crate::rows::origin::{Origin, contains, directories_in, directory_entries, latest_rename};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, read};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::saved::{self, SetRow};
use crate::schema::values::{EntryRow, Row};
use crate::tree::saved::scan;

/// Each directory above a listed one costs an access check.
const PARENTS_CHECKED_MAX: usize = 32;

/// Returns a page of the snapshots in which the caller may open the directory, or that were taken below it.
///
/// # Errors
/// `unauthenticated`, `invalid_path`; `not_found` if the caller has no access to another tenant's tree.
pub fn directory_snapshots(
    rows: &dyn Rows,
    caller: Caller,
    query: &DirectorySnapshotsQuery,
) -> OpResult<DirectorySnapshotsPage> {
    let requester = identify(rows, caller)?;
    if requester.is_foreign() {
        requester.authorize_now(rows, RequiredAccess::AnywhereInTree(Relation::VIEWER))?;
    }
    let tenant = requester.auth.tenant;
    let cache = EntryCache::new(rows);
    let tree = TreeView::new(&cache, tenant)?;
    let denials = Denials::new(&tree, &requester);
    let mut search = Search { rows: &cache, tree: &tree, tenant, requester, denials, entries_read: 0 };
    let address = Address::parse(&query.directory);
    let directory = EntryPath::stored(address.original.as_str())?.as_str();
    let mut page = DirectorySnapshotsPage::default();

    if let Some(source) = &address.source {
        if let Some(origin) = Origin::find(&tree, tenant, Some(source))? {
            page.snapshots.extend(search.describe(&origin, directory)?);
        }
        return Ok(page);
    }

    // A match would confirm where a saved directory is now.
    let is_visible = search.may_read(directory)?;
    let range = saved::sets(tenant, SavedList::Snapshots, query.after);
    let found = scan::<SetRow>(rows, b"", &range, SAVED_BATCH_MAX)?;
    for (_, set) in found.rows {
        if page.snapshots.len() == page_size(query.limit) || (page.next.is_some() && search.is_exhausted()) {
            return Ok(page);
        }
        page.next = Some(set.id);
        let Some(origin) = Origin::find(&tree, tenant, Some(&set.source()))? else { continue };
        if contains(directory, &present_path(&origin, &set.path)?) {
            page.snapshots.extend(search.describe(&origin, &set.path)?);
        } else if is_visible && let Some(path) = search.original_path(&origin, directory)? {
            page.snapshots.extend(search.describe(&origin, &path)?);
        }
    }
    Ok(DirectorySnapshotsPage { next: found.next.and(page.next), ..page })
}

/// A directory that cannot be located keeps its original path.
fn present_path(origin: &Origin<'_>, path: &str) -> Result<String, RowsError> {
    let location = origin.locate(path)?;
    Ok(if location.surviving.is_some() { location.path } else { path.to_owned() })
}

struct Search<'r> {
    rows: &'r dyn Rows,
    /// `rows` with the tree's overlay.
    tree: &'r dyn Rows,
    tenant: TenantId,
    requester: Requester,
    denials: Denials<'r>,
    entries_read: usize,
}

impl Search<'_> {
    fn is_exhausted(&self) -> bool {
        self.entries_read >= SNAPSHOT_SEARCH_ENTRIES_MAX || self.denials.steps > DENIAL_STEPS_MAX
    }

    /// Whether the caller may read a path or an address.
    fn may_read(&mut self, text: &str) -> Result<bool, RowsError> {
        let access = self.requester.authorize_now(self.rows, RequiredAccess::Read(text));
        Ok(is_granted(access)? && !self.denials.hides(text)?)
    }

    /// Returns `None` unless the set is a snapshot that has the directory `path`, and the caller may open that.
    fn describe(&mut self, origin: &Origin<'_>, path: &str) -> Result<Option<DirectorySnapshot>, RowsError> {
        let set = origin.set();
        let SavedKind::Snapshot(name) = &set.kind else { return Ok(None) };
        let source = set.source();
        if !self.has_directory(set, path)? || !self.may_read(&source.address(path))? {
            return Ok(None);
        }
        let is_whole = path == set.path || self.may_read(&source.address(&set.path))?;
        let root = if is_whole { set.path.as_str() } else { self.outermost_open(set, path)? };
        let present = present_path(origin, path)?;
        Ok(Some(DirectorySnapshot {
            name: name.clone(),
            created_ms: set.created_ms,
            is_complete: !set.is_capturing(),
            path: path.to_owned(),
            root: root.to_owned(),
            present_path: self.may_read(&present)?.then_some(present),
            totals: is_whole.then_some(set.totals),
        }))
    }

    fn has_directory(&self, set: &SetRow, path: &str) -> Result<bool, RowsError> {
        let key = saved::entry(self.tenant, set.id, path.as_bytes());
        Ok(path == set.path || read::<EntryRow>(self.rows, &key)?.is_some())
    }

    /// The outermost of the saved directories around `path` that the caller may open, or else `path`.
    fn outermost_open<'p>(&mut self, set: &SetRow, path: &'p str) -> Result<&'p str, RowsError> {
        let inside: Vec<_> = directories_in(path).filter(|at| at.len() > set.path.len()).collect();
        let mut outermost = path;
        for parent in inside.into_iter().rev().skip(1).take(PARENTS_CHECKED_MAX) {
            if !self.may_read(&set.source().address(parent))? {
                break;
            }
            outermost = parent;
        }
        Ok(outermost)
    }

    /// The path in the set whose directory belongs at the present path `directory`.
    fn original_path(&mut self, origin: &Origin<'_>, directory: &str) -> Result<Option<String>, RowsError> {
        let entries = directory_entries(self.tree, self.tenant, directory)?;
        self.entries_read += directories_in(directory).count();
        let mut path = String::new();
        for (depth, name) in directory.split_inclusive('/').enumerate() {
            let before_rename = match entries.get(depth) {
                Some(entry) if origin.move_of(entry.id)?.is_some() => {
                    self.find_renamed(origin.set(), entry.id, &path)?
                }
                _ => None,
            };
            path = before_rename.unwrap_or_else(|| format!("{path}{name}"));
        }
        // Another directory may have had the name, and have left since.
        let is_same = contains(&origin.set().path, &path) && present_path(origin, &path)? == directory;
        Ok(is_same.then_some(path))
    }

    /// The original path of a renamed directory. `parent` is that of its present parent. The record of renames has no
    /// old paths, so this tries the set's header, the change feed, and the directories in `parent`.
    fn find_renamed(&mut self, set: &SetRow, id: EntryId, parent: &str) -> Result<Option<String>, RowsError> {
        if let Some((path, _)) = directories_in(&set.path).zip(&set.directories).find(|(_, own)| **own == id)
        {
            return Ok(Some(path.to_owned()));
        }
        let saved_id = saved::convert_id(id, set.id);
        if let Some(rename) = latest_rename(self.tree, self.tenant, id)?
            && let Some(path) = rename.change.old_path()
            && let Some(entry) =
                read::<EntryRow>(self.rows, &saved::entry(self.tenant, set.id, path.as_bytes()))?
            && entry.id == saved_id
        {
            return Ok(Some(path.to_owned()));
        }
        self.find_child(set, saved_id, parent)
    }

    /// The path of the saved directory in `parent` that has this id.
    fn find_child(&mut self, set: &SetRow, id: EntryId, parent: &str) -> Result<Option<String>, RowsError> {
        let parent_key = saved::entry(self.tenant, set.id, parent.as_bytes());
        let mut found = None;
        self.rows.walk(&keys::under(parent_key.clone()), Order::Forward, &mut |key, value| {
            // A page ends at half of this, so each snapshot gets the other half.
            if self.entries_read >= 2 * SNAPSHOT_SEARCH_ENTRIES_MAX {
                return Ok(Walk::Stop);
            }
            self.entries_read += 1;
            if key == parent_key || !key.ends_with(b"/") {
                return Ok(Walk::Continue);
            }
            if EntryRow::decode(value)?.id != id {
                return Ok(Walk::Seek(keys::under(key.to_vec()).end));
            }
            found = saved::entry_in(key).map(|(_, path)| String::from_utf8_lossy(path).into_owned());
            Ok(Walk::Stop)
        })?;
        Ok(found)
    }
}
