//! Long seeded workloads with every kind of disk fault.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use steps::STEPS;

use super::*;

/// The number of steps per seed.
const STEPS_PER_SEED: u32 = 60;

/// The fingerprint of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Trace {
    disk_calls: u64,
    disk_bytes: u64,
    /// A digest of the model, which has recorded the outcome of every request.
    outcomes: u64,
}

fn fault_rates(fault_level: FaultLevel) -> FaultRates {
    let (io, full) = if fault_level == FaultLevel::CrashesOnly { (0, 0) } else { (400, 400) };
    let (misread, rot) = if fault_level == FaultLevel::Corruption { (300, 600) } else { (0, 0) };
    FaultRates { io, full, misread, rot, page_cache_miss: 6 }
}

/// Runs one seed. A third of the seeds have only kills and power failures, a third add failing calls, and the
/// rest add corruption too.
pub(super) fn run(seed: u64) -> CheckResult<Trace> {
    let fault_level =
        [FaultLevel::CrashesOnly, FaultLevel::CallsFail, FaultLevel::Corruption][seed as usize % 3];
    // Use a separate seed from the disk's, so that the workload does not depend on the disk's random choices.
    let mut choices = Choices::seeded(!seed);
    let mut machine = Machine::new(Choices::seeded(seed), fault_level);
    let mut number = 0;
    machine.start()?;
    while number < STEPS_PER_SEED && machine.process.is_some() {
        number += 1;
        one_step(&mut machine, &mut choices)
            .map_err(|violation| format!("seed {seed}, step {number}: {violation}"))?;
    }
    let is_checkpoint = |path: &Path| path.to_string_lossy().contains(".checkpoint");
    let trace = Trace {
        disk_calls: machine.disk.trace(),
        disk_bytes: machine.disk.image().digest(|path| !is_checkpoint(path)),
        outcomes: BuildHasherDefault::<DefaultHasher>::default().hash_one(format!("{:?}", machine.expected)),
    };
    if machine.process.is_some() {
        machine.verify().map_err(|violation| format!("seed {seed}, at the end: {violation}"))?;
    }
    Ok(trace)
}

fn one_step(machine: &mut Machine, choices: &mut Choices) -> CheckResult {
    machine.disk.set_fault_rates(fault_rates(machine.fault_level));
    let scheduled_crash =
        if choices.one_in(8) { Some((1 + choices.below(12), CrashKind::Killed)) } else { None };
    machine.disk.schedule_crash(scheduled_crash);
    let id = if choices.flip() { SMALL } else { LARGE };
    machine.create(id)?;
    // Make half of the steps appends, so that there is data to lose.
    let other = STEPS[choices.below(STEPS.len() as u32) as usize];
    machine.step(if choices.flip() { Step::AppendMany } else { other }, id)?;
    machine.disk.set_fault_rates(FaultRates::default());
    machine.disk.schedule_crash(None);
    if machine.disk.has_crashed() || machine.process.is_none() || choices.one_in(10) {
        if choices.flip() {
            machine.lose_power();
        }
        let started = machine.start();
        // On a corrupt disk, startup may fail with an error, which ends this run.
        let may_refuse = machine.fault_level == FaultLevel::Corruption && machine.process.is_none();
        return if may_refuse { Ok(()) } else { started };
    }
    Ok(())
}

#[test]
fn seeded_faults_lose_nothing_and_serve_no_wrong_data() {
    let first = env_number("HAY_FIRST_SEED").unwrap_or(0);
    let mut before = None;
    for seed in first..first + env_number("HAY_SEEDS").unwrap_or(hay_simulated_disk::seed_count(1000)) {
        let checked = std::panic::catch_unwind(|| {
            let trace = run(seed).unwrap();
            assert_eq!(trace, run(seed).unwrap(), "seed {seed} is not deterministic");
            trace
        });
        let trace = checked.unwrap_or_else(|_| {
            panic!("repeat it with HAY_SEED={seed} cargo test -p hay-volume-server one_seed")
        });
        assert_ne!(
            before.replace(trace),
            Some(trace),
            "seed {seed} gives the same history as the previous seed"
        );
    }
}

#[test]
fn one_seed_is_deterministic() {
    let seed = env_number("HAY_SEED").unwrap_or(1);
    init_logging();
    let trace = run(seed).unwrap();
    println!("seed {seed}: {trace:x?}");
    assert_eq!(trace, run(seed).unwrap(), "seed {seed} is not deterministic");
}
