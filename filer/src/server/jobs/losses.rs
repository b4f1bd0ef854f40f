//! The two jobs that keep the record of losses. One copies the masters' faults into it. The other audits the
//! recorded volumes, which can take hours and must not delay the first.
//!
//! After an election and then daily, the leader also reads one copy of each hot or warm volume, to find volumes
//! that the masters do not know, or whose ids they have assigned again.
//!
//! Data may have been lost while the store was down. A filer's first writes therefore wait for the masters' list of
//! faults, for up to 5 s within a minute of its start. The masters withhold that list for up to 3 s while a server
//! that has just started checks its bucket. A bucket that has not answered by then counts as failing.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_jobs::{Job, Next, Progress};
use hay_metadata::losses::{Extent, VolumeLoss};
use hay_namespace::losses::Record;

use super::leadership::{Leadership, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::limits::{
    FAULT_POLL_INTERVAL, FAULT_POLL_RETRY, LOSS_AUDIT_ATTEMPTS_MAX, LOSS_AUDIT_COMPLETE_INTERVAL,
    LOSS_AUDIT_FAILING_INTERVAL, LOSS_AUDIT_SETTLED_INTERVAL, LOSS_AUDIT_THROTTLE_FACTOR,
};
use crate::server::core::Core;
use crate::server::losses::audit::{Audit, VolumeVersions};
use crate::server::volumes::clients::ReadReplicas;

/// Updates the record and the fences from the masters. Returns `None` if the filers or the masters are not
/// ready, which is normal during an election and which the cluster's status reports itself.
async fn current_record(core: &Core, replicas: &dyn ReadReplicas, progress: &Progress) -> Option<Record> {
    let update = async {
        let fenced = core.fenced_volumes().await?;
        let record = core.record_faults(replicas).await?;
        core.update_fences(replicas, &fenced, &record).await?;
        Ok::<_, Failure>(record)
    };
    update.await.inspect_err(|failure| progress.set_detail(format!("waiting: {}", failure.message))).ok()
}

fn publish(record: &Record) {
    let sum = |value: fn(&VolumeLoss) -> u64| record.values().map(value).sum::<u64>() as f64;
    metrics::gauge!("hay_filer_unreadable_volumes").set(sum(|row| row.is_failing().into()));
    metrics::gauge!("hay_filer_unreadable_contents").set(sum(|row| row.unreadable));
    metrics::gauge!("hay_filer_abandoned_contents").set(sum(|row| row.abandoned));
}

pub(in crate::server) struct FaultPoller {
    core: Arc<Core>,
    replicas: Arc<dyn ReadReplicas>,
    leadership: Leadership,
}

impl FaultPoller {
    pub fn new(core: Arc<Core>, replicas: Arc<dyn ReadReplicas>) -> Self {
        Self { leadership: Leadership::watch(&core), core, replicas }
    }
}

impl Job for FaultPoller {
    const NAME: &'static str = "volume-faults";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            publish(&Record::new());
            return Ok(STANDBY);
        }
        let Some(record) = current_record(&self.core, self.replicas.as_ref(), progress).await else {
            publish(&self.core.loss_record().await?);
            return Ok(Next::Throttle(FAULT_POLL_RETRY));
        };
        publish(&record);
        if record.values().any(|row| !row.is_audited) || self.core.loss_audit.latest.borrow().is_none() {
            self.core.loss_audit.wakeup.notify_one();
        }
        Ok(Next::Idle(FAULT_POLL_INTERVAL))
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }
}

pub(in crate::server) struct LossAuditor {
    core: Arc<Core>,
    replicas: Arc<dyn ReadReplicas>,
    leadership: Leadership,
    /// When the next audit of all volumes is due, on the monotonic clock.
    complete_at: Duration,
    /// When the last audit ended, and how long it took.
    last: (Duration, Duration),
    versions: VolumeVersions,
}

impl LossAuditor {
    pub fn new(core: Arc<Core>, replicas: Arc<dyn ReadReplicas>) -> Self {
        Self {
            leadership: Leadership::watch(&core),
            core,
            replicas,
            complete_at: Duration::ZERO,
            last: Default::default(),
            versions: VolumeVersions::new(),
        }
    }

