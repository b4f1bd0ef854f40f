//! What the leader should do next, and what it may lease: functions of the state and of what heartbeats say.

mod adopt;
mod compare;
mod confirm;
mod copies;
mod decide;
mod garbage;
mod growth;
mod lease;
mod leftovers;
mod manual;
mod mixed;
mod placement;
mod repair;
mod survey;

#[cfg(test)]
mod tests;

pub use adopt::{Adoption, Left, Plan as AdoptionPlan, adoptions, merges, pass_over, unknown};
pub use compare::differing;
pub use confirm::confirm;
pub use decide::{Plan, decide};
pub use growth::{Excluded, excluded};
pub use lease::{Shortage, covers_all, select, shortage};
pub use leftovers::{Strays, gone, strays};
pub use manual::{Unsealable, further, seal_now};
pub use mixed::{Held, Mixed, awaited, lose, mixed};
pub use repair::{Cancelled, Irreparable, Repair, RepairStep, even_out, give_up, repair};
pub use survey::{Lacking, Survey, survey};

use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{
    ACTIVE_VOLUMES_PER_CLASS, COMPACT_GARBAGE_PERCENT, VOLUME_BYTES_MAX, VOLUME_FULL_PERCENT,
    VOLUME_ROOM_BYTES,
};
use hay_common::model::{SizeClass, VolumeState};

use crate::limits::{
    ACTIVE_VOLUMES_PER_CLASS_MAX, VOLUME_GROW_PERCENT, VOLUMES_PER_DISK_MANY, VOLUMES_PER_DISK_MIN,
};
use crate::live::{Live, LiveNode, VolumeReport};
use crate::state::{State, Volume};

/// The classes that writers need at any time.
pub const SIZES: [SizeClass; 2] = [SizeClass::Small, SizeClass::Large];

/// The numbers that plans go by. [`Policy::default`] takes them from the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Volumes of one class that a server should have ready.
    pub active_per_class: usize,
    /// … and the most, with those that nobody can write to.
    pub active_per_class_max: usize,
    /// Bytes of a full volume.
    pub volume_bytes_max: u64,
    /// Above this share a volume gets a successor, in percent.
    pub grow_percent: u64,
    /// Above this share a volume is full, in percent.
    pub full_percent: u64,
    /// Free bytes above its own reserve below which a server gets no further volume.
    pub free_bytes_min: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            active_per_class: ACTIVE_VOLUMES_PER_CLASS,
            active_per_class_max: ACTIVE_VOLUMES_PER_CLASS_MAX,
            volume_bytes_max: VOLUME_BYTES_MAX,
            grow_percent: VOLUME_GROW_PERCENT,
            full_percent: VOLUME_FULL_PERCENT,
            free_bytes_min: VOLUME_ROOM_BYTES,
        }
    }
}

/// State, reports and time: all that a plan looks at.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// What the masters agree on.
    pub state: &'a State,
    /// What heartbeats say.
    pub live: &'a Live,
    /// The leader's monotonic time.
    pub now: Duration,
    /// The numbers.
    pub policy: &'a Policy,
}

/// How far a volume is from its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fill {
    Roomy,
    NearlyFull,
    Full,
}

fn is_share(bytes: u64, of: u64, percent: u64) -> bool {
    u128::from(bytes) * 100 >= u128::from(of) * u128::from(percent)
}

impl View<'_> {
    /// Whether all members report the volume writable in the map's epoch.
    fn writable(&self, id: VolumeId, volume: &Volume) -> bool {
        volume.state == VolumeState::Writable
            && self.state.sealing(id).is_none()
            && volume.members.iter().all(|member| {
                self.live.report(member.node, id, self.now).is_some_and(|report| {
                    report.state == VolumeState::Writable
                        && !report.filling
                        && report.epoch == volume.epoch
                        && report.read_only_reason.is_none()
                })
            })
    }

    /// Whether all members have a volume, and say that nothing was ever stored there. None may have said otherwise before: the map would forget the
    /// volume, and what it held be lost for good though the right directory was put back.
    fn is_blank(&self, id: VolumeId, volume: &Volume) -> bool {
        let mut reports = volume.members.iter().map(|member| self.live.report(member.node, id, self.now));
        reports.all(|report| report.is_some_and(VolumeReport::is_blank))
            && !volume.members.iter().any(|member| self.is_set_back(member.node, id))
    }

    /// Whether a server has less of a volume than it once said. It does not know, and calls its copy whole.
    pub(crate) fn is_set_back(&self, node: NodeId, id: VolumeId) -> bool {
        let is_there = self.live.report(node, id, self.now).is_some();
        is_there && self.live.node(node).is_some_and(|known| known.volumes.is_set_back(id))
    }

    /// Whether a server has room above its reserve; one that only just has none refuses by itself.
    fn has_room(&self, node: NodeId) -> bool {
        self.live.node(node).is_some_and(|live| live.free_bytes >= self.policy.free_bytes_min)
    }

    /// Bytes of the largest copy that is there.
    fn size(&self, id: VolumeId, volume: &Volume) -> u64 {
        let reports = volume.members.iter().filter_map(|member| self.live.report(member.node, id, self.now));
        reports.map(|report| report.size_bytes).max().unwrap_or(0)
    }

    /// How large a volume should become, which is less than it may: one that stands where no other could be made goes on to the end, for writers have
    /// nothing else there.
    fn bytes_wanted(&self, volume: &Volume) -> u64 {
        let most = self.policy.volume_bytes_max;
        if !volume.members.iter().all(|member| self.has_room(member.node)) {
            return most;
        }
        let disks = volume.members.iter().filter_map(|member| self.live.node(member.node));
        disks.map(|live| self.bytes_wanted_on(live)).min().map_or(most, |bytes| bytes.min(most))
    }

    /// On a disk that is full a compaction has half of the reserve for what is left of a volume: only then does the room of deleted files come
    /// back there, however they are spread. Where there are very many volumes further ones are larger all the same, and more of each has to be
    /// deleted for that: a little may be left of every one for ever, and in the end the server could open no more files.
    fn bytes_wanted_on(&self, live: &LiveNode) -> u64 {
        if live.total_bytes == 0 {
            // Some servers don't tell.
            return self.policy.volume_bytes_max;
        }
        let left = live.reserve_bytes / 2;
        let bytes = left.saturating_mul(100) / (100 - COMPACT_GARBAGE_PERCENT);
        let count = (live.volumes.count() as u64).max(VOLUMES_PER_DISK_MANY);
        let bytes = bytes.max(self.policy.free_bytes_min).saturating_mul(count) / VOLUMES_PER_DISK_MANY;
        bytes.min(live.total_bytes / VOLUMES_PER_DISK_MIN).max(self.policy.free_bytes_min)
    }

    /// Whether a volume has so many percent of what it should become at the most.
    fn has_share(&self, id: VolumeId, volume: &Volume, percent: u64) -> bool {
        is_share(self.size(id, volume), self.bytes_wanted(volume), percent)
    }

    /// One that is larger than it should become takes more until others can take its place, and is full only at the very end: it is
    /// [sealed](garbage) when writers have others.
    fn fill(&self, id: VolumeId, volume: &Volume) -> Fill {
        if is_share(self.size(id, volume), self.policy.volume_bytes_max, self.policy.full_percent) {
            Fill::Full
        } else if self.has_share(id, volume, self.policy.grow_percent) {
            Fill::NearlyFull
        } else {
            Fill::Roomy
        }
    }
}
