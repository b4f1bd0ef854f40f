//! Pending renames of large directories.
//!
//! A rename is atomic: from its commit on, all clients see the directory under its new name, whatever its
//! size. Rows are keyed by path, however, and moving millions of them takes many commands. Until then the
//! tenant has a list of pending renames, and all reads and writes of its tree go through an overlay that maps
//! each path to its stored key. Rows are moved in path order, so one cursor shows which have been moved.
//!
//! A *tree* is the directory hierarchy of a tenant or shared namespace, identified by a tenant id.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::RENAME_BATCH_ENTRIES_MAX;

use super::command::Reply;
use super::context::Context;
use super::refusal::{OpResult, refuse};
use super::rows::{Order, Rows, RowsError, Visit, Walk, first, read};
use crate::limits::RENAME_BATCH_BYTES_MAX;
use crate::schema::keys::{self, Family, Key};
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
        let mapping = |m: PendingRename| KeyMapping {
            from: keys::entry(tenant, m.from.as_bytes()),
            to: keys::entry(tenant, m.to.as_bytes()),
            next: m.next,
        };
        Ok(Some(Self { moves: row.moves.into_iter().map(mapping).collect() }))
    }

    /// Maps a visible key to its stored key. Returns `None` if no row can exist under that key.
    pub(super) fn stored_key(&self, key: &[u8]) -> Option<Key> {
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

    /// Maps a stored key to its visible key.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn visible_key(&self, key: &[u8]) -> Key {
        for mapping in &self.moves {
            if let Some(suffix) = key.strip_prefix(mapping.from.as_slice()) {
                assert!(suffix >= mapping.next.as_slice(), "row before the rename cursor was not moved");
                return [&mapping.to, suffix].concat();
            }
        }
        key.to_vec()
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
    pub(super) fn walk(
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
fn just_after(key: &Key) -> Key {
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
    pub(super) is_encrypted: bool,
}

impl<'r> TreeView<'r> {
    /// Creates the view for a tenant.
    pub fn new(rows: &'r dyn Rows, tenant: TenantId) -> Result<Self, RowsError> {
        let row: Option<TenantRow> = read(rows, &keys::tenant(tenant))?;
        let overlay = RenameOverlay::load_for(rows, tenant, row.as_ref())?;
        Ok(Self { rows, overlay, is_encrypted: row.is_some_and(|row| row.is_encrypted) })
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

/// Checks that an entry may be created at `path`.
///
/// # Errors
/// `overloaded` if the path lies under the old name of a pending rename. The code is not `unavailable`, which
/// means that the filer is unusable and makes gateways switch to another.
pub(super) fn check_name_available(rows: &dyn Rows, tenant: TenantId, path: &str) -> OpResult<()> {
    check_available(rows, tenant, |old| path.starts_with(old))
}

/// Like `check_name_available`, for a directory that is renamed to `directory` with its descendants.
pub(super) fn check_subtree_available(rows: &dyn Rows, tenant: TenantId, directory: &str) -> OpResult<()> {
    check_available(rows, tenant, |old| directory.starts_with(old) || old.starts_with(directory))
}

fn check_available(rows: &dyn Rows, tenant: TenantId, is_taken: impl Fn(&str) -> bool) -> OpResult<()> {
    match pending(rows, tenant)?.moves.iter().find(|m| is_taken(&m.from)) {
        None => Ok(()),
        Some(mapping) => refuse(
            ErrorCode::Overloaded,
            format!(
                "the rename of directory {:?} to {:?} is still in progress, so the old name cannot be \
                 reused yet; try again shortly",
                mapping.from, mapping.to
            ),
        ),
    }
}

/// Returns a tenant's pending renames.
pub(super) fn pending(rows: &dyn Rows, tenant: TenantId) -> Result<PendingRenamesRow, RowsError> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if row.has_pending_renames => {
            Ok(read(rows, &keys::pending_renames(tenant))?.unwrap_or_default())
        }
        Some(_) | None => Ok(PendingRenamesRow::default()),
    }
}

/// Returns the next tenant after `last` that has pending renames, wrapping around at the end.
pub fn next_pending_tenant(rows: &dyn Rows, last: Option<TenantId>) -> Result<Option<TenantId>, RowsError> {
    let all = keys::all(Family::PendingRenames);
    let after_last = last.map(|last| just_after(&keys::pending_renames(last))..all.end.clone());
    for range in after_last.into_iter().chain([all]) {
        if let Some((key, _)) = first(rows, &range, Order::Forward)? {
            return keys::tenant_in(&key)
                .map(Some)
                .ok_or_else(|| RowsError::truncated_key(Family::PendingRenames));
        }
    }
    Ok(None)
}

/// Moves up to `entries` rows of a tenant's oldest pending rename.
pub(super) fn move_entries(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    entries: u32,
) -> Result<Reply, RowsError> {
    let key = keys::pending_renames(tenant);
    let Some(mut row) = context.read::<PendingRenamesRow>(&key)? else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let max = (entries.max(1) as usize).min(RENAME_BATCH_ENTRIES_MAX);
    let (mut unmoved, mut bytes): (Vec<(Key, Vec<u8>)>, _) = (Vec::new(), 0);
    let mut is_finished = true;
    if let Some(mapping) = row.moves.first_mut() {
        let old_prefix = keys::entry(tenant, mapping.from.as_bytes());
        let range = [old_prefix.as_slice(), &mapping.next].concat()..keys::under(old_prefix.clone()).end;
        context.batch.walk(&range, Order::Forward, &mut |key, value| {
            unmoved.push((key.to_vec(), value.to_vec()));
            bytes += key.len() + value.len();
            // A scan that stops at a limit may have left rows, so the rename is then not finished.
            is_finished = unmoved.len() < max && bytes < RENAME_BATCH_BYTES_MAX;
            Ok(if is_finished { Walk::Continue } else { Walk::Stop })
        })?;
        for (key, value) in &unmoved {
            let suffix =
                key.get(old_prefix.len()..).ok_or_else(|| RowsError::truncated_key(Family::Entry))?;
            let new_key = [keys::entry(tenant, mapping.to.as_bytes()).as_slice(), suffix].concat();
            context.batch.move_row(key.clone(), new_key, value.clone());
            mapping.next = just_after(&suffix.to_vec());
        }
    }
    if is_finished && !row.moves.is_empty() {
        row.moves.remove(0);
    }
    if row.moves.is_empty() {
        context.batch.remove(key);
        if let Some(mut tenant_row) = context.read::<TenantRow>(&keys::tenant(tenant))? {
            tenant_row.has_pending_renames = false;
            context.batch.put(keys::tenant(tenant), &tenant_row);
        }
    } else {
        context.batch.put(key, &row);
    }
    Ok(Reply::Progress { done: unmoved.len() as u64, more: true })
}
