//! Runtime support for the audit log: batches denials, records cross-tenant reads, expires old records and
//! logs the chain heads.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use hay_common::audit::{Action, Chain};
use hay_common::error::Failure;
use hay_common::ids::{EntryId, TenantId};
use hay_common::model::EntryKind;
use hay_namespace::apply::Refusal;
use hay_namespace::audit::query::{AuditPage, AuditQuery, audit, heads};
use hay_namespace::audit::{GUESTS_SINCE, PendingDenials, ReadBy, SINCE, is_due};
use hay_namespace::command::{Audited, Op, Reply, TokenHash};
use hay_namespace::rows::Rows;
use hay_proto::rpc::request_id;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::core::{Core, ResolveItem, Resolved, unexpected};
use super::telling::Telling;
use crate::limits::{
    AUDIT_CHAINS_AT_ONCE, AUDIT_DENIALS_EVERY, AUDIT_DENIALS_GATHERED, AUDIT_DENIALS_LAST_WAIT,
    AUDIT_FORGOTTEN_MAX, AUDIT_HEADS_EVERY, AUDIT_READ_AGAIN, AUDIT_READS_KNOWN_MAX, CHANGES_FORGETS_MAX,
};
use crate::store::Effort;

mod denials;

/// A filer's in-memory audit state.
pub(crate) struct Auditing {
    /// Retention period of records.
    pub kept: Duration,
    /// Denials that have not been written yet.
    denials: Mutex<PendingDenials>,
    to_note: Notify,
    /// Queue of cross-tenant reads to be recorded.
    pub telling: Telling,
    /// When each caller's cross-tenant read of a file was last recorded, on the monotonic clock.
    reads: Mutex<HashMap<(TokenHash, EntryId), Duration>>,
    /// When the chain heads were last logged, on the monotonic clock, and the newest record time that this
    /// covered.
    told: Mutex<Option<(Duration, u64)>>,
}

impl Auditing {
    pub fn keeping(kept: Duration) -> Self {
        let (denials, to_note) = (Mutex::default(), Notify::new());
        let (telling, reads, told) = (Telling::default(), Mutex::default(), Mutex::default());
        Self { kept, denials, to_note, telling, reads, told }
    }

    fn was_told(&self, read: &(TokenHash, EntryId), now: Duration) -> bool {
        self.reads.lock().get(read).is_some_and(|told| now < *told + AUDIT_READ_AGAIN)
    }

    fn has_told(&self, read: (TokenHash, EntryId), now: Duration) {
        let mut reads = self.reads.lock();
        if reads.len() >= AUDIT_READS_KNOWN_MAX {
            // Forgetting only causes duplicate records, never missing ones.
            reads.clear();
        }
        reads.insert(read, now);
    }
}

impl Core {
    /// Wraps `op` with the caller and request id for the audit log, if the state-machine version supports
    /// that.
    pub async fn audited(&self, by: TokenHash, op: Op) -> Result<Op, Failure> {
        if !self.does_since(SINCE).await? {
            return Ok(op);
        }
        Ok(Op::Audited(Audited { by, request: request_id().map(|id| id.0), op: Box::new(op) }))
    }

    /// Records cross-tenant reads in the owners' audit logs before any bytes are sent. If a record cannot be
    /// written, the read fails.
    pub async fn tell_reads(
        &self,
        asked: &[Result<ResolveItem, Failure>],
        resolved: &[Resolved],
    ) -> Result<(), Failure> {
        let now = self.clock.monotonic();
        let read = asked.iter().zip(resolved).filter_map(|(asked, resolved)| {
            let (Ok(ResolveItem { caller, chunks, .. }), Ok((entry, _, named))) = (asked, resolved) else {
                return None;
            };
            // A read through a link is recorded at the link's target.
            let (tree, path) = match &entry.link {
                Some(link) => (link.tenant, &link.path),
                None => (named.or(caller.tree)?, &entry.path),
            };
            let read = (caller.token, entry.id);
            if chunks.count == 0 || entry.kind != EntryKind::File || self.auditing.was_told(&read, now) {
                return None;
            }
            let request = request_id().map(|id| id.0);
            Some((read, tree, ReadBy { by: caller.token, request, path: path.clone(), entry: entry.id }))
        });
        let news: Vec<((TokenHash, EntryId), TenantId, ReadBy)> = read.collect();
        if news.is_empty() || !self.does_since(GUESTS_SINCE).await? {
            return Ok(());
        }
        let tell = async |(read, tree, by): ((TokenHash, EntryId), TenantId, ReadBy)| {
            self.tell_read(tree, by).await?;
            self.auditing.has_told(read, now);
            Ok::<_, Failure>(())
        };
        try_join_all(news.into_iter().map(tell)).await.map(drop)
    }

