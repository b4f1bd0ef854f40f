//! Metadata in one key-value table of a distributed SQL database (docs/design/partitioning.md).
//!
//! The database splits and replicates the rows, and serializable transactions order the commands. There are no
//! advisory locks, and no row that all writers update. Connections, queues, lookups and their predictions are
//! those of the PostgreSQL mode.

pub(super) mod check;
mod commands;
mod control;
mod layout;
mod leases;
pub(super) mod offline;
pub(super) mod open;
mod snapshot;
pub(super) mod sql;

use std::collections::BTreeSet;
use std::sync::Arc;

use deadpool_postgres::ClientWrapper;
use hay_common::clock::SharedClock;
use hay_common::random::SharedRandom;
use hay_namespace::rows::{MemoryRows, Rows};
use hay_namespace::schema::keys::Key;
use parking_lot::Mutex;
use tokio::runtime::Handle;

pub(super) use self::commands::Commands;
use self::layout::{Layout, stored_key};
use self::snapshot::Snapshot;
use self::sql::Table;
use super::access::rows::{ReadCache, acquire_blocking};
use super::connect::{Object, Pool, with_connection};
use super::failure::TransactionError;
use crate::limits::DISTRIBUTED_QUERY_RESTARTS_MAX;

/// Blocks a transaction at a chosen point, so that a database check can run another meanwhile.
type Pause = Box<dyn FnOnce() + Send>;

/// One filer's access to the table.
pub(super) struct Distributed {
    table: Table,
    pool: Pool,
    runtime: Handle,
    clock: SharedClock,
    random: SharedRandom,
    filer_id: i64,
    /// The numbers of the writer rows that transactions are using.
    busy_writers: Mutex<BTreeSet<u16>>,
    pub jobs: leases::SharedJobs,
    /// Runs once, between the reads and the commit of the next command.
    pause_before_commit: Mutex<Option<Pause>>,
}

impl Distributed {
    pub fn new(pool: Pool, filer_id: i64, clock: SharedClock, random: SharedRandom) -> Arc<Self> {
        Self::on_table(Table::named(sql::TABLE), pool, filer_id, clock, random)
    }

    fn on_table(
        table: Table,
        pool: Pool,
        filer_id: i64,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Arc<Self> {
        Arc::new(Self {
            table,
            pool,
            runtime: Handle::current(),
            clock,
            random,
            filer_id,
            busy_writers: Mutex::default(),
            jobs: leases::SharedJobs::default(),
            pause_before_commit: Mutex::default(),
        })
    }

    /// Runs `work` on a thread that may block. It continues if the caller is cancelled.
    pub async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, TransactionError> {
        let this = self.clone();
        Ok(hay_blocking::on_thread(move || work(&this)).await?)
    }

    fn replica(&self) -> u8 {
        self.filer_id.rem_euclid(control::REPLICAS.into()) as u8
    }

    /// Runs `work` in a transaction, which is rolled back unless `work` commits it.
    fn transact<T>(
        &self,
        begin: String,
        work: impl FnOnce(&Snapshot<'_>) -> Result<T, TransactionError>,
    ) -> Result<T, TransactionError> {
        let is_query = begin == sql::BEGIN_QUERY;
        let connection = acquire_blocking(&self.pool, &self.runtime)?;
        let (connection, (result, is_open)) = with_connection(connection, |connection| {
            let snapshot = Snapshot::new(connection, &self.runtime, &self.table, begin);
            let result = work(&snapshot);
            (snapshot.check().and(result), snapshot.is_open())
        });
        if matches!(result, Err(TransactionError::Disconnected(_))) {
            drop(Object::take(connection));
        } else if is_open {
            let end = if is_query && result.is_ok() { sql::END_QUERY } else { sql::ROLLBACK };
            self.runtime.spawn(async move {
                if connection.batch_execute(end).await.is_err() {
                    drop(Object::take(connection));
                }
            });
        }
        result
    }

    /// Runs `query` on one snapshot of the stored rows. It may run several times.
    fn read<T>(&self, query: &dyn Fn(&dyn Rows) -> T) -> Result<T, TransactionError> {
        let mut restarts = 0..DISTRIBUTED_QUERY_RESTARTS_MAX;
        loop {
            let result = self.transact(sql::BEGIN_QUERY.to_owned(), |snapshot| {
                loop {
                    let outcome = query(snapshot);
                    match snapshot.check() {
                        Err(TransactionError::Conflict(reason))
                            if reason.contains(sql::RESTART_REQUEST) && restarts.next().is_some() =>
                        {
                            snapshot.restart_query()
                        }
                        checked => return checked.map(|()| outcome),
                    }
                }
            });
            if !matches!(result, Err(TransactionError::Conflict(_))) || restarts.next().is_none() {
                return result;
            }
        }
    }

    /// Runs `query` on one snapshot of the state machine's rows. Blocks the thread.
    pub fn query<T>(&self, query: &dyn Fn(&dyn Rows) -> T) -> Result<T, TransactionError> {
        self.read(&|stored| query(&Layout::for_query(stored, self.replica())))
    }

    /// Reads rows in one statement. `keys` must not include the counters, and must include a reply's key with
    /// that of its session.
    pub async fn fetch(
        &self,
        connection: &ClientWrapper,
        keys: &BTreeSet<Key>,
    ) -> Result<ReadCache, TransactionError> {
        let stored: Vec<Key> = keys.iter().map(|key| stored_key(key, self.replica())).collect();
        snapshot::count_round_trip();
        let found = connection.query(&connection.prepare_cached(&self.table.get).await?, &[&stored]).await?;
        let found = MemoryRows::from_iter(snapshot::decode(&found)?);
        let rows = Layout::for_query(&found, self.replica());
        keys.iter().map(|key| Ok((key.clone(), rows.get(key)?))).collect()
    }
}
