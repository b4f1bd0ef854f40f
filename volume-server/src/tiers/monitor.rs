//! Decides when the bucket is probed and cold volumes are audited, and reports the results to the masters.
//!
//! A *probe* writes, reads and deletes a small object.
//!
//! Only volumes of which the masters have confirmed this server as a member are examined. The objects of a
//! former member's stubs may have been deleted, or belong to another store.

use std::time::Duration;

use hay_bucket::Owner;
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::tiers::{BucketUse, EMPTY_BUCKET_PROBLEM, TieringPolicy};

use super::audit::Depth;
use super::cold::{Cold, ColdError, all_blocks, first_block};
use super::cold_state::{Audited, ColdState};
use super::findings::Damage;
use crate::limits::{
    BUCKET_AUDIT_EVERY, BUCKET_AUDIT_POLL, BUCKET_PROBE_EVERY, RECHECK_FAILURES_MAX, RECHECK_INTERVAL_MIN,
};
use crate::store::{LiveStubs, StubTotals, VolumeInfo};

impl Cold {
    pub(super) fn owner(&self) -> Owner {
        self.state.lock().owner
    }

    /// Called for each message of the masters. What other masters have confirmed says nothing about theirs.
    pub fn set_owner(&self, owner: Owner) {
        let mut state = self.state.lock();
        if state.owner != owner {
            *state = ColdState { owner, probed_at: state.probed_at, ..ColdState::default() };
        }
        state.connected_at.get_or_insert_with(|| self.clock.monotonic());
    }

    pub fn set_member(&self, volume: VolumeId, is_member: bool) {
        self.state.lock().is_member.insert(volume, is_member);
    }

    pub fn is_member(&self, volume: VolumeId) -> bool {
        self.state.lock().is_member.get(&volume) == Some(&true)
    }

    pub(super) fn is_indexed(&self, volume: VolumeId) -> bool {
        self.state.lock().audited.get(&volume).is_some_and(|last| last.is_indexed)
    }

    /// Forgets the volumes that are no longer on this server.
    pub fn forget_removed(&self) {
        let exists = |volume: VolumeId| self.store.state(volume).is_some();
        self.findings.lock().retain(exists);
        let mut state = self.state.lock();
        state.audited.retain(|volume, _| exists(*volume));
        state.is_member.retain(|volume, _| exists(*volume));
    }

    /// The data in the bucket of a volume, once it has been audited or has a finding.
    pub fn usage(&self, volume: VolumeId) -> Option<BucketUse> {
        let (_, needles) = self.store.version(volume)?;
        let problem = self.findings.lock().describe(volume);
        let state = self.state.lock();
        if state.has_left(volume) {
            return None;
        }
        let Some(last) = state.audited.get(&volume) else {
            return problem.is_some().then(|| BucketUse { problem, ..BucketUse::default() });
        };
        Some(BucketUse {
            live_bytes: last.live.map_or(0, |live| live.bytes(needles)),
            stored_bytes: last.stored_bytes,
            problem: problem.or_else(|| last.problem.clone()),
        })
    }

    /// A volume with findings is left to its next audit, because a delete may end one.
    pub(super) fn subtract_stubs(&self, volume: VolumeId, deleted: StubTotals) {
        if self.findings.lock().is_new(volume).is_none()
            && let Some(Audited { live: Some(live), problem: None, .. }) =
                self.state.lock().audited.get_mut(&volume)
        {
            live.subtract(deleted);
        }
    }

    /// Why nothing may be moved to or from the bucket. Finding nothing at all usually means a wrong URL, and
    /// uploading more would split the data between two locations.
    pub fn problem(&self) -> Option<String> {
        self.bucket.problem().or_else(|| {
            let state = self.state.lock();
            if state.probed_at.is_none()
                && !self.startup_volumes.is_empty()
                && !state.is_starting(self.clock.monotonic())
            {
                return Some("the bucket has not answered since the server started".to_owned());
            }
            let volumes = self.startup_volumes.iter().filter(|volume| !state.has_left(**volume));
            let audits = volumes.filter_map(|volume| state.audited.get(volume));
            let mut audits =
                audits.filter(|last| last.live.is_some_and(|live| live.totals.bytes > 0)).peekable();
            (audits.peek().is_some() && audits.all(|last| last.is_unknown_to_bucket)).then(|| {
                format!("{EMPTY_BUCKET_PROBLEM}; check storage.tiers.cold.url, or restore the objects")
            })
        })
    }

    /// Whether the first audits after the start are still to come.
    pub fn is_checking(&self) -> bool {
        let has_problem = self.problem().is_some();
        let state = self.state.lock();
        let is_unchecked =
            |volume: &VolumeId| !state.has_left(*volume) && !state.audited.contains_key(volume);
        !has_problem
            && state.is_starting(self.clock.monotonic())
            && self.startup_volumes.iter().any(is_unchecked)
    }

    pub fn has_archived_objects(&self) -> bool {
        let findings = self.findings.lock();
        let state = self.state.lock();
        findings.volumes().any(|volume| !state.has_left(volume) && findings.has(volume, Damage::Archived))
    }

