//! Where the needles of one volume are, in memory, without their names.
//!
//! A hash of the name leads to the offset and a bound of the length; whoever reads compares key and cookie in the record
//! that the one read returns. 40 bits of hash are kept while the volume grows (9 bytes a needle), 13 beyond their order once it
//! is sealed (6.7 bytes): of the names that are not there, fewer than one in a thousand leads to a record.
//!
//! There are 256 shards by the hash's first byte, so that growing one, packing one, or copying one for a checkpoint holds
//! nobody up for long.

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

/// Where a needle may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    /// Of its record, a multiple of 8, below 32 GiB.
    pub offset: u64,
    /// Bytes of its data at most: no needle of about this length was longer.
    pub length_max: u32,
}

/// Records that may be the one that is looked for, in the order of the file. Nearly always none or one.
#[derive(Debug, Clone, Default)]
pub struct Candidates {
    /// `None` only where there are no more.
    next: Option<Slot>,
    more: vec::IntoIter<Slot>,
}

impl Candidates {
    /// Slots in the order of the file.
    fn of(slots: Vec<Slot>) -> Self {
        let mut more = slots.into_iter();
        Self { next: more.next(), more }
    }

    /// The next one.
    pub fn peek(&self) -> Option<Slot> {
        self.next
    }

    /// Bytes of the longest needle's data at most.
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

/// Places of needles that only one of two indexes has there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Differences {
    /// Only the one that was asked.
    pub only_here: Vec<u64>,
    /// Only the other.
    pub only_there: Vec<u64>,
}

#[derive(Debug, Clone)]
enum Shard {
    Growing(Growing),
    Packed(Packed),
}

/// Whatever a replay enters needles into.
pub trait Entries {
    /// As [`Index::insert`].
    fn insert(&mut self, name: NameHash, offset: u64, length: u32) -> bool;
    /// As [`Index::remove`].
    fn remove(&mut self, name: NameHash, offset: u64) -> Option<Slot>;
}

/// The needles of one volume.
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
    /// How many shards there are.
    pub const SHARDS: usize = 256;

    /// An empty one.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes a needle in. False, and no change, where the offset is not one of a record, where it is in already, or where its
    /// shard is packed.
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

    /// Where a needle of that name may be. Two that have one name, as a crash may leave them, come in the order in which they
    /// were written.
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

    /// Takes out the needle at `offset`, which has that name.
    pub fn remove(&mut self, name: NameHash, offset: u64) -> Option<Slot> {
        let unit = unit_of(offset)?;
        let length_max = match self.shards.get_mut(usize::from(name.shard))? {
            Shard::Growing(shard) => self.totals.lengths.max(shard.remove(name.rest, unit)?),
            Shard::Packed(shard) => self.totals.lengths.max_of_two(shard.remove(name.rest, unit)?),
        };
        self.totals.went(name);
        Some(Slot { offset, length_max })
    }

    /// Whether the record at `offset`, whose needle has that name, is in.
    pub fn holds(&self, name: NameHash, offset: u64) -> bool {
        self.candidates(name).any(|slot| slot.offset == offset)
    }

    /// Makes one shard as small as it gets; it takes no more needles from then on. False where it is packed, or can't be.
    pub fn pack(&mut self, shard: usize) -> bool {
        let Some(place) = self.shards.get_mut(shard) else { return false };
        let Shard::Growing(growing) = place else { return false };
        let Some(packed) = Packed::of(growing.len(), growing.iter()) else { return false };
        *place = Shard::Packed(packed);
        true
    }

    /// Order-free sums over the names that each shard holds: equal on replicas that hold the same.
    pub fn digests(&self) -> &[u64] {
        self.totals.digests()
    }

    /// The same over all names, in one number.
    pub fn digest(&self) -> u64 {
        self.totals.digest()
    }

    /// Both, and what else is known of all together.
    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// Tells where each record begins that one shard leads to, in no order.
    pub fn each_place(&self, shard: usize, tell: &mut dyn FnMut(u64)) {
        match self.shards.get(shard) {
            Some(Shard::Growing(growing)) => {
                growing.iter().for_each(|entry| tell(offset_of(place_of(&entry).1)));
            }
            Some(Shard::Packed(packed)) => packed.units().for_each(|unit| tell(offset_of(unit))),
            None => {}
        }
    }

    /// How many needles.
    pub fn len(&self) -> usize {
        self.totals.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.totals.is_empty()
    }

    /// Bytes of memory by layout. What the allocator adds is not in it.
    pub fn memory_bytes(&self) -> usize {
        let heap = |shard: &Shard| match shard {
            Shard::Growing(growing) => growing.heap_bytes(),
            Shard::Packed(packed) => packed.heap_bytes(),
        };
        let own = size_of::<Self>() + size_of_val(&*self.shards) + size_of_val(self.totals.digests());
        own + self.shards.iter().map(heap).sum::<usize>()
    }

    /// What one shard says otherwise than that of `other`, an index of the same volume; neither is packed. To check a
    /// checkpoint by: a needle whose length has another class is in both lists.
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
            // Both stand in their order: the lesser one has no equal on the other side.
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

    /// Whether this index has enough read for every needle that `other` has seen.
    pub fn bounds_lengths_of(&self, other: &Self) -> bool {
        self.totals.lengths.0.iter().zip(&other.totals.lengths.0).all(|(own, others)| own >= others)
    }

    /// The entries of one shard in their order; `None` where it is packed.
    pub(crate) fn entries(&self, shard: usize) -> Option<impl Iterator<Item = Entry> + '_> {
        match self.shards.get(shard)? {
            Shard::Growing(growing) => Some(growing.iter()),
            Shard::Packed(_) => None,
        }
    }

    /// Of a checkpoint that is read.
    pub(crate) fn with_lengths(lengths: Lengths) -> Self {
        Self { totals: Totals { lengths, ..Totals::default() }, ..Self::default() }
    }

    /// Takes in a whole shard, whose entries stand in their order. False where they do not, or it is not empty.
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

/// In units of 8 bytes; `None` where no record can begin.
fn unit_of(offset: u64) -> Option<u32> {
    let fits = offset.is_multiple_of(ALIGN_BYTES as u64)
        && (SUPERBLOCK_BYTES as u64..VOLUME_BYTES_MAX).contains(&offset);
    fits.then(|| u32::try_from(offset / ALIGN_BYTES as u64).ok()).flatten()
}

fn offset_of(unit: u32) -> u64 {
    u64::from(unit) * ALIGN_BYTES as u64
}
