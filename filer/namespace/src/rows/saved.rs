//! Reads of the trash and of snapshots.

use std::ops::Range;

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::undo::{Address, SavedList, Source};

use crate::rows::{OpResult, Order, Rows, RowsError, Visit, Walk, first, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::saved::{self, SetNameRow, SetRow};
use crate::schema::values::{EntryRow, Row};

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
        // A handle is hidden from all code that does not check its holder.
        Source::Version(_) | Source::Handle(_) => Ok(None),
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

/// Whether the bucket of a saved entry has since been deleted with its policy. Restricted callers must not read
/// it, or deleting a bucket would lift its denials.
pub(crate) fn has_lost_policy(
    rows: &dyn Rows,
    tenant: TenantId,
    address: &Address<'_>,
) -> Result<bool, RowsError> {
    if let Some(source) = &address.source
        && let Some((bucket, _)) = address.original.split_bucket()
        && let Some(SetNameRow { id }) = read(rows, &saved::deleted_policy(tenant, bucket))?
    {
        return Ok(match source {
            Source::Handle(set) => *set <= id,
            _ => find_set(rows, tenant, source)?.is_some_and(|set| set.id <= id),
        });
    }
    Ok(false)
}

/// Presents the entries of a saved set as entries of the tree, so that the code which reads a tree can read them.
pub(crate) struct SavedView<'r> {
    rows: &'r dyn Rows,
    /// The key prefixes under which the entries appear, and under which they are stored.
    prefixes: Option<(Key, Key)>,
    /// For a trash item, the row of each directory that it lacks although it has entries below it. An unfinished
    /// delete has not added those rows yet, and a partial restore has taken them.
    implied_directory: Option<Vec<u8>>,
}

impl<'r> SavedView<'r> {
    /// Presents the set `id`, if any, below the path `prefix`.
    pub fn new(rows: &'r dyn Rows, tenant: TenantId, prefix: &str, id: Option<u64>) -> Self {
        Self {
            rows,
            prefixes: id.map(|id| (keys::entry(tenant, prefix.as_bytes()), saved::entry(tenant, id, b""))),
            implied_directory: None,
        }
    }

    /// Like [`SavedView::new`], for a set that may be a trash item.
    pub fn of(rows: &'r dyn Rows, tenant: TenantId, prefix: &str, set: &SetRow) -> Self {
        let implied_directory = matches!(set.source(), Source::Trash(_))
            .then(|| EntryRow::directory(EntryId::from_random(0), set.created_ms).encode());
        Self { implied_directory, ..Self::new(rows, tenant, prefix, Some(set.id)) }
    }

    /// If `text` is an address in a readable set, presents that set's entries under their addresses. The tree's own
    /// entries stay visible, because they decide access.
    pub fn at(rows: &'r dyn Rows, tenant: TenantId, text: &str) -> Result<Self, RowsError> {
        if let Some((source, path)) = Source::split(text)
            && let Some(set) = find_set(rows, tenant, &source)?.filter(|set| !set.is_capturing())
        {
            return Ok(Self::of(rows, tenant, text.strip_suffix(path).unwrap_or(text), &set));
        }
        Ok(Self::new(rows, tenant, "", None))
    }

    /// A set has no versions, and the tree's must not show through.
    fn hides(&self, key: &[u8]) -> bool {
        self.prefixes.is_some() && key.first() == Some(&(Family::History as u8))
    }
}

fn rebase(key: &[u8], from: &[u8], to: &[u8]) -> Option<Key> {
    key.strip_prefix(from).map(|path| [to, path].concat())
}

/// In a forward scan that has reached the key `next`, visits the directories above `key` that it has not seen, and
/// then the row itself.
fn visit_with_parents(
    key: &[u8],
    value: &[u8],
    directory: &[u8],
    next: &mut Key,
    visit: &mut Visit<'_>,
) -> Result<Walk, RowsError> {
    let parents = (0..key.len()).filter_map(|end| key.get(..end)).filter(|parent| parent.ends_with(b"/"));
    for (key, value) in parents.map(|parent| (parent, directory)).chain([(key, value)]) {
        if key >= next.as_slice() {
            *next = match visit(key, value)? {
                Walk::Continue => [key, &[0]].concat(),
                Walk::Seek(to) => to,
                Walk::Stop => return Ok(Walk::Stop),
            };
        }
    }
    Ok(if next.strip_suffix(&[0]) == Some(key) { Walk::Continue } else { Walk::Seek(next.clone()) })
}

impl Rows for SavedView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if self.hides(key) {
            return Ok(None);
        }
        let stored = self.prefixes.as_ref().and_then(|(shown, stored)| rebase(key, shown, stored));
        match (self.rows.get(stored.as_deref().unwrap_or(key))?, stored, &self.implied_directory) {
            (None, Some(stored), Some(directory)) if keys::is_directory(key) => {
                Ok(first(self.rows, &keys::under(stored), Order::Forward)?.map(|_| directory.clone()))
            }
            (value, ..) => Ok(value),
        }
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
        let mut next = range.start.clone();
        self.rows.walk(&(bound(&range.start)..bound(&range.end)), order, &mut |key, value| {
            let key = rebase(key, stored, shown).unwrap_or_default();
            let step = match (&self.implied_directory, order) {
                (Some(directory), Order::Forward) => {
                    visit_with_parents(&key, value, directory, &mut next, visit)?
                }
                _ => visit(&key, value)?,
            };
            Ok(match step {
                Walk::Seek(to) => rebase(&to, shown, stored).map_or(Walk::Stop, Walk::Seek),
                step => step,
            })
        })
    }

    fn clock_ms(&self) -> u64 {
        self.rows.clock_ms()
    }
}
