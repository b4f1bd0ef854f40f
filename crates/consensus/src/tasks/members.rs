//! Membership changes. Only the leader can make them, and each is a log entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::ids::MemberId;
use hay_common::limits::{RAFT_CHANGE_TIMEOUT, RAFT_PROMOTE_LAG_MAX};
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};

use super::diagnosis::votes_too_slowly;
use crate::error::{Leader, MembersError};
use crate::limits::RAFT_MEMBERS_MAX;
use crate::network::Contacts;
use crate::network::candidacy::ElectionFlags;
use crate::network::probe::Reports;
use crate::storage::types::Raft;

type ChangeError = RaftError<u64, ClientWriteError<u64, BasicNode>>;

/// A member counts as reachable if it answered within this many election timeouts.
const REACHABLE_WITHIN_TIMEOUTS: u32 = 3;

/// Handle through which the leader changes a group's membership.
#[derive(Clone)]
pub(crate) struct Members {
    pub(crate) group: String,
    pub(crate) member: MemberId,
    pub(crate) raft: Raft,
    pub(crate) contacts: Contacts,
    pub(crate) clock: SharedClock,
    pub(crate) election_max: Duration,
    pub(crate) election: Arc<ElectionFlags>,
}

/// This member's view of the current membership.
struct CurrentMembership {
    nodes: BTreeMap<u64, String>,
    voters: BTreeSet<u64>,
}

impl Members {
    fn current(&self) -> Result<CurrentMembership, MembersError> {
        let metrics = self.raft.server_metrics();
        let current = metrics.borrow();
        let nodes: BTreeMap<u64, String> =
            current.membership_config.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
        if !current.state.is_leader() {
            let leader = self.election.live_leader(self.member, current.current_leader);
            let node = leader.and_then(|id| nodes.get(&id)).map(BasicNode::new);
            let leader = Leader::of(leader, node.as_ref());
            return Err(MembersError::NotLeader { group: self.group.clone(), leader });
        }
        Ok(CurrentMembership { nodes, voters: current.membership_config.voter_ids().collect() })
    }

    /// Handles a join request. Adds a new member as a learner, or updates the address of a known one.
    pub(crate) async fn handle_join(&self, member: MemberId, address: &str) -> Result<(), MembersError> {
        let current = self.current()?;
        match current.nodes.get(&member.0) {
            Some(known) if known == address => Ok(()),
            Some(_) => self.update_address(member, address).await,
            None => self.add_learner(member, address).await,
        }
    }

    /// Changes the recorded address of `member`.
    pub(crate) async fn update_address(&self, member: MemberId, address: &str) -> Result<(), MembersError> {
        check_address(address)?;
        let nodes = BTreeMap::from([(member.0, BasicNode::new(address))]);
        // openraft warns that `SetNodes` can give an id to a different node. Here only the address of the
        // same member changes.
        self.change(ChangeMembers::SetNodes(nodes), true).await
    }

    pub(crate) async fn add_learner(&self, member: MemberId, address: &str) -> Result<(), MembersError> {
        check_address(address)?;
        let current = self.current()?;
        if current.voters.contains(&member.0) {
            return Err(MembersError::Voter(member));
        }
        // Earlier learners at this address have lost their directories. They never counted towards a quorum,
        // so removing them is safe.
        let removed: BTreeSet<u64> = current
            .nodes
            .iter()
            .filter(|(id, at)| at.as_str() == address && **id != member.0 && !current.voters.contains(id))
            .map(|(id, _)| *id)
            .collect();
        if current.nodes.len() - removed.len() >= RAFT_MEMBERS_MAX {
            return Err(MembersError::TooMany(current.nodes.len()));
        }
        if !removed.is_empty() {
            tracing::info!(group = self.group, count = removed.len(), address, "removing replaced learners");
            self.change(ChangeMembers::RemoveNodes(removed), false).await?;
        }
        tracing::info!(group = self.group, %member, address, "adding learner");
        let nodes = BTreeMap::from([(member.0, BasicNode::new(address))]);
        self.change(ChangeMembers::AddNodes(nodes), true).await
    }

    /// Checks that `member` is a reachable learner that has caught up.
    pub(crate) fn check_promote(&self, member: MemberId) -> Result<(), MembersError> {
        let current = self.current()?;
        if current.voters.contains(&member.0) {
            return Err(MembersError::Voter(member));
        }
        if !current.nodes.contains_key(&member.0) {
            return Err(MembersError::Unknown { group: self.group.clone(), member });
        }
        let lag = self.lags().get(&member.0).copied().flatten();
        if lag.is_none_or(|lag| lag > RAFT_PROMOTE_LAG_MAX) || !self.is_reachable(member.0) {
            return Err(MembersError::Lagging { member, lag });
        }
        Ok(())
    }

