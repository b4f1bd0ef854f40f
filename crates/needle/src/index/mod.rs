//! The in-memory needle index of one volume. It stores only a hash of each needle's name.
//!
//! A hash of the name maps to an offset and an upper bound on the length. The reader fetches the record with
//! one read and compares its key and cookie. A writable volume keeps 40 hash bits (9 bytes per needle). A
//! sealed one keeps 13 bits beyond those implied by the bucket (6.7 bytes). Fewer than one in 1,000 lookups
//! of an absent name cause a read.
//!
//! The first byte of the hash selects one of 256 shards, so growing, packing or checkpointing a shard blocks
//! other operations only briefly.
//!
//! Offsets are stored in units of 8 bytes (`offset_units`), so that they fit in 32 bits.
//!
//! Entries are kept in short sorted lists, which need neither empty slots nor rehashing. A table of 64-bit hashes
//! would take 15 bytes, and a minimal perfect hash saves half a byte but needs all hashes at once. Storing only
//! hashes has these consequences:
//!
//! - Listings must read record headers.
//! - A corrupt header could belong to any name with that hash, so a read reports corruption, not absence.
//! - A tombstone, the record of a delete, names its needle by offset, so rebuilding the index never has to resolve
//!   hash collisions.
//! - Names include a random cookie, so clients cannot provoke collisions, and the hash needs no secret. It is thus
//!   the same on all replicas, which can compare digests: hashes of all their names.

mod changes;
mod lengths;
mod mutable;
mod packed;
mod totals;

use std::cmp::Ordering;
use std::vec;

use hay_common::limits::VOLUME_BYTES_MAX;

use crate::{ALIGN_BYTES, NeedleIdHash, SUPERBLOCK_BYTES};

pub(crate) use changes::locations;
pub use changes::{Change, Changes};
pub(crate) use lengths::{CLASSES, Lengths};
use mutable::Mutable;
pub(crate) use mutable::{ENTRY_BYTES, Entry, entry, location_of};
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
    fn from_sorted(slots: Vec<Slot>) -> Self {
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
    pub only_self: Vec<u64>,
    /// Only in `other`.
    pub only_other: Vec<u64>,
}

#[derive(Debug, Clone)]
enum Shard {
    Mutable(Mutable),
    Packed(Packed),
}

/// An index that a replay can update.
pub trait IndexWriter {
    /// Like [`Index::insert`].
    fn insert(&mut self, name: NeedleIdHash, offset: u64, length: u32) -> bool;
    /// Like [`Index::remove`].
    fn remove(&mut self, name: NeedleIdHash, offset: u64) -> Option<Slot>;
}

/// The in-memory index of one volume's live needles.
#[derive(Debug, Clone)]
pub struct Index {
    shards: Vec<Shard>,
    totals: Totals,
}

impl Default for Index {
    fn default() -> Self {
        let shards = vec![Shard::Mutable(Mutable::default()); Self::SHARDS];
        Self { shards, totals: Totals::default() }
    }
}

impl IndexWriter for Index {
    fn insert(&mut self, name: NeedleIdHash, offset: u64, length: u32) -> bool {
        Self::insert(self, name, offset, length)
    }

