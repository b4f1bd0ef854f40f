//! Group commit: batches commands while proposals are in flight, so that many share one log entry and one
//! sync.
//!
//! On a busy group, an entry waits until the previous one is answered or half of the recent peak of commands in
//! flight is queued. Otherwise one fast client fills an entry alone, and the others wait for two commits. The wait
//! raises throughput by about a fifth at 16 and 64 clients.
//!
//! These alternatives gain nothing: three entries in flight, passing a sole voter's entries directly to the apply
//! thread, and spinning in the apply thread. Storing reply channels in entries would leave callers waiting forever when
//! the group stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::clock::SharedClock;
use hay_common::limits::{PROPOSAL_COMMANDS_MAX, PROPOSAL_TIMEOUT};
use metrics::{Counter, Histogram};
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::error::{Leader, ProposeError};
use crate::limits::{PROPOSAL_BYTES_MAX, PROPOSAL_LOST_GRACE, PROPOSALS_IN_FLIGHT};
use crate::storage::types::{Batch, ProposerLink, Raft, Types};

type WriteError = RaftError<u64, ClientWriteError<u64, openraft::BasicNode>>;

type Caller = oneshot::Sender<Result<Bytes, ProposeError>>;

/// A queued command and its reply channel. It is proposed even if the caller stops waiting.
pub(crate) struct QueuedCommand {
    pub(crate) command: Bytes,
    pub(crate) reply: Caller,
}

/// Totals since startup.
#[derive(Debug, Default)]
pub(crate) struct ProposalCounters {
    pub(crate) proposals: AtomicU64,
    pub(crate) commands: AtomicU64,
}

/// Metric handles, cached because a lookup by name costs more than the increment.
struct MetricHandles {
    proposals: Counter,
    commands: Counter,
    commit_seconds: Histogram,
}

impl MetricHandles {
    fn of(group: &str) -> Self {
        Self {
            proposals: metrics::counter!("hay_raft_proposals_total", "group" => group.to_owned()),
            commands: metrics::counter!("hay_raft_commands_total", "group" => group.to_owned()),
            commit_seconds: metrics::histogram!("hay_raft_commit_seconds", "group" => group.to_owned()),
        }
    }
}

/// The batching delay: while a proposal is in flight, the next one waits for more commands.
///
/// Callers that were just answered send their next commands soon, one after another. If the first were
/// proposed immediately, the others would wait for two commits, with first the disk and then the state
/// machine idle.
pub(crate) struct BatchDelay {
    /// The queue length that ends the delay.
    threshold: AtomicUsize,
    threshold_reached: Notify,
}

impl BatchDelay {
    pub(crate) fn new() -> Self {
        Self { threshold: AtomicUsize::new(usize::MAX), threshold_reached: Notify::new() }
    }

    /// Must be called after queuing a command. `waiting` is the new queue length.
    pub(crate) fn on_enqueue(&self, waiting: usize) {
        if waiting >= self.threshold.load(Ordering::Relaxed) {
            self.threshold_reached.notify_one();
        }
    }

    /// Waits until `target` commands are queued. A missed wakeup is harmless, because the proposer also
    /// continues when the previous proposal completes.
    async fn wait(&self, queue: &mpsc::Receiver<QueuedCommand>, target: usize) {
        self.threshold.store(target, Ordering::Relaxed);
        while queue.len() < target && !queue.is_closed() {
            self.threshold_reached.notified().await;
        }
    }
}

/// The number of active commands, queued or in flight, at each of the last four proposals.
#[derive(Default)]
struct RecentLoad([usize; 4]);

impl RecentLoad {
    fn record(&mut self, commands: usize) {
        self.0.rotate_right(1);
        self.0[0] = commands;
    }

    /// Target batch size: half of the active commands, so that one half is written while the other is
    /// applied.
    fn target_batch_size(&self) -> usize {
        self.0.into_iter().max().unwrap_or_default() / 2
    }
}

pub(crate) struct Proposer {
    pub(crate) group: String,
    pub(crate) raft: Raft,
    pub(crate) counters: Arc<ProposalCounters>,
    pub(crate) batch_delay: Arc<BatchDelay>,
    pub(crate) clock: SharedClock,
}

