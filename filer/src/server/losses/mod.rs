//! Maintains and reports the record of losses (docs/design/recovery.md).

pub(super) mod audit;
pub(super) mod fences;
mod rules;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_metadata::losses::{LossReport, LossScope, LostFiles, LostFilesQuery};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{LossChange, Op};
use hay_namespace::losses::{self, Record};
use hay_namespace::lost_files::lost_files;
use hay_namespace::refusal::Refusal;

use super::core::Core;
use super::filer::Filer;
use super::state::losses::LossAudit;
use super::volumes::clients::ReadReplicas;
use crate::limits::{
    FAULT_POLL_RETRY, FIRST_FAULTS_PERIOD, FIRST_FAULTS_WAIT, LOSS_CHANGES_MAX, LOSS_REPORT_WAIT,
};
use crate::store::Effort;

impl Core {
    pub(super) async fn loss_record(&self) -> Result<Record, Failure> {
        self.reader.query(Effort::Large, |rows| losses::record(rows).map_err(Refusal::from)).await
    }

    pub(super) async fn record_losses(&self, changes: &[LossChange]) -> Result<(), Failure> {
        for batch in changes.chunks(LOSS_CHANGES_MAX) {
            self.propose(Op::RecordLosses(batch.to_vec())).await?;
        }
        Ok(())
    }

    /// Delays the first writes after a start until the record covers what was lost while the store was down. They would
    /// otherwise discard their bytes in favour of a copy that cannot be read.
    pub(super) async fn await_first_faults(&self) -> Result<(), Failure> {
        match self.loss_audit.admits_writes.load(Ordering::Acquire) {
            true => Ok(()),
            false => Box::pin(self.record_first_faults()).await,
        }
    }

    async fn record_first_faults(&self) -> Result<(), Failure> {
        let LossAudit { replicas, started_at, first_write_at, admits_writes, asking, .. } = &self.loss_audit;
        let Some((replicas, started_at)) = replicas.get().zip(started_at.get()) else { return Ok(()) };
        self.backend.read_barrier().await?;
        self.await_version(self.base_version()).await?;
        let now = self.clock.monotonic();
        let deadline = *first_write_at.get_or_init(|| now) + FIRST_FAULTS_WAIT;
        if now < *started_at + FIRST_FAULTS_PERIOD {
            let record = async {
                let _asking = asking.lock().await;
                while !admits_writes.load(Ordering::Acquire)
                    && self.record_faults(replicas.as_ref()).await.is_err()
                {
                    tokio::time::sleep(FAULT_POLL_RETRY).await;
                }
            };
            // Writes must continue without the masters.
            let _ = tokio::time::timeout(deadline.saturating_sub(now), record).await;
        }
        admits_writes.store(true, Ordering::Release);
        Ok(())
    }

    /// Copies the masters' list of faults into the record, and returns the record.
    pub(super) async fn record_faults(&self, replicas: &dyn ReadReplicas) -> Result<Record, Failure> {
        // The record is read first, so that an outdated list cannot replace a row made from a newer one.
        let record = self.loss_record().await?;
        let faults = replicas.faults().await?;
        let mut faults: BTreeMap<_, _> = faults.iter().map(|fault| (fault.volume, Some(fault))).collect();
        for volume in record.keys() {
            faults.entry(*volume).or_default();
        }
        let change = |(volume, fault)| {
            let before = record.get(&volume).cloned();
            let after = rules::with_fault(before.clone(), fault);
            (after != before).then_some(LossChange::Volume { volume, before, after })
        };
        let changes: Vec<_> = faults.into_iter().filter_map(change).collect();
        self.record_losses(&changes).await?;
        self.loss_audit.admits_writes.store(true, Ordering::Release);
        if changes.is_empty() { Ok(record) } else { self.loss_record().await }
    }
}

impl Filer {
    /// Reports the record, after bringing it up to date as far as [`LOSS_REPORT_WAIT`] allows.
    pub(crate) async fn loss_report(&self, volume: Option<VolumeId>) -> Result<LossReport, Failure> {
        let (core, audit) = (&self.core, &self.core.loss_audit);
        let replicas = self.loss_replicas().await?;
        let (requested, mut has_faults) = (core.clock.monotonic(), false);
        let refresh = async {
            let Ok(record) = core.record_faults(replicas.as_ref()).await else { return };
            has_faults = true;
            let is_outdated = record.values().any(|row| !row.is_audited || row.is_failing());
            if is_outdated || audit.latest.borrow().is_none() {
                let mut latest = audit.latest.subscribe();
                audit.wakeup.notify_one();
                // The sender lives as long as the filer.
                let _ = latest.wait_for(|began| *began >= Some(requested)).await;
            }
        };
        // The record is reported as it is if the masters or the audit are slow.
        let _ = tokio::time::timeout(LOSS_REPORT_WAIT, refresh).await;
        let is_restore_unaudited = audit.latest.borrow().is_none() && self.restored_from().await?.is_some();
        let mut record = core.loss_record().await?;
        record.retain(|id, _| volume.is_none_or(|volume| volume == *id));
        let report = rules::report(record, volume.is_some());
        Ok(LossReport { is_restore_unaudited, covers_faults: has_faults && report.covers_faults, ..report })
    }

    pub(crate) async fn lost_files(&self, query: LostFilesQuery) -> Result<LostFiles, Failure> {
        self.core.backend.read_barrier().await?;
        let (caller, scope) = (query.caller, query.scope.clone());
        let found = self.core.reader.query(Effort::Large, move |rows| lost_files(rows, &query)).await;
        if let (Err(failure), LossScope::Path(path)) = (&found, &scope) {
            self.core.count_denied_lookup(caller, Attempt::READ, None, path, failure).await;
        }
        found
    }

    pub(crate) async fn abandon_copies(&self, volume: VolumeId) -> Result<(), Failure> {
        self.loss_replicas().await?;
        self.core.record_losses(&[LossChange::Abandon { volume }]).await?;
        self.core.loss_audit.wakeup.notify_one();
        Ok(())
    }

    /// Succeeds on the filer that keeps the record.
    async fn loss_replicas(&self) -> Result<&Arc<dyn ReadReplicas>, Failure> {
        self.core.backend.check_leader()?;
        self.core.backend.read_barrier().await?;
        self.core.await_version(self.core.base_version()).await?;
        let text = "this filer keeps no record of losses, because it is read-only or has no masters";
        self.core.loss_audit.replicas.get().ok_or_else(|| Failure::new(ErrorCode::PreconditionFailed, text))
    }
}
