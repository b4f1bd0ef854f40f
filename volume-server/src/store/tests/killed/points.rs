//! Kills a real process with SIGKILL at every pass of every crash point, and restarts on the files that it
//! left.
//!
//! The crash points are found by scanning the source for lines that modify the disk
//! (docs/design/volume-store.md). The test fails if no scenario in [`scenarios`] was killed at one of
//! them.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;

use super::crashing_disk::{CrashPlan, Point};
use super::scenarios::{self, SCENARIOS};
use super::*;

/// The environment variable that names the scenario to run.
const SCENARIO: &str = "HAY_SCENARIO";
/// The environment variable that sets where to kill the process, as `POINT TIMES`.
const KILLED_AT: &str = "HAY_KILLED_AT";
/// The file in which a surviving process lists the points that it passed, with their counts.
const PASSED: &str = "passed";

/// The calls of `hay_common::disk` that modify the disk.
const CHANGES: [&str; 12] = [
    ".write_all_at(",
    ".write_synced_at(",
    ".sync_data(",
    ".preallocate_zeros(",
    ".set_len(",
    ".rename(",
    ".remove_file(",
    ".sync_dir(",
    ".create_dir_all(",
    "OpenMode::CreateNew",
    "atomic_publish(",
    "publish_with(",
];

/// Finds the lines that modify the disk under `dir`, a path as the compiler reports it.
fn find_crash_points(dir: &Path) -> BTreeSet<Point> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut points = BTreeSet::new();
    for name in RealDisk.read_dir(&root.join(dir)).unwrap() {
        let path = dir.join(&name);
        if name.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if root.join(&path).is_dir() {
            points.extend(find_crash_points(&path));
            continue;
        }
        let text = std::fs::read_to_string(root.join(&path)).unwrap();
        let lines: Vec<&str> = text.lines().take_while(|line| *line != "mod tests {").collect();
        for (number, line_pair) in (2..).zip(lines.windows(2)) {
            // Skip calls that run only when a test disables a safety rule.
            let is_rule_hook = line_pair[0].contains("|_| is_disabled(");
            if !is_rule_hook && CHANGES.iter().any(|call| line_pair[1].contains(call)) {
                points.insert(format!("{}:{number}", path.display()));
            }
        }
    }
    points
}

/// The victim process. Run as an ordinary test, it runs every scenario to completion.
#[test]
fn child_process_scenario() {
    let Some(dir) = std::env::var_os(WORK_DIR).map(PathBuf::from) else {
        for (_, scenario) in SCENARIOS {
            let dir = tempfile::tempdir().unwrap();
            scenarios::run_scenario(dir.path(), CrashPlan::crashing_at(None), scenario);
            scenarios::verify_after_restart(dir.path());
        }
        return;
    };
    let name = std::env::var(SCENARIO).unwrap();
    let (_, scenario) = SCENARIOS.into_iter().find(|(known, _)| *known == name).unwrap();
    let plan = CrashPlan::crashing_at(std::env::var(KILLED_AT).ok().as_deref().map(point_and_times));
    scenarios::run_scenario(&dir, plan.clone(), scenario);
    let lines = plan.passed().into_iter().map(|(point, times)| format!("{point} {times}\n"));
    std::fs::write(dir.join(PASSED), lines.collect::<String>()).unwrap();
}

fn point_and_times(line: &str) -> (Point, u32) {
    let (point, times) = line.split_once(' ').unwrap();
    (point.to_owned(), times.parse().unwrap())
}

/// Runs a scenario in a child process, until it ends or reaches `killed_at`. Returns its directory and
/// whether it was killed.
fn run(scenario: &str, killed_at: Option<&str>) -> (tempfile::TempDir, bool) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = process("points::child_process_scenario", dir.path());
    let ended = command.env(SCENARIO, scenario).envs(killed_at.map(|at| (KILLED_AT, at))).output().unwrap();
    let is_killed = ended.status.signal() == Some(rustix::process::Signal::KILL.as_raw());
    assert!(is_killed || ended.status.success(), "{scenario}: {}", String::from_utf8_lossy(&ended.stderr));
    (dir, is_killed)
}

#[test]
fn kill_at_any_crash_point_loses_nothing_acknowledged() {
    let (mut hit, mut kills) = (BTreeSet::new(), 0);
    for (scenario, _) in SCENARIOS {
        let (full_run, _) = run(scenario, None);
        let passed = std::fs::read_to_string(full_run.path().join(PASSED)).unwrap();
        for (point, passes) in passed.lines().map(point_and_times) {
            for times in 0..passes {
                // Background threads may pass the point fewer times in this run.
                let (dir, true) = run(scenario, Some(&format!("{point} {times}"))) else { continue };
                let survived = std::panic::catch_unwind(|| scenarios::verify_after_restart(dir.path()));
                assert!(
                    survived.is_ok(),
                    "{scenario} was killed at {point}, which it had passed {times} times"
                );
                hit.insert(point.clone());
                kills += 1;
            }
        }
    }
    let registered = find_crash_points(Path::new("volume-server/src"));
    let untested: Vec<_> = registered.difference(&hit).collect();
    assert!(untested.is_empty(), "no scenario reaches {untested:#?}; extend killed/scenarios.rs");
    // The write in `atomic_publish` is inside a closure, which cannot track its caller's location.
    let is_unknown = |point: &&Point| !point.starts_with("crates/common/src/disk/publish.rs:");
    let unknown: Vec<_> = hit.difference(&registered).filter(is_unknown).collect();
    assert!(unknown.is_empty(), "{unknown:#?} modify the disk with a call that is not listed in CHANGES");
    println!("{kills} processes were killed at {} crash points", hit.len());
}
