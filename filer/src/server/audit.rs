//! The audit log at work: what is refused is counted and written down now and then, old records go, and where the chains end is told elsewhere.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use hay_common::audit::{Action, Chain, Denials, Outcome};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_common::model::EntryKind;
use hay_namespace::apply::Refusal;
use hay_namespace::audit::query::{AuditPage, AuditQuery, audit, heads};
use hay_namespace::audit::{GUESTS_SINCE, ReadBy, SINCE, is_due};
use hay_namespace::command::{Audited, Op, Reply, TokenHash};
use hay_namespace::rows::Rows;
use hay_proto::rpc::request_id;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::core::{Core, ResolveItem, Resolved, unexpected};
use super::telling::Telling;
use crate::limits::{
    AUDIT_CHAINS_AT_ONCE, AUDIT_DENIALS_EVERY, AUDIT_DENIALS_GATHERED, AUDIT_DENIALS_KEPT_MAX,
    AUDIT_DENIALS_LAST_WAIT, AUDIT_FORGOTTEN_MAX, AUDIT_HEADS_EVERY, AUDIT_READ_AGAIN, AUDIT_READS_KNOWN_MAX,
    CHANGES_FORGETS_MAX,
};
use crate::store::Effort;

/// What a filer knows of its audit log.
pub(crate) struct Auditing {
    /// How long records are kept.
    pub kept: Duration,
    /// What was refused and is not written down yet.
    denials: Mutex<Denials<TokenHash>>,
    to_note: Notify,
    /// What others read, on its way into the log.
    pub telling: Telling,
    /// Who has read which file of another tenant, and when that was told last, on this process's clock.
    reads: Mutex<HashMap<(TokenHash, EntryId), Duration>>,
    /// When the ends of chains were told last, on this process's clock, and up to which time they were.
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
            // Once too often is better than never.
            reads.clear();
        }
        reads.insert(read, now);
    }

    /// Counts what was refused to the holder of a token: it costs no command, however much that is.
    pub fn note<T>(&self, token: TokenHash, (action, object): (Action, &str), result: &Result<T, Failure>) {
        let Err(failure) = result else { return };
        let (who, outcome) = match failure.code {
            // Whoever guesses tokens has a new one each time.
            ErrorCode::Unauthenticated => (None, Outcome::Unauthenticated),
            ErrorCode::Forbidden | ErrorCode::LinkRevoked => (Some(token), Outcome::Forbidden),
            // A reference that opens nothing, or not any more.
            ErrorCode::NotFound | ErrorCode::ShareEnded if action == Action::ImportShare => {
                (Some(token), Outcome::Forbidden)
            }
            _ => return,
        };
        self.denials.lock().note(who, (action, outcome), object);
        self.to_note.notify_one();
    }

    /// Counts somebody who named a tree that is not open to him. He is not told that there is one; the log is.
    pub fn note_closed(&self, token: TokenHash, tree: &str) {
        let refused = Err::<(), _>(Failure::new(ErrorCode::Forbidden, "another's tree"));
        self.note(token, (Action::Read, tree), &refused);
    }
}

impl Core {
    /// A command with what the audit log is to tell of who asked for it.
    pub async fn audited(&self, by: TokenHash, op: Op) -> Result<Op, Failure> {
        if !self.does_since(SINCE).await? {
            return Ok(op);
        }
        Ok(Op::Audited(Audited { by, request: request_id().map(|id| id.0), op: Box::new(op) }))
    }

    /// Has the log of each tenant tell who else reads its files, before a byte of them goes out: what can't be told is not read.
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
            // By way of a link it is read elsewhere than it was asked for.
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

    /// A page of the log.
    pub async fn audit(&self, token: TokenHash, wanted: AuditQuery) -> Result<AuditPage, Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Large, move |rows| audit(rows, &token, &wanted)).await;
        self.auditing.note(token, (Action::Administer, ""), &found);
        found
    }

    /// Writes down what was refused since the last time.
    pub async fn note_denials(&self) -> Result<(), Failure> {
        if self.auditing.denials.lock().is_empty() {
            return Ok(());
        }
        let is_audited = self.does_since(SINCE).await?;
        let denied = self.auditing.denials.lock().take();
        if !is_audited {
            return Ok(());
        }
        let op = Op::NoteDenials { denied: denied.clone(), kept_max: AUDIT_DENIALS_KEPT_MAX };
        let noted = self.propose(op).await;
        if noted.is_err() {
            // Once too often is better than never: whether it was written is not always known.
            self.auditing.denials.lock().put_back(denied);
        }
        noted.map(drop)
    }

    /// The same before this filer ends, unless that takes long: another may lead, or nobody.
    pub async fn note_last_denials(&self) {
        if let Ok(Err(failure)) = tokio::time::timeout(AUDIT_DENIALS_LAST_WAIT, self.note_denials()).await {
            tracing::info!(%failure, "what was refused last is not in the audit log");
        }
    }

    /// Forgets records that were kept for long enough; where there are very many the rest is for the next time.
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

    /// Tells in the log of this process where chains end: those that have grown since the last time, and at first all. Who keeps that log elsewhere
    /// finds out when somebody has written a chain anew.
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
                // Of the same moment as the last one that was told there may be more.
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

/// Writes down what is refused: soon after the first, and then no more than once a minute.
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
