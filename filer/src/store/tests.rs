mod conversions;
mod crashes;
mod deleted;
mod group;
mod sights;

use std::path::{Path, PathBuf};

use hay_common::clock::SystemClock;
use hay_common::disk::RealDisk;
use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, SessionId};
use hay_consensus::StateMachine;
use hay_namespace::apply::Refusal;
use hay_namespace::command::*;
use hay_namespace::model::*;
use hay_namespace::query::{self, WantedChunks};
use hay_namespace::rows::{MemoryRows, Order, Rows, first};
use hay_namespace::schema::values::*;

use super::at_hand::SnapshotRows;
use super::engine::Tier;
use super::*;

/// A state machine and the log to replay into it.
struct Stored {
    mode: PathIndexMode,
    dir: PathBuf,
    machine: Option<(Machine, Reader)>,
    log: Vec<bytes::Bytes>,
}

fn opened(mode: PathIndexMode, dir: &Path) -> Result<(Machine, Reader), OpenStoreError> {
    open(dir, mode, 8 << 20, RealDisk::shared())
}

impl Stored {
    fn open(dir: &Path) -> Self {
        Self::open_in(PathIndexMode::RocksDb, dir)
    }

    fn open_in(mode: PathIndexMode, dir: &Path) -> Self {
        let machine = Some(opened(mode, dir).unwrap());
        Self { mode, dir: dir.to_owned(), machine, log: Vec::new() }
    }

    fn machine(&mut self) -> &mut Machine {
        &mut self.machine.as_mut().unwrap().0
    }

    fn shared(&self) -> Arc<Shared> {
        self.machine.as_ref().unwrap().1.shared.clone()
    }

    /// Returns the number of applied commands.
    fn applied(&self) -> usize {
        let applied = self.machine.as_ref().unwrap().0.applied().unwrap();
        applied.map_or(0, |bytes| u64::from_be_bytes(bytes.as_ref().try_into().unwrap()) as usize)
    }

    fn apply_log(&mut self, from: usize) -> Vec<Reply> {
        let commands = self.log[from..].to_vec();
        let applied = position(self.log.len());
        let replies = self.machine().apply(commands, applied).unwrap();
        replies.iter().map(|r| decode(r).unwrap()).collect()
    }

    /// Applies a command and returns its reply and the number of tombstones that RocksDB skipped for it.
    fn counted(&mut self, op: Op) -> (Reply, u64) {
        use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
        let from = self.log.len();
        self.log.push(encode(&Proposal { wall_ms: START_MS, op }));
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counted = PerfContext::default();
        counted.reset();
        let reply = self.apply_log(from).remove(0);
        let passed = counted.metric(PerfMetric::InternalDeleteSkippedCount);
        set_perf_stats(PerfStatsLevel::Disable);
        (reply, passed)
    }
}

fn position(commands: usize) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&(commands as u64).to_be_bytes())
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Copies an open database as a crash would leave it. Compactions keep running, so the copy is retried until
/// the files did not change during it.
fn crash_copy(from: &Path, to: &Path) {
    let seen = |dir: &Path| {
        let files = std::fs::read_dir(dir).unwrap().flat_map(|entry| {
            let path = entry.unwrap().path();
            if path.is_dir() {
                std::fs::read_dir(path).unwrap().map(|e| e.unwrap().path()).collect()
            } else {
                vec![path]
            }
        });
        // Ignore the info logs.
        let files = files.filter(|path| !path.file_name().unwrap().to_str().unwrap().starts_with("LOG"));
        files
            .map(|path| (std::fs::metadata(&path).map(|m| m.len()).ok(), path))
            .collect::<std::collections::BTreeSet<_>>()
    };
    loop {
        let before = seen(from);
        let copied = std::panic::catch_unwind(|| copy_dir(from, to));
        if copied.is_ok() && seen(from) == before {
            return;
        }
        std::fs::remove_dir_all(to).unwrap();
    }
}

