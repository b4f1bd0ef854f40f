//! The in-memory needle index of one volume. It does not store needle names.
//!
//! A hash of the name maps to an offset and an upper bound on the length. The reader fetches the record with
//! one read and compares its key and cookie. A writable volume keeps 40 hash bits (9 bytes per needle). A
//! sealed one keeps 13 bits beyond those implied by the bucket (6.7 bytes). Fewer than one in 1,000 lookups
//! of an absent name cause a read.
//!
//! The first byte of the hash selects one of 256 shards, so growing, packing or checkpointing a shard blocks
//! other operations only briefly.

mod changes;
mod growing;
mod lengths;
mod packed;
mod totals;

use std::cmp::Ordering;
use std::vec;

use hay_common::limits::VOLUME_BYTES_MAX;

use crate::{ALIGN_BYTES, NameHash, SUPERBLOCK_BYTES};

pub(crate) use changes::places;
pub use changes::{Change, Changes};
use growing::Growing;
pub(crate) use growing::{ENTRY_BYTES, Entry, entry, place_of};
pub(crate) use lengths::{CLASSES, Lengths};
use packed::Packed;
pub use totals::Totals;

/// A possible location of a needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    /// Offset of the record: a multiple of 8, below 32 GiB.
    pub offset: u64,
    /// Upper bound on the data length: the longest length seen in the needle's class.
    pub length_max: u32,
}

/// The records that match a name hash, in file order. There is almost never more than one.
#[derive(Debug, Clone, Default)]
pub struct Candidates {
    /// `None` only if `more` is empty too.
    next: Option<Slot>,
    more: vec::IntoIter<Slot>,
}

impl Candidates {
    /// `slots` must be in file order.
    fn of(slots: Vec<Slot>) -> Self {
        let mut more = slots.into_iter();
        Self { next: more.next(), more }
    }

    pub fn peek(&self) -> Option<Slot> {
        self.next
    }

    /// Upper bound on the data length of the remaining candidates.
    pub fn length_max(&self) -> Option<u32> {
        self.next.iter().chain(self.more.as_slice()).map(|slot| slot.length_max).max()
    }
}

impl Iterator for Candidates {
    type Item = Slot;

    fn next(&mut self) -> Option<Slot> {
        let next = self.next.take();
        if next.is_some() {
            self.next = self.more.next();
        }
        next
    }
}

/// Offsets of the needles that are in only one of two indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Differences {
    /// Only in `self`.
    pub only_here: Vec<u64>,
    /// Only in `other`.
    pub only_there: Vec<u64>,
}

#[derive(Debug, Clone)]
enum Shard {
    Growing(Growing),
    Packed(Packed),
}

/// An index that a replay can update.
pub trait Entries {
    /// Like [`Index::insert`].
    fn insert(&mut self, name: NameHash, offset: u64, length: u32) -> bool;
    /// Like [`Index::remove`].
    fn remove(&mut self, name: NameHash, offset: u64) -> Option<Slot>;
}

/// The in-memory index of one volume's live needles.
#[derive(Debug, Clone)]
pub struct Index {
    shards: Vec<Shard>,
    totals: Totals,
}

impl Default for Index {
    fn default() -> Self {
        let shards = vec![Shard::Growing(Growing::default()); Self::SHARDS];
        Self { shards, totals: Totals::default() }
    }
}

impl Entries for Index {
    fn insert(&mut self, name: NameHash, offset: u64, length: u32) -> bool {
        Self::insert(self, name, offset, length)
    }

    fn remove(&mut self, name: NameHash, offset: u64) -> Option<Slot> {
        Self::remove(self, name, offset)
    }
}

impl Index {
    pub const SHARDS: usize = 256;

    pub fn new() -> Self {
        Self::default()
    }

    /// Inserts a needle. Returns false and changes nothing if the offset is invalid, the entry already exists
    /// or its shard is packed.
    pub fn insert(&mut self, name: NameHash, offset: u64, length: u32) -> bool {
        let Some(unit) = unit_of(offset) else { return false };
        let class = Lengths::class(length);
        let Some(Shard::Growing(shard)) = self.shards.get_mut(usize::from(name.shard)) else { return false };
        if !shard.insert(name.rest, class, unit) {
            return false;
        }
        self.totals.came(name, class, length);
        true
    }

    /// Returns the possible locations of a needle. A crash can leave two needles with the same name; they are
    /// returned in the order written.
    pub fn candidates(&self, name: NameHash) -> Candidates {
        let (mut next, mut more) = (None, Vec::new());
        let mut found = |unit: u32, length_max: u32| {
            let slot = Slot { offset: offset_of(unit), length_max };
            more.extend(next.replace(slot));
        };
        match self.shards.get(usize::from(name.shard)) {
            Some(Shard::Growing(shard)) => {
                shard.find(name.rest).for_each(|(class, unit)| found(unit, self.totals.lengths.max(class)));
            }
            Some(Shard::Packed(shard)) => {
                shard
                    .find(name.rest)
                    .for_each(|(class, unit)| found(unit, self.totals.lengths.max_of_two(class)));
            }
            None => {}
        }
        if more.is_empty() {
            return Candidates { next, ..Candidates::default() };
        }
        more.extend(next);
        more.sort_unstable_by_key(|slot| slot.offset);
        Candidates::of(more)
    }

