//! The leader's soft state about salvages. A new leader finds stale files again, and waits for another request for
//! foreign shards. It repeats no copy, because the members keep what they have salvaged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::{Epoch, Incarnation, NodeId, VolumeId};
use hay_common::tiers::{Cleanup, CleanupKind, ShardId, StripeLayout, StripeSummary};

use super::VolumeReport;
use crate::limits::{SALVAGE_RETRY, SALVAGE_RETRY_MAX, SALVAGES_MAX};

/// What a salvage copies from, and then deletes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OldData {
    /// A stale file. The salvage starts again if any field changes.
    File {
        node: NodeId,
        epoch: Epoch,
        incarnation: Option<Incarnation>,
        size_bytes: u64,
    },
    Shards(ForeignStripe),
}

impl OldData {
    pub fn file(node: NodeId, report: &VolumeReport) -> Self {
        Self::File {
            node,
            epoch: report.epoch,
            incarnation: report.incarnation,
            size_bytes: report.size_bytes,
        }
    }

    pub fn size_bytes(&self) -> u64 {
        match self {
            Self::File { size_bytes, .. } => *size_bytes,
            Self::Shards(stripe) => stripe.readable.as_ref().map_or(0, |(summary, _)| summary.data_bytes),
        }
    }
}

/// The reported shards of a stripe that was abandoned, or that other masters created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForeignStripe {
    pub files: BTreeSet<(NodeId, ShardId)>,
    /// `None` if no file has a readable header.
    pub readable: Option<(StripeSummary, StripeLayout)>,
}

impl ForeignStripe {
    /// Whether it has the K shards that give all its data.
    pub fn is_complete(&self) -> bool {
        self.readable.as_ref().is_some_and(|(_, layout)| {
            layout.addresses.iter().filter(|address| !address.is_empty()).count() >= layout.scheme.data()
        })
    }
}

#[derive(Debug)]
pub struct Salvage {
    pub data: OldData,
    /// An operator has agreed to delete the old data even if parts of it cannot be read.
    pub is_forced: bool,
    /// The volume's decoding has started, and the copy must follow without a delay.
    pub is_decoding: bool,
    /// The member that the latest step repairs, and the epoch that the step gave the volume.
    step: Option<(NodeId, Epoch)>,
    finished: BTreeSet<NodeId>,
    /// The steps that have started since one last succeeded.
    pub attempts: u32,
    pub retry_at: Duration,
}

impl Salvage {
    /// Whether the repair of `member` in `epoch` is a step of this salvage.
    pub fn is_step(&self, member: NodeId, epoch: Epoch) -> bool {
        self.step == Some((member, epoch))
    }

    /// Whether `member` has the old data's needles. Any other change of the volume raises its epoch, and may have
    /// replaced the member's file.
    pub fn has_finished(&self, member: NodeId, epoch: Epoch) -> bool {
        self.step.is_some_and(|(_, latest)| latest == epoch) && self.finished.contains(&member)
    }

    pub fn has_any_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    pub fn is_failing(&self) -> bool {
        self.attempts > 2
    }

    /// Records that `member` is about to be repaired in `epoch`.
    pub fn start_step(&mut self, member: NodeId, epoch: Epoch) {
        if self.step.is_none_or(|(_, latest)| latest.0.saturating_add(1) != epoch.0) {
            self.finished.clear();
        }
        self.step = Some((member, epoch));
        self.is_decoding = false;
    }

    /// Whether the volume should stay in its tier meanwhile. A salvage that waits or keeps failing must not fill a disk.
    pub fn is_advancing(&self) -> bool {
        self.is_decoding || self.step.is_some() && !self.is_failing()
    }

    /// Delays the next attempt, unless this one succeeds.
    pub fn count_attempt(&mut self, now: Duration) {
        self.retry_at =
            now + SALVAGE_RETRY.saturating_mul(2_u32.saturating_pow(self.attempts)).min(SALVAGE_RETRY_MAX);
        self.attempts = self.attempts.saturating_add(1);
    }
}

/// At most one salvage for each volume.
#[derive(Debug, Default)]
pub struct Salvages(BTreeMap<VolumeId, Salvage>);

impl Salvages {
    /// Adds the salvage of a stale file, if there is a free slot.
    pub fn offer(&mut self, id: VolumeId, data: OldData) {
        if self.0.len() < SALVAGES_MAX && !self.0.contains_key(&id) {
            self.request(id, data, false);
        }
    }

    /// Adds a salvage at an operator's request, in place of the volume's current one.
    pub fn request(&mut self, id: VolumeId, data: OldData, is_forced: bool) {
        if let Some(current) =
            self.0.get_mut(&id).filter(|current| current.data == data && current.is_forced == is_forced)
        {
            current.retry_at = Duration::ZERO;
            return;
        }
        self.0.insert(
            id,
            Salvage {
                data,
                is_forced,
                is_decoding: false,
                step: None,
                finished: BTreeSet::new(),
                attempts: 0,
                retry_at: Duration::ZERO,
            },
        );
    }

    pub fn end(&mut self, id: VolumeId) {
        self.0.remove(&id);
    }

    pub fn get(&self, id: VolumeId) -> Option<&Salvage> {
        self.0.get(&id)
    }

    pub fn get_mut(&mut self, id: VolumeId) -> Option<&mut Salvage> {
        self.0.get_mut(&id)
    }

    pub fn all(&self) -> impl Iterator<Item = (VolumeId, &Salvage)> {
        self.0.iter().map(|(id, salvage)| (*id, salvage))
    }

    pub(super) fn record_finished(&mut self, node: NodeId, cleanup: &Cleanup) {
        if let Some(salvage) = self.0.get_mut(&cleanup.volume)
            && cleanup.kind == CleanupKind::Salvage
            && salvage.is_step(node, cleanup.epoch)
        {
            salvage.finished.insert(node);
            salvage.attempts = 0;
            salvage.retry_at = Duration::ZERO;
        }
    }
}
