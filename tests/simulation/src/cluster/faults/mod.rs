//! The fault schedule, derived from the seed. The fault model is in the crate documentation.

mod links;
mod mood;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_simulated_disk::Death;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use super::machines::Machine;
use super::{MASTERS, Stage, World};
use crate::disk::USUAL;
use links::{Bad, Links};
use mood::Mood;

/// A machine's index: masters first, then volume servers, then writers.
type Place = usize;

const FIRST_SERVER: Place = MASTERS;

/// A process that is asked to stop is killed after this time.
const STOP_PATIENCE: Duration = Duration::from_secs(15);
/// Time limit for a graceful shutdown while there are no faults.
const CALM_STOP_PATIENCE: Duration = Duration::from_secs(30);
/// Delay between the end of all faults and the graceful shutdown of one process.
const CALM_STOP_AFTER: Duration = Duration::from_secs(3);
/// A process that is scheduled to crash during a disk change, but makes none, is killed after this time.
const DEATH_PATIENCE: Duration = Duration::from_secs(4);

/// A scheduled crash.
#[derive(Clone, Copy)]
struct Doom {
    death: Death,
    /// The latest time of the crash.
    by: Duration,
    /// Downtime before the restart.
    away: Duration,
    /// Whether the other crashable machines lose power at the same time.
    with_all: bool,
}

/// Counts of the injected faults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Processes that were killed or lost power.
    pub kills: usize,
    /// The subset of `kills` that happened during a disk change.
    pub torn: usize,
    /// Link faults, and machines partitioned from the masters.
    pub cuts: usize,
    /// Disks that were lost.
    pub wiped: usize,
    /// Disks that were temporarily full.
    pub full: usize,
    /// Graceful shutdowns while there were no faults.
    pub stopped: usize,
}

/// The active and scheduled faults.
pub struct Faults {
    rng: StdRng,
    mood: Mood,
    next: Duration,
    links: Links,
    dooms: BTreeMap<Place, Doom>,
    down: BTreeMap<Place, Duration>,
    /// Processes that were asked to shut down gracefully, and when each will be killed.
    ending: BTreeMap<Place, Duration>,
    bad_disks: BTreeMap<Place, Duration>,
    /// When to request the graceful shutdown in the fault-free phase.
    calm_stop: Option<Duration>,
    /// Whether the final cluster-wide power loss has happened.
    was_dark: bool,
    pub counts: Counts,
}

fn machine(world: &World, place: Place) -> &Machine {
    world.machines().nth(place).unwrap()
}