    async fn audit(
        &self,
        record: Record,
        is_complete: bool,
        progress: &Progress,
    ) -> Result<VolumeVersions, Failure> {
        let mut audit = Audit::new(&self.core, self.replicas.as_ref(), record, is_complete, &self.versions);
        let mut failures = 0;
        loop {
            let started = self.core.clock.monotonic();
            let pause = match audit.step().await {
                Ok(false) => return audit.finish().await,
                Ok(true) => {
                    failures = 0;
                    self.core.clock.monotonic().saturating_sub(started) * LOSS_AUDIT_THROTTLE_FACTOR
                }
                // A brief failure must not restart a long audit.
                Err(failure)
                    if failures < LOSS_AUDIT_ATTEMPTS_MAX && failure.code != ErrorCode::NotLeader =>
                {
                    failures += 1;
                    RETRY_DELAY
                }
                Err(failure) => return Err(failure),
            };
            progress.throttle(pause).await;
            if self.core.backend.leading().borrow().is_none() {
                return Err(Failure::new(ErrorCode::NotLeader, "another filer runs the background jobs"));
            }
        }
    }

    async fn run_as_leader(&mut self, progress: &Progress) -> Result<Next, Failure> {
        let began = self.core.clock.monotonic();
        let Some(record) = current_record(&self.core, self.replicas.as_ref(), progress).await else {
            return Ok(Next::Idle(FAULT_POLL_INTERVAL));
        };
        let is_complete = began >= self.complete_at;
        if !is_complete && let Some(pause) = self.pause(&record, began).await {
            return Ok(Next::Idle(pause));
        }
        progress.set_detail("looking for unreadable copies");
        self.versions = self.audit(record, is_complete, progress).await?;
        let (record, now) = (self.core.loss_record().await?, self.core.clock.monotonic());
        let took = now.saturating_sub(began);
        self.last = (now, took);
        if is_complete {
            self.complete_at = now + LOSS_AUDIT_COMPLETE_INTERVAL;
        }
        publish(&record);
        if record.values().any(|row| !row.is_audited) {
            return Ok(Next::Throttle(took));
        }
        self.core.loss_audit.latest.send_replace(Some(began));
        Ok(Next::Idle(LOSS_AUDIT_FAILING_INTERVAL.max(took * 10).min(LOSS_AUDIT_SETTLED_INTERVAL)))
    }

    /// Returns how long to wait before looking again, or `None` if an audit is due. Repeated audits notice the files
    /// that were replaced or deleted, and the copies that have returned.
    async fn pause(&self, record: &Record, now: Duration) -> Option<Duration> {
        let (ended, took) = self.last;
        if record.values().any(|row| !row.is_audited) {
            return None;
        }
        for (volume, _) in record.iter().filter(|(_, row)| row.extent == Extent::Missing) {
            if self.replicas.volume(*volume).await.is_ok() {
                return None;
            }
        }
        let due = if record.values().any(VolumeLoss::is_failing) {
            // A request for the status wakes the job, and waits for the audit.
            ended + took * LOSS_AUDIT_THROTTLE_FACTOR
        } else if record.values().any(needs_audits) {
            ended + LOSS_AUDIT_SETTLED_INTERVAL.max(took * 100)
        } else {
            self.complete_at
        };
        (due > now).then(|| (due - now).min(LOSS_AUDIT_SETTLED_INTERVAL))
    }
}

fn needs_audits(row: &VolumeLoss) -> bool {
    row.may_affect_files() || row.extent == Extent::Missing
}

impl Job for LossAuditor {
    const NAME: &'static str = "loss-audit";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            self.complete_at = Duration::ZERO;
            self.core.loss_audit.latest.send_replace(None);
            return Ok(STANDBY);
        }
        standby_if_deposed(self.run_as_leader(progress).await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        tokio::select! {
            () = self.leadership.changed() => {}
            () = self.core.loss_audit.wakeup.notified() => {}
        }
    }
}
