//! Bulk import into an unused database, and bulk export from one whose filers have stopped. Each is a single
//! transaction, so it is atomic.

use std::collections::BTreeMap;

use deadpool_postgres::ClientWrapper;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ClusterId;
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::schema::keys::Key;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::migrations::Place;
use super::rows::{Known, Moment, Purpose};
use super::tables;
use super::transaction::write;
use super::turn::Turn;
use super::{Address, Failed, OpenError, migrations, shared};

/// Finds a filer that has reported within the last 15 seconds.
const AT_WORK: &str =
    "SELECT address FROM filers WHERE seen_at > clock_timestamp() - interval '15 seconds' LIMIT 1";
const IS_EMPTY: &str = "SELECT NOT EXISTS (SELECT 1 FROM metadata) AND NOT EXISTS (SELECT 1 FROM tenants)";

/// Returns a row while the database is active. A filer that was unresponsive during an export, or started
/// during it, finds out only through this check.
pub(super) const IS_HERE: &str = "SELECT 1 FROM cluster WHERE left_at IS NULL";

/// The error for a filer that still uses a database whose metadata was exported.
pub(super) fn left() -> Failure {
    let text = "the metadata is not in this filer's database any more: it was brought into the files of another filer";
    Failure::new(ErrorCode::Unavailable, text)
}

/// Marks the database inactive. The move id stays the same when a move is retried.
const LEAVE: &str = "UPDATE cluster SET left_at = now(), \
         move_id = CASE WHEN left_at IS NULL THEN gen_random_uuid() ELSE move_id END RETURNING move_id";
const COME_BACK: &str = "UPDATE cluster SET left_at = NULL, move_id = NULL";

/// The state of the metadata in a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holds {
    /// The database is empty.
    Nothing,
    /// The database holds the active metadata.
    All,
    /// The database holds an inactive copy, left by an export or an unfinished import. The active metadata is
    /// in a filer's directory. Contains the move id.
    Old(Option<Uuid>),
}

/// An exclusive transaction over all rows.
pub(crate) struct Bulk {
    link: ClientWrapper,
    runtime: Handle,
    holds: Holds,
}

impl Bulk {
    /// Starts the transaction. Fails if a filer is using the database.
    pub async fn begin(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let link = database.connect().await?;
        // The lock excludes all other writers until the connection closes. Commits must be synchronous,
        // because the filer's directory is deactivated after them.
        link.batch_execute(&format!("SET synchronous_commit = on; {}", Turn::Alone.lock())).await?;
        let is_distributed = migrations::is_distributed(&link).await?;
        let place = migrations::find(&link, cluster, is_distributed).await?;
        if let Some(filer) = link.query_opt(AT_WORK, &[]).await? {
            return Err(OpenError::InUse(filer.try_get(0)?));
        }
        let is_empty: bool = link.query_one(IS_EMPTY, &[]).await?.try_get(0)?;
        let holds = match place {
            Place::Left(by) => Holds::Old(by),
            Place::Here if is_empty => Holds::Nothing,
            Place::Here => Holds::All,
        };
        link.batch_execute("BEGIN").await?;
        Ok(Self { link, runtime: Handle::current(), holds })
    }

    /// Returns the state of the database when the transaction began.
    pub fn holds(&self) -> Holds {
        self.holds
    }

    /// Deletes all rows and drops the shared-content index, which would be stale.
    pub async fn clear(&self) -> Result<(), OpenError> {
        let names: Vec<&str> = tables::names().collect();
        let clear = format!("TRUNCATE {}; DROP TABLE IF EXISTS {}", names.join(", "), shared::TABLES);
        Ok(self.link.batch_execute(&clear).await?)
    }

    /// Writes rows, blocking the thread. An error aborts the transaction.
    pub fn write(&self, rows: BTreeMap<Key, Option<Vec<u8>>>) -> Result<(), RowsError> {
        // The time of imported stored replies is unknown, so it is written as 0.
        let written = self.runtime.block_on(write(&self.link, &rows, &Known::new(), (Turn::Alone, 0)));
        written.map_err(|failed: Failed| RowsError::Engine(failed.into_failure().message.into()))
    }

    /// Returns a view of the current rows. Its reads block the thread.
    pub fn rows(&self) -> impl Rows + '_ {
        Moment::begun(&self.link, &self.runtime, Purpose::Alone, Known::new())
    }

    /// Marks the database inactive as of the commit, and returns the move id.
    pub async fn leave(&self) -> Result<Uuid, OpenError> {
        Ok(self.link.query_one(LEAVE, &[]).await?.try_get(0)?)
    }

    /// Commits the transaction. The exclusive lock is held until this value is dropped.
    ///
    /// # Errors
    /// After an error, the transaction may or may not have committed.
    pub async fn commit(&self) -> Result<(), OpenError> {
        Ok(self.link.batch_execute("COMMIT").await?)
    }

    /// Durably marks the database active. Call this after [`Bulk::commit`].
    ///
    /// # Errors
    /// After an error, the database may or may not be active.
    pub async fn come_back(&self) -> Result<(), OpenError> {
        Ok(self.link.batch_execute(COME_BACK).await?)
    }
}