    /// Removes the needle with this name hash at `offset`.
    pub fn remove(&mut self, name: NameHash, offset: u64) -> Option<Slot> {
        let unit = unit_of(offset)?;
        let length_max = match self.shards.get_mut(usize::from(name.shard))? {
            Shard::Growing(shard) => self.totals.lengths.max(shard.remove(name.rest, unit)?),
            Shard::Packed(shard) => self.totals.lengths.max_of_two(shard.remove(name.rest, unit)?),
        };
        self.totals.went(name);
        Some(Slot { offset, length_max })
    }

    /// Whether the index has an entry with this name hash at `offset`.
    pub fn holds(&self, name: NameHash, offset: u64) -> bool {
        self.candidates(name).any(|slot| slot.offset == offset)
    }

    /// Converts one shard to its compact form, which rejects inserts. Returns false if it is already packed
    /// or cannot be packed.
    pub fn pack(&mut self, shard: usize) -> bool {
        let Some(place) = self.shards.get_mut(shard) else { return false };
        let Shard::Growing(growing) = place else { return false };
        let Some(packed) = Packed::of(growing.len(), growing.iter()) else { return false };
        *place = Shard::Packed(packed);
        true
    }

    /// An order-independent digest of the names in each shard. Replicas with the same needles have equal
    /// digests.
    pub fn digests(&self) -> &[u64] {
        self.totals.digests()
    }

    /// An order-independent digest of all names.
    pub fn digest(&self) -> u64 {
        self.totals.digest()
    }

    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// Calls `tell` with the offset of each needle in one shard, in no particular order.
    pub fn each_place(&self, shard: usize, tell: &mut dyn FnMut(u64)) {
        match self.shards.get(shard) {
            Some(Shard::Growing(growing)) => {
                growing.iter().for_each(|entry| tell(offset_of(place_of(&entry).1)));
            }
            Some(Shard::Packed(packed)) => packed.units().for_each(|unit| tell(offset_of(unit))),
            None => {}
        }
    }

    /// The number of needles.
    pub fn len(&self) -> usize {
        self.totals.len()
    }

    pub fn is_empty(&self) -> bool {
        self.totals.is_empty()
    }

    /// Memory use, excluding allocator overhead.
    pub fn memory_bytes(&self) -> usize {
        let heap = |shard: &Shard| match shard {
            Shard::Growing(growing) => growing.heap_bytes(),
            Shard::Packed(packed) => packed.heap_bytes(),
        };
        let own = size_of::<Self>() + size_of_val(&*self.shards) + size_of_val(self.totals.digests());
        own + self.shards.iter().map(heap).sum::<usize>()
    }

    /// Compares one shard with the same shard of `other`, to verify a checkpoint. Both indexes must be
    /// unpacked and belong to the same volume. A needle whose length class differs appears in both lists.
    pub fn differences(&self, other: &Self, shard: usize) -> Differences {
        let mut differences = Differences::default();
        let mut own = self.entries(shard).into_iter().flatten().peekable();
        let mut others = other.entries(shard).into_iter().flatten().peekable();
        let place = |entry: Entry| offset_of(place_of(&entry).1);
        loop {
            let order = match (own.peek(), others.peek()) {
                (Some(one), Some(another)) => one.cmp(another),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return differences,
            };
            // Both sides are sorted, so the smaller entry has no match on the other side.
            if order.is_le() {
                let entry = own.next().filter(|_| order.is_lt());
                differences.only_here.extend(entry.map(place));
            }
            if order.is_ge() {
                let entry = others.next().filter(|_| order.is_gt());
                differences.only_there.extend(entry.map(place));
            }
        }
    }

    /// Whether this index's length bounds are at least those of `other` in every class.
    pub fn bounds_lengths_of(&self, other: &Self) -> bool {
        self.totals.lengths.0.iter().zip(&other.totals.lengths.0).all(|(own, others)| own >= others)
    }

    /// Returns the sorted entries of one shard, or `None` if it is packed.
    pub(crate) fn entries(&self, shard: usize) -> Option<impl Iterator<Item = Entry> + '_> {
        match self.shards.get(shard)? {
            Shard::Growing(growing) => Some(growing.iter()),
            Shard::Packed(_) => None,
        }
    }

    /// Creates an empty index with the length bounds read from a checkpoint.
    pub(crate) fn with_lengths(lengths: Lengths) -> Self {
        Self { totals: Totals { lengths, ..Totals::default() }, ..Self::default() }
    }

    /// Loads a whole shard. Returns false if the entries are not sorted or the shard is not empty.
    pub(crate) fn load(&mut self, shard: usize, entries: &[Entry]) -> bool {
        let (Some(Shard::Growing(place)), Some(digest)) =
            (self.shards.get_mut(shard), self.totals.digests.get_mut(shard))
        else {
            return false;
        };
        let is_sorted = entries.windows(2).all(|two| matches!(two, [a, b] if a < b));
        if place.len() > 0 || !is_sorted {
            return false;
        }
        let name = |entry: &Entry| NameHash { shard: shard as u8, rest: growing::rest_of(entry) };
        *digest = entries.iter().fold(0, |sum, entry| sum ^ name(entry).digest());
        self.totals.digest ^= *digest;
        self.totals.len += entries.len();
        *place = Growing::of(entries);
        true
    }
}

/// Converts an offset to units of 8 bytes. Returns `None` if no record can begin there.
fn unit_of(offset: u64) -> Option<u32> {
    let fits = offset.is_multiple_of(ALIGN_BYTES as u64)
        && (SUPERBLOCK_BYTES as u64..VOLUME_BYTES_MAX).contains(&offset);
    fits.then(|| u32::try_from(offset / ALIGN_BYTES as u64).ok()).flatten()
}

fn offset_of(unit: u32) -> u64 {
    u64::from(unit) * ALIGN_BYTES as u64
}
