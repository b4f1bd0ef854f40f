//! The fault schedule, derived from the seed. The fault model is in the crate documentation. A "disk write"
//! here is any operation that modifies the disk, including a sync or a rename.

mod links;
mod profile;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_simulated_disk::CrashKind;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use super::machine::Machine;
use super::shards::shard_files;
use super::{MASTERS, Stage, World};
use crate::disk::DEFAULT_LATENCY;
use links::{LinkFault, Links};
use profile::FaultProfile;

/// A machine's index: masters first, then volume servers, then writers.
type MachineIndex = usize;

const FIRST_SERVER: MachineIndex = MASTERS;

/// A process that is asked to stop is killed after this time.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for a graceful shutdown while there are no faults.
const FINAL_STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay between the end of all faults and the graceful shutdown of one process.
const FINAL_STOP_DELAY: Duration = Duration::from_secs(3);
/// A process that is scheduled to crash during a disk write, but makes none, is killed after this time.
const CRASH_TIMEOUT: Duration = Duration::from_secs(4);

/// A scheduled crash.
#[derive(Clone, Copy)]
struct ScheduledCrash {
    kind: CrashKind,
    /// The latest time of the crash.
    deadline: Duration,
    /// Downtime before the restart.
    downtime: Duration,
    /// Whether the other crashable machines lose power at the same time.
    crashes_all: bool,
}

/// Counts of the injected faults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Processes that were killed or lost power.
    pub kills: usize,
    /// The subset of `kills` that happened during a disk write.
    pub kills_during_write: usize,
    /// Link faults, and machines partitioned from the masters.
    pub network_faults: usize,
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
    profile: FaultProfile,
    next_fault_at: Duration,
    links: Links,
    crashes: BTreeMap<MachineIndex, ScheduledCrash>,
    /// Machines that are down, and when each restarts.
    down: BTreeMap<MachineIndex, Duration>,
    /// Processes that were asked to shut down gracefully, and when each will be killed.
    stopping: BTreeMap<MachineIndex, Duration>,
    /// Machines with a slow or full disk, and when each recovers.
    bad_disks: BTreeMap<MachineIndex, Duration>,
    /// When to request the graceful shutdown in the fault-free phase.
    final_stop: Option<Duration>,
    /// Whether the final cluster-wide power loss has happened.
    had_power_loss: bool,
    pub counts: Counts,
}

fn machine(world: &World, index: MachineIndex) -> &Machine {
    world.machines().nth(index).unwrap()
}