impl Proposer {
    /// Proposes commands until the queue is closed and empty.
    ///
    /// The next proposal is written and synced while the previous one is applied and answered. Proposals
    /// reach the log in order, because each is polled here before the next is created.
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<QueuedCommand>) {
        let handles = MetricHandles::of(&self.group);
        let mut carried_over: Option<QueuedCommand> = None;
        let mut in_flight = FuturesUnordered::new();
        let (mut commands_in_flight, mut load, mut batch_capacity) =
            (0, RecentLoad::default(), PROPOSAL_COMMANDS_MAX);
        loop {
            let first = tokio::select! {
                biased;
                Some(completed) = in_flight.next() => {
                    commands_in_flight -= completed;
                    continue;
                }
                first = next(&mut carried_over, &mut queue), if in_flight.len() < PROPOSALS_IN_FLIGHT => first,
            };
            let Some(first) = first else { break };
            // Let callers that were just answered queue their next command before this batch is sent.
            tokio::task::yield_now().await;
            if !in_flight.is_empty() {
                tokio::select! {
                    biased;
                    () = self.batch_delay.wait(&queue, load.target_batch_size().min(batch_capacity).saturating_sub(1)) => {}
                    Some(completed) = in_flight.next() => commands_in_flight -= completed,
                }
            }
            let batch = take_batch(first, &mut queue, &mut carried_over);
            // Large commands fill a proposal sooner, so do not wait for more than will fit.
            batch_capacity = if carried_over.is_some() { batch.len() } else { PROPOSAL_COMMANDS_MAX };
            commands_in_flight += batch.len();
            load.record(commands_in_flight + queue.len());
            in_flight.push(self.propose(batch, &handles));
        }
        while in_flight.next().await.is_some() {}
    }

    /// Proposes one batch, replies to its callers and returns the number of commands. It returns only when
    /// openraft completes the write, which is after the replies are sent. The next batch therefore includes
    /// the callers that were just answered.
    async fn propose(&self, batch: Vec<QueuedCommand>, handles: &MetricHandles) -> usize {
        let (commands, callers): (Vec<_>, Vec<_>) = batch.into_iter().map(|w| (w.command, w.reply)).unzip();
        let count = commands.len();
        self.counters.proposals.fetch_add(1, Ordering::Relaxed);
        self.counters.commands.fetch_add(count as u64, Ordering::Relaxed);
        handles.proposals.increment(1);
        handles.commands.increment(count as u64);
        let proposed_at = self.clock.monotonic();
        let reply = |callers, replies| {
            send_replies(callers, replies);
            handles.commit_seconds.record(self.clock.monotonic().saturating_sub(proposed_at));
        };
        let (link, mut replies_rx) = ProposerLink::new();
        let written = self.write(Batch(commands, link.clone()));
        tokio::pin!(written);
        let result = tokio::select! {
            biased;
            Ok(replies) = &mut replies_rx => {
                reply(callers, replies);
                let _ = written.await;
                return count;
            }
            result = &mut written => result,
        };
        match (replies_rx.try_recv(), result) {
            // Replies exist, so the batch was applied regardless of openraft's result.
            (Ok(replies), _) => reply(callers, replies),
            (Err(_), Ok(response)) => reply(callers, response.data.0),
            (Err(_), Err(error)) => {
                let error = self.convert_error(error.as_ref(), &link);
                for caller in callers {
                    let _ = caller.send(Err(error.clone()));
                }
            }
        }
        count
    }

    /// Submits the batch to openraft. Returns `Err(None)` on a timeout.
    async fn write(&self, batch: Batch) -> Result<ClientWriteResponse<Types>, Option<WriteError>> {
        let written = self.raft.client_write(batch);
        tokio::pin!(written);
        let leadership_lost = async {
            let mut current = self.raft.server_metrics();
            // A former leader's write may be completed under the next leader, or never.
            if current.wait_for(|current| !current.state.is_leader()).await.is_ok() {
                tokio::time::sleep(PROPOSAL_LOST_GRACE).await;
            }
        };
        tokio::select! {
            written = &mut written => written.map_err(Some),
            () = leadership_lost => Err(None),
            () = tokio::time::sleep(PROPOSAL_TIMEOUT) => Err(None),
        }
    }

    fn convert_error(&self, error: Option<&WriteError>, link: &ProposerLink) -> ProposeError {
        let group = self.group.clone();
        match error {
            None => match &self.raft.metrics().borrow().running_state {
                Ok(()) => ProposeError::Unknown(group),
                Err(fatal) => ProposeError::Stopped { group, reason: fatal.to_string() },
            },
            // The entry was appended here and then overwritten. Another member that has it may still become
            // leader and commit it.
            Some(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) if link.is_appended() => {
                ProposeError::Unknown(group)
            }
            Some(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                let leader = Leader::of(forward.leader_id, forward.leader_node.as_ref());
                ProposeError::NotLeader { group, leader }
            }
            Some(other) => ProposeError::Stopped { group, reason: other.to_string() },
        }
    }
}

