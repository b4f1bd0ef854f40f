//! Deduplicates identical manifest leaves across a tenant's large files. A manifest lists a file's chunks,
//! and a leaf is a consecutive part of that list.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::{ManifestId, TenantId};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::leaves::next_to_dedup;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;

use super::leadership::{Assignment, STANDBY, standby_if_deposed};
use crate::partitions::Partitions;
use crate::server::core::{Core, StepResult};
use crate::store::Effort;

/// Poll interval. Each poll costs one seek, and no client waits for this job.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(in crate::server) struct ManifestDedup {
    core: Arc<Core>,
    assignment: Assignment,
    /// The manifest that the previous step processed.
    last_file: Option<(TenantId, ManifestId)>,
}

impl ManifestDedup {
    pub fn new(core: Arc<Core>) -> Self {
        Self { assignment: Assignment::watch(&core), core, last_file: None }
    }
}

impl Job for ManifestDedup {
    const NAME: &'static str = "manifest-dedup";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let held = self.assignment.held();
        if held.is_empty() {
            return Ok(STANDBY);
        }
        standby_if_deposed(step(&self.core, held, &mut self.last_file).await, POLL_INTERVAL)
    }

    async fn wakeup(&mut self) {
        self.assignment.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        POLL_INTERVAL
    }
}

/// Processes one part of a manifest. Files are served round-robin, so that a large file does not delay the
/// others.
async fn step(
    core: &Core,
    held: Partitions,
    last_file: &mut Option<(TenantId, ManifestId)>,
) -> Result<Next, Failure> {
    let last = last_file.take();
    let query = move |rows: &dyn Rows| next_to_dedup(&held.filter(rows), last).map_err(Refusal::from);
    let Some((tenant, manifest)) = core.reader.query(Effort::Small, query).await? else {
        return Ok(Next::Idle(POLL_INTERVAL));
    };
    let started = core.clock.monotonic();
    let StepResult { done, more } = core.propose_step(Op::DedupLeaf { tenant, manifest }).await?;
    if done == 0 && more {
        // The file has to wait until the chunk references of a deleted manifest have been released.
        return Ok(Next::Idle(POLL_INTERVAL));
    }
    metrics::counter!("hay_filer_chunks_deduplicated_total").increment(done);
    *last_file = Some((tenant, manifest));
    // Pause for as long as the command took, so that client commands get at least half of the log's capacity.
    Ok(Next::Throttle(core.clock.monotonic().saturating_sub(started)))
}
