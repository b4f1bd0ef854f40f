//! The writer's Bloom filter over the keys of entries, content references and copies.
//!
//! A put of a new file checks that four such rows are absent. RocksDB would probe every memtable and the
//! filter of every level for each, while this filter answers with one memory access.
//!
//! The filter must contain every stored key that it answers for. It receives all written keys, and a scan adds
//! the older ones, a few after each batch. It answers only for the keys that the scan has passed. When it is
//! full, a larger one replaces it and the scan starts again.

use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::DefaultHashBuilder;
use hay_namespace::rows::{RowsError, Visit, Walk};
use hay_namespace::schema::keys::{self, Family, Key};

use crate::limits::{KEY_FILTER_BYTES_MIN, KEY_FILTER_SCAN_ROWS};

const FIRST_FAMILY: Family = Family::Entry;
const LAST_FAMILY: Family = Family::Copy;
/// Each key sets five bits of one word. With four keys in a word, about 0.5% of absent keys pass.
const KEYS_PER_WORD: usize = 4;
/// The factor by which a full filter grows.
const GROWTH: usize = 4;
/// A new filter has space for this many times the stored rows.
const HEADROOM: usize = 2;

/// The default filter is disabled.
#[derive(Default)]
pub(super) struct KeyFilter {
    /// Empty until the scan begins, and while the filter is disabled.
    words: Vec<u64>,
    words_max: usize,
    /// The number of added keys that set a bit. Deleted keys still count.
    keys: usize,
    /// The keys that remain to be scanned, or `None` if the scan is complete or the filter is disabled.
    unscanned: Option<Range<Key>>,
    hasher: DefaultHashBuilder,
}

fn is_covered(key: &[u8]) -> bool {
    key.first().is_some_and(|family| (FIRST_FAMILY as u8..=LAST_FAMILY as u8).contains(family))
}

impl KeyFilter {
    pub fn new(bytes_max: usize) -> Self {
        let mut filter = Self { words_max: bytes_max / size_of::<u64>(), ..Self::default() };
        filter.clear();
        filter
    }

    /// Forgets everything, after rows were written without the filter's knowledge.
    pub fn clear(&mut self) {
        (self.words, self.keys) = (Vec::new(), 0);
        self.unscanned =
            (self.words_max > 0).then(|| keys::all(FIRST_FAMILY).start..keys::all(LAST_FAMILY).end);
    }

    fn restart(&mut self, words: usize) {
        self.clear();
        self.words = vec![0; words.max(KEY_FILTER_BYTES_MIN / size_of::<u64>()).min(self.words_max)];
    }

    fn disable(&mut self) {
        (self.words, self.keys, self.unscanned) = (Vec::new(), 0, None);
    }

    /// Returns the index of a key's word, and its bits.
    fn bits(&self, key: &[u8]) -> (usize, u64) {
        let hash = self.hasher.hash_one(key);
        let index = (u128::from(hash) * self.words.len() as u128) >> 64;
        (index as usize, (0..5).fold(0, |bits, n| bits | (1 << ((hash >> (6 * n)) & 63))))
    }

    /// Returns true only if no row has this key.
    pub fn is_absent(&self, key: &[u8]) -> bool {
        if !is_covered(key) || self.unscanned.as_ref().is_some_and(|range| key >= range.start.as_slice()) {
            return false;
        }
        let (index, bits) = self.bits(key);
        self.words.get(index).is_some_and(|word| word & bits != bits)
    }

    /// Must be called for every row that is written.
    pub fn add(&mut self, key: &[u8]) {
        if !is_covered(key) {
            return;
        }
        let (index, bits) = self.bits(key);
        if let Some(word) = self.words.get_mut(index) {
            self.keys += usize::from(*word & bits != bits);
            *word |= bits;
        }
    }

