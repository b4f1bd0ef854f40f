//! A per-query cache of entry rows. The permission check for a file reads the same entries as the query
//! itself.

use std::cell::RefCell;
use std::ops::Range;

use super::permissions::Sight;
use super::rows::{Order, Rows, RowsError, Visit};
use crate::schema::keys::{Family, Key};
use crate::schema::often::Often;

/// A view of the rows that caches the few entries looked up through it.
pub(super) struct Seen<'r> {
    rows: &'r dyn Rows,
    entries: RefCell<Vec<(Key, Option<Vec<u8>>)>>,
}

impl<'r> Seen<'r> {
    /// Wraps one snapshot.
    pub fn of(rows: &'r dyn Rows) -> Self {
        Self { rows, entries: RefCell::default() }
    }
}

impl Rows for Seen<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if key.first() != Some(&(Family::Entry as u8)) {
            return self.rows.get(key);
        }
        if let Some((_, value)) = self.entries.borrow().iter().find(|(seen, _)| seen == key) {
            return Ok(value.clone());
        }
        let value = self.rows.get(key)?;
        self.entries.borrow_mut().push((key.to_vec(), value.clone()));
        Ok(value)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.rows.walk(range, order, visit)
    }

    fn look_ahead(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.rows.look_ahead(keys)
    }

    fn often(&self, key: &[u8]) -> Option<Often> {
        self.rows.often(key)
    }

    fn note(&self, key: &[u8], row: Often) {
        self.rows.note(key, row);
    }

    fn sees(&self, sight: &Sight) -> Option<bool> {
        self.rows.sees(sight)
    }

    fn note_sight(&self, sight: Sight, sees: bool) {
        self.rows.note_sight(sight, sees);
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
    struct Counted {
        rows: MemoryRows,
        looks: Cell<u32>,
    }

    impl Rows for Counted {
        fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
            self.looks.set(self.looks.get() + 1);
            Rows::get(&self.rows, key)
        }

        fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
            self.rows.walk(range, order, visit)
        }
    }

    #[test]
    fn an_entry_is_looked_up_once_whether_it_is_there_or_not() {
        let entry = |n| vec![Family::Entry as u8, n];
        let rows: MemoryRows = [(entry(1), vec![7])].into_iter().collect();
        let counted = Counted { rows, looks: Cell::new(0) };
        let seen = Seen::of(&counted);
        for _ in 0..3 {
            assert_eq!(seen.get(&entry(1)).unwrap(), Some(vec![7]));
            assert_eq!(seen.get(&entry(2)).unwrap(), None);
        }
        assert_eq!(counted.looks.get(), 2);
    }
}
