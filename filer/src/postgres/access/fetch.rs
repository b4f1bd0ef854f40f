//! Reads rows of several tables by key in one statement, and thus from one snapshot.

use std::collections::{BTreeMap, BTreeSet};

use hay_namespace::rows::RowsError;
use hay_namespace::schema::keys::Key;
use tokio_postgres::Row as SqlRow;

use super::rows::ReadCache;
use crate::postgres::sql::statements::{Statement, engine_error};
use crate::postgres::sql::tables::{Table, table_of};

/// The keys to read, grouped by table.
pub(crate) struct Fetch(Vec<(&'static Table, Vec<Key>)>);

impl Fetch {
    /// `keys` must not include the counters, which are not stored as one row.
    pub fn new(keys: BTreeSet<Key>) -> Self {
        let mut by_table: BTreeMap<&str, (&Table, Vec<Key>)> = BTreeMap::new();
        for key in keys {
            let table = table_of(key.first().copied().unwrap_or_default());
            by_table.entry(table.name).or_insert_with(|| (table, Vec::new())).1.push(key);
        }
        Self(by_table.into_values().collect())
    }

    /// Returns the statement, or `None` if there are no keys. Its text does not depend on the number of keys.
    pub fn statement(&self) -> Option<Statement> {
        let mut statement = Statement::default();
        let selects = self.0.iter().enumerate();
        let selects: Vec<_> =
            selects.map(|(tag, (table, keys))| table.select_keys(tag, keys, &mut statement)).collect();
        statement.sql = selects.join(" UNION ALL ");
        (!selects.is_empty()).then_some(statement)
    }

    /// Decodes the statement's result. It has an entry for every key.
    pub fn decode(self, found: &[SqlRow]) -> Result<ReadCache, RowsError> {
        let mut values = BTreeMap::new();
        for row in found {
            let tag: i32 = row.try_get(0).map_err(engine_error)?;
            let position: i64 = row.try_get(1).map_err(engine_error)?;
            if let Some((table, _)) = self.0.get(tag.unsigned_abs() as usize) {
                values.insert((tag, position), table.read_value(row, 2)?);
            }
        }
        let mut cache = ReadCache::new();
        for (tag, (_, keys)) in (0..).zip(self.0) {
            cache.extend((1..).zip(keys).map(|(position, key)| (key, values.remove(&(tag, position)))));
        }
        Ok(cache)
    }
}
