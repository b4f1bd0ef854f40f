//! A filer's in-memory audit state: the denials and reads that wait to be recorded, and what was recorded
//! recently.

use std::collections::HashMap;
use std::time::Duration;

use hay_common::audit::{Action, Outcome};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_namespace::command::denials::{Attempt, DenialGroup, DenialLog, Target};
use hay_namespace::command::{AuditedRead, Caller, TokenHash};
use hay_namespace::denials::PendingDenials;
use hay_namespace::permissions::is_hidden_denial;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::limits::{AUDIT_READ_DEDUP_WINDOW, AUDIT_READS_WAITING_MAX, AUDIT_RECENT_READS_MAX};

/// A filer's in-memory audit state.
pub(crate) struct AuditState {
    /// Retention period of records.
    pub retention: Duration,
    /// Denials that have not been written yet.
    pub denials: Mutex<PendingDenials>,
    pub denial_wakeup: Notify,
    /// Queue of cross-tenant reads to be recorded.
    pub read_queue: ReadQueue,
    /// When each caller's cross-tenant read of a file was last recorded, on the monotonic clock.
    reads: Mutex<HashMap<ReadKey, Duration>>,
    /// When the chain heads were last logged, on the monotonic clock, and the newest record time that this
    /// covered.
    pub heads_logged: Mutex<Option<(Duration, u64)>>,
}

/// The reads that share one record.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct ReadKey {
    pub token: TokenHash,
    pub is_link: bool,
    pub entry: EntryId,
}

impl AuditState {
    pub fn new(retention: Duration) -> Self {
        let (denials, denial_wakeup) = (Mutex::default(), Notify::new());
        let (read_queue, reads, heads_logged) = (ReadQueue::default(), Mutex::default(), Mutex::default());
        Self { retention, denials, denial_wakeup, read_queue, reads, heads_logged }
    }

    pub(crate) fn was_read_recorded(&self, read: &ReadKey, now: Duration) -> bool {
        self.reads.lock().get(read).is_some_and(|recorded_at| now < *recorded_at + AUDIT_READ_DEDUP_WINDOW)
    }

    pub(crate) fn remember_read(&self, read: ReadKey, now: Duration) {
        let mut reads = self.reads.lock();
        if reads.len() >= AUDIT_RECENT_READS_MAX {
            // Forgetting only causes duplicate records, never missing ones.
            reads.clear();
        }
        reads.insert(read, now);
    }

    /// Counts `result` if it is a denial, for a request in the tree that `caller` addresses.
    pub fn count_denial_in<T>(
        &self,
        caller: Caller,
        attempt: Attempt,
        path: &str,
        result: &Result<T, Failure>,
    ) {
        if let Some(outcome) = result.as_ref().err().and_then(|failure| outcome(attempt, failure)) {
            let target = caller.tree.map_or(Target::Own, Target::Opened);
            let owner = caller.tree.map(|tree| (tree, path));
            self.count(caller.token, attempt, outcome, target, path, owner);
        }
    }

    /// Counts a denial in memory. No command is proposed here, however many denials there are.
    pub(crate) fn count(
        &self,
        token: TokenHash,
        attempt: Attempt,
        outcome: Outcome,
        target: Target,
        path: &str,
        owner: Option<(TenantId, &str)>,
    ) {
        let group = |log, token| DenialGroup { log, token, attempt, outcome };
        let mut denials = self.denials.lock();
        if outcome == Outcome::Unauthenticated {
            // Count all unknown tokens together, because a guessing attacker uses a new one each time.
            denials.add(group(DenialLog::Caller(Target::Own), None), 1, path);
        } else {
            denials.add(group(DenialLog::Caller(target), Some(token)), 1, path);
            if let Some((tree, path)) = owner {
                denials.add(group(DenialLog::Owner(tree), Some(token)), 1, path);
            }
        }
        self.denial_wakeup.notify_one();
    }
}

/// Returns the outcome to record, if `failure` is a denial.
pub(crate) fn outcome(attempt: Attempt, failure: &Failure) -> Option<Outcome> {
    let is_import = attempt == Attempt::Action(Action::ImportShare);
    match failure.code {
        ErrorCode::Unauthenticated => Some(Outcome::Unauthenticated),
        ErrorCode::Forbidden | ErrorCode::LinkRevoked => Some(Outcome::Forbidden),
        // The share reference is invalid or has ended.
        ErrorCode::NotFound | ErrorCode::ShareEnded if is_import => Some(Outcome::Forbidden),
        _ => is_hidden_denial(failure).then_some(Outcome::Forbidden),
    }
}

/// A read to record, and the channel that wakes its reader.
pub(crate) struct QueuedRead {
    pub(crate) tree: TenantId,
    pub(crate) read: AuditedRead,
    pub(crate) is_link: bool,
    pub(crate) done: oneshot::Sender<Result<(), Failure>>,
}

/// The queue of reads to record.
pub(crate) struct ReadQueue {
    pub(crate) sender: mpsc::Sender<QueuedRead>,
    /// Taken by the recording task and dropped when it ends, so that no reader waits forever.
    pub(crate) receiver: Mutex<Option<mpsc::Receiver<QueuedRead>>>,
}

impl Default for ReadQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(AUDIT_READS_WAITING_MAX);
        Self { sender, receiver: Mutex::new(Some(receiver)) }
    }
}
