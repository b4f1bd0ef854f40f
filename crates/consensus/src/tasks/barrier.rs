//! Linearizable reads: all waiting reads share one leadership confirmation.

use std::time::Duration;

use openraft::error::{CheckIsLeaderError, RaftError};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::{Leader, ReadError};
use crate::limits::{READ_CONFIRM_TIMEOUT, READS_WAITING_MAX};
use crate::storage::types::Raft;

pub(crate) type WaitingRead = oneshot::Sender<Result<(), ReadError>>;

/// Delay between attempts, for example while a follower is busy or a connection is being established.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Confirms leadership for queued reads until the queue closes. A read is only answered by a confirmation
/// that started after the read arrived. The leader records its read index, confirms its leadership with a
/// quorum, and waits until that index is applied.
pub(crate) async fn confirm_reads(
    group: String,
    raft: Raft,
    ready: watch::Receiver<Option<u64>>,
    mut queue: mpsc::Receiver<WaitingRead>,
) {
    while let Some(first) = queue.recv().await {
        let mut waiting = vec![first];
        while waiting.len() < READS_WAITING_MAX
            && let Ok(next) = queue.try_recv()
        {
            waiting.push(next);
        }
        let confirmed = match tokio::time::timeout(READ_CONFIRM_TIMEOUT, confirm(&group, &raft, &ready)).await
        {
            Ok(confirmed) => confirmed,
            Err(_) => Err(ReadError::NoQuorum(group.clone())),
        };
        for read in waiting {
            // The reader may have been cancelled.
            let _ = read.send(confirmed.clone());
        }
    }
}

async fn confirm(group: &str, raft: &Raft, ready: &watch::Receiver<Option<u64>>) -> Result<(), ReadError> {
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
