//! One audit: a scan of all copies that finds and counts the unreadable ones in the recorded volumes.
//!
//! When a volume's row changes, an audit reads one byte of each referenced copy, or all bytes if the volume has
//! known damage. It must scan the rows of all copies, because they are not ordered by volume, and it works at most
//! a quarter of the time. It stores its result only if the volume's row has not changed meanwhile, so it never
//! hides a newer finding. Unreadable copies are audited again daily, or when their volume changes. One that can be
//! read again returns to use, even if it was abandoned.
//!
//! If another tenant has an intact copy, the audit merges the two. An offline or missing volume may return, so
//! until it is abandoned, the other copy must have as many replicas and as fast a tier, as in any merge.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use hay_cluster_client::master::VolumeInfo;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, Epoch, VolumeId};
use hay_common::model::{Copy, CopyState};
use hay_common::offsite::LossSite;
use hay_common::tiers::Tier;
use hay_metadata::losses::{Abandonment, Extent, VolumeLoss};
use hay_namespace::command::LossChange;
use hay_namespace::gc::is_held;
use hay_namespace::losses::{Record, volume_of};
use hay_namespace::reconcile::copies_after;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;

use super::rules::{self, Findings};
use crate::limits::{CHECK_READS_MAX, LOSS_AUDIT_COPIES_MAX, LOSS_AUDIT_LOCATION_AGE};
use crate::server::core::Core;
use crate::server::merge::merge_content;
use crate::server::volumes::clients::ReadReplicas;
use crate::server::volumes::probe::{is_lost, probe, read_copy};
use crate::store::Effort;

/// A copy in a volume.
#[derive(Clone, Copy)]
struct Needle {
    hash: ContentHash,
    volume: VolumeId,
    copy: Copy,
}

/// The result of examining a referenced copy.
struct Verdict {
    needle: Needle,
    /// Why it cannot be read, if so.
    failure: Option<Failure>,
}

/// The epoch and needle count of recorded volumes. A salvage, which can bring abandoned needles back, changes them.
pub(in crate::server) type VolumeVersions = BTreeMap<VolumeId, (Epoch, u64)>;

pub(in crate::server) struct Audit<'a> {
    core: &'a Core,
    replicas: &'a dyn ReadReplicas,
    /// The record when the audit began.
    record: Record,
    /// Set if the audit also looks for losses in other volumes. Holds the volumes that it has sampled.
    sampled: Option<HashSet<VolumeId>>,
    /// The volumes that were looked up since `locations_since`. `None` if the masters do not have one.
    locations: HashMap<VolumeId, Option<VolumeInfo>>,
    locations_since: Duration,
    findings: BTreeMap<VolumeId, Findings>,
    after: Option<ContentHash>,
    /// As the previous audit and this one first met them.
    previous_versions: &'a VolumeVersions,
    versions: VolumeVersions,
}

impl<'a> Audit<'a> {
    /// With `is_complete`, the audit also reads one copy of every other volume. This finds volumes that the
    /// masters do not have, or that are not the ones in which the metadata's copies were stored.
    pub fn new(
        core: &'a Core,
        replicas: &'a dyn ReadReplicas,
        record: Record,
        is_complete: bool,
        previous_versions: &'a VolumeVersions,
    ) -> Self {
        Self {
            core,
            replicas,
            record,
            sampled: is_complete.then(HashSet::new),
            locations: HashMap::new(),
            locations_since: core.clock.monotonic(),
            findings: BTreeMap::new(),
            after: None,
            previous_versions,
            versions: VolumeVersions::new(),
        }
    }

    /// Examines the next page of copies, and returns whether more follow. A page that failed can be repeated.
    pub async fn step(&mut self) -> Result<bool, Failure> {
        let after = self.after;
        let query = move |rows: &dyn Rows| Ok(copies_after(rows, after, LOSS_AUDIT_COPIES_MAX)?);
        let (copies, next) = self.core.reader.query(Effort::Large, query).await?;
        let in_volume =
            |(hash, copy): (ContentHash, Copy)| Some(Needle { hash, volume: volume_of(&copy)?, copy });
        let page: Vec<Needle> = copies.into_iter().filter_map(in_volume).collect();
        let (recorded, others): (Vec<_>, Vec<_>) =
            page.iter().partition(|needle| self.record.contains_key(&needle.volume));
        self.sample(others).await?;
        for needle in &recorded {
            self.find_extent(needle.volume).await?;
        }
        self.heal(&page).await?;
        let recorded = self.referenced(recorded).await?;
        let examined = stream::iter(recorded).map(|needle| self.examine(needle));
        let verdicts = examined.buffered(CHECK_READS_MAX).try_collect().await?;
        self.store(verdicts).await?;
        self.after = next;
        Ok(next.is_some())
    }

