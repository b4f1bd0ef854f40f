//! A write batch: pending changes layered over an unchanging view of the rows.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::rows::{Order, Position, RenameOverlay, Rows, RowsError, Visit, Walk, is_before};
use crate::schema::hot_rows::HotRow;
use crate::schema::keys::Key;
use crate::schema::values::{Row, STATE_VERSION};

/// Maximum number of hot rows (those that nearly every command uses) cached in decoded form. The cache is
/// searched linearly. A batch of commands from one gateway for one tenant uses eight.
const HOT_ROWS_MAX: usize = 16;

/// Pending changes over unchanging base rows, until [`Batch::into_changes`] returns them for one atomic
/// write. A command's writes can be rolled back before the next command starts.
pub struct Batch<'b> {
    base: &'b dyn Rows,
    /// An empty value is a placeholder for a row whose new value is in `hot_rows`, the hot-row cache.
    changes: BTreeMap<Key, Option<Vec<u8>>>,
    hot_rows: RefCell<Vec<(Key, Slot)>>,
    changed_keys: ChangedKeys,
    undo: Vec<Undo>,
    /// The pending-rename overlay, which translates all keys that are read and written.
    overlay: Option<RenameOverlay>,
    /// The key of a write that was discarded. See [`Batch::take_misplaced`].
    misplaced: Option<Key>,
    max_version: u8,
    clock_ms: u64,
}

/// An undo record: the state before one change.
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each write of a hot row")]
enum Undo {
    Change(Key, Option<Option<Vec<u8>>>),
    HotRow(usize, Slot),
}

/// A slot in the cache of decoded hot rows.
#[derive(Debug, Clone, Default)]
enum Slot {
    /// Not cached. The current value is in `changes` or the base rows.
    #[default]
    Empty,
    /// Read and unchanged.
    Read(HotRow),
    /// Changed by a command in this batch.
    Changed(HotRow),
}

impl Slot {
    fn row(&self) -> Option<&HotRow> {
        match self {
            Self::Empty => None,
            Self::Read(row) | Self::Changed(row) => Some(row),
        }
    }
}

/// A Bloom filter over the changed keys. Most lookups are for keys that the batch has not changed.
struct ChangedKeys([u64; 64]);

impl ChangedKeys {
    /// Returns the word index and bit mask for a key. Hashes the key's end, where keys usually differ.
    fn bit(key: &[u8]) -> (usize, u64) {
        let end = key.last_chunk::<8>().map_or(0, |end| u64::from_le_bytes(*end));
        let family = key.first().copied().unwrap_or_default();
        let key_hash = (end ^ u64::from(family)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        // The top six bits select one of the 64 words, and the next six select a bit in it.
        ((key_hash >> 58) as usize, 1 << ((key_hash >> 52) & 63))
    }

    fn add(&mut self, key: &[u8]) {
        let (word, bit) = Self::bit(key);
        if let Some(word) = self.0.get_mut(word) {
            *word |= bit;
        }
    }

    /// Whether the key may have been changed.
    fn may_contain(&self, key: &[u8]) -> bool {
        let (word, bit) = Self::bit(key);
        self.0.get(word).is_none_or(|word| word & bit != 0)
    }
}

impl<'b> Batch<'b> {
    /// Creates an empty batch over `base`.
    pub fn over(base: &'b dyn Rows) -> Self {
        Self {
            base,
            changes: BTreeMap::new(),
            hot_rows: RefCell::default(),
            changed_keys: ChangedKeys([0; 64]),
            undo: Vec::new(),
            overlay: None,
            misplaced: None,
            max_version: STATE_VERSION,
            clock_ms: 0,
        }
    }

    /// Sets the time at which the current command was proposed.
    pub fn set_clock(&mut self, clock_ms: u64) {
        self.clock_ms = clock_ms;
    }

    /// Sets the highest supported state-machine version. The default is that of this build.
    pub fn with_max_version(self, max_version: u8) -> Self {
        Self { max_version, ..self }
    }

    /// The highest supported state-machine version.
    pub fn max_version(&self) -> u8 {
        self.max_version
    }