    pub(crate) async fn promote(&self, member: MemberId) -> Result<(), MembersError> {
        self.check_promote(member)?;
        tracing::info!(group = self.group, %member, "promoting learner");
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([member.0])), true).await
    }

    /// Checks that `member` can be removed, and returns whether it is a voter.
    pub(crate) fn check_remove(&self, member: MemberId) -> Result<bool, MembersError> {
        let current = self.current()?;
        if !current.nodes.contains_key(&member.0) {
            return Err(MembersError::Unknown { group: self.group.clone(), member });
        }
        if !current.voters.contains(&member.0) {
            return Ok(false);
        }
        let remaining: Vec<u64> = current.voters.iter().copied().filter(|id| *id != member.0).collect();
        if remaining.is_empty() {
            return Err(MembersError::LastVoter(member));
        }
        let reachable = remaining.iter().filter(|id| self.is_reachable(**id)).count();
        if reachable * 2 <= remaining.len() {
            return Err(MembersError::NoQuorum { voters: remaining.len(), reachable });
        }
        Ok(true)
    }

    /// Checks that the other voters could elect a leader without this one, whose log may be longer than theirs.
    pub(crate) fn check_successor(&self, reports: &Reports) -> Result<(), MembersError> {
        let voters = self.current()?.voters;
        if voters.len() < 3 {
            return Err(MembersError::TooFewVoters(voters.len()));
        }
        let is_able =
            |id: u64| id != self.member.0 && self.is_reachable(id) && !votes_too_slowly(reports, id);
        let (able, quorum) = (voters.iter().filter(|id| is_able(**id)).count(), voters.len() / 2 + 1);
        if able < quorum { Err(MembersError::NoSuccessor { able, quorum }) } else { Ok(()) }
    }

    pub(crate) async fn remove(&self, member: MemberId) -> Result<(), MembersError> {
        let is_voter = self.check_remove(member)?;
        let removed = BTreeSet::from([member.0]);
        tracing::info!(group = self.group, %member, "removing member");
        let change = match is_voter {
            true => ChangeMembers::RemoveVoters(removed),
            false => ChangeMembers::RemoveNodes(removed),
        };
        self.change(change, false).await
    }

    /// Completes a change that was interrupted in joint consensus, and records this member's current address.
    pub(crate) async fn reconcile(&self, address: &str) -> Result<(), MembersError> {
        let current = self.current()?;
        let unfinished = {
            let metrics = self.raft.server_metrics();
            let configs = metrics.borrow().membership_config.membership().get_joint_config().clone();
            if configs.len() > 1 { configs.last().cloned() } else { None }
        };
        if let Some(voters) = unfinished {
            tracing::info!(
                group = self.group,
                voters = voters.len(),
                "completing interrupted membership change"
            );
            self.change(ChangeMembers::ReplaceAllVoters(voters), false).await?;
        }
        let known = current.nodes.get(&self.member.0);
        if !address.is_empty() && known.is_some_and(|known| known != address) {
            self.update_address(self.member, address).await?;
        }
        Ok(())
    }

    /// How many entries each other member is missing, as far as the leader knows.
    pub(crate) fn lags(&self) -> BTreeMap<u64, Option<u64>> {
        let metrics = self.raft.metrics();
        let current = metrics.borrow();
        let last = current.last_log_index.unwrap_or(0);
        let matching = current.replication.iter().flatten();
        matching.map(|(id, log)| (*id, log.as_ref().map(|log| last.saturating_sub(log.index)))).collect()
    }

    fn is_reachable(&self, member: u64) -> bool {
        member == self.member.0
            || self.responded_within(member, self.election_max * REACHABLE_WITHIN_TIMEOUTS)
    }

    /// Whether `member` has answered within the last `within`.
    pub(crate) fn responded_within(&self, member: u64, within: Duration) -> bool {
        let last_contact = self.contacts.lock().get(&member).and_then(|contact| contact.last_contact);
        last_contact.is_some_and(|last_contact| self.clock.monotonic().saturating_sub(last_contact) <= within)
    }

    async fn change(&self, change: ChangeMembers<u64, BasicNode>, retain: bool) -> Result<(), MembersError> {
        let changed = async {
            let changed = self.raft.change_membership(change, retain).await?;
            // Later decisions read the metrics, which lag slightly, so wait until they show the change.
            let mut metrics = self.raft.server_metrics();
            let published = metrics
                .wait_for(|current| current.membership_config.log_id().as_ref() >= Some(&changed.log_id));
            // If this member has stopped, the next call reports it.
            let _ = published.await;
            Ok(())
        };
        match tokio::time::timeout(RAFT_CHANGE_TIMEOUT, changed).await {
            Err(_) => Err(MembersError::TimedOut),
            Ok(done) => done.map_err(|error: ChangeError| self.convert_error(&error)),
        }
    }

    fn convert_error(&self, error: &ChangeError) -> MembersError {
        match error {
            RaftError::Fatal(fatal) => MembersError::Stopped(fatal.to_string()),
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => MembersError::NotLeader {
                group: self.group.clone(),
                leader: Leader::of(forward.leader_id, forward.leader_node.as_ref()),
            },
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
                ChangeMembershipError::InProgress(_) => MembersError::InProgress,
                ChangeMembershipError::EmptyMembership(_) => MembersError::LastVoter(self.member),
                ChangeMembershipError::LearnerNotFound(missing) => {
                    MembersError::Unknown { group: self.group.clone(), member: MemberId(missing.node_id) }
                }
            },
        }
    }
}

pub(super) fn check_address(address: &str) -> Result<(), MembersError> {
    let port = address.rsplit_once(':').and_then(|(host, port)| {
        (!host.is_empty() && address.len() <= hay_common::limits::NODE_TEXT_BYTES_MAX)
            .then(|| port.parse::<u16>().ok())
            .flatten()
    });
    port.map(drop).ok_or_else(|| MembersError::Address(address.to_owned()))
}
