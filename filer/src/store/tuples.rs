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

use crate::limits::{HOT_ROWS_MAX, TUPLES_TOGETHER_MAX};

/// Length of the longest key that can have a row, which is that of a tenant name. Longer keys are not cached,
/// because callers can send names of any length.
const KEY_BYTES_MAX: usize = 1 + SEGMENT_BYTES_MAX;

/// All rows of a range, or `None` if there are too many to cache.
pub(super) type Few = Option<Arc<[(Key, Vec<u8>)]>>;

/// The cached tuples and ranges.
#[derive(Default)]
pub(super) struct KnownTuples {
    single: HashMap<Key, Option<Vec<u8>>>,
    ranges: HashMap<Range<Key>, Few>,
    /// Number of cached ranges plus the rows in them.
    rows: usize,
}

impl KnownTuples {
    /// Looks up a tuple. `Some(None)` means that it is cached as absent.
    pub fn get(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.single.get(key).cloned()
    }

    pub fn keep(&mut self, key: &[u8], value: Option<&[u8]>) {
        if key.len() > KEY_BYTES_MAX {
            return;
        }
        if self.single.len() >= HOT_ROWS_MAX {
            self.single.clear();
        }
        self.single.insert(key.to_vec(), value.map(<[u8]>::to_vec));
    }

    pub fn range(&self, range: &Range<Key>) -> Option<Few> {
        self.ranges.get(range).cloned()
    }

    pub fn keep_range(&mut self, range: &Range<Key>, rows: Few) {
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
pub(super) fn few(rows: &dyn Rows, range: &Range<Key>) -> Result<Few, RowsError> {
    let mut found = Vec::new();
    rows.walk(range, Order::Forward, &mut |key, value| {
        found.push((key.to_vec(), value.to_vec()));
        Ok(if found.len() > TUPLES_TOGETHER_MAX { Walk::Stop } else { Walk::On })
    })?;
    Ok((found.len() <= TUPLES_TOGETHER_MAX).then(|| found.into()))
}

/// Visits cached rows in key order, honouring seeks as an engine does.
pub(super) fn show(rows: &[(Key, Vec<u8>)], visit: &mut Visit<'_>) -> Result<(), RowsError> {
    let mut from = Vec::new();
    for (key, value) in rows {
        if *key < from {
            continue;
        }
        match visit(key, value)? {
            Walk::On => {}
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
    fn few_rows_are_shown_as_the_engine_shows_them() {
        let (rows, range) = (rows(9), vec![1]..vec![2]);
        let known = few(&rows, &range).unwrap().unwrap();
        for step in [Walk::On, Walk::Stop, Walk::Seek(vec![1, 5]), Walk::Seek(vec![1, 9])] {
            for at in 0..9 {
                let seen = |walk: &dyn Fn(&mut Visit<'_>) -> Result<(), RowsError>| {
                    let mut seen = Vec::new();
                    walk(&mut |key, value| {
                        seen.push((key.to_vec(), value.to_vec()));
                        let is_ahead = !matches!(&step, Walk::Seek(to) if to.as_slice() <= key);
                        Ok(if key[1] == at && is_ahead { step.clone() } else { Walk::On })
                    })
                    .unwrap();
                    seen
                };
                let all = seen(&|visit| rows.walk(&range, Order::Forward, visit));
                assert_eq!(seen(&|visit| show(&known, visit)), all, "{step:?} at {at}");
            }
        }
    }

    #[test]
    fn many_rows_are_left_to_the_engine() {
        let range = vec![1]..vec![2];
        let most = TUPLES_TOGETHER_MAX as u8;
        assert_eq!(few(&rows(most), &range).unwrap().map(|rows| rows.len()), Some(TUPLES_TOGETHER_MAX));
        assert!(few(&rows(most + 1), &range).unwrap().is_none());
    }

    #[test]
    fn what_is_known_is_bounded() {
        let mut known = KnownTuples::default();
        for n in 0..4 * HOT_ROWS_MAX as u32 {
            let key = n.to_be_bytes().to_vec();
            known.keep(&key, None);
            known.keep_range(&(key.clone()..vec![0xff]), Some([(key, Vec::new())].into()));
            assert!(known.single.len() <= HOT_ROWS_MAX && known.ranges.len() <= HOT_ROWS_MAX);
        }
        let name = [7u8; KEY_BYTES_MAX + 1];
        known.keep(&name[1..], None);
        known.keep(&name, None);
        assert_eq!((known.get(&name[1..]), known.get(&name)), (Some(None), None));
        known.changed(&[0]);
        assert!(known.ranges.is_empty() && !known.single.is_empty());
    }
}
