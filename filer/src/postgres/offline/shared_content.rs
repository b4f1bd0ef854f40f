//! The steps in which an operator deploys the index of shared contents, and its query.

use std::sync::Arc;

use deadpool_postgres::ClientWrapper;
use hay_common::clock::SystemClock;
use hay_common::ids::{ClusterId, TenantId};
use hay_common::random::SeededRandom;
use tokio::runtime::Handle;

use crate::limits::SHARED_INDEX_PAGE_FILES;
use crate::postgres::access::fence::DatabaseState;
use crate::postgres::access::locks::Isolation;
use crate::postgres::access::rows::{Purpose, ReadCache, TransactionRows, run_statement};
use crate::postgres::connect::Address;
use crate::postgres::distributed::offline::OfflineTable;
use crate::postgres::error::OpenError;
use crate::postgres::failure::TransactionError;
use crate::postgres::migrations;
use crate::postgres::shared_content::jobs::{Worker, queue_backfill};
use crate::postgres::shared_content::{IS_BACKFILLING, Steps, returns_rows, scan, steps, upgrade};
use crate::postgres::sql::statements::Statement;
use crate::postgres::sql::value::Value;

/// Lists a tenant's shared contents from the index. The rows are first found by tenant, through the GIN index
/// and the owner index, and sorted afterwards.
pub(crate) const LIST_FROM_INDEX: &str = "WITH found AS MATERIALIZED ( \
         SELECT content_hash, cardinality(shared_with_tenants)::bigint AS others FROM shared_content_index \
         WHERE shared_with_tenants @> ARRAY[$1]::uuid[] \
         UNION ALL SELECT content_hash, cardinality(shared_with_tenants)::bigint FROM shared_content_index \
         WHERE owner_tenant_id = $1) \
     SELECT content_hash, max(others) FROM found WHERE content_hash > $2 \
     GROUP BY content_hash ORDER BY content_hash LIMIT $3";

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

/// An operator's handle on the shared-content index.
pub struct SharedContent {
    connection: Arc<ClientWrapper>,
    isolation: Isolation,
}

impl SharedContent {
    /// Connects to a cluster's database. Requires a Tokio runtime.
    pub async fn at(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let connection = database.connect().await?;
        migrations::older::refuse_running_filer(&connection).await?;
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
        let task = hay_blocking::on_thread(move || match table.inspect()? {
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
        let result = hay_blocking::on_thread(move || work(&connection, &runtime)).await;
        Ok(result.map_err(|error| OpenError::Database(error.to_string()))??)
    }
}