    /// Returns a page of the audit log.
    pub async fn audit(&self, token: TokenHash, wanted: AuditQuery) -> Result<AuditPage, Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Large, move |rows| audit(rows, &token, &wanted)).await;
        self.auditing.note(token, (Action::Administer, ""), &found);
        found
    }

    /// Writes the pending denials at shutdown. It has a timeout because another filer may be the leader, or
    /// there may be none.
    pub async fn note_last_denials(&self) {
        if let Ok(Err(failure)) = tokio::time::timeout(AUDIT_DENIALS_LAST_WAIT, self.note_denials()).await {
            tracing::info!(%failure, "what was refused last is not in the audit log");
        }
    }

    /// Expires records older than the retention period. A large backlog is left for the next call.
    pub async fn forget_audit(&self) -> Result<(), Failure> {
        let kept_ms = u64::try_from(self.auditing.kept.as_millis()).unwrap_or(u64::MAX);
        let is_due = move |rows: &dyn Rows| is_due(rows, kept_ms).map_err(Refusal::from);
        for _ in 0..CHANGES_FORGETS_MAX {
            if !self.reader.query(Effort::Small, is_due).await? {
                break;
            }
            let op = Op::ForgetAudit { kept_ms, max: AUDIT_FORGOTTEN_MAX as u32 };
            let Reply::Swept { .. } = self.propose(op).await? else { return Err(unexpected()) };
        }
        Ok(())
    }

    /// Logs the heads of the audit chains: all of them at first, then those that have grown. An operator who
    /// stores the server log elsewhere can detect a rewritten chain.
    pub async fn tell_heads(&self) -> Result<(), Failure> {
        let now = self.clock.monotonic();
        let told = *self.auditing.told.lock();
        if told.is_some_and(|(at, _)| now < at + AUDIT_HEADS_EVERY) {
            return Ok(());
        }
        let since_ms = told.map_or(0, |(_, ms)| ms);
        let (mut after, mut last_ms, mut records): (Option<Chain>, _, _) = (None, since_ms, 0);
        loop {
            let look = move |rows: &dyn Rows| heads(rows, after, AUDIT_CHAINS_AT_ONCE).map_err(Refusal::from);
            let some = self.reader.query(Effort::Large, look).await?;
            for (chain, row) in &some {
                records += row.head.number;
                last_ms = last_ms.max(row.last_ms);
                // Inclusive, because more records may have the same time as the last one logged.
                if row.last_ms >= since_ms {
                    let (tenant, stream) = (chain.tenant, chain.stream.name());
                    tracing::info!(%tenant, stream, head = %row.head, "the audit log ends here");
                }
            }
            after = some.last().map(|(chain, _)| *chain);
            if some.len() < AUDIT_CHAINS_AT_ONCE {
                break;
            }
        }
        metrics::gauge!("hay_filer_audit_records").set(records as f64);
        *self.auditing.told.lock() = Some((now, last_ms));
        Ok(())
    }
}

/// Background job that writes denials: soon after the first, then at most once a minute.
pub(super) async fn attend(core: Arc<Core>) {
    loop {
        core.auditing.to_note.notified().await;
        tokio::time::sleep(AUDIT_DENIALS_GATHERED).await;
        if let Err(failure) = core.note_denials().await {
            tracing::debug!(%failure, "what was refused is not in the audit log yet");
            core.auditing.to_note.notify_one();
        }
        tokio::time::sleep(AUDIT_DENIALS_EVERY).await;
    }
}
