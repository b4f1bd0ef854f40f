//! In-memory overlay for an on-disk index: the changes made since its rows were last written.

use std::collections::BTreeMap;

use super::mutable::hash_of;
use super::{Candidates, Lengths, Slot, Totals, location_of, offset_of, to_offset_units};
use crate::{Index, NeedleIdHash};

/// Size of one entry in a row: length class and offset / 8.
const LOCATION_BYTES: usize = 5;

/// The insertion or removal of one needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    pub name: NeedleIdHash,
    offset_units: u32,
    class: Option<u8>,
}

impl Change {
    /// Applies the changes for one name hash to its row. An empty result means that the row must be deleted.
    pub fn merged(row: &[u8], changes: &[Self]) -> Vec<u8> {
        let is_changed = |offset_units| changes.iter().any(|change| change.offset_units == offset_units);
        let unchanged = locations(row).filter(|(_, offset_units)| !is_changed(*offset_units));
        let inserted =
            changes.iter().filter_map(|change| change.class.map(|class| (class, change.offset_units)));
        let mut all: Vec<_> = unchanged.chain(inserted).collect();
        all.sort_unstable();
        all.into_iter().flat_map(|(class, offset_units)| encode_location(class, offset_units)).collect()
    }
}

fn encode_location(class: u8, offset_units: u32) -> [u8; LOCATION_BYTES] {
    let [a, b, c, d] = offset_units.to_be_bytes();
    [class, a, b, c, d]
}

/// Returns the length class and offset / 8 of each needle in a row.
pub(crate) fn locations(row: &[u8]) -> impl Iterator<Item = (u8, u32)> + '_ {
    let (chunks, _) = row.as_chunks::<LOCATION_BYTES>();
    chunks.iter().map(|[class, a, b, c, d]| (*class, u32::from_be_bytes([*a, *b, *c, *d])))
}

/// The pending changes, and the index totals including them.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Keyed by name hash and offset / 8. The value is the length class of an inserted needle, or `None` for
    /// a removed one.
    pending: BTreeMap<(NeedleIdHash, u32), Option<u8>>,
    totals: Totals,
}

impl Changes {
    /// Creates an empty overlay on rows that have these totals.
    pub fn new(totals: Totals) -> Self {
        Self { pending: BTreeMap::new(), totals }
    }

    /// Totals of the rows and changes combined.
    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    pub fn count(&self) -> usize {
        self.pending.len()
    }

    /// Approximate memory use, assuming that the map's nodes are two thirds full.
    pub fn memory_bytes(&self) -> usize {
        let entry_bytes = size_of::<((NeedleIdHash, u32), Option<u8>)>();
        size_of::<Self>() + size_of_val(self.totals.digests()) + self.pending.len() * entry_bytes * 3 / 2
    }

    /// Inserts a needle that is not in the rows. Returns false and changes nothing if the offset is invalid
    /// or the needle was already inserted.
    pub fn insert(&mut self, name: NeedleIdHash, offset: u64, length: u32) -> bool {
        let Some(offset_units) = to_offset_units(offset) else { return false };
        if self.pending.get(&(name, offset_units)).is_some_and(Option::is_some) {
            return false;
        }
        let class = Lengths::class(length);
        self.pending.insert((name, offset_units), Some(class));
        self.totals.record_insert(name, class, length);
        true
    }

    /// Removes the needle with this name hash at `offset`. `row` is the stored row for `name`.
    pub fn remove(&mut self, name: NeedleIdHash, offset: u64, row: &[u8]) -> Option<Slot> {
        let slot = self.candidates(name, row).find(|slot| slot.offset == offset)?;
        self.remove_known(name, offset);
        Some(slot)
    }

    /// Removes a needle that is known to be in the index.
    pub fn remove_known(&mut self, name: NeedleIdHash, offset: u64) {
        let Some(offset_units) = to_offset_units(offset) else { return };
        // Always record the removal: a write that reported failure may still have stored the needle's row.
        if self.pending.insert((name, offset_units), None) != Some(None) {
            self.totals.record_removal(name);
        }
    }

    /// Like [`Index::candidates`]. `row` is the stored row for `name`.
    pub fn candidates(&self, name: NeedleIdHash, row: &[u8]) -> Candidates {
        let stored =
            locations(row).filter(|(_, offset_units)| !self.pending.contains_key(&(name, *offset_units)));
        let pending = self.pending.range((name, 0)..=(name, u32::MAX));
        let inserted =
            pending.filter_map(|((_, offset_units), class)| class.map(|class| (class, *offset_units)));
        let slot = |(class, offset_units)| Slot {
            offset: offset_of(offset_units),
            length_max: self.totals.lengths.max(class),
        };
        let mut slots: Vec<_> = stored.chain(inserted).map(slot).collect();
        slots.sort_unstable_by_key(|slot| slot.offset);
        Candidates::from_sorted(slots)
    }

    /// Calls `visit` with the offset of each needle in `row` that has no pending change.
    pub fn for_each_row_offset(&self, name: NeedleIdHash, row: &[u8], visit: &mut dyn FnMut(u64)) {
        let unchanged =
            locations(row).filter(|(_, offset_units)| !self.pending.contains_key(&(name, *offset_units)));
        unchanged.for_each(|(_, offset_units)| visit(offset_of(offset_units)));
    }

    /// Calls `visit` with the offset of each pending insertion in one shard.
    pub fn for_each_pending_offset(&self, shard: usize, visit: &mut dyn FnMut(u64)) {
        let name = |hash| NeedleIdHash { shard: shard as u8, hash };
        let pending = self.pending.range((name(0), 0)..=(name(u32::MAX), u32::MAX));
        pending
            .filter(|(_, class)| class.is_some())
            .for_each(|((_, offset_units), _)| visit(offset_of(*offset_units)));
    }

    /// Returns all changes, sorted by name hash.
    pub fn list(&self) -> Vec<Change> {
        let change = |(&(name, offset_units), &class): (&(NeedleIdHash, u32), &Option<u8>)| Change {
            name,
            offset_units,
            class,
        };
        self.pending.iter().map(change).collect()
    }

    /// Discards the changes, once they have been written to the rows.
    pub fn clear(&mut self) {
        self.pending.clear();
    }

    /// Adds the needles of an unpacked shard as pending insertions. The totals must already include them.
    pub fn add_shard(&mut self, index: &Index, shard: usize) {
        for entry in index.entries(shard).into_iter().flatten() {
            let name = NeedleIdHash { shard: shard as u8, hash: hash_of(&entry) };
            let (class, offset_units) = location_of(&entry);
            self.pending.insert((name, offset_units), Some(class));
        }
    }
}
