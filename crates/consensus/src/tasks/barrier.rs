//! Linearizable reads: all waiting reads share one leadership confirmation.

use std::time::Duration;

use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::{Leader, ReadError};
use crate::limits::{READ_CONFIRM_TIMEOUT, READS_WAITING_MAX};
use crate::storage::apply::Raft;
use crate::storage::types::Types;

pub(crate) type WaitingRead = oneshot::Sender<Result<(), ReadError>>;

/// Delay between attempts while a new leader catches up.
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
    // openraft repeats the confirmation with every heartbeat, in case a follower was busy.
    let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(READ_CONFIRM_TIMEOUT);
    loop {
        // openraft's commit index is only up to date once an entry of the current term has been applied.
        let caught_up = ready.borrow().is_some();
        raft.ensure_linearizable(option.clone()).await.map_err(|error| convert_error(group, &error))?;
        if caught_up {
            return Ok(());
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn convert_error(group: &str, error: &RaftError<Types, LinearizableReadError<Types>>) -> ReadError {
    let group = group.to_owned();
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
            let leader = Leader::of(forward.leader_id, forward.leader_node.as_ref());
            ReadError::NotLeader { group, leader }
        }
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ReadError::NoQuorum(group),
        RaftError::Fatal(fatal) => ReadError::Stopped { group, reason: fatal.to_string() },
    }
}
