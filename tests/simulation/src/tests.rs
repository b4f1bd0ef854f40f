//! Runs many seeds, each in its own process. Also checks that runs are deterministic and that planted bugs
//! are detected.
//!
//! Environment variables:
//! - `HAY_SEED=N`, with the test `one_seed`, repeats seed `N`. `HAY_SABOTAGE=NAME` plants a bug in that run.
//! - `HAY_TRACE=FILE` writes all events to a file, and `HAY_LOG=debug` enables the processes' logs.
//! - `HAY_SOAK=1` runs 10,000 seeds. `HAY_SEEDS=N` runs `N` seeds, starting at `HAY_FIRST_SEED`.

use std::collections::BTreeMap;
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, setrlimit};

use hay_simulated_disk::seed_count;

use crate::cluster::faults::Counts;
use crate::cluster::run::run;
use crate::cluster::sabotage::Sabotage;

/// Seeds in `make test-all`: enough for every kind of fault to occur.
const SEEDS: u64 = 24;
const SOAK_SEEDS: u64 = 10_000;
/// Number of seeds within which a planted bug must be detected.
const SEEDS_TO_FIND: u64 = 12;
/// Seeds that are multiples of this run twice, to check determinism.
const RERUN_EVERY: u64 = 100;
/// CPU time limit that detects a livelock; a normal run takes about a second. Wall time would depend on the
/// machine's load.
const CPU_SECONDS_MAX: u64 = 120;
/// Wall-clock limit that detects a hang.
const WALL_TIME_MAX: Duration = Duration::from_secs(3_600);

/// What the automatic runs must have completed several times; see `cluster/redundancy.rs`.
const JOB_KINDS: [&str; 10] = [
    "automatic_repairs",
    "drain_moves",
    "placement_moves",
    "manual_balance_moves",
    "automatic_balance_moves",
    "manual_tier_moves",
    "automatic_tier_moves",
    "replicas_raised",
    "replicas_lowered",
    "deleted_replicas",
];
/// What the coded runs must have done; see `cluster/shards.rs`.
const CODING_KINDS: [&str; 5] =
    ["coded_volumes", "decoded_volumes", "rebuilt_shards", "moved_shards", "abandoned_stripes"];

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().unwrap_or_else(|_| panic!("{name}: {text:?} is not a number")))
}

/// The statistics that a child process prints about its run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct RunStats(BTreeMap<String, String>);

impl RunStats {
    fn number(&self, name: &str) -> u64 {
        self.0.get(name).and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

/// Runs a single seed. The other tests start this test in child processes.
#[test]
fn one_seed() {
    if let Some(limit) = env_number("HAY_CPU_SECONDS") {
        setrlimit(Resource::Cpu, Rlimit { current: Some(limit), maximum: Some(limit) }).unwrap();
    }
    let seed = env_number("HAY_SEED").unwrap_or(1);
    let sabotage = std::env::var("HAY_SABOTAGE").ok().map(|name| Sabotage::from_name(&name));
    let outcome = run(seed, sabotage);
    let Counts { kills, kills_during_write, network_faults, wiped, full, stopped } = outcome.counts;
    let jobs: String = outcome.jobs.iter().map(|(kind, count)| format!(" {kind}={count}")).collect();
    println!(
        "simulated digest={} events={} acknowledged={} reads={} compared={} sealed={} repairs={} fenced={} kills={kills} \
         kills_during_write={kills_during_write} network_faults={network_faults} wiped={wiped} full={full} stopped={stopped} leader_terms={} ms={}{jobs}",
        outcome.digest,
        outcome.events,
        outcome.acknowledged,
        outcome.reads,
        outcome.compared,
        outcome.sealed,
        outcome.repairs,
        outcome.fenced,
        outcome.leader_terms,
        outcome.simulated.as_millis(),
    );
    assert!(outcome.violations.is_empty(), "seed {seed}:\n  {}", outcome.violations.join("\n  "));
}

fn repeat_command(seed: u64, sabotage: Option<&str>) -> String {
    let sabotage = sabotage.map(|name| format!("HAY_SABOTAGE={name} ")).unwrap_or_default();
    format!("HAY_SEED={seed} {sabotage}cargo test -p hay-simulation one_seed -- --nocapture")
}

fn start(seed: u64, sabotage: Option<&str>) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "tests::one_seed", "--nocapture", "--test-threads=1"]);
    command.env("HAY_SEED", seed.to_string()).env("HAY_CPU_SECONDS", CPU_SECONDS_MAX.to_string());
    command.env_remove("HAY_TRACE").env_remove("HAY_SABOTAGE");
    if let Some(name) = sabotage {
        command.env("HAY_SABOTAGE", name);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// A failed run of a child process.
struct Failed {
    /// The statistics that it printed, if any.
    stats: RunStats,
    /// Its complete output.
    text: String,
}

/// Reads a process's output on a separate thread, and delivers it when the stream ends.
fn spawn_reader(mut from: impl Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, all) = mpsc::channel();
    std::thread::spawn(move || {
        let mut text = Vec::new();
        from.read_to_end(&mut text).unwrap();
        let _ = sender.send(String::from_utf8_lossy(&text).into_owned());
    });
    all
}

