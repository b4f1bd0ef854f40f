//! The optional index of which tenants have been given access to each content (docs/design/postgresql.md).
//!
//! An operator enables it in four steps: `deploy` creates the tables, `fill` indexes the existing files,
//! `write` makes filers maintain the index, and `read` makes queries use it.
//!
//! Each step is a separate, repeatable command. Filers keep running meanwhile and need no restart.

pub(crate) mod background;
pub(super) mod files;
mod jobs;
mod scan;
pub(super) mod write_path;

use std::sync::Arc;

use deadpool_postgres::ClientWrapper;
use hay_common::clock::SystemClock;
use hay_common::ids::{ClusterId, TenantId};
use hay_common::random::SeededRandom;
use hay_namespace::rows::RowsError;
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{LogTimeRow, Row};
use tokio::runtime::Handle;

use self::jobs::{Worker, queue_backfill};
use self::write_path::IS_DEPLOYED;
use super::bulk::DatabaseState;
use super::connect::Address;
use super::distributed::offline::OfflineTable;
use super::error::OpenError;
use super::failure::TransactionError;
use super::locks::Isolation;
use super::migrations;
use super::rows::{Purpose, ReadCache, TransactionRows, run_statement};
use super::statements::Statement;
use super::value::Value;
use crate::limits::{SHARED_INDEX_LOCK_TIMEOUT, SHARED_INDEX_PAGE_FILES};

/// The first state-machine version whose filers all maintain the index. Older filers miss changes and write
/// rows for merged copies, so the index is rebuilt when this version becomes active.
const MAINTAINED_SINCE: u8 = 6;

/// All tables of the index.
pub(super) const TABLES: &str = "shared_content_index, shared_content_files, shared_content_shares, shared_content_jobs, shared_content_steps";

/// Lists a tenant's shared contents from the index. The rows are first found by tenant, through the GIN index
/// and the owner index, and sorted afterwards.
pub(super) const LIST_FROM_INDEX: &str = "WITH found AS MATERIALIZED ( \
         SELECT content_hash, cardinality(shared_with_tenants)::bigint AS others FROM shared_content_index \
         WHERE shared_with_tenants @> ARRAY[$1]::uuid[] \
         UNION ALL SELECT content_hash, cardinality(shared_with_tenants)::bigint FROM shared_content_index \
         WHERE owner_tenant_id = $1) \
     SELECT content_hash, max(others) FROM found WHERE content_hash > $2 \
     GROUP BY content_hash ORDER BY content_hash LIMIT $3";
const IS_BACKFILLING: &str = "SELECT 1 FROM shared_content_jobs WHERE is_backfill LIMIT 1";

/// The completed steps of enabling the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Steps {
    /// The index exists.
    pub deployed: bool,
    /// The index covers the existing files.
    pub filled: bool,
    /// Filers keep the index up to date.
    pub written: bool,
    /// Queries use the index.
    pub read: bool,
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// A database error.
    #[error(transparent)]
    Database(#[from] OpenError),
    /// An earlier step has not been completed.
    #[error("{0} first")]
    OutOfOrder(&'static str),
}

impl From<tokio_postgres::Error> for StepError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error.into())
    }
}

impl From<TransactionError> for StepError {
    fn from(failed: TransactionError) -> Self {
        Self::Database(OpenError::Database(failed.into_failure().message))
    }
}

/// Returns whether `sql` finds a row.
async fn returns_rows(connection: &ClientWrapper, sql: &str) -> Result<bool, tokio_postgres::Error> {
    Ok(!run_statement(connection, &Statement { sql: sql.to_owned(), values: Vec::new() }).await?.is_empty())
}

