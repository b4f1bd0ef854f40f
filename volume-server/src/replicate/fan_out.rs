//! Fans an append out to all replicas.
//!
//! To *stop* a volume is to reject its appends after a replica failure.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{APPEND_UNARY_BYTES_MAX, REPLICATE_TIMEOUT};
use hay_needle::State;
use tokio::sync::oneshot;

use super::Replication;
use super::send_queue::SendQueue;
use super::status::is_unreplicated;
use crate::limits::REPLICATE_BYTES_PER_S_MIN;
use crate::peers::forward;
use crate::store::{AppendError, AppendResults, NewNeedle};

impl Replication {
    /// Stores needles on this server and on every other replica. A needle succeeds only if all of them stored
    /// it.
    pub async fn append(self: &Arc<Self>, id: VolumeId, needles: Vec<NewNeedle>) -> AppendResults {
        let Some(state) = self.store.state(id) else {
            return vec![Err(AppendError::NoVolume(id)); needles.len()];
        };
        if is_unreplicated(&state) {
            return match self.check_unreplicated_append(id) {
                Ok(()) => self.store.append(id, needles).await,
                Err(error) => vec![Err(error); needles.len()],
            };
        }
        let (mut results, admitted) = self.admit(id, &state, needles);
        if admitted.is_empty() {
            return results;
        }
        let others = self.send_to_others(id, &state, &admitted);
        let local = async {
            let replies = self.store.append(id, admitted).await;
            if replies.contains(&Err(AppendError::StorageFull)) {
                // Writers must move to a volume whose replicas all have free space.
                self.stop_appends(id, state.epoch, self.node, "the volume server's disk is full");
            }
            replies
        };
        // Run the local and remote appends concurrently, so that their sync latencies overlap.
        let (local, others) = tokio::join!(local, join_all(others));
        let mut pending = results.iter_mut().filter(|result| result.is_ok());
        for (at, local) in local.into_iter().enumerate() {
            let remote =
                others.iter().map(|replies| replies.get(at).cloned().unwrap_or(Err(AppendError::Closing)));
            let all = [local.map_err(|error| as_replica_failure(id, error))].into_iter().chain(remote);
            if let Some(result_slot) = pending.next() {
                *result_slot = all.fold(Ok(()), Result::and);
            }
        }
        results
    }

    /// Returns a result per needle that already includes the rejections, and the needles to store. This runs
    /// before anything is sent, so that a needle with the wrong epoch does not look like a replica failure.
    fn admit(&self, id: VolumeId, state: &State, needles: Vec<NewNeedle>) -> (AppendResults, Vec<NewNeedle>) {
        let count = needles.len();
        let allowed = match self.may_forward(id, state) {
            _ if state.sealed.is_some() => Err(AppendError::Sealed(id)),
            allowed => allowed,
        };
        if let Err(error) = allowed {
            return (vec![Err(error); count], Vec::new());
        }
        let (mut results, mut admitted) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for needle in needles {
            let given = needle.epoch();
            results.push(match given.cmp(&state.epoch) {
                std::cmp::Ordering::Less => {
                    Err(AppendError::StaleEpoch { volume: id, given, current: state.epoch })
                }
                std::cmp::Ordering::Greater => Err(AppendError::Unconfirmed(id)),
                std::cmp::Ordering::Equal => {
                    admitted.push(needle);
                    Ok(())
                }
            });
        }
        (results, admitted)
    }

    /// Starts sending to each other replica. Each future returns results in needle order.
    fn send_to_others(
        self: &Arc<Self>,
        id: VolumeId,
        state: &State,
        needles: &[NewNeedle],
    ) -> Vec<impl Future<Output = AppendResults> + use<>> {
        let is_large = needles.iter().any(|needle| needle.length() > APPEND_UNARY_BYTES_MAX);
        let others = state.members.iter().filter(|node| **node != self.node);
        let count = needles.len();
        let sent = others.map(|node| match is_large {
            true => self.send_large(id, *node, needles),
            false => self.send_queue(id, *node).send(self, needles.to_vec()),
        });
        sent.map(|sent| async move {
            match sent {
                // The sending task always replies, so a missing reply means a bug.
                Ok(replies) => replies.await.unwrap_or_else(|_| vec![Err(AppendError::Closing); count]),
                Err(error) => vec![Err(error); count],
            }
        })
        .collect()
    }

    fn send_queue(&self, id: VolumeId, node: NodeId) -> Arc<SendQueue> {
        let entry = self.entry(id);
        let mut entry = entry.lock();
        if let Some(send_queue) = entry.send_queues.iter().find(|send_queue| send_queue.node == node) {
            return send_queue.clone();
        }
        let send_queue = SendQueue::new(id, node);
        entry.send_queues.push(send_queue.clone());
        send_queue
    }

