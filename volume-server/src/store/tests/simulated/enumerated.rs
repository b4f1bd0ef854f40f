//! Enumerates short workloads, interrupts each at every point, and checks the disk states that could result.

use super::*;
use hay_simulated_disk::Failure;
use steps::STEPS;

/// The initial state of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InitialState {
    /// No volume exists.
    Nothing,
    /// A preallocated volume of the small size class, with needles.
    Small,
    /// A volume of the large size class, whose file grows with each append.
    Large,
    Sealed,
    /// A volume that is read-only after a failed sync.
    Failed,
    Filling,
    /// A read-only volume that is being rebuilt.
    Rebuilding,
    /// A volume that is being compacted, with deletes before and during the compaction.
    Compacting,
}

pub(super) const INITIAL_STATES: [InitialState; 8] = [
    InitialState::Nothing,
    InitialState::Small,
    InitialState::Large,
    InitialState::Sealed,
    InitialState::Failed,
    InitialState::Filling,
    InitialState::Rebuilding,
    InitialState::Compacting,
];

impl InitialState {
    pub fn volume(self) -> VolumeId {
        if self == Self::Large { LARGE } else { SMALL }
    }

    pub fn machine(self, fault_level: FaultLevel, choices: Choices) -> CheckResult<Machine> {
        let mut machine = Machine::new(choices, fault_level);
        machine.start()?;
        let id = self.volume();
        if self == Self::Nothing {
            return Ok(machine);
        }
        machine.create(id)?;
        machine.step(Step::AppendMany, id)?;
        let is_unwritable = matches!(self, Self::Failed | Self::Rebuilding);
        if is_unwritable {
            machine.fail(id);
        }
        match self {
            Self::Sealed => machine.step(Step::Seal, id)?,
            Self::Filling | Self::Rebuilding => machine.step(Step::BeginFill, id)?,
            Self::Compacting => {
                for step in [Step::Seal, Step::Delete, Step::CompactPartly, Step::Delete] {
                    ensure(machine.step(step, id)?, || format!("{step:?} did nothing"))?;
                }
                true
            }
            _ => true,
        };
        Ok(machine)
    }
}

/// The bounds of the enumeration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// The maximum number of steps in a workload.
    pub steps: usize,
    /// The maximum number of subsets of unsynced data that are tried as survivors of a power failure.
    pub survivors: usize,
}

/// Counts of the cases tested.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    pub workloads: usize,
    /// Crashes or failed calls.
    pub interruptions: usize,
}

/// A sequence of setup steps, followed by the step under test.
struct Workload {
    before: InitialState,
    first: Vec<Step>,
    last: Step,
}

impl Workload {
    /// Runs all steps except the last.
    fn prepared(&self, fault_level: FaultLevel, choices: Choices) -> CheckResult<Machine> {
        let mut machine = self.before.machine(fault_level, choices)?;
        for step in &self.first {
            machine.step(*step, self.before.volume())?;
        }
        Ok(machine)
    }

    fn finish(&self, machine: &mut Machine) -> CheckResult<bool> {
        machine.step(self.last, self.before.volume())
    }
}

/// Calls `verify` on every workload of up to `steps` steps. `verify` returns whether the last step had any
/// effect.
fn each_workload(
    before: InitialState,
    steps: usize,
    mut verify: impl FnMut(&Workload) -> CheckResult<bool>,
) -> CheckResult {
    let mut pending: Vec<Vec<Step>> = vec![Vec::new()];
    while let Some(first) = pending.pop() {
        for last in STEPS {
            let workload = Workload { before, first: first.clone(), last: *last };
            let had_effect = verify(&workload)
                .map_err(|violation| format!("{before:?}, {first:?}, {last:?}: {violation}"))?;
            if had_effect && first.len() + 1 < steps {
                pending.push(first.iter().copied().chain([*last]).collect());
            }
        }
    }
    Ok(())
}

