//! Gathers commands while proposals are in flight, so that many share one log entry and one sync.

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

/// A command and who waits for its reply. Once queued it is proposed, whether its caller still waits or not.
pub(crate) struct Waiting {
    pub(crate) command: Bytes,
    pub(crate) reply: Caller,
}

/// Work since the start.
#[derive(Debug, Default)]
pub(crate) struct ProposalCounters {
    pub(crate) proposals: AtomicU64,
    pub(crate) commands: AtomicU64,
}

/// The same for the metrics: to find them by name costs more than to count.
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

/// Has the next proposal wait for company while another one is unanswered.
///
/// Whoever was answered asks again soon, one after the other. If the first of them left at once, the others would wait for two answers, with the
/// disk idle at first and the state machine afterwards.
pub(crate) struct Company {
    /// So many commands that wait are enough.
    enough: AtomicUsize,
    there: Notify,
}

impl Company {
    pub(crate) fn new() -> Self {
        Self { enough: AtomicUsize::new(usize::MAX), there: Notify::new() }
    }

    /// To be called by whoever has put a command into the queue, where so many wait.
    pub(crate) fn joined(&self, waiting: usize) {
        if waiting >= self.enough.load(Ordering::Relaxed) {
            self.there.notify_one();
        }
    }

    /// Comes back when `wanted` commands wait. Should one slip in unseen, the caller goes on when the proposal before is answered.
    async fn wait(&self, queue: &mpsc::Receiver<Waiting>, wanted: usize) {
        self.enough.store(wanted, Ordering::Relaxed);
        while queue.len() < wanted && !queue.is_closed() {
            self.there.notified().await;
        }
    }
}

/// How many commands were under way at the last proposals: those that waited, and those without an answer.
#[derive(Default)]
struct UnderWay([usize; 4]);

impl UnderWay {
    fn note(&mut self, commands: usize) {
        self.0.rotate_right(1);
        self.0[0] = commands;
    }

    /// Commands of a proposal that follows another one closely: with half of them in each, one is written while the other is applied.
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
    /// Proposes until the queue is closed and empty.
    ///
    /// While one proposal is applied and answered the next one is written and synced already. They reach the log in the order
    /// in which they were gathered: each is polled here before the next is made.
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
            // Whoever was just answered gets the chance to ask again before the proposal leaves.
            tokio::task::yield_now().await;
            if !in_flight.is_empty() {
                tokio::select! {
                    biased;
                    () = self.company.wait(&queue, under_way.half().min(fits).saturating_sub(1)) => {}
                    Some(answered) = in_flight.next() => unanswered -= answered,
                }
            }
            let gathered = gather(first, &mut queue, &mut left_over);
            // Of large commands fewer: nobody waits for more than there is room for.
            fits = if left_over.is_some() { gathered.len() } else { PROPOSAL_COMMANDS_MAX };
            unanswered += gathered.len();
            under_way.note(unanswered + queue.len());
            in_flight.push(self.propose(gathered, &counted));
        }
        while in_flight.next().await.is_some() {}
    }

    /// Has commands applied, and answers those who wait for them. Comes back when the library has done with the proposal, which is later: the next
    /// one is gathered then, of all who were answered meanwhile. Gives how many commands they were.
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
            // Whatever the library says: it is applied.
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

    /// `None` where no answer came in time.
    async fn write(&self, batch: Batch) -> Result<ClientWriteResponse<Types>, Option<WriteError>> {
        let written = self.raft.client_write(batch);
        tokio::pin!(written);
        let lost = async {
            let mut now = self.raft.server_metrics();
            // What a former leader has written may be answered by the next one, or never.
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
            // Written here and replaced: a member that has it may still lead one day.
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

/// A caller that is gone needs no answer.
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

/// Takes what waits, up to the bounds of one proposal.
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
        // As it is for whoever comes alone.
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
