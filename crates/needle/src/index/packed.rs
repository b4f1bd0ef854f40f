//! A shard of a sealed volume: 52 bits an entry in buckets of about six, and for each bucket where it ends.
//!
//! ```text
//! entry:  | tag: 13 bits of the hash within its bucket | half a class: 7 | offset / 8: 32 |
//! ```
//!
//! A name that is not there meets about six entries, and the tag of one of them with a probability of 6 / 2^13 = 0.07 %.

use std::hint::black_box;

use super::growing::{Entry, place_of, rest_of};

const ENTRY_BITS: usize = 52;
const ENTRY_MASK: u64 = (1 << ENTRY_BITS) - 1;
const TAG_BITS: u32 = 13;
/// Entries of a bucket on average.
const BUCKET: usize = 6;
/// Buckets of a group: they have a hundred entries together, and never more than a byte can count.
const GROUP: usize = 16;

/// Buckets whose entries are found by one look into memory.
#[derive(Debug, Clone, Copy, Default)]
struct Group {
    /// Entries in front of it.
    before: u32,
    /// … and from there to the end of each bucket.
    ends: [u8; GROUP],
}

/// One packed shard.
#[derive(Debug, Clone)]
pub(super) struct Packed {
    /// Little endian, back to back, with room behind the last for a read of 8 bytes.
    entries: Box<[u8]>,
    groups: Box<[Group]>,
    buckets: usize,
}

/// An entry by its fields.
fn word(tag: u32, half_class: u8, unit: u32) -> u64 {
    u64::from(tag) << 39 | u64::from(half_class & 0x7f) << 32 | u64::from(unit)
}

impl Packed {
    /// Of `len` entries in their order. `None` where hashes fall so unevenly that a group has too many.
    pub fn of(len: usize, entries: impl Iterator<Item = Entry>) -> Option<Self> {
        let buckets = len.div_ceil(BUCKET).max(1);
        let mut packed = Self {
            entries: vec![0; (len * ENTRY_BITS).div_ceil(8) + 8].into(),
            groups: vec![Group::default(); buckets.div_ceil(GROUP)].into(),
            buckets,
        };
        for (n, entry) in entries.enumerate() {
            let (bucket, tag) = packed.place(rest_of(&entry));
            let count = packed.groups.get_mut(bucket / GROUP)?.ends.get_mut(bucket % GROUP)?;
            *count = count.checked_add(1)?;
            let (class, unit) = place_of(&entry);
            packed.set(n, word(tag, class / 2, unit));
        }
        let mut before = 0;
        for group in &mut packed.groups {
            group.before = before;
            let mut end = 0u8;
            for count in &mut group.ends {
                end = end.checked_add(*count)?;
                *count = end;
            }
            before += u32::from(end);
        }
        Some(packed)
    }

    /// Bytes on the heap.
    pub fn heap_bytes(&self) -> usize {
        self.entries.len() + size_of_val(&*self.groups)
    }

    /// Bucket and tag. Both grow with the hash, so entries in its order fill the buckets one after the other.
    fn place(&self, rest: u32) -> (usize, u32) {
        let place = u64::from(rest) * self.buckets as u64;
        ((place >> 32) as usize, place as u32 >> (u32::BITS - TAG_BITS))
    }

    fn at(n: usize) -> (usize, usize) {
        (n * ENTRY_BITS / 8, n * ENTRY_BITS % 8)
    }

    fn get(&self, n: usize) -> u64 {
        let (byte, shift) = Self::at(n);
        let bytes = self.entries.get(byte..).and_then(|rest| rest.first_chunk::<8>());
        bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes) >> shift & ENTRY_MASK)
    }

    fn set(&mut self, n: usize, word: u64) {
        let (byte, shift) = Self::at(n);
        if let Some(bytes) = self.entries.get_mut(byte..).and_then(|rest| rest.first_chunk_mut::<8>()) {
            let others = u64::from_le_bytes(*bytes) & !(ENTRY_MASK << shift);
            *bytes = (others | word << shift).to_le_bytes();
        }
    }

    fn bucket(&self, bucket: usize) -> std::ops::Range<usize> {
        let Some(group) = self.groups.get(bucket / GROUP) else { return 0..0 };
        let end = |bucket: usize| group.ends.get(bucket).map_or(0, |end| usize::from(*end));
        let (before, bucket) = (group.before as usize, bucket % GROUP);
        // In front of the first there is none.
        before + end(bucket.wrapping_sub(1))..before + end(bucket)
    }

    /// Has the memory around a bucket's entries fetched while the counts are, which say where they are exactly: neither is in a cache,
    /// and one after the other they take as long as half a system call. What is read here is waited for by nobody.
    fn touch(&self, bucket: usize) {
        let near = bucket * BUCKET * ENTRY_BITS / 8;
        black_box(self.entries.get(near).copied());
    }

    /// Number, half a class and offset / 8 of all that may have this rest of a hash. What was taken out has offset 0.
    fn matching(&self, rest: u32) -> impl Iterator<Item = (usize, u8, u32)> + '_ {
        let (bucket, tag) = self.place(rest);
        self.touch(bucket);
        let all = self.bucket(bucket).map(|n| (n, self.get(n)));
        let same = all.filter(move |(_, word)| (word >> 39) as u32 == tag && *word as u32 != 0);
        same.map(|(n, word)| (n, (word >> 32) as u8 & 0x7f, word as u32))
    }

    /// Half a class, and offset / 8.
    pub fn find(&self, rest: u32) -> impl Iterator<Item = (u8, u32)> + '_ {
        self.matching(rest).map(|(_, half_class, unit)| (half_class, unit))
    }

    /// Offset / 8 of all that are in.
    pub fn units(&self) -> impl Iterator<Item = u32> + '_ {
        // Behind the last there are less than the bits of another one, and the room of a read.
        let places = self.entries.len().saturating_sub(8) * 8 / ENTRY_BITS;
        (0..places).map(|n| self.get(n) as u32).filter(|unit| *unit != 0)
    }

    /// Gives half the class of what is taken out. Its place stays: compaction comes before there are many such.
    pub fn remove(&mut self, rest: u32, unit: u32) -> Option<u8> {
        let (n, half_class, _) = self.matching(rest).find(|(_, _, at)| *at == unit)?;
        self.set(n, 0);
        Some(half_class)
    }
}