    /// Sets the pending-rename overlay through which later reads and writes go.
    pub fn set_overlay(&mut self, overlay: Option<RenameOverlay>) {
        self.overlay = overlay;
    }

    /// Like [`Batch::set_overlay`], and returns the previous overlay.
    pub fn replace_overlay(&mut self, overlay: Option<RenameOverlay>) -> Option<RenameOverlay> {
        std::mem::replace(&mut self.overlay, overlay)
    }

    /// Takes the key of a write that was discarded because the pending-rename overlay has no location for it.
    pub fn take_misplaced(&mut self) -> Option<Key> {
        self.misplaced.take()
    }

    pub fn put<R: Row>(&mut self, key: Key, row: &R) {
        let Some(hot) = row.to_hot() else { return self.change(key, Some(row.encode())) };
        match self.slot_for(&key) {
            // The pending-rename overlay never relocates hot rows.
            Some(slot) => {
                // On the row's first change, leave an empty placeholder in `changes`, so that scans find it.
                if !self.replace_slot(slot, Slot::Changed(hot)) {
                    self.set(key, Some(Vec::new()));
                }
            }
            None => self.change(key, Some(hot.encode())),
        }
    }

    /// Whether the batch sets a row at this stored key. Bypasses the pending-rename overlay.
    pub fn sets(&self, key: &[u8]) -> bool {
        matches!(self.changes.get(key), Some(Some(_)))
    }

    pub fn remove(&mut self, key: Key) {
        self.change(key, None);
    }

    /// Moves a row to another key.
    pub fn move_row(&mut self, from: Key, to: Key, value: Vec<u8>) {
        self.change(from, None);
        self.change(to, Some(value));
    }

    fn change(&mut self, key: Key, value: Option<Vec<u8>>) {
        let key = match self.overlay.as_ref().map(|overlay| overlay.stored_key(&key)) {
            None => key,
            Some(Some(key)) => key,
            Some(None) => {
                if value.is_some() {
                    self.misplaced = Some(key);
                }
                return;
            }
        };
        if let Some(slot) = self.hot_rows.get_mut().iter().position(|(cached, _)| *cached == key) {
            self.replace_slot(slot, Slot::Empty);
        }
        self.set(key, value);
    }

    fn set(&mut self, key: Key, value: Option<Vec<u8>>) {
        self.changed_keys.add(&key);
        let previous_change = self.changes.insert(key.clone(), value);
        self.undo.push(Undo::Change(key, previous_change));
    }

    /// Finds or allocates the key's slot in the hot-row cache. Returns `None` if the cache is full.
    fn slot_for(&mut self, key: &Key) -> Option<usize> {
        let hot = self.hot_rows.get_mut();
        let found = hot.iter().position(|(cached, _)| cached == key);
        found.or_else(|| {
            let slot = hot.len();
            (slot < HOT_ROWS_MAX).then(|| hot.push((key.clone(), Slot::Empty)))?;
            Some(slot)
        })
    }

    /// Replaces a cache slot. Returns whether the row had already been changed.
    fn replace_slot(&mut self, slot: usize, row: Slot) -> bool {
        let Some((_, existing)) = self.hot_rows.get_mut().get_mut(slot) else { return false };
        let previous_slot = std::mem::replace(existing, row);
        let was_changed = matches!(previous_slot, Slot::Changed(_));
        self.undo.push(Undo::HotRow(slot, previous_slot));
        was_changed
    }

    /// The stored keys that have changed since the last commit, with repetitions.
    pub(crate) fn uncommitted_keys(&self) -> impl Iterator<Item = &Key> {
        self.undo.iter().filter_map(|undo| if let Undo::Change(key, _) = undo { Some(key) } else { None })
    }

