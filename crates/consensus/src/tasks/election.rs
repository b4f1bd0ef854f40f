//! The election timer. It replaces openraft's, which raises the term before it asks any voter.
//!
//! So that members rarely campaign together, each has its own range of timeouts: 600–700 ms, 850–950 ms, 1100–1200
//! ms, and so on. Before that timeout starts, a member waits out the leader lease: the time after a heartbeat in
//! which it refuses to vote for others. The lease lasts as long as the upper end of its range. With three members,
//! an election therefore starts after 1.3 to 2.4 s.
//!
//! A restarted leader must win a new term, so it cannot reuse the ids of lost entries.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use hay_common::ids::MemberId;
use openraft::ServerState;
use openraft::error::Fatal;

use super::pre_vote::{VoterState, quorum_would_elect};
use crate::limits::SICK_ELECTION_DELAY_HEARTBEATS;
use crate::network::Network;
use crate::network::probe::sync_allowance;
use crate::storage::types::Raft;

/// State of the task that starts elections.
pub(crate) struct ElectionTimer {
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) heartbeat: Duration,
    pub(crate) election_min: Duration,
    /// Also the length of openraft's leader lease.
    pub(crate) election_max: Duration,
}

impl ElectionTimer {
    /// Runs until the group stops.
    pub(crate) async fn run(self) {
        let (mut pause, mut timeout) = (self.heartbeat, self.draw_timeout());
        loop {
            tokio::time::sleep(pause).await;
            let Ok(state) = VoterState::read(&self.raft).await else { return };
            pause = self.time_left(&state, timeout).min(self.heartbeat);
            if pause.is_zero() {
                self.network.election.hears_leader.store(false, Ordering::Relaxed);
                if self.campaign(&state, timeout).await.is_err() {
                    return;
                }
                (pause, timeout) = (self.heartbeat, self.draw_timeout());
            }
        }
    }

    fn draw_timeout(&self) -> Duration {
        let share = f64::from(self.network.random.u32()) / f64::from(u32::MAX);
        self.election_min + self.election_max.saturating_sub(self.election_min).mul_f64(share)
    }

    /// Time until the next campaign, unless a leader calls first.
    fn time_left(&self, state: &VoterState, timeout: Duration) -> Duration {
        let wait = match state.role {
            ServerState::Leader => return Duration::MAX,
            ServerState::Follower if state.membership.voter_ids().eq([self.network.member.0]) => {
                Duration::ZERO
            }
            _ if state.vote.committed => self.election_max + timeout + self.delay(state),
            _ => timeout + self.delay(state),
        };
        wait.saturating_sub(state.vote_age)
    }

    /// How much longer this member waits than its range says. A member that would lead badly campaigns last, but
    /// does campaign, because it may have the only complete log. Slow syncs and slow round trips delay the
    /// heartbeats that this member handles.
    fn delay(&self, state: &VoterState) -> Duration {
        let Network { election, probes, member, .. } = &self.network;
        let campaigns_last = election.campaigns_last.load(Ordering::Relaxed);
        let for_sickness = self.heartbeat * if campaigns_last { SICK_ELECTION_DELAY_HEARTBEATS } else { 0 };
        let for_distance = match state.vote.leader_id.node_id {
            elected if elected == member.0 => probes.round_trips.longest_allowance(),
            elected => probes.round_trips.allowance(elected),
        };
        for_sickness + for_distance + sync_allowance(probes.syncs.pessimistic_latency())
    }

    async fn campaign(&self, state: &VoterState, timeout: Duration) -> Result<(), Fatal<u64>> {
        let network = &self.network;
        let is_voter = state.membership.voter_ids().any(|id| id == network.member.0);
        if !is_voter || !network.election.may_campaign() || !quorum_would_elect(network, state).await {
            return Ok(());
        }
        // A leader or another candidate may have called during the pre-vote.
        let state = VoterState::read(&self.raft).await?;
        if self.time_left(&state, timeout).is_zero() && network.election.may_campaign() {
            tracing::info!(group = network.group, term = state.vote.leader_id.term + 1, "starting election");
            self.raft.trigger().elect().await?;
        }
        Ok(())
    }
}

/// Calls every other member once at startup. A follower otherwise first resolves their names during an
/// election, when the failure that took the leader may have taken a DNS server too.
pub(crate) async fn connect_to_members(raft: Raft, network: Network) {
    let Ok(state) = VoterState::read(&raft).await else { return };
    let others = state.membership.nodes().filter(|(id, _)| **id != network.member.0);
    join_all(others.map(|(id, node)| network.describe(&node.addr, Some(MemberId(*id))))).await;
}

/// Campaigns again immediately whenever this member is blocked. The new election uses a later term, in which
/// the other candidate has not voted yet.
pub(crate) async fn restart_blocked_elections(raft: Raft, network: Network) {
    loop {
        network.blocked.notified().await;
        if !network.election.may_campaign() {
            continue;
        }
        tracing::info!(
            group = network.group,
            "restarting election, blocked by a candidate with a shorter log"
        );
        if raft.trigger().elect().await.is_err() {
            return;
        }
    }
}
