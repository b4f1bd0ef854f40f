//! Tests that views of the rows pass prefetch hints on to the engine.
//!
//! Driver methods take the number of the acting tenant, or its token, first.

use std::cell::RefCell;
use std::ops::Range;

use super::*;
use crate::rows::{ClockedRows, Order, Rows, RowsError, TreeView, Visit};
use crate::schema::keys::Key;

/// Records the keys of prefetch hints.
struct HintRecorder<'r>(&'r MemoryRows, RefCell<Vec<Key>>);

impl Rows for HintRecorder<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Rows::get(self.0, key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.0.walk(range, order, visit)
    }

    fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.1.borrow_mut().extend(keys);
        Ok(())
    }
}

#[test]
fn prefetch_hints_use_stored_keys() {
    let mut rows = MemoryRows::new();
    let mut driver = crate::model::multi_tenant::MultiTenant::open(&mut rows, 1);
    for path in ["old/a", "old/b", "old/c"] {
        driver.put(1, path, NewContent::Empty);
    }
    let rename = Rename {
        from: "old/".to_owned(),
        to: "new/".to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size: 1,
        idempotency: None,
    };
    driver.act(1, Action::Rename(rename)).unwrap();
    let tenant = crate::model::multi_tenant::tenant_id(1);
    let key = |path: &str| keys::entry(tenant, path.as_bytes());
    let engine = HintRecorder(&rows, RefCell::default());
    let clocked_rows = ClockedRows { rows: &engine, clock_ms: 0 };
    TreeView::new(&clocked_rows, tenant)
        .unwrap()
        .prefetch(vec![key("new/c"), key("old/a"), key("other")])
        .unwrap();
    assert_eq!(engine.1.into_inner(), [key("old/c"), key("other")]);
}
