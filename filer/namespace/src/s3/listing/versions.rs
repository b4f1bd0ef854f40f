//! Lists versions by merging a page of current objects with a page of their history.

use hay_metadata::s3::{KeyRange, Listed, ListingReply, VersionId};

use super::entries::Lister;
use super::page::PageBuilder;
use crate::rows::{Order, RowsError, entry_at, first, read};
use crate::schema::keys::{self, Key};
use crate::schema::path::escape::escape;
use crate::schema::s3::objects::{
    NullVersionRow, history, history_of, history_under, null_version, version_number,
};
use crate::schema::values::{EntryRow, Row};

/// The NUL and the version number that end the key of a history row.
const NUMBER_BYTES: usize = 1 + size_of::<u64>();

/// Where a page continues among the versions of one key.
#[derive(Default)]
struct Resume {
    /// The entry's key, if the current version is still to be listed.
    entry: Option<Key>,
    /// The first history row to list.
    history: Option<Key>,
    /// Whether the key has a version before that row.
    has_newer: bool,
}

impl Lister<'_> {
    /// Lists all versions and delete markers: by key, and for each key from the newest.
    pub fn versions(
        &mut self,
        range: &KeyRange,
        after: Option<VersionId>,
    ) -> Result<ListingReply, RowsError> {
        let resume = match after {
            Some(id) if !range.after.is_empty() && !range.after.contains('\0') => {
                self.resume(&range.after, id)?
            }
            Some(_) | None => Resume::default(),
        };
        let current = self.entries(range, resume.entry, |entry, object| Listed::Version {
            id: entry.version_id(),
            is_latest: true,
            object,
        })?;
        let older = self.history(range, resume.history)?;
        Ok(merge(&current, &older, range, resume.has_newer.then_some(&range.after)))
    }

    /// Clients often delete a page's versions before they ask for the next. The marker's version may
    /// therefore be gone, and an older one may have become current. If in doubt, a version is listed again.
    fn resume(&self, key: &str, after: VersionId) -> Result<Resume, RowsError> {
        let (rows, tenant, path) = (self.rows, self.tenant, format!("{}{}", self.directory, escape(key)));
        let entry = entry_at(rows, tenant, &path)?.filter(|entry| !entry.is_link());
        let path = path.as_bytes();
        let number = match after {
            VersionId::Id(id) => Some(version_number(id)),
            VersionId::Null => {
                read::<NullVersionRow>(rows, &null_version(tenant, path))?.map(|row| row.number)
            }
        };
        let all = history_of(tenant, path);
        let start = match number {
            Some(number) => [history(tenant, path, number), vec![0]].concat(),
            None => all.start.clone(),
        };
        let has_newer_history =
            number.is_some() && first(rows, &(all.start..start.clone()), Order::Forward)?.is_some();
        let is_older = |entry: &EntryRow| match (entry.version, number) {
            _ if has_newer_history || entry.version_id() == after => false,
            (Some(id), Some(number)) => version_number(id) < number,
            _ => true,
        };
        Ok(Resume {
            entry: entry.as_ref().is_some_and(is_older).then(|| keys::entry(tenant, path)),
            history: Some(start),
            has_newer: has_newer_history || entry.is_some(),
        })
    }

    fn history(&mut self, range: &KeyRange, resume: Option<Key>) -> Result<ListingReply, RowsError> {
        let rows = self.rows;
        let mut page = PageBuilder::new(history_under(self.tenant, self.directory.as_bytes()).start, range);
        let Some(row_range) = page.range(resume) else { return Ok(page.finish()) };
        rows.walk(&row_range, Order::Forward, &mut |row_key, value| {
            page.add(page.escaped_key_of(row_key, NUMBER_BYTES)?, || {
                let version = EntryRow::decode(value)?;
                let (id, is_latest) = (version.version_id(), false);
                Ok(match version.delete_marker {
                    true => Listed::DeleteMarker { id, is_latest, modified_ms: version.modified_ms },
                    false => Listed::Version { id, is_latest, object: self.describe(&version)? }
                        .with_class(version.stored_headers()),
                })
            })
        })?;
        Ok(page.finish())
    }
}

/// Merges two pages as far as both are complete. `previous` is the key of the version that precedes them.
fn merge<'p>(
    current: &'p ListingReply,
    older: &'p ListingReply,
    range: &KeyRange,
    mut previous: Option<&'p str>,
) -> ListingReply {
    let end = [&current.next, &older.next].into_iter().flatten().min();
    let mut items: Vec<_> = current.items().chain(older.items()).collect();
    // The sort is stable, and takes linear time for two sorted runs.
    items.sort_by_key(|(key, _)| *key);
    let mut page = PageBuilder::new(Key::new(), range);
    for (key, item) in items.into_iter().take_while(|(key, _)| end.is_none_or(|end| *key <= end.as_str())) {
        let is_first = previous.replace(key) != Some(key);
        let item = match *item {
            Listed::CommonPrefix if !is_first => continue,
            Listed::DeleteMarker { id, modified_ms, .. } => {
                Listed::DeleteMarker { id, is_latest: is_first, modified_ms }
            }
            ref other => other.clone(),
        };
        if !page.push(key, item) {
            return page.finish();
        }
    }
    let mut page = page.finish();
    page.next = end.cloned();
    page
}
