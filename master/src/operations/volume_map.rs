//! Describes the volume map for clients, in pages and as a stream of changes.

use hay_common::ids::VolumeId;
use hay_common::limits::{RPC_BATCH_ITEMS_MAX, VOLUME_MAP_PAGE_MAX};
use hay_common::model::VolumeState;

use crate::core::MasterCore;
use crate::error::MapError;
use crate::info::{MapPage, MemberInfo, VolumeInfo};
use crate::live::{LiveState, VolumeReport};
use crate::plan::{divergent, volume_coding};
use crate::state::{Member, MemberRole, State, Volume};

/// The problem text shown for each replica of a mixed volume.
const UNRECONCILED_PROBLEM: &str =
    "the replica may hold needles that no other has, and is kept until all replicas match";

/// The problem text shown for a replica that its server does not report.
const MISSING_PROBLEM: &str = "the server has lost this volume or cannot open it; see its log";

/// The bytes of a replica, or of its objects in the bucket, and how many of them are garbage.
fn size_and_garbage(report: &VolumeReport, volume: &Volume) -> (u64, u64) {
    match &report.tiering.bucket {
        Some(bucket) if bucket.stored_bytes > 0 => {
            (bucket.stored_bytes, bucket.stored_bytes.saturating_sub(bucket.live_bytes))
        }
        // The garbage behind the stubs is not known yet, so a compaction must not skip the volume.
        _ if volume.class.tier.holds_stubs() => (report.size_bytes, report.garbage_bytes.max(1)),
        // The reported garbage is rounded up.
        _ => (report.size_bytes, report.garbage_bytes.min(report.size_bytes)),
    }
}

/// Describes a replica's problem for operators, if it has one.
fn problem(report: &VolumeReport, volume: &Volume) -> Option<String> {
    let damage = (report.damaged > 0).then(|| {
        let needles = match report.damaged {
            1 => "1 needle is".to_owned(),
            count => format!("{count} needles are"),
        };
        let outlook = match volume.members.len() {
            0 | 1 => "there is no other replica, so the file is kept and its intact needles stay readable",
            _ => "its server is rebuilding the volume from the other replicas",
        };
        format!("{needles} corrupt, the first at file offset {}; {outlook}", report.first_damaged)
    });
    let bucket_problem = || report.tiering.bucket.as_ref()?.problem.clone();
    report
        .backfill_problem
        .clone()
        .or_else(|| report.read_only_reason.clone())
        .or(damage)
        .or_else(bucket_problem)
}

fn page_size(limit: usize) -> usize {
    if limit == 0 { VOLUME_MAP_PAGE_MAX } else { limit.min(VOLUME_MAP_PAGE_MAX) }
}

impl MasterCore {
    /// Looks up volumes by id, omitting those that are not in the map.
    ///
    /// # Errors
    /// See [`MapError`].
    pub async fn volumes(&self, ids: &[VolumeId]) -> Result<MapPage, MapError> {
        if ids.len() > RPC_BATCH_ITEMS_MAX {
            return Err(MapError::TooMany(ids.len()));
        }
        self.group.read_barrier().await?;
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let found = ids.iter().filter_map(|id| state.volumes.get(id).map(|volume| (*id, volume)));
        let volumes = found.map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        // Clients treat a missing volume with an id up to `last_assigned` as dropped, so return 0 unless that
        // is certain.
        let all_known = ids.iter().all(|id| state.volumes.contains_key(id) || state.is_dropped(*id));
        let last_assigned = VolumeId(if all_known { state.last_volume } else { 0 });
        Ok(MapPage { volumes, version: state.version, more: false, last_assigned })
    }

    /// Returns a page of the volume map in id order. A `limit` of 0 selects the default page size.
    ///
    /// # Errors
    /// See [`MapError`].
    pub async fn map(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        self.group.read_barrier().await?;
        Ok(self.page(after, limit))
    }

    /// Like `map`, but returns this master's local copy without a quorum check. Readers use it when there is
    /// no quorum, because stale locations are harmless to them.
    ///
    /// # Errors
    /// Returns `Empty` if the local map is empty. A master that has just joined may not know any volume
    /// yet.
    pub fn local_map(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        let page = self.page(after, limit);
        if page.version == 0 { Err(MapError::Empty) } else { Ok(page) }
    }

    /// Returns a page of the under-replicated, unreadable or divergent volumes, in id order. A `limit` of
    /// 0 selects the default page size.
    ///
    /// # Errors
    /// Returns `NotLeader` on a follower, because only the leader receives heartbeats.
    pub fn volumes_needing_repair(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        if !self.is_leader() {
            return Err(MapError::NotLeader);
        }
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let health = self.advance_survey(&state, &mut live);
        let found = health.repairable(&self.view(&state, &live), after, page_size(limit) + 1);
        let page = found.iter().take(page_size(limit));
        let page = page.filter_map(|id| state.volumes.get(id).map(|volume| (*id, volume)));
        let volumes = page.map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        let (more, last_assigned) = (found.len() > page_size(limit), VolumeId(state.last_volume));
        Ok(MapPage { volumes, version: state.version, more, last_assigned })
    }

