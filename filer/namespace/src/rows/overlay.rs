//! The *pending-rename overlay*, which maps paths to stored keys while the rows of a renamed directory are
//! still being moved.

use hay_common::ids::TenantId;

use crate::rows::{Order, Rows, RowsError, Visit, Walk, read};
use crate::schema::keys::{self, Key};
use crate::schema::values::{PendingRename, PendingRenamesRow, TenantRow};

/// The pending-rename overlay of one tenant's tree. Maps visible paths to stored keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenameOverlay {
    /// The pending renames, in no particular order. No two overlap.
    moves: Vec<KeyMapping>,
}

/// One pending rename, expressed as entry keys.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KeyMapping {
    /// The old prefix. Rows that are not yet moved have it, but no visible path does.
    from: Key,
    /// The new prefix, under which all the rows are visible.
    to: Key,
    /// The cursor, relative to `from` and `to`. Rows from this suffix onwards are not yet moved.
    next: Vec<u8>,
}

/// Where the rows for a range of visible paths are stored.
enum Storage<'l> {
    /// Under their visible paths.
    InPlace,
    /// There are no rows, because the range is under the old name of a renamed directory.
    Absent,
    /// Still under the old name.
    AtOldPath(&'l KeyMapping),
}

impl RenameOverlay {
    /// Returns a tenant's overlay, or `None` in the common case that no rename is pending.
    pub fn load(rows: &dyn Rows, tenant: TenantId) -> Result<Option<Self>, RowsError> {
        Self::load_for(rows, tenant, read::<TenantRow>(rows, &keys::tenant(tenant))?.as_ref())
    }

    fn load_for(
        rows: &dyn Rows,
        tenant: TenantId,
        row: Option<&TenantRow>,
    ) -> Result<Option<Self>, RowsError> {
        if !row.is_some_and(|row| row.has_pending_renames) {
            return Ok(None);
        }
        let row: PendingRenamesRow = read(rows, &keys::pending_renames(tenant))?.unwrap_or_default();
        Ok(Some(Self::new(tenant, &row.moves)))
    }

    pub(crate) fn new(tenant: TenantId, renames: &[PendingRename]) -> Self {
        let mapping = |m: &PendingRename| KeyMapping {
            from: keys::entry(tenant, m.from.as_bytes()),
            to: keys::entry(tenant, m.to.as_bytes()),
            next: m.next.clone(),
        };
        Self { moves: renames.iter().map(mapping).collect() }
    }

    /// Maps a visible key to its stored key. Returns `None` if no row can exist under that key.
    pub(crate) fn stored_key(&self, key: &[u8]) -> Option<Key> {
        for mapping in &self.moves {
            if let Some(suffix) = key.strip_prefix(mapping.to.as_slice()) {
                let is_unmoved = suffix >= mapping.next.as_slice();
                return Some(if is_unmoved { [&mapping.from, suffix].concat() } else { key.to_vec() });
            }
            if key.starts_with(&mapping.from) {
                return None;
            }
        }
        Some(key.to_vec())
    }

    /// Maps a stored key to its visible key. Returns `None` if no path leads to it.
    pub(crate) fn visible_key(&self, key: &[u8]) -> Option<Key> {
        let mapping = self.moves.iter().find(|mapping| key.starts_with(&mapping.from));
        let visible = mapping.map_or_else(|| key.to_vec(), |mapping| mapping.new_key(key));
        (self.stored_key(&visible)? == key).then_some(visible)
    }

    /// Returns where the rows from the visible key `at` onwards are stored, and the key at which that range
    /// ends, which is at most `end`.
    fn storage_at(&self, at: &[u8], end: &Key) -> (Storage<'_>, Key) {
        let mut until = end.clone();
        for mapping in &self.moves {
            let old = keys::under(mapping.from.clone());
            let unmoved =
                [mapping.to.as_slice(), &mapping.next].concat()..keys::under(mapping.to.clone()).end;
            for (range, storage) in [(old, Storage::Absent), (unmoved, Storage::AtOldPath(mapping))] {
                if range.start.as_slice() <= at && at < range.end.as_slice() {
                    return (storage, range.end.min(until));
                }
                if at < range.start.as_slice() {
                    until = until.min(range.start);
                }
            }
        }
        (Storage::InPlace, until)
    }

