//! Batches the audit records of cross-tenant reads. Reads that arrive while a command is in flight share the
//! next one. Each read is recorded before its first byte is sent, and many readers cost little more than one.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_namespace::audit::{GuestRead, READS_SINCE, ReadBy};
use hay_namespace::command::{Audited, Op};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::core::Core;
use crate::limits::{AUDIT_READS_TOGETHER_MAX, AUDIT_READS_WAITING_MAX};

/// A read to record, and the channel that wakes its reader.
struct Waiting {
    tree: TenantId,
    read: ReadBy,
    told: oneshot::Sender<Result<(), Failure>>,
}

/// The queue of reads to record.
pub(crate) struct Telling {
    come: mpsc::Sender<Waiting>,
    /// Taken by the background job and dropped when it ends, so that no reader waits forever.
    go: Mutex<Option<mpsc::Receiver<Waiting>>>,
}

impl Default for Telling {
    fn default() -> Self {
        let (come, go) = mpsc::channel(AUDIT_READS_WAITING_MAX);
        Self { come, go: Mutex::new(Some(go)) }
    }
}

fn stopping() -> Failure {
    Failure::new(ErrorCode::Unavailable, "the filer is shutting down")
}

impl Core {
    /// Waits until the read is recorded in the audit log of `tree`.
    pub async fn tell_read(&self, tree: TenantId, read: ReadBy) -> Result<(), Failure> {
        let (told, answer) = oneshot::channel();
        self.auditing.telling.come.send(Waiting { tree, read, told }).await.map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())?
    }

    /// Records a batch of reads in one tenant's audit log.
    async fn tell_together(&self, tree: TenantId, reads: Vec<ReadBy>) -> Result<(), Failure> {
        if self.does_since(READS_SINCE).await? {
            return self.propose(Op::NoteReads { tree, reads }).await.map(drop);
        }
        let one = async |ReadBy { by, request, path, entry }| {
            let op = Box::new(Op::NoteRead(GuestRead { tree, path, entry }));
            self.propose(Op::Audited(Audited { by, request, op })).await
        };
        try_join_all(reads.into_iter().map(one)).await.map(drop)
    }
}

/// Background job that records queued reads until the filer stops.
pub(super) async fn attend(core: Arc<Core>) {
    let Some(mut go) = core.auditing.telling.go.lock().take() else { return };
    let mut some = Vec::new();
    while go.recv_many(&mut some, AUDIT_READS_TOGETHER_MAX).await > 0 {
        let mut trees: BTreeMap<TenantId, (Vec<ReadBy>, Vec<_>)> = BTreeMap::new();
        for Waiting { tree, read, told } in some.drain(..) {
            let (reads, waiting) = trees.entry(tree).or_default();
            reads.push(read);
            waiting.push(told);
        }
        let tell = async |(tree, (reads, waiting)): (TenantId, (Vec<ReadBy>, Vec<oneshot::Sender<_>>))| {
            let told = core.tell_together(tree, reads).await;
            // Send errors are ignored: the reader has stopped waiting.
            waiting.into_iter().for_each(|one| drop(one.send(told.clone())));
        };
        join_all(trees.into_iter().map(tell)).await;
    }
}
