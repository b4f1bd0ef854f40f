//! Compacts the ranges of the embedded metadata in which deleted rows slow scans. Every filer does this for itself.

use std::sync::Arc;

use hay_jobs::{Job, Next, Progress};
use tokio::task::JoinError;

use crate::limits::{DELETED_ROWS_CHECK_INTERVAL, DELETED_ROWS_PAUSE_FACTOR};
use crate::server::core::Core;
use crate::store::Reader;

pub(in crate::server) struct DeletedRows {
    pub core: Arc<Core>,
    pub store: Reader,
}

impl Job for DeletedRows {
    const NAME: &'static str = "deleted-rows";
    type Error = JoinError;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, JoinError> {
        let (store, started_at) = (self.store.clone(), self.core.clock.monotonic());
        // A compaction needs space before it frees any.
        if self.core.reserve.is_near()
            || !tokio::task::spawn_blocking(move || store.compact_deleted()).await?
        {
            return Ok(Next::Idle(DELETED_ROWS_CHECK_INTERVAL));
        }
        Ok(Next::Throttle(self.core.clock.monotonic().saturating_sub(started_at) * DELETED_ROWS_PAUSE_FACTOR))
    }
}