    /// Sends each large needle as its own stream. The append stream budget limits their number. A separate
    /// task does the work, so that a replica failure is recorded even if the caller cancels.
    fn send_large(
        self: &Arc<Self>,
        id: VolumeId,
        node: NodeId,
        needles: &[NewNeedle],
    ) -> Result<oneshot::Receiver<AppendResults>, AppendError> {
        let (reply, replies) = oneshot::channel();
        let (this, needles) = (self.clone(), needles.to_vec());
        tokio::spawn(async move {
            let sent = needles.into_iter().map(|needle| this.send_stream(id, node, needle));
            // The caller may have cancelled.
            let _ = reply.send(join_all(sent).await);
        });
        Ok(replies)
    }

    async fn send_stream(&self, id: VolumeId, node: NodeId, needle: NewNeedle) -> Result<(), AppendError> {
        let epoch = needle.epoch();
        let deadline = stream_deadline(needle.length());
        let call = async { forward::send_stream(&self.peer(node)?, id, needle, deadline).await };
        match tokio::time::timeout(deadline, call).await {
            Ok(Ok(result)) => result.map_err(|failure| self.handle_rejection(id, epoch, node, failure)),
            Ok(Err(failure)) => Err(self.handle_failure(id, epoch, node, failure)),
            Err(_) => Err(self.handle_failure(id, epoch, node, timed_out())),
        }
    }

    /// Sends small needles in one call. Their epochs may differ.
    pub(super) async fn send_batch(
        &self,
        id: VolumeId,
        node: NodeId,
        needles: Vec<NewNeedle>,
    ) -> AppendResults {
        let epochs: Vec<Epoch> = needles.iter().map(NewNeedle::epoch).collect();
        let call = async { forward::send_batch(&self.peer(node)?, id, needles, REPLICATE_TIMEOUT).await };
        let sent = match tokio::time::timeout(REPLICATE_TIMEOUT, call).await {
            Ok(Ok(results)) if results.len() == epochs.len() => {
                let with_epochs = results.into_iter().zip(epochs);
                return with_epochs
                    .map(|(sent, epoch)| sent.map_err(|f| self.handle_rejection(id, epoch, node, f)))
                    .collect();
            }
            Ok(Ok(results)) => {
                let text = format!("sent {} needles but received {} results", epochs.len(), results.len());
                vec![Err(Failure::new(ErrorCode::Unavailable, text)); epochs.len()]
            }
            Ok(Err(failure)) => vec![Err(failure); epochs.len()],
            Err(_) => vec![Err(timed_out()); epochs.len()],
        };
        let with_epochs = sent.into_iter().zip(epochs);
        with_epochs
            .map(|(sent, epoch)| sent.map_err(|failure| self.handle_failure(id, epoch, node, failure)))
            .collect()
    }

    /// Interprets a replica's rejection of one needle. `Unavailable` means that the replica is still
    /// unconfirmed after a restart. That does not stop the volume, or restarting the cluster would seal
    /// volumes needlessly.
    fn handle_rejection(&self, id: VolumeId, epoch: Epoch, node: NodeId, failure: Failure) -> AppendError {
        match failure.code {
            ErrorCode::Unavailable => AppendError::ReplicaRefused { volume: id, reason: failure.message },
            _ => self.handle_failure(id, epoch, node, failure),
        }
    }

    /// Converts a replica's failure into the needle's error. Stops appends on the volume if the replica
    /// itself is at fault.
    fn handle_failure(&self, id: VolumeId, epoch: Epoch, node: NodeId, failure: Failure) -> AppendError {
        match failure.code {
            // The replica is healthy and rejected only this needle.
            ErrorCode::NeedleExists => AppendError::Exists { volume: id },
            ErrorCode::Overloaded => AppendError::Overloaded(id),
            // The replica is healthy and has been sealed. The masters know, and will notify this server.
            // Until then, each append asks the replica again.
            ErrorCode::StaleEpoch => AppendError::ReplicaRefused { volume: id, reason: failure.message },
            ErrorCode::DigestMismatch | ErrorCode::TooLarge | ErrorCode::InvalidArgument => {
                AppendError::ReplicaRefused { volume: id, reason: failure.message }
            }
            _ => {
                let reason = format!("replica {} failed: {}", self.describe_node(node), failure.message);
                self.stop_appends(id, epoch, node, &reason);
                AppendError::ReplicaFailed { volume: id, reason }
            }
        }
    }
}

/// The timeout for replicating a large needle of this size.
fn stream_deadline(bytes: usize) -> Duration {
    REPLICATE_TIMEOUT + Duration::from_millis(bytes as u64 * 1000 / REPLICATE_BYTES_PER_S_MIN)
}

fn timed_out() -> Failure {
    Failure::new(ErrorCode::DeadlineExceeded, "the request timed out")
}

/// Reports a full local disk as a replica failure, so that the writer retries on another volume.
fn as_replica_failure(id: VolumeId, error: AppendError) -> AppendError {
    match error {
        AppendError::StorageFull => {
            AppendError::ReplicaFailed { volume: id, reason: "the volume server's disk is full".to_owned() }
        }
        error => error,
    }
}