/// Sends each caller its reply, ignoring callers that stopped waiting.
fn send_replies(callers: Vec<Caller>, replies: Vec<Bytes>) {
    for (caller, reply) in callers.into_iter().zip(replies) {
        let _ = caller.send(Ok(reply));
    }
}

async fn next(
    carried_over: &mut Option<QueuedCommand>,
    queue: &mut mpsc::Receiver<QueuedCommand>,
) -> Option<QueuedCommand> {
    match carried_over.take() {
        Some(waiting) => Some(waiting),
        None => queue.recv().await,
    }
}

/// Takes queued commands, up to the count and size limits of one proposal.
fn take_batch(
    first: QueuedCommand,
    queue: &mut mpsc::Receiver<QueuedCommand>,
    carried_over: &mut Option<QueuedCommand>,
) -> Vec<QueuedCommand> {
    let mut bytes = first.command.len();
    let mut batch = vec![first];
    while batch.len() < PROPOSAL_COMMANDS_MAX
        && let Ok(next) = queue.try_recv()
    {
        bytes += next.command.len();
        if bytes > PROPOSAL_BYTES_MAX {
            *carried_over = Some(next);
            break;
        }
        batch.push(next);
    }
    batch
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures::poll;

    use super::*;

    fn queued_command(bytes: usize) -> QueuedCommand {
        QueuedCommand { command: Bytes::from(vec![0; bytes]), reply: oneshot::channel().0 }
    }

    #[tokio::test]
    async fn batches_respect_limits_and_lose_nothing() {
        let (tx, mut queue) = mpsc::channel(10_000);
        for n in 0..3000usize {
            tx.try_send(queued_command(if n % 700 == 0 { PROPOSAL_BYTES_MAX - 10 } else { 100 })).unwrap();
        }
        drop(tx);
        let (mut carried_over, mut seen, mut proposals) = (None, 0, 0);
        while let Some(first) = carried_over.take().or_else(|| queue.try_recv().ok()) {
            let batch = take_batch(first, &mut queue, &mut carried_over);
            let bytes: usize = batch.iter().map(|w| w.command.len()).sum();
            assert!(batch.len() <= PROPOSAL_COMMANDS_MAX && bytes <= PROPOSAL_BYTES_MAX);
            seen += batch.len();
            proposals += 1;
        }
        assert_eq!(seen, 3000);
        assert!(proposals >= 5, "{proposals}");
    }

    #[tokio::test]
    async fn batch_delay_ends_at_threshold() {
        let (tx, queue) = mpsc::channel(10);
        let batch_delay = BatchDelay::new();
        let enqueue = || {
            tx.try_send(queued_command(1)).unwrap();
            batch_delay.on_enqueue(tx.max_capacity() - tx.capacity());
        };
        let mut wait = std::pin::pin!(batch_delay.wait(&queue, 3));
        for _ in 0..2 {
            assert_eq!(poll!(&mut wait), Poll::Pending);
            enqueue();
        }
        assert_eq!(poll!(&mut wait), Poll::Pending);
        enqueue();
        assert_eq!(poll!(&mut wait), Poll::Ready(()));
        // A lone caller does not wait.
        assert_eq!(poll!(std::pin::pin!(batch_delay.wait(&queue, 0))), Poll::Ready(()));
    }

    #[test]
    fn target_batch_size_is_half_of_recent_load() {
        let mut load = RecentLoad::default();
        assert_eq!(load.target_batch_size(), 0);
        for (commands, target_batch_size) in [(1, 0), (64, 32), (40, 32), (2, 32), (2, 32), (2, 20), (2, 1)] {
            load.record(commands);
            assert_eq!(load.target_batch_size(), target_batch_size);
        }
    }
}
