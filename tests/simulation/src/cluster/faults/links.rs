//! Network faults: failures of links between machines, and machines that go silent after a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use turmoil::Sim;

use super::MachineIndex;
use crate::cluster::World;

/// A link fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    /// Drops all messages.
    Cut,
    /// Drops messages from the first machine to the second.
    OneWay,
    /// Holds all messages until the fault ends.
    Held,
    /// Delays messages by this latency.
    Slow(Duration),
}

/// The latency restored to a healthy link. It approximates the default, since turmoil takes only a fixed
/// latency per link.
const DEFAULT_LATENCY: Duration = Duration::from_millis(5);

/// The links that are currently faulty.
#[derive(Default)]
pub struct Links {
    /// Each link's fault and its end time. A pair of machines never appears in both orders.
    faults: BTreeMap<(MachineIndex, MachineIndex), (LinkFault, Duration)>,
    /// Machines without power, each with the peers to which its links are held, so that they see no
    /// connection reset.
    silent: BTreeMap<MachineIndex, BTreeSet<String>>,
}

fn name(world: &World, index: MachineIndex) -> &str {
    &super::machine(world, index).name
}

impl Links {
    fn between(&self, a: MachineIndex, b: MachineIndex) -> Option<(MachineIndex, MachineIndex)> {
        [(a, b), (b, a)].into_iter().find(|link| self.faults.contains_key(link))
    }

    /// Injects a fault on a link. Does nothing and returns false if the link is already faulty, or if a
    /// machine on it is silent and the fault is `OneWay` or `Held`.
    pub fn inject(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        from: MachineIndex,
        to: MachineIndex,
        fault: LinkFault,
        until: Duration,
    ) -> bool {
        let is_silent = [from, to].iter().any(|index| self.silent.contains_key(index));
        let is_possible = !is_silent || matches!(fault, LinkFault::Cut | LinkFault::Slow(_));
        if from == to || self.between(from, to).is_some() || !is_possible {
            return false;
        }
        let (a, b) = (name(world, from), name(world, to));
        world.trace.record(format_args!("{a} and {b}: {fault:?}"));
        match fault {
            LinkFault::Cut => sim.partition(a, b),
            LinkFault::OneWay => sim.partition_oneway(a, b),
            LinkFault::Held => sim.hold(a, b),
            LinkFault::Slow(latency) => sim.set_link_latency(a, b, latency),
        }
        self.faults.insert((from, to), (fault, until));
        true
    }

    /// Like `inject`, but replaces any existing fault on the link.
    pub fn replace(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        link: (MachineIndex, MachineIndex),
        fault: LinkFault,
        until: Duration,
    ) {
        if let Some(before) = self.between(link.0, link.1) {
            self.heal(sim, world, before);
        }
        self.inject(sim, world, link.0, link.1, fault, until);
    }

    pub fn heal_expired(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let expired: Vec<_> =
            self.faults.iter().filter(|(_, (_, until))| *until <= now).map(|(link, _)| *link).collect();
        expired.into_iter().for_each(|link| self.heal(sim, world, link));
    }

    fn heal(&mut self, sim: &mut Sim<'_>, world: &World, link: (MachineIndex, MachineIndex)) {
        let Some((fault, _)) = self.faults.remove(&link) else { return };
        let (a, b) = (name(world, link.0), name(world, link.1));
        world.trace.record(format_args!("{a} and {b}: no longer {fault:?}"));
        match fault {
            LinkFault::Cut => sim.repair(a, b),
            LinkFault::OneWay => sim.repair_oneway(a, b),
            LinkFault::Held => sim.release(a, b),
            LinkFault::Slow(_) => sim.set_link_latency(a, b, DEFAULT_LATENCY),
        }
    }

    /// Crashes a machine that lost power. Messages already sent are delivered, but peers are not notified
    /// that its connections closed.
    pub fn crash_silently(&mut self, sim: &mut Sim<'_>, world: &World, index: MachineIndex) {
        let own_name = name(world, index);
        let all = world.machines().map(|machine| machine.name.as_str()).chain([world.checker.name.as_str()]);
        let delivers_messages = |(other, _): &(usize, &str)| {
            self.between(index, *other)
                .is_none_or(|link| matches!(self.faults.get(&link), Some((LinkFault::Slow(_), _))))
        };
        let others = all.enumerate().filter(|(other, _)| *other != index).filter(delivers_messages);
        let others: BTreeSet<String> = others.map(|(_, name)| name.to_owned()).collect();
        let own_ip = sim.lookup(own_name);
        let peer_ips: BTreeSet<_> = others.iter().map(|other| sim.lookup(other.as_str())).collect();
        let is_held = |(a, b): (IpAddr, IpAddr)| {
            (a == own_ip && peer_ips.contains(&b)) || (b == own_ip && peer_ips.contains(&a))
        };
        let mut sent = Vec::new();
        sim.links(|links| {
            let held = links.filter(|link| is_held(link.pair()));
            sent.extend(held.map(|link| (link.pair(), link.count())));
        });
        others.iter().for_each(|other| sim.hold(own_name, other.as_str()));
        sim.crash(own_name);
        let sent: BTreeMap<_, _> = sent.into_iter().collect();
        sim.links(|links| {
            for link in links.filter(|link| is_held(link.pair())) {
                let count = sent.get(&link.pair()).copied().unwrap_or(0);
                link.take(count).for_each(turmoil::SentRef::deliver);
            }
        });
        self.silent.insert(index, others);
    }

    /// Releases the links of a machine that has power again. Peers of its previous process now see their
    /// connections reset.
    pub fn end_silence(&mut self, sim: &mut Sim<'_>, world: &World, index: MachineIndex) {
        let own_name = name(world, index);
        for other in self.silent.remove(&index).unwrap_or_default() {
            let other_index = world.machines().position(|machine| machine.name == other);
            let links_held_by_other = other_index.and_then(|other_index| self.silent.get_mut(&other_index));
            // If the peer is silent too, it must release the link later. It may not be holding the link yet,
            // if it went silent while the link was faulty.
            let is_silent = links_held_by_other.map(|held| held.insert(own_name.to_owned())).is_some();
            let is_faulty = other_index
                .and_then(|other_index| self.between(index, other_index))
                .is_some_and(|link| !matches!(self.faults.get(&link), Some((LinkFault::Slow(_), _))));
            if !is_silent && !is_faulty {
                sim.release(own_name, other.as_str());
            }
        }
    }
}
