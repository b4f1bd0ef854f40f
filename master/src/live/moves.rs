//! The leader's soft state about moves.
//!
//! A *copy* is the transfer of one replica.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};

use crate::limits::{
    BALANCE_CANCELLED_PAUSE, BALANCE_MOVES_PER_REPLICA_MAX, BALANCE_RETRY_WAIT_MAX, MOVE_RETRY,
    MOVE_RETRY_MAX,
};
use crate::state::TierLabel;

/// What the leader remembers of recent moves.
#[derive(Debug, Default)]
pub struct MoveHistory {
    /// Directories whose usage exceeded `pressure_percent` and has not yet fallen to `relief_percent`.
    pub pressured: BTreeSet<NodeId>,
    /// Why the last full plan left an idle volume replicated.
    pub coding_blocker: Option<String>,
    /// The tiers in which balancing has started and not finished.
    pub uneven_tiers: BTreeSet<TierLabel>,
    /// No balance plan is made before this time.
    pub next_balance_plan: Duration,
    manual_balancing: Option<ManualBalancing>,
    delays: HashMap<VolumeId, Delay>,
    /// The epoch of each volume's latest copy, and when it was first requested.
    copy_requests: HashMap<VolumeId, (Epoch, Duration)>,
}

/// Bounds manual balancing, which could otherwise follow new writes forever.
#[derive(Debug)]
struct ManualBalancing {
    /// Volumes created later stay where they are.
    last_volume: VolumeId,
    /// Committed moves of each volume.
    moves: HashMap<VolumeId, usize>,
}

#[derive(Debug)]
struct Delay {
    length: Duration,
    until: Duration,
    reason: String,
}

impl MoveHistory {
    /// Delays the volume's next copy, twice as long as after its last failure.
    pub fn record_failure(&mut self, volume: VolumeId, reason: String, now: Duration) {
        let length =
            self.delays.get(&volume).map_or(MOVE_RETRY, |delay| MOVE_RETRY_MAX.min(delay.length * 2));
        self.delay(volume, length, reason, now);
    }

    /// Keeps the planner from starting the same move again at once.
    pub fn record_cancellation(&mut self, volume: VolumeId, now: Duration) {
        self.delay(volume, MOVE_RETRY_MAX, "an operator cancelled its move".to_owned(), now);
    }

    fn delay(&mut self, volume: VolumeId, length: Duration, reason: String, now: Duration) {
        self.copy_requests.remove(&volume);
        self.delays.retain(|_, delay| now < delay.until + MOVE_RETRY_MAX);
        self.delays.insert(volume, Delay { length, until: now + length, reason });
    }

    pub fn clear(&mut self, volume: VolumeId) {
        self.delays.remove(&volume);
        self.copy_requests.remove(&volume);
    }

    pub fn record_commit(&mut self, volume: VolumeId) {
        self.clear(volume);
        if let Some(balancing) = &mut self.manual_balancing {
            *balancing.moves.entry(volume).or_default() += 1;
        }
    }

    /// Follows the masters' balancing flag. `last_volume` is the newest volume while the flag is set.
    pub fn track_manual_balancing(&mut self, last_volume: Option<VolumeId>) {
        let known = self.manual_balancing.take();
        self.manual_balancing = last_volume
            .map(|last_volume| known.unwrap_or(ManualBalancing { last_volume, moves: HashMap::new() }));
    }

    pub fn reset_balancing(&mut self) {
        self.uneven_tiers.clear();
        (self.next_balance_plan, self.manual_balancing) = (Duration::ZERO, None);
    }

    /// Keeps automatic balancing from starting again at once. A new request for balancing ends the pause.
    pub fn cancel_balancing(&mut self, now: Duration) {
        self.reset_balancing();
        self.next_balance_plan = now + BALANCE_CANCELLED_PAUSE;
    }

    /// Whether manual balancing may still move a volume that has this many replicas.
    pub fn may_balance(&self, volume: VolumeId, replicas: usize) -> bool {
        self.manual_balancing.as_ref().is_none_or(|ManualBalancing { last_volume, moves }| {
            let moved = moves.get(&volume).copied().unwrap_or(0);
            volume <= *last_volume && moved < replicas * BALANCE_MOVES_PER_REPLICA_MAX
        })
    }

    /// Whether the volume's delay is short enough for balancing to wait for it.
    pub fn retries_soon(&self, volume: VolumeId) -> bool {
        self.delays.get(&volume).is_some_and(|delay| delay.length <= BALANCE_RETRY_WAIT_MAX)
    }

    pub(super) fn record_copy_request(&mut self, volume: VolumeId, epoch: Epoch, now: Duration) {
        let first = self.copy_requested_at(volume, epoch).unwrap_or(now);
        self.copy_requests.insert(volume, (epoch, first));
    }

    /// When the copy of this epoch was first requested.
    pub fn copy_requested_at(&self, volume: VolumeId, epoch: Epoch) -> Option<Duration> {
        self.copy_requests.get(&volume).filter(|(known, _)| *known == epoch).map(|(_, at)| *at)
    }

    /// Why the volume must not be copied yet.
    pub fn delay_reason(&self, volume: VolumeId, now: Duration) -> Option<&str> {
        self.delays.get(&volume).filter(|delay| now < delay.until).map(|delay| delay.reason.as_str())
    }
}
