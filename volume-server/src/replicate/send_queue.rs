//! Batches the small needles for one replica of one volume. Needles that arrive during a call are sent in the
//! next one. No task runs while the queue is empty.
//!
//! A *submission* is one caller's needles. A volume is *stopped* while it rejects appends after a replica
//! failure.

use std::collections::VecDeque;
use std::sync::Arc;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{APPENDS_QUEUED_MAX, RPC_BATCH_ITEMS_MAX, RPC_MESSAGE_BYTES_MAX};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Replication;
use crate::limits::APPENDS_WAITING_BYTES_MAX;
use crate::store::{AppendError, AppendResults, NewNeedle};

struct Submission {
    needles: Vec<NewNeedle>,
    reply: oneshot::Sender<AppendResults>,
}

impl Submission {
    fn bytes(&self) -> usize {
        self.needles.iter().map(NewNeedle::length).sum()
    }
}

#[derive(Default)]
struct QueueState {
    submissions: VecDeque<Submission>,
    needles: usize,
    bytes: usize,
    /// A task is sending, and will check the queue again before it exits.
    is_sending: bool,
}

/// The send queue for one replica.
pub(crate) struct SendQueue {
    volume: VolumeId,
    pub node: NodeId,
    queue_state: Mutex<QueueState>,
}

impl SendQueue {
    pub fn new(volume: VolumeId, node: NodeId) -> Arc<Self> {
        Arc::new(Self { volume, node, queue_state: Mutex::default() })
    }

    /// Queues needles for sending. Sending continues if the caller cancels, so that a replica failure is
    /// still recorded.
    pub fn send(
        self: &Arc<Self>,
        replication: &Arc<Replication>,
        needles: Vec<NewNeedle>,
    ) -> Result<oneshot::Receiver<AppendResults>, AppendError> {
        let (reply, results) = oneshot::channel();
        let submission = Submission { needles, reply };
        let mut queue_state = self.queue_state.lock();
        let (needles, bytes) =
            (queue_state.needles + submission.needles.len(), queue_state.bytes + submission.bytes());
        if needles > APPENDS_QUEUED_MAX || bytes > APPENDS_WAITING_BYTES_MAX {
            return Err(AppendError::Overloaded(self.volume));
        }
        queue_state.needles = needles;
        queue_state.bytes = bytes;
        queue_state.submissions.push_back(submission);
        if !std::mem::replace(&mut queue_state.is_sending, true) {
            tokio::spawn(self.clone().drain(replication.clone()));
        }
        Ok(results)
    }

    async fn drain(self: Arc<Self>, replication: Arc<Replication>) {
        while let Some(submissions) = self.next() {
            let submissions = self.fail_stopped_submissions(&replication, submissions);
            if submissions.is_empty() {
                continue;
            }
            let (mut needles, mut callers) = (Vec::new(), Vec::with_capacity(submissions.len()));
            for submission in submissions {
                callers.push((submission.needles.len(), submission.reply));
                needles.extend(submission.needles);
            }
            let mut results = replication.send_batch(self.volume, self.node, needles).await.into_iter();
            for (count, reply) in callers {
                // The caller may have cancelled.
                let _ = reply.send(results.by_ref().take(count).collect());
            }
        }
    }

    /// Returns the submissions that can still be acknowledged. If an earlier call stopped the volume, the
    /// others fail at once. Their writers would otherwise wait for another timeout and blame this healthy
    /// server.
    fn fail_stopped_submissions(
        &self,
        replication: &Replication,
        submissions: Vec<Submission>,
    ) -> Vec<Submission> {
        let mut sendable = Vec::with_capacity(submissions.len());
        for submission in submissions {
            let stopped = |needle| replication.append_stop_error(self.volume, NewNeedle::epoch(needle));
            match submission.needles.iter().find_map(stopped) {
                None => sendable.push(submission),
                Some(error) => {
                    // The caller may have cancelled.
                    let _ = submission.reply.send(vec![Err(error); submission.needles.len()]);
                }
            }
        }
        sendable
    }

    /// Takes as many submissions as fit in one call. Returns `None` and clears `is_sending` if the queue is
    /// empty.
    fn next(&self) -> Option<Vec<Submission>> {
        let mut queue_state = self.queue_state.lock();
        let (mut batch, mut needles, mut bytes) = (Vec::new(), 0, 0);
        while let Some(submission) = queue_state.submissions.front() {
            let (more, more_bytes) = (submission.needles.len(), submission.bytes());
            let is_full = needles + more > RPC_BATCH_ITEMS_MAX || bytes + more_bytes > RPC_MESSAGE_BYTES_MAX;
            if is_full && !batch.is_empty() {
                break;
            }
            needles += more;
            bytes += more_bytes;
            batch.extend(queue_state.submissions.pop_front());
        }
        queue_state.needles = queue_state.needles.saturating_sub(needles);
        queue_state.bytes = queue_state.bytes.saturating_sub(bytes);
        queue_state.is_sending = !batch.is_empty();
        (!batch.is_empty()).then_some(batch)
    }
}
