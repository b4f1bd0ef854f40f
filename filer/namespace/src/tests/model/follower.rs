//! A test client that mirrors a tree from its change feed alone. The mirror must always equal the tree.
//!
//! A *tree* is the files and directories of one tenant, and its *feed* is the numbered list of changes to it.

use super::*;
use crate::rows::Refusal;
use crate::tree::feed::query::{ChangeCursor, ChangesPage, ChangesQuery, Since, changes};

/// An entry's id and, for a file, its content.
type MirroredEntry = (EntryId, Option<FileSummary>);

/// A mirror of a tree as of some feed position.
#[derive(Clone)]
pub struct Follower {
    token: TokenHash,
    tree: BTreeMap<String, MirroredEntry>,
    cursor: ChangeCursor,
}

/// Lists the tree from the rows.
fn list_tree(rows: &dyn Rows, token: &TokenHash) -> BTreeMap<String, MirroredEntry> {
    let query = ListQuery { recursive: true, limit: 10_000, ..ListQuery::default() };
    let (entries, more) = query::list(rows, token, &query).unwrap();
    assert!(!more, "test trees fit in one page");
    let summary_with_size = |size| move |hash| FileSummary { hash, size };
    entries
        .into_iter()
        .map(|entry| (entry.path, (entry.id, entry.content_hash.map(summary_with_size(entry.size)))))
        .collect()
}

/// Reads one page of the feed.
pub fn page(
    rows: &dyn Rows,
    token: &TokenHash,
    since: Since,
    prefix: &str,
    limit: usize,
) -> Result<ChangesPage, ErrorCode> {
    let request = ChangesQuery { since, prefix: prefix.to_owned(), limit };
    match changes(rows, token, &request) {
        Ok(page) => Ok(page),
        Err(Refusal::Failure(failure)) => Err(failure.code),
        Err(Refusal::Rows(error)) => panic!("{error}"),
    }
}

impl Follower {
    /// Lists the tree and starts following it.
    pub fn begin(engine: &dyn Engine, token: TokenHash) -> Self {
        view(engine, |rows| {
            let empty_page = page(rows, &token, Since::Now, "", 1).unwrap();
            assert!(empty_page.changes.is_empty() && !empty_page.more);
            Self { token, tree: list_tree(rows, &token), cursor: empty_page.next }
        })
    }

    /// Applies all changes up to the newest, in pages of `limit`.
    ///
    /// # Errors
    /// `changes_gone` if the cursor has expired.
    pub fn catch_up(&mut self, engine: &dyn Engine, limit: usize) -> Result<(), ErrorCode> {
        loop {
            let since = Since::Cursor(self.cursor);
            let page = view(engine, |rows| page(rows, &self.token, since, "", limit))?;
            assert!(page.changes.len() == limit || !page.more);
            for record in &page.changes {
                self.apply(&record.row.change);
            }
            let last_cursor = page.changes.last().map_or(self.cursor, |record| record.cursor);
            // The last page may end with records that only carry S3 events.
            assert!(page.next == last_cursor || !page.more, "a full page ends at its last change");
            self.cursor = page.next;
            if !page.more {
                return Ok(());
            }
        }
    }

    /// Asserts that the mirror equals the tree.
    pub fn check(&self, engine: &dyn Engine) {
        let actual_tree = view(engine, |rows| list_tree(rows, &self.token));
        assert_eq!(self.tree, actual_tree, "the mirror differs from the tree");
    }

    fn apply(&mut self, change: &TreeChange) {
        let is_at_or_below = |path: &str, ancestor: &str| {
            path == ancestor || (ancestor.ends_with('/') && path.starts_with(ancestor))
        };
        match change {
            TreeChange::Put { id, path, created, file } => {
                let replaced = self.tree.insert(path.clone(), (*id, Some(*file)));
                // A put that creates the file replaces nothing. An overwrite keeps the id.
                assert_eq!(replaced.map(|(id, _)| id), (!created).then_some(*id), "{change:?}");
            }
            TreeChange::DirectoryCreated { id, path }
            | TreeChange::Linked { id, path }
            | TreeChange::Mounted { id, path } => {
                assert_eq!(self.tree.insert(path.clone(), (*id, None)), None, "{change:?}");
            }
            TreeChange::DirectoryUpdated { id, path } => assert_eq!(self.tree[path], (*id, None)),
            TreeChange::ObjectOnly { .. } | TreeChange::Quota(_) => panic!("readers never get {change:?}"),
            TreeChange::Removed { id, path } => {
                assert_eq!(self.tree.get(path).map(|(id, _)| id), Some(id), "{change:?}");
                self.tree.retain(|existing, _| !is_at_or_below(existing, path));
            }
            TreeChange::Renamed { id, from, path, file } => {
                assert_eq!(self.tree.get(from), Some(&(*id, *file)), "{change:?}");
                self.tree.remove(path);
                let (moved, unaffected): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut self.tree)
                    .into_iter()
                    .partition(|(existing, _)| is_at_or_below(existing, from));
                self.tree = unaffected;
                self.tree.extend(
                    moved
                        .into_iter()
                        .map(|(old_path, entry)| (path.clone() + &old_path[from.len()..], entry)),
                );
            }
        }
    }
}

/// Checks that every feed has no gaps, and that its oldest record is queued for expiry.
pub fn audit_feeds(all_rows: &MemoryRows) {
    let mut retained_changes: BTreeMap<TenantId, Vec<(u64, u64)>> = BTreeMap::new();
    for (key, row) in rows_of::<ChangeRow>(all_rows, Family::Change) {
        retained_changes
            .entry(tenant_in_key(&key))
            .or_default()
            .push((keys::change_number(&key).unwrap(), row.ms));
    }
    for (key, rename) in rows_of::<LastRenameRow>(all_rows, Family::LastRename) {
        assert!(
            all_rows.contains_key(&keys::change(tenant_in_key(&key), rename.number)),
            "{rename:?} has expired"
        );
    }
    let mut expected_keys: Vec<Vec<u8>> = Vec::new();
    for (key, feed) in rows_of::<FeedRow>(all_rows, Family::Feed) {
        let tenant = tenant_in_key(&key);
        let changes = retained_changes.remove(&tenant).unwrap_or_default();
        let numbers: Vec<u64> = changes.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, (feed.expired + 1..=feed.last).collect::<Vec<_>>(), "changes of {tenant}");
        expected_keys.extend(changes.first().map(|(_, ms)| keys::change_expiry(*ms, tenant)));
    }
    assert!(retained_changes.is_empty(), "changes without a feed: {retained_changes:?}");
    expected_keys.sort();
    let stored_keys: Vec<Vec<u8>> =
        rows_of::<EmptyValue>(all_rows, Family::ChangeExpiry).into_iter().map(|(key, _)| key).collect();
    assert_eq!(stored_keys, expected_keys, "expiry index of the feeds");
}
