//! The inputs to a plan, and the queries about volumes and servers that all planners share.

use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{
    ACTIVE_VOLUMES_PER_CLASS, COMPACT_GARBAGE_PERCENT, VOLUME_BYTES_MAX, VOLUME_FULL_PERCENT,
    VOLUME_HEADROOM_BYTES,
};
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::TieringPolicy;

use crate::limits::{
    ACTIVE_VOLUMES_PER_CLASS_MAX, HEAL_AFTER, HEAL_LAST_COPY_AFTER, VOLUME_GROW_PERCENT,
    VOLUMES_PER_DISK_MIN, VOLUMES_PER_DISK_TARGET,
};
use crate::live::{LiveNode, LiveState, VolumeReport};
use crate::state::{State, Volume};

/// The size classes that must always have a writable volume.
pub const SIZE_CLASSES: [SizeClass; 2] = [SizeClass::Small, SizeClass::Large];

/// Planning parameters. [`Policy::default`] takes them from the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Target number of ready volumes per size class on each server.
    pub active_per_class: usize,
    /// Maximum active volumes per size class on each server, including unwritable ones.
    pub active_per_class_max: usize,
    /// Maximum size of a volume.
    pub volume_bytes_max: u64,
    /// Fill level, in percent, above which a volume gets a successor.
    pub grow_percent: u64,
    /// Fill level, in percent, above which a volume is full.
    pub full_percent: u64,
    /// Free space above its reserve that a server needs to get a new volume.
    pub free_bytes_min: u64,
    /// The tiering settings, if this master was given any.
    pub tiering: Option<TieringPolicy>,
    pub healing: HealingPolicy,
    /// Whether balance and placement moves start without an operator's request.
    pub auto_balance: bool,
    /// Whether all servers are directories of the one `hay server` that also runs this master.
    pub is_standalone: bool,
    /// Whether that server is configured with exactly one warm directory.
    pub has_sole_warm_directory: bool,
}

/// The settings of automatic repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealingPolicy {
    /// How long a server must be absent before it is replaced. `None` turns automatic repair off.
    pub after: Option<Duration>,
    /// The same delay for a volume that one more failure would lose.
    pub last_copy_after: Duration,
    /// The rate limit of each target, also for repairs that an operator starts. Without one, a target uses its idle
    /// capacity.
    pub bytes_per_s: Option<u64>,
}

impl Default for HealingPolicy {
    fn default() -> Self {
        Self { after: Some(HEAL_AFTER), last_copy_after: HEAL_LAST_COPY_AFTER, bytes_per_s: None }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            active_per_class: ACTIVE_VOLUMES_PER_CLASS,
            active_per_class_max: ACTIVE_VOLUMES_PER_CLASS_MAX,
            volume_bytes_max: VOLUME_BYTES_MAX,
            grow_percent: VOLUME_GROW_PERCENT,
            full_percent: VOLUME_FULL_PERCENT,
            free_bytes_min: VOLUME_HEADROOM_BYTES,
            tiering: None,
            healing: HealingPolicy::default(),
            auto_balance: true,
            is_standalone: false,
            has_sole_warm_directory: false,
        }
    }
}

/// All inputs to a plan.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The soft state from heartbeats.
    pub live: &'a LiveState,
    /// The leader's monotonic time.
    pub now: Duration,
    /// The leader's wall clock, in Unix milliseconds.
    pub wall_ms: u64,
    pub policy: &'a Policy,
}

/// How full a volume is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FillLevel {
    Normal,
    NearlyFull,
    Full,
}

fn reaches_percent(bytes: u64, total: u64, percent: u64) -> bool {
    u128::from(bytes) * 100 >= u128::from(total) * u128::from(percent)
}

