//! Runs the jobs of the index on the filer that holds the lease.

use std::sync::Arc;

use deadpool_postgres::ClientWrapper;
use hay_common::error::{ErrorCode, Failure};

use super::jobs::Worker;
use super::{steps, upgrade};
use crate::limits::{SHARED_INDEX_PAGE_FILES, SHARED_INDEX_POLL};
use crate::postgres::Postgres;
use crate::postgres::connect::{Object, worked_on};
use crate::postgres::failure::Failed;

impl Postgres {
    /// Processes the jobs of the shared-content index whenever this filer holds the lease.
    pub(crate) async fn maintain_shared_index(self: Arc<Self>) {
        let (mut leading, mut is_failing) = (self.leading(), false);
        while leading.wait_for(Option::is_some).await.is_ok() {
            let began = self.clock.monotonic();
            let done = self.shared_index_step(self.clock.wall_ms(), SHARED_INDEX_PAGE_FILES).await;
            if let (Err(failure), false) = (&done, is_failing) {
                tracing::warn!(%failure, "shared-content index update failed; retrying");
            }
            is_failing = done.is_err();
            // After a page, leave its locks to commands for as long as it took.
            let took = self.clock.monotonic().saturating_sub(began);
            tokio::time::sleep(if matches!(done, Ok(true)) { took } else { SHARED_INDEX_POLL }).await;
        }
    }

    /// Processes one page of the next job. Returns false if no job is due.
    pub(in crate::postgres) async fn shared_index_step(
        self: &Arc<Self>,
        wall_ms: u64,
        page_files: usize,
    ) -> Result<bool, Failure> {
        let ending = |_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down");
        let _permit = self.writes.acquire().await.map_err(ending)?;
        let postgres = self.clone();
        let work = tokio::task::spawn_blocking(move || {
            let (runtime, isolation) = (&postgres.runtime, postgres.isolation);
            let step = |link: &ClientWrapper| -> Result<bool, Failed> {
                if !runtime.block_on(steps(link))?.written {
                    return Ok(false);
                }
                runtime.block_on(upgrade(link))?;
                Ok(Worker { link, runtime, isolation, wall_ms, page_files }.step()?.is_some())
            };
            let (link, done) = worked_on(runtime.block_on(postgres.pool.get())?, step);
            if done.is_err() {
                // The connection may be inside a transaction.
                drop(Object::take(link));
            }
            done
        });
        let done = work.await.map_err(|error| Failure::new(ErrorCode::Internal, error.to_string()))?;
        done.map_err(Failed::into_failure)
    }
}
