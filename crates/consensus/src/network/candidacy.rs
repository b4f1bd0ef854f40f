//! Whether this member may campaign, and the detection of two candidates that repeatedly block each other.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hay_common::ids::MemberId;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;

use crate::storage::types::LogId;

/// The part of the election state that openraft does not keep.
#[derive(Default)]
pub(crate) struct ElectionFlags {
    /// Set while a restored member has not started its group.
    pub(crate) awaits_group: AtomicBool,
    /// Set until the peers have been asked once for a forced recovery that supersedes this group.
    pub(crate) awaits_discovery: AtomicBool,
    /// Set by [`Group::hand_over`](crate::Group::hand_over), until the process ends.
    pub(crate) is_stopping: AtomicBool,
    /// Whether a leader has called within the election timeout.
    pub(crate) hears_leader: AtomicBool,
    /// The index of the last committed entry, as the leader last reported it. `None` until a leader has called.
    pub(crate) leader_commit: Mutex<Option<u64>>,
    /// The highest commit index that this member has sent to a follower. openraft may send one before it stores it.
    pub(crate) announced_commit: Mutex<Option<LogId>>,
    /// Whether other voters would lead better, as the probes show.
    pub(crate) is_sick: AtomicBool,
    /// Whether this member is sick, or is short of space while another voter is not.
    pub(crate) campaigns_last: AtomicBool,
    /// The sync latency that every voter has at least.
    pub(crate) common_sync_latency: Mutex<Duration>,
    /// The number of [`Silence`] guards.
    silences: AtomicUsize,
}

/// Keeps a member silent until it is dropped.
pub(crate) struct Silence<'a>(&'a ElectionFlags);

impl Drop for Silence<'_> {
    fn drop(&mut self) {
        self.0.silences.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ElectionFlags {
    pub(crate) fn record_announced(&self, committed: Option<LogId>) {
        let mut announced = self.announced_commit.lock();
        *announced = committed.max(*announced);
    }

    pub(crate) fn may_campaign(&self) -> bool {
        !self.awaits_group.load(Ordering::Relaxed)
            && !self.awaits_discovery.load(Ordering::Relaxed)
            && !self.is_stopping.load(Ordering::Relaxed)
    }

    pub(crate) fn silence(&self) -> Silence<'_> {
        self.silences.fetch_add(1, Ordering::Relaxed);
        Silence(self)
    }

    /// Whether this member sends no entries or heartbeats and serves no requests, so that the others elect a
    /// successor. It still votes.
    pub(crate) fn is_silent(&self) -> bool {
        self.silences.load(Ordering::Relaxed) > 0
    }

    /// Hides a silent leader from member `me`. openraft names the last leader until the term changes, which
    /// it never does on a member without a quorum. That member must not appear ready, or redirect callers.
    pub(crate) fn live_leader(&self, me: MemberId, leader: Option<u64>) -> Option<u64> {
        leader.filter(|leader| match *leader == me.0 {
            true => !self.is_silent(),
            false => self.hears_leader.load(Ordering::Relaxed),
        })
    }
}

/// Whether the vote was refused by another candidate with a shorter log, such as a member that has just
/// returned. That candidate cannot win, because this member refuses it. It still blocks this member in every
/// term in which it campaigned first or has the higher id.
pub(crate) fn is_blocked(request: &VoteRequest<u64>, response: &VoteResponse<u64>, voter: u64) -> bool {
    let voters_vote = &response.vote;
    !response.vote_granted
        // A committed vote means that the voter follows a leader.
        && !voters_vote.committed
        && voters_vote.leader_id.node_id == voter
        && response.last_log_id < request.last_log_id
}

/// Hides the voter's log position in a refusal. Otherwise openraft waits two extra timeouts before its next
/// campaign, even if by then it has the longest log and no other member can win.
pub(crate) fn hide_log_position(response: VoteResponse<u64>) -> VoteResponse<u64> {
    let last_log_id = response.last_log_id.filter(|_| response.vote_granted);
    VoteResponse { last_log_id, ..response }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::storage::types::Vote;

    #[test]
    fn refused_vote_hides_log_position() {
        let log = Some(LogId::new(CommittedLeaderId::new(3, 1), 20));
        let log_id_after = |vote_granted| {
            hide_log_position(VoteResponse { vote: Vote::new(4, 2), vote_granted, last_log_id: log })
                .last_log_id
        };
        assert_eq!((log_id_after(false), log_id_after(true)), (None, log));
    }

    #[test]
    fn only_candidate_with_shorter_log_blocks() {
        let log = |index| Some(LogId::new(CommittedLeaderId::new(3, 1), index));
        let request = VoteRequest::new(Vote::new(4, 1), log(20));
        let blocked = |vote, index, granted| {
            is_blocked(&request, &VoteResponse { vote, vote_granted: granted, last_log_id: log(index) }, 2)
        };
        assert!(blocked(Vote::new(4, 2), 19, false), "candidate in the same term");
        assert!(blocked(Vote::new(5, 2), 19, false), "candidate in a later term");
        assert!(!blocked(Vote::new(4, 2), 20, false), "a candidate with an equal log can win");
        assert!(!blocked(Vote::new(4, 3), 19, false), "the vote went to a third member");
        assert!(!blocked(Vote::new_committed(3, 2), 19, false), "the voter is the leader");
        assert!(!blocked(Vote::new(4, 1), 19, true), "the vote was granted");
    }
}
