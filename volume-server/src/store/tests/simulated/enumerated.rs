//! Enumerates short workloads, interrupts each at every point, and checks the disk states that could result.

use super::*;
use hay_simulated_disk::Failure;
use steps::STEPS;

/// The initial state of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Before {
    Nothing,
    /// A zero-filled volume of small contents, with needles.
    Small,
    /// A volume of large contents, whose file grows with each append.
    Large,
    Sealed,
    /// A volume that is read-only after a failed sync.
    Failed,
    Filling,
    /// A read-only volume that is being rebuilt.
    Anew,
    /// A volume that is being compacted, with deletes before and during the compaction.
    Compacting,
}

pub(super) const BEFORE: [Before; 8] = [
    Before::Nothing,
    Before::Small,
    Before::Large,
    Before::Sealed,
    Before::Failed,
    Before::Filling,
    Before::Anew,
    Before::Compacting,
];

impl Before {
    pub fn volume(self) -> VolumeId {
        if self == Self::Large { LARGE } else { SMALL }
    }

    pub fn machine(self, trust: Trust, choices: Choices) -> Verdict<Machine> {
        let mut machine = Machine::new(choices, trust);
        machine.start()?;
        let id = self.volume();
        if self == Self::Nothing {
            return Ok(machine);
        }
        machine.create(id)?;
        machine.step(Step::AppendMany, id)?;
        let is_unwritable = matches!(self, Self::Failed | Self::Anew);
        if is_unwritable {
            machine.fail(id);
        }
        match self {
            Self::Sealed => machine.step(Step::Seal, id)?,
            Self::Filling | Self::Anew => machine.step(Step::BeginFill, id)?,
            Self::Compacting => {
                for step in [Step::Seal, Step::Delete, Step::CompactInPart, Step::Delete] {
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
pub(super) struct Extent {
    /// The maximum number of steps in a workload.
    pub steps: usize,
    /// The maximum number of subsets of unsynced data that are tried as survivors of a power failure.
    pub survivors: usize,
}

/// Counts of the cases tested.
#[derive(Debug, Default)]
pub(super) struct Tried {
    pub workloads: usize,
    /// Crashes or failed calls.
    pub cuts: usize,
}

/// A sequence of setup steps, followed by the step under test.
struct Workload {
    before: Before,
    first: Vec<Step>,
    last: Step,
}

impl Workload {
    /// Runs all steps except the last.
    fn prepared(&self, trust: Trust, choices: Choices) -> Verdict<Machine> {
        let mut machine = self.before.machine(trust, choices)?;
        for step in &self.first {
            machine.step(*step, self.before.volume())?;
        }
        Ok(machine)
    }

    fn finish(&self, machine: &mut Machine) -> Verdict<bool> {
        machine.step(self.last, self.before.volume())
    }
}

/// Calls `judge` on every workload of up to `steps` steps. It returns whether the last step had any effect.
fn each_workload(before: Before, steps: usize, mut judge: impl FnMut(&Workload) -> Verdict<bool>) -> Verdict {
    let mut open: Vec<Vec<Step>> = vec![Vec::new()];
    while let Some(first) = open.pop() {
        for last in STEPS {
            let workload = Workload { before, first: first.clone(), last: *last };
            let is_done =
                judge(&workload).map_err(|wrong| format!("{before:?}, {first:?}, {last:?}: {wrong}"))?;
            if is_done && first.len() + 1 < steps {
                open.push(first.iter().copied().chain([*last]).collect());
            }
        }
    }
    Ok(())
}

/// Crashes at every disk change of each workload's last step.
pub(super) fn crashes(before: Before, extent: Extent) -> Verdict<Tried> {
    let mut tried = Tried::default();
    each_workload(before, extent.steps, |workload| {
        let mut machine = workload.prepared(Trust::CrashesAlone, Choices::first())?;
        machine.disk.record();
        let is_done = workload.finish(&mut machine)?;
        let moments = machine.disk.moments();
        if !is_done {
            return Ok(false);
        }
        tried.workloads += 1;
        for (number, moment) in moments.iter().enumerate() {
            let survivors = if moment.before.syncs() { extent.survivors } else { 0 };
            let cuts = cut(&machine, &moment.image, &machine.during, survivors);
            tried.cuts +=
                cuts.map_err(|wrong| format!("before change {number}, {:?}: {wrong}", moment.before))?;
        }
        tried.cuts += cut(&machine, &machine.disk.image(), &machine.expected, extent.survivors)?;
        Ok(true)
    })?;
    Ok(tried)
}

/// Checks `image` after a kill, and after power failures with up to `survivors` subsets of the unsynced data.
fn cut(machine: &Machine, image: &Image, expected: &Expected, survivors: usize) -> Verdict<usize> {
    machine.with(image.clone(), expected).judge().map_err(|wrong| format!("killed: {wrong}"))?;
    if survivors == 0 || !image.has_unsynced() {
        return Ok(1);
    }
    let mut verdict = Ok(());
    let cuts = explore(survivors, |choices| {
        if verdict.is_ok() {
            let mut left = machine.without_power(image, expected, choices);
            verdict = left.judge().map_err(|wrong| format!("the power failed, {choices:?}: {wrong}"));
        }
    });
    verdict.map(|()| cuts + 1)
}

/// Fails every call of each workload's last step, with each error. The process continues and is killed later.
pub(super) fn failures(before: Before, steps: usize) -> Verdict<Tried> {
    let mut tried = Tried::default();
    each_workload(before, steps, |workload| {
        let mut machine = workload.prepared(Trust::CallsFail, Choices::first())?;
        let first = machine.disk.calls();
        let is_done = workload.finish(&mut machine)?;
        let calls = machine.disk.calls() - first;
        tried.workloads += usize::from(is_done);
        for number in 0..if is_done { calls } else { 0 } {
            for failure in [Failure::Io, Failure::Full] {
                // A failed write stores nothing or almost everything. Data that a failed sync dropped may or
                // may not stay readable.
                for choices in [Choices::first(), Choices::last()] {
                    let wrong = |wrong| format!("call {number} fails ({failure:?}): {wrong}");
                    let mut machine = workload.prepared(Trust::CallsFail, choices)?;
                    machine.disk.fail_after(number, failure);
                    workload.finish(&mut machine).and_then(|_| go_on(machine)).map_err(wrong)?;
                    tried.cuts += 1;
                }
            }
        }
        Ok(is_done)
    })?;
    Ok(tried)
}

/// Checks that everything acknowledged survives a failed call, both now and after a crash.
fn go_on(mut machine: Machine) -> Verdict {
    if machine.process.is_some() && !machine.has_broken() {
        machine.look(false)?;
        machine.probe()?;
    }
    for mut choices in [Choices::first(), Choices::last()] {
        machine.without_power(&machine.disk.image(), &machine.expected, &mut choices).judge()?;
    }
    machine.judge()
}

#[test]
fn whatever_a_crash_leaves_of_a_short_workload_holds_all_that_was_acknowledged() {
    log_if_told();
    let extent = Extent { steps: told("HAY_STEPS").unwrap_or(2) as usize, survivors: 16 };
    for before in BEFORE {
        println!("{before:?}: {:?}", crashes(before, extent).unwrap());
    }
}

#[test]
fn whichever_call_of_a_short_workload_fails_nothing_acknowledged_is_lost() {
    for before in BEFORE {
        println!("{before:?}: {:?}", failures(before, 1).unwrap());
    }
}
