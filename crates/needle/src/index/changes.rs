//! In-memory overlay for an on-disk index: the changes made since its rows were last written.

use std::collections::BTreeMap;

use super::growing::rest_of;
use super::{Candidates, Lengths, Slot, Totals, offset_of, place_of, unit_of};
use crate::{Index, NameHash};

/// Size of one entry in a row: length class and offset / 8.
const PLACE_BYTES: usize = 5;

/// The insertion or removal of one needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    pub name: NameHash,
    unit: u32,
    class: Option<u8>,
}

impl Change {
    /// Applies the changes for one name hash to its row. An empty result means that the row must be deleted.
    pub fn merged(row: &[u8], changes: &[Self]) -> Vec<u8> {
        let is_told = |unit| changes.iter().any(|change| change.unit == unit);
        let stay = places(row).filter(|(_, unit)| !is_told(*unit));
        let come = changes.iter().filter_map(|change| change.class.map(|class| (class, change.unit)));
        let mut all: Vec<_> = stay.chain(come).collect();
        all.sort_unstable();
        all.into_iter().flat_map(place).collect()
    }
}

fn place((class, unit): (u8, u32)) -> [u8; PLACE_BYTES] {
    let [a, b, c, d] = unit.to_be_bytes();
    [class, a, b, c, d]
}

/// Returns the length class and offset / 8 of each needle in a row.
pub(crate) fn places(row: &[u8]) -> impl Iterator<Item = (u8, u32)> + '_ {
    let (places, _) = row.as_chunks::<PLACE_BYTES>();
    places.iter().map(|[class, a, b, c, d]| (*class, u32::from_be_bytes([*a, *b, *c, *d])))
}

/// The pending changes, and the index totals including them.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Keyed by name hash and offset / 8. The value is the length class of an inserted needle, or `None` for
    /// a removed one.
    told: BTreeMap<(NameHash, u32), Option<u8>>,
    totals: Totals,
}

impl Changes {
    /// Creates an empty overlay on rows that have these totals.
    pub fn new(totals: Totals) -> Self {
        Self { told: BTreeMap::new(), totals }
    }

    /// Totals of the rows and changes combined.
    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    pub fn count(&self) -> usize {
        self.told.len()
    }

    /// Approximate memory use, assuming that the map's nodes are two thirds full.
    pub fn memory_bytes(&self) -> usize {
        let one = size_of::<((NameHash, u32), Option<u8>)>();
        size_of::<Self>() + size_of_val(self.totals.digests()) + self.told.len() * one * 3 / 2
    }

    /// Inserts a needle that is not in the rows. Returns false and changes nothing if the offset is invalid
    /// or the needle was already inserted.
    pub fn insert(&mut self, name: NameHash, offset: u64, length: u32) -> bool {
        let Some(unit) = unit_of(offset) else { return false };
        if self.told.get(&(name, unit)).is_some_and(Option::is_some) {
            return false;
        }
        let class = Lengths::class(length);
        self.told.insert((name, unit), Some(class));
        self.totals.came(name, class, length);
        true
    }

    /// Removes the needle with this name hash at `offset`. `row` is the stored row for `name`.
    pub fn remove(&mut self, name: NameHash, offset: u64, row: &[u8]) -> Option<Slot> {
        let slot = self.candidates(name, row).find(|slot| slot.offset == offset)?;
        self.forget(name, offset);
        Some(slot)
    }

    /// Removes a needle that is known to be in the index.
    pub fn forget(&mut self, name: NameHash, offset: u64) {
        let Some(unit) = unit_of(offset) else { return };
        // Always record the removal: a write that reported failure may still have stored the needle's row.
        if self.told.insert((name, unit), None) != Some(None) {
            self.totals.went(name);
        }
    }

    /// Like [`Index::candidates`]. `row` is the stored row for `name`.
    pub fn candidates(&self, name: NameHash, row: &[u8]) -> Candidates {
        let below = places(row).filter(|(_, unit)| !self.told.contains_key(&(name, *unit)));
        let told = self.told.range((name, 0)..=(name, u32::MAX));
        let above = told.filter_map(|((_, unit), class)| class.map(|class| (class, *unit)));
        let slot =
            |(class, unit)| Slot { offset: offset_of(unit), length_max: self.totals.lengths.max(class) };
        let mut slots: Vec<_> = below.chain(above).map(slot).collect();
        slots.sort_unstable_by_key(|slot| slot.offset);
        Candidates::of(slots)
    }

    /// Calls `tell` with the offset of each needle in `row` that has no pending change.
    pub fn each_place_of(&self, name: NameHash, row: &[u8], tell: &mut dyn FnMut(u64)) {
        let stay = places(row).filter(|(_, unit)| !self.told.contains_key(&(name, *unit)));
        stay.for_each(|(_, unit)| tell(offset_of(unit)));
    }

    /// Calls `tell` with the offset of each pending insertion in one shard.
    pub fn each_new_place(&self, shard: usize, tell: &mut dyn FnMut(u64)) {
        let name = |rest| NameHash { shard: shard as u8, rest };
        let told = self.told.range((name(0), 0)..=(name(u32::MAX), u32::MAX));
        told.filter(|(_, class)| class.is_some()).for_each(|((_, unit), _)| tell(offset_of(*unit)));
    }

    /// Returns all changes, sorted by name hash.
    pub fn list(&self) -> Vec<Change> {
        let change = |(&(name, unit), &class): (&(NameHash, u32), &Option<u8>)| Change { name, unit, class };
        self.told.iter().map(change).collect()
    }

    /// Discards the changes, once they have been written to the rows.
    pub fn clear(&mut self) {
        self.told.clear();
    }

    /// Adds the needles of an unpacked shard as pending insertions. The totals must already include them.
    pub fn take_over(&mut self, index: &Index, shard: usize) {
        for entry in index.entries(shard).into_iter().flatten() {
            let name = NameHash { shard: shard as u8, rest: rest_of(&entry) };
            let (class, unit) = place_of(&entry);
            self.told.insert((name, unit), Some(class));
        }
    }
}
