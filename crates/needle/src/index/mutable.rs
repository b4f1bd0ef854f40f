//! An index shard that accepts inserts: sorted lists of 9-byte entries, with little spare capacity.
//!
//! An insert shifts the later entries. With a few hundred entries per list, that copy stays within the L1
//! cache. When one list becomes too long, every list is split in two by the next bit of the hash.
//!
//! Lists are stored in fixed-size blocks. All lists of a volume grow at the same rate, so reallocating them
//! would leave holes too small for any list and waste about a sixth of their size.

use std::mem;

use smallvec::SmallVec;

/// The entry for one needle: rest of the hash (4 bytes), length class (1) and offset / 8 (4). Fields are big
/// endian, so entries sort bytewise. Checkpoints use the same encoding.
pub(crate) type Entry = [u8; ENTRY_BYTES];
pub(crate) const ENTRY_BYTES: usize = 9;

/// Entries per block. A block nearly fills jemalloc's size class of 320 bytes.
const BLOCK_ENTRIES: usize = 35;
/// Blocks per list before it is split.
const LIST_BLOCKS: usize = 15;
/// The length at which lists are split.
const LIST_MAX: usize = LIST_BLOCKS * BLOCK_ENTRIES;
/// Maximum lists per shard. Enough for a volume full of the smallest needles.
const LISTS_MAX: usize = 8192;
/// An entry is rarely further than this from its interpolated position in the list.
const INTERPOLATION_ERROR: usize = 16;

/// The number of lists is zero or a power of two.
#[derive(Debug, Clone, Default)]
pub(crate) struct Mutable(Vec<List>);

/// A sorted list of entries.
#[derive(Debug, Clone, Default)]
struct List {
    len: usize,
    /// All blocks but the last are full.
    blocks: SmallVec<Box<[Entry; BLOCK_ENTRIES]>, LIST_BLOCKS>,
}

pub(crate) fn entry(hash: u32, class: u8, offset_units: u32) -> Entry {
    let [a, b, c, d] = hash.to_be_bytes();
    let [e, f, g, h] = offset_units.to_be_bytes();
    [a, b, c, d, class, e, f, g, h]
}

/// Returns the 32 hash bits that follow the shard number.
pub(crate) fn hash_of([a, b, c, d, ..]: &Entry) -> u32 {
    u32::from_be_bytes([*a, *b, *c, *d])
}

/// Returns the length class and offset / 8.
pub(crate) fn location_of([_, _, _, _, class, e, f, g, h]: &Entry) -> (u8, u32) {
    (*class, u32::from_be_bytes([*e, *f, *g, *h]))
}

/// Returns the list that holds `hash`. `lists` is a power of two.
fn list_of(hash: u32, lists: usize) -> usize {
    ((u64::from(hash) * lists as u64) >> u32::BITS) as usize
}

impl List {
    /// Builds a list from sorted entries.
    fn from_sorted(entries: &[Entry]) -> Self {
        let blocks = entries.chunks(BLOCK_ENTRIES).map(|chunk| {
            let mut block = Box::new([Entry::default(); BLOCK_ENTRIES]);
            block.iter_mut().zip(chunk).for_each(|(target, entry)| *target = *entry);
            block
        });
        Self { len: entries.len(), blocks: blocks.collect() }
    }

    fn get(&self, at: usize) -> Option<&Entry> {
        let entry = self.blocks.get(at / BLOCK_ENTRIES)?.get(at % BLOCK_ENTRIES);
        entry.filter(|_| at < self.len)
    }

    fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.blocks.iter().flat_map(|block| block.iter()).take(self.len)
    }

    fn insert(&mut self, at: usize, entry: Entry) {
        if self.len == self.blocks.len() * BLOCK_ENTRIES {
            self.blocks.push(Box::new([Entry::default(); BLOCK_ENTRIES]));
        }
        self.len += 1;
        // The last entry of each block becomes the first of the next one.
        let (mut from, mut overflow) = (at % BLOCK_ENTRIES, entry);
        for block in self.blocks.iter_mut().skip(at / BLOCK_ENTRIES) {
            let tail = block.get_mut(from..).unwrap_or_default();
            tail.rotate_right(1);
            tail.first_mut().into_iter().for_each(|first| mem::swap(first, &mut overflow));
            from = 0;
        }
    }

    fn remove(&mut self, at: usize) {
        let mut overflow = Entry::default();
        for (n, block) in self.blocks.iter_mut().enumerate().skip(at / BLOCK_ENTRIES).rev() {
            let from = if n == at / BLOCK_ENTRIES { at % BLOCK_ENTRIES } else { 0 };
            let tail = block.get_mut(from..).unwrap_or_default();
            tail.rotate_left(1);
            tail.last_mut().into_iter().for_each(|last| mem::swap(last, &mut overflow));
        }
        self.truncate(self.len.saturating_sub(1));
    }

    fn truncate(&mut self, len: usize) {
        self.len = len;
        self.blocks.truncate(len.div_ceil(BLOCK_ENTRIES));
    }

    /// Returns the number of leading entries that satisfy `is_before`. `hash` is the hash being sought, and
    /// `lists` is the number of lists in the shard.
    ///
    /// Like [`slice::partition_point`], but starts at the position interpolated from the uniformly
    /// distributed hash. A plain binary search would take six cache misses in sequence.
    fn position(&self, lists: usize, hash: u32, is_before: impl Fn(&Entry) -> bool) -> usize {
        // The relative position of the hash within this list's range.
        let fraction = u64::from(hash.wrapping_mul(lists as u32));
        let estimate = ((fraction * self.len as u64) >> u32::BITS) as usize;
        let precedes = |at: usize| self.get(at).is_some_and(&is_before);
        let (mut from, mut to, mut step) = (estimate, estimate, INTERPOLATION_ERROR);
        while from > 0 && !precedes(from - 1) {
            (from, to, step) = (from.saturating_sub(step), from - 1, 2 * step);
        }
        while precedes(to) {
            (from, to, step) = (to + 1, self.len.min(to + step), 2 * step);
        }
        while from < to {
            let middle = from.midpoint(to);
            (from, to) = if precedes(middle) { (middle + 1, to) } else { (from, middle) };
        }
        from
    }
}

