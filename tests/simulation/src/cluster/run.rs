//! Runs one simulated cluster from a seed, on its own thread.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use hay_simulated_disk::FalseSync;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use turmoil::{Builder, Sim};

use super::faults::{Counts, Faults};
use super::history::History;
use super::redundancy::Watcher;
use super::sabotage::Sabotage;
use super::{Stage, World, checker, processes, writers};
use crate::clock::EPOCH_MS;
use crate::trace::Digest;
use crate::{disk, entropy, net};

/// The simulation's time step, and thus the minimum message latency.
const TICK: Duration = Duration::from_millis(10);
/// Duration of the fault phase.
const FAULT_PHASE: Duration = Duration::from_secs(40);
/// Time limit for the checker, counted from the end of the fault phase.
const CHECKER_TIMEOUT: Duration = Duration::from_secs(800);

thread_local! {
    /// Whether a task panicked on this thread. tokio would otherwise hide it.
    static PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// A digest of all events and of the final contents of all disks.
    pub digest: Digest,
    pub events: u64,
    pub acknowledged: usize,
    pub reads: usize,
    pub sealed: usize,
    pub repairs: usize,
    pub fenced: usize,
    pub compared: usize,
    pub leader_terms: usize,
    pub counts: Counts,
    /// See [`Watcher::counts`].
    pub jobs: BTreeMap<&'static str, usize>,
    pub simulated: Duration,
    /// The invariant violations found.
    pub violations: Vec<String>,
}

/// Runs `seed` on a new thread, so that all thread-local state derives from the seed. Two runs are identical
/// only in separate processes, because libraries keep counters in statics.
pub fn run(seed: u64, sabotage: Option<Sabotage>) -> Outcome {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANICKED.set(true);
        before(info);
    }));
    let run = move || {
        entropy::seed(seed);
        simulate(seed, sabotage)
    };
    let thread = std::thread::Builder::new().name(format!("seed-{seed}")).spawn(run).unwrap();
    thread.join().unwrap()
}

fn simulate(seed: u64, sabotage: Option<Sabotage>) -> Outcome {
    let _log = std::env::var("HAY_LOG").ok().map(|filter| {
        let filter: Targets = filter.parse().expect("HAY_LOG, as in hay_master=debug,info");
        let lines = tracing_subscriber::fmt::layer().with_ansi(false).without_time();
        let log = tracing_subscriber::registry().with(filter).with(lines.with_writer(std::io::stderr));
        tracing::subscriber::set_default(log)
    });
    let world = World::new(seed, sabotage);
    net::set_trace(Some(world.trace.clone()));
    let mut sim = build(&world);
    let mut faults = Faults::new(seed, &world);
    let mut watcher = Watcher::default();
    while world.stage() != Stage::Done {
        let now = sim.elapsed();
        world.time.set(now);
        entropy::tick(now);
        match world.stage() {
            Stage::Faults if now < FAULT_PHASE => faults.step(&mut sim, &world, now),
            Stage::Faults => {
                faults.heal(&mut sim, &world, now);
                world.enter(Stage::Healed);
            }
            _ => faults.step_after_faults(&mut sim, &world, now),
        }
        if let Err(error) = sim.step() {
            world.history.violation(format_args!("a process ended: {error:?}"));
            break;
        }
        faults.reap_crashed(&mut sim, &world, now);
        record_leaders(&world);
        watcher.step(&world, now);
        if PANICKED.get() {
            break;
        }
        if now > FAULT_PHASE + CHECKER_TIMEOUT {
            world.history.violation(format_args!("the checker did not finish"));
            break;
        }
    }
    let simulated = sim.elapsed();
    world.machines().for_each(|machine| machine.forget_process());
    drop(sim);
    if PANICKED.get() {
        world.history.violation(format_args!("a task panicked"));
    }
    net::set_trace(None);
    let (mut digest, events) = world.trace.digest();
    world.machines().for_each(|machine| disk::add_to_digest(&machine.disk, &mut digest));
    let History { reads, sealed, repairs, fenced, compared, .. } = &world.history;
    Outcome {
        digest,
        events,
        acknowledged: world.history.acknowledged().len(),
        reads: reads.load(Ordering::Relaxed),
        sealed: sealed.load(Ordering::Relaxed),
        repairs: repairs.load(Ordering::Relaxed),
        fenced: fenced.load(Ordering::Relaxed),
        compared: compared.load(Ordering::Relaxed),
        leader_terms: world.history.leader_terms(),
        counts: faults.counts,
        jobs: watcher.counts,
        simulated,
        violations: world.history.violations(),
    }
}

fn build(world: &Arc<World>) -> Sim<'static> {
    let mut sim = Builder::new()
        .epoch(UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
        .rng_seed(world.seed)
        .tick_duration(TICK)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(15))
        .simulation_duration(Duration::MAX)
        .tcp_capacity(1024)
        .enable_random_order()
        .build();
    match world.sabotage {
        Some(Sabotage::LyingServers) => {
            world.servers.iter().for_each(|server| server.disk.fake_syncs(FalseSync::Large))
        }
        Some(Sabotage::LyingMasters) => {
            world.masters.iter().for_each(|master| master.disk.fake_syncs(FalseSync::Large))
        }
        Some(Sabotage::IgnoreFence | Sabotage::EarlyAck | Sabotage::ShortListing) | None => {}
    }
    for (n, machine) in world.masters.iter().enumerate() {
        let world = world.clone();
        sim.host(machine.name.as_str(), move || processes::master(world.clone(), n));
    }
    for (n, machine) in world.servers.iter().enumerate() {
        let world = world.clone();
        sim.host(machine.name.as_str(), move || processes::volume_server(world.clone(), n));
    }
    for (n, machine) in world.writers.iter().enumerate() {
        let world = world.clone();
        sim.host(machine.name.as_str(), move || writers::writer(world.clone(), n));
    }
    let checker_world = world.clone();
    sim.host(world.checker.name.as_str(), move || checker::run_checks(checker_world.clone()));
    for machine in world.machines() {
        net::mute_after_crash(sim.lookup(machine.name.as_str()), machine.disk.clone());
    }
    sim
}

/// Checks that each term has at most one leader.
fn record_leaders(world: &World) {
    for machine in &world.masters {
        let term = machine.master.lock().as_ref().and_then(|master| *master.group().leading().borrow());
        if let Some(term) = term {
            world.history.record_leader(term, &machine.name);
        }
    }
}