impl Engine for Stored {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        let from = self.log.len();
        self.log.extend(proposals.iter().map(encode));
        let replies = self.apply_log(from);
        if self.log.len().is_multiple_of(5) {
            // Flush as the engine does when a memtable fills, so that a crash keeps some of the writes.
            self.shared().db().flush().unwrap();
        }
        replies
    }

    fn read(&self, look: &mut dyn FnMut(&dyn Rows)) {
        let view = self.machine.as_ref().unwrap().1.shared.view();
        look(&SnapshotRows::of(&view, Tier::Disk));
    }

    fn restart(&mut self, crash: bool) {
        let next = self.dir.with_extension("next");
        if crash {
            crash_copy(&self.dir, &next);
            self.machine = None;
            std::fs::remove_dir_all(&self.dir).unwrap();
            std::fs::rename(&next, &self.dir).unwrap();
        }
        self.machine = None;
        self.machine = Some(opened(self.mode, &self.dir).unwrap());
        let applied = self.applied();
        assert!(applied <= self.log.len());
        let keeps_all = !crash && self.mode != PathIndexMode::Memory;
        assert!(!keeps_all || applied == self.log.len(), "a clean end keeps everything");
        self.apply_log(applied);
    }
}

/// Runs the same random histories on every engine, checking each reply against the reference model.
fn lives_random_histories(mode: PathIndexMode) {
    let mut operations = 0;
    let seeds = hay_simulated_disk::seed_count(32) as usize;
    for seed in (1000..).take(seeds) {
        let run = std::panic::catch_unwind(|| {
            let dir = tempfile::tempdir().unwrap();
            let mut stored = Stored::open_in(mode, &dir.path().join("filer"));
            let mut history = History::new(&mut stored, seed);
            history.run(120);
            history.finish();
            stored.log.len()
        });
        operations += run.unwrap_or_else(|_| panic!("{mode}, seed {seed}"));
    }
    assert!(operations >= seeds * 10_000 / 32, "{operations}");
}

#[test]
fn random_histories_agree_with_the_reference_in_memory() {
    lives_random_histories(PathIndexMode::Memory);
}

#[test]
fn random_histories_agree_with_the_reference_in_leveldb() {
    lives_random_histories(PathIndexMode::LevelDb);
}

#[test]
fn random_histories_agree_with_the_reference_in_rocksdb() {
    lives_random_histories(PathIndexMode::RocksDb);
}

#[test]
fn random_histories_agree_with_the_reference_where_tenants_have_files_of_their_own() {
    lives_random_histories(PathIndexMode::RocksDbPerTenant);
}

fn commands(count: u64) -> Vec<Proposal> {
    let session = SessionId::from_random(9);
    let mut all =
        vec![bootstrap(), Proposal { wall_ms: START_MS, op: Op::OpenSessions { sessions: vec![session] } }];
    all.extend((1..=count).map(|n| {
        let wanted = put(&format!("d{}/{n}", n % 7), with_copy(n, u128::from(n) + 100));
        let command = ClientCommand { token: TOKEN, session, sequence: n, action: Action::PutFile(wanted) };
        Proposal { wall_ms: START_MS + n, op: Op::Client(command) }
    }));
    all
}