    /// Replaces a full filter, or continues the scan. `estimate` returns the approximate number of stored rows
    /// of all families, or 0. `walk` visits the latest rows of a range in key order.
    pub fn maintain(
        &mut self,
        estimate: impl FnOnce() -> usize,
        walk: impl FnOnce(&Range<Key>, &mut Visit<'_>) -> Result<(), RowsError>,
    ) {
        let (words, is_scanning) = (self.words.len(), self.unscanned.is_some());
        let is_full = self.keys > words * KEYS_PER_WORD;
        if words == 0 && is_scanning {
            self.restart(estimate() / KEYS_PER_WORD * HEADROOM);
        } else if is_full && words == self.words_max && is_scanning {
            // The stored keys alone are too many. The estimate cannot show this, because it counts other rows.
            tracing::info!(
                size_bytes = words * size_of::<u64>(),
                "too many files for the key filter; it is disabled, and a larger --cache-size-mb would speed up writes"
            );
            self.disable();
        } else if is_full {
            self.restart(words * GROWTH);
        }
        let Some(range) = self.unscanned.clone() else { return };
        let (mut rows, mut next) = (0, None);
        let walked = walk(&range, &mut |key, _| {
            if rows == KEY_FILTER_SCAN_ROWS {
                next = Some(key.to_vec());
                return Ok(Walk::Stop);
            }
            rows += 1;
            self.add(key);
            Ok(Walk::Continue)
        });
        match walked {
            Ok(()) => self.unscanned = next.map(|next| next..range.end),
            // Commands need not fail, because they may never read these rows. The scrub finds corruption.
            Err(error) => {
                let source = std::error::Error::source(&error).map(tracing::field::display);
                tracing::warn!(%error, source, "cannot scan the metadata; the key filter is disabled");
                self.disable();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::random::SeededRandom;
    use hay_namespace::rows::{MemoryRows, Order, Rows};

    use super::*;

    /// Includes the families on both sides of the covered ones.
    fn key(n: u64) -> Key {
        [&[Family::Charging as u8 + (n % 5) as u8][..], &n.to_be_bytes()].concat()
    }

    fn maintain(filter: &mut KeyFilter, rows: &MemoryRows) {
        filter.maintain(|| rows.len(), |range, visit| rows.walk(range, Order::Forward, visit));
    }

    /// Adds and deletes rows while the filter scans, fills and starts again.
    #[test]
    fn stored_key_is_never_absent() {
        let random = SeededRandom::shared(7);
        let mut rows: MemoryRows = (0..2_000).map(|_| (key(random.u64()), vec![1])).collect();
        let (mut filter, mut scans, mut absent) = (KeyFilter::new(4_096), 0, 0);
        for _ in 0..100 {
            for _ in 0..50 {
                let new = key(random.u64());
                absent += usize::from(filter.is_absent(&new));
                filter.add(&new);
                rows.insert(new, vec![1]);
                let old = rows.range(key(random.u64())..).next().map(|(key, _)| key.clone());
                old.and_then(|old| rows.remove(&old));
            }
            let was_complete = filter.unscanned.is_none();
            maintain(&mut filter, &rows);
            scans += usize::from(was_complete && filter.unscanned.is_some());
            assert!(rows.keys().all(|key| !filter.is_absent(key)));
        }
        assert!(scans >= 2 && absent > 2_000, "{scans} repeated scans, {absent} absent keys");
    }

    #[test]
    fn first_size_follows_the_estimate() {
        let mut filter = KeyFilter::new(8 << 20);
        for (rows, bytes) in [(0, KEY_FILTER_BYTES_MIN), (1 << 20, 4 << 20), (usize::MAX, 8 << 20)] {
            filter.clear();
            assert!(!filter.is_absent(&key(1)));
            filter.maintain(|| rows, |_, _| Ok(()));
            assert!(
                size_of_val(filter.words.as_slice()) == bytes && filter.is_absent(&key(1)),
                "{rows} rows"
            );
        }
    }

    #[test]
    fn full_filter_grows() {
        let (mut filter, rows) = (KeyFilter::new(2 * KEY_FILTER_BYTES_MIN), MemoryRows::new());
        maintain(&mut filter, &rows);
        let words = filter.words.len();
        filter.keys = words * KEYS_PER_WORD + 1;
        maintain(&mut filter, &rows);
        assert!(filter.words.len() == 2 * words && filter.is_absent(&key(1)));
    }

    #[test]
    fn too_many_rows_or_a_failed_scan_disable_the_filter() {
        let rows: MemoryRows = (0..5_000).map(|n| (key(n), vec![1])).collect();
        let (mut outgrown, mut failed) = (KeyFilter::new(1_024), KeyFilter::new(1 << 20));
        failed.maintain(|| 0, |_, _| Err(RowsError::Engine("unreadable".into())));
        for filter in [&mut outgrown, &mut failed] {
            (0..10).for_each(|_| maintain(filter, &rows));
            assert!(filter.words.is_empty() && (5_000..5_100).all(|n| !filter.is_absent(&key(n))));
        }
    }
}
