//! Polls the database for other filers' changes, once for all waiting clients.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;

use deadpool_postgres::ClientWrapper;
use futures::TryStreamExt;
use futures::future::try_join_all;
use hay_namespace::schema::keys::Key;

use super::Postgres;
use super::connect::PooledConnection;
use super::failure::TransactionError;
use super::fence::inactive_error;
use super::tables::{Table, table_of};
use super::value::Value;
use crate::limits::POSTGRES_STATEMENT_TIMEOUT;

impl Postgres {
    /// Reads all watched rows, with one query per table regardless of the number of waiters. If that fails,
    /// all waiters are woken and get the error from their own reads.
    pub(crate) async fn poll_watched_rows(&self) {
        let keys = self.watches.keys();
        if keys.is_empty() {
            return;
        }
        let result = tokio::time::timeout(POSTGRES_STATEMENT_TIMEOUT, self.report_rows(&keys)).await;
        let result =
            result.unwrap_or_else(|_| Err(TransactionError::Disconnected("the query timed out".to_owned())));
        if let Err(failed) = result {
            tracing::debug!(failure = %failed.into_failure(), "cannot poll for changes; waking all watchers");
            self.watches.wake_all();
        }
    }

    async fn report_rows(&self, keys: &[Key]) -> Result<(), TransactionError> {
        if self.is_inactive.load(Ordering::Relaxed) {
            return Err(TransactionError::Fatal(inactive_error()));
        }
        let mut pooled = PooledConnection::default();
        let found = rows(pooled.acquire(&self.pool).await?, keys).await?;
        pooled.release();
        self.watches.report(keys.iter().map(|key| (key, found.get(key).map(Vec::as_slice))));
        Ok(())
    }
}

/// Returns the rows that exist for `keys`.
async fn rows(connection: &ClientWrapper, keys: &[Key]) -> Result<HashMap<Key, Vec<u8>>, TransactionError> {
    let mut by_table: BTreeMap<&str, (&Table, Vec<Value>)> = BTreeMap::new();
    for key in keys {
        let Some(family) = key.first() else { continue };
        let table = table_of(*family);
        let (key_values, _) = table.split_key(key);
        by_table.entry(table.name).or_insert_with(|| (table, Vec::new())).1.extend(key_values);
    }
    let queries = by_table.values().map(async |(table, values)| {
        let prepared = connection.prepare_cached(&table.select_many()).await?;
        let found: Vec<_> = connection.query_raw(&prepared, [values]).await?.try_collect().await?;
        Ok::<_, TransactionError>((table, found))
    });
    let mut rows = HashMap::new();
    for (table, found) in try_join_all(queries).await? {
        for row in &found {
            let (key, value) = table.read(row)?;
            rows.insert(key, value);
        }
    }
    Ok(rows)
}
