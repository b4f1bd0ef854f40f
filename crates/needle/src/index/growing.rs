//! A shard that takes needles: sorted lists of 9 bytes an entry, with little room to spare.
//!
//! An insert moves what follows it: in a list of some hundred entries that is a copy within the processor's first cache. When a list
//! has become long, each is split in two; the hash's next bit says which of them an entry is in.
//!
//! Lists stand in blocks that all have the same size. All lists of a volume grow at the same pace: moved to larger and larger places they
//! would leave holes that none of them fits into, a sixth of what they take.

use std::mem;

use smallvec::SmallVec;

/// A needle: rest of the hash (4 bytes), class of its length (1), offset / 8 (4), all big endian, so that their order is that
/// of the bytes. Checkpoints hold the same.
pub(crate) type Entry = [u8; ENTRY_BYTES];
/// Bytes of an entry.
pub(crate) const ENTRY_BYTES: usize = 9;

/// Entries of a block. With the 8 bytes that the allocator keeps in front of it, a multiple of the 16 that it deals in.
const BLOCK: usize = 40;
/// Blocks of a list that is still to grow.
const BLOCKS: usize = 13;
/// From this length on lists are split …
const LIST_MAX: usize = BLOCKS * BLOCK;
/// … into so many at most: enough for the smallest needles that fill a volume.
const LISTS_MAX: usize = 8192;
/// An entry is seldom further from where it should be in its list.
const NEAR: usize = 16;

/// A power of two of lists, or none yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct Growing(Vec<List>);

/// Entries in their order.
#[derive(Debug, Clone, Default)]
struct List {
    len: usize,
    /// All but the last are full.
    blocks: SmallVec<[Box<[Entry; BLOCK]>; BLOCKS]>,
}

pub(crate) fn entry(rest: u32, class: u8, unit: u32) -> Entry {
    let [a, b, c, d] = rest.to_be_bytes();
    let [e, f, g, h] = unit.to_be_bytes();
    [a, b, c, d, class, e, f, g, h]
}

/// The hash's rest.
pub(crate) fn rest_of([a, b, c, d, ..]: &Entry) -> u32 {
    u32::from_be_bytes([*a, *b, *c, *d])
}

/// Class and offset / 8.
pub(crate) fn place_of([_, _, _, _, class, e, f, g, h]: &Entry) -> (u8, u32) {
    (*class, u32::from_be_bytes([*e, *f, *g, *h]))
}

/// Which of `lists`, a power of two.
fn list_of(rest: u32, lists: usize) -> usize {
    ((u64::from(rest) * lists as u64) >> u32::BITS) as usize
}

impl List {
    /// Of entries in their order.
    fn of(entries: &[Entry]) -> Self {
        let blocks = entries.chunks(BLOCK).map(|some| {
            let mut block = Box::new([Entry::default(); BLOCK]);
            block.iter_mut().zip(some).for_each(|(place, entry)| *place = *entry);
            block
        });
        Self { len: entries.len(), blocks: blocks.collect() }
    }

    fn get(&self, at: usize) -> Option<&Entry> {
        let entry = self.blocks.get(at / BLOCK)?.get(at % BLOCK);
        entry.filter(|_| at < self.len)
    }

    fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.blocks.iter().flat_map(|block| block.iter()).take(self.len)
    }

    fn insert(&mut self, at: usize, entry: Entry) {
        if self.len == self.blocks.len() * BLOCK {
            self.blocks.push(Box::new([Entry::default(); BLOCK]));
        }
        self.len += 1;
        // The last entry of each block becomes the first of the next one.
        let (mut from, mut carried) = (at % BLOCK, entry);
        for block in self.blocks.iter_mut().skip(at / BLOCK) {
            let behind = block.get_mut(from..).unwrap_or_default();
            behind.rotate_right(1);
            behind.first_mut().into_iter().for_each(|first| mem::swap(first, &mut carried));
            from = 0;
        }
    }

    fn remove(&mut self, at: usize) {
        let mut carried = Entry::default();
        for (n, block) in self.blocks.iter_mut().enumerate().skip(at / BLOCK).rev() {
            let from = if n == at / BLOCK { at % BLOCK } else { 0 };
            let behind = block.get_mut(from..).unwrap_or_default();
            behind.rotate_left(1);
            behind.last_mut().into_iter().for_each(|last| mem::swap(last, &mut carried));
        }
        self.truncate(self.len.saturating_sub(1));
    }

    fn truncate(&mut self, len: usize) {
        self.len = len;
        self.blocks.truncate(len.div_ceil(BLOCK));
    }

    /// How many entries at its front are before what is looked for, whose hash is `rest`. There are `lists` of them.
    ///
    /// As [`slice::partition_point`], for hashes that are spread evenly: it begins where the place should be. A search that begins in the
    /// middle meets six entries that are in no cache, one after the other.
    fn place(&self, lists: usize, rest: u32, is_before: impl Fn(&Entry) -> bool) -> usize {
        // How far on the hash is among those that belong into this list.
        let share = u64::from(rest.wrapping_mul(lists as u32));
        let near = ((share * self.len as u64) >> u32::BITS) as usize;
        let counts = |at: usize| self.get(at).is_some_and(&is_before);
        let (mut from, mut to, mut step) = (near, near, NEAR);
        while from > 0 && !counts(from - 1) {
            (from, to, step) = (from.saturating_sub(step), from - 1, 2 * step);
        }
        while counts(to) {
            (from, to, step) = (to + 1, self.len.min(to + step), 2 * step);
        }
        while from < to {
            let middle = from.midpoint(to);
            (from, to) = if counts(middle) { (middle + 1, to) } else { (from, middle) };
        }
        from
    }
}

