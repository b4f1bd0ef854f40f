//! Two threads use the directory `latest`, while another client swaps it twice. Its generations are inodes 0 to 2.

use fuser::Errno;

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::{Fault, explore};
use crate::consistency::{Caller, Names};

const NOW: Duration = Duration::ZERO;
const SWAPPER: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Call {
    /// Needs only lookups, so the mount does not see its end.
    Stat,
    Write,
    /// Starts at a working directory, which is the first generation.
    WriteRelative,
}

#[derive(Debug, Clone, Default)]
struct Thread {
    calls: &'static [Call],
    /// The generation that had the name when the call began.
    first_valid: u64,
    /// Where the walk of the path has arrived.
    directory: Option<u64>,
    is_retry: bool,
}

#[derive(Debug, Clone, Default)]
struct Model {
    names: Names,
    current: u64,
    cached: Option<u64>,
    threads: [Thread; 2],
}

impl Hash for Model {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{self:?}").hash(hasher);
    }
}

impl PartialEq for Model {
    fn eq(&self, other: &Self) -> bool {
        format!("{self:?}") == format!("{other:?}")
    }
}

impl Eq for Model {}

impl Model {
    fn walk(&mut self, actor: usize, caller: Caller, call: Call) {
        let thread = &mut self.threads[actor];
        if !thread.is_retry {
            thread.first_valid = self.current;
        }
        thread.directory = match self.cached {
            _ if call == Call::WriteRelative => Some(0),
            Some(cached) if !thread.is_retry => Some(cached),
            Some(_) | None => {
                self.names.confirm(caller, self.current);
                self.cached = self.names.may_cache(self.current, NOW).then_some(self.current);
                Some(self.current)
            }
        };
    }

    fn step(&mut self, actor: usize, caller: Caller) -> Result<(), Fault> {
        let thread = &mut self.threads[actor];
        let Some(&call) = thread.calls.first() else { return Ok(()) };
        let Some(directory) = thread.directory.take() else {
            self.walk(actor, caller, call);
            return Ok(());
        };
        if directory != self.current && !self.names.trusts(caller, directory) {
            self.names.refuse(caller, "f", vec![directory], NOW);
            return if std::mem::replace(&mut thread.is_retry, true) { Err("ESTALE") } else { Ok(()) };
        }
        if call != Call::Stat {
            self.names.finish(caller, "f", NOW);
        }
        thread.is_retry = false;
        thread.calls = &thread.calls[1..];
        if call == Call::Write && directory < thread.first_valid { Err("misplaced write") } else { Ok(()) }
    }
}

/// The faults of all pairs of programs.
fn faults(thread_ids: [u32; 2]) -> Vec<Fault> {
    use Call::*;
    let programs: [&[Call]; 4] =
        [&[Write, Write], &[Stat, Write], &[WriteRelative, Write], &[Stat, WriteRelative]];
    let mut faults = Vec::new();
    for pair in programs.iter().flat_map(|first| programs.map(|second| [*first, second])) {
        let threads = pair.map(|calls| Thread { calls, ..Thread::default() });
        faults.extend(explore(Model { cached: Some(0), threads, ..Model::default() }, 3, |model, actor| {
            if actor == SWAPPER {
                model.current = (model.current + 1).min(2);
                return Ok(());
            }
            model.step(actor, Caller { thread: thread_ids[actor], arrived: NOW })
        }));
    }
    faults.sort_unstable();
    faults.dedup();
    faults
}

#[test]
fn every_write_succeeds_in_the_directory_that_its_path_named() {
    assert_eq!(faults([1, 2]), [""; 0]);
}

#[test]
fn unidentified_threads_get_an_error_instead_of_a_misplaced_write() {
    assert_eq!(faults([0, 0]), ["ESTALE"]);
}

#[test]
fn lookup_that_the_kernel_repeats_is_not_its_retry() {
    let mut names = Names::default();
    let caller = Caller { thread: 1, arrived: NOW };
    names.refuse(caller, "f", vec![7], NOW);
    names.expect_repeat(caller, 7, "f", Errno::ESTALE);
    assert_eq!(names.check_repeat(Caller { thread: 2, ..caller }, 7, "f"), Ok(()));
    assert_eq!(names.check_repeat(caller, 7, "f"), Err(Errno::ESTALE));
    assert_eq!(names.check_repeat(caller, 7, "f"), Ok(()));
}