    /// Scans a range of visible paths, presenting each row under its visible key.
    pub(crate) fn walk(
        &self,
        rows: &dyn Rows,
        range: &std::ops::Range<Key>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), RowsError> {
        let mut subranges = Vec::new();
        let mut at = range.start.clone();
        while at < range.end {
            let (storage, until) = self.storage_at(&at, &range.end);
            subranges.push((storage, at..until.clone()));
            at = until;
        }
        if order == Order::Reverse {
            subranges.reverse();
        }
        // The last seek target. The scan resumes there, past everything already visited or skipped.
        let mut seek_target: Option<Key> = None;
        for (storage, subrange) in subranges {
            let subrange = match (&seek_target, order) {
                (Some(to), Order::Forward) => subrange.start.max(to.clone())..subrange.end,
                (Some(to), Order::Reverse) => subrange.start..subrange.end.min(just_after(to)),
                (None, _) => subrange,
            };
            if subrange.start >= subrange.end {
                continue;
            }
            let mapping = match storage {
                Storage::Absent => continue,
                Storage::InPlace => None,
                Storage::AtOldPath(mapping) => Some(mapping),
            };
            let stored_range =
                mapping.map_or_else(|| subrange.clone(), |mapping| mapping.old_range(&subrange));
            let mut stopped = false;
            rows.walk(&stored_range, order, &mut |key, value| {
                let step = match mapping {
                    None => visit(key, value)?,
                    Some(mapping) => visit(&mapping.new_key(key), value)?,
                };
                Ok(match step {
                    Walk::Continue => Walk::Continue,
                    Walk::Stop => {
                        stopped = true;
                        Walk::Stop
                    }
                    Walk::Seek(to) => {
                        let is_in_subrange = subrange.contains(&to);
                        seek_target = Some(to.clone());
                        match mapping {
                            _ if !is_in_subrange => Walk::Stop,
                            None => Walk::Seek(to),
                            Some(mapping) => Walk::Seek(mapping.old_key(&to)),
                        }
                    }
                })
            })?;
            if stopped {
                break;
            }
        }
        Ok(())
    }
}

/// The first key after `key`.
pub(crate) fn just_after(key: &Key) -> Key {
    [key.as_slice(), &[0]].concat()
}

impl KeyMapping {
    fn old_key(&self, new: &[u8]) -> Key {
        [&self.from, new.get(self.to.len()..).unwrap_or_default()].concat()
    }

    fn new_key(&self, old: &[u8]) -> Key {
        [&self.to, old.get(self.from.len()..).unwrap_or_default()].concat()
    }

    fn old_range(&self, new: &std::ops::Range<Key>) -> std::ops::Range<Key> {
        // The upper bound of a directory's key range does not have the directory's prefix.
        let end = match new.end.starts_with(&self.to) {
            true => self.old_key(&new.end),
            false => keys::under(self.from.clone()).end,
        };
        self.old_key(&new.start)..end
    }
}

/// A view of a tenant's rows with the pending-rename overlay applied.
pub struct TreeView<'r> {
    rows: &'r dyn Rows,
    overlay: Option<RenameOverlay>,
    /// [`TenantRow::is_encrypted`], so that a query need not read that row again.
    pub(crate) is_encrypted: bool,
    /// Likewise [`TenantRow::is_audited`].
    pub(crate) is_audited: bool,
}

impl<'r> TreeView<'r> {
    /// Creates the view for a tenant.
    pub fn new(rows: &'r dyn Rows, tenant: TenantId) -> Result<Self, RowsError> {
        let row: Option<TenantRow> = read(rows, &keys::tenant(tenant))?;
        let overlay = RenameOverlay::load_for(rows, tenant, row.as_ref())?;
        let is_audited = row.as_ref().is_some_and(|row| row.is_audited);
        Ok(Self { rows, overlay, is_audited, is_encrypted: row.is_some_and(|row| row.is_encrypted) })
    }

    /// Whether the tree has pending renames.
    pub fn has_pending_renames(&self) -> bool {
        self.overlay.is_some()
    }
}

impl Rows for TreeView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        match self.overlay.as_ref().map(|overlay| overlay.stored_key(key)) {
            None => self.rows.get(key),
            Some(Some(key)) => self.rows.get(&key),
            Some(None) => Ok(None),
        }
    }

    fn walk(
        &self,
        range: &std::ops::Range<Key>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), RowsError> {
        match &self.overlay {
            None => self.rows.walk(range, order, visit),
            Some(overlay) => overlay.walk(self.rows, range, order, visit),
        }
    }

    fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        match &self.overlay {
            None => self.rows.prefetch(keys),
            Some(overlay) => {
                self.rows.prefetch(keys.iter().filter_map(|key| overlay.stored_key(key)).collect())
            }
        }
    }
}
