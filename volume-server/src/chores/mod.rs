//! Background jobs ("chores") of a volume server. They run one at a time, in short steps, limited to a byte
//! rate.
//!
//! `due` selects the next job, without I/O. A job is an async function that takes a [`Turn`]. Its steps block
//! briefly, and it sleeps between them to leave the disk to other work. At shutdown the job is dropped
//! between steps or while awaiting one, which still runs to completion. A job must therefore leave nothing
//! that the next startup does not clean up.
//!
//! To add a job, add a variant to [`Chore`], a rule to `due` and a match arm to [`Chores::work`].

mod compact;
mod due;
mod ledger;
mod scrub;

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::ids::VolumeId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::limits::{CHORE_REST_FACTOR, CHORES_LOOK, CHORES_POLL_WHEN_FULL};
use crate::replicate::Replication;
use crate::server::stopping;
use crate::store::{Store, StoreConfig};
use due::Rules;
use ledger::Ledger;

/// A kind of background job on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Chore {
    /// Rewrites the volume without its deleted needles, and replaces corrupt needles with intact copies.
    Compact,
    /// Scrubs the volume: reads and verifies every byte.
    Verify,
}

/// The state of a background job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChoreState {
    /// A step is running.
    Busy,
    /// Sleeping between steps to leave the disk to other work.
    Throttled,
    /// Waiting to run.
    Idle,
    /// Finished successfully.
    Done,
    /// Failed, leaving the volume unchanged.
    Failed,
}

/// The status of one background job on one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChoreStatus {
    pub volume: VolumeId,
    pub chore: Chore,
    pub state: ChoreState,
    /// Bytes processed so far.
    pub done_bytes: u64,
    /// Total bytes to process.
    pub of_bytes: u64,
    /// When the job last ended, in milliseconds since 1970. `None` if it has not ended since startup.
    pub ended_ms: Option<u64>,
    /// A human-readable result of the last run.
    pub result: String,
    /// Corrupt needles found, including those that were repaired.
    pub damaged: u64,
}

/// Why a request for a job is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChoreError {
    /// The volume does not exist on this server, or cannot be opened.
    #[error("volume {0} is not on this server, or can't be opened here")]
    NoVolume(VolumeId),
    /// Only sealed volumes are compacted.
    #[error("volume {0} is not sealed on this server: seal it first")]
    NotSealed(VolumeId),
    /// The volume is still being copied from another server.
    #[error("volume {0} is being filled on this server: every needle is compared as it comes")]
    Filling(VolumeId),
}

/// Why a job failed.
#[derive(Debug)]
pub(crate) struct Undone {
    reason: String,
    /// If the job did not start for lack of free space, the bytes that it needed.
    no_room_for: Option<u64>,
}

impl From<String> for Undone {
    fn from(reason: String) -> Self {
        Self { reason, no_room_for: None }
    }
}

/// The background job scheduler of one server.
pub struct Chores {
    replication: Arc<Replication>,
    clock: SharedClock,
    rules: Rules,
    bytes_per_s: u64,
    /// The polling interval when no job is due, and the delay after startup.
    pause: Duration,
    ledger: Mutex<Ledger>,
    wanted: Notify,
}

impl Chores {
    pub(crate) fn new(replication: Arc<Replication>, clock: SharedClock, config: &StoreConfig) -> Arc<Self> {
        Arc::new(Self {
            replication,
            clock,
            rules: Rules {
                garbage_percent: config.compact_garbage_percent,
                is_garbage_urgent: false,
                scrub_every: config.scrub_every,
            },
            bytes_per_s: config.chore_bytes_per_s,
            // Poll at least once per scrub interval.
            pause: if config.scrub_every.is_zero() {
                CHORES_LOOK
            } else {
                CHORES_LOOK.min(config.scrub_every)
            },
            ledger: Mutex::default(),
            wanted: Notify::new(),
        })
    }

    /// Requests the compaction of a sealed volume, however little garbage it has. [`Chores::status`] reports
    /// the result.
    pub fn compact(&self, id: VolumeId) -> Result<(), ChoreError> {
        let state = self.replication.store().state(id).ok_or(ChoreError::NoVolume(id))?;
        if state.sealed.is_none() || state.filling {
            return Err(ChoreError::NotSealed(id));
        }
        self.want(id, Chore::Compact);
        Ok(())
    }

    /// Requests a full scrub of a volume, regardless of when it was last scrubbed. A running scrub continues.
    pub fn verify(&self, id: VolumeId) -> Result<(), ChoreError> {
        let state = self.replication.store().state(id).ok_or(ChoreError::NoVolume(id))?;
        if state.filling {
            return Err(ChoreError::Filling(id));
        }
        self.want(id, Chore::Verify);
        Ok(())
    }

    /// Returns the running and waiting jobs, and the last result of each job since startup.
    pub fn status(&self) -> Vec<ChoreStatus> {
        self.ledger.lock().status()
    }

    fn want(&self, id: VolumeId, chore: Chore) {
        self.ledger.lock().want(id, chore);
        self.wanted.notify_one();
    }

    /// Runs jobs until `stopped` is set.
    pub(crate) async fn run(self: Arc<Self>, mut stopped: watch::Receiver<bool>) {
        tokio::select! {
            () = stopping(&mut stopped) => {}
            () = self.work() => {}
        }
    }

