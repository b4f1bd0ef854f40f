//! Kills real processes with SIGKILL at random moments while they append, delete, seal and compact. Each
//! process logs its requests and acknowledgements in an operation log file, which the reopened store must
//! agree with.
//!
//! `HAY_ROUNDS` sets the number of kills, and `HAY_SOAK=1` makes it 500. See [`points`] for kills at each
//! crash point.

mod crashing_disk;
mod points;
mod scenarios;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hay_common::model::VolumeState;
use hay_common::random::SystemRandom;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// The environment variable that holds the child process's working directory.
const WORK_DIR: &str = "HAY_KILLED_DIR";
/// A volume is sealed when it has this many needles.
const NEEDLES_PER_VOLUME: u64 = 60;
/// The operation log lines that each process writes before it is killed.
const LOG_LINES_BEFORE_KILL: usize = 150;
/// Maximum polls for those lines, 5 ms apart.
const POLLS_MAX: u32 = 12_000;
/// The number of consecutive processes that reuse one directory.
const PROCESSES_PER_DIR: u64 = 10;

/// What the operation log records about a needle: whether its append was acknowledged, and whether its
/// deletion was requested or acknowledged.
#[derive(Debug, Clone, Copy, Default)]
struct NeedleState {
    is_stored: bool,
    is_delete_requested: bool,
    is_deleted: bool,
}

type NeedleStates = BTreeMap<(VolumeId, u128), NeedleState>;

/// Like `super::open`, but unseeded, so that processes sharing a directory generate different ids.
fn open(dir: &Path) -> Store {
    let random = SystemRandom::shared().unwrap();
    Store::open(config(dir), Arc::new(UnsyncedDisk), SystemClock::shared(), random).unwrap()
}

struct OperationLog(File);

impl OperationLog {
    fn open(dir: &Path) -> Self {
        Self(File::options().create(true).append(true).open(dir.join("oplog")).unwrap())
    }

    /// A kill or a concurrent read can split a write at a page boundary. Every line is therefore 32 bytes long,
    /// so that none crosses one.
    fn note(&self, label: &str, volume: VolumeId, keys: &[u128]) {
        let line = |key| format!("{:<31}\n", format!("{label} {volume} {key}"));
        let lines: String = keys.iter().map(line).collect();
        assert_eq!(lines.len(), 32 * keys.len());
        (&self.0).write_all(lines.as_bytes()).unwrap();
    }

    /// Returns the state of each needle, the number of lines and the number of compactions.
    fn read(dir: &Path) -> (NeedleStates, usize, usize) {
        let text = std::fs::read_to_string(dir.join("oplog")).unwrap_or_default();
        let (mut states, mut compactions) = (NeedleStates::new(), 0);
        for line in text.lines() {
            let fields: Vec<_> = line.split_whitespace().collect();
            let [label, volume, key] = fields[..] else { panic!("{line:?}") };
            let state = states.entry((VolumeId(volume.parse().unwrap()), key.parse().unwrap()));
            match label {
                "sends" => _ = state.or_default(),
                "stored" => state.or_default().is_stored = true,
                "deletes" => state.or_default().is_delete_requested = true,
                "deleted" => state.or_default().is_deleted = true,
                "compacted" => compactions += 1,
                _ => panic!("{line:?}"),
            }
        }
        (states, text.lines().count(), compactions)
    }
}

fn len_of(key: u128) -> usize {
    key as usize * 997 % 6000
}

fn needle_for(epoch: Epoch, key: u128) -> NewNeedle {
    NewNeedle::new(epoch, NeedleKey(key), Cookie(1), 2, vec![data(key, len_of(key))], None).unwrap()
}

/// Returns the writable volume, creating a new one if the last is full.
fn writable(store: &Store) -> VolumeId {
    let infos = store.infos();
    let last = infos.last().map_or(VolumeId(0), |info| info.id);
    match infos.iter().find(|info| info.state == VolumeState::Writable) {
        Some(info) if info.needles < NEEDLES_PER_VOLUME => return info.id,
        Some(info) => store.seal(info.id, info.epoch).unwrap(),
        None => {}
    }
    let next = VolumeId(last.0 + 1);
    store.create(next, EPOCH, SizeClass::Small).unwrap();
    next
}

/// Appends and deletes for `times` rounds, or until the process is killed.
fn write_and_delete(store: &Store, dir: &Path, log: &OperationLog, times: u64) {
    let (states, lines, _) = OperationLog::read(dir);
    let mut random = StdRng::seed_from_u64(lines as u64);
    let mut next = states.keys().map(|(_, key)| key + 1).max().unwrap_or(0);
    let mut present: Vec<(VolumeId, u128)> = states
        .iter()
        .filter(|(_, state)| state.is_stored && !state.is_delete_requested)
        .map(|(name, _)| *name)
        .collect();
    for _ in 0..times {
        let volume = writable(store);
        let keys: Vec<u128> = (next..next + random.random_range(1..5u128)).collect();
        next += keys.len() as u128;
        log.note("sends", volume, &keys);
        let results =
            block_on(store.append(volume, keys.iter().map(|key| needle_for(EPOCH, *key)).collect()));
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        log.note("stored", volume, &keys);
        present.extend(keys.iter().map(|key| (volume, *key)));
        if present.len() > 20 {
            let (volume, key) = present.swap_remove(random.random_range(0..present.len()));
            log.note("deletes", volume, &[key]);
            assert_eq!(store.delete(volume, vec![(NeedleKey(key), Cookie(1))]).unwrap(), 1);
            log.note("deleted", volume, &[key]);
        }
    }
}