impl Growing {
    /// Of entries in their order.
    pub fn of(entries: &[Entry]) -> Self {
        let count = entries.len().div_ceil(LIST_MAX).next_power_of_two().min(LISTS_MAX);
        let mut left = entries;
        let lists = (0..count).map(|n| {
            let is_own = |entry: &Entry| list_of(rest_of(entry), count) <= n;
            let (own, others) = left.split_at(left.partition_point(is_own));
            left = others;
            List::of(own)
        });
        Self(lists.collect())
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|list| list.len).sum()
    }

    /// Bytes on the heap, with what is reserved for further entries.
    pub fn heap_bytes(&self) -> usize {
        let blocks = self.0.iter().map(|list| list.blocks.len()).sum::<usize>();
        blocks * size_of::<[Entry; BLOCK]>() + self.0.capacity() * size_of::<List>()
    }

    /// In their order.
    pub fn iter(&self) -> impl Iterator<Item = Entry> + '_ {
        self.0.iter().flat_map(List::iter).copied()
    }

    /// False where it is there.
    pub fn insert(&mut self, rest: u32, class: u8, unit: u32) -> bool {
        if self.0.is_empty() {
            *self = Self::of(&[]);
        }
        self.split_if_long(rest);
        let (lists, new) = (self.0.len(), entry(rest, class, unit));
        let Some(list) = self.0.get_mut(list_of(rest, lists)) else { return false };
        let at = list.place(lists, rest, |entry| *entry < new);
        if list.get(at) == Some(&new) {
            return false;
        }
        list.insert(at, new);
        true
    }

    /// Class and offset / 8 of all that share this rest of a hash.
    pub fn find(&self, rest: u32) -> impl Iterator<Item = (u8, u32)> + '_ {
        let lists = self.0.len();
        let list = self.0.get(list_of(rest, lists));
        let from = list.map_or(0, |list| list.place(lists, rest, |entry| rest_of(entry) < rest));
        let further = (from..).map_while(move |at| list?.get(at));
        further.take_while(move |entry| rest_of(entry) == rest).map(place_of)
    }

    /// Gives the class of what is taken out.
    pub fn remove(&mut self, rest: u32, unit: u32) -> Option<u8> {
        let (class, _) = self.find(rest).find(|(_, at)| *at == unit)?;
        let (lists, old) = (self.0.len(), entry(rest, class, unit));
        let list = self.0.get_mut(list_of(rest, lists))?;
        list.remove(list.place(lists, rest, |entry| *entry < old));
        Some(class)
    }

    /// Splits all lists if that of `rest` is long: the others are about as long.
    fn split_if_long(&mut self, rest: u32) {
        let count = self.0.len();
        let is_long = self.0.get(list_of(rest, count)).is_some_and(|list| list.len >= LIST_MAX);
        if !is_long || count >= LISTS_MAX {
            return;
        }
        let mut halves = Vec::with_capacity(2 * count);
        for mut lower in mem::take(&mut self.0) {
            let is_upper = |entry: &&Entry| list_of(rest_of(entry), 2 * count) % 2 == 1;
            let upper = List::of(&lower.iter().filter(is_upper).copied().collect::<Vec<_>>());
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
    fn a_place_is_found_however_unevenly_hashes_fall() {
        // All of them few, many or the same, at either end or everywhere.
        for (first, step) in [(0, 1), (u32::MAX - 600, 1), (0, 8_000_000), (u32::MAX / 3, 0)] {
            for len in [0, 1, 2, 17, 500] {
                let entries: Vec<_> = (0..len).map(|n| entry(first + n * step, 3, 600 + n)).collect();
                let list = List::of(&entries);
                let near = entries
                    .iter()
                    .map(rest_of)
                    .flat_map(|rest| [rest.saturating_sub(1), rest, rest.saturating_add(1)]);
                for (rest, lists) in near.chain([0, u32::MAX]).flat_map(|rest| [(rest, 1), (rest, 64)]) {
                    let is_before = |entry: &Entry| rest_of(entry) < rest;
                    let found = list.place(lists, rest, is_before);
                    let expected = entries.partition_point(is_before);
                    assert_eq!(found, expected, "{rest} in {len} from {first}");
                }
            }
        }
    }

    #[test]
    fn a_list_of_blocks_is_as_one_of_entries() {
        let random = SeededRandom::shared(1);
        let draw = |below: usize| (random.u64() % below as u64) as usize;
        let (mut list, mut expected) = (List::default(), Vec::new());
        // It grows beyond the blocks that have a place in it, and shrinks to nothing.
        for (steps, shrinks) in [(1_500, 1), (6_000, 9)] {
            for n in 0..steps {
                if draw(10) >= shrinks {
                    let at = draw(expected.len() + 1);
                    list.insert(at, entry(n, 3, 600));
                    expected.insert(at, entry(n, 3, 600));
                } else if !expected.is_empty() {
                    let at = draw(expected.len());
                    list.remove(at);
                    expected.remove(at);
                }
                assert_eq!(list.blocks.len(), expected.len().div_ceil(BLOCK));
                if n % 50 == 0 {
                    assert!(list.iter().eq(&expected));
                }
            }
        }
        assert!(expected.len() < BLOCK && list.iter().eq(&expected));
    }
}
