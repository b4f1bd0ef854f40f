//! Decides which members to promote and remove, and which volume servers a machine has. Does no I/O.

use hay_api::{ClusterStatus, RaftMember, VolumeServer};
use hay_cluster_client::machine_address::{MachineAddress, PortOffset};
use hay_http_client::MemberKind;
use serde_json::{Value, json};

use crate::support::display::text;

/// The fewest voters that tolerate a failure.
const VOTERS_MIN: usize = 3;

/// The members of one Raft group.
pub struct Group<'a> {
    pub kind: MemberKind,
    pub members: &'a [RaftMember],
}

/// A change of a group's membership.
#[derive(Debug, Clone)]
pub struct Change {
    pub action: Action,
    pub kind: MemberKind,
    pub member: RaftMember,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Promote,
    Remove,
}

/// Why no change can be planned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// It may pass, for example because a machine is still starting.
    Temporary(String),
    Permanent(String),
}

impl Change {
    fn verb(&self) -> &'static str {
        match self.action {
            Action::Promote => "promote",
            Action::Remove => "remove",
        }
    }

    /// For example, "promote master 10.0.0.2:7001".
    pub fn describe(&self) -> String {
        format!("{} {} {}", self.verb(), self.kind.name(), text(&self.member.address))
    }

    pub fn json(&self) -> Value {
        let RaftMember { id, address, .. } = &self.member;
        json!({ "action": self.verb(), "role": self.kind.name(), "id": id, "address": address })
    }
}

/// The cluster's Raft groups. Filers that share a database have none.
pub fn groups(status: &ClusterStatus) -> Result<Vec<Group<'_>>, Obstacle> {
    let mut groups = Vec::new();
    for (kind, members) in [(MemberKind::Master, &status.masters), (MemberKind::Filer, &status.filers)] {
        let members = members.as_deref().unwrap_or_default();
        // Only a leader knows which members answer.
        if !members.iter().any(|member| member.leader) {
            return Err(Obstacle::Temporary(format!(
                "no leading {} is known; see `hay cluster status`",
                kind.name()
            )));
        }
        if members.iter().any(|member| member.address.is_empty()) {
            let text =
                "this is a single server; restart it with --peers, as docs/operations/cluster.md describes";
            return Err(Obstacle::Permanent(text.to_owned()));
        }
        groups.extend(members.iter().any(|member| member.voter).then_some(Group { kind, members }));
    }
    Ok(groups)
}

impl Group<'_> {
    pub fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    fn change(&self, action: Action, member: &RaftMember) -> Change {
        Change { action, kind: self.kind, member: member.clone() }
    }

    fn on(&self, machine: &MachineAddress) -> Vec<&RaftMember> {
        let address = machine.of(match self.kind {
            MemberKind::Master => PortOffset::Master,
            MemberKind::Filer => PortOffset::Filer,
        });
        self.members.iter().filter(|member| member.address == address).collect()
    }

    /// Promotes all non-voters, if that gives an odd number of voters that tolerates a failure.
    pub fn grow(&self) -> Result<Vec<Change>, Obstacle> {
        let learners: Vec<_> = self.members.iter().filter(|member| !member.voter).collect();
        let mut voters = self.members.iter().filter(|member| member.voter);
        if let Some(wiped) =
            voters.find(|voter| learners.iter().any(|learner| learner.address == voter.address))
        {
            return Err(Obstacle::Permanent(format!(
                "the {} at {} has lost its directory; run `hay cluster replace-machine` for its machine",
                self.kind.name(),
                text(&wiped.address)
            )));
        }
        if let Some(silent) = learners.iter().find(|learner| learner.problem.is_some()) {
            let (kind, address) = (self.kind.name(), text(&silent.address));
            return Err(Obstacle::Temporary(format!(
                "the new {kind} at {address} does not answer; start its machine, or run `hay cluster remove-machine` for it"
            )));
        }
        let count = self.members.len();
        if count < VOTERS_MIN || count.is_multiple_of(2) {
            return Err(Obstacle::Temporary(format!(
                "the {}s would have {count} of 3 or 5 voters; start the other machines of --peers, and check their logs",
                self.kind.name()
            )));
        }
        Ok(learners.into_iter().map(|learner| self.change(Action::Promote, learner)).collect())
    }

    pub fn remove(&self, machine: &MachineAddress) -> Vec<Change> {
        self.on(machine).into_iter().map(|member| self.change(Action::Remove, member)).collect()
    }

    /// Promotes the member on `new` before it removes those on `old`, so that the group never has fewer voters. If the
    /// two are the same machine, the old members are those that do not answer.
    pub fn replace(&self, old: &MachineAddress, new: &MachineAddress) -> Result<Vec<Change>, Obstacle> {
        let successor = self
            .on(new)
            .into_iter()
            .filter(|member| member.problem.is_none())
            .min_by_key(|member| member.voter);
        let mut changes = self.remove(old);
        changes.retain(|change| successor.is_none_or(|successor| successor.id != change.member.id));
        if old == new && changes.iter().any(|change| change.member.problem.is_none()) {
            return Err(Obstacle::Temporary(format!("two {}s seem to answer at {old}", self.kind.name())));
        }
        if !changes.iter().any(|change| change.member.voter) {
            return Ok(changes);
        }
        match successor {
            None => Err(Obstacle::Temporary(format!(
                "no new {} has joined from {new}; start that machine with an empty directory and with itself in --peers, \
                 and check its log",
                self.kind.name()
            ))),
            Some(learner) if !learner.voter => {
                changes.insert(0, self.change(Action::Promote, learner));
                Ok(changes)
            }
            // An interrupted replacement has left one voter too many.
            Some(_) if old == new || self.voters().is_multiple_of(2) => Ok(changes),
            Some(_) => Err(Obstacle::Permanent(format!(
                "{new} already votes, so it cannot take the place of {old}; name a new machine, or run `hay cluster \
                 remove-machine {old}`"
            ))),
        }
    }
}

