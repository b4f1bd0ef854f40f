//! The leader's soft state about automatic repair.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};

use crate::limits::{
    HEAL_ATTEMPTS_MAX, HEAL_CANCELLED_PAUSE, HEAL_RETRY, HEAL_RETRY_MAX, REPAIR_ESTIMATE_AFTER,
    SUPERSEDED_REPLICAS_MAX,
};

/// What the last planning pass found. Each volume is in one of the three counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairSummary {
    pub running: u32,
    /// Volumes whose repair will start by itself.
    pub waiting: u32,
    /// Volumes that `problem` keeps from being repaired.
    pub held_back: u32,
    /// The under-replicated volumes, in any of those counts, that no repair can currently help.
    pub irreparable: u32,
    /// The bytes that running repairs have copied to new servers.
    pub copied_bytes: u64,
    pub remaining_bytes: u64,
    /// The end of the shortest delay, on the leader's monotonic clock.
    pub starts_at: Option<Duration>,
    pub problem: Option<String>,
}

/// What the leader remembers of recent repairs.
#[derive(Debug, Default)]
pub struct RepairHistory {
    pub summary: RepairSummary,
    /// The bytes of the repairs that have finished since none was running or waiting.
    pub finished_bytes: u64,
    /// Since when repairs have been running, and the bytes that were done then.
    pub running_since: Option<(Duration, u64)>,
    /// The servers that moves must not copy to, because repairs are waiting for them.
    pub reserved: BTreeSet<NodeId>,
    attempts: BTreeMap<VolumeId, Attempts>,
    /// When each server last finished a repair.
    pub finished_at: BTreeMap<NodeId, Duration>,
    /// When operators cancelled repairs.
    cancelled: BTreeMap<VolumeId, Duration>,
    /// Replaced replicas that held no acknowledged needle that the members lacked.
    superseded: BTreeSet<(VolumeId, NodeId)>,
}

/// The recent automatic repairs of one volume.
#[derive(Debug, Clone, Copy)]
struct Attempts {
    started_at: Duration,
    backoff: Duration,
    /// The condition of the replicas at the last start.
    fingerprint: u64,
    /// Consecutive starts with that fingerprint.
    repeats: u32,
}

impl RepairHistory {
    pub fn done_bytes(&self) -> u64 {
        self.finished_bytes + self.summary.copied_bytes
    }

    /// The time that the remaining repairs need at their rate so far.
    pub fn time_left(&self, now: Duration) -> Option<Duration> {
        let (since, bytes_before) = self.running_since?;
        let elapsed = Some(now.saturating_sub(since)).filter(|elapsed| *elapsed >= REPAIR_ESTIMATE_AFTER)?;
        let bytes_per_s = self.done_bytes().saturating_sub(bytes_before) / elapsed.as_secs();
        Some(Duration::from_secs(self.summary.remaining_bytes.checked_div(bytes_per_s)?))
    }

    /// Records the start of an automatic repair, and doubles the time before the volume's next one.
    pub fn record_start(&mut self, volume: VolumeId, fingerprint: u64, now: Duration) {
        let before = self.attempts.get(&volume);
        let backoff = before.map_or(HEAL_RETRY, |before| HEAL_RETRY_MAX.min(before.backoff * 2));
        let repeats = before.filter(|before| before.fingerprint == fingerprint).map_or(0, |b| b.repeats) + 1;
        self.attempts.insert(volume, Attempts { started_at: now, backoff, fingerprint, repeats });
    }

    /// The earliest time for the volume's next automatic repair.
    pub fn retry_at(&self, volume: VolumeId) -> Duration {
        self.attempts.get(&volume).map_or(Duration::ZERO, |last| last.started_at + last.backoff)
    }

    /// Whether repairs have repeatedly left the replicas in this condition.
    pub fn is_futile(&self, volume: VolumeId, fingerprint: u64) -> bool {
        let last = self.attempts.get(&volume);
        last.is_some_and(|last| last.fingerprint == fingerprint && last.repeats >= HEAL_ATTEMPTS_MAX)
    }

    /// Records whether the last change that an operator made to a volume's repairs was a cancellation.
    pub fn set_cancelled(&mut self, volume: VolumeId, is_cancelled: bool, now: Duration) {
        match is_cancelled {
            true => self.cancelled.insert(volume, now),
            false => self.cancelled.remove(&volume),
        };
    }

    pub fn is_cancelled(&self, volume: VolumeId, now: Duration) -> bool {
        self.cancelled.get(&volume).is_some_and(|at| now < *at + HEAL_CANCELLED_PAUSE)
    }

    pub fn set_superseded(&mut self, volume: VolumeId, node: NodeId, is_superseded: bool) {
        match is_superseded && self.superseded.len() < SUPERSEDED_REPLICAS_MAX {
            true => self.superseded.insert((volume, node)),
            false => self.superseded.remove(&(volume, node)),
        };
    }

    pub fn is_superseded(&self, volume: VolumeId, node: NodeId) -> bool {
        self.superseded.contains(&(volume, node))
    }

    /// Forgets the repairs of volumes that have recovered. A volume that fails again soon keeps its backoff.
    pub fn expire(&mut self, needs_repair: impl Fn(VolumeId) -> bool, now: Duration) {
        self.attempts.retain(|id, last| now < last.started_at + HEAL_RETRY_MAX * 2 || needs_repair(*id));
        self.cancelled.retain(|id, at| now < *at + HEAL_CANCELLED_PAUSE && needs_repair(*id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_follows_the_rate_since_the_start() {
        let summary = RepairSummary { copied_bytes: 700, remaining_bytes: 5_000, ..RepairSummary::default() };
        let since = Duration::from_secs(10);
        let history =
            RepairHistory { summary, running_since: Some((since, 100)), ..RepairHistory::default() };
        assert_eq!(history.time_left(since + Duration::from_secs(59)), None);
        assert_eq!(history.time_left(since + Duration::from_mins(1)), Some(Duration::from_secs(500)));
    }
}
