//! Batches the audit records of cross-tenant reads. Reads that arrive while their tree's command is in flight
//! share the next one. Each read is recorded before its first byte is sent, and many readers cost little more than one.
//!
//! The next commit waits for returning readers for at most about a millisecond. A single client that reads one file
//! after another never waits for others, but pays one commit for each file. Batch reads and archives avoid that.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_namespace::command::{AuditedRead, Op};
use tokio::sync::{mpsc, oneshot};

use crate::fair_queue::too_many;
use crate::limits::{AUDIT_READS_PER_COMMAND_MAX, AUDIT_READS_WAITING_MAX};
use crate::server::core::Core;
use crate::server::state::audit::QueuedRead;

/// How long a batch waits for the readers of the previous one.
const GATHER_DELAY_MAX: Duration = Duration::from_millis(1);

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
    // A tree has a queue while its recorder runs. Trees never wait for each other.
    let mut queues: HashMap<TenantId, mpsc::Sender<QueuedRead>> = HashMap::new();
    let mut recorders = FuturesUnordered::new();
    let mut arrived = Vec::new();
    loop {
        tokio::select! {
            Some(tree) = recorders.next() => drop(queues.remove(&tree)),
            count = receiver.recv_many(&mut arrived, AUDIT_READS_WAITING_MAX) => if count == 0 { return },
        }
        for read in arrived.drain(..) {
            let tree = read.tree;
            let queue = queues.entry(tree).or_insert_with(|| {
                let (sender, queue) = mpsc::channel(AUDIT_READS_WAITING_MAX);
                recorders.push(record_until_idle(&core, tree, queue));
                sender
            });
            if let Err(refused) = queue.try_send(read) {
                refused.into_inner().done.send(Err(too_many("reads by other tenants"))).ok();
            }
        }
    }
}

/// Records the reads of one tree, one command at a time.
async fn record_until_idle(core: &Core, tree: TenantId, mut queue: mpsc::Receiver<QueuedRead>) -> TenantId {
    let mut readers = 1;
    loop {
        let batch = gather(&mut queue, readers).await;
        if batch.is_empty() {
            return tree;
        }
        let answered = batch.len();
        record_and_reply(core, tree, batch).await;
        readers = answered + queue.len();
    }
}

/// Takes the next batch. Readers that were just answered usually return at once with their next file, and would
/// otherwise wait for two commits. Some of the recent `readers` have finished, so three quarters of them suffice.
async fn gather<T>(queue: &mut mpsc::Receiver<T>, readers: usize) -> Vec<T> {
    let expected = (readers * 3).div_ceil(4).min(AUDIT_READS_PER_COMMAND_MAX);
    let mut batch = Vec::new();
    let arrivals = async {
        while batch.len() < expected
            && let Some(read) = queue.recv().await
        {
            batch.push(read);
        }
    };
    tokio::time::timeout(GATHER_DELAY_MAX, arrivals).await.ok();
    while batch.len() < AUDIT_READS_PER_COMMAND_MAX
        && let Ok(read) = queue.try_recv()
    {
        batch.push(read);
    }
    batch
}

async fn record_and_reply(core: &Core, tree: TenantId, batch: Vec<QueuedRead>) {
    for batch in <[Vec<_>; 2]>::from(batch.into_iter().partition::<Vec<_>, _>(|queued| queued.is_link)) {
        let Some(is_link) = batch.first().map(|queued| queued.is_link) else { continue };
        let (reads, readers): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|queued| (queued.read, queued.done)).unzip();
        let result = core.record_batch(tree, reads, is_link).await;
        // Send errors are ignored: the reader has stopped waiting.
        readers.into_iter().for_each(|done| drop(done.send(result.clone())));
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batch_waits_briefly_for_recent_readers() {
        let (sender, mut queue) = mpsc::channel(8);
        let send = |reads: &[u8]| reads.iter().for_each(|read| sender.try_send(*read).unwrap());
        send(&[1]);
        assert!(poll!(Box::pin(gather(&mut queue, 1))).is_ready(), "a single reader never waits");

        send(&[1]);
        let mut gathering = Box::pin(gather(&mut queue, 4));
        assert!(poll!(&mut gathering).is_pending());
        send(&[2, 3, 4]);
        assert_eq!(gathering.await, [1, 2, 3, 4]);

        send(&[1]);
        assert_eq!(gather(&mut queue, 4).await, [1]);
        assert!(gather(&mut queue, 1).await.is_empty());
    }
}