impl Faults {
    pub fn new(seed: u64, world: &World) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0xfau64 << 40);
        let profile = FaultProfile::new(&mut rng, world);
        Self {
            rng,
            profile,
            // Leave time for the cluster to bootstrap.
            next_fault_at: Duration::from_secs(4),
            links: Links::default(),
            crashes: BTreeMap::new(),
            down: BTreeMap::new(),
            stopping: BTreeMap::new(),
            bad_disks: BTreeMap::new(),
            final_stop: None,
            had_power_loss: false,
            counts: Counts::default(),
        }
    }

    fn random_ms(&mut self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.rng.random_range(range))
    }

    /// Starts and ends the faults that are due at `now`, during the fault phase.
    pub fn step(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        self.end_expired(sim, world, now);
        if self.profile.wipe_at.take_if(|at| *at <= now).is_some() {
            match world.layout.scheme {
                Some(_) if !self.profile.wipes => self.wipe_shards(sim, world, now),
                _ => self.wipe_one(sim, world, now),
            }
        }
        if now < self.next_fault_at {
            return;
        }
        if self.profile.partitions_only {
            return self.partition_server(sim, world, now);
        }
        self.next_fault_at = now + self.random_ms(100..self.profile.pause_ms);
        let is_kill = self.rng.random_range(0..100) < self.profile.kills_percent;
        match self.rng.random_range(0..100) {
            0..3 => self.kill_all(world, now),
            3..80 if is_kill => self.kill_one(world, now),
            3..25 => self.partition_one(sim, world, now),
            25..80 => self.inject_link_fault(sim, world, now),
            80..83 => {
                let until = now + self.random_ms(20..3_000);
                let index = self.rng.random_range(world.stateful_count()..world.machines().count());
                self.kill(sim, world, index, CrashKind::Killed, until);
            }
            83..87 => self.stop_one(world, now),
            87..91 => {
                let index = self.rng.random_range(0..world.machines().count());
                let skew_hours = self.rng.random_range(-1..=1);
                let name = &machine(world, index).name;
                world.trace.record(format_args!("the clock of {name} is off by {skew_hours} h"));
                // Any two clocks must differ by less than two hours.
                machine(world, index).clock.set_skew_ms(skew_hours * 3_500_000);
            }
            91..94 if self.profile.fills_disks => self.fill_disk(world, now),
            94..97 if self.profile.wipes => self.wipe_one(sim, world, now),
            _ => {
                let index = self.rng.random_range(0..world.stateful_count());
                let (latency, until) = (self.random_ms(20..800), now + self.random_ms(1_000..8_000));
                let name = &machine(world, index).name;
                world.trace.record(format_args!("the disk of {name} takes {latency:?}"));
                machine(world, index).disk.set_latency(latency);
                self.bad_disks.insert(index, until);
            }
        }
    }

    /// Ends all faults and restarts the processes that are down.
    pub fn heal(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let scheduled: Vec<MachineIndex> = self.crashes.keys().copied().collect();
        scheduled.into_iter().for_each(|index| self.execute_crash(sim, world, index, now));
        self.end_expired(sim, world, Duration::MAX);
        (0..world.machines().count()).for_each(|index| machine(world, index).clock.set_skew_ms(0));
        self.final_stop = Some(now + FINAL_STOP_DELAY);
    }

    /// Runs the events that are due after the fault phase: one process shuts down gracefully, which must
    /// succeed, and in `Stage::PowerLoss` all machines lose power at once.
    pub fn step_after_faults(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        if let Some((index, _)) = self.stopping.iter().find(|(_, until)| **until <= now) {
            let name = &machine(world, *index).name;
            world.history.violation(format_args!("{name} has not stopped within {FINAL_STOP_TIMEOUT:?}"));
        }
        self.counts.stopped += self.stopping.keys().filter(|index| has_stopped(world, **index)).count();
        self.end_expired(sim, world, now);
        if self.final_stop.is_some_and(|at| at <= now) {
            let index = self.rng.random_range(0..world.stateful_count());
            // A process that is still starting would miss the request.
            if machine(world, index).is_serving() {
                self.final_stop = None;
                self.request_stop(world, index, now + FINAL_STOP_TIMEOUT);
            }
        }
        let is_busy = self.final_stop.is_some() || !self.stopping.is_empty() || !self.down.is_empty();
        if world.stage() != Stage::PowerLoss || is_busy {
            return;
        }
        if std::mem::replace(&mut self.had_power_loss, true) {
            return world.enter(Stage::Restarted);
        }
        for index in 0..world.stateful_count() {
            let until = now + self.random_ms(20..1_000);
            self.kill(sim, world, index, CrashKind::PowerLost, until);
        }
    }

    /// Removes the processes that crashed in this step or whose crash is overdue.
    pub fn reap_crashed(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let is_due = |index: &MachineIndex, scheduled_crash: &ScheduledCrash| {
            machine(world, *index).disk.has_crashed() || scheduled_crash.deadline <= now
        };
        let due: Vec<MachineIndex> = self
            .crashes
            .iter()
            .filter(|(index, scheduled_crash)| is_due(index, scheduled_crash))
            .map(|(index, _)| *index)
            .collect();
        due.into_iter().for_each(|index| self.execute_crash(sim, world, index, now));
    }

    fn execute_crash(&mut self, sim: &mut Sim<'_>, world: &World, index: MachineIndex, now: Duration) {
        let Some(scheduled_crash) = self.crashes.remove(&index) else { return };
        if machine(world, index).disk.has_crashed() && !self.down.contains_key(&index) {
            world.trace.record(format_args!("{} crashes during a disk write", machine(world, index).name));
            self.counts.kills_during_write += 1;
        }
        self.kill(sim, world, index, scheduled_crash.kind, now + scheduled_crash.downtime);
        if scheduled_crash.crashes_all {
            for other in self.profile.crashable.clone() {
                let until = now + self.random_ms(20..3_000);
                self.kill(sim, world, other, CrashKind::PowerLost, until);
            }
        }
    }

    fn request_stop(&mut self, world: &World, index: MachineIndex, until: Duration) {
        world.trace.record(format_args!("{} is asked to stop", machine(world, index).name));
        machine(world, index).request_stop();
        self.stopping.insert(index, until);
    }

    fn stop_one(&mut self, world: &World, now: Duration) {
        let index = self.rng.random_range(self.profile.crashable.clone());
        if !self.down.contains_key(&index) && !self.stopping.contains_key(&index) {
            self.request_stop(world, index, now + STOP_TIMEOUT);
        }
    }

    fn end_expired(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let is_over = |index: &MachineIndex, until: &Duration| *until <= now || has_stopped(world, *index);
        let ended: Vec<_> =
            self.stopping.iter().filter(|(index, until)| is_over(index, until)).map(|(p, _)| *p).collect();
        for index in ended {
            self.stopping.remove(&index);
            // A graceful shutdown syncs everything, so a power loss afterwards must be harmless.
            let until = now.saturating_add(self.random_ms(20..2_000));
            self.kill(sim, world, index, CrashKind::PowerLost, until);
        }
        let restarting: Vec<_> =
            self.down.iter().filter(|(_, until)| **until <= now).map(|(index, _)| *index).collect();
        for index in restarting {
            self.down.remove(&index);
            self.start(sim, world, index, now);
        }
        self.links.heal_expired(sim, world, now);
        let recovered: Vec<_> =
            self.bad_disks.iter().filter(|(_, until)| **until <= now).map(|(p, _)| *p).collect();
        for index in recovered {
            self.bad_disks.remove(&index);
            machine(world, index).disk.set_latency(DEFAULT_LATENCY);
            machine(world, index).disk.set_full(false);
        }
    }

    fn start(&mut self, sim: &mut Sim<'_>, world: &World, index: MachineIndex, now: Duration) {
        let machine = machine(world, index);
        world.trace.record(format_args!("{} starts", machine.name));
        // With a full disk, a volume that needs recovery would stay unusable until the next restart.
        machine.disk.set_full(false);
        machine.disk.clear_crashed();
        sim.bounce(machine.name.as_str());
        self.links.end_silence(sim, world, index);
        // Some processes crash again during or soon after recovery.
        if world.stage() == Stage::Faults && now < Duration::MAX && self.rng.random_bool(0.2) {
            self.schedule_crash(world, index, now, false);
        }
    }

    /// Schedules a crash during one of the process's next disk writes.
    fn schedule_crash(&mut self, world: &World, index: MachineIndex, now: Duration, crashes_all: bool) {
        let is_short = self.rng.random_bool(0.5);
        let downtime = if is_short { self.random_ms(20..500) } else { self.random_ms(500..14_000) };
        let kind =
            if crashes_all || self.rng.random_bool(0.6) { CrashKind::PowerLost } else { CrashKind::Killed };
        // Masters rarely write to their disks.
        let writes_before_crash = self.rng.random_range(1..if index < FIRST_SERVER { 6 } else { 30 });
        if index < world.stateful_count()
            && !self.down.contains_key(&index)
            && !self.crashes.contains_key(&index)
        {
            // The process uses its disk from its first step.
            self.crashes
                .insert(index, ScheduledCrash { kind, deadline: now + CRASH_TIMEOUT, downtime, crashes_all });
            machine(world, index).disk.schedule_crash(Some((writes_before_crash, kind)));
        }
    }

    fn kill(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        index: MachineIndex,
        kind: CrashKind,
        until: Duration,
    ) {
        self.crashes.remove(&index);
        if self.down.contains_key(&index) {
            return;
        }
        self.stopping.remove(&index);
        let machine = machine(world, index);
        world.trace.record(format_args!("{}: {kind:?}", machine.name));
        machine.forget_process();
        // Stop the disk first, so that writes made by destructors are not kept.
        machine.disk.crash(kind);
        match kind {
            CrashKind::PowerLost => self.links.crash_silently(sim, world, index),
            CrashKind::Killed => sim.crash(machine.name.as_str()),
        }
        self.down.insert(index, until);
        self.counts.kills += 1;
    }

    fn kill_one(&mut self, world: &World, now: Duration) {
        let index = self.rng.random_range(self.profile.crashable.clone());
        self.schedule_crash(world, index, now, false);
    }

    fn kill_all(&mut self, world: &World, now: Duration) {
        let index = self.rng.random_range(self.profile.crashable.clone());
        self.schedule_crash(world, index, now, true);
    }

    /// Wipes the server with the most shards, once it has several. A random one would rarely cause a rebuild.
    fn wipe_shards(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let serving =
            (FIRST_SERVER..world.stateful_count()).filter(|index| machine(world, *index).is_serving());
        match serving.map(|index| (shard_files(machine(world, index)).len(), index)).max() {
            Some((2.., index)) => self.wipe(sim, world, index, now),
            _ => self.profile.wipe_at = Some(now + Duration::from_secs(1)),
        }
    }

    fn wipe_one(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let index = self.rng.random_range(FIRST_SERVER..world.stateful_count());
        self.wipe(sim, world, index, now);
    }

    /// Replaces a server's disk with an empty one, at most once per run.
    fn wipe(&mut self, sim: &mut Sim<'_>, world: &World, index: MachineIndex, now: Duration) {
        let node = machine(world, index).server.lock().as_ref().map(|server| server.node());
        if let Some(node) = node.filter(|_| world.wiped.lock().is_none()) {
            let until = now + self.random_ms(20..8_000);
            self.kill(sim, world, index, CrashKind::PowerLost, until);
            world.trace.record(format_args!("{} has lost its disk", machine(world, index).name));
            machine(world, index).disk.wipe();
            *world.wiped.lock() = Some(node);
            self.counts.wiped += 1;
        }
    }

    fn fill_disk(&mut self, world: &World, now: Duration) {
        let index = self.rng.random_range(FIRST_SERVER..world.stateful_count());
        let until = now + self.random_ms(1_000..15_000);
        // A new server cannot start on a full disk.
        let has_joined = !world.layout.is_automatic || machine(world, index).is_serving();
        if !self.down.contains_key(&index) && has_joined {
            world.trace.record(format_args!("the disk of {} is full", machine(world, index).name));
            machine(world, index).disk.set_full(true);
            self.bad_disks.insert(index, until);
            self.counts.full += 1;
        }
    }

    fn inject_link_fault(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let all = world.machines().count();
        let (from, to) = (self.rng.random_range(0..all), self.rng.random_range(0..all));
        let slow = LinkFault::Slow(self.random_ms(50..900));
        let fault = [LinkFault::Cut, LinkFault::OneWay, LinkFault::Held, slow][self.rng.random_range(0..4)];
        let until = now
            + if fault == LinkFault::Held { self.random_ms(200..6_000) } else { self.random_ms(500..20_000) };
        self.counts.network_faults += usize::from(self.links.inject(sim, world, from, to, fault, until));
    }

    /// Partitions one machine from the masters, in one or both directions.
    fn partition_one(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let index = self.rng.random_range(0..world.machines().count());
        let until = now + self.random_ms(1_000..25_000);
        let fault = if self.rng.random_bool(0.6) { LinkFault::Cut } else { LinkFault::OneWay };
        let is_outbound = self.rng.random_bool(0.5);
        self.partition_from_masters(sim, world, index, is_outbound, fault, until);
    }

    fn partition_from_masters(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        index: MachineIndex,
        is_outbound: bool,
        fault: LinkFault,
        until: Duration,
    ) {
        self.counts.network_faults += 1;
        for other in (0..MASTERS).filter(|other| *other != index) {
            let link = if is_outbound { (index, other) } else { (other, index) };
            self.links.replace(sim, world, link, fault, until);
        }
    }

    /// Partitions a server from the masters for longer than their heartbeat timeout, and half of the time a
    /// writer too. Nothing else fails, so the server keeps serving writers until another replica rejects its
    /// appends.
    fn partition_server(&mut self, sim: &mut Sim<'_>, world: &World, now: Duration) {
        let server = self.rng.random_range(FIRST_SERVER..world.stateful_count());
        let until = now + self.random_ms(12_000..25_000);
        let fault = if self.rng.random_bool(0.6) { LinkFault::Cut } else { LinkFault::OneWay };
        self.partition_from_masters(sim, world, server, true, fault, until);
        if self.rng.random_bool(0.5) {
            let writer = self.rng.random_range(world.stateful_count()..world.machines().count());
            self.partition_from_masters(sim, world, writer, true, LinkFault::Cut, until);
        }
        self.next_fault_at = until + self.random_ms(500..4_000);
    }
}

fn has_stopped(world: &World, index: MachineIndex) -> bool {
    machine(world, index).has_stopped.load(Ordering::Relaxed)
}
