//! Groups the cluster's servers into machines, by their addresses.
//!
//! The servers with one host name or IP address are one machine. Several machines of `hay server --peers` can share
//! an address, and are then told apart by their ports.

use std::collections::BTreeMap;

use hay_cluster_client::machine_address::{MachineAddress, PortOffset};
use hay_common::cluster::{ClusterStatus, GroupMember, NodeStatus};
use hay_common::limits::HEARTBEAT_DISCONNECT_GRACE;

#[derive(Default)]
pub(crate) struct Machine<'a> {
    /// Its host, with its port if it shares the host.
    pub(super) name: String,
    /// Its entry in `--peers`, if it has a master and a filer at the ports that follow from one.
    pub(super) entry: Option<MachineAddress>,
    pub(super) masters: Vec<&'a GroupMember>,
    pub(super) filers: Vec<&'a GroupMember>,
    pub(super) servers: Vec<&'a NodeStatus>,
}

/// The machines with volume servers. The roles of a single server have no address, and so are on none.
pub(crate) fn machines<'a>(cluster: &'a ClusterStatus, filers: &'a [GroupMember]) -> Vec<Machine<'a>> {
    group(&cluster.masters, filers, &cluster.nodes)
}

pub(super) fn group<'a>(
    masters: &'a [GroupMember],
    filers: &'a [GroupMember],
    servers: &'a [NodeStatus],
) -> Vec<Machine<'a>> {
    let host = |address: &'a str| address.rsplit_once(':').map(|(host, _)| host);
    let mut hosts: BTreeMap<Option<&str>, Machine<'a>> = BTreeMap::new();
    for master in masters {
        hosts.entry(host(&master.address)).or_default().masters.push(master);
    }
    for filer in filers {
        hosts.entry(host(&filer.address)).or_default().filers.push(filer);
    }
    for server in servers {
        hosts.entry(host(&server.address)).or_default().servers.push(server);
    }
    let named = hosts.into_iter().filter_map(|(host, all)| Some(Machine { name: host?.to_owned(), ..all }));
    named.flat_map(Machine::split).filter(|machine| !machine.servers.is_empty()).collect()
}

/// The entry in `--peers` of the server's machine, if that has a voting master or filer.
pub(crate) fn voting_machine(machines: &[Machine<'_>], server: &NodeStatus) -> Option<String> {
    let mut voters = machines.iter().filter(|machine| machine.has_voter());
    let own = voters.find(|machine| machine.servers.iter().any(|other| other.node == server.node))?;
    own.entry.as_ref().map(ToString::to_string)
}

pub(crate) fn is_reporting(server: &NodeStatus) -> bool {
    server.last_heard_ms_ago.is_some_and(|ms| u128::from(ms) < HEARTBEAT_DISCONNECT_GRACE.as_millis())
}

impl<'a> Machine<'a> {
    pub(super) fn members(&self) -> impl Iterator<Item = &'a GroupMember> {
        self.masters.iter().chain(&self.filers).copied()
    }

    pub(super) fn has_voter(&self) -> bool {
        self.members().any(|member| member.voter)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &'a str> {
        let servers = self.servers.iter().copied().map(|server| server.address.as_str());
        self.members().map(|member| member.address.as_str()).chain(servers)
    }

    /// Divides a host into the machines of `--peers` that it has. A host without any stays whole.
    fn split(self) -> Vec<Self> {
        let entries: Vec<MachineAddress> =
            self.masters.iter().filter_map(|master| master.address.parse().ok()).collect();
        let peers: Vec<Self> = entries.iter().filter_map(|entry| self.peer(entry, &entries)).collect();
        if peers.is_empty() { vec![self] } else { peers }
    }

    /// The part of a host that has the ports of `entry`.
    fn peer(&self, entry: &MachineAddress, entries: &[MachineAddress]) -> Option<Self> {
        let member_at = |members: &[&'a GroupMember], offset| {
            members.iter().copied().find(|member| member.address == entry.of(offset))
        };
        let addresses: Vec<&str> = self.servers.iter().map(|server| server.address.as_str()).collect();
        let own = entry.own_servers(entries, &addresses);
        let is_whole_host = entries.len() == 1 && own.len() == addresses.len();
        let servers = self.servers.iter().copied().filter(|server| own.contains(&server.address.as_str()));
        Some(Self {
            name: if is_whole_host { self.name.clone() } else { entry.to_string() },
            entry: Some(entry.clone()),
            masters: vec![member_at(&self.masters, PortOffset::Master)?],
            filers: vec![member_at(&self.filers, PortOffset::Filer)?],
            servers: servers.collect(),
        })
    }
}
