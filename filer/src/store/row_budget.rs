//! Bounds the work of a query that runs on an async thread although it may be large.

use std::cell::Cell;
use std::ops::Range;

use hay_common::limits::KIB;
use hay_namespace::rows::{DecisionKey, Order, Rows, RowsError, Visit};
use hay_namespace::schema::keys::Key;

use crate::limits::INLINE_ROWS_MAX;

/// Fails with [`RowsError::NotCached`] after [`INLINE_ROWS_MAX`] rows. Each KiB of a value counts as a further row.
pub(super) struct BudgetedRows<'r> {
    rows: &'r dyn Rows,
    spent: Cell<usize>,
    has_failed: Cell<bool>,
}

impl<'r> BudgetedRows<'r> {
    pub fn new(rows: &'r dyn Rows) -> Self {
        Self { rows, spent: Cell::new(0), has_failed: Cell::new(false) }
    }

    /// Whether a read failed. The query's result must then be discarded, even if the query continued.
    pub fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    fn spend(&self, value_bytes: usize) -> Result<(), RowsError> {
        self.spent.set(self.spent.get() + 1 + value_bytes / KIB);
        if self.spent.get() > INLINE_ROWS_MAX { Err(RowsError::NotCached) } else { Ok(()) }
    }
}

impl Rows for BudgetedRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let charge = |value: Option<Vec<u8>>| self.spend(value.as_ref().map_or(0, Vec::len)).map(|()| value);
        self.rows.get(key).and_then(charge).inspect_err(|_| self.has_failed.set(true))
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        // The seek counts too, because a query may scan many empty ranges.
        let walked = self.spend(0).and_then(|()| {
            self.rows.walk(range, order, &mut |key, value| {
                self.spend(value.len())?;
                visit(key, value)
            })
        });
        walked.inspect_err(|_| self.has_failed.set(true))
    }

    fn cached_decision(&self, decision_key: &DecisionKey) -> Option<bool> {
        self.rows.cached_decision(decision_key)
    }

    fn cache_decision(&self, decision_key: DecisionKey, is_allowed: bool) {
        if !self.has_failed() {
            self.rows.cache_decision(decision_key, is_allowed);
        }
    }
}
