//! The volumes that one server has reported, with incrementally maintained summaries. A server can have
//! 100,000 volumes, so work done on every heartbeat must not scan them all.
//!
//! `names_digest` is a hash of the keys and cookies of a sealed replica's needles.

use std::collections::{BTreeSet, HashMap, HashSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::{VolumeState, volumes_digest};

use super::messages::VolumeReport;

/// The latest report of each volume on one server.
#[derive(Debug)]
pub struct ReportedVolumes {
    node: NodeId,
    volumes: HashMap<VolumeId, VolumeReport>,
    /// Digest over `volumes`.
    digest: u64,
    /// Total size of `volumes`.
    bytes: u64,
    /// Volumes that are unwritable because of a fault on this server.
    failed: BTreeSet<VolumeId>,
    /// Volumes that are healthy and empty.
    empty: BTreeSet<VolumeId>,
    /// Volumes that are being copied to this server.
    backfilling: BTreeSet<VolumeId>,
    /// Reports from the previous stream, kept until the new stream's full report is complete.
    previous: HashMap<VolumeId, VolumeReport>,
    /// Volumes that are shorter than previously reported and have not been repaired since.
    rolled_back: BTreeSet<VolumeId>,
    /// The highest volume id that this stream has reported.
    highest: VolumeId,
}

impl VolumeReport {
    /// Whether the replica has no known problem.
    pub fn is_healthy(&self) -> bool {
        !self.incomplete && !self.backfilling && !self.needs_rebuild()
    }

    /// Whether the replica may have lost needles, as after a torn write, but has no other problem and knows of
    /// no particular loss.
    pub fn is_only_incomplete(&self) -> bool {
        self.incomplete && !self.backfilling && !self.needs_rebuild() && self.backfill_problem.is_none()
    }

    /// Whether the replica is unwritable or corrupt, so that it must be rebuilt here or on another server.
    pub fn needs_rebuild(&self) -> bool {
        self.read_only_reason.is_some() || self.damaged > 0
    }

    /// Whether live needles are corrupt. `damaged` also counts the superblock, which reads do not need.
    pub fn has_corrupt_needles(&self) -> bool {
        self.damaged > u32::from(self.first_damaged == 0)
    }

    /// What the server has found wrong with the volume's objects in the bucket.
    pub fn object_problem(&self) -> Option<&str> {
        self.tiering.bucket.as_ref()?.problem.as_deref()
    }

    /// Whether the file may have lost needles, or has corrupt ones.
    pub fn may_lack_needles(&self) -> bool {
        self.incomplete || self.opened_corrupt || self.has_corrupt_needles()
    }

    /// Whether the replica is healthy and empty.
    pub fn is_empty(&self) -> bool {
        self.needles == 0 && self.is_healthy()
    }

    /// Whether a writable replica is shorter than before but reports no problem. A writable file only grows,
    /// so it has lost data: the directory was restored from an old copy, the machine was reverted to a
    /// snapshot, or the disk lost the end of the file.
    fn has_shrunk(&self, previous: &Self) -> bool {
        self.state == VolumeState::Writable && self.is_healthy() && self.size_bytes < previous.size_bytes
    }

    fn digest(&self) -> u64 {
        volumes_digest([(self.id, self.epoch, self.state)])
    }
}

impl ReportedVolumes {
    /// Creates an empty set for a server that has not reported yet.
    pub fn new(node: NodeId) -> Self {
        let (volumes, previous) = (HashMap::new(), HashMap::new());
        let (failed, empty, rolled_back) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        Self {
            node,
            volumes,
            digest: 0,
            bytes: 0,
            failed,
            empty,
            backfilling: BTreeSet::new(),
            previous,
            rolled_back,
            highest: VolumeId(0),
        }
    }

    /// Creates the set for a new stream. `before` is the set from the server's previous stream.
    pub fn for_new_stream(node: NodeId, before: Option<Self>) -> Self {
        let Some(Self { volumes: mut previous, previous: unconfirmed, rolled_back, .. }) = before else {
            return Self::new(node);
        };
        // The previous stream may have ended before its full report was complete.
        for (id, report) in unconfirmed {
            previous.entry(id).or_insert(report);
        }
        Self { previous, rolled_back, ..Self::new(node) }
    }

    /// Records a volume's report. Returns whether the volume is new, or its health or needle digest has
    /// changed.
    pub fn put(&mut self, report: VolumeReport) -> bool {
        let id = report.id;
        self.highest = self.highest.max(id);
        let is_own_fault = report.failed_replica.is_none_or(|failed| failed == self.node);
        let has_failed = report.read_only_reason.is_some() && is_own_fault && !report.backfilling;
        let health = |report: &VolumeReport| {
            (
                report.is_healthy(),
                report.is_only_incomplete(),
                report.has_corrupt_needles(),
                report.may_lack_needles(),
                report.object_problem().is_some(),
                report.names_digest,
                report.tiering.stripe,
            )
        };
        let new_health = health(&report);
        set_membership(&mut self.failed, id, has_failed);
        set_membership(&mut self.empty, id, report.is_empty());
        set_membership(&mut self.backfilling, id, report.backfilling);
        if let Some(previous) = self.previous.get(&id).filter(|previous| report.has_shrunk(previous))
            && self.rolled_back.insert(id)
        {
            tracing::warn!(
                volume = %id, node = %self.node, previous_bytes = previous.size_bytes, current_bytes = report.size_bytes,
                "replica rolled back; its directory may have been restored from an old copy"
            );
        }
        // The digest is a sum, so that one volume's contribution can be subtracted.
        self.digest = self.digest.wrapping_add(report.digest());
        self.bytes = self.bytes.wrapping_add(report.size_bytes);
        let before = self.volumes.insert(id, report);
        self.bytes = self.bytes.wrapping_sub(before.as_ref().map_or(0, |before| before.size_bytes));
        self.digest = self.digest.wrapping_sub(before.as_ref().map_or(0, VolumeReport::digest));
        before.is_none_or(|before| health(&before) != new_health)
    }

    /// Removes a volume and returns whether it was present.
    pub fn remove(&mut self, id: VolumeId) -> bool {
        let Some(before) = self.volumes.remove(&id) else { return false };
        self.digest = self.digest.wrapping_sub(before.digest());
        self.bytes = self.bytes.wrapping_sub(before.size_bytes);
        self.failed.remove(&id);
        self.empty.remove(&id);
        self.backfilling.remove(&id);
        self.rolled_back.remove(&id);
        true
    }

    /// Removes the volumes that a full report did not list, and returns their ids.
    pub fn retain_listed(&mut self, reported_ids: &HashSet<VolumeId>) -> Vec<VolumeId> {
        let removed: Vec<VolumeId> =
            self.volumes.keys().copied().filter(|id| !reported_ids.contains(id)).collect();
        for id in &removed {
            self.remove(*id);
        }
        self.previous = HashMap::new();
        self.rolled_back.retain(|id| reported_ids.contains(id));
        removed
    }

    /// Whether the replica is shorter than previously reported. If so, it is incomplete regardless of what
    /// the server reports.
    pub fn is_rolled_back(&self, id: VolumeId) -> bool {
        self.rolled_back.contains(&id)
    }

    /// Clears the rollback mark after a repair. Returns `id` if the mark was set.
    pub fn clear_rollback(&mut self, id: VolumeId) -> Option<VolumeId> {
        self.rolled_back.take(&id)
    }

    /// The latest report of a volume.
    pub fn get(&self, id: VolumeId) -> Option<&VolumeReport> {
        self.volumes.get(&id)
    }

    /// The latest reports of all volumes.
    pub fn all(&self) -> impl Iterator<Item = &VolumeReport> {
        self.volumes.values()
    }

    /// An upper bound on the server's volume ids.
    pub fn highest(&self) -> VolumeId {
        self.highest
    }

    /// The number of volumes.
    pub fn count(&self) -> usize {
        self.volumes.len()
    }

    /// The total size of the volumes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Digest over all volumes, computed in the same way as on the server.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Volumes that are unwritable because of a fault on this server.
    pub fn failed(&self) -> impl ExactSizeIterator<Item = VolumeId> {
        self.failed.iter().copied()
    }

    /// Whether any volume is being copied to this server.
    pub fn is_backfilling(&self) -> bool {
        !self.backfilling.is_empty()
    }

    /// Volumes that are healthy and empty.
    pub fn empty(&self) -> impl ExactSizeIterator<Item = VolumeId> {
        self.empty.iter().copied()
    }
}

fn set_membership(set: &mut BTreeSet<VolumeId>, id: VolumeId, belongs: bool) {
    if belongs {
        set.insert(id);
    } else {
        set.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use hay_common::ids::Epoch;
    use hay_common::model::SizeClass;
    use proptest::prelude::*;

    fn any_report() -> impl Strategy<Value = VolumeReport> {
        let flags = (any::<bool>(), any::<bool>(), any::<bool>());
        let numbers = (0u64..3, 0u64..2, 0u32..2);
        (0u32..6, numbers, flags, 0u128..3).prop_map(|(id, (epoch, needles, damaged), flags, failed)| {
            let (backfilling, incomplete, read_only) = flags;
            VolumeReport {
                id: VolumeId(id),
                epoch: Epoch(epoch),
                state: if epoch == 2 { VolumeState::Sealed } else { VolumeState::Writable },
                read_only_reason: read_only.then(|| "a fault".to_owned()),
                needles,
                backfilling,
                incomplete,
                failed_replica: (failed > 0).then(|| NodeId::from_random(failed)),
                damaged,
                names_digest: (epoch == 2).then_some(needles),
                ..replica_report(64 + 100 * needles)
            }
        })
    }

    fn replica_report(size_bytes: u64) -> VolumeReport {
        VolumeReport {
            id: VolumeId(7),
            epoch: Epoch(1),
            class: SizeClass::Small,
            state: VolumeState::Writable,
            read_only_reason: None,
            size_bytes,
            needles: size_bytes / 100,
            garbage_bytes: 0,
            backfilling: false,
            incomplete: false,
            backfill_problem: None,
            backfill_failures: 0,
            failed_replica: None,
            incarnation: None,
            opened_corrupt: false,
            damaged: 0,
            first_damaged: 0,
            scrubbed_ms: 0,
            names_digest: None,
            digest_since: Duration::ZERO,
            tiering: Default::default(),
        }
    }

    #[test]
    fn shrunken_writable_replica_is_marked_rolled_back() {
        let (node, id) = (NodeId::from_random(1), VolumeId(7));
        let cases = [
            ("shorter", replica_report(900), true),
            ("unchanged", replica_report(1000), false),
            ("longer", replica_report(1100), false),
            (
                "sealed, and compacted since",
                VolumeReport { state: VolumeState::Sealed, ..replica_report(900) },
                false,
            ),
            ("reported as incomplete", VolumeReport { incomplete: true, ..replica_report(900) }, false),
        ];
        for (what, new_report, is_rolled_back) in cases {
            let mut reported = ReportedVolumes::new(node);
            reported.put(replica_report(1000));
            // The second stream ends without any report.
            let mut reported = ReportedVolumes::for_new_stream(
                node,
                Some(ReportedVolumes::for_new_stream(node, Some(reported))),
            );
            reported.put(new_report.clone());
            assert_eq!(reported.is_rolled_back(id), is_rolled_back, "{what}");
            reported.retain_listed(&HashSet::from([id]));
            let mut reported = ReportedVolumes::for_new_stream(node, Some(reported));
            reported.put(new_report);
            assert_eq!(reported.is_rolled_back(id), is_rolled_back, "{what}, after another report");
            assert_eq!(reported.clear_rollback(id).is_some(), is_rolled_back, "{what}");
            assert!(!reported.is_rolled_back(id), "{what}, after the repair");
        }
    }

    proptest! {
        #[test]
        fn incremental_summaries_match_full_scan(
            events in prop::collection::vec((any_report(), 0u8..4), 0..60),
        ) {
            let node = NodeId::from_random(1);
            let mut reported = ReportedVolumes::new(node);
            for (report, what) in events {
                let id = report.id;
                let before = reported.get(id).cloned();
                match what {
                    0 => prop_assert_eq!(reported.remove(id), before.is_some()),
                    1 => {
                        let others: HashSet<VolumeId> = reported.volumes.keys().copied().filter(|other| *other != id).collect();
                        prop_assert_eq!(reported.retain_listed(&others).len(), usize::from(before.is_some()));
                    }
                    _ => {
                        let has_changed = before.is_none_or(|before| {
                            before.is_healthy() != report.is_healthy()
                                || before.is_only_incomplete() != report.is_only_incomplete()
                                || before.may_lack_needles() != report.may_lack_needles()
                                || before.names_digest != report.names_digest
                        });
                        prop_assert_eq!(reported.put(report), has_changed);
                    }
                }
                let all = || reported.volumes.values();
                let is_fault = |v: &&VolumeReport| {
                    v.read_only_reason.is_some() && v.failed_replica.is_none_or(|failed| failed == node) && !v.backfilling
                };
                let failed: BTreeSet<VolumeId> = all().filter(is_fault).map(|v| v.id).collect();
                let empty: BTreeSet<VolumeId> = all().filter(|v| v.is_empty()).map(|v| v.id).collect();
                prop_assert_eq!(reported.digest(), volumes_digest(all().map(|v| (v.id, v.epoch, v.state))));
                prop_assert_eq!(reported.bytes(), all().map(|v| v.size_bytes).sum::<u64>());
                prop_assert_eq!((&reported.failed, &reported.empty), (&failed, &empty));
            }
        }
    }
}
