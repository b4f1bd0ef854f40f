//! Measures the buckets that clients have asked this filer for. It writes nothing, so it runs on every filer.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::limits::SIZE_SCAN_ROWS_MAX;
use hay_namespace::rows::Rows;

use super::leadership::RETRY_DELAY;
use crate::server::core::Core;
use crate::store::Effort;

/// A request wakes the job, so it need not poll.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

pub(in crate::server) struct SizeScanner(pub Arc<Core>);

impl Job for SizeScanner {
    const NAME: &'static str = "bucket-sizes";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let core = &self.0;
        let Some(pending) = core.bucket_sizes.next_scan() else { return Ok(Next::Idle(IDLE_INTERVAL)) };
        let started = core.clock.monotonic();
        let (bucket, scan) = (pending.bucket.clone(), pending.scan.clone());
        let now_ms = core.clock.wall_ms();
        let measure = move |rows: &dyn Rows| Ok(bucket.measure(rows, &scan, SIZE_SCAN_ROWS_MAX, now_ms)?);
        let step = core.reader.query(Effort::Large, measure).await;
        let now = core.clock.monotonic();
        let work = now.saturating_sub(started);
        core.bucket_sizes.record(pending, step.clone().ok(), work, now);
        // Pause for as long as the step took, so that clients get at least half of the filer's capacity.
        step.map(|_| Next::Throttle(work))
    }

    async fn wakeup(&mut self) {
        self.0.bucket_sizes.requested.notified().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        RETRY_DELAY
    }
}
