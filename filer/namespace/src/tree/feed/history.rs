//! The history of a path: the change feed read backwards, following renames.
//!
//! `hay history` reads the tree's change feed backwards, 10,000 changes for each call to the filer. An index by path
//! would be faster to read, but would add a row to every write. At a rename, the history also begins to follow the old
//! path, up to 4 KiB of such paths. The cursor holds them, and is encrypted because its position would reveal the
//! number of hidden changes.

use hay_common::ids::TenantId;
use hay_metadata::feed::{
    ChangeKind, ChangesQuery, HistoryChange, HistoryCursor, HistoryPage, HistoryQuery, Since,
};

use super::actors::ActorNames;
use super::query::{BATCH_RECORDS_MAX, RECORD_BYTES, authorize};
use super::read_feed;
use super::visibility::{LOOKUPS_MAX, Visibility};
use crate::access::authentication::authenticate;
use crate::access::permissions::identify;
use crate::command::Caller;
use crate::limits::{CHANGES_SCANNED_MAX, HISTORY_PATHS_BYTES_MAX, LIST_PAGE_BYTES_MAX};
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk};
use crate::schema::keys::{self};
use crate::schema::values::{ChangeRow, Row, TreeChange};

/// Returns the rest of `path` if it is `outer` or lies below it. Final slashes do not matter.
fn below<'p>(path: &'p str, outer: &str) -> Option<&'p str> {
    let outer = outer.strip_suffix('/').unwrap_or(outer);
    path.strip_prefix(outer).filter(|rest| outer.is_empty() || rest.is_empty() || rest.starts_with('/'))
}

/// The paths whose changes belong to a history, at one position in the feed.
struct Followed<'q> {
    path: &'q str,
    earlier: Vec<String>,
}

impl Followed<'_> {
    fn all(&self) -> impl Iterator<Item = &str> {
        self.earlier.iter().map(String::as_str).chain([self.path])
    }

    fn includes(&self, change: &TreeChange) -> bool {
        let moves_subtree = matches!(change, TreeChange::Removed { .. } | TreeChange::Renamed { .. });
        let touches = |changed: &str| {
            self.all().any(|path| {
                below(changed, path).is_some() || (moves_subtree && below(path, changed).is_some())
            })
        };
        touches(change.path()) || change.old_path().is_some_and(touches)
    }

    /// Moves to the position before `change`.
    fn undo(&mut self, change: &TreeChange) {
        if change.kind() == Some(ChangeKind::Replaced) {
            return;
        }
        let origin = |path| {
            let from = change.old_path()?;
            Some([from.strip_suffix('/').unwrap_or(from), below(path, change.path())?].concat())
        };
        let origins: Vec<_> = self.all().filter_map(origin).collect();
        // Whatever was at an earlier path before the entry arrived there is unrelated.
        self.earlier.retain(|path| below(path, change.path()).is_none());
        for origin in origins {
            let bytes = self.earlier.iter().map(String::len).sum::<usize>() + origin.len();
            if bytes <= HISTORY_PATHS_BYTES_MAX && !self.earlier.contains(&origin) {
                self.earlier.push(origin);
            }
        }
    }
}

/// Returns a batch of the records from `first` up to `end`, newest first.
fn records_before(
    rows: &dyn Rows,
    tenant: TenantId,
    first: u64,
    end: u64,
) -> Result<Vec<(u64, ChangeRow)>, RowsError> {
    let first = first.max(end.saturating_sub(BATCH_RECORDS_MAX as u64));
    let mut records = Vec::new();
    rows.walk(&(keys::change(tenant, first)..keys::change(tenant, end)), Order::Forward, &mut |_, value| {
        records.push((first + records.len() as u64, ChangeRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    if records.len() as u64 != end - first {
        return Err(RowsError::Contradiction(format!("a change of tenant {tenant} before {end} is missing")));
    }
    records.reverse();
    Ok(records)
}

/// Returns a page of a path's history. The caller sees what the feed would show it.
///
/// # Errors
/// `unauthenticated`; `not_found` without access to the path.
pub fn history(
    rows: &dyn Rows,
    caller: Caller,
    query: &HistoryQuery,
    retention_ms: u64,
) -> OpResult<HistoryPage> {
    let requester = identify(rows, caller)?;
    let tenant = requester.auth.tenant;
    let of_feed = ChangesQuery { since: Since::Oldest, prefix: query.path.clone(), limit: 0 };
    let subjects = authorize(rows, caller, &requester, &of_feed)?;
    let tree = TreeView::new(rows, tenant)?;
    let mut visibility = Visibility::new(&tree, &requester, subjects, log_time(rows)?.max(rows.clock_ms()));
    let mut names = ActorNames::for_reader(rows, tenant, &authenticate(rows, &caller.token)?)?;
    let feed = read_feed(rows, tenant)?;
    let start = query.after.clone().unwrap_or(HistoryCursor { number: u64::MAX, earlier_paths: Vec::new() });
    let mut followed = Followed { path: &query.path, earlier: start.earlier_paths };
    let mut number = start.number.min(feed.last + 1);
    let first = (feed.expired + 1).max(number.saturating_sub(CHANGES_SCANNED_MAX as u64));
    let (mut changes, mut bytes) = (Vec::new(), 0);
    'page: while number > first {
        let batch = records_before(rows, tenant, first, number)?;
        visibility.prefetch(&batch, &query.path)?;
        for (position, row) in batch {
            if row.ms < query.since_ms {
                return Ok(HistoryPage { changes, next: None, retention_ms });
            }
            number = position;
            if followed.includes(&row.change)
                && let Some(change) = visibility.filter(number, &row, "")?
                && let Some(kind) = change.kind().filter(|_| followed.includes(&change))
            {
                followed.undo(&change);
                bytes += RECORD_BYTES + change.path().len() + change.old_path().map_or(0, str::len);
                changes.push(HistoryChange {
                    ms: row.ms,
                    kind,
                    path: change.path().to_owned(),
                    from: change.old_path().map(str::to_owned),
                    size: change.file().map(|file| file.size),
                    actor: row.actor.map(|actor| names.name_for_people(actor)).transpose()?,
                });
            }
            let is_full = changes.len() >= query.limit || bytes >= LIST_PAGE_BYTES_MAX;
            if is_full || visibility.is_exhausted() || names.lookups() > LOOKUPS_MAX {
                break 'page;
            }
        }
    }
    let next =
        (number > feed.expired + 1).then_some(HistoryCursor { number, earlier_paths: followed.earlier });
    Ok(HistoryPage { changes, next, retention_ms })
}
