//! Batches the audit records of cross-tenant reads. Reads that arrive while their tree's command is in flight
//! share the next one. Each read is recorded before its first byte is sent, and many readers cost little more than one.

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_namespace::command::{AuditedRead, Op};
use tokio::sync::oneshot;

use crate::fair_queue::too_many;
use crate::limits::{AUDIT_READS_PER_COMMAND_MAX, AUDIT_READS_WAITING_MAX};
use crate::server::core::Core;
use crate::server::state::audit::QueuedRead;

fn stopping() -> Failure {
    Failure::new(ErrorCode::Unavailable, "the filer is shutting down")
}

impl Core {
    /// Waits until the read is recorded in the audit log of `tree`.
    pub async fn record_read(&self, tree: TenantId, read: AuditedRead, is_link: bool) -> Result<(), Failure> {
        let (done, recorded) = oneshot::channel();
        self.audit_state
            .read_queue
            .sender
            .send(QueuedRead { tree, read, is_link, done })
            .await
            .map_err(|_| stopping())?;
        recorded.await.map_err(|_| stopping())?
    }

    /// Records a batch of reads in one tenant's audit log.
    async fn record_batch(
        &self,
        tree: TenantId,
        reads: Vec<AuditedRead>,
        is_link: bool,
    ) -> Result<(), Failure> {
        let op = if is_link { Op::RecordLinkReads { tree, reads } } else { Op::RecordReads { tree, reads } };
        self.propose(op).await.map(drop)
    }
}

/// Records queued reads until the filer stops. Requests wait for this task, so it is not a background job.
pub(in crate::server) async fn record_queued_reads(core: Arc<Core>) {
    let Some(mut receiver) = core.audit_state.read_queue.receiver.lock().take() else { return };
    // A tree has an entry while one of its commands is in flight. Trees never wait for each other.
    let mut waiting: HashMap<TenantId, Vec<QueuedRead>> = HashMap::new();
    let mut in_flight = FuturesUnordered::new();
    let mut arrived = Vec::new();
    let mut idle_trees = Vec::new();
    loop {
        tokio::select! {
            Some(tree) = in_flight.next() => idle_trees.push(tree),
            count = receiver.recv_many(&mut arrived, AUDIT_READS_WAITING_MAX) => if count == 0 { return },
        }
        for read in arrived.drain(..) {
            let queue = waiting.entry(read.tree).or_insert_with(|| {
                idle_trees.push(read.tree);
                Vec::new()
            });
            if queue.len() < AUDIT_READS_WAITING_MAX {
                queue.push(read);
            } else {
                read.done.send(Err(too_many("reads by other tenants"))).ok();
            }
        }
        for tree in idle_trees.drain(..) {
            let Some(mut batch) = waiting.remove(&tree).filter(|queue| !queue.is_empty()) else { continue };
            waiting.insert(tree, batch.split_off(batch.len().min(AUDIT_READS_PER_COMMAND_MAX)));
            in_flight.push(record_and_reply(&core, tree, batch));
        }
    }
}

async fn record_and_reply(core: &Core, tree: TenantId, batch: Vec<QueuedRead>) -> TenantId {
    for batch in <[Vec<_>; 2]>::from(batch.into_iter().partition::<Vec<_>, _>(|queued| queued.is_link)) {
        let Some(is_link) = batch.first().map(|queued| queued.is_link) else { continue };
        let (reads, readers): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|queued| (queued.read, queued.done)).unzip();
        let result = core.record_batch(tree, reads, is_link).await;
        // Send errors are ignored: the reader has stopped waiting.
        readers.into_iter().for_each(|done| drop(done.send(result.clone())));
    }
    tree
}
