//! Resolves elections in which two candidates repeatedly block each other.

use std::sync::Arc;

use openraft::raft::{VoteRequest, VoteResponse};
use tokio::sync::Notify;

use crate::types::Raft;

/// Whether the vote was refused by another candidate with a shorter log, such as a member that has just
/// returned. That candidate cannot win, because this member refuses it. It still blocks this member in every
/// term in which it campaigned first or has the higher id.
pub(crate) fn is_blocked(asked: &VoteRequest<u64>, answer: &VoteResponse<u64>, by: u64) -> bool {
    let voted = &answer.vote;
    !answer.vote_granted
        // A committed vote means that the voter follows a leader.
        && !voted.committed
        && voted.leader_id.node_id == by
        && answer.last_log_id < asked.last_log_id
}

/// Hides the voter's log position in a refusal. Otherwise openraft waits two extra timeouts before its next
/// campaign, even if by then it has the longest log and no other member can win.
pub(crate) fn without_log(answer: VoteResponse<u64>) -> VoteResponse<u64> {
    let last_log_id = answer.last_log_id.filter(|_| answer.vote_granted);
    VoteResponse { last_log_id, ..answer }
}

/// Campaigns again immediately whenever `blocked` is notified. The new election uses a later term, in which
/// the other candidate has not voted yet.
pub(crate) async fn stand_again(group: String, raft: Raft, blocked: Arc<Notify>) {
    loop {
        blocked.notified().await;
        tracing::info!(group, "stands for election again: a candidate with less log is in the way");
        if raft.trigger().elect().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::types::{LogId, Vote};

    #[test]
    fn nobody_waits_longer_for_having_been_refused_once() {
        let log = Some(LogId::new(CommittedLeaderId::new(3, 1), 20));
        let told = |vote_granted| {
            without_log(VoteResponse { vote: Vote::new(4, 2), vote_granted, last_log_id: log }).last_log_id
        };
        assert_eq!((told(false), told(true)), (None, log));
    }

    #[test]
    fn only_a_candidate_with_less_log_is_in_the_way() {
        let log = |index| Some(LogId::new(CommittedLeaderId::new(3, 1), index));
        let asked = VoteRequest::new(Vote::new(4, 1), log(20));
        let blocked = |vote, index, granted| {
            is_blocked(&asked, &VoteResponse { vote, vote_granted: granted, last_log_id: log(index) }, 2)
        };
        assert!(blocked(Vote::new(4, 2), 19, false), "of the same term");
        assert!(blocked(Vote::new(5, 2), 19, false), "of a later one");
        assert!(!blocked(Vote::new(4, 2), 20, false), "it may win as well");
        assert!(!blocked(Vote::new(4, 3), 19, false), "it has voted for another, who may win");
        assert!(!blocked(Vote::new_committed(3, 2), 19, false), "it leads");
        assert!(!blocked(Vote::new(4, 1), 19, true), "it has voted for this one");
    }
}
