//! Linearizable reads on the leader: all waiting reads share one leadership confirmation.

use std::time::Duration;

use openraft::error::{CheckIsLeaderError, RaftError};
use tokio::sync::{mpsc, oneshot, watch};

use super::read_index::ReadIndex;
use crate::error::{Leader, ReadError};
use crate::limits::{READ_CONFIRM_TIMEOUT, READ_WITNESS_PAUSE, READ_WITNESS_TIMEOUT, READS_WAITING_MAX};
use crate::storage::types::{LogId, Raft};

pub(crate) type WaitingRead = oneshot::Sender<Result<(), ReadError>>;

/// Delay between attempts, for example while a follower is busy or a connection is being established.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Confirms leadership for queued reads until the queue closes. A read is only answered by a confirmation
/// that started after the read arrived. The leader records its read index, confirms its leadership with a
/// quorum, and waits until that index is applied.
pub(crate) async fn confirm_reads(index: ReadIndex, mut queue: mpsc::Receiver<WaitingRead>) {
    let group = &index.network.group;
    let mut witnesses = Witnesses::default();
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, READS_WAITING_MAX).await > 0 {
        let confirmation = async {
            match witnesses.confirm(&index).await {
                Some(committed) if index.wait_applied(committed).await => Ok(()),
                _ => confirm_with_all(group, &index.raft, &index.ready).await,
            }
        };
        let confirmed = match tokio::time::timeout(READ_CONFIRM_TIMEOUT, confirmation).await {
            Ok(confirmed) => confirmed,
            Err(_) => Err(ReadError::NoQuorum(group.clone())),
        };
        for read in waiting.drain(..) {
            // The reader may have been cancelled.
            let _ = read.send(confirmed.clone());
        }
    }
}

/// Confirms leadership with one follower, the witness, in a group where two members are a quorum.
#[derive(Default)]
struct Witnesses {
    /// The last witness that failed, and until when others are preferred, on the monotonic clock.
    failed: Option<(u64, Duration)>,
}

impl Witnesses {
    /// Returns the read index, or `None` if all voters must be asked.
    async fn confirm(&mut self, index: &ReadIndex) -> Option<LogId> {
        let vote = index.vote().filter(|vote| index.leads_with(*vote))?;
        let committed = index.committed()?;
        let witness = self.choose(index).filter(|witness| index.is_quorum_with(*witness))?;
        if index.ask(witness, vote, READ_WITNESS_TIMEOUT).await.is_none() {
            self.failed = Some((witness, index.network.clock.monotonic() + READ_WITNESS_PAUSE));
            return None;
        }
        Some(committed)
    }

    /// Prefers the nearest voter. One that has answered no recent probe has no allowance.
    fn choose(&self, index: &ReadIndex) -> Option<u64> {
        let network = &index.network;
        let now = network.clock.monotonic();
        let rank = |voter: &u64| {
            let has_failed = self.failed.is_some_and(|(failed, until)| failed == *voter && now < until);
            let allowance = network.probes.round_trips.allowance(*voter);
            (has_failed, allowance.is_zero(), allowance)
        };
        let metrics = index.raft.server_metrics();
        let current = metrics.borrow();
        current.membership_config.voter_ids().filter(|voter| *voter != network.member.0).min_by_key(rank)
    }
}

async fn confirm_with_all(
    group: &str,
    raft: &Raft,
    ready: &watch::Receiver<Option<u64>>,
) -> Result<(), ReadError> {
    loop {
        // openraft's commit index is only up to date once an entry of the current term has been applied.
        let caught_up = ready.borrow().is_some();
        let failure = match raft.ensure_linearizable().await {
            Ok(_) if caught_up => return Ok(()),
            Ok(_) => None,
            Err(error) => Some(convert_error(group, &error)),
        };
        match failure {
            // A call times out after about one heartbeat, including the follower's sync, so retry in case the
            // follower was busy.
            None | Some(ReadError::NoQuorum(_)) => tokio::time::sleep(RETRY_DELAY).await,
            Some(error) => return Err(error),
        }
    }
}

fn convert_error(
    group: &str,
    error: &RaftError<u64, CheckIsLeaderError<u64, openraft::BasicNode>>,
) -> ReadError {
    let group = group.to_owned();
    match error {
        RaftError::APIError(CheckIsLeaderError::ForwardToLeader(forward)) => {
            let leader = Leader::of(forward.leader_id, forward.leader_node.as_ref());
            ReadError::NotLeader { group, leader }
        }
        RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)) => ReadError::NoQuorum(group),
        RaftError::Fatal(fatal) => ReadError::Stopped { group, reason: fatal.to_string() },
    }
}