/// Runs a seed in a child process.
fn run_in_child(seed: u64, sabotage: Option<&str>) -> Result<RunStats, Failed> {
    let mut child = start(seed, sabotage);
    let (out, err) = (spawn_reader(child.stdout.take().unwrap()), spawn_reader(child.stderr.take().unwrap()));
    let Ok(text) = out.recv_timeout(WALL_TIME_MAX) else {
        child.kill().unwrap();
        child.wait().unwrap();
        let text = format!("the process did not finish within {WALL_TIME_MAX:?}");
        return Err(Failed { stats: RunStats::default(), text });
    };
    let status = child.wait().unwrap();
    let line = text.lines().find_map(|line| line.split_once("simulated digest="));
    let line = line.map(|(_, rest)| format!("digest={rest}")).unwrap_or_default();
    let pairs = line.split_whitespace().filter_map(|pair| pair.split_once('='));
    let stats = RunStats(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
    match status.success() && !stats.0.is_empty() {
        true => Ok(stats),
        false => Err(Failed {
            stats,
            text: format!("{text}{}\nthe process exited with {status}", err.recv().unwrap()),
        }),
    }
}

/// Runs `work` for each seed, with one thread per core.
fn for_each_seed(seeds: std::ops::Range<u64>, work: impl Fn(u64) + Sync) {
    let next = AtomicU64::new(seeds.start);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    work(seed);
                }
            });
        }
    });
}

/// Checks that a passing run had enough activity to be meaningful.
fn check_activity(stats: &RunStats) -> Result<(), String> {
    let minimums = [("acknowledged", 20), ("reads", 10), ("leader_terms", 1), ("kills", 6), ("compared", 20)];
    match minimums.into_iter().find(|(name, min)| stats.number(name) < *min) {
        None => Ok(()),
        Some((name, min)) => Err(format!("{name} is less than {min}: {stats:?}")),
    }
}

/// Runs a seed. Failing seeds and a sample of the others run again, to check that the result repeats.
fn check_seed(seed: u64) -> Result<RunStats, String> {
    let rerun = || run_in_child(seed, None).unwrap_or_else(|failed| failed.stats);
    match run_in_child(seed, None) {
        Ok(stats) if seed.is_multiple_of(RERUN_EVERY) && rerun() != stats => {
            Err(format!("the run is not deterministic: {stats:?}"))
        }
        Ok(stats) => check_activity(&stats).map(|()| stats),
        Err(Failed { stats, text }) => {
            let is_reproducible = rerun() == stats;
            Err(format!("{text}\na second run gave the same result: {is_reproducible}"))
        }
    }
}

