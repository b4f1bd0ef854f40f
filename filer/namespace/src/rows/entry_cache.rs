//! A per-query cache of entry rows. The permission check for a file reads the same entries as the query
//! itself.

use std::cell::RefCell;
use std::ops::Range;

use crate::rows::{DecisionKey, Order, Rows, RowsError, Visit};
use crate::schema::hot_rows::HotRow;
use crate::schema::keys::{Family, Key};

/// A view of the rows that caches the few entries looked up through it.
pub(crate) struct EntryCache<'r> {
    rows: &'r dyn Rows,
    entries: RefCell<Vec<(Key, Option<Vec<u8>>)>>,
}

impl<'r> EntryCache<'r> {
    /// Wraps one snapshot.
    pub fn new(rows: &'r dyn Rows) -> Self {
        Self { rows, entries: RefCell::default() }
    }
}

impl Rows for EntryCache<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if key.first() != Some(&(Family::Entry as u8)) {
            return self.rows.get(key);
        }
        if let Some((_, value)) = self.entries.borrow().iter().find(|(cached_key, _)| cached_key == key) {
            return Ok(value.clone());
        }
        let value = self.rows.get(key)?;
        self.entries.borrow_mut().push((key.to_vec(), value.clone()));
        Ok(value)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.rows.walk(range, order, visit)
    }

    fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.rows.prefetch(keys)
    }

    fn hot_row(&self, key: &[u8]) -> Option<HotRow> {
        self.rows.hot_row(key)
    }

    fn cache_hot_row(&self, key: &[u8], row: HotRow) {
        self.rows.cache_hot_row(key, row);
    }

    fn cached_decision(&self, decision_key: &DecisionKey) -> Option<bool> {
        self.rows.cached_decision(decision_key)
    }

    fn cache_decision(&self, decision_key: DecisionKey, is_allowed: bool) {
        self.rows.cache_decision(decision_key, is_allowed);
    }

    fn clock_ms(&self) -> u64 {
        self.rows.clock_ms()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::rows::MemoryRows;

    /// Counts lookups.
    struct CountingRows {
        rows: MemoryRows,
        lookups: Cell<u32>,
    }

    impl Rows for CountingRows {
        fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
            self.lookups.set(self.lookups.get() + 1);
            Rows::get(&self.rows, key)
        }

        fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
            self.rows.walk(range, order, visit)
        }
    }

    #[test]
    fn entry_lookups_are_cached() {
        let entry = |entry_number| vec![Family::Entry as u8, entry_number];
        let rows: MemoryRows = [(entry(1), vec![7])].into_iter().collect();
        let counting_rows = CountingRows { rows, lookups: Cell::new(0) };
        let cache = EntryCache::new(&counting_rows);
        for _ in 0..3 {
            assert_eq!(cache.get(&entry(1)).unwrap(), Some(vec![7]));
            assert_eq!(cache.get(&entry(2)).unwrap(), None);
        }
        assert_eq!(counting_rows.lookups.get(), 2);
    }
}