impl View<'_> {
    /// Whether a server is being emptied, by an operator's drain or because it is a retired directory.
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.state.maintenance.draining.contains(&node) || self.live.is_draining(node)
    }

    /// The fewest replicas with which a new volume may start. Without `--replicas-min`, that is the replica count.
    pub fn replicas_min(&self) -> u8 {
        let replicas = self.state.configuration.replicas;
        self.state.replicas_min.unwrap_or(replicas).min(replicas)
    }

    /// Whether a maintenance window is open.
    pub fn in_maintenance(&self) -> bool {
        self.state.maintenance.window_end_ms.is_some_and(|end_ms| self.wall_ms < end_ms)
    }

    /// The tiering policy, if tiering is automatic: this master or some volume server has tier settings.
    pub fn tiering(&self) -> Option<TieringPolicy> {
        let is_configured =
            |live_node: &LiveNode| live_node.tiering.as_ref().is_some_and(|tiering| tiering.configured);
        let by_servers =
            || self.live.nodes().any(|(_, live_node)| is_configured(live_node)).then(TieringPolicy::default);
        self.policy.tiering.or_else(by_servers)
    }

    /// Free space above its reserve that a server needs to get a new volume.
    pub(super) fn headroom_bytes(&self, live_node: &LiveNode) -> u64 {
        live_node
            .tiering
            .as_ref()
            .and_then(|tiering| tiering.headroom_bytes)
            .unwrap_or(self.policy.free_bytes_min)
    }

    /// Whether all members report the volume as writable in the map's epoch.
    pub(super) fn writable(&self, id: VolumeId, volume: &Volume) -> bool {
        volume.state == VolumeState::Writable
            && self.state.sealing(id).is_none()
            && volume.members.iter().all(|member| {
                self.live.report(member.node, id, self.now).is_some_and(|report| {
                    report.state == VolumeState::Writable
                        && !report.backfilling
                        && report.epoch == volume.epoch
                        && report.read_only_reason.is_none()
                })
            })
    }

    /// Whether all members report the volume as empty and none was rolled back. Dropping a rolled-back volume
    /// would lose its data permanently, even if the right directory were restored later.
    pub(super) fn is_empty(&self, id: VolumeId, volume: &Volume) -> bool {
        let mut reports = volume.members.iter().map(|member| self.live.report(member.node, id, self.now));
        reports.all(|report| report.is_some_and(VolumeReport::is_empty))
            && !volume.members.iter().any(|member| self.is_rolled_back(member.node, id))
    }

    /// Whether a replica was rolled back: it is shorter than previously reported, or is the index of an earlier
    /// stripe. The server is unaware of this and reports it as complete.
    pub(crate) fn is_rolled_back(&self, node: NodeId, id: VolumeId) -> bool {
        let Some(LiveNode { volumes, .. }) = self.live.reporting(node, self.now) else { return false };
        volumes.get(id).is_some_and(|report| {
            report
                .tiering
                .stripe
                .is_some_and(|own| self.state.stripe(id).is_some_and(|stripe| own < stripe.id))
                || volumes.is_rolled_back(id)
        })
    }

    /// Whether a server has enough free space above its reserve. A server that has only just run out rejects
    /// appends itself.
    pub(super) fn has_space(&self, node: NodeId) -> bool {
        self.live.node(node).is_some_and(|live| live.free_bytes >= self.headroom_bytes(live))
    }

    /// Size of the largest reported replica.
    pub(super) fn size(&self, id: VolumeId, volume: &Volume) -> u64 {
        let reports = volume.members.iter().filter_map(|member| self.live.report(member.node, id, self.now));
        reports.map(|report| report.size_bytes).max().unwrap_or(0)
    }

    /// A volume's target size, which can be below the maximum. If a member has no space for a successor, the
    /// target is the maximum, because writers have no alternative there.
    pub(super) fn target_bytes(&self, volume: &Volume) -> u64 {
        let max = self.policy.volume_bytes_max;
        if !volume.members.iter().all(|member| self.has_space(member.node)) {
            return max;
        }
        let disks = volume.members.iter().filter_map(|member| self.live.node(member.node));
        disks.map(|live| self.target_bytes_on(live)).min().map_or(max, |bytes| bytes.min(max))
    }

    /// The target volume size on one server. On a full disk, compaction has three quarters of the reserve for
    /// a volume's live data. Volumes must be small enough for that, so that space can be reclaimed however
    /// the deletes are spread.
    ///
    /// With very many volumes the target grows anyway, and more of each must be deleted before it can be
    /// compacted. Every volume may keep a little live data forever, and the server would otherwise run out of
    /// file descriptors.
    pub(super) fn target_bytes_on(&self, live: &LiveNode) -> u64 {
        if live.total_bytes == 0 {
            // Some servers do not report their disk size.
            return self.policy.volume_bytes_max;
        }
        let live_bytes_max = live.reserve_bytes / 2;
        let bytes = live_bytes_max.saturating_mul(100) / (100 - COMPACT_GARBAGE_PERCENT);
        let count = (live.volumes.count() as u64).max(VOLUMES_PER_DISK_TARGET);
        let bytes = bytes.max(self.headroom_bytes(live)).saturating_mul(count) / VOLUMES_PER_DISK_TARGET;
        bytes.min(live.total_bytes / VOLUMES_PER_DISK_MIN).max(self.headroom_bytes(live))
    }

    /// Whether a volume has reached `percent` of its target size.
    pub(super) fn has_reached(&self, id: VolumeId, volume: &Volume, percent: u64) -> bool {
        reaches_percent(self.size(id, volume), self.target_bytes(volume), percent)
    }

    /// A volume's fill level. It is full only near the maximum size. Above its target size it keeps accepting
    /// appends, and is [sealed](super::writes::garbage) once writers have other volumes.
    pub(super) fn fill_level(&self, id: VolumeId, volume: &Volume) -> FillLevel {
        if reaches_percent(self.size(id, volume), self.policy.volume_bytes_max, self.policy.full_percent) {
            FillLevel::Full
        } else if self.has_reached(id, volume, self.policy.grow_percent) {
            FillLevel::NearlyFull
        } else {
            FillLevel::Normal
        }
    }
}
