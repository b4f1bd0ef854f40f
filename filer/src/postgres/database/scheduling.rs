//! Chooses a command's queue and locks, and divides garbage collection into small transactions.
//!
//! Garbage collection commits after every 20 copies, because PostgreSQL treats a read of 32 pages as a read of the
//! whole table, which would conflict with every writer. After a conflict, a background command locks up to 128
//! tenants whose rows it has read, so that only these wait for its next attempt.

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_fair::FairPool;
use hay_namespace::command::description::{Exclusion, describe};
use hay_namespace::command::{Action, Op, Proposal, Reply, client_command};
use parking_lot::Mutex;

use super::Postgres;
use crate::fair_queue::FairQueue;
use crate::limits::POSTGRES_GC_COPIES_MAX;
use crate::postgres::access::fence::{Fence, LeaseStatus};
use crate::postgres::access::locks::{LockMode, UNKNOWN_TENANT};
use crate::postgres::commands::proposal::TenantProposal;

/// Returns a queue in front of `running`, whose waits are limited while several filers share the database.
pub(crate) fn fair_queue(
    work: &'static str,
    running: FairPool,
    lease_status: &Arc<Mutex<LeaseStatus>>,
    clock: &SharedClock,
) -> FairQueue {
    let lease_status = lease_status.clone();
    FairQueue::new(work, running, clock.clone())
        .limiting_waits_if(move || lease_status.lock().filers.len() > 1)
}

impl Postgres {
    /// See [`fair_queue`].
    pub(crate) fn fair_queue(&self, work: &'static str, running: FairPool) -> FairQueue {
        fair_queue(work, running, &self.lease_status, &self.clock)
    }

    /// Whether a client's action needs the exclusive queue.
    pub fn is_exclusive(&self, action: &Action) -> bool {
        match describe(action).exclusion {
            Exclusion::Never => false,
            Exclusion::UnlessDistributed => !self.is_distributed(),
            Exclusion::Always => true,
        }
    }

    /// `tenant` is the tenant whose tree the command addresses, if any. In the distributed mode, the result only
    /// selects a queue.
    pub(crate) fn lock_mode(&self, proposal: &Proposal, tenant: Option<TenantId>) -> LockMode {
        if self.isolation.is_citus {
            return LockMode::Exclusive;
        }
        if let Some(command) = client_command(proposal) {
            return match self.is_exclusive(&command.action) {
                true => LockMode::Exclusive,
                // With an unknown token, the command will be rejected.
                false => LockMode::Tenant(tenant.unwrap_or(UNKNOWN_TENANT)),
            };
        }
        if let Some(tenant) = tenant {
            return LockMode::Tenant(tenant);
        }
        match proposal.op.inner() {
            Op::OpenSessions { .. } => LockMode::Sessions,
            Op::Bootstrap(_) | Op::SignIn { .. } | Op::KeyMaintenance(_) | Op::ReencryptSecrets(_) => {
                LockMode::Exclusive
            }
            Op::Tick
            | Op::Expire
            | Op::ExpireChanges { .. }
            | Op::ExpireAudit { .. }
            | Op::Drain
            | Op::ClearTenants
            | Op::MarkGarbage { .. }
            | Op::RemoveCopies { .. }
            | Op::Unpin { .. }
            | Op::Merge(_)
            | Op::Reinstate { .. }
            | Op::Conversion(_)
            | Op::UpdateMergeQueue { .. }
            | Op::SaveCursor { .. }
            | Op::Meter(_)
            | Op::RecordDenials { .. }
            | Op::RecordKeyUses(_)
            | Op::RecordTraffic(_)
            | Op::RecordLegacyDenials { .. } => LockMode::Background,
            _ if self.is_distributed() => LockMode::Background,
            // After a backup begins or a version is activated, for example, no older transaction may commit.
            _ => LockMode::Exclusive,
        }
    }

    /// Applies a background command in the PostgreSQL mode. Garbage collection takes one transaction per
    /// [`POSTGRES_GC_COPIES_MAX`] copies, which is safe because each copy is collected independently.
    pub(crate) async fn apply_in_steps(
        self: &Arc<Self>,
        proposal: Proposal,
        fence: Option<Fence>,
    ) -> Result<Reply, Failure> {
        let Proposal { wall_ms, op } = proposal;
        let is_marking = matches!(op, Op::MarkGarbage { .. });
        let (mut total, mut has_more) = (0, false);
        for op in steps(op) {
            let command = TenantProposal { proposal: Proposal { wall_ms, op }, tenant: None, bucket: None };
            match self.enqueue(command, LockMode::Background, fence).await? {
                Reply::Progress { done, more } => (total, has_more) = (total + done, more),
                reply => return Ok(reply),
            }
            if is_marking && !has_more {
                break;
            }
        }
        Ok(Reply::Progress { done: total, more: has_more })
    }
}

fn steps(op: Op) -> Vec<Op> {
    match op {
        Op::MarkGarbage { grace_ms, max } => (0..max)
            .step_by(POSTGRES_GC_COPIES_MAX.into())
            .map(|start| Op::MarkGarbage { grace_ms, max: (max - start).min(POSTGRES_GC_COPIES_MAX.into()) })
            .collect(),
        Op::RemoveCopies { copies } => copies
            .chunks(POSTGRES_GC_COPIES_MAX.into())
            .map(|copies| Op::RemoveCopies { copies: copies.to_vec() })
            .collect(),
        op => vec![op],
    }
}
