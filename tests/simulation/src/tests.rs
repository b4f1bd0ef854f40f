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

/// Seeds in `make test`: enough for every kind of fault to occur.
const SEEDS: u64 = 24;
const SEEDS_OF_A_SOAK: u64 = 10_000;
/// Number of seeds within which a planted bug must be detected.
const SEEDS_TO_FIND: u64 = 12;
/// Seeds that are multiples of this run twice, to check determinism.
const TWICE_EVERY: u64 = 100;
/// CPU time limit that detects a livelock; a normal run takes about a second. Wall time would depend on the
/// machine's load.
const CPU_SECONDS_MAX: u64 = 120;
/// Wall-clock limit that detects a hang.
const PATIENCE: Duration = Duration::from_secs(3_600);

fn number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().unwrap_or_else(|_| panic!("{name}: {text:?} is no number")))
}

/// The statistics that a child process prints about its run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Said(BTreeMap<String, String>);

impl Said {
    fn number(&self, name: &str) -> u64 {
        self.0.get(name).and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

/// Runs a single seed. The other tests start this test in child processes.
#[test]
fn one_seed() {
    if let Some(limit) = number("HAY_CPU_SECONDS") {
        setrlimit(Resource::Cpu, Rlimit { current: Some(limit), maximum: Some(limit) }).unwrap();
    }
    let seed = number("HAY_SEED").unwrap_or(1);
    let sabotage = std::env::var("HAY_SABOTAGE").ok().map(|name| Sabotage::named(&name));
    let outcome = run(seed, sabotage);
    let Counts { kills, torn, cuts, wiped, full, stopped } = outcome.counts;
    println!(
        "simulated digest={} events={} acknowledged={} reads={} compared={} sealed={} repairs={} fenced={} kills={kills} \
         torn={torn} cuts={cuts} wiped={wiped} full={full} stopped={stopped} leaderships={} ms={}",
        outcome.digest,
        outcome.events,
        outcome.acknowledged,
        outcome.reads,
        outcome.compared,
        outcome.sealed,
        outcome.repairs,
        outcome.fenced,
        outcome.leaderships,
        outcome.simulated.as_millis(),
    );
    assert!(outcome.violations.is_empty(), "seed {seed}:\n  {}", outcome.violations.join("\n  "));
}

fn repeat(seed: u64, sabotage: Option<&str>) -> String {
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
    said: Said,
    /// Its complete output.
    text: String,
}

/// Reads a process's output on a separate thread, and delivers it when the stream ends.
fn reading(mut from: impl Read + Send + 'static) -> mpsc::Receiver<String> {
    let (says, all) = mpsc::channel();
    std::thread::spawn(move || {
        let mut text = Vec::new();
        from.read_to_end(&mut text).unwrap();
        let _ = says.send(String::from_utf8_lossy(&text).into_owned());
    });
    all
}

/// Runs a seed in a child process.
fn in_a_process(seed: u64, sabotage: Option<&str>) -> Result<Said, Failed> {
    let mut child = start(seed, sabotage);
    let (out, err) = (reading(child.stdout.take().unwrap()), reading(child.stderr.take().unwrap()));
    let Ok(text) = out.recv_timeout(PATIENCE) else {
        child.kill().unwrap();
        child.wait().unwrap();
        let text = format!("it had not come to an end after {PATIENCE:?}");
        return Err(Failed { said: Said::default(), text });
    };
    let status = child.wait().unwrap();
    let line = text.lines().find_map(|line| line.split_once("simulated digest="));
    let line = line.map(|(_, rest)| format!("digest={rest}")).unwrap_or_default();
    let pairs = line.split_whitespace().filter_map(|pair| pair.split_once('='));
    let said = Said(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
    match status.success() && !said.0.is_empty() {
        true => Ok(said),
        false => Err(Failed { said, text: format!("{text}{}\nit ended with {status}", err.recv().unwrap()) }),
    }
}

/// Runs `work` for each seed, with one thread per core.
fn each(seeds: std::ops::Range<u64>, work: impl Fn(u64) + Sync) {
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
fn is_worth_something(said: &Said) -> Result<(), String> {
    let least = [("acknowledged", 20), ("reads", 10), ("leaderships", 1), ("kills", 6), ("compared", 20)];
    match least.into_iter().find(|(name, least)| said.number(name) < *least) {
        None => Ok(()),
        Some((name, least)) => Err(format!("{name} is less than {least}: {said:?}")),
    }
}

/// Runs a seed. Failing seeds and a sample of the others run again, to check that the result repeats.
fn judged(seed: u64) -> Result<Said, String> {
    let again = || in_a_process(seed, None).unwrap_or_else(|failed| failed.said);
    match in_a_process(seed, None) {
        Ok(said) if seed.is_multiple_of(TWICE_EVERY) && again() != said => {
            Err(format!("it does something else each time: {said:?}"))
        }
        Ok(said) => is_worth_something(&said).map(|()| said),
        Err(Failed { said, text }) => {
            let is_alike = again() == said;
            Err(format!("{text}\nonce more it does the same: {is_alike}"))
        }
    }
}

#[test]
fn whatever_fails_what_was_acknowledged_is_there_and_writing_goes_on() {
    let first = number("HAY_FIRST_SEED").unwrap_or(1);
    let is_soak = std::env::var_os("HAY_SOAK").is_some();
    let count = number("HAY_SEEDS").unwrap_or(if is_soak { SEEDS_OF_A_SOAK } else { seed_count(4 * SEEDS) });
    let (failed, total) = (Mutex::new(Vec::new()), Mutex::new(BTreeMap::<String, u64>::new()));
    each(first..first + count, |seed| match judged(seed) {
        Ok(said) => {
            let mut total = total.lock().unwrap();
            for name in said.0.keys().filter(|name| *name != "digest") {
                *total.entry(name.clone()).or_default() += said.number(name);
            }
        }
        Err(text) => {
            eprintln!("seed {seed} failed: repeat it with\n    {}\n{text}", repeat(seed, None));
            failed.lock().unwrap().push(seed);
        }
    });
    let (failed, total) = (failed.into_inner().unwrap(), total.into_inner().unwrap());
    println!("{count} seeds: {total:?}");
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed; the first is repeated by\n    {}",
        repeat(failed[0], None)
    );
    // Check that enough faults and operations occurred. Skip this with few seeds, which may miss the rare
    // events.
    if count >= SEEDS {
        let least = [
            ("acknowledged", 100),
            ("reads", 50),
            ("compared", 50),
            ("sealed", 1),
            ("leaderships", 1),
            ("kills", 8),
            ("cuts", 2),
        ];
        for (name, each) in least {
            assert!(total[name] > each * count, "{name}: {total:?}");
        }
        let rare_faults_min = if count > SEEDS { count / 20 } else { 0 };
        for name in ["fenced", "repairs", "torn", "wiped", "full", "stopped"] {
            assert!(total[name] > rare_faults_min, "{name}: {total:?}");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in [3, 4] {
        let said = || in_a_process(seed, None).unwrap_or_else(|failed| panic!("{}", failed.text));
        let (first, second) = (said(), said());
        assert!(first.number("events") > 10_000, "{first:?}");
        assert_eq!(
            first,
            second,
            "seed {seed} twice; the events of each are written down with HAY_TRACE=FILE by\n    {}",
            repeat(seed, None)
        );
    }
    let digest = |seed| in_a_process(seed, None).map(|said| said.0["digest"].clone()).ok();
    assert_ne!(digest(3), digest(4));
}

/// Asserts that some seed detects the planted bug `name`, with a message that contains one of `words`.
#[track_caller]
fn finds(name: &str, words: &[&str]) {
    let is_it = |text: &str| words.iter().any(|word| text.contains(word));
    let found = (1..=SEEDS_TO_FIND)
        .find(|seed| in_a_process(*seed, Some(name)).is_err_and(|failed| is_it(&failed.text)));
    let Some(seed) = found else {
        panic!("{SEEDS_TO_FIND} seeds find nothing wrong; try\n    {}", repeat(1, Some(name)));
    };
    println!("{name}: found by seed {seed}");
}

/// Part of the judge's message for a missing needle.
const GONE: &str = "holds no such needle";

#[test]
fn a_replica_that_says_yes_to_what_it_has_refused_is_found() {
    finds("yielding", &[GONE]);
}

#[test]
fn an_acknowledgement_before_the_replica_has_stored_it_is_found() {
    finds("hasty", &[GONE]);
}

#[test]
fn a_volume_server_that_says_synced_and_is_not_is_found() {
    finds("lying-servers", &[GONE, "is damaged", "were not on its disk"]);
}

#[test]
fn a_master_that_says_synced_and_is_not_is_found() {
    // If part of the log survives, it records how much was durable, and the master refuses to open it.
    finds(
        "lying-masters",
        &["bytes were durable there", "is not in the map", "both lead", "was leased in epoch"],
    );
}
