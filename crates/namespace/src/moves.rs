//! Pending renames of large directories.
//!
//! A rename is atomic: from its commit on, all clients see the directory under its new name, whatever its
//! size. Rows are keyed by path, however, and moving millions of them takes many commands. Until then the
//! tenant has a list of pending renames, and all reads and writes of its tree go through an overlay that maps
//! each path to its stored key. Rows are moved in path order, so one cursor shows which have been moved.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::RENAME_AT_ONCE_MAX;

use super::apply::{Applied, Context, refuse};
use super::command::Reply;
use super::rows::{Order, Rows, RowsError, Visit, Walk, first, read};
use crate::limits::RENAME_AT_ONCE_BYTES;
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{Move, MovesRow, TenantRow};

/// The pending-rename overlay of one tenant's tree. Maps visible paths to stored keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lens {
    /// Unordered. No two overlap.
    moves: Vec<Moving>,
}

/// One pending rename, expressed as entry keys.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Moving {
    /// The old prefix. Rows that are not yet moved have it, but no visible path does.
    from: Key,
    /// The new prefix, under which all the rows are visible.
    to: Key,
    /// The cursor, relative to `from` and `to`. Rows from this suffix onwards are not yet moved.
    next: Vec<u8>,
}

/// Where the rows for a range of visible paths are stored.
enum Place<'l> {
    /// Under their visible paths.
    Here,
    /// There are no rows, because the range is under the old name of a renamed directory.
    Nowhere,
    /// Still under the old name.
    Waiting(&'l Moving),
}

