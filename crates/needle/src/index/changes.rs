//! What has changed of an index whose needles stand in rows on disk, since the rows were written.

use std::collections::BTreeMap;

use super::growing::rest_of;
use super::{Candidates, Lengths, Slot, Totals, offset_of, place_of, unit_of};
use crate::{Index, NameHash};

/// Bytes of one place in a row: class of the length, offset / 8.
const PLACE_BYTES: usize = 5;

/// A needle that came or went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    /// Its name.
    pub name: NameHash,
    unit: u32,
    class: Option<u8>,
}

impl Change {
    /// What a row becomes by the changes of its name. Empty: it is to go.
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

/// Class and offset / 8 of the needles of one row.
pub(crate) fn places(row: &[u8]) -> impl Iterator<Item = (u8, u32)> + '_ {
    let (places, _) = row.as_chunks::<PLACE_BYTES>();
    places.iter().map(|[class, a, b, c, d]| (*class, u32::from_be_bytes([*a, *b, *c, *d])))
}

/// The changes, and the totals with them.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// By name and offset / 8: the class of the length of a needle that came, `None` of one that went.
    told: BTreeMap<(NameHash, u32), Option<u8>>,
    totals: Totals,
}

impl Changes {
    /// None yet, to rows with these totals.
    pub fn new(totals: Totals) -> Self {
        Self { told: BTreeMap::new(), totals }
    }

    /// Of rows and changes together.
    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.told.len()
    }

    /// Bytes of memory, about: such a map is filled to two thirds.
    pub fn memory_bytes(&self) -> usize {
        let one = size_of::<((NameHash, u32), Option<u8>)>();
        size_of::<Self>() + size_of_val(self.totals.digests()) + self.told.len() * one * 3 / 2
    }

    /// Takes in a needle that the rows do not have. False, and no change, where the offset is not one of a record, or it is in.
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

    /// Takes out the needle at `offset`, which has that name; `row` is that of the name.
    pub fn remove(&mut self, name: NameHash, offset: u64, row: &[u8]) -> Option<Slot> {
        let slot = self.candidates(name, row).find(|slot| slot.offset == offset)?;
        self.forget(name, offset);
        Some(slot)
    }

    /// The same of a needle that is known to be in.
    pub fn forget(&mut self, name: NameHash, offset: u64) {
        let Some(unit) = unit_of(offset) else { return };
        // Noted in any case: a write that failed may have brought it into the rows.
        if self.told.insert((name, unit), None) != Some(None) {
            self.totals.went(name);
        }
    }

    /// As [`Index::candidates`]; `row` is that of the name.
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

    /// Tells where the records begin that a row leads to and that no change speaks of.
    pub fn each_place_of(&self, name: NameHash, row: &[u8], tell: &mut dyn FnMut(u64)) {
        let stay = places(row).filter(|(_, unit)| !self.told.contains_key(&(name, *unit)));
        stay.for_each(|(_, unit)| tell(offset_of(unit)));
    }

    /// Tells where the records of the needles of one shard begin that came.
    pub fn each_new_place(&self, shard: usize, tell: &mut dyn FnMut(u64)) {
        let name = |rest| NameHash { shard: shard as u8, rest };
        let told = self.told.range((name(0), 0)..=(name(u32::MAX), u32::MAX));
        told.filter(|(_, class)| class.is_some()).for_each(|((_, unit), _)| tell(offset_of(*unit)));
    }

    /// All of them, by name.
    pub fn list(&self) -> Vec<Change> {
        let change = |(&(name, unit), &class): (&(NameHash, u32), &Option<u8>)| Change { name, unit, class };
        self.told.iter().map(change).collect()
    }

    /// The rows have them.
    pub fn clear(&mut self) {
        self.told.clear();
    }

    /// Makes changes of the needles of one shard that is not packed; the totals have them already.
    pub fn take_over(&mut self, index: &Index, shard: usize) {
        for entry in index.entries(shard).into_iter().flatten() {
            let name = NameHash { shard: shard as u8, rest: rest_of(&entry) };
            let (class, unit) = place_of(&entry);
            self.told.insert((name, unit), Some(class));
        }
    }
}
