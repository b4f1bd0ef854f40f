//! What a volume server does in the background: one chore at a time, in short steps, no faster than a rate of bytes.
//!
//! What comes next is decided by `due`, without I/O. A chore is an async function over its [`Turn`]: its steps block for a short
//! while, and between them the disk is left to others. When the server stops it is dropped between two steps, or while it waits
//! for one, which is done to its end; so it must leave nothing behind that the next start does not clear up.
//!
//! A new one is a kind in [`Chore`], a rule in `due`, and an arm in [`Chores::work`].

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

use crate::limits::{CHORE_REST_FACTOR, CHORES_LOOK};
use crate::replicate::Replication;
use crate::server::stopping;
use crate::store::{Store, StoreConfig};
use due::Rules;
use ledger::Ledger;

/// What is done to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Chore {
    /// It is written anew without what was deleted, and with whole copies of what is damaged.
    Compact,
    /// Every byte of it is read, to see whether it is still whole.
    Verify,
}

/// How it goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChoreState {
    /// A step is under way.
    Busy,
    /// The disk is left to others for a moment.
    Throttled,
    /// It waits for its turn.
    Idle,
    /// It has ended well.
    Done,
    /// It has ended, and the volume is what it was.
    Failed,
}

/// A chore of one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChoreStatus {
    /// Of which volume.
    pub volume: VolumeId,
    /// Which.
    pub chore: Chore,
    /// How it goes.
    pub state: ChoreState,
    /// So many bytes are done …
    pub done_bytes: u64,
    /// … of so many.
    pub of_bytes: u64,
    /// When it last ended since the server started, in milliseconds since 1970.
    pub ended_ms: Option<u64>,
    /// What came of it then, for people.
    pub result: String,
    /// Damaged needles that it has met, those included that could be mended.
    pub damaged: u64,
}

/// Why a chore is not taken on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChoreError {
    /// No such volume here, or none that can be opened.
    #[error("volume {0} is not on this server, or can't be opened here")]
    NoVolume(VolumeId),
    /// Only what takes no more appends is compacted.
    #[error("volume {0} is not sealed on this server: seal it first")]
    NotSealed(VolumeId),
    /// Another server's copy is still being copied here.
    #[error("volume {0} is being filled on this server: every needle is compared as it comes")]
    Filling(VolumeId),
}

/// Why a chore was not done.
#[derive(Debug)]
pub(crate) struct Undone {
    /// In words.
    reason: String,
    /// So many bytes would have had to find room: it was not begun.
    no_room_for: Option<u64>,
}

impl From<String> for Undone {
    fn from(reason: String) -> Self {
        Self { reason, no_room_for: None }
    }
}

/// The background work of one server.
pub struct Chores {
    replication: Arc<Replication>,
    clock: SharedClock,
    rules: Rules,
    bytes_per_s: u64,
    /// How long it does nothing where nothing is due, and after a start.
    pause: Duration,
    ledger: Mutex<Ledger>,
    wanted: Notify,
}

impl Chores {
    pub(crate) fn new(replication: Arc<Replication>, clock: SharedClock, config: &StoreConfig) -> Arc<Self> {
        Arc::new(Self {
            replication,
            clock,
            rules: Rules { garbage_percent: config.compact_garbage_percent, scrub_every: config.scrub_every },
            bytes_per_s: config.chore_bytes_per_s,
            // Whoever wants volumes read more often than it looks has it look more often.
            pause: if config.scrub_every.is_zero() {
                CHORES_LOOK
            } else {
                CHORES_LOOK.min(config.scrub_every)
            },
            ledger: Mutex::default(),
            wanted: Notify::new(),
        })
    }

    /// Wants a sealed volume compacted, however little that brings. Whether it is, [`Chores::status`] tells.
    ///
    /// # Errors
    /// `NoVolume`, `NotSealed`.
    pub fn compact(&self, id: VolumeId) -> Result<(), ChoreError> {
        let state = self.replication.store().state(id).ok_or(ChoreError::NoVolume(id))?;
        if state.sealed.is_none() || state.filling {
            return Err(ChoreError::NotSealed(id));
        }
        self.want(id, Chore::Compact);
        Ok(())
    }