    async fn work(&self) {
        // Let the rest of the startup finish first.
        self.idle().await;
        loop {
            let Some((volume, chore)) = self.next() else {
                self.idle().await;
                continue;
            };
            let is_wanted = self.ledger.lock().begin(volume, chore);
            let turn = Turn { chores: self, volume, chore, is_wanted };
            let ended = match chore {
                Chore::Compact => compact::run(&turn).await,
                Chore::Verify => match scrub::run(&turn).await.transpose() {
                    Some(ended) => ended.map_err(Undone::from),
                    None => {
                        self.ledger.lock().put_off(volume, chore);
                        continue;
                    }
                },
            };
            match &ended {
                Ok(result) => tracing::info!(%volume, ?chore, result, "a chore is done"),
                Err(Undone { reason, .. }) => {
                    tracing::warn!(%volume, ?chore, reason, "a chore could not be done");
                }
            }
            let (wall_ms, now) = (self.clock.wall_ms(), self.clock.monotonic());
            self.ledger.lock().ended(volume, chore, ended, wall_ms, now);
        }
    }

    /// Waits for a request or the polling interval, which is short while the disk is nearly full.
    async fn idle(&self) {
        let filled = async {
            loop {
                tokio::time::sleep(CHORES_POLL_WHEN_FULL).await;
                if self.replication.store().is_nearly_full() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = self.wanted.notified() => {}
            _ = tokio::time::timeout(self.pause, filled) => {}
        }
    }

    fn next(&self) -> Option<(VolumeId, Chore)> {
        let infos = self.replication.store().infos();
        let wall_ms = self.clock.wall_ms();
        let damaged: u32 = infos.iter().map(|info| info.damaged_needles).sum();
        let unread = infos.iter().filter(|info| due::is_unread(info, &self.rules, wall_ms)).count();
        let labels = &self.replication.store().config().gauge_labels;
        metrics::gauge!("hay_volume_damaged_needles", labels.clone()).set(f64::from(damaged));
        metrics::gauge!("hay_volume_unread_volumes", labels.clone()).set(unread as f64);
        let is_garbage_urgent = self.replication.store().is_garbage_urgent(&infos);
        let rules = Rules { is_garbage_urgent, ..self.rules.clone() };
        let mut ledger = self.ledger.lock();
        ledger.keep(|id| infos.binary_search_by_key(&id, |info| info.id).is_ok());
        due::next(&infos, &ledger, &rules, self.clock.monotonic(), wall_ms)
    }
}

/// The context of a running job.
pub(crate) struct Turn<'a> {
    chores: &'a Chores,
    pub volume: VolumeId,
    chore: Chore,
    /// Whether the job was requested rather than started automatically.
    pub is_wanted: bool,
}

impl Turn<'_> {
    /// Gives access to the other replicas and the local store.
    pub fn replication(&self) -> &Arc<Replication> {
        &self.chores.replication
    }

    /// Runs a short step on a blocking thread. The step completes even if the future is dropped.
    ///
    /// # Errors
    /// Returns a message if the thread failed, which indicates a bug.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, String> {
        let own = self.replication().clone();
        let done = self.replication().store().blocking(move || work(own.store()));
        done.await.map_err(|_| "a thread of the program failed".to_owned())
    }

    /// Whether another job is requested, or a job of another kind is due. A resumable job should then yield.
    pub fn is_in_the_way(&self) -> bool {
        let is_wanted = self.chores.ledger.lock().wanted().is_some();
        is_wanted || self.chores.next().is_some_and(|(_, chore)| chore != self.chore)
    }

    /// Reports the number of corrupt needles found so far.
    pub fn has_met(&self, damaged: usize) {
        self.tell(|status| status.damaged = damaged as u64);
    }

    /// Returns the monotonic time, to pass to [`Turn::rest`] as the start of a step.
    pub fn now(&self) -> Duration {
        self.chores.clock.monotonic()
    }

    /// Reports progress and sleeps to enforce the rate limit, after a step that read or wrote `moved_bytes`.
    pub async fn rest(&self, began: Duration, moved_bytes: u64, done_bytes: u64, of_bytes: u64) {
        self.tell(|status| {
            status.state = ChoreState::Throttled;
            (status.done_bytes, status.of_bytes) = (done_bytes, of_bytes);
        });
        let took = self.now().saturating_sub(began);
        tokio::time::sleep(rest(moved_bytes, took, self.chores.bytes_per_s)).await;
        self.tell(|status| status.state = ChoreState::Busy);
    }

    fn tell(&self, change: impl FnOnce(&mut ChoreStatus)) {
        self.chores.ledger.lock().change(self.volume, self.chore, change);
    }
}

/// The pause after a step. It enforces the rate limit, if there is one. It is longer after a slow step, which
/// suggests contention for the disk.
fn rest(moved_bytes: u64, took: Duration, bytes_per_s: u64) -> Duration {
    let at_rate = moved_bytes.saturating_mul(1_000_000).checked_div(bytes_per_s);
    let at_rate = Duration::from_micros(at_rate.unwrap_or_default());
    at_rate.saturating_sub(took).max(took * CHORE_REST_FACTOR)
}

#[cfg(test)]
mod tests;
