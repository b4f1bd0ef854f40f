//! The leader's soft state about shards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{ShardId, ShardReport, StripeId};

use super::LiveState;
use super::backoff::{BackoffPolicy, Backoffs};
use crate::limits::{HEAL_RETRY_MAX, MOVE_RETRY};

const REBUILD_BACKOFF: BackoffPolicy =
    BackoffPolicy { min: MOVE_RETRY, max: HEAL_RETRY_MAX, decay_period_min: HEAL_RETRY_MAX };

/// The part of a heartbeat that concerns shards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardChanges {
    /// All of the server's shards, in a full report.
    pub changed: Vec<ShardReport>,
    pub removed: Vec<ShardId>,
}

/// The shard files that one server has reported.
#[derive(Debug, Default)]
pub struct ReportedShards {
    pub files: BTreeMap<ShardId, ShardReport>,
    /// The total size of `files`.
    pub bytes: u64,
}

impl ReportedShards {
    /// Applies a report, and adds the affected volumes to `volumes`.
    pub(super) fn update(
        &mut self,
        is_full: bool,
        ShardChanges { changed, removed }: ShardChanges,
        volumes: &mut BTreeSet<VolumeId>,
    ) {
        let removed = if is_full { self.files.keys().copied().collect() } else { removed };
        for id in removed.into_iter().chain(changed.iter().map(|shard| shard.id)) {
            self.bytes = self.bytes.wrapping_sub(self.files.remove(&id).map_or(0, |shard| shard.size_bytes));
            volumes.insert(id.volume);
        }
        for shard in changed {
            self.bytes = self.bytes.wrapping_add(shard.size_bytes);
            self.files.insert(shard.id, shard);
        }
    }

    pub fn of_volume(&self, volume: VolumeId) -> impl Iterator<Item = &ShardReport> {
        let later = self.files.range(ShardId { volume, stripe: StripeId(0), number: 0 }..);
        later.map(|(_, shard)| shard).take_while(move |shard| shard.id.volume == volume)
    }
}

/// What a pass over the volumes with lost shards has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RebuildSummary {
    /// Volumes with a rebuild that has not started.
    pub waiting: u32,
    /// Those of them for which waiting will not help.
    pub irreparable: u32,
    /// The first obstacle.
    pub problem: Option<String>,
}

#[derive(Debug, Default)]
pub struct ShardHistory {
    pub summary: RebuildSummary,
    /// The volumes that an operator has asked to repair, whatever the delays of automatic repair.
    pub requested: BTreeSet<VolumeId>,
    failures: Backoffs<(VolumeId, NodeId)>,
}

impl ShardHistory {
    pub fn record_failure(&mut self, volume: VolumeId, target: NodeId, now: Duration) {
        self.failures.record_failure((volume, target), REBUILD_BACKOFF, now);
    }

    /// Whether a rebuild of the volume has recently failed on this server.
    pub fn has_failed(&self, volume: VolumeId, target: NodeId, now: Duration) -> bool {
        self.failures.remaining(&(volume, target), now).is_some()
    }
}

impl LiveState {
    /// A server's report of a shard, if the server is alive and has sent a full report.
    pub fn shard(&self, node: NodeId, id: ShardId, now: Duration) -> Option<&ShardReport> {
        self.nodes.get(&node).filter(|_| self.is_reporting(node, now))?.shards.files.get(&id)
    }

    /// The lowest id for this term's stripes. It derives from the time, so that masters which are new or have lost
    /// part of their log do not repeat an id.
    pub fn first_stripe_id(&self, now: Duration, wall_ms: u64) -> StripeId {
        let term_ms = u64::try_from(now.saturating_sub(self.term_start).as_millis()).unwrap_or(0);
        StripeId(wall_ms.saturating_sub(term_ms) << 20)
    }
}
