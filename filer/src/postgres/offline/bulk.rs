//! Bulk import into an unused database, and bulk export from one whose filers have stopped. Each is a single
//! transaction, unless its caller commits in batches.

use std::collections::BTreeMap;

use deadpool_postgres::ClientWrapper;
use hay_common::ids::ClusterId;
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::schema::keys::{self, Key};
use tokio::runtime::Handle;
use uuid::Uuid;

use crate::postgres::access::changes::writes;
use crate::postgres::access::fence::DatabaseState;
use crate::postgres::access::history::{BEGIN_GENERATION, Loss, LostPeriod, last_commit_ms};
use crate::postgres::access::locks::LockMode;
use crate::postgres::access::rows::{Purpose, ReadCache, TransactionRows};
use crate::postgres::commands::transaction::write;
use crate::postgres::connect::Address;
use crate::postgres::error::OpenError;
use crate::postgres::failure::TransactionError;
use crate::postgres::migrations::ActiveLocation;
use crate::postgres::migrations::older::{FIND_RUNNING_FILER, refuse_running_filer};
use crate::postgres::sql::statements::engine_error;
use crate::postgres::sql::tables;
use crate::postgres::{migrations, shared_content};

const IS_EMPTY: &str = "SELECT NOT EXISTS (SELECT 1 FROM metadata) AND NOT EXISTS (SELECT 1 FROM tenants)";

/// Marks the database inactive; `inactive_since` is when the metadata was moved out. A retry keeps the move id.
const DEACTIVATE: &str = "UPDATE cluster SET inactive_since = now(), \
         move_id = CASE WHEN inactive_since IS NULL THEN gen_random_uuid() ELSE move_id END RETURNING move_id";
const DEACTIVATE_AS: &str = "UPDATE cluster SET inactive_since = now(), move_id = $1";
const ACTIVATE: &str = "UPDATE cluster SET inactive_since = NULL, move_id = NULL";

/// An exclusive transaction over all rows.
pub(crate) struct Bulk {
    connection: ClientWrapper,
    runtime: Handle,
    state: DatabaseState,
    loss: Option<Loss>,
}

impl Bulk {
    /// Starts the transaction. Fails if a filer is using the database, or if it has lost commits, which a move would
    /// hide.
    pub async fn begin(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let bulk = Self::begin_restore(database, cluster).await?;
        match bulk.loss {
            Some(loss) => Err(OpenError::LostCommits(loss.to_string())),
            None => Ok(bulk),
        }
    }

    /// Like [`Bulk::begin`], but accepts a database that has lost commits. Its filers may then be running, because
    /// they are waiting for this.
    pub async fn begin_restore(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let connection = database.connect().await?;
        refuse_running_filer(&connection).await?;
        // The lock excludes all other writers until the connection closes. Commits must be synchronous,
        // because the filer's directory is deactivated after them.
        connection
            .batch_execute(&format!("SET synchronous_commit = on; {}", LockMode::Exclusive.lock()))
            .await?;
        let is_citus = migrations::is_citus(&connection).await?;
        let location = migrations::migrate_and_claim(&connection, cluster, is_citus).await?;
        let loss = Loss::recorded(&connection).await?;
        if loss.is_none()
            && let Some(filer) = connection.query_opt(FIND_RUNNING_FILER, &[]).await?
        {
            return Err(OpenError::InUse(filer.try_get(0)?));
        }
        let is_empty: bool = connection.query_one(IS_EMPTY, &[]).await?.try_get(0)?;
        let state = match location {
            ActiveLocation::Directory(move_id) => DatabaseState::Inactive(move_id),
            ActiveLocation::Database if is_empty => DatabaseState::Empty,
            ActiveLocation::Database => DatabaseState::Active,
        };
        connection.batch_execute("BEGIN").await?;
        Ok(Self { connection, runtime: Handle::current(), state, loss })
    }

    /// As of the commit, makes the filers accept the database as it is. Returns the period that it lacks, which ends
    /// at `now_ms` unless a filer has recorded the loss.
    pub async fn accept_loss(&self, now_ms: u64) -> Result<LostPeriod, OpenError> {
        self.connection.batch_execute(BEGIN_GENERATION).await?;
        Ok(match self.loss {
            Some(loss) => loss.period,
            None => {
                LostPeriod { after_ms: last_commit_ms(&self.connection, now_ms).await?, before_ms: now_ms }
            }
        })
    }

    /// Returns the state of a database that has metadata, without stopping its filers.
    pub async fn peek(database: &Address, cluster: ClusterId) -> Result<DatabaseState, OpenError> {
        Ok(match migrations::claim(&*database.connect().await?, cluster).await? {
            ActiveLocation::Directory(move_id) => DatabaseState::Inactive(move_id),
            ActiveLocation::Database => DatabaseState::Active,
        })
    }

    /// Returns the state of the database when the transaction began.
    pub fn state(&self) -> DatabaseState {
        self.state
    }

    /// Deletes all rows and drops the shared-content index, which would be stale.
    pub async fn clear(&self) -> Result<(), OpenError> {
        let names: Vec<&str> = tables::names().collect();
        let clear = format!("TRUNCATE {}; DROP TABLE IF EXISTS {}", names.join(", "), shared_content::TABLES);
        Ok(self.connection.batch_execute(&clear).await?)
    }

    /// Writes rows, blocking the thread. An error aborts the transaction.
    pub fn write(&self, rows: BTreeMap<Key, Option<Vec<u8>>>) -> Result<(), RowsError> {
        // Counters are written as a difference.
        if rows.contains_key(&keys::counters()) {
            self.runtime
                .block_on(self.connection.batch_execute("DELETE FROM counters"))
                .map_err(engine_error)?;
        }
        // Replies that are stored for deduplicating retries get the log time 0, because theirs is unknown.
        let writes = writes(&rows, &ReadCache::new(), LockMode::Exclusive, 0, 0)?;
        let written = self.runtime.block_on(write(&self.connection, &writes));
        written.map_err(|failed: TransactionError| RowsError::Engine(failed.into_failure().message.into()))
    }

    /// Returns a view of the current rows. Its reads block the thread.
    pub fn rows(&self) -> impl Rows + '_ {
        TransactionRows::in_transaction(&self.connection, &self.runtime, Purpose::Exclusive, ReadCache::new())
    }

    /// Marks the database inactive as of the commit, and returns the move id.
    pub async fn deactivate(&self) -> Result<Uuid, OpenError> {
        Ok(self.connection.query_one(DEACTIVATE, &[]).await?.try_get(0)?)
    }

    /// Like [`Bulk::deactivate`], with a given move id.
    pub async fn deactivate_as(&self, move_id: Uuid) -> Result<(), OpenError> {
        Ok(self.connection.execute(DEACTIVATE_AS, &[&move_id]).await.map(drop)?)
    }

    /// Commits one batch of a move into an inactive database.
    pub async fn commit_and_begin(&self) -> Result<(), OpenError> {
        Ok(self.connection.batch_execute("COMMIT; BEGIN").await?)
    }

    /// Commits the transaction. The exclusive lock is held until this value is dropped.
    ///
    /// # Errors
    /// After an error, the transaction may or may not have committed.
    pub async fn commit(&self) -> Result<(), OpenError> {
        Ok(self.connection.batch_execute("COMMIT").await?)
    }

    /// Durably marks the database active. Call this after [`Bulk::commit`].
    ///
    /// # Errors
    /// After an error, the database may or may not be active.
    pub async fn activate(&self) -> Result<(), OpenError> {
        Ok(self.connection.batch_execute(&format!("{ACTIVATE}; {BEGIN_GENERATION}")).await?)
    }
}
