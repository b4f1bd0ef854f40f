//! The compact index shard of a sealed volume: 52-bit entries in buckets of about six, plus the end position
//! of each bucket.
//!
//! ```text
//! entry:  | tag: 13 bits of the hash within its bucket | length class / 2: 7 | offset / 8: 32 |
//! ```
//!
//! A lookup of an absent name compares about six tags, so the false positive rate is 6 / 2^13 = 0.07%.

use std::hint::black_box;

use super::mutable::{Entry, hash_of, location_of};

const ENTRY_BITS: usize = 52;
const ENTRY_MASK: u64 = (1 << ENTRY_BITS) - 1;
const TAG_BITS: u32 = 13;
/// Entries per page. A page nearly fills jemalloc's size class of 8 KiB. One allocation for all entries would be
/// rounded up and padded by several kilobytes, in each of a volume's shards.
const PAGE_ENTRIES: usize = 1258;
/// Average number of entries per bucket.
const BUCKET_ENTRIES: usize = 6;
/// Buckets per group. A group has about 100 entries, and never more than 255.
const GROUP_BUCKETS: usize = 16;

/// The bounds of several buckets, small enough to fetch with one memory access.
#[derive(Debug, Clone, Copy, Default)]
struct Group {
    /// The number of entries in earlier groups.
    before: u32,
    /// The end of each bucket, relative to `before`.
    ends: [u8; GROUP_BUCKETS],
}

#[derive(Debug, Clone)]
pub(super) struct Packed {
    /// The entries, bit-packed and little endian. Each page is padded so that its last entry can be loaded with an
    /// 8-byte read.
    pages: Box<[Box<[u8]>]>,
    groups: Box<[Group]>,
    buckets: usize,
}

/// Encodes an entry.
fn word(tag: u32, half_class: u8, offset_units: u32) -> u64 {
    u64::from(tag) << 39 | u64::from(half_class & 0x7f) << 32 | u64::from(offset_units)
}

impl Packed {
    /// Packs `len` sorted entries. Returns `None` if the hashes are so skewed that a group overflows.
    pub fn from_sorted(len: usize, entries: impl Iterator<Item = Entry>) -> Option<Self> {
        let buckets = len.div_ceil(BUCKET_ENTRIES).max(1);
        let page =
            |first: usize| vec![0; ((len - first).min(PAGE_ENTRIES) * ENTRY_BITS).div_ceil(8) + 8].into();
        let mut packed = Self {
            pages: (0..len).step_by(PAGE_ENTRIES).map(page).collect(),
            groups: vec![Group::default(); buckets.div_ceil(GROUP_BUCKETS)].into(),
            buckets,
        };
        for (n, entry) in entries.enumerate() {
            let (bucket, tag) = packed.bucket_and_tag(hash_of(&entry));
            let count =
                packed.groups.get_mut(bucket / GROUP_BUCKETS)?.ends.get_mut(bucket % GROUP_BUCKETS)?;
            *count = count.checked_add(1)?;
            let (class, offset_units) = location_of(&entry);
            packed.set(n, word(tag, class / 2, offset_units));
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

    pub fn heap_bytes(&self) -> usize {
        self.pages.iter().map(|page| size_of_val(page) + page.len()).sum::<usize>()
            + size_of_val(&*self.groups)
    }

    /// Returns the bucket and tag. The mapping preserves hash order, so sorted entries arrive in bucket
    /// order.
    fn bucket_and_tag(&self, hash: u32) -> (usize, u32) {
        let scaled = u64::from(hash) * self.buckets as u64;
        ((scaled >> 32) as usize, scaled as u32 >> (u32::BITS - TAG_BITS))
    }

    /// Returns the page, byte and bit at which entry `n` starts.
    fn position(n: usize) -> (usize, usize, usize) {
        let bit = n % PAGE_ENTRIES * ENTRY_BITS;
        (n / PAGE_ENTRIES, bit / 8, bit % 8)
    }

    fn get(&self, n: usize) -> u64 {
        let (page, byte, shift) = Self::position(n);
        let bytes = self.pages.get(page).and_then(|page| page.get(byte..)?.first_chunk::<8>());
        bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes) >> shift & ENTRY_MASK)
    }

    fn set(&mut self, n: usize, word: u64) {
        let (page, byte, shift) = Self::position(n);
        if let Some(bytes) =
            self.pages.get_mut(page).and_then(|page| page.get_mut(byte..)?.first_chunk_mut::<8>())
        {
            let others = u64::from_le_bytes(*bytes) & !(ENTRY_MASK << shift);
            *bytes = (others | word << shift).to_le_bytes();
        }
    }

    fn bucket(&self, bucket: usize) -> std::ops::Range<usize> {
        let Some(group) = self.groups.get(bucket / GROUP_BUCKETS) else { return 0..0 };
        let end = |bucket: usize| group.ends.get(bucket).map_or(0, |end| usize::from(*end));
        let (before, bucket) = (group.before as usize, bucket % GROUP_BUCKETS);
        // For the first bucket the index wraps around, and `end` returns 0.
        before + end(bucket.wrapping_sub(1))..before + end(bucket)
    }

    /// Prefetches the bucket's estimated position while its exact bounds are loaded. Both loads miss the
    /// cache, and in sequence they would cost half as much as a system call. Nothing depends on the value
    /// read here.
    fn prefetch(&self, bucket: usize) {
        black_box(self.get(bucket * BUCKET_ENTRIES));
    }

    /// Returns the entry number, length class / 2 and offset / 8 of each entry that may match `hash`. Removed
    /// entries have offset 0.
    fn matching(&self, hash: u32) -> impl Iterator<Item = (usize, u8, u32)> + '_ {
        let (bucket, tag) = self.bucket_and_tag(hash);
        self.prefetch(bucket);
        let all = self.bucket(bucket).map(|n| (n, self.get(n)));
        let matches = all.filter(move |(_, word)| (word >> 39) as u32 == tag && *word as u32 != 0);
        matches.map(|(n, word)| (n, (word >> 32) as u8 & 0x7f, word as u32))
    }

    /// Returns the length class / 2 and offset / 8 of each possible match.
    pub fn find(&self, hash: u32) -> impl Iterator<Item = (u8, u32)> + '_ {
        self.matching(hash).map(|(_, half_class, offset_units)| (half_class, offset_units))
    }

    /// Returns offset / 8 of every live entry.
    pub fn live_offset_units(&self) -> impl Iterator<Item = u32> + '_ {
        // Entries after the last one read as zero.
        (0..self.buckets * BUCKET_ENTRIES)
            .map(|n| self.get(n) as u32)
            .filter(|offset_units| *offset_units != 0)
    }

    /// Returns the removed entry's length class / 2. Its slot is not reclaimed, because compaction runs
    /// before many accumulate.
    pub fn remove(&mut self, hash: u32, offset_units: u32) -> Option<u8> {
        let (n, half_class, _) = self.matching(hash).find(|(_, _, candidate)| *candidate == offset_units)?;
        self.set(n, 0);
        Some(half_class)
    }
}
