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
        mut select: impl FnMut(&[u8], &[u8]) -> Result<Option<T>, RowsError>,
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

/// Visits the rows of ascending `ranges` from the key `start` on, until `cost_max` is spent. Returns the key at which
/// to resume, or `None` at the end.
pub(crate) fn ranges(
    rows: &dyn Rows,
    ranges: impl IntoIterator<Item = Range<Key>>,
    start: &Key,
    cost_max: usize,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), RowsError>,
) -> Result<Option<Key>, RowsError> {
    let budget = Budget::new(cost_max);
    for range in ranges {
        let select_none = |key: &[u8], value: &[u8]| visit(key, value).map(|()| None::<()>);
        if let Scan::Paused(next) = budget.find(rows, range, start.clone(), select_none)? {
            return Ok(Some(next));
        }
    }
    Ok(None)
}

/// The first key after `key`.
pub(crate) fn successor(key: &[u8]) -> Key {
    [key, &[0]].concat()
}