/// Repeatedly compacts every sealed volume that has garbage.
fn compact_all(store: &Store, log: &OperationLog, is_finished: &AtomicBool) {
    while !is_finished.load(Ordering::Relaxed) {
        let infos = store.infos().into_iter();
        for info in infos.filter(|info| info.state == VolumeState::Sealed && info.garbage_bytes > 0) {
            compact(store, info.id).unwrap();
            log.note("compacted", info.id, &[0]);
        }
        std::thread::yield_now();
    }
}

/// The child process that gets killed. Run as an ordinary test, it stops by itself and verifies the result.
#[test]
fn child_process_workload() {
    let work_dir = std::env::var_os(WORK_DIR).map(PathBuf::from);
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = work_dir.as_deref().unwrap_or(temp_dir.path());
    let (store, log, is_finished) =
        (open(&dir.join("volumes")), OperationLog::open(dir), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _guard = SetOnDrop(&is_finished);
        scope.spawn(|| compact_all(&store, &log, &is_finished));
        write_and_delete(&store, dir, &log, if work_dir.is_some() { u64::MAX } else { 300 });
    });
    store.close();
    drop(store);
    verify(dir);
}

/// Reopens the store and checks it against the operation log.
fn verify(dir: &Path) {
    let store = open(&dir.join("volumes"));
    check_against_log(&store, dir);
    assert!(store.infos().iter().all(|info| info.read_only.is_none()));
    store.close();
}

/// Checks that the needles acknowledged in the operation log are intact, the deleted ones are gone, and no
/// rewrite is left unfinished.
fn check_against_log(store: &Store, dir: &Path) {
    let (states, ..) = OperationLog::read(dir);
    for ((volume, key), state) in states {
        match block_on(store.read(volume, NeedleKey(key), Cookie(1))) {
            Ok(found) => {
                assert!(!state.is_deleted, "deleted needle {key} of volume {volume} reappeared");
                assert!(found.data == data(key, len_of(key)), "needle {key} of volume {volume} differs");
            }
            Err(error) => {
                let may_be_missing = !state.is_stored || state.is_delete_requested;
                assert!(may_be_missing, "needle {key} of volume {volume} was acknowledged: {error}");
            }
        }
    }
    assert_eq!(store.broken(), []);
    assert_eq!(files_like(&dir.join("volumes"), ".anew."), Vec::<PathBuf>::new());
}

/// A child process that is killed on drop, so that a failing test does not leak it.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A command that runs one of these tests as a child process in `dir`.
fn process(test: &str, dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let name = format!("store::tests::killed::{test}");
    command.args(["--exact", &name, "--nocapture", "--test-threads=1"]).env(WORK_DIR, dir);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

fn start(dir: &Path) -> ChildGuard {
    ChildGuard(process("child_process_workload", dir).spawn().unwrap())
}

/// Waits for the child to make progress, pauses, and kills it. Returns whether a compaction was interrupted.
fn kill(mut child: ChildGuard, dir: &Path, pause: Duration) -> bool {
    let (_, before, _) = OperationLog::read(dir);
    let mut polls = 0;
    while OperationLog::read(dir).1 < before + LOG_LINES_BEFORE_KILL {
        polls += 1;
        assert!(polls < POLLS_MAX, "the child process makes no progress");
        if let Some(status) = child.0.try_wait().unwrap() {
            let mut output = String::new();
            child.0.stderr.take().unwrap().read_to_string(&mut output).unwrap();
            panic!("the child process exited with {status}: {output}");
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    std::thread::sleep(pause);
    drop(child);
    !files_like(&dir.join("volumes"), ".anew.").is_empty()
}

#[test]
fn kills_during_compaction_lose_nothing_acknowledged() {
    let default_rounds = if hay_simulated_disk::is_soak_run() { 500 } else { 10 };
    let rounds = std::env::var("HAY_ROUNDS").map_or(default_rounds, |text| text.parse().unwrap());
    let seed = std::env::var("HAY_SEED")
        .map_or_else(|_| u64::from(std::process::id()), |text| text.parse().unwrap());
    println!("HAY_SEED={seed} HAY_ROUNDS={rounds} repeats this");
    let mut random = StdRng::seed_from_u64(seed);
    let (mut killed, mut interrupted_compactions, mut compactions) = (0, 0, 0);
    // On a busy machine, a few rounds may end before any compaction does.
    while killed < rounds || (compactions == 0 && killed < 500) {
        let dir = tempfile::tempdir().unwrap();
        for _ in 0..PROCESSES_PER_DIR {
            killed += 1;
            let pause = Duration::from_millis(random.random_range(0..60));
            interrupted_compactions += u64::from(kill(start(dir.path()), dir.path(), pause));
            verify(dir.path());
        }
        compactions += OperationLog::read(dir.path()).2;
    }
    println!(
        "killed {killed} processes, {interrupted_compactions} of them during a compaction; {compactions} compactions finished"
    );
    assert!(compactions > 0);
    assert!(interrupted_compactions > 0 || rounds < 100, "no process was killed during a compaction");
}
