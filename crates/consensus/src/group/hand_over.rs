//! Leadership transfer before a planned stop, which openraft 0.9 lacks.
//!
//! The leader asks a follower that has its whole log to campaign immediately, and votes for it. The other
//! followers refuse to vote until their leader lease ends, so this works only if two votes are a quorum.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Group;
use crate::limits::{RAFT_HAND_OVER_TIMEOUT, RAFT_TAKE_OVER_TIMEOUT};
use crate::tasks::diagnosis::is_short_of_space;
use crate::tasks::pre_vote::{VoterState, is_quorum};
use crate::transport::CallKind;

impl Group {
    /// Prepares for [`Group::shutdown`]. This member stops campaigning. If it leads other voters, it also
    /// finishes the queued commands, refuses further requests with `NotLeader`, and has a successor elected.
    /// Call this while the other members can still reach this one.
    pub async fn hand_over(&self) {
        // The successor catches up, consents and is elected, which takes up to four round trips.
        let allowance = self.inner.network.probes.round_trips.longest_allowance();
        self.hand_over_within(RAFT_HAND_OVER_TIMEOUT + 2 * allowance, RAFT_TAKE_OVER_TIMEOUT).await;
    }

    pub(crate) async fn hand_over_within(&self, timeout: Duration, step_timeout: Duration) {
        let inner = &self.inner;
        inner.network.election.is_stopping.store(true, Ordering::Relaxed);
        if !self.leads_other_voters() {
            return;
        }
        // For the length of one lease after its election, a leader refuses its vote too.
        let lease = inner.members.election_max;
        if let Ok(Ok(state)) = tokio::time::timeout(lease, VoterState::read(&inner.raft)).await {
            tokio::time::sleep(lease.saturating_sub(state.vote_age)).await;
        }
        inner.has_resigned.store(true, Ordering::Release);
        let is_elected = tokio::time::timeout(timeout, self.elect_successor(step_timeout)).await;
        if is_elected == Ok(true) {
            tracing::info!(group = inner.name, leader = self.leader_address(), "handed over leadership");
        } else {
            tracing::info!(group = inner.name, "no member took over; the others will hold an election");
            // The process may take seconds to stop, and heartbeats would delay that election.
            inner.raft.runtime_config().heartbeat(false);
        }
    }

    fn leads_other_voters(&self) -> bool {
        let metrics = self.inner.raft.server_metrics();
        let current = metrics.borrow();
        current.state.is_leader() && current.membership_config.voter_ids().any(|id| id != current.id)
    }

    async fn elect_successor(&self, step_timeout: Duration) -> bool {
        let inner = &self.inner;
        // The log must stop growing, or this member would refuse its vote to the successor.
        drop(inner.proposals.lock().take());
        let _ = inner.proposer_running.clone().changed().await;
        let mut metrics = inner.raft.metrics();
        let vote = metrics.borrow().vote;
        for (id, address) in self.successors() {
            let has_whole_log = metrics.wait_for(|current| {
                let matched = current.replication.as_ref().and_then(|matched| *matched.get(&id)?);
                matched.map(|log| log.index) == current.last_log_index
            });
            let catch_up_timeout = inner.network.timeout_for(id, step_timeout);
            if !tokio::time::timeout(catch_up_timeout, has_whole_log).await.is_ok_and(|seen| seen.is_ok()) {
                continue;
            }
            let accepted = inner.network.request(id, &address, CallKind::TakeOver, &vote, step_timeout);
            if accepted.await == Ok(true) {
                let elected =
                    metrics.wait_for(|current| current.current_leader.is_some_and(|id| id != current.id));
                return elected.await.is_ok();
            }
        }
        false
    }

    /// The voters that this member's vote is enough to elect, highest address first. A StatefulSet restarts
    /// its pods in that order, so the first one is the least likely to be stopped next. Voters that are short of
    /// space come last.
    fn successors(&self) -> Vec<(u64, String)> {
        let metrics = self.inner.raft.server_metrics();
        let current = metrics.borrow();
        let membership = current.membership_config.membership();
        let mut successors: Vec<(u64, String)> = membership
            .voter_ids()
            .filter(|id| *id != current.id && is_quorum(membership, &[current.id, *id].into()))
            .filter_map(|id| Some((id, membership.get_node(&id)?.addr.clone())))
            .collect();
        successors.sort_by(|(_, a), (_, b)| b.cmp(a));
        let reports = self.inner.network.probes.reports();
        successors.sort_by_key(|(id, _)| is_short_of_space(&reports, *id));
        successors
    }
}