#[test]
fn faults_lose_no_acknowledged_write_and_writes_resume() {
    let first = env_number("HAY_FIRST_SEED").unwrap_or(1);
    let is_soak = hay_simulated_disk::is_soak_run();
    let count = env_number("HAY_SEEDS").unwrap_or(if is_soak { SOAK_SEEDS } else { seed_count(10 * SEEDS) });
    let (failed, total) = (Mutex::new(Vec::new()), Mutex::new(BTreeMap::<String, u64>::new()));
    for_each_seed(first..first + count, |seed| match check_seed(seed) {
        Ok(stats) => {
            let mut total = total.lock().unwrap();
            for name in stats.0.keys().filter(|name| *name != "digest") {
                *total.entry(name.clone()).or_default() += stats.number(name);
            }
        }
        Err(text) => {
            eprintln!("seed {seed} failed: repeat it with\n    {}\n{text}", repeat_command(seed, None));
            failed.lock().unwrap().push(seed);
        }
    });
    let (failed, total) = (failed.into_inner().unwrap(), total.into_inner().unwrap());
    println!("{count} seeds: {total:?}");
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed; repeat the first with\n  {}",
        repeat_command(failed[0], None)
    );
    // Check that enough faults and operations occurred. Skip this with few seeds, which may miss the rare
    // events.
    if count >= SEEDS {
        let minimums = [
            ("acknowledged", 100),
            ("reads", 50),
            ("compared", 50),
            ("sealed", 1),
            ("leader_terms", 1),
            ("kills", 8),
            ("network_faults", 2),
        ];
        for (name, per_seed) in minimums {
            assert!(total[name] > per_seed * count, "{name}: {total:?}");
        }
        let rare_faults_min = if count > SEEDS { count / 20 } else { 0 };
        for name in ["fenced", "repairs", "kills_during_write", "wiped", "full", "stopped"] {
            assert!(total[name] > rare_faults_min, "{name}: {total:?}");
        }
        for name in CODING_KINDS {
            assert!(total.get(name).is_some_and(|jobs| *jobs >= count / SEEDS), "{name}: {total:?}");
        }
        for name in JOB_KINDS {
            assert!(total.get(name).is_some_and(|jobs| *jobs > count / 8), "{name}: {total:?}");
        }
    }
}

#[test]
fn same_seed_gives_same_history() {
    let digests = [3, 4, 5].map(|seed| {
        let stats = || run_in_child(seed, None).unwrap_or_else(|failed| panic!("{}", failed.text));
        let (first, second) = (stats(), stats());
        assert!(first.number("events") > 5_000, "{first:?}");
        assert_eq!(
            first,
            second,
            "two runs of seed {seed} differ; to record their events, set HAY_TRACE=FILE and run\n  {}",
            repeat_command(seed, None)
        );
        first.0["digest"].clone()
    });
    assert_ne!(digests[0], digests[1]);
}

/// Asserts that some seed detects the planted bug `name`, with a message that contains one of `messages`.
#[track_caller]
fn assert_detected(name: &str, messages: &[&str]) {
    let is_expected = |text: &str| messages.iter().any(|word| text.contains(word));
    let found = (1..=SEEDS_TO_FIND)
        .find(|seed| run_in_child(*seed, Some(name)).is_err_and(|failed| is_expected(&failed.text)));
    let Some(seed) = found else {
        panic!(
            "none of {SEEDS_TO_FIND} seeds detected the planted bug; try\n  {}",
            repeat_command(1, Some(name))
        );
    };
    println!("{name}: found by seed {seed}");
}

/// Part of the checker's message for a missing needle.
const MISSING_NEEDLE: &str = "needle not found";

#[test]
fn ignored_fence_is_detected() {
    assert_detected("ignore-fence", &[MISSING_NEEDLE]);
}

#[test]
fn early_acknowledgement_is_detected() {
    assert_detected("early-ack", &[MISSING_NEEDLE]);
}

#[test]
fn deletion_after_an_incomplete_copy_is_detected() {
    assert_detected("short-listing", &["a replica was deleted although"]);
}

#[test]
fn false_sync_on_volume_server_is_detected() {
    assert_detected("lying-servers", &[MISSING_NEEDLE, "is corrupt", "were not on its disk"]);
}

#[test]
fn false_sync_on_master_is_detected() {
    // If part of the log survives, it records how much was durable, and the master refuses to open it.
    assert_detected(
        "lying-masters",
        &["with no other copy here", "is not in the map", "both lead", "was leased in epoch"],
    );
}
