//! The exchange between the leader and one follower that confirms a batch of reads on either of them.
//!
//! A member stores a vote before it grants it. Suppose that two members form a quorum, and that after a read has
//! arrived, the stored vote of each still names the same leader. Then no later leader was elected before the read, and
//! that leader's commit index, the *read index*, covers all that any client has seen. No clock is involved, and
//! neither side waits for openraft, which handles no message during a sync.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::pre_vote::is_quorum;
use crate::network::Network;
use crate::storage::log::LogHandle;
use crate::storage::types::{ApplyProgress, LogId, Raft, Vote};
use crate::transport::CallKind;

/// The reply of a member whose vote names the same leader as the sender's.
#[derive(Serialize, Deserialize)]
pub(crate) struct Agreement {
    pub(crate) committed: LogId,
    pub(crate) wall_ms: u64,
}

/// One member's side of the exchange.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) log: LogHandle,
    pub(crate) progress: watch::Receiver<ApplyProgress>,
    /// The term in which this member leads and has caught up.
    pub(crate) ready: watch::Receiver<Option<u64>>,
}

impl ReadIndex {
    /// The stored vote, if it names an elected leader and this member works.
    pub(crate) fn vote(&self) -> Option<Vote> {
        let vote = (*self.log.shared.vote.lock())?;
        // The channel closes when openraft stops.
        let is_running = self.raft.server_metrics().has_changed().is_ok();
        (vote.committed && is_running && self.network.health.response().is_none()).then_some(vote)
    }

    /// Whether `vote` names this member, and it serves in that term.
    pub(crate) fn leads_with(&self, vote: Vote) -> bool {
        vote.leader_id.node_id == self.network.member.0
            && *self.ready.borrow() == Some(vote.leader_id.term)
            && !self.network.election.is_silent()
    }

    /// The last entry that this member, or a follower at its word, may have applied.
    pub(crate) fn committed(&self) -> Option<LogId> {
        let stored = *self.log.shared.committed.lock();
        // After a restart or a received snapshot, the stored index can be behind the state.
        stored.max(self.announced()).max(self.applied())
    }

    /// Whether a follower may have applied, at this member's word, an entry that this member has not.
    pub(crate) fn may_trail_follower(&self) -> bool {
        self.announced().is_some_and(|announced| Some(announced) > self.applied())
    }

    fn announced(&self) -> Option<LogId> {
        *self.network.election.announced_commit.lock()
    }

    fn applied(&self) -> Option<LogId> {
        match *self.progress.borrow() {
            ApplyProgress::At(applied) => applied,
            ApplyProgress::Failed => None,
        }
    }

    pub(crate) fn is_voter(&self, member: u64) -> bool {
        self.raft.server_metrics().borrow().membership_config.voter_ids().any(|id| id == member)
    }

    /// Whether this member and `other` form a quorum.
    pub(crate) fn is_quorum_with(&self, other: u64) -> bool {
        let pair = BTreeSet::from([self.network.member.0, other]);
        is_quorum(self.raft.server_metrics().borrow().membership_config.membership(), &pair)
    }

    pub(crate) fn address_of(&self, member: u64) -> Option<String> {
        let metrics = self.raft.server_metrics();
        let current = metrics.borrow();
        Some(current.membership_config.membership().get_node(&member)?.addr.clone())
    }

    /// Sends `vote` to `member`. Returns `None` if it disagrees or does not answer in time.
    pub(crate) async fn ask(&self, member: u64, vote: Vote, timeout: Duration) -> Option<Agreement> {
        let address = self.address_of(member)?;
        self.network.request(member, &address, CallKind::ReadIndex, &vote, timeout).await.ok()?
    }

    /// Waits until `entry` is applied. Returns `false` if the state machine has failed.
    pub(crate) async fn wait_applied(&self, entry: LogId) -> bool {
        let is_applied = |progress: &ApplyProgress| match progress {
            ApplyProgress::At(applied) => *applied >= Some(entry),
            ApplyProgress::Failed => false,
        };
        let mut progress = self.progress.clone();
        let ended = progress.wait_for(|progress| is_applied(progress) || *progress == ApplyProgress::Failed);
        ended.await.is_ok_and(|progress| is_applied(&progress))
    }
}