    /// Wants a volume read from its beginning to its end now, whenever that was done last. One that is being read is read on.
    ///
    /// # Errors
    /// `NoVolume`, `Filling`.
    pub fn verify(&self, id: VolumeId) -> Result<(), ChoreError> {
        let state = self.replication.store().state(id).ok_or(ChoreError::NoVolume(id))?;
        if state.filling {
            return Err(ChoreError::Filling(id));
        }
        self.want(id, Chore::Verify);
        Ok(())
    }

    /// What is under way, what waits, and how the last chores of each volume ended since the server started.
    pub fn status(&self) -> Vec<ChoreStatus> {
        self.ledger.lock().status()
    }

    fn want(&self, id: VolumeId, chore: Chore) {
        self.ledger.lock().want(id, chore);
        self.wanted.notify_one();
    }

    /// Until `stopped` says so.
    pub(crate) async fn run(self: Arc<Self>, mut stopped: watch::Receiver<bool>) {
        tokio::select! {
            () = stopping(&mut stopped) => {}
            () = self.work() => {}
        }
    }

    async fn work(&self) {
        // A start has other things to do first.
        let _ = tokio::time::timeout(self.pause, self.wanted.notified()).await;
        loop {
            let Some((volume, chore)) = self.next() else {
                // Somebody wants something, or it is time to look again: the same.
                let _ = tokio::time::timeout(self.pause, self.wanted.notified()).await;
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

    fn next(&self) -> Option<(VolumeId, Chore)> {
        let infos = self.replication.store().infos();
        let wall_ms = self.clock.wall_ms();
        let damaged: u32 = infos.iter().map(|info| info.damaged_needles).sum();
        let unread = infos.iter().filter(|info| due::is_unread(info, &self.rules, wall_ms)).count();
        metrics::gauge!("hay_volume_damaged_needles").set(f64::from(damaged));
        metrics::gauge!("hay_volume_unread_volumes").set(unread as f64);
        let mut ledger = self.ledger.lock();
        ledger.keep(|id| infos.binary_search_by_key(&id, |info| info.id).is_ok());
        due::next(&infos, &ledger, &self.rules, self.clock.monotonic(), wall_ms)
    }
}

/// A chore's place in the loop.
pub(crate) struct Turn<'a> {
    chores: &'a Chores,
    /// Whose turn it is.
    pub volume: VolumeId,
    chore: Chore,
    /// Somebody has asked for it.
    pub is_wanted: bool,
}

impl Turn<'_> {
    /// The other servers, and this one's volumes.
    pub fn replication(&self) -> &Arc<Replication> {
        &self.chores.replication
    }

    /// Does something short where it may block, to its end whether anybody waits for it or not.
    ///
    /// # Errors
    /// A fault of the program, in words.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, String> {
        let own = self.replication().clone();
        let done = self.replication().store().blocking(move || work(own.store()));
        done.await.map_err(|_| "a thread of the program failed".to_owned())
    }

    /// Whether somebody waits for another chore, or one of another kind is due: one that can stop anywhere should.
    pub fn is_in_the_way(&self) -> bool {
        let is_wanted = self.chores.ledger.lock().wanted().is_some();
        is_wanted || self.chores.next().is_some_and(|(_, chore)| chore != self.chore)
    }

    /// So many damaged needles were met.
    pub fn has_met(&self, damaged: usize) {
        self.tell(|status| status.damaged = damaged as u64);
    }

    /// For [`Turn::rest`]: when a step begins.
    pub fn now(&self) -> Duration {
        self.chores.clock.monotonic()
    }

    /// After a step that has moved so many bytes of the disk: tells how far the chore is, and leaves the disk to others.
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

/// How long a step is rested from, so that the rate holds, where there is one; for longer where it took long: then it has met
/// others at the disk.
fn rest(moved_bytes: u64, took: Duration, bytes_per_s: u64) -> Duration {
    let at_rate = moved_bytes.saturating_mul(1_000_000).checked_div(bytes_per_s);
    let at_rate = Duration::from_micros(at_rate.unwrap_or_default());
    at_rate.saturating_sub(took).max(took * CHORE_REST_FACTOR)
}

#[cfg(test)]
mod tests;