impl Lens {
    /// Returns a tenant's overlay, or `None` in the common case that no rename is pending.
    pub fn of(rows: &dyn Rows, tenant: TenantId) -> Result<Option<Self>, RowsError> {
        if !read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.moving) {
            return Ok(None);
        }
        let row: MovesRow = read(rows, &keys::moves(tenant))?.unwrap_or_default();
        let moving = |m: Move| Moving {
            from: keys::entry(tenant, m.from.as_bytes()),
            to: keys::entry(tenant, m.to.as_bytes()),
            next: m.next,
        };
        Ok(Some(Self { moves: row.moves.into_iter().map(moving).collect() }))
    }

    /// Maps a visible key to its stored key. Returns `None` if no row can exist under that key.
    pub(super) fn stands_at(&self, key: &[u8]) -> Option<Key> {
        for moving in &self.moves {
            if let Some(below) = key.strip_prefix(moving.to.as_slice()) {
                let waits = below >= moving.next.as_slice();
                return Some(if waits { [&moving.from, below].concat() } else { key.to_vec() });
            }
            if key.starts_with(&moving.from) {
                return None;
            }
        }
        Some(key.to_vec())
    }

    /// Maps a stored key to its visible key.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn named_by(&self, key: &[u8]) -> Key {
        for moving in &self.moves {
            if let Some(below) = key.strip_prefix(moving.from.as_slice()) {
                assert!(below >= moving.next.as_slice(), "a row was left behind");
                return [&moving.to, below].concat();
            }
        }
        key.to_vec()
    }

    /// Returns where the rows from `at` onwards are stored, and the key up to which that holds.
    fn from(&self, at: &[u8], end: &Key) -> (Place<'_>, Key) {
        let mut until = end.clone();
        for moving in &self.moves {
            let old = keys::under(moving.from.clone());
            let waiting = [moving.to.as_slice(), &moving.next].concat()..keys::under(moving.to.clone()).end;
            for (range, place) in [(old, Place::Nowhere), (waiting, Place::Waiting(moving))] {
                if range.start.as_slice() <= at && at < range.end.as_slice() {
                    return (place, range.end.min(until));
                }
                if at < range.start.as_slice() {
                    until = until.min(range.start);
                }
            }
        }
        (Place::Here, until)
    }

    /// Scans a range of visible paths, presenting each row under its visible key.
    pub(super) fn walk(
        &self,
        rows: &dyn Rows,
        range: &std::ops::Range<Key>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), RowsError> {
        let mut pieces = Vec::new();
        let mut at = range.start.clone();
        while at < range.end {
            let (place, until) = self.from(&at, &range.end);
            pieces.push((place, at..until.clone()));
            at = until;
        }
        if order == Order::Reverse {
            pieces.reverse();
        }
        // The last seek target. The scan resumes there, past everything already visited or skipped.
        let mut sought: Option<Key> = None;
        for (place, piece) in pieces {
            let piece = match (&sought, order) {
                (Some(to), Order::Forward) => piece.start.max(to.clone())..piece.end,
                (Some(to), Order::Reverse) => piece.start..piece.end.min(just_after(to)),
                (None, _) => piece,
            };
            if piece.start >= piece.end {
                continue;
            }
            let moving = match place {
                Place::Nowhere => continue,
                Place::Here => None,
                Place::Waiting(moving) => Some(moving),
            };
            let stands = moving.map_or_else(|| piece.clone(), |moving| moving.old_range(&piece));
            let mut stopped = false;
            rows.walk(&stands, order, &mut |key, value| {
                let step = match moving {
                    None => visit(key, value)?,
                    Some(moving) => visit(&moving.new_key(key), value)?,
                };
                Ok(match step {
                    Walk::On => Walk::On,
                    Walk::Stop => {
                        stopped = true;
                        Walk::Stop
                    }
                    Walk::Seek(to) => {
                        let inside = piece.contains(&to);
                        sought = Some(to.clone());
                        match moving {
                            _ if !inside => Walk::Stop,
                            None => Walk::Seek(to),
                            Some(moving) => Walk::Seek(moving.old_key(&to)),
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

impl Moving {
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
pub struct Tree<'r> {
    rows: &'r dyn Rows,
    lens: Option<Lens>,
}

impl<'r> Tree<'r> {
    /// Creates the view for a tenant.
    pub fn of(rows: &'r dyn Rows, tenant: TenantId) -> Result<Self, RowsError> {
        Ok(Self { rows, lens: Lens::of(rows, tenant)? })
    }

    /// Whether the tree has pending renames.
    pub fn is_moving(&self) -> bool {
        self.lens.is_some()
    }
}

impl Rows for Tree<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        match self.lens.as_ref().map(|lens| lens.stands_at(key)) {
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
        match &self.lens {
            None => self.rows.walk(range, order, visit),
            Some(lens) => lens.walk(self.rows, range, order, visit),
        }
    }

    fn look_ahead(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        match &self.lens {
            None => self.rows.look_ahead(keys),
            Some(lens) => self.rows.look_ahead(keys.iter().filter_map(|key| lens.stands_at(key)).collect()),
        }
    }
}

/// Checks that an entry may be created at `path`.
///
/// # Errors
/// `overloaded` if the path lies under the old name of a pending rename. The code is not `unavailable`, which
/// means that the filer is unusable and makes gateways switch to another.
pub(super) fn name_is_free(rows: &dyn Rows, tenant: TenantId, path: &str) -> Applied<()> {
    is_free(rows, tenant, |old| path.starts_with(old))
}

/// Like `name_is_free`, for a directory that arrives with its descendants.
pub(super) fn names_are_free(rows: &dyn Rows, tenant: TenantId, directory: &str) -> Applied<()> {
    is_free(rows, tenant, |old| directory.starts_with(old) || old.starts_with(directory))
}

fn is_free(rows: &dyn Rows, tenant: TenantId, is_taken: impl Fn(&str) -> bool) -> Applied<()> {
    match pending(rows, tenant)?.moves.iter().find(|m| is_taken(&m.from)) {
        None => Ok(()),
        Some(moving) => refuse(
            ErrorCode::Overloaded,
            format!(
                "directory {:?} was renamed to {:?}, and its old name is not free yet: try again in a moment",
                moving.from, moving.to
            ),
        ),
    }
}

/// Returns a tenant's pending renames.
pub(super) fn pending(rows: &dyn Rows, tenant: TenantId) -> Result<MovesRow, RowsError> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if row.moving => Ok(read(rows, &keys::moves(tenant))?.unwrap_or_default()),
        Some(_) | None => Ok(MovesRow::default()),
    }
}

/// Returns the next tenant after `last` that has pending renames, wrapping around at the end.
pub fn next_under_way(rows: &dyn Rows, last: Option<TenantId>) -> Result<Option<TenantId>, RowsError> {
    let all = keys::all(Family::Moves);
    let behind = last.map(|last| just_after(&keys::moves(last))..all.end.clone());
    for range in behind.into_iter().chain([all]) {
        if let Some((key, _)) = first(rows, &range, Order::Forward)? {
            return keys::tenant_in(&key).map(Some).ok_or_else(|| RowsError::cut_short(Family::Moves));
        }
    }
    Ok(None)
}

/// Moves up to `entries` rows of a tenant's oldest pending rename.
pub(super) fn carry(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    entries: u32,
) -> Result<Reply, RowsError> {
    let key = keys::moves(tenant);
    let Some(mut row) = context.read::<MovesRow>(&key)? else {
        return Ok(Reply::Swept { done: 0, more: false });
    };
    let max = (entries.max(1) as usize).min(RENAME_AT_ONCE_MAX);
    let (mut waiting, mut bytes): (Vec<(Key, Vec<u8>)>, _) = (Vec::new(), 0);
    let mut is_through = true;
    if let Some(moving) = row.moves.first_mut() {
        let old = keys::entry(tenant, moving.from.as_bytes());
        let range = [old.as_slice(), &moving.next].concat()..keys::under(old.clone()).end;
        context.batch.walk(&range, Order::Forward, &mut |key, value| {
            waiting.push((key.to_vec(), value.to_vec()));
            bytes += key.len() + value.len();
            is_through = waiting.len() < max && bytes < RENAME_AT_ONCE_BYTES;
            Ok(if is_through { Walk::On } else { Walk::Stop })
        })?;
        for (key, value) in &waiting {
            let below = key.get(old.len()..).ok_or_else(|| RowsError::cut_short(Family::Entry))?;
            let new = [keys::entry(tenant, moving.to.as_bytes()).as_slice(), below].concat();
            context.batch.carry(key.clone(), new, value.clone());
            moving.next = just_after(&below.to_vec());
        }
    }
    if is_through && !row.moves.is_empty() {
        row.moves.remove(0);
    }
    if row.moves.is_empty() {
        context.batch.remove(key);
        if let Some(mut there) = context.read::<TenantRow>(&keys::tenant(tenant))? {
            there.moving = false;
            context.batch.put(keys::tenant(tenant), &there);
        }
    } else {
        context.batch.put(key, &row);
    }
    Ok(Reply::Swept { done: waiting.len() as u64, more: true })
}
