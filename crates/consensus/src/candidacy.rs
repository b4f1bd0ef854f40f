//! Ends elections in which two members keep each other from winning.

use std::sync::Arc;

use openraft::raft::{VoteRequest, VoteResponse};
use tokio::sync::Notify;

use crate::types::Raft;

/// Whether a candidate was refused by a member that stands for election itself though it has less log, as one that has just come
/// back does. That one can't win without this one, which refuses it; and this one is refused in every term in which the other was
/// faster or has the higher id.
pub(crate) fn is_blocked(asked: &VoteRequest<u64>, answer: &VoteResponse<u64>, by: u64) -> bool {
    let voted = &answer.vote;
    !answer.vote_granted
        // Else it follows a leader.
        && !voted.committed
        && voted.leader_id.node_id == by
        && answer.last_log_id < asked.last_log_id
}

/// What the library is told of a refusal: not how much log the other has. It would wait two time-outs longer before it stands the next time, also
/// when it is the one with more log by then, and nobody else could win.
pub(crate) fn without_log(answer: VoteResponse<u64>) -> VoteResponse<u64> {
    let last_log_id = answer.last_log_id.filter(|_| answer.vote_granted);
    VoteResponse { last_log_id, ..answer }
}

/// Stands again whenever it was `blocked`, without another time-out: in a later term, in which the other has not voted yet.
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