    fn page(&self, after: VolumeId, limit: usize) -> MapPage {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let later = (std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded);
        let mut rest = state.volumes.range(later);
        let page = rest.by_ref().take(page_size(limit));
        let volumes = page.map(|(id, volume)| self.describe(&state, &live, *id, volume)).collect();
        let (more, last_assigned) = (rest.next().is_some(), VolumeId(state.last_volume));
        MapPage { volumes, version: state.version, more, last_assigned }
    }

    /// Returns up to one page of the volumes changed after `version`, oldest change first. The page contains
    /// all changes up to its own version. On the last page that is the map's version, even if the page is
    /// empty, for example because volumes were only dropped.
    pub fn changes(&self, version: u64) -> MapPage {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let mut changed = state.changed_after(version);
        let page: Vec<_> = changed.by_ref().take(VOLUME_MAP_PAGE_MAX).collect();
        let more = changed.next().is_some();
        let version = match page.last() {
            Some((_, volume)) if more => volume.changed_version,
            _ => state.version.max(version),
        };
        let volumes = page.into_iter().map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        MapPage { volumes, version, more, last_assigned: VolumeId(state.last_volume) }
    }

    pub(crate) fn describe(
        &self,
        state: &State,
        live: &LiveState,
        id: VolumeId,
        volume: &Volume,
    ) -> VolumeInfo {
        let now = self.clock.monotonic();
        // Only the leader receives heartbeats, so a follower reports every server as alive.
        let is_leader = self.group.leading().borrow().is_some();
        let reports = || volume.members.iter().filter_map(|member| live.report(member.node, id, now));
        let sizes = || reports().map(|report| size_and_garbage(report, volume));
        let is_offline = reports().next().is_none();
        let offline_members =
            volume.members.iter().filter(|member| is_offline && !live.alive(member.node, now));
        let last_reports = offline_members.filter_map(|member| live.node(member.node)?.volumes.get(id));
        let view = self.view(state, live);
        let divergent = divergent(&view, id, volume);
        // Each replica of a mixed volume may hold needles that no other has, until they are reconciled.
        let is_mixed = state.mixed.contains(&id);
        let is_missing = |member: &Member| {
            let is_expected = volume.state != VolumeState::Creating && member.role == MemberRole::Replica;
            is_expected && live.is_reporting(member.node, now) && !live.holds(member.node, id)
        };
        let members = volume.members.iter().map(|member| MemberInfo {
            node: member.node,
            address: state.nodes.get(&member.node).map(|node| node.address.clone()).unwrap_or_default(),
            backfilling: member.role == MemberRole::Backfilling,
            repairing_in_place: member.role == MemberRole::RepairingInPlace,
            alive: !is_leader || live.alive(member.node, now),
            incomplete: is_mixed
                || view.is_rolled_back(member.node, id)
                || live.report(member.node, id, now).is_some_and(|report| report.incomplete),
            problem: live
                .report(member.node, id, now)
                .and_then(|report| problem(report, volume))
                .or_else(|| is_missing(member).then(|| MISSING_PROBLEM.to_owned()))
                .or_else(|| is_mixed.then(|| UNRECONCILED_PROBLEM.to_owned())),
            damaged: live.report(member.node, id, now).map_or(0, |report| report.damaged),
            scrubbed_ms: live.report(member.node, id, now).map_or(0, |report| report.scrubbed_ms),
            diverges: divergent.contains(&member.node),
        });
        VolumeInfo {
            id,
            epoch: volume.epoch,
            size: volume.class.size,
            state: volume.state,
            members: members.collect(),
            size_bytes: sizes().map(|(size, _)| size).max().unwrap_or(0),
            offline_size_bytes: last_reports
                .map(|report| size_and_garbage(report, volume).0)
                .max()
                .unwrap_or(0),
            needles: reports().map(|report| report.needles).max().unwrap_or(0),
            garbage_bytes: sizes().map(|(_, garbage)| garbage).max().unwrap_or(0),
            collection: volume.class.collection.clone(),
            tier: volume.class.tier.tier().map_or(volume.class.tier.as_str(), |tier| tier.name()).to_owned(),
            coding: is_leader.then(|| volume_coding(&view, id)).flatten(),
            read_only_reason: reports()
                .find_map(|report| report.read_only_reason.clone())
                .unwrap_or_default(),
        }
    }
}
