//! Status reporting for a group.

use std::sync::atomic::Ordering;

use hay_common::cluster::GroupMember;
use hay_common::ids::MemberId;
use hay_common::limits::{HEARTBEAT_DISCONNECT_GRACE, RAFT_PROMOTE_LAG_MAX};

use super::Group;
use crate::machine::Position;
use crate::storage::group_id::GroupId;
use crate::storage::health::Integrity;
use crate::storage::types::LogId;
use crate::tasks::diagnosis::GroupView;
use crate::tasks::stand_down::membership;

/// The status of a group, as seen by this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// This member's id.
    pub member: MemberId,
    /// Whether this member is the leader and has applied all entries from earlier terms, so that it may serve
    /// requests.
    pub leading: bool,
    /// The current leader, if known.
    pub leader: Option<MemberId>,
    /// The leader's address, or empty if unknown.
    pub leader_address: String,
    /// The random id that the group got at bootstrap. `None` until this member has one.
    pub group_id: Option<GroupId>,
    /// Human-readable reason why this member is still waiting to join a group. `None` once it has joined.
    pub bootstrap_wait: Option<String>,
    /// Whether the disk is full. Commands are rejected until there is free space.
    pub disk_full: bool,
    pub term: u64,
    /// The last applied entry.
    pub applied: Option<Position>,
    /// The index of the last entry in the log.
    pub last_log_index: Option<u64>,
    /// The last entry covered by a snapshot.
    pub snapshot: Option<Position>,
    pub members: Vec<GroupMember>,
    /// The error that stopped the group, if any.
    pub stopped: Option<String>,
    pub integrity: Integrity,
    /// Describes the slow or hung disks and the faulty links of all members.
    pub faults: Vec<String>,
    /// Totals since startup.
    pub counters: GroupCounters,
}

/// A group's totals since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupCounters {
    /// Log entries proposed with commands.
    pub proposals: u64,
    /// Commands in those entries.
    pub commands: u64,
    /// Syncs of the log.
    pub syncs: u64,
    /// Bytes of records written to the log.
    pub log_bytes: u64,
}

impl GroupCounters {
    /// Average number of commands per sync.
    pub fn commands_per_sync(&self) -> f64 {
        per_sync(self.commands, self.syncs)
    }

    /// Average number of log bytes per sync.
    pub fn bytes_per_sync(&self) -> f64 {
        per_sync(self.log_bytes, self.syncs)
    }
}

fn per_sync(total: u64, syncs: u64) -> f64 {
    if syncs == 0 { 0.0 } else { total as f64 / syncs as f64 }
}

impl GroupStatus {
    /// Describes the most severe problem that keeps this member from working. Not being the leader does not
    /// count.
    pub fn problem(&self) -> Option<String> {
        let stopped = self.stopped.as_ref().map(|reason| format!("stopped until the next restart: {reason}"));
        let full =
            || self.disk_full.then(|| "the disk is full; writes resume when space is freed".to_owned());
        let waiting =
            || self.bootstrap_wait.as_ref().map(|reason| format!("not yet a member of a group: {reason}"));
        let damaged =
            self.integrity.damage.as_ref().map(|damage| format!("the metadata is damaged: {damage}"));
        damaged.or(stopped).or_else(full).or_else(waiting)
    }

    /// Whether another member is known to be the leader. A leader that has lost its quorum still reports
    /// itself as the leader.
    pub fn has_other_leader(&self) -> bool {
        self.leader.is_some_and(|leader| leader != self.member) && !self.leader_address.is_empty()
    }

    /// Explains why this member knows no leader. `role` is `master` or `filer`. A member that is cut off cannot
    /// tell whether the others have a quorum, so this describes only what it sees.
    pub fn no_leader_reason(&self, role: &str) -> String {
        let is_responsive = |member: &&GroupMember| {
            member.id == self.member
                || member.since_last_contact.is_some_and(|ago| ago < HEARTBEAT_DISCONNECT_GRACE)
        };
        let voters = self.members.iter().filter(|member| member.voter);
        let (responsive, silent): (Vec<_>, Vec<_>) = voters.partition(is_responsive);
        let own = self.members.iter().find(|member| member.id == self.member && !member.address.is_empty());
        let subject = own.map_or(format!("this {role}"), |own| format!("{role} {}", own.address));
        if responsive.len() > silent.len() {
            let (count, all) = (responsive.len(), responsive.len() + silent.len());
            return format!("{subject} hears no leader yet: {count} of {all} {role}s respond");
        }
        let addresses: Vec<&str> = silent.iter().map(|member| member.address.as_str()).collect();
        format!(
            "{subject} cannot reach a quorum: it gets no answer from {}. Start them, or repair the network{}",
            addresses.join(", "),
            self.damaged_peers()
        )
    }
}

