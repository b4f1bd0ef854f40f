//! Detects and repairs damage to a running member's files (docs/design/metadata.md).

mod compact;
mod recovery_copy;
mod scrub;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use hay_common::clock::SharedClock;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::config::IntegrityConfig;
use crate::machine::StateError;
use crate::storage::apply::Applier;
use crate::storage::files::Speed;
use crate::storage::health::{Damage, Health};
use crate::storage::log::LogHandle;
use crate::storage::snapshot::Snapshots;
use crate::storage::types::Raft;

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
    /// As in [`LogCompactor`](crate::tasks::compaction::LogCompactor).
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
    /// The first log index that the caller has yet to archive.
    pub(crate) held_from: AtomicU64,
    pub(crate) new_snapshot: Notify,
    /// Locked while the recovery copy may change. Caches its size in bytes.
    copy_bytes: tokio::sync::Mutex<Option<u64>>,
    /// Locked during a requested scrub.
    scrubbing: tokio::sync::Mutex<()>,
}

impl Guardian {
    /// Snapshots are real files, so a member on a simulated disk takes none of its own accord.
    pub(crate) fn is_simulated(&self) -> bool {
        self.log.disk.simulated_latency().is_some()
    }

    fn purged(&self) -> Option<u64> {
        self.log.shared.index.lock().purged.map(|id| id.index)
    }

    pub(crate) fn voters(&self) -> Vec<u64> {
        self.raft.server_metrics().borrow().membership_config.voter_ids().collect()
    }

    pub(crate) async fn write_marker(&self, damage: &Damage) -> Result<(), String> {
        let (damage, applied) = (damage.clone(), self.applier.applied_index());
        let written =
            self.health.run(Speed::Full, move |health, _| Ok(health.write_marker(&damage, applied)));
        written.await.map_err(|error| error.to_string())?
    }

    /// Whether the state can probably be rebuilt from local files. The next start verifies the source.
    pub(crate) async fn has_source(&self) -> bool {
        let purged = self.purged();
        if purged.is_none() || self.copies.current().is_some_and(|copy| copy.index() >= purged) {
            return true;
        }
        let Some(snapshot) = self.snapshots.current() else { return false };
        let verified =
            self.health.run(Speed::Full, move |health, pace| health.verify_published(&snapshot, pace));
        !matches!(verified.await, Err(StateError::Corrupt(_)))
    }
}
