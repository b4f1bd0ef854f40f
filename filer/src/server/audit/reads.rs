//! Batches the audit records of cross-tenant reads. Reads that arrive while a command is in flight share the
//! next one. Each read is recorded before its first byte is sent, and many readers cost little more than one.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_namespace::audit::READS_SINCE;
use hay_namespace::command::{Audited, AuditedRead, CrossTenantRead, Op};
use tokio::sync::oneshot;

use super::state::QueuedRead;
use crate::limits::AUDIT_READS_PER_COMMAND_MAX;
use crate::server::core::Core;

fn stopping() -> Failure {
    Failure::new(ErrorCode::Unavailable, "the filer is shutting down")
}

impl Core {
    /// Waits until the read is recorded in the audit log of `tree`.
    pub async fn record_read(&self, tree: TenantId, read: AuditedRead) -> Result<(), Failure> {
        let (done, recorded) = oneshot::channel();
        self.audit_state
            .read_queue
            .sender
            .send(QueuedRead { tree, read, done })
            .await
            .map_err(|_| stopping())?;
        recorded.await.map_err(|_| stopping())?
    }

    /// Records a batch of reads in one tenant's audit log.
    async fn record_batch(&self, tree: TenantId, reads: Vec<AuditedRead>) -> Result<(), Failure> {
        if self.is_version_active(READS_SINCE).await? {
            return self.propose(Op::RecordReads { tree, reads }).await.map(drop);
        }
        let record_one = async |AuditedRead { token, request, path, entry }| {
            let op = Box::new(Op::RecordRead(CrossTenantRead { tree, path, entry }));
            self.propose(Op::Audited(Audited { token, request, op })).await
        };
        try_join_all(reads.into_iter().map(record_one)).await.map(drop)
    }
}

/// Records queued reads until the filer stops. Requests wait for this task, so it is not a background job.
pub(in crate::server) async fn record_queued_reads(core: Arc<Core>) {
    let Some(mut receiver) = core.audit_state.read_queue.receiver.lock().take() else { return };
    let mut batch = Vec::new();
    while receiver.recv_many(&mut batch, AUDIT_READS_PER_COMMAND_MAX).await > 0 {
        let mut trees: BTreeMap<TenantId, (Vec<AuditedRead>, Vec<_>)> = BTreeMap::new();
        for QueuedRead { tree, read, done } in batch.drain(..) {
            let (reads, waiting) = trees.entry(tree).or_default();
            reads.push(read);
            waiting.push(done);
        }
        let record =
            async |(tree, (reads, waiting)): (TenantId, (Vec<AuditedRead>, Vec<oneshot::Sender<_>>))| {
                let result = core.record_batch(tree, reads).await;
                // Send errors are ignored: the reader has stopped waiting.
                waiting.into_iter().for_each(|done| drop(done.send(result.clone())));
            };
        join_all(trees.into_iter().map(record)).await;
    }
}