    /// Returns those [`Batch::uncommitted_keys`] that start with `prefix`, with their values at the last commit. They
    /// must not be hot rows.
    pub(crate) fn committed_values(
        &self,
        prefix: &[u8],
    ) -> Result<BTreeMap<Key, Option<Vec<u8>>>, RowsError> {
        self.base
            .prefetch(self.uncommitted_keys().filter(|key| key.starts_with(prefix)).cloned().collect())?;
        let mut values = BTreeMap::new();
        for undo in &self.undo {
            if let Undo::Change(key, previous) = undo
                && key.starts_with(prefix)
                && !values.contains_key(key)
            {
                values.insert(key.clone(), previous.clone().map_or_else(|| self.base.get(key), Ok)?);
            }
        }
        Ok(values)
    }

    /// Accepts the changes made since the last call of this method or [`Batch::rollback`].
    pub fn commit(&mut self) {
        self.undo.clear();
    }

    /// Rolls back the changes made since the last call of this method or [`Batch::commit`].
    pub fn rollback(&mut self) {
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Change(key, Some(previous)) => drop(self.changes.insert(key, previous)),
                Undo::Change(key, None) => drop(self.changes.remove(&key)),
                Undo::HotRow(slot, previous) => {
                    if let Some((_, row)) = self.hot_rows.get_mut().get_mut(slot) {
                        *row = previous;
                    }
                }
            }
        }
    }

    /// Returns all changes: rows to set, and keys to remove (with `None`).
    pub fn into_changes(mut self) -> BTreeMap<Key, Option<Vec<u8>>> {
        for (key, row) in self.hot_rows.into_inner() {
            if let Slot::Changed(row) = row {
                self.changes.insert(key, Some(row.encode()));
            }
        }
        self.changes
    }

    /// Returns the encoded row for a value in `changes`, resolving a placeholder.
    fn value(&self, key: &[u8], change: &[u8]) -> Vec<u8> {
        let hot = if change.is_empty() { self.hot_row(key) } else { None };
        hot.map_or_else(|| change.to_vec(), |row| row.encode())
    }
}

impl Rows for Batch<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        match self.overlay.as_ref().map(|overlay| overlay.stored_key(key)) {
            None => StoredView(self).get(key),
            Some(Some(key)) => StoredView(self).get(&key),
            Some(None) => Ok(None),
        }
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        match &self.overlay {
            None => StoredView(self).walk(range, order, visit),
            Some(overlay) => overlay.walk(&StoredView(self), range, order, visit),
        }
    }

    fn prefetch(&self, mut keys: Vec<Key>) -> Result<(), RowsError> {
        if let Some(overlay) = &self.overlay {
            keys = keys.iter().filter_map(|key| overlay.stored_key(key)).collect();
        }
        keys.retain(|key| !self.changes.contains_key(key));
        self.base.prefetch(keys)
    }

    fn hot_row(&self, key: &[u8]) -> Option<HotRow> {
        let hot = self.hot_rows.borrow();
        hot.iter().find(|(cached, _)| cached == key).and_then(|(_, row)| row.row().cloned())
    }

    fn cache_hot_row(&self, key: &[u8], row: HotRow) {
        // Do not cache a pending change as read, because it may be rolled back.
        if self.changed_keys.may_contain(key) && self.changes.contains_key(key) {
            return;
        }
        let mut hot = self.hot_rows.borrow_mut();
        if let Some((_, existing)) = hot.iter_mut().find(|(cached, _)| cached == key) {
            *existing = Slot::Read(row);
        } else if hot.len() < HOT_ROWS_MAX {
            hot.push((key.to_vec(), Slot::Read(row)));
        }
    }

    fn clock_ms(&self) -> u64 {
        self.clock_ms
    }
}

/// A view of a batch by stored keys, without the pending-rename overlay.
struct StoredView<'s, 'b>(&'s Batch<'b>);

impl StoredView<'_, '_> {
    fn visit_change(
        &self,
        key: &[u8],
        change: &Option<Vec<u8>>,
        visit: &mut Visit<'_>,
    ) -> Result<Walk, RowsError> {
        match change {
            None => Ok(Walk::Continue),
            Some(value) if value.is_empty() => visit(key, &self.0.value(key, value)),
            Some(value) => visit(key, value),
        }
    }
}

