//! Corrects the location hints that reads found missing or stale, and scans a store that was written without
//! hints once (docs/design/metadata.md).

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::hints::next_scan_step;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_namespace::schema::hints::FilePath;
use hay_rpc::convert::{from_postcard, to_postcard};
use tokio::sync::broadcast::error::RecvError;

use super::leadership::{Leadership, standby_if_deposed};
use crate::limits::{HINT_POLL_INTERVAL, HINT_RETRY_DELAY};
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::Effort;

/// Pause between the batches that a follower sends.
const NOTE_INTERVAL: Duration = Duration::from_millis(20);

/// Only the leader scans. On PostgreSQL each filer empties its own queue. A Raft follower sends its queue to the leader.
pub(in crate::server) struct HintRefresher {
    core: Arc<Core>,
    leadership: Leadership,
    /// A finished scan never starts again, so its cursor need not be polled.
    is_scan_finished: bool,
}

impl HintRefresher {
    pub fn new(core: Arc<Core>) -> Self {
        Self { leadership: Leadership::watch(&core), core, is_scan_finished: false }
    }

    /// Proposes at most one command for the queue and one for the scan.
    async fn step(&mut self) -> Result<Next, Failure> {
        let core = &self.core;
        let is_leader = self.leadership.is_leader();
        let may_scan = is_leader && !self.is_scan_finished;
        if !may_scan && core.hint_queue.is_empty() {
            return Ok(Next::Idle(HINT_POLL_INTERVAL));
        }
        if let (Backend::Raft(group), false) = (&core.backend, is_leader) {
            group.send_note(to_postcard(&core.hint_queue.pop_files())).await;
            let is_done = core.hint_queue.is_empty();
            return Ok(if is_done { Next::Idle(HINT_POLL_INTERVAL) } else { Next::Throttle(NOTE_INTERVAL) });
        }
        let started = core.clock.monotonic();
        let batch = core.hint_queue.pop_batch();
        // Files that arrive during the command wait for the next poll, so that they form a batch.
        let mut more = !core.hint_queue.is_empty();
        if let Some(op) = batch {
            propose(core, op).await?;
        }
        if may_scan {
            let query = |rows: &dyn Rows| next_scan_step(rows).map_err(Refusal::from);
            match core.reader.query(Effort::Large, query).await? {
                Some(op) => more |= propose(core, op).await?,
                None => self.is_scan_finished = true,
            }
        }
        // Pause for as long as the step took, so that client commands get at least half of the log's capacity.
        let elapsed = core.clock.monotonic().saturating_sub(started);
        Ok(if more { Next::Throttle(elapsed) } else { Next::Idle(HINT_POLL_INTERVAL) })
    }
}

/// Queues the files that followers send. A lost file is reported again by its next read.
pub(in crate::server) async fn receive_hints(core: Arc<Core>) {
    let Backend::Raft(group) = &core.backend else { return };
    let mut notes = group.notes();
    loop {
        match notes.recv().await {
            Ok(note) => {
                let files: Vec<FilePath> = from_postcard("note", &note).unwrap_or_default();
                files.into_iter().for_each(|file| core.hint_queue.push(file));
            }
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// Returns whether the scan has more entries.
async fn propose(core: &Core, op: Op) -> Result<bool, Failure> {
    // Hints enlarge the metadata.
    core.reserve.check()?;
    Ok(core.propose_step(op).await?.more)
}

impl Job for HintRefresher {
    const NAME: &'static str = "location-hints";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        standby_if_deposed(self.step().await, HINT_POLL_INTERVAL)
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        HINT_RETRY_DELAY
    }
}