impl Faults {
    pub fn new(seed: u64, world: &World) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0xfau64 << 40);
        let mood = Mood::new(&mut rng, world);
        Self {
            rng,
            mood,
            // Leave time for the cluster to bootstrap.
            next: Duration::from_secs(4),
            links: Links::default(),
            dooms: BTreeMap::new(),
            down: BTreeMap::new(),
            ending: BTreeMap::new(),
            bad_disks: BTreeMap::new(),
            calm_stop: None,
            was_dark: false,
            counts: Counts::default(),
        }
    }

    fn ms(&mut self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.rng.random_range(range))
    }

    /// Starts and ends the faults that are due at `now`, during the fault phase.
    pub fn step(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        self.end_those_until(sim, world, now);
        if now < self.next {
            return;
        }
        if self.mood.is_only_cut_off {
            return self.cut_off_alone(sim, world, now);
        }
        self.next = now + self.ms(100..self.mood.pause_ms);
        let is_kill = self.rng.random_range(0..100) < self.mood.kills_percent;
        match self.rng.random_range(0..100) {
            0..3 => self.kill_all(world, now),
            3..80 if is_kill => self.kill_one(world, now),
            3..25 => self.cut_off(sim, world, now),
            25..80 => self.harm_a_link(sim, world, now),
            80..83 => {
                let until = now + self.ms(20..3_000);
                let place = self.rng.random_range(world.mortal()..world.machines().count());
                self.kill(sim, world, place, Death::Killed, until);
            }
            83..87 => self.end_one(world, now),
            87..91 => {
                let place = self.rng.random_range(0..world.machines().count());
                let off = self.rng.random_range(-1..=1);
                let name = &machine(world, place).name;
                world.trace.note(format_args!("the clock of {name} is off by {off} h"));
                // Any two clocks must differ by less than two hours.
                machine(world, place).clock.be_off_by_ms(off * 3_500_000);
            }
            91..94 if self.mood.fills_up => self.fill_up(world, now),
            94..97 if self.mood.wipes => self.wipe_one(sim, world, now),
            _ => {
                let place = self.rng.random_range(0..world.mortal());
                let (slowness, until) = (self.ms(20..800), now + self.ms(1_000..8_000));
                let name = &machine(world, place).name;
                world.trace.note(format_args!("the disk of {name} takes {slowness:?}"));
                machine(world, place).disk.slow_down(slowness);
                self.bad_disks.insert(place, until);
            }
        }
    }

    /// Ends all faults and restarts the processes that are down.
    pub fn heal(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let doomed: Vec<Place> = self.dooms.keys().copied().collect();
        doomed.into_iter().for_each(|place| self.carry_out(sim, world, place, now));
        self.end_those_until(sim, world, Duration::MAX);
        (0..world.machines().count()).for_each(|place| machine(world, place).clock.be_off_by_ms(0));
        self.calm_stop = Some(now + CALM_STOP_AFTER);
    }

    /// Runs the events that are due after the fault phase: one process shuts down gracefully, which must
    /// succeed, and in `Stage::Dark` all machines lose power at once.
    pub fn step_in_calm(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        if let Some((place, _)) = self.ending.iter().find(|(_, until)| **until <= now) {
            let name = &machine(world, *place).name;
            world.history.violation(format_args!("{name} has not stopped within {CALM_STOP_PATIENCE:?}"));
        }
        self.counts.stopped += self.ending.keys().filter(|place| has_stopped(world, **place)).count();
        self.end_those_until(sim, world, now);
        if self.calm_stop.is_some_and(|at| at <= now) {
            let place = self.rng.random_range(0..world.mortal());
            // A process that is still starting would miss the request.
            if machine(world, place).serves() {
                self.calm_stop = None;
                self.tell_to_stop(world, place, now + CALM_STOP_PATIENCE);
            }
        }
        let is_busy = self.calm_stop.is_some() || !self.ending.is_empty() || !self.down.is_empty();
        if world.stage() != Stage::Dark || is_busy {
            return;
        }
        if std::mem::replace(&mut self.was_dark, true) {
            return world.enter(Stage::Risen);
        }
        for place in 0..world.mortal() {
            let until = now + self.ms(20..1_000);
            self.kill(sim, world, place, Death::PowerLost, until);
        }
    }

    /// Removes the processes that crashed in this step or whose crash is overdue.
    pub fn bury(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let is_due = |place: &Place, doom: &Doom| machine(world, *place).disk.has_died() || doom.by <= now;
        let due: Vec<Place> =
            self.dooms.iter().filter(|(place, doom)| is_due(place, doom)).map(|(place, _)| *place).collect();
        due.into_iter().for_each(|place| self.carry_out(sim, world, place, now));
    }

    fn carry_out(&mut self, sim: &mut Sim<'_>, world: &World, place: Place, now: Duration) {
        let Some(doom) = self.dooms.remove(&place) else { return };
        if machine(world, place).disk.has_died() && !self.down.contains_key(&place) {
            world.trace.note(format_args!("{} dies in the middle of a change", machine(world, place).name));
            self.counts.torn += 1;
        }
        self.kill(sim, world, place, doom.death, now + doom.away);
        if doom.with_all {
            for other in self.mood.mortal.clone() {
                let until = now + self.ms(20..3_000);
                self.kill(sim, world, other, Death::PowerLost, until);
            }
        }
    }

    fn tell_to_stop(&mut self, world: &World, place: Place, until: Duration) {
        world.trace.note(format_args!("{} is told to stop", machine(world, place).name));
        machine(world, place).tell_to_stop();
        self.ending.insert(place, until);
    }

    fn end_one(&mut self, world: &World, now: Duration) {
        let place = self.rng.random_range(self.mood.mortal.clone());
        if !self.down.contains_key(&place) && !self.ending.contains_key(&place) {
            self.tell_to_stop(world, place, now + STOP_PATIENCE);
        }
    }

    fn end_those_until(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let is_over = |place: &Place, until: &Duration| *until <= now || has_stopped(world, *place);
        let ended: Vec<_> =
            self.ending.iter().filter(|(place, until)| is_over(place, until)).map(|(p, _)| *p).collect();
        for place in ended {
            self.ending.remove(&place);
            // A graceful shutdown syncs everything, so a power loss afterwards must be harmless.
            let until = now.saturating_add(self.ms(20..2_000));
            self.kill(sim, world, place, Death::PowerLost, until);
        }
        let up: Vec<_> =
            self.down.iter().filter(|(_, until)| **until <= now).map(|(place, _)| *place).collect();
        for place in up {
            self.down.remove(&place);
            self.start(sim, world, place, now);
        }
        self.links.mend_those_until(sim, world, now);
        let well: Vec<_> =
            self.bad_disks.iter().filter(|(_, until)| **until <= now).map(|(p, _)| *p).collect();
        for place in well {
            self.bad_disks.remove(&place);
            machine(world, place).disk.slow_down(USUAL);
            machine(world, place).disk.fill_up(false);
        }
    }

    fn start(&mut self, sim: &mut Sim<'_>, world: &World, place: Place, now: Duration) {
        let machine = machine(world, place);
        world.trace.note(format_args!("{} starts", machine.name));
        // With a full disk, a volume that needs recovery would stay unusable until the next restart.
        machine.disk.fill_up(false);
        machine.disk.plug_in();
        sim.bounce(machine.name.as_str());
        self.links.speak_again(sim, world, place);
        // Some processes crash again during or soon after recovery.
        if world.stage() == Stage::Faults && now < Duration::MAX && self.rng.random_bool(0.2) {
            self.doom(world, place, now, false);
        }
    }

    /// Schedules a crash during one of the process's next disk changes.
    fn doom(&mut self, world: &World, place: Place, now: Duration, with_all: bool) {
        let is_short = self.rng.random_bool(0.5);
        let away = if is_short { self.ms(20..500) } else { self.ms(500..14_000) };
        let death = if with_all || self.rng.random_bool(0.6) { Death::PowerLost } else { Death::Killed };
        // Masters rarely write to their disks.
        let changes = self.rng.random_range(1..if place < FIRST_SERVER { 6 } else { 30 });
        if place < world.mortal() && !self.down.contains_key(&place) && !self.dooms.contains_key(&place) {
            // The process uses its disk from its first step.
            self.dooms.insert(place, Doom { death, by: now + DEATH_PATIENCE, away, with_all });
            machine(world, place).disk.die_in(Some((changes, death)));
        }
    }

    fn kill(&mut self, sim: &mut Sim<'_>, world: &World, place: Place, death: Death, until: Duration) {
        self.dooms.remove(&place);
        if self.down.contains_key(&place) {
            return;
        }
        self.ending.remove(&place);
        let machine = machine(world, place);
        world.trace.note(format_args!("{}: {death:?}", machine.name));
        machine.forget();
        // Stop the disk first, so that writes made by destructors are not kept.
        machine.disk.end(death);
        match death {
            Death::PowerLost => self.links.crash_silently(sim, world, place),
            Death::Killed => sim.crash(machine.name.as_str()),
        }
        self.down.insert(place, until);
        self.counts.kills += 1;
    }

    fn kill_one(&mut self, world: &World, now: Duration) {
        let place = self.rng.random_range(self.mood.mortal.clone());
        self.doom(world, place, now, false);
    }

    fn kill_all(&mut self, world: &World, now: Duration) {
        let place = self.rng.random_range(self.mood.mortal.clone());
        self.doom(world, place, now, true);
    }

    /// Replaces one server's disk with an empty one, at most once per run.
    fn wipe_one(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let place = self.rng.random_range(FIRST_SERVER..world.mortal());
        let node = machine(world, place).server.lock().as_ref().map(|server| server.node());
        if let Some(node) = node.filter(|_| world.wiped.lock().is_none()) {
            let until = now + self.ms(20..8_000);
            self.kill(sim, world, place, Death::PowerLost, until);
            world.trace.note(format_args!("{} has lost its disk", machine(world, place).name));
            machine(world, place).disk.wipe();
            *world.wiped.lock() = Some(node);
            self.counts.wiped += 1;
        }
    }

    fn fill_up(&mut self, world: &World, now: Duration) {
        let place = self.rng.random_range(FIRST_SERVER..world.mortal());
        let until = now + self.ms(1_000..15_000);
        if !self.down.contains_key(&place) {
            world.trace.note(format_args!("the disk of {} is full", machine(world, place).name));
            machine(world, place).disk.fill_up(true);
            self.bad_disks.insert(place, until);
            self.counts.full += 1;
        }
    }

    fn harm_a_link(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let all = world.machines().count();
        let link = (self.rng.random_range(0..all), self.rng.random_range(0..all));
        let slow = Bad::Slow(self.ms(50..900));
        let bad = [Bad::Cut, Bad::OneWay, Bad::Held, slow][self.rng.random_range(0..4)];
        let until = now + if bad == Bad::Held { self.ms(200..6_000) } else { self.ms(500..20_000) };
        self.counts.cuts += usize::from(self.links.harm(sim, world, link, bad, until));
    }

    /// Partitions one machine from the masters, in one or both directions.
    fn cut_off(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let place = self.rng.random_range(0..world.machines().count());
        let until = now + self.ms(1_000..25_000);
        let bad = if self.rng.random_bool(0.6) { Bad::Cut } else { Bad::OneWay };
        let is_mute = self.rng.random_bool(0.5);
        self.cut_from_masters(sim, world, (place, is_mute), bad, until);
    }

    fn cut_from_masters(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        (place, is_mute): (Place, bool),
        bad: Bad,
        until: Duration,
    ) {
        self.counts.cuts += 1;
        for other in (0..MASTERS).filter(|other| *other != place) {
            let link = if is_mute { (place, other) } else { (other, place) };
            self.links.harm_anyhow(sim, world, link, bad, until);
        }
    }

    /// Partitions a server from the masters for longer than their heartbeat timeout, and half of the time a
    /// writer too. Nothing else fails, so the server keeps serving writers until another replica rejects its
    /// appends.
    fn cut_off_alone(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let server = self.rng.random_range(FIRST_SERVER..world.mortal());
        let until = now + self.ms(12_000..25_000);
        let bad = if self.rng.random_bool(0.6) { Bad::Cut } else { Bad::OneWay };
        self.cut_from_masters(sim, world, (server, true), bad, until);
        if self.rng.random_bool(0.5) {
            let writer = self.rng.random_range(world.mortal()..world.machines().count());
            self.cut_from_masters(sim, world, (writer, true), Bad::Cut, until);
        }
        self.next = until + self.ms(500..4_000);
    }
}

fn has_stopped(world: &World, place: Place) -> bool {
    machine(world, place).has_stopped.load(Ordering::Relaxed)
}