    /// Writes the counts to the record.
    pub async fn finish(mut self) -> Result<VolumeVersions, Failure> {
        let mut changes = Vec::new();
        for (volume, row) in self.record {
            let mut after = rules::audited(&row, self.findings.remove(&volume).unwrap_or_default());
            if let Some(after) = after.as_mut().filter(|_| LossSite::from(volume) == LossSite::Offsite) {
                "the off-site copy lacks these contents".clone_into(&mut after.reason);
            }
            if let Some(after) = after.as_ref().filter(|after| after.unreadable > row.unreadable) {
                tracing::error!(%volume, contents = after.unreadable, reason = after.reason, "stored data is unreadable");
            }
            if after.as_ref() != Some(&row) {
                changes.push(LossChange::Volume { volume, before: Some(row), after });
            }
        }
        self.core.record_losses(&changes).await?;
        Ok(self.versions)
    }

    async fn locate(&mut self, volume: VolumeId) -> Result<Option<&VolumeInfo>, Failure> {
        if !self.locations.contains_key(&volume) {
            let info = match self.replicas.volume(volume).await {
                Err(failure) if failure.code == ErrorCode::VolumeNotFound => None,
                result => Some(result?),
            };
            self.locations.insert(volume, info);
        }
        Ok(self.location(volume))
    }

    fn location(&self, volume: VolumeId) -> Option<&VolumeInfo> {
        self.locations.get(&volume)?.as_ref()
    }

    /// Determines a recorded volume's extent when the audit first meets it.
    async fn find_extent(&mut self, volume: VolumeId) -> Result<(), Failure> {
        let is_offline = self.record.get(&volume).is_some_and(|row| row.extent == Extent::Offline);
        let extent = match self.locate(volume).await? {
            None => Extent::Missing,
            Some(_) if is_offline => Extent::Offline,
            Some(_) => Extent::Partial,
        };
        self.findings.entry(volume).or_default().extent.get_or_insert(extent);
        if let Some(version) = self.location(volume).map(|info| (info.epoch, info.needles)) {
            self.versions.entry(volume).or_insert(version);
        }
        Ok(())
    }

