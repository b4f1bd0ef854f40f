//! Network faults: failures of links between machines, and machines that go silent after a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use turmoil::Sim;

use super::Place;
use crate::cluster::World;

/// A link fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bad {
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
const USUAL: Duration = Duration::from_millis(5);

/// The links that are currently faulty.
#[derive(Default)]
pub struct Links {
    /// Each link's fault and its end time. A pair of machines never appears in both orders.
    bad: BTreeMap<(Place, Place), (Bad, Duration)>,
    /// Machines without power, each with the peers to which its links are held, so that they see no
    /// connection reset.
    silent: BTreeMap<Place, BTreeSet<String>>,
}

fn name(world: &World, place: Place) -> &str {
    &super::machine(world, place).name
}

impl Links {
    fn between(&self, a: Place, b: Place) -> Option<(Place, Place)> {
        [(a, b), (b, a)].into_iter().find(|link| self.bad.contains_key(link))
    }

    /// Injects a fault on a link. Does nothing and returns false if the link is already faulty, or if a
    /// machine on it is silent and the fault is `OneWay` or `Held`.
    pub fn harm(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        (from, to): (Place, Place),
        bad: Bad,
        until: Duration,
    ) -> bool {
        let is_silent = [from, to].iter().any(|place| self.silent.contains_key(place));
        let is_possible = !is_silent || matches!(bad, Bad::Cut | Bad::Slow(_));
        if from == to || self.between(from, to).is_some() || !is_possible {
            return false;
        }
        let (a, b) = (name(world, from), name(world, to));
        world.trace.note(format_args!("{a} and {b}: {bad:?}"));
        match bad {
            Bad::Cut => sim.partition(a, b),
            Bad::OneWay => sim.partition_oneway(a, b),
            Bad::Held => sim.hold(a, b),
            Bad::Slow(latency) => sim.set_link_latency(a, b, latency),
        }
        self.bad.insert((from, to), (bad, until));
        true
    }

    /// Like `harm`, but replaces any existing fault on the link.
    pub fn harm_anyhow(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        link: (Place, Place),
        bad: Bad,
        until: Duration,
    ) {
        if let Some(before) = self.between(link.0, link.1) {
            self.mend(sim, world, before);
        }
        self.harm(sim, world, link, bad, until);
    }

    pub fn mend_those_until(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let over: Vec<_> =
            self.bad.iter().filter(|(_, (_, until))| *until <= now).map(|(link, _)| *link).collect();
        over.into_iter().for_each(|link| self.mend(sim, world, link));
    }

    fn mend(&mut self, sim: &mut Sim<'_>, world: &World, link: (Place, Place)) {
        let Some((bad, _)) = self.bad.remove(&link) else { return };
        let (a, b) = (name(world, link.0), name(world, link.1));
        world.trace.note(format_args!("{a} and {b}: no longer {bad:?}"));
        match bad {
            Bad::Cut => sim.repair(a, b),
            Bad::OneWay => sim.repair_oneway(a, b),
            Bad::Held => sim.release(a, b),
            Bad::Slow(_) => sim.set_link_latency(a, b, USUAL),
        }
    }

    /// Crashes a machine that lost power. Messages already sent are delivered, but peers are not notified
    /// that its connections closed.
    pub fn crash_silently(&mut self, sim: &mut Sim<'_>, world: &World, place: Place) {
        let own = name(world, place);
        let all = world.machines().map(|machine| machine.name.as_str()).chain([world.judge.name.as_str()]);
        let is_passable = |(other, _): &(usize, &str)| {
            self.between(place, *other)
                .is_none_or(|link| matches!(self.bad.get(&link), Some((Bad::Slow(_), _))))
        };
        let others = all.enumerate().filter(|(other, _)| *other != place).filter(is_passable);
        let others: BTreeSet<String> = others.map(|(_, name)| name.to_owned()).collect();
        let here = sim.lookup(own);
        let there: BTreeSet<_> = others.iter().map(|other| sim.lookup(other.as_str())).collect();
        let is_held =
            |(a, b): (IpAddr, IpAddr)| (a == here && there.contains(&b)) || (b == here && there.contains(&a));
        let mut sent = Vec::new();
        sim.links(|links| {
            let held = links.filter(|link| is_held(link.pair()));
            sent.extend(held.map(|link| (link.pair(), link.count())));
        });
        others.iter().for_each(|other| sim.hold(own, other.as_str()));
        sim.crash(own);
        let sent: BTreeMap<_, _> = sent.into_iter().collect();
        sim.links(|links| {
            for link in links.filter(|link| is_held(link.pair())) {
                let count = sent.get(&link.pair()).copied().unwrap_or(0);
                link.take(count).for_each(turmoil::SentRef::deliver);
            }
        });
        self.silent.insert(place, others);
    }

    /// Releases the links of a machine that has power again. Peers of its previous process now see their
    /// connections reset.
    pub fn speak_again(&mut self, sim: &mut Sim<'_>, world: &World, place: Place) {
        let own = name(world, place);
        for other in self.silent.remove(&place).unwrap_or_default() {
            let at = world.machines().position(|machine| machine.name == other);
            let others = at.and_then(|at| self.silent.get_mut(&at));
            // If the peer is silent too, it must release the link later. It may not be holding the link yet,
            // if it went silent while the link was faulty.
            let is_silent = others.map(|held| held.insert(own.to_owned())).is_some();
            let is_bad = at
                .and_then(|at| self.between(place, at))
                .is_some_and(|link| !matches!(self.bad.get(&link), Some((Bad::Slow(_), _))));
            if !is_silent && !is_bad {
                sim.release(own, other.as_str());
            }
        }
    }
}
