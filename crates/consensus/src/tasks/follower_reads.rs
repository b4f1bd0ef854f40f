//! Linearizable reads on a follower: all waiting reads share one request for the leader's
//! [read index](super::read_index). A follower that cannot serve them soon refuses, and the caller asks the leader.
//!
//! A follower refuses at once if it lacks the entry, hears no leader, or is a learner, sick, damaged or superseded.
//! It waits up to 100 ms for the leader's reply, and as long again to apply the entry. After a timeout, it refuses
//! all reads for a second. It also refuses if its wall clock differs from the leader's by over a second, because
//! credentials expire by that clock.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::{mpsc, oneshot};

use super::read_index::{Agreement, ReadIndex};
use crate::limits::{
    FOLLOWER_READ_PAUSE, FOLLOWER_READ_SKEW_MS_MAX, FOLLOWER_READ_TIMEOUT, READS_WAITING_MAX,
};
use crate::storage::types::{LogId, Vote};

/// Receives whether the local state may answer the read.
pub(crate) type FollowerRead = oneshot::Sender<bool>;

/// Why a batch of reads is refused.
enum Refusal {
    /// The refusal costs little, and the next batch may succeed.
    Brief,
    /// The next batches would probably wait in vain too.
    Lasting,
}

/// Answers queued reads until the queue closes. A read is only answered by a request that started after it arrived.
pub(crate) async fn serve_follower_reads(index: ReadIndex, mut queue: mpsc::Receiver<FollowerRead>) {
    let clock = index.network.clock.clone();
    let mut waiting = Vec::new();
    let mut paused_until = Duration::ZERO;
    while queue.recv_many(&mut waiting, READS_WAITING_MAX).await > 0 {
        let result =
            if clock.monotonic() < paused_until { Err(Refusal::Brief) } else { catch_up(&index).await };
        if matches!(result, Err(Refusal::Lasting)) {
            paused_until = clock.monotonic() + FOLLOWER_READ_PAUSE;
        }
        for read in waiting.drain(..) {
            // The reader may have been cancelled.
            let _ = read.send(result.is_ok());
        }
    }
}

/// Brings the local state up to the leader's commit index.
async fn catch_up(index: &ReadIndex) -> Result<(), Refusal> {
    let vote = index.vote().filter(|vote| is_sound_follower(index, *vote)).ok_or(Refusal::Brief)?;
    let agreement = index.ask(vote.leader_id.node_id, vote, FOLLOWER_READ_TIMEOUT).await;
    let Agreement { committed, wall_ms } = agreement.ok_or(Refusal::Lasting)?;
    // Queries compare the expiry of credentials and grants with the local clock.
    if index.network.clock.wall_ms().abs_diff(wall_ms) > FOLLOWER_READ_SKEW_MS_MAX {
        return Err(Refusal::Lasting);
    }
    let is_known = index.committed() >= Some(committed);
    if !is_known && !index.log.shared.index.lock().contains_entry(committed) {
        return Err(Refusal::Brief);
    }
    let applied =
        async { (is_known || commit(index, vote, committed).await) && index.wait_applied(committed).await };
    match tokio::time::timeout(FOLLOWER_READ_TIMEOUT, applied).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(Refusal::Lasting),
    }
}

fn is_sound_follower(index: &ReadIndex, vote: Vote) -> bool {
    let (me, election) = (index.network.member.0, &index.network.election);
    vote.leader_id.node_id != me
        && election.hears_leader.load(Ordering::Relaxed)
        && !election.is_sick.load(Ordering::Relaxed)
        && index.is_voter(me)
}

/// Hands openraft the leader's commit index, as the heartbeat that would otherwise bring it later. The log must contain
/// that entry. Returns whether openraft accepted it.
async fn commit(index: &ReadIndex, vote: Vote, committed: LogId) -> bool {
    let heartbeat = AppendEntriesRequest {
        vote,
        prev_log_id: Some(committed),
        entries: Vec::new(),
        leader_commit: Some(committed),
    };
    index.raft.append_entries(heartbeat).await.is_ok_and(|response| response.is_success())
}
