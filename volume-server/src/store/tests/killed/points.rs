//! Kills a real process with SIGKILL each time that a crash point is reached, and restarts on the files that
//! it left.
//!
//! The crash points are found by scanning the source for lines that modify the disk. The test fails if no scenario in
//! [`scenarios`] was killed at one of them.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;

use super::crashing_disk::{CrashPlan, Point};
use super::scenarios::{self, SCENARIOS};
use super::*;

/// The environment variable that names the scenario to run.
const SCENARIO_VAR: &str = "HAY_SCENARIO";
/// The environment variable that sets where to kill the process, as `POINT EARLIER_HITS`.
const KILLED_AT_VAR: &str = "HAY_KILLED_AT";
/// The file in which a surviving process lists how often it reached each crash point.
const HIT_COUNTS_FILE: &str = "passed";

/// The source text of the calls of `hay_common::disk` that modify the disk.
const CHANGES: [&str; 13] = [
    ".append_at(",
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

/// The child process that gets killed. Run as an ordinary test, it runs every scenario to completion.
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
    let name = std::env::var(SCENARIO_VAR).unwrap();
    let (_, scenario) = SCENARIOS.into_iter().find(|(known, _)| *known == name).unwrap();
    let plan =
        CrashPlan::crashing_at(std::env::var(KILLED_AT_VAR).ok().as_deref().map(parse_point_and_count));
    scenarios::run_scenario(&dir, plan.clone(), scenario);
    let lines = plan.hit_counts().into_iter().map(|(point, hits)| format!("{point} {hits}\n"));
    std::fs::write(dir.join(HIT_COUNTS_FILE), lines.collect::<String>()).unwrap();
}

fn parse_point_and_count(line: &str) -> (Point, u32) {
    let (point, count) = line.split_once(' ').unwrap();
    (point.to_owned(), count.parse().unwrap())
}

/// Runs a scenario in a child process, until it ends or reaches `killed_at`. Returns its directory and
/// whether it was killed.
fn run(scenario: &str, killed_at: Option<&str>) -> (tempfile::TempDir, bool) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = process("points::child_process_scenario", dir.path());
    let ended =
        command.env(SCENARIO_VAR, scenario).envs(killed_at.map(|at| (KILLED_AT_VAR, at))).output().unwrap();
    let is_killed = ended.status.signal() == Some(rustix::process::Signal::KILL.as_raw());
    assert!(is_killed || ended.status.success(), "{scenario}: {}", String::from_utf8_lossy(&ended.stderr));
    (dir, is_killed)
}

#[test]
fn kill_at_any_crash_point_loses_nothing_acknowledged() {
    let (mut tested_points, mut kills) = (BTreeSet::new(), 0);
    for (scenario, _) in SCENARIOS {
        let (full_run, _) = run(scenario, None);
        let hit_counts = std::fs::read_to_string(full_run.path().join(HIT_COUNTS_FILE)).unwrap();
        for (point, hits) in hit_counts.lines().map(parse_point_and_count) {
            for earlier_hits in 0..hits {
                // Background threads may reach the point fewer times in this run.
                let (dir, true) = run(scenario, Some(&format!("{point} {earlier_hits}"))) else { continue };
                let survived = std::panic::catch_unwind(|| scenarios::verify_after_restart(dir.path()));
                assert!(
                    survived.is_ok(),
                    "{scenario} was killed at {point}, which it had passed {earlier_hits} times"
                );
                tested_points.insert(point.clone());
                kills += 1;
            }
        }
    }
    let source_points = find_crash_points(Path::new("volume-server/src"));
    let untested: Vec<_> = source_points.difference(&tested_points).collect();
    assert!(untested.is_empty(), "no scenario reaches {untested:#?}; extend killed/scenarios.rs");
    // The write in `atomic_publish` is inside a closure, which cannot track its caller's location.
    let is_unknown = |point: &&Point| !point.starts_with("crates/common/src/disk/publish.rs:");
    let unknown: Vec<_> = tested_points.difference(&source_points).filter(is_unknown).collect();
    assert!(unknown.is_empty(), "{unknown:#?} modify the disk with a call that is not listed in CHANGES");
    println!("{kills} processes were killed at {} crash points", tested_points.len());
}