async fn steps(connection: &ClientWrapper) -> Result<Steps, TransactionError> {
    if !returns_rows(connection, "SELECT 1 WHERE to_regclass('shared_content_steps') IS NOT NULL").await? {
        return Ok(Steps::default());
    }
    let row =
        connection.query_one("SELECT is_filled, is_written, is_read FROM shared_content_steps", &[]).await?;
    let filled = row.try_get(0)?
        && version_to_build(connection).await?.is_none()
        && !returns_rows(connection, IS_BACKFILLING).await?;
    Ok(Steps { deployed: true, filled, written: row.try_get(1)?, read: row.try_get(2)? })
}

/// Returns the state-machine version for which the tables must be built, or `None` if they have been.
async fn version_to_build(connection: &ClientWrapper) -> Result<Option<u8>, TransactionError> {
    let row = connection.query_opt("SELECT value FROM metadata WHERE key = $1", &[&keys::log_time()]).await?;
    let value: Option<&[u8]> = row.as_ref().map(|row| row.try_get(0)).transpose()?;
    let log_time = value.map(LogTimeRow::decode).transpose().map_err(RowsError::from)?;
    let version = log_time.map_or(1, |row| row.version).min(MAINTAINED_SINCE);
    let is_built = format!("SELECT 1 FROM shared_content_steps WHERE state_version >= {version}");
    let is_current =
        returns_rows(connection, IS_DEPLOYED).await? && returns_rows(connection, &is_built).await?;
    Ok((!is_current).then_some(version))
}

/// Creates the tables, or empties those that older filers have written and queues their backfill.
async fn upgrade(connection: &ClientWrapper) -> Result<(), TransactionError> {
    let Some(version) = version_to_build(connection).await? else { return Ok(()) };
    // Commands would queue behind a table lock that waits for a long reader, such as `pg_dump`.
    let lock_ms = SHARED_INDEX_LOCK_TIMEOUT.as_millis();
    let (tables, backfill) = (include_str!("migrations/shared_content.sql"), queue_backfill("is_written"));
    // The statements of one call form one transaction.
    let sql = format!(
        "SET LOCAL lock_timeout = {lock_ms}; {tables}; \
         TRUNCATE shared_content_index, shared_content_files, shared_content_jobs; \
         UPDATE shared_content_steps SET state_version = {version}, is_filled = is_written; {backfill}"
    );
    connection.batch_execute(&sql).await?;
    tracing::info!(state_version = version, "shared-content index reset");
    Ok(())
}

/// An operator's handle on the shared-content index.
pub struct SharedContent {
    connection: Arc<ClientWrapper>,
    isolation: Isolation,
}

impl SharedContent {
    /// Connects to a cluster's database. Requires a Tokio runtime.
    pub async fn at(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let connection = database.connect().await?;
        let is_citus = migrations::is_citus(&connection).await?;
        migrations::migrate(&connection, cluster, is_citus).await?;
        Ok(Self { connection: Arc::new(connection), isolation: Isolation { is_citus } })
    }

    /// Like [`Self::of`], for a database in the distributed mode. It has no index, so all trees are scanned.
    pub async fn of_distributed(
        database: &Address,
        cluster: ClusterId,
        tenant: TenantId,
        after: String,
        limit: u32,
    ) -> Result<Vec<(String, u64)>, OpenError> {
        // A query uses randomness only to space its retries.
        let table =
            OfflineTable::open(database, cluster, SystemClock::shared(), SeededRandom::shared(0)).await?;
        let task = tokio::task::spawn_blocking(move || match table.inspect()? {
            DatabaseState::Inactive(_) => Err(OpenError::Inactive),
            _ => table.query(&|rows| scan::contents_of(rows, tenant, &after, limit as usize)),
        });
        task.await.map_err(TransactionError::from)?
    }

    /// Returns the completed steps.
    pub async fn steps(&self) -> Result<Steps, StepError> {
        Ok(steps(&self.connection).await?)
    }

    /// Creates the empty index.
    pub async fn deploy(&self) -> Result<(), StepError> {
        Ok(upgrade(&self.connection).await?)
    }

