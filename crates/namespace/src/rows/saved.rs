//! Reads of the trash and of snapshots.

use std::ops::Range;

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::undo::{SavedList, Source};

use crate::rows::{OpResult, Order, Rows, RowsError, Visit, Walk, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::saved::{self, SetNameRow, SetRow};

pub(crate) fn find_set(
    rows: &dyn Rows,
    tenant: TenantId,
    source: &Source,
) -> Result<Option<SetRow>, RowsError> {
    match source {
        Source::Trash(id) => read(rows, &saved::set(tenant, SavedList::Trash, *id)),
        Source::Snapshot(name) => match read(rows, &saved::snapshot_name(tenant, name))? {
            Some(SetNameRow { id }) => read(rows, &saved::set(tenant, SavedList::Snapshots, id)),
            None => Ok(None),
        },
        Source::Version(_) => Ok(None),
    }
}

pub(crate) fn require_set(rows: &dyn Rows, tenant: TenantId, source: &Source) -> OpResult<SetRow> {
    find_set(rows, tenant, source)?
        .map_or_else(|| refuse(ErrorCode::NotFound, format!("{source} not found")), Ok)
}

/// Refuses to read a snapshot that lacks some of its entries.
pub(crate) fn check_captured(set: &SetRow) -> OpResult<()> {
    match set.is_capturing() {
        true => refuse(
            ErrorCode::Overloaded,
            format!("{} is still being created; try again shortly", set.source()),
        ),
        false => Ok(()),
    }
}

/// Whether `text` is an address whose bucket has since been deleted with its policy. Restricted callers must not read
/// it, or deleting a bucket would lift its denials.
pub(crate) fn has_lost_policy(rows: &dyn Rows, tenant: TenantId, text: &str) -> Result<bool, RowsError> {
    if let Some((source, path)) = Source::split(text)
        && let Some((bucket, _)) = path.split_once('/')
        && let Some(SetNameRow { id }) = read(rows, &saved::deleted_policy(tenant, bucket))?
    {
        return Ok(find_set(rows, tenant, &source)?.is_some_and(|set| set.id <= id));
    }
    Ok(false)
}

/// Presents the entries of a saved set as entries of the tree, so that the code which reads a tree can read them.
pub(crate) struct SavedView<'r> {
    rows: &'r dyn Rows,
    /// The key prefixes under which the entries appear, and under which they are stored.
    prefixes: Option<(Key, Key)>,
}

impl<'r> SavedView<'r> {
    /// Presents the set `id`, if any, below the path `prefix`.
    pub fn new(rows: &'r dyn Rows, tenant: TenantId, prefix: &str, id: Option<u64>) -> Self {
        Self {
            rows,
            prefixes: id.map(|id| (keys::entry(tenant, prefix.as_bytes()), saved::entry(tenant, id, b""))),
        }
    }

    /// If `text` is an address in a readable set, presents that set's entries under their addresses. The tree's own
    /// entries stay visible, because they decide access.
    pub fn at(rows: &'r dyn Rows, tenant: TenantId, text: &str) -> Result<Self, RowsError> {
        let Some((source, path)) = Source::split(text) else { return Ok(Self { rows, prefixes: None }) };
        let set = find_set(rows, tenant, &source)?.filter(|set| !set.is_capturing());
        Ok(Self::new(rows, tenant, text.strip_suffix(path).unwrap_or(text), set.map(|set| set.id)))
    }

    /// A set has no versions, and the tree's must not show through.
    fn hides(&self, key: &[u8]) -> bool {
        self.prefixes.is_some() && key.first() == Some(&(Family::History as u8))
    }
}

fn rebase(key: &[u8], from: &[u8], to: &[u8]) -> Option<Key> {
    key.strip_prefix(from).map(|path| [to, path].concat())
}

impl Rows for SavedView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if self.hides(key) {
            return Ok(None);
        }
        let stored = self.prefixes.as_ref().and_then(|(shown, stored)| rebase(key, shown, stored));
        self.rows.get(stored.as_deref().unwrap_or(key))
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        if self.hides(&range.start) {
            return Ok(());
        }
        let Some((shown, stored)) =
            self.prefixes.as_ref().filter(|(shown, _)| range.start.starts_with(shown))
        else {
            return self.rows.walk(range, order, visit);
        };
        let bound =
            |key: &[u8]| rebase(key, shown, stored).unwrap_or_else(|| keys::under(stored.clone()).end);
        self.rows.walk(&(bound(&range.start)..bound(&range.end)), order, &mut |key, value| {
            Ok(match visit(&rebase(key, stored, shown).unwrap_or_default(), value)? {
                Walk::Seek(to) => rebase(&to, shown, stored).map_or(Walk::Stop, Walk::Seek),
                step => step,
            })
        })
    }

    fn clock_ms(&self) -> u64 {
        self.rows.clock_ms()
    }
}