/// The volume servers that are registered at a machine's addresses.
pub fn servers_on<'a>(status: &'a ClusterStatus, machine: &MachineAddress) -> Vec<&'a VolumeServer> {
    let all = || status.nodes.iter().flatten();
    let masters = status.masters.iter().flatten().filter_map(|master| master.address.parse().ok());
    let addresses: Vec<&str> = all().map(|server| server.address.as_str()).collect();
    let own = machine.own_servers(&masters.collect::<Vec<_>>(), &addresses);
    all().filter(|server| own.contains(&server.address.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member is its host, then `+` for a voter or `-` for a non-voter, then `!` if it does not answer.
    fn plan(members: &str, decide: impl Fn(&Group<'_>) -> Result<Vec<Change>, Obstacle>) -> String {
        let member = |(id, text): (usize, &str)| RaftMember {
            id: id.to_string(),
            address: format!("{}:7001", &text[..1]),
            leader: id == 0,
            voter: text.contains('+'),
            lag: None,
            last_heard_ms_ago: None,
            problem: text.contains('!').then(|| "down".to_owned()),
        };
        let members: Vec<_> = members.split(' ').enumerate().map(member).collect();
        match decide(&Group { kind: MemberKind::Master, members: &members }) {
            Ok(changes) => changes
                .iter()
                .map(|change| format!("{} {};", change.verb(), change.member.id))
                .collect::<Vec<_>>()
                .concat(),
            Err(Obstacle::Temporary(_)) => "wait".to_owned(),
            Err(Obstacle::Permanent(_)) => "refuse".to_owned(),
        }
    }

    #[test]
    fn growth_ends_with_an_odd_number_of_voters() {
        for (members, expected) in [
            ("a+", "wait"),
            ("a+ b-", "wait"),
            ("a+ b- c-!", "wait"),
            ("a+ b- c-", "promote 1;promote 2;"),
            ("a+ b+ c-", "promote 2;"),
            ("a+ b+ c+ d-! e-!", "wait"),
            ("a+ b+ c+", ""),
            ("a+ b+ c+ d-", "wait"),
            ("a+ b+ c+! c- d-", "refuse"),
        ] {
            assert_eq!(plan(members, |group| group.grow()), expected, "{members}");
        }
    }

    #[test]
    fn replacement_promotes_before_it_removes() {
        for (members, new, expected) in [
            ("a+ b+ c+!", "d", "wait"),
            ("a+ b+ c+! d-", "d", "promote 3;remove 2;"),
            ("a+ b+ c+ d+", "d", "remove 2;"),
            ("a+ b+ d+", "d", ""),
            ("a+ b+ c+", "a", "refuse"),
            ("a+ b+ c+", "c", ""),
            ("a+ b+ c+!", "c", "wait"),
            ("a+ b+ c+ c-", "c", "wait"),
            ("a+ b+ c+! c-", "c", "promote 3;remove 2;"),
            ("a+ b+ c+! c+", "c", "remove 2;"),
            ("a+ b+ c+! c+!", "c", "wait"),
        ] {
            let (old, new) = ("c".parse().unwrap(), new.parse().unwrap());
            assert_eq!(plan(members, |group| group.replace(&old, &new)), expected, "{members}");
        }
    }
}
