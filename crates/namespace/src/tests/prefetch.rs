//! Tests that views of the rows pass prefetch hints on to the engine.

use std::cell::RefCell;
use std::ops::Range;

use super::*;
use crate::moves::Tree;
use crate::rows::{At, Order, Rows, RowsError, Visit};
use crate::schema::keys::Key;

/// Records the keys of prefetch hints.
struct Hinted<'r>(&'r MemoryRows, RefCell<Vec<Key>>);

impl Rows for Hinted<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Rows::get(self.0, key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.0.walk(range, order, visit)
    }

    fn look_ahead(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.1.borrow_mut().extend(keys);
        Ok(())
    }
}

#[test]
fn hints_reach_the_engine_under_the_stored_keys() {
    let mut rows = MemoryRows::new();
    let mut market = crate::model::market::Market::open(&mut rows, 1);
    for path in ["old/a", "old/b", "old/c"] {
        market.put(1, path, NewContent::Empty);
    }
    let rename = Rename {
        from: "old/".to_owned(),
        to: "new/".to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        at_once: 1,
        idempotency: None,
    };
    market.act(1, Action::Rename(rename)).unwrap();
    let tenant = crate::model::market::of(1);
    let key = |path: &str| keys::entry(tenant, path.as_bytes());
    let engine = Hinted(&rows, RefCell::default());
    let at = At { rows: &engine, clock_ms: 0 };
    Tree::of(&at, tenant).unwrap().look_ahead(vec![key("new/c"), key("old/a"), key("other")]).unwrap();
    assert_eq!(engine.1.into_inner(), [key("old/c"), key("other")]);
}
