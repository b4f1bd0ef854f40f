//! Long seeded workloads with every kind of disk fault.

use steps::STEPS;

use super::*;

/// The number of steps per seed.
const LENGTH: u32 = 60;

/// The fingerprint of a run: digests of all disk calls and of the final disk contents.
pub(super) type Trace = (u64, u64);

fn odds(trust: Trust) -> Odds {
    let (io, full) = if trust == Trust::CrashesAlone { (0, 0) } else { (400, 400) };
    let (misread, rot) = if trust == Trust::MediumBad { (300, 600) } else { (0, 0) };
    Odds { io, full, misread, rot, uncached: 6 }
}

/// Runs one seed. A third of the seeds have only kills and power failures, a third add failing calls, and the
/// rest add corruption too.
pub(super) fn run(seed: u64) -> Verdict<Trace> {
    let trust = [Trust::CrashesAlone, Trust::CallsFail, Trust::MediumBad][seed as usize % 3];
    // Use a separate seed from the disk's, so that the workload does not depend on the disk's random choices.
    let mut choices = Choices::seeded(!seed);
    let mut machine = Machine::new(Choices::seeded(seed), trust);
    let mut number = 0;
    machine.start()?;
    while number < LENGTH && machine.process.is_some() {
        number += 1;
        one_step(&mut machine, &mut choices)
            .map_err(|wrong| format!("seed {seed}, step {number}: {wrong}"))?;
    }
    let is_checkpoint = |path: &Path| path.to_string_lossy().contains(".checkpoint");
    let trace = (machine.disk.trace(), machine.disk.image().digest(|path| !is_checkpoint(path)));
    if machine.process.is_some() {
        machine.judge().map_err(|wrong| format!("seed {seed}, at the end: {wrong}"))?;
    }
    Ok(trace)
}

fn one_step(machine: &mut Machine, choices: &mut Choices) -> Verdict {
    machine.disk.set_odds(odds(machine.trust));
    let dies_in = if choices.once_in(8) { Some((1 + choices.of(12), Death::Killed)) } else { None };
    machine.disk.die_in(dies_in);
    let id = if choices.flip() { SMALL } else { LARGE };
    machine.create(id)?;
    // Make half of the steps appends, so that there is data to lose.
    let other = STEPS[choices.of(STEPS.len() as u32) as usize];
    machine.step(if choices.flip() { Step::AppendMany } else { other }, id)?;
    machine.disk.set_odds(Odds::default());
    machine.disk.die_in(None);
    if machine.disk.has_died() || machine.process.is_none() || choices.once_in(10) {
        if choices.flip() {
            machine.lose_power();
        }
        let started = machine.start();
        // On a corrupt disk, startup may fail with an error, which ends this run.
        let may_refuse = machine.trust == Trust::MediumBad && machine.process.is_none();
        return if may_refuse { Ok(()) } else { started };
    }
    Ok(())
}

#[test]
fn whatever_the_disk_does_nothing_acknowledged_is_lost_and_nothing_wrong_is_served() {
    let first = told("HAY_FIRST_SEED").unwrap_or(0);
    let mut before = None;
    for seed in first..first + told("HAY_SEEDS").unwrap_or(hay_simulated_disk::seed_count(1000)) {
        let trace = run(seed).unwrap();
        assert_eq!(trace, run(seed).unwrap(), "seed {seed} gives another history the second time");
        assert_ne!(before.replace(trace), Some(trace), "seed {seed} gives the history of the one before");
    }
}

#[test]
fn one_seed_is_run_again() {
    let seed = told("HAY_SEED").unwrap_or(1);
    log_if_told();
    println!("seed {seed}: {:x?}", run(seed).unwrap());
}
