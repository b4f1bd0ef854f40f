//! The pre-vote: before a member raises its term, it asks the voters whether they would elect it. The question
//! changes no state, so a member that merely cannot hear the leader does not depose it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::error::Fatal;
use openraft::{BasicNode, Membership};
use serde::{Deserialize, Serialize};

use crate::limits::RAFT_PRE_VOTE_TIMEOUT;
use crate::network::Network;
use crate::storage::types::{LogId, Raft, Vote};
use crate::transport::CallKind;

/// The body of a pre-vote call. The reply is a `bool`. Terms are not compared: a candidate whose term is too
/// low learns the current one from the real vote, and would otherwise never learn it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct PreVoteRequest {
    pub(crate) last_log: Option<LogId>,
}

/// A member's state, as far as elections depend on it.
#[derive(Debug, Clone)]
pub(crate) struct VoterState {
    pub(crate) vote: Vote,
    /// Time since the vote was cast, or since the leader that it names was last heard.
    pub(crate) vote_age: Duration,
    pub(crate) role: openraft::ServerState,
    /// Time since a quorum answered this member as the leader.
    pub(crate) since_quorum_ack: Option<Duration>,
    pub(crate) last_log: Option<LogId>,
    pub(crate) membership: Membership<u64, BasicNode>,
}

impl VoterState {
    pub(crate) async fn read(raft: &Raft) -> Result<Self, Fatal<u64>> {
        let metrics = raft.data_metrics();
        raft.with_raft_state(move |state| {
            let current = metrics.borrow();
            Self {
                vote: *state.vote_ref(),
                vote_age: state.vote_last_modified().map_or(Duration::MAX, |at| at.elapsed()),
                role: state.server_state,
                since_quorum_ack: current.millis_since_quorum_ack.map(Duration::from_millis),
                last_log: current.last_log,
                membership: state.membership_state.effective().membership().clone(),
            }
        })
        .await
    }

    /// Whether this member would vote for the sender. `lease` is openraft's leader lease. A quorum's answers to a
    /// leader may be older than that by `allowance`, on a slow network.
    pub(crate) fn grants(&self, request: PreVoteRequest, lease: Duration, allowance: Duration) -> bool {
        let follows_leader = self.vote.committed && self.vote_age <= lease;
        // openraft renews the lease only on followers.
        let leads_quorum = self.since_quorum_ack.is_some_and(|since| since <= lease + allowance);
        !follows_leader && !leads_quorum && request.last_log >= self.last_log
    }
}

/// Whether `granted` holds a majority of the voters, or of both sets of voters during a membership change.
pub(crate) fn is_quorum(membership: &Membership<u64, BasicNode>, granted: &BTreeSet<u64>) -> bool {
    let is_majority = |voters: &BTreeSet<u64>| voters.intersection(granted).count() * 2 > voters.len();
    membership.get_joint_config().iter().all(is_majority)
}

/// Asks the other voters, and returns `true` as soon as a quorum would elect this member.
pub(crate) async fn quorum_would_elect(network: &Network, state: &VoterState) -> bool {
    let (me, membership) = (network.member.0, &state.membership);
    let request = PreVoteRequest { last_log: state.last_log };
    let others = membership.voter_ids().filter(|id| *id != me);
    let mut replies: FuturesUnordered<_> = others
        .filter_map(|id| Some((id, &membership.get_node(&id)?.addr)))
        .map(|(id, address)| async move { ask(network, id, address, request).await.then_some(id) })
        .collect();
    let mut granted = BTreeSet::from([me]);
    while !is_quorum(membership, &granted) {
        let Some(reply) = replies.next().await else { return false };
        granted.extend(reply);
    }
    true
}

async fn ask(network: &Network, voter: u64, address: &str, request: PreVoteRequest) -> bool {
    network.request(voter, address, CallKind::PreVote, &request, RAFT_PRE_VOTE_TIMEOUT).await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, ServerState};

    use super::*;

    #[test]
    fn pre_vote_needs_silent_leader_and_complete_log() {
        let log = |index| Some(LogId::new(CommittedLeaderId::new(3, 1), index));
        let (lease, recent, old) = (Duration::from_secs(2), Duration::from_secs(1), Duration::from_secs(3));
        let grants = |vote, vote_age, since_quorum_ack, index| {
            let (role, membership) = (ServerState::Follower, Membership::default());
            let state = VoterState { vote, vote_age, role, since_quorum_ack, last_log: log(20), membership };
            state.grants(PreVoteRequest { last_log: log(index) }, lease, Duration::from_millis(500))
        };
        let elected = Vote::new_committed(3, 1);
        assert!(grants(elected, old, None, 20), "the leader is silent");
        assert!(!grants(elected, old, None, 19), "the candidate's log is shorter");
        assert!(!grants(elected, recent, None, 20), "the leader was just heard");
        assert!(!grants(elected, old, Some(recent), 20), "the voter leads a quorum");
        assert!(!grants(elected, old, Some(lease + recent / 2), 20), "the voter leads a distant quorum");
        assert!(grants(elected, old, Some(old), 20), "the voter is a leader without a quorum");
        assert!(grants(Vote::new(4, 2), recent, None, 20), "a candidate is no leader");
    }

    #[test]
    fn membership_change_needs_both_majorities() {
        let joint = Membership::new(vec![[1, 2, 3].into(), [1, 2, 3, 4].into()], None);
        assert!(!is_quorum(&joint, &[1, 2].into()));
        assert!(!is_quorum(&joint, &[1, 2, 9].into()));
        assert!(is_quorum(&joint, &[1, 2, 4].into()));
    }
}
