//! Tracks requested, running and finished background jobs. Does no I/O and reads no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::VolumeId;

use super::{Chore, ChoreState, ChoreStatus, Undone};
use crate::limits::{CHORE_AGAIN, CHORE_AGAIN_MAX, CHORES_POLL_WHEN_FULL};

/// The state of one kind of job on one volume.
struct Entry {
    status: ChoreStatus,
    /// The sequence number of a pending request for this job.
    wanted: Option<u64>,
    /// Consecutive failures.
    failures: u32,
    /// The end of the retry backoff, on the monotonic clock. Requests ignore it.
    again_from: Duration,
}

/// One entry for each job requested or run since startup, so at most one per volume and kind.
#[derive(Default)]
pub(super) struct Ledger {
    entries: BTreeMap<(VolumeId, Chore), Entry>,
    asked: u64,
    /// The live bytes of a compaction that lacked free space, and the time until which that result is cached.
    no_room_for: Option<(u64, Duration)>,
}

impl Ledger {
    fn entry(&mut self, volume: VolumeId, chore: Chore) -> &mut Entry {
        self.entries.entry((volume, chore)).or_insert_with(|| Entry {
            status: ChoreStatus {
                volume,
                chore,
                state: ChoreState::Idle,
                done_bytes: 0,
                of_bytes: 0,
                ended_ms: None,
                result: String::new(),
                damaged: 0,
            },
            wanted: None,
            failures: 0,
            again_from: Duration::ZERO,
        })
    }

    /// Requests a job. Has no effect if the job is already running or requested.
    pub fn want(&mut self, volume: VolumeId, chore: Chore) {
        let asked = self.asked + 1;
        let entry = self.entry(volume, chore);
        let is_under_way = matches!(entry.status.state, ChoreState::Busy | ChoreState::Throttled);
        if !is_under_way && entry.wanted.is_none() {
            entry.wanted = Some(asked);
            entry.status.state = ChoreState::Idle;
            self.asked = asked;
        }
    }

    /// Returns the oldest pending request.
    pub fn wanted(&self) -> Option<(VolumeId, Chore)> {
        let wanted = self.entries.iter().filter_map(|(what, entry)| Some((entry.wanted?, *what)));
        wanted.min().map(|(_, what)| what)
    }

    /// Whether the job is in its retry backoff after a failure.
    pub fn rests(&self, volume: VolumeId, chore: Chore, now: Duration) -> bool {
        self.entries.get(&(volume, chore)).is_some_and(|entry| now < entry.again_from)
    }

    /// Whether a compaction with this many live bytes is known to lack free space. A full disk may hold
    /// thousands of volumes, and this avoids trying each one.
    pub fn lacks_room_for(&self, live_bytes: u64, now: Duration) -> bool {
        self.no_room_for.is_some_and(|(least, until)| live_bytes >= least && now < until)
    }

    /// Marks the job as running. Returns whether it was requested.
    pub fn begin(&mut self, volume: VolumeId, chore: Chore) -> bool {
        let entry = self.entry(volume, chore);
        let status = &mut entry.status;
        (status.state, status.done_bytes, status.of_bytes, status.damaged) = (ChoreState::Busy, 0, 0, 0);
        entry.wanted.take().is_some()
    }

    /// Marks the job as postponed.
    pub fn put_off(&mut self, volume: VolumeId, chore: Chore) {
        self.entry(volume, chore).status.state = ChoreState::Idle;
    }

    /// Updates the status of the running job.
    pub fn change(&mut self, volume: VolumeId, chore: Chore, change: impl FnOnce(&mut ChoreStatus)) {
        change(&mut self.entry(volume, chore).status);
    }

    /// Records the end of a job. `ended` describes its result or failure.
    pub fn ended(
        &mut self,
        volume: VolumeId,
        chore: Chore,
        ended: Result<String, Undone>,
        wall_ms: u64,
        now: Duration,
    ) {
        let entry = self.entry(volume, chore);
        entry.status.ended_ms = Some(wall_ms);
        match ended {
            Ok(result) => {
                (entry.status.state, entry.status.result) = (ChoreState::Done, result);
                (entry.failures, entry.again_from) = (0, Duration::ZERO);
                if chore == Chore::Compact {
                    // The compaction may have freed space.
                    self.no_room_for = None;
                }
            }
            Err(Undone { reason, no_room_for: None }) => {
                (entry.status.state, entry.status.result) = (ChoreState::Failed, reason);
                let pause = CHORE_AGAIN.saturating_mul(1 << entry.failures.min(16));
                entry.failures += 1;
                entry.again_from = now + pause.min(CHORE_AGAIN_MAX);
            }
            // Space may be freed at any time, so the delay is fixed. It ends early if deletes shrink the volume.
            Err(Undone { reason, no_room_for: Some(live_bytes) }) => {
                (entry.status.state, entry.status.result) = (ChoreState::Failed, reason);
                entry.again_from = now + CHORES_POLL_WHEN_FULL;
                if !self.lacks_room_for(live_bytes, now) {
                    self.no_room_for = Some((live_bytes, now + CHORE_AGAIN));
                }
            }
        }
    }

    /// Drops the entries of volumes that no longer exist.
    pub fn keep(&mut self, is_there: impl Fn(VolumeId) -> bool) {
        self.entries.retain(|(volume, _), _| is_there(*volume));
    }

    /// Returns the status of every job, sorted by volume.
    pub fn status(&self) -> Vec<ChoreStatus> {
        self.entries.values().map(|entry| entry.status.clone()).collect()
    }
}