impl Group {
    /// The group's current status.
    pub fn status(&self) -> GroupStatus {
        let inner = &self.inner;
        let position = |id: LogId| Position { index: id.index, term: id.leader_id.term };
        let leader = self.leader();
        let members = self.members(leader.as_ref().map(|leader| leader.member));
        let (stored, reports) = (membership(&inner.raft), inner.network.probes.reports());
        let faults = GroupView { membership: stored.membership(), reports: &reports }.faults(&inner.name);
        let metrics = inner.raft.metrics();
        let current = metrics.borrow();
        let log = &inner.log.shared;
        GroupStatus {
            member: inner.member,
            leading: inner.ready.borrow().is_some() && inner.health.serves_reads(),
            leader: leader.as_ref().map(|leader| leader.member),
            leader_address: leader.map(|leader| leader.address).unwrap_or_default(),
            group_id: inner.receiver.group_id_store.id(),
            bootstrap_wait: inner.wait_reason.borrow().clone(),
            disk_full: log.disk_space.is_full(),
            term: current.current_term,
            applied: current.last_applied.map(position),
            last_log_index: current.last_log_index,
            snapshot: current.snapshot.map(position),
            members,
            stopped: current.running_state.as_ref().err().map(ToString::to_string),
            integrity: self.integrity_with_peers(),
            faults,
            counters: GroupCounters {
                proposals: inner.counters.proposals.load(Ordering::Relaxed),
                commands: inner.counters.commands.load(Ordering::Relaxed),
                syncs: log.counters.syncs.load(Ordering::Relaxed),
                log_bytes: log.counters.bytes.load(Ordering::Relaxed),
            },
        }
    }

    /// Succeeds if this member leads, or votes and has applied nearly all that the leader has committed. The group
    /// can then spare another member.
    ///
    /// # Errors
    /// Returns a human-readable reason.
    pub fn check_caught_up(&self) -> Result<(), String> {
        let (status, role) = (self.status(), self.name());
        if status.leading {
            return Ok(());
        }
        let committed = *self.inner.network.election.leader_commit.lock();
        let Some(committed) = committed.filter(|_| status.has_other_leader()) else {
            return Err(status.problem().unwrap_or_else(|| status.no_leader_reason(role)));
        };
        let lag = committed.saturating_sub(status.applied.map_or(0, |position| position.index));
        if lag > RAFT_PROMOTE_LAG_MAX {
            return Err(format!("this {role} is {lag} log entries behind"));
        }
        match status.members.iter().any(|member| member.id == status.member && member.voter) {
            true => Ok(()),
            false => Err(format!(
                "this {role} does not vote yet; run `hay cluster grow` or `hay cluster replace-machine`"
            )),
        }
    }

    /// The group's members, as seen by this member.
    fn members(&self, leader: Option<MemberId>) -> Vec<GroupMember> {
        let lags = self.inner.members.lags();
        let monotonic_now = self.inner.members.clock.monotonic();
        let contacts = self.inner.network.contacts.lock().clone();
        let metrics = self.inner.raft.server_metrics();
        let current = metrics.borrow();
        let voters: Vec<u64> = current.membership_config.voter_ids().collect();
        let member = |(id, node): (&u64, &openraft::BasicNode)| {
            let contact = contacts.get(id);
            GroupMember {
                id: MemberId(*id),
                address: node.addr.clone(),
                leader: leader == Some(MemberId(*id)),
                voter: voters.contains(id),
                lag: lags.get(id).copied().flatten(),
                since_last_contact: contact
                    .and_then(|contact| contact.last_contact)
                    .map(|last_contact| monotonic_now.saturating_sub(last_contact)),
                problem: contact.and_then(|contact| contact.problem.clone()),
            }
        };
        current.membership_config.nodes().map(member).collect()
    }
}
