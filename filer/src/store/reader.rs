//! Queries from async code: from memory at once where that is enough, else on a bounded pool of threads.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::apply::Refusal;
use hay_namespace::rows::{Rows, RowsError};
use tokio::sync::Semaphore;

use super::Shared;
use super::at_hand::SnapshotRows;
use super::engine::Tier;
use crate::awaited::Awaited;
use crate::limits::METADATA_READS_MAX;

/// Reads the metadata, each query in one snapshot. Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    pub(super) shared: Arc<Shared>,
    threads: Arc<Semaphore>,
}

/// Whether a query is worth a try on the async thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// Some rows.
    Small,
    /// Some rows, each as it is when it is asked for. For what is only advice, because a command checks it again: it pays for no snapshot, which costs
    /// more than such rows.
    Advice,
    /// So many that the thread would be held up even if all were in memory.
    Large,
}

impl Reader {
    pub(super) fn over(shared: Arc<Shared>) -> Self {
        Self { shared, threads: Arc::new(Semaphore::new(METADATA_READS_MAX)) }
    }

    /// Rows that somebody waits for: told of after each write here.
    pub(crate) fn awaited(&self) -> &Awaited {
        &self.shared.awaited
    }

    /// Leaves no thread to queries that can't be answered from memory.
    #[cfg(test)]
    pub(crate) async fn occupy(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.threads.clone().acquire_many_owned(METADATA_READS_MAX as u32).await.unwrap()
    }

    /// Runs `query` over one snapshot of the rows, if it is no [`Effort::Advice`]. It may run twice: first with what is in memory, then, over a new
    /// snapshot, with the disk.
    ///
    /// # Errors
    /// Those of the query; rows that can't be read are `corrupt` or `internal`, and logged.
    pub async fn query<T, Q>(&self, effort: Effort, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        if effort != Effort::Large {
            let view = self.shared.view();
            let rows = if effort == Effort::Advice {
                SnapshotRows::passing(&view, Tier::Memory)
            } else {
                SnapshotRows::of(&view, Tier::Memory)
            };
            match query(&rows) {
                Err(Refusal::Rows(RowsError::NotCached)) => {}
                other => return other.map_err(to_failure),
            }
        }
        // Boxed: a future is moved with all that it may ever hold, and nearly always this is not needed.
        Box::pin(self.on_a_thread(query)).await
    }

    async fn on_a_thread<T, Q>(&self, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        let permit = self
            .threads
            .clone()
            .acquire_owned()
            .await
            .map_err(|_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down"))?;
        let shared = self.shared.clone();
        let work = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let view = shared.view();
            query(&SnapshotRows::of(&view, Tier::Disk))
        });
        match work.await {
            Ok(result) => result.map_err(to_failure),
            Err(error) => {
                tracing::error!(%error, "a metadata query ended early");
                Err(Failure::new(ErrorCode::Internal, "a metadata query ended early: see the filer's log"))
            }
        }
    }
}

/// What a caller is told.
pub fn to_failure(refusal: Refusal) -> Failure {
    match refusal {
        Refusal::Failure(failure) => failure,
        Refusal::Rows(error) => {
            tracing::error!(%error, source = ?std::error::Error::source(&error), "metadata can't be read");
            let code = match error {
                RowsError::Decode(_) | RowsError::Contradiction(_) => ErrorCode::Corrupt,
                RowsError::NotCached | RowsError::Engine(_) => ErrorCode::Internal,
                // A newer filer can.
                RowsError::Newer { .. } => ErrorCode::Unavailable,
            };
            Failure::new(code, format!("the metadata can't be read: {error}"))
        }
    }
}