#[test]
fn tenants_share_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        market::tenants_share(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn tenants_are_charged_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        charged::tenants_are_charged(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

/// Each crash keeps only what the engine had flushed.
#[test]
fn tenants_trade_on_all_engines_through_crashes() {
    for (mode, seed) in PathIndexMode::ALL.into_iter().zip(100..) {
        let dir = tempfile::tempdir().unwrap();
        println!("{mode}, seed {seed}");
        trade::trades(&mut Stored::open_in(mode, &dir.path().join("filer")), seed, 120);
    }
}

#[test]
fn files_are_cut_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        chunked::files_are_cut(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn tenants_encrypt_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        encrypted::tenants_encrypt(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn tenants_link_to_each_other_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        linked::tenants_link(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn tenants_use_a_space_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        spaces::tenants_use_a_space(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn files_come_by_several_requests_on_all_engines() {
    for (mode, seed) in PathIndexMode::ALL.into_iter().zip(100..) {
        let dir = tempfile::tempdir().unwrap();
        uploading::Uploads::new(&mut Stored::open_in(mode, &dir.path().join("filer")), seed).run(150);
    }
}

#[test]
fn large_files_fold_on_all_engines() {
    for (mode, seed) in PathIndexMode::ALL.into_iter().zip(300..) {
        let dir = tempfile::tempdir().unwrap();
        folded::large_files_fold(&mut Stored::open_in(mode, &dir.path().join("filer")), seed, 25);
    }
}

#[test]
fn files_are_made_of_others_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        composed::files_are_made_of_others(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn tenants_have_users_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        staff::lets_users_in(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn all_engines_keep_an_audit_log() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        audited::keeps_an_audit_log(&mut Stored::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn all_engines_hold_the_same_rows() {
    let mut memory = MemoryRows::new();
    let replies: Vec<_> = commands(200).chunks(17).map(|batch| Engine::apply(&mut memory, batch)).collect();
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        let mut stored = Stored::open_in(mode, &dir.path().join("filer"));
        assert!(commands(200).chunks(17).map(|batch| stored.apply(batch)).eq(replies.iter().cloned()));
        assert_eq!(dump(&stored), dump(&memory), "{mode}");
    }
}

#[test]
fn a_snapshot_is_durable_whole_and_can_be_installed() {
    for mode in PathIndexMode::ALL {
        // Also install it on a member with a different engine.
        for other in PathIndexMode::ALL {
            is_installed(mode, other);
        }
    }
}

fn is_installed(mode: PathIndexMode, other: PathIndexMode) {
    let dir = tempfile::tempdir().unwrap();
    let mut rocks = Stored::open_in(mode, &dir.path().join("filer"));
    let all = commands(300);
    rocks.apply(&all[..203]);
    let at_snapshot = dump(&rocks);
    let snapshot = dir.path().join("snapshot");
    std::fs::create_dir(&snapshot).unwrap();
    rocks.machine().snapshot(&snapshot).unwrap();
    // The log is purged below the snapshot, so a crash right after it must lose nothing that it covers.
    let crashed = dir.path().join("crashed");
    crash_copy(&rocks.dir, &crashed);
    let crashed = Stored::open_in(mode, &crashed);
    assert_eq!((crashed.applied(), dump(&crashed)), (203, at_snapshot.clone()));
    rocks.apply(&all[203..]);
    let whole = dump(&rocks);
    rocks.restart(true);
    assert_eq!(dump(&rocks), whole);
    // Another member installs the snapshot over its own state, and keeps it across a crash.
    let mut other = Stored::open_in(other, &dir.path().join("other"));
    other.apply(&all[..20]);
    let reader = other.machine.as_ref().unwrap().1.clone();
    let applied = bytes::Bytes::copy_from_slice(&203u64.to_be_bytes());
    other.machine().install(&snapshot, applied.clone()).unwrap();
    assert_eq!(dump(&other), at_snapshot);
    assert!(Arc::ptr_eq(&reader.shared, &other.machine.as_ref().unwrap().1.shared), "readers follow");
    // A crash also ends the readers.
    drop(reader);
    other.log = rocks.log[..203].to_vec();
    other.restart(true);
    assert_eq!((other.applied(), dump(&other)), (203, at_snapshot.clone()));
    // A second installation shows that the snapshot itself is unchanged.
    other.machine().install(&snapshot, applied).unwrap();
    let replies = other.apply(&all[203..]);
    assert!(replies.iter().all(|r| matches!(r, Reply::Client(Ok(_)))));
    assert_eq!(dump(&other), whole);
    let left: Vec<_> =
        std::fs::read_dir(dir.path().join("other")).unwrap().map(|e| e.unwrap().file_name()).collect();
    let databases = left.iter().filter(|name| name.to_str().unwrap().starts_with("state-"));
    assert_eq!(databases.count(), 1, "{left:?}");
}

#[test]
fn an_unknown_format_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    drop(Stored::open(&path));
    let rewrite = |value: Option<Vec<u8>>| {
        let db =
            Database::open(PathIndexMode::RocksDb, &path.join("state-1"), &Blocks::new(1 << 20)).unwrap();
        db.write(&Changes::from([(keys::format(), value)])).unwrap();
    };
    let refused = |wanted: u32| match opened(PathIndexMode::RocksDb, &path) {
        Err(OpenStoreError::Format { found, known, .. }) => {
            assert_eq!((found, known), (wanted, FORMAT_VERSION))
        }
        other => panic!("{:?}", other.err()),
    };
    rewrite(Some(FormatRow { version: FORMAT_VERSION + 1 }.encode()));
    refused(FORMAT_VERSION + 1);
    rewrite(Some(vec![9]));
    refused(9);
    rewrite(None);
    refused(0);
    rewrite(Some(FormatRow { version: FORMAT_VERSION }.encode()));
    drop(Stored::open(&path));
    std::fs::write(path.join("current"), "nonsense").unwrap();
    let error = opened(PathIndexMode::RocksDb, &path).err().unwrap();
    assert!(matches!(error, OpenStoreError::Layout(LayoutError::Corrupt { .. })), "{error}");
}

#[test]
fn a_command_of_a_newer_program_stops_the_group() {
    let dir = tempfile::tempdir().unwrap();
    let mut rocks = Stored::open(&dir.path().join("filer"));
    let mut command = encode(&bootstrap()).to_vec();
    command[0] = 2;
    let result = rocks.machine().apply(vec![command.into()], bytes::Bytes::from_static(b"x"));
    assert!(matches!(result, Err(hay_consensus::StateError::NewerVersion { .. })), "{result:?}");
    // A known encoding version with an unknown command kind.
    let later = rocks
        .machine()
        .apply(vec![bytes::Bytes::from_static(&[1, 5, 0x7f])], bytes::Bytes::from_static(b"x"));
    assert!(later.unwrap_err().to_string().contains("newer program"));
    assert_eq!(rocks.machine().applied().unwrap(), None, "nothing of it was written");
}

#[tokio::test]
async fn what_is_not_in_memory_is_read_by_a_thread_that_may_wait() {
    let dir = tempfile::tempdir().unwrap();
    let mut rocks = Stored::open(&dir.path().join("filer"));
    rocks.apply(&commands(500));
    rocks.restart(false);
    let reader = rocks.machine.as_ref().unwrap().1.clone();
    // After a restart, the block cache is empty.
    {
        let view = reader.shared.view();
        let wanted = WantedChunks::default();
        let cold = query::resolve(&SnapshotRows::of(&view, Tier::Memory), &TOKEN, "d3/3", wanted);
        assert!(matches!(cold, Err(Refusal::Rows(RowsError::NotCached))), "{cold:?}");
    }
    let wanted = WantedChunks { count: 1, ..WantedChunks::default() };
    let (entry, chunks) =
        reader.query(Effort::Small, move |rows| query::resolve(rows, &TOKEN, "d3/3", wanted)).await.unwrap();
    assert_eq!((entry.size, chunks.len()), (103, 1));
    let view = reader.shared.view();
    let warm = query::resolve(&SnapshotRows::of(&view, Tier::Memory), &TOKEN, "d3/3", wanted);
    assert!(warm.is_ok(), "{warm:?}");
}

#[tokio::test]
async fn queries_are_of_one_moment_and_advice_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let (_machine, reader) = opened(PathIndexMode::RocksDb, dir.path()).unwrap();
    for (effort, later) in [(Effort::Small, 1), (Effort::Advice, 2)] {
        let (shared, key) = (reader.shared.clone(), keys::usage(tenant()));
        let write = move |n: u8| {
            let changes = Changes::from([(keys::usage(tenant()), Some(vec![n]))]);
            shared.db().write(&changes).unwrap();
        };
        write(1);
        let look = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let before = rows.get(&key)?;
            write(2);
            Ok((before, rows.get(&key)?))
        };
        let seen = reader.query(effort, look).await.unwrap();
        assert_eq!(seen, (Some(vec![1]), Some(vec![later])), "{effort:?}");
    }
}

#[test]
fn prints_what_a_put_and_a_resolve_cost() {
    let clock = SystemClock::shared();
    let dir = tempfile::tempdir().unwrap();
    let mut rocks = Stored::open(&dir.path().join("filer"));
    let all = commands(20_000);
    let start = clock.monotonic();
    for (n, batch) in all.chunks(16).enumerate() {
        let commands = batch.iter().map(encode).collect();
        rocks.machine().apply(commands, bytes::Bytes::copy_from_slice(&n.to_be_bytes())).unwrap();
    }
    let each = (clock.monotonic() - start).as_nanos() / 20_000;
    println!("apply of a put, 16 a batch: {each} ns");
    let view = rocks.machine.as_ref().unwrap().1.shared.view();
    let wanted = WantedChunks { count: 1, ..WantedChunks::default() };
    for n in 1..=20_000u64 {
        query::resolve(&SnapshotRows::of(&view, Tier::Disk), &TOKEN, &format!("d{}/{n}", n % 7), wanted)
            .unwrap();
    }
    let start = clock.monotonic();
    for n in 1..=20_000u64 {
        let n = n * 7919 % 20_000 + 1;
        let rows = SnapshotRows::of(&view, Tier::Disk);
        query::resolve(&rows, &TOKEN, &format!("d{}/{n}", n % 7), wanted).unwrap();
    }
    let each = (clock.monotonic() - start).as_nanos() / 20_000;
    println!("resolve with one chunk: {each} ns");
    audit(&rocks);
}

/// Rewrites the token's row with the same sequence of steps as the state machine.
fn rewrite_token(shared: &Shared, row: Option<Vec<u8>>, meanwhile: impl FnOnce()) {
    let changes = Changes::from([(keys::token(&TOKEN), row)]);
    assert!(shared.known.shut(changes.keys()));
    shared.db().write(&changes).unwrap();
    meanwhile();
    shared.known.open();
}

#[test]
fn a_revoked_token_is_at_hand_for_nobody() {
    // The memory engine is excluded, because an open snapshot blocks its writes.
    for mode in [PathIndexMode::LevelDb, PathIndexMode::RocksDb] {
        is_revoked(mode);
    }
}

fn is_revoked(mode: PathIndexMode) {
    let dir = tempfile::tempdir().unwrap();
    let mut rocks = Stored::open_in(mode, &dir.path().join("filer"));
    rocks.apply(&commands(3));
    let shared = rocks.machine.as_ref().unwrap().1.shared.clone();
    let key = keys::token(&TOKEN);
    let at_hand = || shared.known.get(shared.known.pass(), &key);
    assert_eq!(at_hand(), None);
    let view = shared.view();
    let early = SnapshotRows::of(&view, Tier::Disk);
    let row = early.get(&key).unwrap().unwrap();
    assert_eq!(at_hand(), Some(row.clone()), "a miss fills it");
    let mut during = None;
    rewrite_token(&shared, None, || {
        // Between the write and the reply, new snapshots see the write, and an older snapshot cannot refill
        // the cache.
        let view = shared.view();
        assert_eq!(SnapshotRows::of(&view, Tier::Disk).get(&key).unwrap(), None);
        assert_eq!(early.get(&key).unwrap(), Some(row.clone()), "its own snapshot");
        during = Some(view);
    });
    assert_eq!(early.get(&key).unwrap(), Some(row.clone()), "its own snapshot");
    assert_eq!(at_hand(), None, "a reader that read before the write put nothing back");
    let late = shared.view();
    assert_eq!(SnapshotRows::of(&late, Tier::Disk).get(&key).unwrap(), None);
    let refused = query::whoami(&SnapshotRows::of(&late, Tier::Disk), &TOKEN);
    assert!(matches!(refused, Err(Refusal::Failure(f)) if f.code == ErrorCode::Unauthenticated));
    // The token is restored. Snapshots from before or during a write must not get the newly cached row.
    let between = SnapshotRows::of(&late, Tier::Disk);
    rewrite_token(&shared, Some(row.clone()), || {});
    let now = shared.view();
    assert_eq!(SnapshotRows::of(&now, Tier::Disk).get(&key).unwrap(), Some(row.clone()));
    assert_eq!(at_hand(), Some(row));
    assert_eq!(between.get(&key).unwrap(), None, "its own snapshot, not what is at hand by now");
    let during = during.unwrap();
    assert_eq!(shared.known.get(during.pass, &key), None, "it began while a write was under way");
}

#[test]
fn directories_at_hand_follow_the_commands_and_files_stay_out() {
    let dir = tempfile::tempdir().unwrap();
    let mut rocks = Stored::open(&dir.path().join("filer"));
    rocks.apply(&commands(9));
    let shared = rocks.machine.as_ref().unwrap().1.shared.clone();
    let none = WantedChunks::default();
    let look = |path: &str| {
        let view = shared.view();
        query::resolve(&SnapshotRows::of(&view, Tier::Disk), &TOKEN, path, none).is_ok()
    };
    let at_hand =
        |path: &str| shared.known.get(shared.known.pass(), &keys::entry(tenant(), path.as_bytes())).is_some();
    assert!(look("d1/") && look("d1/1") && look("d2/"));
    assert!(at_hand("d1/") && at_hand("d2/") && !at_hand("d1/1"));
    let delete =
        Delete { path: "d1/".into(), condition: Condition::default(), recursive: true, idempotency: None };
    let command = ClientCommand {
        token: TOKEN,
        session: SessionId::from_random(9),
        sequence: 100,
        action: Action::Delete(delete),
    };
    rocks.apply(&[Proposal { wall_ms: START_MS + 100, op: Op::Client(command) }]);
    assert!(!look("d1/") && !look("d1/1") && look("d2/"));
    assert!(!at_hand("d1/") && at_hand("d2/"), "what did not change stays");
    let snapshot = dir.path().join("snapshot");
    std::fs::create_dir(&snapshot).unwrap();
    rocks.machine().snapshot(&snapshot).unwrap();
    rocks.machine().install(&snapshot, bytes::Bytes::from_static(b"x")).unwrap();
    assert!(!at_hand("d2/"), "another database");
    assert!(look("d2/") && at_hand("d2/"));
}

#[test]
fn readers_that_race_with_revocations_see_what_their_snapshots_hold() {
    PathIndexMode::ALL.into_iter().for_each(races);
}

fn races(mode: PathIndexMode) {
    use std::sync::atomic::{AtomicBool, Ordering};
    let dir = tempfile::tempdir().unwrap();
    let mut rocks = Stored::open_in(mode, &dir.path().join("filer"));
    rocks.apply(&commands(1));
    let shared = rocks.machine.as_ref().unwrap().1.shared.clone();
    let key = keys::token(&TOKEN);
    let row = shared.db().latest().get(&key).unwrap().unwrap();
    let over = AtomicBool::new(false);
    std::thread::scope(|threads| {
        for _ in 0..2 {
            threads.spawn(|| {
                while !over.load(Ordering::Acquire) {
                    let view = shared.view();
                    let rows = SnapshotRows::of(&view, Tier::Disk);
                    let seen = rows.get(&key).unwrap().is_some();
                    // A scan bypasses the cache.
                    let held = first(&rows, &keys::under(key.clone()), Order::Forward).unwrap().is_some();
                    let again = rows.get(&key).unwrap().is_some();
                    if (seen, again) != (held, held) {
                        over.store(true, Ordering::Release);
                    }
                    assert_eq!((seen, again), (held, held), "what is at hand is what the snapshot holds");
                }
            });
        }
        for n in 1..=1_000 {
            let there = n % 2 == 0;
            rewrite_token(&shared, there.then(|| row.clone()), || {});
            let view = shared.view();
            let seen = SnapshotRows::of(&view, Tier::Disk).get(&key).unwrap().is_some();
            if seen != there || over.load(Ordering::Acquire) {
                over.store(true, Ordering::Release);
                assert_eq!(seen, there, "rewrite {n} is through");
                break;
            }
        }
        over.store(true, Ordering::Release);
    });
}

/// Increments the counter of draining manifests without adding a manifest.
pub(crate) fn miscount_draining(dir: &Path) {
    let (_machine, reader) = opened(PathIndexMode::default(), dir).unwrap();
    let db = reader.shared.db();
    let row = db.latest().get(&keys::counters()).unwrap();
    let mut counters = row.map_or_else(Counters::default, |b| Counters::decode(&b).unwrap());
    counters.manifests_draining += 1;
    db.write(&Changes::from([(keys::counters(), Some(counters.encode()))])).unwrap();
    db.flush().unwrap();
}

#[test]
fn a_directory_that_lost_its_name_of_the_database_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut rocks = Stored::open(&path);
    rocks.apply(&commands(20));
    let before = dump(&rocks);
    rocks.restart(false);
    drop(rocks);
    std::fs::remove_file(path.join("current")).unwrap();
    let refused = || {
        matches!(opened(PathIndexMode::RocksDb, &path), Err(OpenStoreError::Layout(LayoutError::Lost { .. })))
    };
    assert!(refused(), "a command was applied in state-1");
    std::fs::rename(path.join("state-1"), path.join("state-7")).unwrap();
    assert!(refused(), "under whatever number");
    std::fs::create_dir(path.join("raft")).unwrap();
    std::fs::rename(path.join("state-7"), dir.path().join("away")).unwrap();
    assert!(refused(), "the log holds what was acknowledged");
    std::fs::rename(dir.path().join("away"), path.join("state-1")).unwrap();
    std::fs::write(path.join("current"), "state-1\n").unwrap();
    assert_eq!(dump(&Stored::open(&path)), before);
}

#[test]
fn what_a_crash_of_the_very_first_start_left_is_no_obstacle() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    drop(Stored::open(&path));
    std::fs::remove_file(path.join("current")).unwrap();
    drop(Stored::open(&path));
    // An interrupted creation is quarantined, because it cannot be distinguished from corruption.
    std::fs::remove_file(path.join("current")).unwrap();
    std::fs::remove_file(path.join("state-1/CURRENT")).unwrap();
    drop(Stored::open(&path));
    assert!(path.join("unused-state-1-0").exists() && path.join("state-1").exists());
}

#[test]
fn another_engine_than_before_is_refused_with_the_way_out() {
    for (mode, wanted) in PathIndexMode::ALL.into_iter().flat_map(|a| PathIndexMode::ALL.map(|b| (a, b))) {
        let dir = tempfile::tempdir().unwrap();
        let mut stored = Stored::open_in(mode, dir.path());
        stored.apply(&commands(3));
        drop(stored);
        match opened(wanted, dir.path()) {
            Ok(_) => assert_eq!(mode, wanted),
            Err(error) => {
                let said = error.to_string();
                assert!(mode != wanted && said.contains(mode.flags()), "{said}");
                assert!(said.contains("hay filer convert"), "{said}");
            }
        }
    }
}

/// An engine scans the tombstone of every deleted row until it compacts.
#[test]
fn a_look_at_a_queue_does_not_begin_with_all_that_was_ever_taken_from_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut stored = Stored::open(&dir.path().join("filer"));
    let mut act = |op| stored.counted(op);
    act(Op::Tick);
    let over = |n| (keys::idempotency_expiry(n, PrincipalId::from_random(1), "key"), Mark.encode());
    act(Op::Load { rows: (0..3_000).map(over).collect() });
    while let (Reply::Swept { more: true, .. }, _) = act(Op::Expire) {}
    // This call skips the tombstones of the previous one.
    act(Op::Expire);
    let (reply, passed) = act(Op::Expire);
    assert_eq!(reply, Reply::Swept { done: 0, more: false });
    assert!(passed < 100, "{passed} rows that are gone were passed over");
}

/// The same for a directory and a deleted tenant's tree, which are removed from the last entry to the first.
#[test]
fn a_step_of_a_removal_does_not_begin_with_all_that_those_before_have_removed() {
    use hay_common::ids::{EntryId, TenantId};
    use hay_namespace::limits::DELETE_BATCH_MAX;
    let dir = tempfile::tempdir().unwrap();
    let mut stored = Stored::open(&dir.path().join("filer"));
    stored.apply(&commands(0));
    let mut sequence = 0;
    let mut by_client = |action| {
        sequence += 1;
        Op::Client(ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence, action })
    };
    let administer = |change| Action::Administer(Administer { change, idempotency: None });
    let (other, root) = (TenantId::from_random(70), EntryId::from_random(71));
    let create = Change::CreateTenant { name: "other".into(), tenant: other, root };
    stored.counted(by_client(administer(create)));
    for tree in [tenant(), other] {
        let directory = EntryRow::directory(EntryId::from_random(72), START_MS);
        let file = EntryRow { content: hay_namespace::schema::values::Content::Empty, ..directory.clone() };
        let files = (0..7 * DELETE_BATCH_MAX).map(|n| (format!("d/{n:04}"), file.encode()));
        let rows = files.chain([("d/".to_owned(), directory.encode())]);
        let rows = rows.map(|(path, row)| (keys::entry(tree, path.as_bytes()), row)).collect();
        stored.counted(Op::Load { rows });
    }
    let is_cheap = |passed: u64, of: &str| {
        assert!(passed < 2 * DELETE_BATCH_MAX as u64, "{of}: {passed} rows that are gone were passed over");
    };
    loop {
        let (reply, passed) = stored.counted(by_client(delete("d/", true)));
        is_cheap(passed, "a directory");
        let Reply::Client(Ok(Answer::Deleted { more, .. })) = reply else { panic!("{reply:?}") };
        if !more {
            break;
        }
    }
    stored.counted(by_client(administer(Change::DeleteTenant { tenant: other })));
    loop {
        let (reply, passed) = stored.counted(Op::ClearTenants);
        is_cheap(passed, "a tenant");
        if reply == (Reply::Swept { done: 0, more: false }) {
            break;
        }
    }
}
