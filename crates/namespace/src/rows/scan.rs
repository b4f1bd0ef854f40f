//! Scans that pause when a page's work budget is spent.

use std::cell::Cell;
use std::ops::Range;

use hay_common::limits::KIB;

use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys::Key;

/// The work that a page may still do, in units of one small scanned row.
pub(crate) struct Budget(Cell<usize>);

/// The result of [`Budget::find`].
pub(crate) enum Scan<T> {
    /// The first selected row, with its key.
    Found(Key, T),
    /// The budget is spent. The scan resumes at this key.
    Paused(Key),
    End,
}

impl Budget {
    pub fn new(cost_max: usize) -> Self {
        Self(Cell::new(cost_max))
    }

    pub fn charge(&self, cost: usize) {
        self.0.set(self.0.get().saturating_sub(cost));
    }

    pub fn is_spent(&self) -> bool {
        self.0.get() == 0
    }

    /// Finds the first row of `range`, at or after `from`, for which `select` returns a value. It reads at
    /// least one row, so that every page makes progress.
    pub fn find<T>(
        &self,
        rows: &dyn Rows,
        range: Range<Key>,
        from: Key,
        select: impl Fn(&[u8], &[u8]) -> Result<Option<T>, RowsError>,
    ) -> Result<Scan<T>, RowsError> {
        let (range, mut result) = (range.start.max(from)..range.end, Scan::End);
        if range.is_empty() {
            return Ok(result);
        }
        rows.walk(&range, Order::Forward, &mut |key, value| {
            self.charge(1 + value.len() / KIB);
            result = match select(key, value)? {
                Some(selected) => Scan::Found(key.to_vec(), selected),
                None if self.is_spent() => Scan::Paused(successor(key)),
                None => return Ok(Walk::Continue),
            };
            Ok(Walk::Stop)
        })?;
        Ok(result)
    }
}

/// The first key after `key`.
pub(crate) fn successor(key: &[u8]) -> Key {
    [key, &[0]].concat()
}
