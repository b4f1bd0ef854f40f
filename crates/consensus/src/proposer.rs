//! Group commit: batches commands while proposals are in flight, so that many share one log entry and one
//! sync.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::limits::{PROPOSAL_COMMANDS_MAX, PROPOSAL_TIMEOUT};
use metrics::Counter;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::error::{Leader, ProposeError};
use crate::limits::{PROPOSAL_BYTES_MAX, PROPOSAL_LOST_GRACE, PROPOSALS_IN_FLIGHT};
use crate::types::{Batch, Raft, Tie, Types};

type WriteError = RaftError<u64, ClientWriteError<u64, openraft::BasicNode>>;

type Caller = oneshot::Sender<Result<Bytes, ProposeError>>;

/// A queued command and its reply channel. It is proposed even if the caller stops waiting.
pub(crate) struct Waiting {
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
struct Counted {
    proposals: Counter,
    commands: Counter,
}

impl Counted {
    fn of(group: &str) -> Self {
        Self {
            proposals: metrics::counter!("hay_raft_proposals_total", "group" => group.to_owned()),
            commands: metrics::counter!("hay_raft_commands_total", "group" => group.to_owned()),
        }
    }
}

/// The batching delay: while a proposal is in flight, the next one waits for more commands.
///
/// Callers that were just answered send their next commands soon, one after another. If the first were
/// proposed immediately, the others would wait for two commits, with first the disk and then the state
/// machine idle.
pub(crate) struct Company {
    /// The queue length that ends the delay.
    enough: AtomicUsize,
    there: Notify,
}

impl Company {
    pub(crate) fn new() -> Self {
        Self { enough: AtomicUsize::new(usize::MAX), there: Notify::new() }
    }

    /// Must be called after queuing a command. `waiting` is the new queue length.
    pub(crate) fn joined(&self, waiting: usize) {
        if waiting >= self.enough.load(Ordering::Relaxed) {
            self.there.notify_one();
        }
    }

    /// Waits until `wanted` commands are queued. A missed wakeup is harmless, because the proposer also
    /// continues when the previous proposal completes.
    async fn wait(&self, queue: &mpsc::Receiver<Waiting>, wanted: usize) {
        self.enough.store(wanted, Ordering::Relaxed);
        while queue.len() < wanted && !queue.is_closed() {
            self.there.notified().await;
        }
    }
}

/// The number of active commands, queued or in flight, at each of the last four proposals.
#[derive(Default)]
struct UnderWay([usize; 4]);

impl UnderWay {
    fn note(&mut self, commands: usize) {
        self.0.rotate_right(1);
        self.0[0] = commands;
    }

    /// Target batch size: half of the active commands, so that one half is written while the other is
    /// applied.
    fn half(&self) -> usize {
        self.0.into_iter().max().unwrap_or_default() / 2
    }
}

pub(crate) struct Proposer {
    pub(crate) group: String,
    pub(crate) raft: Raft,
    pub(crate) counters: Arc<ProposalCounters>,
    pub(crate) company: Arc<Company>,
}

impl Proposer {
    /// Proposes commands until the queue is closed and empty.
    ///
    /// The next proposal is written and synced while the previous one is applied and answered. Proposals
    /// reach the log in order, because each is polled here before the next is created.
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<Waiting>) {
        let counted = Counted::of(&self.group);
        let mut left_over: Option<Waiting> = None;
        let mut in_flight = FuturesUnordered::new();
        let (mut unanswered, mut under_way, mut fits) = (0, UnderWay::default(), PROPOSAL_COMMANDS_MAX);
        loop {
            let first = tokio::select! {
                biased;
                Some(answered) = in_flight.next() => {
                    unanswered -= answered;
                    continue;
                }
                first = next(&mut left_over, &mut queue), if in_flight.len() < PROPOSALS_IN_FLIGHT => first,
            };
            let Some(first) = first else { break };
            // Let callers that were just answered queue their next command before this batch is sent.
            tokio::task::yield_now().await;
            if !in_flight.is_empty() {
                tokio::select! {
                    biased;
                    () = self.company.wait(&queue, under_way.half().min(fits).saturating_sub(1)) => {}
                    Some(answered) = in_flight.next() => unanswered -= answered,
                }
            }
            let gathered = gather(first, &mut queue, &mut left_over);
            // Large commands fill a proposal sooner, so do not wait for more than will fit.
            fits = if left_over.is_some() { gathered.len() } else { PROPOSAL_COMMANDS_MAX };
            unanswered += gathered.len();
            under_way.note(unanswered + queue.len());
            in_flight.push(self.propose(gathered, &counted));
        }
        while in_flight.next().await.is_some() {}
    }