impl Mutable {
    /// Builds a shard from sorted entries.
    pub fn from_sorted(entries: &[Entry]) -> Self {
        let count = entries.len().div_ceil(LIST_MAX).next_power_of_two().min(LISTS_MAX);
        let mut remaining = entries;
        let lists = (0..count).map(|n| {
            let belongs = |entry: &Entry| list_of(hash_of(entry), count) <= n;
            let (list_entries, others) = remaining.split_at(remaining.partition_point(belongs));
            remaining = others;
            List::from_sorted(list_entries)
        });
        Self(lists.collect())
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|list| list.len).sum()
    }

    /// Heap bytes, including spare capacity.
    pub fn heap_bytes(&self) -> usize {
        let blocks = self.0.iter().map(|list| list.blocks.len()).sum::<usize>();
        blocks * size_of::<[Entry; BLOCK_ENTRIES]>() + self.0.capacity() * size_of::<List>()
    }

    /// Iterates in sorted order.
    pub fn iter(&self) -> impl Iterator<Item = Entry> + '_ {
        self.0.iter().flat_map(List::iter).copied()
    }

    /// Returns false if the entry already exists.
    pub fn insert(&mut self, hash: u32, class: u8, offset_units: u32) -> bool {
        if self.0.is_empty() {
            *self = Self::from_sorted(&[]);
        }
        self.split_if_long(hash);
        let (lists, new) = (self.0.len(), entry(hash, class, offset_units));
        let Some(list) = self.0.get_mut(list_of(hash, lists)) else { return false };
        let at = list.position(lists, hash, |entry| *entry < new);
        if list.get(at) == Some(&new) {
            return false;
        }
        list.insert(at, new);
        true
    }

    /// Returns the length class and offset / 8 of every entry with this hash.
    pub fn find(&self, hash: u32) -> impl Iterator<Item = (u8, u32)> + '_ {
        let lists = self.0.len();
        let list = self.0.get(list_of(hash, lists));
        let from = list.map_or(0, |list| list.position(lists, hash, |entry| hash_of(entry) < hash));
        let following = (from..).map_while(move |at| list?.get(at));
        following.take_while(move |entry| hash_of(entry) == hash).map(location_of)
    }

    /// Returns the length class of the removed entry.
    pub fn remove(&mut self, hash: u32, offset_units: u32) -> Option<u8> {
        let (class, _) = self.find(hash).find(|(_, at)| *at == offset_units)?;
        let (lists, old) = (self.0.len(), entry(hash, class, offset_units));
        let list = self.0.get_mut(list_of(hash, lists))?;
        list.remove(list.position(lists, hash, |entry| *entry < old));
        Some(class)
    }

    /// Splits all lists if the list for `hash` is too long, since the others have about the same length.
    fn split_if_long(&mut self, hash: u32) {
        let count = self.0.len();
        let is_long = self.0.get(list_of(hash, count)).is_some_and(|list| list.len >= LIST_MAX);
        if !is_long || count >= LISTS_MAX {
            return;
        }
        let mut halves = Vec::with_capacity(2 * count);
        for mut lower in mem::take(&mut self.0) {
            let is_upper = |entry: &&Entry| list_of(hash_of(entry), 2 * count) % 2 == 1;
            let upper = List::from_sorted(&lower.iter().filter(is_upper).copied().collect::<Vec<_>>());
            lower.truncate(lower.len - upper.len);
            halves.extend([lower, upper]);
        }
        self.0 = halves;
    }
}

#[cfg(test)]
mod tests {
    use hay_common::random::SeededRandom;

    use super::*;

    #[test]
    fn position_is_found_with_skewed_hashes() {
        // Hashes clustered at either end, spread over the whole range, or all equal.
        for (first, step) in [(0, 1), (u32::MAX - 600, 1), (0, 8_000_000), (u32::MAX / 3, 0)] {
            for len in [0, 1, 2, 17, 500] {
                let entries: Vec<_> = (0..len).map(|n| entry(first + n * step, 3, 600 + n)).collect();
                let list = List::from_sorted(&entries);
                let probes = entries
                    .iter()
                    .map(hash_of)
                    .flat_map(|hash| [hash.saturating_sub(1), hash, hash.saturating_add(1)]);
                for (hash, lists) in probes.chain([0, u32::MAX]).flat_map(|hash| [(hash, 1), (hash, 64)]) {
                    let is_before = |entry: &Entry| hash_of(entry) < hash;
                    let found = list.position(lists, hash, is_before);
                    let expected = entries.partition_point(is_before);
                    assert_eq!(found, expected, "{hash} in {len} from {first}");
                }
            }
        }
    }

    #[test]
    fn block_list_matches_a_vec() {
        let random = SeededRandom::shared(1);
        let random_below = |bound: usize| (random.u64() % bound as u64) as usize;
        let (mut list, mut expected) = (List::default(), Vec::new());
        // Grow the list beyond its inline block capacity, then shrink it until nearly empty.
        for (steps, removals_in_ten) in [(1_500, 1), (6_000, 9)] {
            for n in 0..steps {
                if random_below(10) >= removals_in_ten {
                    let at = random_below(expected.len() + 1);
                    list.insert(at, entry(n, 3, 600));
                    expected.insert(at, entry(n, 3, 600));
                } else if !expected.is_empty() {
                    let at = random_below(expected.len());
                    list.remove(at);
                    expected.remove(at);
                }
                assert_eq!(list.blocks.len(), expected.len().div_ceil(BLOCK_ENTRIES));
                if n % 50 == 0 {
                    assert!(list.iter().eq(&expected));
                }
            }
        }
        assert!(expected.len() < BLOCK_ENTRIES && list.iter().eq(&expected));
    }
}
