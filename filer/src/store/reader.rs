//! Runs queries from async code: inline if all their rows are in memory, otherwise on a bounded thread pool.

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_consensus::Group;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{Rows, RowsError};
use tokio::sync::Semaphore;

use super::cached_rows::SnapshotRows;
use super::engine::{ReadMode, rows_corruption};
use super::inline_reads::InlineReads;
use super::row_budget::BudgetedRows;
use super::shared::Shared;
use crate::limits::METADATA_READS_MAX;
use crate::row_watch::RowWatches;

/// Reads the metadata, each query in one snapshot. Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    pub(super) shared: Arc<Shared>,
    threads: Arc<Semaphore>,
    /// The group to which corruption is reported.
    group: Option<Group>,
    inline_reads: Option<Arc<InlineReads>>,
}

/// The expected cost of a query, which determines whether it is first tried on the async thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// Reads a few rows from one snapshot.
    Small,
    /// Reads a few rows without a snapshot, which would cost more than the reads. Only for advisory checks
    /// that a command repeats.
    Advisory,
    /// May read so many rows that it would stall the async thread even if all were in memory.
    Large,
}

impl Reader {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            threads: Arc::new(Semaphore::new(METADATA_READS_MAX)),
            group: None,
            inline_reads: None,
        }
    }

    /// Makes the reader report corruption to `group`.
    pub(crate) fn reporting_to(self, group: Group) -> Self {
        Self { group: Some(group), ..self }
    }

    /// Lets async threads read blocks from the page cache. `clock` times the reads. Has no effect if the
    /// runtime has only one worker, where a stalled read would stop Raft's heartbeats and every call.
    pub(crate) fn with_inline_reads(self, clock: SharedClock) -> Self {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        Self { inline_reads: (workers > 1).then(|| Arc::new(InlineReads::new(clock))), ..self }
    }

    /// Returns true if corruption has been found in the current database.
    pub(crate) fn is_damaged(&self) -> bool {
        self.shared.damage.lock().is_some()
    }

    /// Drops the deleted rows that slow scans most, and returns whether there were any. Blocks. A compaction that
    /// reached corruption would make all writes fail.
    pub(crate) fn compact_deleted(&self) -> bool {
        !self.is_damaged() && self.shared.db().compact_deleted()
    }

    /// Returns the watched rows. The writer notifies their watchers after each write.
    pub(crate) fn watches(&self) -> &RowWatches {
        &self.shared.watches
    }

    /// Takes all thread permits, so that queries not served from memory block.
    #[cfg(test)]
    pub(crate) async fn block_reads(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.threads.clone().acquire_many_owned(METADATA_READS_MAX as u32).await.unwrap()
    }

    /// Runs `query` on one snapshot, except with [`Effort::Advisory`]. It may run twice: first from memory
    /// only, then with disk access on a new snapshot.
    ///
    /// # Errors
    /// Those of the query. Unreadable rows are logged and reported as `corrupt` or `internal`. If corruption
    /// makes the group stop serving, the error is one that callers retry on another filer.
    pub async fn query<T, Q>(&self, effort: Effort, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        if effort != Effort::Large
            && let Some(result) = self.query_inline(effort, &query)
        {
            return result;
        }
        // Boxed because this path is rare and would enlarge the future, which is copied when moved.
        Box::pin(self.query_on_thread(effort, query)).await
    }

    /// Runs `query` on the calling thread. Returns `None` if it must be rerun with [`Reader::query_on_thread`],
    /// because it needs the disk or, with [`Effort::Large`], too many rows.
    pub(crate) fn query_inline<T>(
        &self,
        effort: Effort,
        query: &dyn Fn(&dyn Rows) -> Result<T, Refusal>,
    ) -> Option<Result<T, Failure>> {
        let view = self.shared.view();
        let rows = if effort == Effort::Advisory {
            SnapshotRows::without_snapshot(&view, ReadMode::Memory)
        } else {
            SnapshotRows::new(&view, ReadMode::Memory)
        };
        if effort == Effort::Large {
            let rows = rows.filling_entry_cache(false);
            let budgeted = BudgetedRows::new(&rows);
            let result = query(&budgeted);
            return (!budgeted.has_failed()).then(|| result.map_err(to_failure));
        }
        let rows = rows.with_inline_reads(self.inline_reads.as_deref());
        match query(&rows) {
            Err(Refusal::Rows(RowsError::NotCached)) => None,
            // The rerun reports the corruption.
            _ if rows.has_damage() => None,
            other => Some(other.map_err(to_failure)),
        }
    }

    pub(crate) async fn query_on_thread<T, Q>(&self, effort: Effort, query: Q) -> Result<T, Failure>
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
        // Large queries often read cold rows that the small ones do not need.
        let inline_reads = self.inline_reads.clone().filter(|_| effort != Effort::Large);
        let work = hay_blocking::on_thread(move || {
            let _permit = permit;
            let view = shared.view();
            let rows = SnapshotRows::new(&view, ReadMode::Disk)
                .with_inline_reads(inline_reads.as_deref())
                .filling_entry_cache(effort != Effort::Large);
            (query(&rows), rows.into_damage())
        });
        match work.await {
            Ok((result, damage)) => {
                if let Some(cause) = damage {
                    self.report_damage(cause).await?;
                }
                result.map_err(to_failure)
            }
            Err(error) => {
                tracing::error!(%error, "metadata query panicked or was cancelled");
                Err(Failure::new(ErrorCode::Internal, "the metadata query was aborted; see the filer's log"))
            }
        }
    }

    /// Succeeds if this filer still serves reads afterwards, because nothing can replace its metadata.
    async fn report_damage(&self, cause: String) -> Result<(), Failure> {
        self.shared.damage.lock().get_or_insert_with(|| cause.clone());
        let Some(group) = &self.group else { return Ok(()) };
        group.report_damage(cause);
        Ok(group.read_barrier().await?)
    }
}

/// Converts a refusal to the error for the caller, logging storage errors.
pub fn to_failure(refusal: Refusal) -> Failure {
    match refusal {
        Refusal::Failure(failure) => failure,
        Refusal::Rows(error) => {
            let source = std::error::Error::source(&error).map(tracing::field::display);
            tracing::error!(%error, source, "cannot read metadata");
            if rows_corruption(&error).is_some() {
                let text = "the filer's metadata is corrupt; see `hay cluster status`";
                return Failure::new(ErrorCode::Corrupt, text);
            }
            let code = match error {
                RowsError::Decode(_) | RowsError::Contradiction(_) => ErrorCode::Corrupt,
                RowsError::NotCached | RowsError::Engine(_) => ErrorCode::Internal,
                // A filer of a newer release can read these rows.
                RowsError::Newer { .. } => ErrorCode::Unavailable,
            };
            Failure::new(code, format!("cannot read the metadata: {error}"))
        }
    }
}