    async fn referenced(&self, needles: Vec<Needle>) -> Result<Vec<Needle>, Failure> {
        if needles.is_empty() {
            return Ok(needles);
        }
        let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let mut referenced = Vec::new();
            for needle in &needles {
                referenced.extend(is_held(rows, needle.copy.id)?.then_some(*needle));
            }
            Ok(referenced)
        };
        self.core.reader.query(Effort::Large, query).await
    }

    /// Adds volumes to the record that turn out to need an audit. `needles` are in volumes without a row.
    async fn sample(&mut self, mut needles: Vec<Needle>) -> Result<(), Failure> {
        let now = self.core.clock.monotonic();
        if now.saturating_sub(self.locations_since) > LOSS_AUDIT_LOCATION_AGE {
            (self.locations, self.locations_since) = (HashMap::new(), now);
        }
        let Some(sampled) = &self.sampled else { return Ok(()) };
        let mut met = HashSet::new();
        let is_marked = |copy: &Copy| !matches!(copy.state, CopyState::Live | CopyState::PendingDeletion);
        needles.retain(|Needle { volume, copy, .. }| {
            is_marked(copy) || !sampled.contains(volume) && met.insert(*volume)
        });
        let referenced = self.referenced(needles.clone()).await?;
        let mut changes = Vec::new();
        for Needle { hash, volume, copy } in needles {
            let (replicas, is_referenced) =
                (self.replicas, referenced.iter().any(|needle| needle.copy.id == copy.id));
            let is_suspected = match self.locate(volume).await? {
                None => true,
                Some(_) if !is_referenced => continue,
                Some(_) if is_marked(&copy) => true,
                // The cold tier's servers audit their bucket themselves, and its requests cost money.
                Some(info) if Tier::from_label(&info.tier) == Some(Tier::Cold) => false,
                Some(info) => probe(replicas, info, &hash, &copy).await.is_err_and(|e| is_lost(&e)),
            };
            if is_suspected {
                let after =
                    Some(VolumeLoss::suspected("a needle that the metadata refers to cannot be read"));
                changes.push(LossChange::Volume { volume, before: None, after });
            }
            self.sampled.get_or_insert_default().insert(volume);
        }
        self.core.record_losses(&changes).await
    }

    fn extent(&self, volume: VolumeId) -> Option<Extent> {
        self.findings.get(&volume)?.extent
    }

    /// Reads a copy, unless the result is already known.
    async fn examine(&self, needle: Needle) -> Result<Verdict, Failure> {
        let Needle { hash, volume, copy } = &needle;
        let verdict = |failure| Ok(Verdict { needle, failure });
        let unread = || verdict(Some(Failure::new(ErrorCode::Unavailable, "no replica can be read")));
        let (Some(Extent::Partial), Some(info), Some(row)) =
            (self.extent(*volume), self.location(*volume), self.record.get(volume))
        else {
            return unread();
        };
        let is_settled = row.is_audited && row.extent == Extent::Partial;
        let is_unchanged = self.versions.get(volume) == self.previous_versions.get(volume);
        match copy.state {
            CopyState::Live if is_settled => return verdict(None),
            CopyState::Abandoned if is_settled && is_unchanged && self.sampled.is_none() => return unread(),
            _ => {}
        }
        // Corruption that one read has met may also affect other needles. The masters may know that an object
        // or a shard is bad, but not which needles that affects.
        let is_unlocated_fault = row.fault.is_some() && info.is_cold_or_coded();
        let read = if is_unlocated_fault || row.unreadable > 0 {
            read_copy(self.replicas, info, hash, copy).await.map(drop)
        } else {
            probe(self.replicas, info, hash, copy).await
        };
        match read {
            Err(failure) if failure.code == ErrorCode::Overloaded => Err(failure),
            result => verdict(result.err()),
        }
    }

    /// Merges the contents that have both an unreadable and an intact copy, as after another tenant has uploaded
    /// one again. `page` has all copies of its contents.
    async fn heal(&self, page: &[Needle]) -> Result<(), Failure> {
        let is_intact = |needle: &&Needle| {
            needle.copy.state == CopyState::Live
                && self.extent(needle.volume).is_none_or(|extent| extent == Extent::Partial)
        };
        for copies in page.chunk_by(|one, other| one.hash == other.hash) {
            let (intact, others): (Vec<&Needle>, Vec<&Needle>) = copies.iter().partition(is_intact);
            if let Some(needle) = intact.first()
                && others.iter().any(|other| other.copy.state != CopyState::PendingDeletion)
            {
                merge_content(self.core, self.replicas, needle.hash).await?;
            }
        }
        Ok(())
    }

    /// Records the copies' new states, and counts them.
    async fn store(&mut self, verdicts: Vec<Verdict>) -> Result<(), Failure> {
        let (mut changes, mut states) = (Vec::new(), Vec::new());
        for Verdict { needle: Needle { hash, volume, copy }, failure } in &verdicts {
            let is_requested =
                self.record.get(volume).is_some_and(|row| row.abandonment == Abandonment::Requested);
            let state = match (failure, copy.state) {
                // The gateway may have been unable to decode the data, which the filer cannot test.
                (None, CopyState::Damaged) => CopyState::Damaged,
                (None, _) => CopyState::Live,
                (Some(_), CopyState::Abandoned) => CopyState::Abandoned,
                // The operator has not seen a file with this copy in the list.
                (Some(_), CopyState::Live) if self.extent(*volume) == Some(Extent::Partial) => {
                    CopyState::Unreadable
                }
                (Some(_), _) if is_requested => CopyState::Abandoned,
                // The volume's row covers the copy.
                (Some(_), CopyState::Live) => CopyState::Live,
                (Some(_), _) => CopyState::Unreadable,
            };
            if state != copy.state {
                changes.push(LossChange::Copy { hash: *hash, copy: copy.id, state });
            }
            states.push(state);
        }
        self.core.record_losses(&changes).await?;
        for (Verdict { needle, failure }, state) in verdicts.into_iter().zip(states) {
            let (Some(failure), Some(findings)) = (failure, self.findings.get_mut(&needle.volume)) else {
                continue;
            };
            if state == CopyState::Abandoned {
                findings.abandoned += 1;
            } else {
                findings.unreadable += 1;
                findings.problem.get_or_insert(failure.message);
            }
        }
        Ok(())
    }
}
