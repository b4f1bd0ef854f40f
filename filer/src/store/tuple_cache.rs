//! The readers' cache of permission tuples, which every request checks and which rarely change.
//!
//! A check looks up tuples that are mostly absent, and scans all tuples of a subject. The cache therefore
//! also holds absences and short ranges.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_namespace::rows::{Order, Rows, RowsError, Visit, Walk};
use hay_namespace::schema::keys::Key;

use crate::limits::{CACHED_RANGE_TUPLES_MAX, HOT_ROWS_MAX};

/// Length of the longest key that can have a row, which is that of a tenant name. Longer keys are not cached,
/// because callers can send names of any length.
const KEY_BYTES_MAX: usize = 1 + SEGMENT_BYTES_MAX;

/// All rows of a range, or `None` if there are too many to cache.
pub(super) type CachedRange = Option<Arc<[(Key, Vec<u8>)]>>;

/// The cached tuples and ranges.
#[derive(Default)]
pub(super) struct TupleCache {
    single: HashMap<Key, Option<Vec<u8>>>,
    ranges: HashMap<Range<Key>, CachedRange>,
    /// Number of cached ranges plus the rows in them.
    rows: usize,
}

impl TupleCache {
    /// Looks up a tuple. `Some(None)` means that it is cached as absent.
    pub fn get(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.single.get(key).cloned()
    }

    pub fn insert(&mut self, key: &[u8], value: Option<&[u8]>) {
        if key.len() > KEY_BYTES_MAX {
            return;
        }
        if self.single.len() >= HOT_ROWS_MAX {
            self.single.clear();
        }
        self.single.insert(key.to_vec(), value.map(<[u8]>::to_vec));
    }

    pub fn range(&self, range: &Range<Key>) -> Option<CachedRange> {
        self.ranges.get(range).cloned()
    }

    pub fn insert_range(&mut self, range: &Range<Key>, rows: CachedRange) {
        if self.rows >= HOT_ROWS_MAX {
            self.clear_ranges();
        }
        self.rows += 1 + rows.as_ref().map_or(0, |rows| rows.len());
        self.ranges.insert(range.clone(), rows);
    }

    /// Evicts a changed row and all ranges. Finding the affected ranges is not worthwhile, because
    /// permissions change far less often than they are checked.
    pub fn changed(&mut self, key: &[u8]) {
        self.single.remove(key);
        self.clear_ranges();
    }

    fn clear_ranges(&mut self) {
        self.ranges.clear();
        self.rows = 0;
    }

    pub fn clear(&mut self) {
        self.single.clear();
        self.clear_ranges();
    }
}

/// Reads all rows of a range, or returns `None` if there are too many.
pub(super) fn read_small_range(rows: &dyn Rows, range: &Range<Key>) -> Result<CachedRange, RowsError> {
    let mut found = Vec::new();
    rows.walk(range, Order::Forward, &mut |key, value| {
        found.push((key.to_vec(), value.to_vec()));
        Ok(if found.len() > CACHED_RANGE_TUPLES_MAX { Walk::Stop } else { Walk::Continue })
    })?;
    Ok((found.len() <= CACHED_RANGE_TUPLES_MAX).then(|| found.into()))
}

/// Visits cached rows in key order, honouring seeks as an engine does.
pub(super) fn visit_cached(rows: &[(Key, Vec<u8>)], visit: &mut Visit<'_>) -> Result<(), RowsError> {
    let mut from = Vec::new();
    for (key, value) in rows {
        if *key < from {
            continue;
        }
        match visit(key, value)? {
            Walk::Continue => {}
            Walk::Seek(to) => from = to,
            Walk::Stop => break,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_namespace::rows::MemoryRows;

    fn rows(count: u8) -> MemoryRows {
        (0..count).map(|n| (vec![1, n], vec![n])).collect()
    }

    #[test]
    fn cached_range_scans_like_the_engine() {
        let (rows, range) = (rows(9), vec![1]..vec![2]);
        let cached = read_small_range(&rows, &range).unwrap().unwrap();
        for step in [Walk::Continue, Walk::Stop, Walk::Seek(vec![1, 5]), Walk::Seek(vec![1, 9])] {
            for at in 0..9 {
                let seen = |walk: &dyn Fn(&mut Visit<'_>) -> Result<(), RowsError>| {
                    let mut seen = Vec::new();
                    walk(&mut |key, value| {
                        seen.push((key.to_vec(), value.to_vec()));
                        let is_ahead = !matches!(&step, Walk::Seek(to) if to.as_slice() <= key);
                        Ok(if key[1] == at && is_ahead { step.clone() } else { Walk::Continue })
                    })
                    .unwrap();
                    seen
                };
                let all = seen(&|visit| rows.walk(&range, Order::Forward, visit));
                assert_eq!(seen(&|visit| visit_cached(&cached, visit)), all, "{step:?} at {at}");
            }
        }
    }

    #[test]
    fn large_range_is_not_cached() {
        let range = vec![1]..vec![2];
        let limit = CACHED_RANGE_TUPLES_MAX as u8;
        assert_eq!(
            read_small_range(&rows(limit), &range).unwrap().map(|rows| rows.len()),
            Some(CACHED_RANGE_TUPLES_MAX)
        );
        assert!(read_small_range(&rows(limit + 1), &range).unwrap().is_none());
    }

    #[test]
    fn cache_size_is_bounded() {
        let mut cached = TupleCache::default();
        for n in 0..4 * HOT_ROWS_MAX as u32 {
            let key = n.to_be_bytes().to_vec();
            cached.insert(&key, None);
            cached.insert_range(&(key.clone()..vec![0xff]), Some([(key, Vec::new())].into()));
            assert!(cached.single.len() <= HOT_ROWS_MAX && cached.ranges.len() <= HOT_ROWS_MAX);
        }
        let name = [7u8; KEY_BYTES_MAX + 1];
        cached.insert(&name[1..], None);
        cached.insert(&name, None);
        assert_eq!((cached.get(&name[1..]), cached.get(&name)), (Some(None), None));
        cached.changed(&[0]);
        assert!(cached.ranges.is_empty() && !cached.single.is_empty());
    }
}