impl Rows for StoredView<'_, '_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let Batch { base, changes, changed_keys, .. } = self.0;
        let change = if changed_keys.may_contain(key) { changes.get(key) } else { None };
        match change {
            Some(change) => Ok(change.as_ref().map(|value| self.0.value(key, value))),
            None => base.get(key),
        }
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut position = Position::new(range, order);
        let mut stopped = false;
        self.0.base.walk(range, order, &mut |key, value| {
            // Visit the changes that precede this row, then the row itself or its replacement.
            loop {
                match position.next_in(&self.0.changes) {
                    Some((changed, change)) if is_before(changed, key, order) => {
                        let step = self.visit_change(changed, change, visit)?;
                        if !position.step(changed, step.clone()) {
                            stopped = true;
                            return Ok(Walk::Stop);
                        }
                        if let Walk::Seek(to) = step
                            && is_before(key, &to, order)
                        {
                            return Ok(Walk::Seek(to));
                        }
                    }
                    existing => {
                        let step = match existing {
                            Some((changed, change)) if changed == key => {
                                self.visit_change(key, change, visit)?
                            }
                            _ => visit(key, value)?,
                        };
                        stopped = !position.step(key, step.clone());
                        return Ok(step);
                    }
                }
            }
        })?;
        while !stopped {
            let Some((changed, change)) = position.next_in(&self.0.changes) else { break };
            let step = self.visit_change(changed, change, visit)?;
            stopped = !position.step(changed, step);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::TenantId;
    use hay_common::random::SeededRandom;

    use super::*;
    use crate::rows::{MemoryRows, read};
    use crate::schema::keys;
    use crate::schema::values::FeedRow;

    /// Applies random puts, removals, moves and rollbacks to more rows than the hot-row cache holds.
    #[test]
    fn hot_row_cache_matches_uncached_batch() {
        let random = SeededRandom::shared(5);
        let random_below = |max: u64| random.u64() % max;
        let feed_range = keys::all(keys::Family::Feed);
        // 300 runs of 100 operations each, on 24 possible keys. The cache holds `HOT_ROWS_MAX` (16) rows.
        for _ in 0..300 {
            let key = || keys::feed(TenantId::from_random(u128::from(random_below(24))));
            let row =
                || FeedRow { last: random_below(1 << 40), expired: random_below(3), ..FeedRow::default() };
            let base: MemoryRows = (0..12).map(|_| (key(), row().encode())).collect();
            let mut batch = Batch::over(&base);
            let (mut committed, mut expected) = (base.clone(), base.clone());
            for _ in 0..100 {
                let (key, row) = (key(), row());
                match random_below(10) {
                    0..4 => {
                        batch.put(key.clone(), &row);
                        expected.insert(key, row.encode());
                    }
                    4 => {
                        batch.remove(key.clone());
                        expected.remove(&key);
                    }
                    5 => {
                        batch.move_row(key.clone(), key.clone(), row.encode());
                        expected.insert(key, row.encode());
                    }
                    6 => {
                        batch.commit();
                        committed = expected.clone();
                    }
                    7 => {
                        batch.rollback();
                        expected = committed.clone();
                    }
                    _ => {
                        let existing = expected.get(&key).map(|row| FeedRow::decode(row).unwrap());
                        assert_eq!(read::<FeedRow>(&batch, &key).unwrap(), existing);
                    }
                }
                let key = keys::feed(TenantId::from_random(u128::from(random_below(24))));
                assert_eq!(batch.get(&key).unwrap().as_ref(), expected.get(&key));
                let mut scanned = MemoryRows::new();
                let mut collect_row = |key: &[u8], value: &[u8]| {
                    scanned.insert(key.to_vec(), value.to_vec());
                    Ok(Walk::Continue)
                };
                batch.walk(&feed_range, Order::Forward, &mut collect_row).unwrap();
                assert_eq!(scanned, expected);
            }
            let mut written = base.clone();
            for (key, value) in batch.into_changes() {
                match value {
                    Some(value) => written.insert(key, value),
                    None => written.remove(&key),
                };
            }
            assert_eq!(written, expected);
        }
    }
}
