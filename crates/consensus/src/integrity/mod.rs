//! Detects and repairs damage to a member's files (docs/design/integrity.md).

mod compact;
mod files;
mod health;
mod rebuild;
mod recovery_copy;
mod restart;
mod retry;
mod scrub;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use hay_common::clock::SharedClock;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

pub(crate) use self::files::Speed;
pub(crate) use self::health::{Health, Part, Response};
pub(crate) use self::rebuild::Rebuild;
pub(crate) use self::retry::{explain_failed_start, start_or_rebuild};
use crate::apply::Applier;
use crate::group::Group;
use crate::limits::SCRUB_EVERY;
use crate::log::LogHandle;
use crate::snapshot::Snapshots;
use crate::types::Raft;

/// Whether a member keeps an independent copy of its state, and the log since that copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RecoveryCopy {
    /// Only in a group of fewer than three voters, where the others are no quorum.
    #[default]
    Auto,
    On,
    Off,
}

impl FromStr for RecoveryCopy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = [Self::Auto, Self::On, Self::Off].into_iter().find(|known| known.to_string() == text);
        known.ok_or_else(|| format!("{text:?} is not auto, on or off"))
    }
}

impl fmt::Display for RecoveryCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::On => "on",
            Self::Off => "off",
        })
    }
}

/// How a member protects its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IntegrityConfig {
    pub recovery_copy: RecoveryCopy,
    /// `None` disables the scheduled scrub.
    pub scrub_every: Option<Duration>,
}

impl Default for IntegrityConfig {
    fn default() -> Self {
        Self { recovery_copy: RecoveryCopy::Auto, scrub_every: Some(SCRUB_EVERY) }
    }
}

/// The condition of one member's files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Integrity {
    /// Damage that is not repaired yet.
    pub damage: Option<String>,
    /// Findings that do not keep the member from working, such as a recent repair.
    pub warnings: Vec<String>,
    /// When the last complete scrub ended, in Unix milliseconds.
    pub last_scrub_ms: Option<u64>,
}

/// The outcome of one member's scrub.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubResult {
    /// Bytes verified.
    pub bytes: u64,
    /// Damage that the scrub found and repaired.
    pub repaired: Vec<String>,
    /// Damage that needs a restart or an operator.
    pub damage: Option<String>,
    /// Why the scrub is incomplete, if the cause is not damage.
    pub error: Option<String>,
}

/// Scrubs a running member and maintains its recovery copy.
pub(crate) struct Guardian {
    pub(crate) config: IntegrityConfig,
    pub(crate) reserve_bytes: u64,
    /// As in [`LogCompactor`](crate::compaction::LogCompactor).
    pub(crate) retained: u64,
    pub(crate) health: Arc<Health>,
    pub(crate) clock: SharedClock,
    pub(crate) raft: Raft,
    pub(crate) log: LogHandle,
    pub(crate) applier: Applier,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) copies: Arc<Snapshots>,
    pub(crate) shared: GuardianState,
}

/// The mutable part of a [`Guardian`].
#[derive(Default)]
pub(crate) struct GuardianState {
    /// The first log index that must not be purged.
    pub(crate) keep_from: AtomicU64,
    pub(crate) new_snapshot: Notify,
    /// Locked while the recovery copy may change. Caches its size in bytes.
    copy_bytes: tokio::sync::Mutex<Option<u64>>,
    /// Locked during a requested scrub.
    scrubbing: tokio::sync::Mutex<()>,
}

impl Group {
    /// Reports that a read found the state corrupt. Reads and proposals are refused with `NotLeader` from now
    /// on, unless this is the only voter and a restart cannot repair it; it then serves reads only. Only the
    /// first report has an effect.
    pub fn report_damage(&self, cause: String) {
        self.inner.health.report(Part::State, cause);
    }

    /// Waits until this member has recorded damage that a restart can repair and has given up its leadership.
    /// Returns the cause. The caller should shut the group down and open it again.
    pub async fn wait_damaged(&self) -> String {
        self.inner.health.wait_for(|damage| damage.response == Response::Restart).await.cause
    }

    /// Verifies all of this member's files now, without throttling, and repairs the redundant ones.
    pub async fn scrub(&self) -> ScrubResult {
        self.inner.guardian.scrub(Speed::Full).await
    }

    pub(crate) fn integrity(&self) -> Integrity {
        let mut integrity = self.inner.health.status(self.inner.guardian.clock.wall_ms());
        integrity.warnings.extend(self.inner.log.warnings());
        integrity.warnings.extend(self.inner.receiver.scrubs.quarantines.lock().clone());
        integrity
    }

    pub(crate) fn spawn_integrity_tasks(&self) -> Vec<JoinHandle<()>> {
        let (health, guardian) = (self.inner.health.clone(), &self.inner.guardian);
        let mut tasks = vec![tokio::spawn(restart::respond_to_damage(health, Arc::downgrade(&self.inner)))];
        if guardian.is_simulated() {
            guardian.release_log();
        } else {
            tasks.push(tokio::spawn(guardian.clone().keep_copy()));
            tasks.push(tokio::spawn(guardian.clone().scrub_on_schedule()));
        }
        tasks
    }
}

impl Guardian {
    /// Snapshots are real files, so a member on a simulated disk takes none of its own accord.
    pub(crate) fn is_simulated(&self) -> bool {
        self.log.disk.simulated_latency().is_some()
    }

    fn purged(&self) -> Option<u64> {
        self.log.shared.index.lock().purged.map(|id| id.index)
    }
}