    fn remove(&mut self, name: NeedleIdHash, offset: u64) -> Option<Slot> {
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
    pub fn insert(&mut self, name: NeedleIdHash, offset: u64, length: u32) -> bool {
        let Some(offset_units) = to_offset_units(offset) else { return false };
        let class = Lengths::class(length);
        let Some(Shard::Mutable(shard)) = self.shards.get_mut(usize::from(name.shard)) else { return false };
        if !shard.insert(name.hash, class, offset_units) {
            return false;
        }
        self.totals.record_insert(name, class, length);
        true
    }

    /// Returns the possible locations of a needle. A crash can leave two needles with the same name; they are
    /// returned in the order written.
    pub fn candidates(&self, name: NeedleIdHash) -> Candidates {
        let (mut next, mut more) = (None, Vec::new());
        let mut add_candidate = |offset_units: u32, length_max: u32| {
            let slot = Slot { offset: offset_of(offset_units), length_max };
            more.extend(next.replace(slot));
        };
        match self.shards.get(usize::from(name.shard)) {
            Some(Shard::Mutable(shard)) => {
                shard.find(name.hash).for_each(|(class, offset_units)| {
                    add_candidate(offset_units, self.totals.lengths.max(class))
                });
            }
            Some(Shard::Packed(shard)) => {
                shard.find(name.hash).for_each(|(class, offset_units)| {
                    add_candidate(offset_units, self.totals.lengths.max_of_pair(class))
                });
            }
            None => {}
        }
        if more.is_empty() {
            return Candidates { next, ..Candidates::default() };
        }
        more.extend(next);
        more.sort_unstable_by_key(|slot| slot.offset);
        Candidates::from_sorted(more)
    }

    /// Removes the needle with this name hash at `offset`.
    pub fn remove(&mut self, name: NeedleIdHash, offset: u64) -> Option<Slot> {
        let offset_units = to_offset_units(offset)?;
        let length_max = match self.shards.get_mut(usize::from(name.shard))? {
            Shard::Mutable(shard) => self.totals.lengths.max(shard.remove(name.hash, offset_units)?),
            Shard::Packed(shard) => self.totals.lengths.max_of_pair(shard.remove(name.hash, offset_units)?),
        };
        self.totals.record_removal(name);
        Some(Slot { offset, length_max })
    }

    /// Whether the index has an entry with this name hash at `offset`.
    pub fn holds(&self, name: NeedleIdHash, offset: u64) -> bool {
        self.candidates(name).any(|slot| slot.offset == offset)
    }

    /// Converts one shard to its compact form, which rejects inserts. Returns false if it is already packed
    /// or cannot be packed.
    pub fn pack(&mut self, shard: usize) -> bool {
        let Some(target) = self.shards.get_mut(shard) else { return false };
        let Shard::Mutable(mutable) = target else { return false };
        let Some(packed) = Packed::from_sorted(mutable.len(), mutable.iter()) else { return false };
        *target = Shard::Packed(packed);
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

    /// Calls `visit` with the offset of each needle in one shard, in no particular order.
    pub fn for_each_offset(&self, shard: usize, visit: &mut dyn FnMut(u64)) {
        match self.shards.get(shard) {
            Some(Shard::Mutable(mutable)) => {
                mutable.iter().for_each(|entry| visit(offset_of(location_of(&entry).1)));
            }
            Some(Shard::Packed(packed)) => {
                packed.live_offset_units().for_each(|offset_units| visit(offset_of(offset_units)))
            }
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
            Shard::Mutable(mutable) => mutable.heap_bytes(),
            Shard::Packed(packed) => packed.heap_bytes(),
        };
        let fixed_bytes = size_of::<Self>() + size_of_val(&*self.shards) + size_of_val(self.totals.digests());
        fixed_bytes + self.shards.iter().map(heap).sum::<usize>()
    }

    /// Compares one shard with the same shard of `other`, to verify a checkpoint. Both indexes must be
    /// unpacked and belong to the same volume. A needle whose length class differs appears in both lists.
    pub fn differences(&self, other: &Self, shard: usize) -> Differences {
        let mut differences = Differences::default();
        let mut ours = self.entries(shard).into_iter().flatten().peekable();
        let mut theirs = other.entries(shard).into_iter().flatten().peekable();
        let entry_offset = |entry: Entry| offset_of(location_of(&entry).1);
        loop {
            let order = match (ours.peek(), theirs.peek()) {
                (Some(one), Some(another)) => one.cmp(another),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return differences,
            };
            // Both sides are sorted, so the smaller entry has no match on the other side.
            if order.is_le() {
                let entry = ours.next().filter(|_| order.is_lt());
                differences.only_self.extend(entry.map(entry_offset));
            }
            if order.is_ge() {
                let entry = theirs.next().filter(|_| order.is_gt());
                differences.only_other.extend(entry.map(entry_offset));
            }
        }
    }

    /// Whether this index's length bounds are at least those of `other` in every class.
    pub fn has_length_bounds_covering(&self, other: &Self) -> bool {
        self.totals.lengths.0.iter().zip(&other.totals.lengths.0).all(|(ours, theirs)| ours >= theirs)
    }

    /// Returns the sorted entries of one shard, or `None` if it is packed.
    pub(crate) fn entries(&self, shard: usize) -> Option<impl Iterator<Item = Entry> + '_> {
        match self.shards.get(shard)? {
            Shard::Mutable(mutable) => Some(mutable.iter()),
            Shard::Packed(_) => None,
        }
    }

    /// Creates an empty index with the length bounds read from a checkpoint.
    pub(crate) fn with_lengths(lengths: Lengths) -> Self {
        Self { totals: Totals { lengths, ..Totals::default() }, ..Self::default() }
    }

    /// Loads a whole shard. Returns false if the entries are not sorted or the shard is not empty.
    pub(crate) fn load(&mut self, shard: usize, entries: &[Entry]) -> bool {
        let (Some(Shard::Mutable(target)), Some(digest)) =
            (self.shards.get_mut(shard), self.totals.digests.get_mut(shard))
        else {
            return false;
        };
        let is_sorted = entries.windows(2).all(|pair| matches!(pair, [a, b] if a < b));
        if target.len() > 0 || !is_sorted {
            return false;
        }
        let name = |entry: &Entry| NeedleIdHash { shard: shard as u8, hash: mutable::hash_of(entry) };
        *digest = entries.iter().fold(0, |sum, entry| sum ^ name(entry).digest());
        self.totals.digest ^= *digest;
        self.totals.len += entries.len();
        *target = Mutable::from_sorted(entries);
        true
    }
}

/// Converts an offset to units of 8 bytes. Returns `None` if no record can begin there.
fn to_offset_units(offset: u64) -> Option<u32> {
    let is_valid = offset.is_multiple_of(ALIGN_BYTES as u64)
        && (SUPERBLOCK_BYTES as u64..VOLUME_BYTES_MAX).contains(&offset);
    is_valid.then(|| u32::try_from(offset / ALIGN_BYTES as u64).ok()).flatten()
}

fn offset_of(offset_units: u32) -> u64 {
    u64::from(offset_units) * ALIGN_BYTES as u64
}