/// Crashes at every modifying disk call of each workload's last step.
pub(super) fn crashes(before: InitialState, bounds: Bounds) -> CheckResult<Coverage> {
    let mut coverage = Coverage::default();
    each_workload(before, bounds.steps, |workload| {
        let mut machine = workload.prepared(FaultLevel::CrashesOnly, Choices::first())?;
        machine.disk.record();
        let had_effect = workload.finish(&mut machine)?;
        let snapshots = machine.disk.take_snapshots();
        if !had_effect {
            return Ok(false);
        }
        coverage.workloads += 1;
        for (number, snapshot) in snapshots.iter().enumerate() {
            let survivors = if snapshot.before.syncs() { bounds.survivors } else { 0 };
            let interruptions =
                check_crash_image(&machine, &snapshot.image, &machine.expected_during_step, survivors);
            coverage.interruptions += interruptions
                .map_err(|violation| format!("before change {number}, {:?}: {violation}", snapshot.before))?;
        }
        coverage.interruptions +=
            check_crash_image(&machine, &machine.disk.image(), &machine.expected, bounds.survivors)?;
        Ok(true)
    })?;
    Ok(coverage)
}

/// Checks `image` after a kill, and after power failures with up to `survivors` subsets of the unsynced data.
fn check_crash_image(
    machine: &Machine,
    image: &Image,
    expected: &Expected,
    survivors: usize,
) -> CheckResult<usize> {
    machine.with(image.clone(), expected).verify().map_err(|violation| format!("killed: {violation}"))?;
    if survivors == 0 || !image.has_unsynced() {
        return Ok(1);
    }
    let mut verdict = Ok(());
    let interruptions = explore(survivors, |choices| {
        if verdict.is_ok() {
            let mut restarted = machine.after_power_failure(image, expected, choices);
            verdict =
                restarted.verify().map_err(|violation| format!("the power failed, {choices:?}: {violation}"));
        }
    });
    verdict.map(|()| interruptions + 1)
}

/// Fails every call of each workload's last step, with each error. The process continues and is killed later.
pub(super) fn failures(before: InitialState, steps: usize) -> CheckResult<Coverage> {
    let mut coverage = Coverage::default();
    each_workload(before, steps, |workload| {
        let mut machine = workload.prepared(FaultLevel::CallsFail, Choices::first())?;
        let first = machine.disk.calls();
        let had_effect = workload.finish(&mut machine)?;
        let calls = machine.disk.calls() - first;
        coverage.workloads += usize::from(had_effect);
        for number in 0..if had_effect { calls } else { 0 } {
            for failure in [Failure::Io, Failure::Full] {
                // A failed write stores nothing or almost everything. Data that a failed sync dropped may or
                // may not stay readable.
                for choices in [Choices::first(), Choices::last()] {
                    let violation = |violation| format!("call {number} fails ({failure:?}): {violation}");
                    let mut machine = workload.prepared(FaultLevel::CallsFail, choices)?;
                    machine.disk.fail_after(number, failure);
                    workload
                        .finish(&mut machine)
                        .and_then(|_| verify_survival(machine))
                        .map_err(violation)?;
                    coverage.interruptions += 1;
                }
            }
        }
        Ok(had_effect)
    })?;
    Ok(coverage)
}

/// Checks that everything acknowledged survives a failed call, both now and after a crash.
fn verify_survival(mut machine: Machine) -> CheckResult {
    if machine.process.is_some() && !machine.has_broken() {
        machine.compare_with_model(false)?;
        machine.probe()?;
    }
    for mut choices in [Choices::first(), Choices::last()] {
        machine.after_power_failure(&machine.disk.image(), &machine.expected, &mut choices).verify()?;
    }
    machine.verify()
}

#[test]
fn short_workloads_survive_every_crash() {
    init_logging();
    let bounds = Bounds { steps: env_number("HAY_STEPS").unwrap_or(2) as usize, survivors: 16 };
    for before in INITIAL_STATES {
        println!("{before:?}: {:?}", crashes(before, bounds).unwrap());
    }
}

#[test]
fn short_workloads_survive_every_failed_call() {
    for before in INITIAL_STATES {
        println!("{before:?}: {:?}", failures(before, 1).unwrap());
    }
}
