//! Carries the store's replica count through a restore. The masters own the count, and a restored store has new masters.
//!
//! The shipper copies the count into the metadata before each point. A restore marks it as pending, and the leader then
//! offers it to the masters until the servers can hold that many replicas. Meanwhile the store works with fewer, as a
//! drill on one disk must.

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::MasterClient;
use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::offsite::OffsiteOp;
use hay_namespace::rows::read;
use hay_namespace::schema::offsite::{ReplicaCount, ReplicaCountRow, replica_count};

use super::{propose, query};
use crate::limits::{OFFSITE_REPLICA_COUNT_INTERVAL, OFFSITE_REPLICA_COUNT_TIMEOUT};
use crate::server::core::Core;
use crate::server::jobs::leadership::{Leadership, STANDBY, standby_if_deposed};
use crate::store::Effort;

/// Returns `None` while the masters have no leader or grant no writes, because they may not have applied `--replicas` yet.
async fn configured(masters: &MasterClient) -> Result<Option<ReplicaCount>, Failure> {
    let status = masters.cluster_status().await?;
    let is_settled = !status.servers_unknown && status.not_ready.is_none();
    let replicas = u8::try_from(status.replicas).ok().filter(|_| is_settled);
    Ok(replicas.map(|replicas| ReplicaCount { replicas, is_overridden: status.replicas_overridden }))
}

async fn stored_row(core: &Core) -> Result<Option<ReplicaCountRow>, Failure> {
    query(core, Effort::Small, |rows| read(rows, &replica_count())).await
}

/// Brings the stored count up to date, unless it is pending. Without the masters, the point keeps the previous count.
pub(super) async fn record(core: &Core, masters: &MasterClient) -> Result<(), Failure> {
    let answer = tokio::time::timeout(OFFSITE_REPLICA_COUNT_TIMEOUT, configured(masters)).await;
    let Ok(Ok(Some(count))) = answer else { return Ok(()) };
    if stored_row(core).await?.is_none_or(|row| !row.is_pending && row.count != count) {
        propose(core, OffsiteOp::RecordReplicas(count)).await?;
    }
    Ok(())
}

/// The leader's job that gives a pending count to the masters.
pub(super) struct CountRestorer {
    core: Arc<Core>,
    masters: MasterClient,
    leadership: Leadership,
}

impl CountRestorer {
    pub fn new(core: Arc<Core>, masters: MasterClient) -> Self {
        Self { leadership: Leadership::watch(&core), core, masters }
    }

    async fn step(&self) -> Result<Next, Failure> {
        let Some(ReplicaCountRow { count: lost, is_pending: true }) = stored_row(&self.core).await? else {
            return Ok(Next::Idle(Duration::MAX));
        };
        let again = Ok(Next::Idle(OFFSITE_REPLICA_COUNT_INTERVAL));
        let Some(present) = configured(&self.masters).await? else { return again };
        self.masters.restore_replicas(lost.replicas, lost.is_overridden).await.map_err(|refusal| {
            let message = format!("the lost store had {} replicas: {}", lost.replicas, refusal.message);
            Failure::new(refusal.code, message)
        })?;
        // After a change, one more call finds the volumes that were being created with the old count.
        if configured(&self.masters).await? != Some(present) {
            return again;
        }
        propose(&self.core, OffsiteOp::RecordReplicas(present)).await?;
        Ok(Next::Continue)
    }
}

impl Job for CountRestorer {
    const NAME: &'static str = "offsite-replicas";
    type Error = Failure;

    async fn run(&mut self, _: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            return Ok(STANDBY);
        }
        standby_if_deposed(self.step().await, OFFSITE_REPLICA_COUNT_INTERVAL)
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, _: u32) -> Duration {
        OFFSITE_REPLICA_COUNT_INTERVAL
    }
}
