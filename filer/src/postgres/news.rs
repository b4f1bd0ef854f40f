//! Polls the database for other filers' changes, once for all waiting clients.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;

use deadpool_postgres::ClientWrapper;
use futures::TryStreamExt;
use futures::future::try_join_all;
use hay_namespace::schema::keys::Key;

use super::Postgres;
use super::bulk::left;
use super::connect::Lent;
use super::failure::Failed;
use super::tables::{Table, table_of};
use super::value::Value;
use crate::limits::POSTGRES_STATEMENT_TIMEOUT;

impl Postgres {
    /// Reads all watched rows, with one query per table regardless of the number of waiters. If that fails,
    /// all waiters are woken and get the error from their own reads.
    pub(crate) async fn look_for_news(&self) {
        let keys = self.awaited.keys();
        if keys.is_empty() {
            return;
        }
        let looked = tokio::time::timeout(POSTGRES_STATEMENT_TIMEOUT, self.tell_of(&keys)).await;
        let looked = looked.unwrap_or_else(|_| Err(Failed::Gone("it does not answer in time".to_owned())));
        if let Err(failed) = looked {
            tracing::debug!(failure = %failed.into_failure(), "nobody knows whether something has changed");
            self.awaited.ring_all();
        }
    }

    async fn tell_of(&self, keys: &[Key]) -> Result<(), Failed> {
        if self.is_left.load(Ordering::Relaxed) {
            return Err(Failed::Refused(left()));
        }
        let mut lent = Lent::default();
        let found = rows(lent.take_from(&self.pool).await?, keys).await?;
        lent.give_back();
        self.awaited.tell(keys.iter().map(|key| (key, found.get(key).map(Vec::as_slice))));
        Ok(())
    }
}

/// Returns the rows that exist for `keys`.
async fn rows(link: &ClientWrapper, keys: &[Key]) -> Result<HashMap<Key, Vec<u8>>, Failed> {
    let mut wanted: BTreeMap<&str, (&Table, Vec<Value>)> = BTreeMap::new();
    for key in keys {
        let Some(family) = key.first() else { continue };
        let table = table_of(*family);
        let (place, _) = table.place(key);
        wanted.entry(table.name).or_insert_with(|| (table, Vec::new())).1.extend(place);
    }
    let asked = wanted.values().map(async |(table, places)| {
        let prepared = link.prepare_cached(&table.some()).await?;
        let found: Vec<_> = link.query_raw(&prepared, [places]).await?.try_collect().await?;
        Ok::<_, Failed>((table, found))
    });
    let mut rows = HashMap::new();
    for (table, found) in try_join_all(asked).await? {
        for row in &found {
            let (key, value) = table.read(row)?;
            rows.insert(key, value);
        }
    }
    Ok(rows)
}