    /// Fills the index from the existing files, page by page, and calls `progress` with the size of each
    /// page. An interrupted fill resumes, and a repeated one recomputes every row.
    ///
    /// # Errors
    /// Fails if the index is not deployed.
    pub async fn fill(&self, progress: &mut dyn FnMut(u64)) -> Result<(), StepError> {
        if !self.steps().await?.deployed {
            return Err(StepError::OutOfOrder("deploy the index"));
        }
        upgrade(&self.connection).await?;
        let start = queue_backfill(&format!("NOT EXISTS ({IS_BACKFILLING})"));
        self.connection
            .batch_execute(&format!("UPDATE shared_content_steps SET is_filled = true; {start}"))
            .await?;
        let isolation = self.isolation;
        while returns_rows(&self.connection, IS_BACKFILLING).await? {
            let step = move |connection: &ClientWrapper, runtime: &Handle| {
                Worker { connection, runtime, isolation, wall_ms: 0, page_files: SHARED_INDEX_PAGE_FILES }
                    .step()
            };
            progress(self.blocking(step).await?.unwrap_or_default() as u64);
        }
        Ok(())
    }

    /// Makes filers maintain the index, then fills it again to cover changes since the first fill.
    ///
    /// # Errors
    /// Fails if the index has not been filled.
    pub async fn write(&self, progress: &mut dyn FnMut(u64)) -> Result<(), StepError> {
        let steps = self.steps().await?;
        if !steps.filled && !steps.written {
            return Err(StepError::OutOfOrder("fill the index"));
        }
        if !steps.written {
            // The backfill waits for each tree's lock, and so for commands that have not seen this change.
            let begin =
                format!("UPDATE shared_content_steps SET is_written = true; {}", queue_backfill("true"));
            self.connection.batch_execute(&begin).await?;
        }
        self.fill(progress).await
    }

    /// Makes queries use the index.
    ///
    /// # Errors
    /// Fails unless the write step is complete, because the index could lack rows.
    pub async fn read(&self) -> Result<(), StepError> {
        let steps = self.steps().await?;
        if !steps.written || !steps.filled {
            return Err(StepError::OutOfOrder("complete the `write` step"));
        }
        Ok(self.connection.batch_execute("UPDATE shared_content_steps SET is_read = true").await?)
    }

    /// Lists the contents after `after` that a tenant has shared or that were shared with it by name, each
    /// with the number of other tenants. Uses the index if it is complete and reading is enabled, and scans
    /// all trees otherwise.
    pub async fn of(
        &self,
        tenant: TenantId,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(String, u64)>, StepError> {
        let (steps, after) = (self.steps().await?, after.to_owned());
        if !(steps.read && steps.filled) {
            let scan = move |connection: &ClientWrapper, runtime: &Handle| {
                let rows = TransactionRows::in_transaction(
                    connection,
                    runtime,
                    Purpose::Exclusive,
                    ReadCache::new(),
                );
                Ok(scan::contents_of(&rows, tenant, &after, limit as usize)?)
            };
            return self.blocking(scan).await;
        }
        let values = vec![Value::Id(tenant.0), Value::Text(after), Value::Number(limit.into())];
        let found =
            run_statement(&self.connection, &Statement { sql: LIST_FROM_INDEX.to_owned(), values }).await?;
        let read =
            |row: &tokio_postgres::Row| Ok((row.try_get(0)?, row.try_get::<_, i64>(1)?.unsigned_abs()));
        found.iter().map(read).collect()
    }

    /// Runs `work` on a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ClientWrapper, &Handle) -> Result<T, TransactionError> + Send + 'static,
    ) -> Result<T, StepError> {
        let (connection, runtime) = (self.connection.clone(), Handle::current());
        let result = tokio::task::spawn_blocking(move || work(&connection, &runtime)).await;
        Ok(result.map_err(|error| OpenError::Database(error.to_string()))??)
    }
}