    /// Proposes one batch, replies to its callers and returns the number of commands. It returns only when
    /// openraft completes the write, which is after the replies are sent. The next batch therefore includes
    /// the callers that were just answered.
    async fn propose(&self, gathered: Vec<Waiting>, counted: &Counted) -> usize {
        let (commands, callers): (Vec<_>, Vec<_>) =
            gathered.into_iter().map(|w| (w.command, w.reply)).unzip();
        let count = commands.len();
        self.counters.proposals.fetch_add(1, Ordering::Relaxed);
        self.counters.commands.fetch_add(count as u64, Ordering::Relaxed);
        counted.proposals.increment(1);
        counted.commands.increment(count as u64);
        let (tie, mut given) = Tie::new();
        let written = self.write(Batch(commands, tie.clone()));
        tokio::pin!(written);
        let ended = tokio::select! {
            biased;
            Ok(replies) = &mut given => {
                answer(callers, replies);
                let _ = written.await;
                return count;
            }
            ended = &mut written => ended,
        };
        match (given.try_recv(), ended) {
            // Replies exist, so the batch was applied regardless of openraft's result.
            (Ok(replies), _) => answer(callers, replies),
            (Err(_), Ok(response)) => answer(callers, response.data.0),
            (Err(_), Err(error)) => {
                let error = self.explain(error.as_ref(), &tie);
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
        let lost = async {
            let mut now = self.raft.server_metrics();
            // A former leader's write may be completed under the next leader, or never.
            if now.wait_for(|now| !now.state.is_leader()).await.is_ok() {
                tokio::time::sleep(PROPOSAL_LOST_GRACE).await;
            }
        };
        tokio::select! {
            written = &mut written => written.map_err(Some),
            () = lost => Err(None),
            () = tokio::time::sleep(PROPOSAL_TIMEOUT) => Err(None),
        }
    }

    fn explain(&self, error: Option<&WriteError>, tie: &Tie) -> ProposeError {
        let group = self.group.clone();
        match error {
            None => match &self.raft.metrics().borrow().running_state {
                Ok(()) => ProposeError::Unknown(group),
                Err(fatal) => ProposeError::Stopped { group, why: fatal.to_string() },
            },
            // The entry was appended here and then overwritten. Another member that has it may still become
            // leader and commit it.
            Some(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) if tie.is_appended() => {
                ProposeError::Unknown(group)
            }
            Some(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                let leader = Leader::of(forward.leader_id, forward.leader_node.as_ref());
                ProposeError::NotLeader { group, leader }
            }
            Some(other) => ProposeError::Stopped { group, why: other.to_string() },
        }
    }
}

/// Sends each caller its reply, ignoring callers that stopped waiting.
fn answer(callers: Vec<Caller>, replies: Vec<Bytes>) {
    for (caller, reply) in callers.into_iter().zip(replies) {
        let _ = caller.send(Ok(reply));
    }
}

async fn next(left_over: &mut Option<Waiting>, queue: &mut mpsc::Receiver<Waiting>) -> Option<Waiting> {
    match left_over.take() {
        Some(waiting) => Some(waiting),
        None => queue.recv().await,
    }
}

/// Takes queued commands, up to the count and size limits of one proposal.
fn gather(
    first: Waiting,
    queue: &mut mpsc::Receiver<Waiting>,
    left_over: &mut Option<Waiting>,
) -> Vec<Waiting> {
    let mut bytes = first.command.len();
    let mut gathered = vec![first];
    while gathered.len() < PROPOSAL_COMMANDS_MAX
        && let Ok(next) = queue.try_recv()
    {
        bytes += next.command.len();
        if bytes > PROPOSAL_BYTES_MAX {
            *left_over = Some(next);
            break;
        }
        gathered.push(next);
    }
    gathered
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures::poll;

    use super::*;

    fn waiting(bytes: usize) -> Waiting {
        Waiting { command: Bytes::from(vec![0; bytes]), reply: oneshot::channel().0 }
    }

    #[tokio::test]
    async fn a_proposal_keeps_its_bounds_and_loses_nothing() {
        let (tx, mut queue) = mpsc::channel(10_000);
        for n in 0..3000usize {
            tx.try_send(waiting(if n % 700 == 0 { PROPOSAL_BYTES_MAX - 10 } else { 100 })).unwrap();
        }
        drop(tx);
        let (mut left_over, mut seen, mut proposals) = (None, 0, 0);
        while let Some(first) = left_over.take().or_else(|| queue.try_recv().ok()) {
            let gathered = gather(first, &mut queue, &mut left_over);
            let bytes: usize = gathered.iter().map(|w| w.command.len()).sum();
            assert!(gathered.len() <= PROPOSAL_COMMANDS_MAX && bytes <= PROPOSAL_BYTES_MAX);
            seen += gathered.len();
            proposals += 1;
        }
        assert_eq!(seen, 3000);
        assert!(proposals >= 5, "{proposals}");
    }

    #[tokio::test]
    async fn a_proposal_waits_until_enough_others_are_there() {
        let (tx, queue) = mpsc::channel(10);
        let company = Company::new();
        let join = || {
            tx.try_send(waiting(1)).unwrap();
            company.joined(tx.max_capacity() - tx.capacity());
        };
        let mut wait = std::pin::pin!(company.wait(&queue, 3));
        for _ in 0..2 {
            assert_eq!(poll!(&mut wait), Poll::Pending);
            join();
        }
        assert_eq!(poll!(&mut wait), Poll::Pending);
        join();
        assert_eq!(poll!(&mut wait), Poll::Ready(()));
        // A lone caller does not wait.
        assert_eq!(poll!(std::pin::pin!(company.wait(&queue, 0))), Poll::Ready(()));
    }

    #[test]
    fn half_of_what_is_under_way_is_enough_and_soon_less() {
        let mut under_way = UnderWay::default();
        assert_eq!(under_way.half(), 0);
        for (commands, half) in [(1, 0), (64, 32), (40, 32), (2, 32), (2, 32), (2, 20), (2, 1)] {
            under_way.note(commands);
            assert_eq!(under_way.half(), half);
        }
    }
}