    /// Does the work that is due, for about `BUCKET_AUDIT_POLL`. Returns whether more is due.
    pub(super) async fn run_due(&self, check_every: Option<Duration>) -> bool {
        self.forget_removed();
        self.probe_if_due().await;
        // Rechecks and audits get a period each, so that neither starves the other.
        let started_at = self.clock.monotonic();
        let due = self.findings.lock().due(started_at);
        for volume in due.into_iter().filter(|volume| self.is_member(*volume)) {
            if self.must_pause(started_at) {
                break;
            }
            self.recheck(volume).await;
        }
        let mut infos = self.store.infos();
        infos.sort_by_cached_key(|info| self.findings.lock().is_new(info.id).is_none());
        let check_every = check_every.unwrap_or(TieringPolicy::default().check_every);
        let (started_at, mut has_more) = (self.clock.monotonic(), false);
        for info in infos {
            let Some(depth) = self.due_audit(&info, check_every) else { continue };
            has_more = self.must_pause(started_at);
            if has_more {
                break;
            }
            self.audit_in_background(&info, depth).await;
        }
        self.save_findings().await;
        has_more
    }

    fn must_pause(&self, started_at: Duration) -> bool {
        self.bucket.problem().is_some()
            || self.clock.monotonic().saturating_sub(started_at) >= BUCKET_AUDIT_POLL
    }

    /// Probes the bucket at startup, daily, after a purge and while it fails.
    async fn probe_if_due(&self) {
        let (now, problem) = (self.clock.monotonic(), self.bucket.problem());
        let interval = if problem.is_some() { BUCKET_PROBE_EVERY } else { BUCKET_AUDIT_EVERY };
        let (probed_at, is_requested) = {
            let mut state = self.state.lock();
            (state.probed_at, std::mem::take(&mut state.is_probe_due))
        };
        if !is_requested && probed_at.is_some_and(|at| now.saturating_sub(at) < interval) {
            return;
        }
        match self.bucket.probe(self.store.node()).await {
            Ok(()) => {
                if probed_at.is_none() || problem.is_some() {
                    tracing::info!("bucket reachable");
                }
                self.repeat_failed_read().await;
            }
            Err(error) if problem != Some(error.to_string()) => {
                tracing::error!(%error, "cold tier unavailable")
            }
            Err(_) => {}
        }
        self.state.lock().probed_at = Some(self.clock.monotonic());
    }

    /// A bucket can pass the probe and still refuse an object, for example if its encryption key is disabled.
    async fn repeat_failed_read(&self) {
        let Some((volume, stub)) = self.state.lock().failed_read.take() else { return };
        let read = self.fetch(volume, &[first_block(stub.clone())]).await.pop();
        if let Some(Err(ColdError::Bucket(error))) = read
            && self.bucket.probe(self.store.node()).await.is_ok()
        {
            tracing::error!(%volume, object = %stub.object, %error, "bucket refuses an object");
            self.record_damage(volume, &stub, Damage::Refused).await;
        }
    }

    /// Reads data that was unreadable. Each success ends a finding.
    async fn recheck(&self, volume: VolumeId) {
        let witnesses = self.findings.lock().begin_recheck(volume, self.clock.monotonic());
        let mut failures = 0;
        for (stub, damage) in witnesses {
            let range = if damage == Damage::Altered { all_blocks(stub) } else { first_block(stub) };
            let is_readable = self.fetch(volume, &[range]).await.iter().all(Result::is_ok);
            if !is_readable && damage == Damage::Refused {
                // The refusal looks like an outage until a probe succeeds. A failed probe records itself.
                let _ = self.bucket.probe(self.store.node()).await;
            }
            failures += usize::from(!is_readable);
            if failures >= RECHECK_FAILURES_MAX {
                return;
            }
        }
    }

    async fn audit_in_background(&self, info: &VolumeInfo, depth: Depth) {
        let Err(error @ ColdError::Index(_)) = self.audit(info.id, depth).await else { return };
        tracing::error!(volume = %info.id, %error, "cold volume failed its audit");
        // Record the attempt, so that unreadable stubs are not scanned continuously.
        let (mut state, at) = (self.state.lock(), self.clock.monotonic());
        let last = state.audited.entry(info.id).or_default();
        let live_bytes = last.live.map_or(0, |live| live.totals.bytes);
        last.live = Some(LiveStubs::new((info.incarnation, info.needles), live_bytes));
        (last.at, last.sampled_at) = (at, at);
        last.problem = Some(error.to_string());
    }

    fn due_audit(&self, info: &VolumeInfo, check_every: Duration) -> Option<Depth> {
        if info.state != VolumeState::Sealed || info.filling || !self.is_member(info.id) {
            return None;
        }
        let (is_new, now) = (self.findings.lock().is_new(info.id), self.clock.monotonic());
        let state = self.state.lock();
        let last = state.audited.get(&info.id);
        let Some(last) = last.filter(|last| now.saturating_sub(last.sampled_at) < BUCKET_AUDIT_EVERY) else {
            return Some(Depth::Sample);
        };
        // A delete may end a finding, and objects that are back change the sizes.
        let is_back = last.has_losses && is_new.is_none();
        let interval = if is_new.is_some() || is_back { RECHECK_INTERVAL_MIN } else { check_every };
        let has_problem = is_new.is_some() || last.problem.is_some();
        let is_outdated = |live: LiveStubs| {
            live.is_outdated(info.incarnation, info.needles)
                || has_problem && live.totals.needles != info.needles
        };
        let is_needed = last.live.is_none_or(is_outdated)
            || is_new == Some(true)
            || (is_back || !last.is_indexed) && last.problem.is_none();
        (is_needed && now.saturating_sub(last.at) >= interval).then_some(Depth::Listing)
    }
}
