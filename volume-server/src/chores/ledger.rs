//! What is wanted, what is under way, and how the last chores ended. No I/O, no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::VolumeId;

use super::{Chore, ChoreState, ChoreStatus, Undone};
use crate::limits::{CHORE_AGAIN, CHORE_AGAIN_MAX};

/// One line.
struct Entry {
    status: ChoreStatus,
    /// Somebody asked for it, as the so manieth.
    wanted: Option<u64>,
    /// In a row.
    failures: u32,
    /// Not done by itself before, on the monotonic clock.
    again_from: Duration,
}

/// A line for each chore of a volume that anybody has thought of since the start: no more than there are volumes and kinds.
#[derive(Default)]
pub(super) struct Ledger {
    entries: BTreeMap<(VolumeId, Chore), Entry>,
    asked: u64,
    /// So many bytes found no room for a compaction, and until when that is taken to be so.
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

    /// Somebody asks for a chore. One that is under way, or waits already, is not done twice for that.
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

    /// What somebody asked for first.
    pub fn wanted(&self) -> Option<(VolumeId, Chore)> {
        let wanted = self.entries.iter().filter_map(|(what, entry)| Some((entry.wanted?, *what)));
        wanted.min().map(|(_, what)| what)
    }

    /// Whether a chore has failed a while ago, and is not tried again by itself yet.
    pub fn rests(&self, volume: VolumeId, chore: Chore, now: Duration) -> bool {
        self.entries.get(&(volume, chore)).is_some_and(|entry| now < entry.again_from)
    }

    /// Whether a compaction that leaves so many bytes would find no room either: a full disk may have thousands of volumes, and not each of
    /// them has to be refused by itself.
    pub fn lacks_room_for(&self, live_bytes: u64, now: Duration) -> bool {
        self.no_room_for.is_some_and(|(least, until)| live_bytes >= least && now < until)
    }

    /// Its turn has come. Whether somebody has asked for it.
    pub fn begin(&mut self, volume: VolumeId, chore: Chore) -> bool {
        let entry = self.entry(volume, chore);
        let status = &mut entry.status;
        (status.state, status.done_bytes, status.of_bytes, status.damaged) = (ChoreState::Busy, 0, 0, 0);
        entry.wanted.take().is_some()
    }

    /// It goes on later.
    pub fn put_off(&mut self, volume: VolumeId, chore: Chore) {
        self.entry(volume, chore).status.state = ChoreState::Idle;
    }

    /// Of the one that is under way.
    pub fn change(&mut self, volume: VolumeId, chore: Chore, change: impl FnOnce(&mut ChoreStatus)) {
        change(&mut self.entry(volume, chore).status);
    }

    /// It is over: `ended` says in words what came of it, or why nothing did.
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
                    // It may have made some.
                    self.no_room_for = None;
                }
            }
            Err(Undone { reason, no_room_for: None }) => {
                (entry.status.state, entry.status.result) = (ChoreState::Failed, reason);
                let pause = CHORE_AGAIN.saturating_mul(1 << entry.failures.min(16));
                entry.failures += 1;
                entry.again_from = now + pause.min(CHORE_AGAIN_MAX);
            }
            // Room may come at any time, and to ask for it costs nothing.
            Err(Undone { reason, no_room_for: Some(live_bytes) }) => {
                (entry.status.state, entry.status.result) = (ChoreState::Failed, reason);
                entry.again_from = now + CHORE_AGAIN;
                if !self.lacks_room_for(live_bytes, now) {
                    self.no_room_for = Some((live_bytes, now + CHORE_AGAIN));
                }
            }
        }
    }

    /// Forgets volumes that are gone.
    pub fn keep(&mut self, is_there: impl Fn(VolumeId) -> bool) {
        self.entries.retain(|(volume, _), _| is_there(*volume));
    }

    /// All lines, by volume.
    pub fn status(&self) -> Vec<ChoreStatus> {
        self.entries.values().map(|entry| entry.status.clone()).collect()
    }
}
