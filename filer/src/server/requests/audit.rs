//! Runtime support for the audit log: batches denied requests (denials), records cross-tenant reads, expires
//! old records and logs the chain heads.

use hay_common::audit::Chain;
use hay_common::error::Failure;
use hay_metadata::audit::number_base;
use hay_namespace::audit::is_due;
use hay_namespace::audit::query::{AuditPage, AuditQuery, audit, heads};
use hay_namespace::command::{Audited, AuditedRead, CrossTenantRead, Op, TokenHash};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_rpc::request_id;

use crate::limits::{
    AUDIT_CHAINS_PAGE_MAX, AUDIT_DENIALS_SHUTDOWN_TIMEOUT, AUDIT_EXPIRE_BATCH_MAX, AUDIT_HEADS_INTERVAL,
    EXPIRE_COMMANDS_MAX,
};
use crate::server::core::Core;
use crate::server::state::audit::ReadKey;
use crate::store::Effort;

mod denials;
pub(crate) mod reads;

/// Wraps `op` with the caller and request id for the audit log.
pub(crate) fn audited(token: TokenHash, op: Op) -> Op {
    Op::Audited(Audited { token, request: request_id().map(|id| id.0), op: Box::new(op) })
}

impl Core {
    /// Records a read in the owner's audit log before any bytes are sent. If the record cannot be written, the read
    /// fails.
    pub async fn audit_read(
        &self,
        token: TokenHash,
        is_link: bool,
        read: CrossTenantRead,
    ) -> Result<(), Failure> {
        let (key, now) = (ReadKey { token, is_link, entry: read.entry }, self.clock.monotonic());
        if self.audit_state.was_read_recorded(&key, now) {
            return Ok(());
        }
        let CrossTenantRead { tree, path, entry } = read;
        self.record_read(
            tree,
            AuditedRead { token, request: request_id().map(|id| id.0), path, entry },
            is_link,
        )
        .await?;
        self.audit_state.remember_read(key, now);
        Ok(())
    }

    /// Returns a page of the audit log.
    pub async fn audit(&self, token: TokenHash, request: AuditQuery) -> Result<AuditPage, Failure> {
        self.admin_read(token, Effort::Large, move |rows| audit(rows, &token, &request)).await
    }

    /// Writes the pending denials at shutdown. It has a timeout because another filer may be the leader, or
    /// there may be none.
    pub async fn flush_denials_at_shutdown(&self) {
        if let Ok(Err(failure)) =
            tokio::time::timeout(AUDIT_DENIALS_SHUTDOWN_TIMEOUT, self.flush_denials()).await
        {
            tracing::info!(%failure, "pending denials were not written to the audit log at shutdown");
        }
    }

    /// Expires records older than the retention period. A large backlog is left for the next call.
    pub async fn expire_audit(&self) -> Result<(), Failure> {
        let kept_ms = u64::try_from(self.audit_state.retention.as_millis()).unwrap_or(u64::MAX);
        let is_due = move |rows: &dyn Rows| is_due(rows, kept_ms).map_err(Refusal::from);
        for _ in 0..EXPIRE_COMMANDS_MAX {
            if !self.reader.query(Effort::Small, is_due).await? {
                break;
            }
            let op = Op::ExpireAudit { kept_ms, max: AUDIT_EXPIRE_BATCH_MAX as u32 };
            self.propose_step(op).await?;
        }
        Ok(())
    }

    /// Logs the heads of the audit chains: all of them at first, then those that have grown. An operator who
    /// stores the server log elsewhere can detect a rewritten chain.
    pub async fn log_chain_heads(&self) -> Result<(), Failure> {
        let now = self.clock.monotonic();
        let heads_logged = *self.audit_state.heads_logged.lock();
        if heads_logged.is_some_and(|(at, _)| now < at + AUDIT_HEADS_INTERVAL) {
            return Ok(());
        }
        let since_ms = heads_logged.map_or(0, |(_, ms)| ms);
        let (mut after, mut last_ms, mut records): (Option<Chain>, _, _) = (None, since_ms, 0);
        loop {
            let query =
                move |rows: &dyn Rows| heads(rows, after, AUDIT_CHAINS_PAGE_MAX).map_err(Refusal::from);
            let page = self.reader.query(Effort::Large, query).await?;
            for (chain, row) in &page {
                records += row.head.number.saturating_sub(number_base(*chain));
                last_ms = last_ms.max(row.last_ms);
                // Inclusive, because more records may have the same time as the last one logged.
                if row.last_ms >= since_ms {
                    let (tenant, stream) = (chain.tenant, chain.stream.name());
                    // Log collectors match this text, so it must not change.
                    tracing::info!(%tenant, stream, head = %row.head, "the audit log ends here");
                }
            }
            after = page.last().map(|(chain, _)| *chain);
            if page.len() < AUDIT_CHAINS_PAGE_MAX {
                break;
            }
        }
        metrics::gauge!("hay_filer_audit_records").set(records as f64);
        *self.audit_state.heads_logged.lock() = Some((now, last_ms));
        Ok(())
    }
}
