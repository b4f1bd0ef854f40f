//! A test client that mirrors a tree from its change feed alone. The mirror must always equal the tree.

use super::*;
use crate::feed::query::{ChangeCursor, ChangesPage, ChangesQuery, Since, changes};
use crate::refusal::Refusal;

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
fn tree(rows: &dyn Rows, token: &TokenHash) -> BTreeMap<String, MirroredEntry> {
    let query = ListQuery { recursive: true, limit: 10_000, ..ListQuery::default() };
    let (entries, more) = query::list(rows, token, &query).unwrap();
    assert!(!more, "test trees fit in one page");
    let file = |size| move |hash| FileSummary { hash, size };
    entries.into_iter().map(|e| (e.path, (e.id, e.content_hash.map(file(e.size))))).collect()
}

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
            let now = page(rows, &token, Since::Now, "", 1).unwrap();
            assert!(now.changes.is_empty() && !now.more);
            Self { token, tree: tree(rows, &token), cursor: now.next }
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
            let last = page.changes.last().map_or(self.cursor, |record| record.cursor);
            assert_eq!(page.next, last, "an unfiltered read skips no changes");
            self.cursor = page.next;
            if !page.more {
                return Ok(());
            }
        }
    }

    /// Asserts that the mirror equals the tree.
    pub fn check(&self, engine: &dyn Engine) {
        let now = view(engine, |rows| tree(rows, &self.token));
        assert_eq!(self.tree, now, "the mirror differs from the tree");
    }

    fn apply(&mut self, change: &TreeChange) {
        let is_below = |path: &str, removed: &str| {
            path == removed || (removed.ends_with('/') && path.starts_with(removed))
        };
        match change {
            TreeChange::Put { id, path, created, file } => {
                let before = self.tree.insert(path.clone(), (*id, Some(*file)));
                assert_eq!(before.map(|(id, _)| id), (!created).then_some(*id), "{change:?}");
            }
            TreeChange::DirectoryCreated { id, path }
            | TreeChange::Linked { id, path }
            | TreeChange::Mounted { id, path } => {
                assert_eq!(self.tree.insert(path.clone(), (*id, None)), None, "{change:?}");
            }
            TreeChange::Removed { id, path } => {
                assert_eq!(self.tree.get(path).map(|(id, _)| id), Some(id), "{change:?}");
                self.tree.retain(|existing, _| !is_below(existing, path));
            }
            TreeChange::Renamed { id, from, path, file } => {
                assert_eq!(self.tree.get(from), Some(&(*id, *file)), "{change:?}");
                self.tree.remove(path);
                let (moved, unaffected): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut self.tree)
                    .into_iter()
                    .partition(|(existing, _)| is_below(existing, from));
                self.tree = unaffected;
                self.tree
                    .extend(moved.into_iter().map(|(old, known)| (path.clone() + &old[from.len()..], known)));
            }
        }
    }
}

/// Checks that every feed has no gaps, and that its oldest record is queued for expiry.
pub fn audit_feeds(all: &MemoryRows) {
    let mut retained_changes: BTreeMap<TenantId, Vec<(u64, u64)>> = BTreeMap::new();
    for (key, row) in rows_of::<ChangeRow>(all, Family::Change) {
        retained_changes
            .entry(tenant_in_key(&key))
            .or_default()
            .push((keys::change_number(&key).unwrap(), row.ms));
    }
    let mut queued: Vec<Vec<u8>> = Vec::new();
    for (key, feed) in rows_of::<FeedRow>(all, Family::Feed) {
        let tenant = tenant_in_key(&key);
        let changes = retained_changes.remove(&tenant).unwrap_or_default();
        let numbers: Vec<u64> = changes.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, (feed.expired + 1..=feed.last).collect::<Vec<_>>(), "changes of {tenant}");
        queued.extend(changes.first().map(|(_, ms)| keys::change_expiry(*ms, tenant)));
    }
    assert!(retained_changes.is_empty(), "changes without a feed: {retained_changes:?}");
    queued.sort();
    let found: Vec<Vec<u8>> =
        rows_of::<EmptyValue>(all, Family::ChangeExpiry).into_iter().map(|(key, _)| key).collect();
    assert_eq!(found, queued, "expiry index of the feeds");
}
