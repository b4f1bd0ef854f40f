//! Tests of the embedded store: all engines against the reference model, snapshots and caches.

mod access_cache;
mod conversions;
mod corruption;
mod crashes;
mod deleted_rows;
mod entry_cache;
mod group;
mod inline_reads;
mod key_filter;
mod per_tenant;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::clock::SystemClock;
use hay_common::disk::{Disk, RealDisk};
use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, SessionId};
use hay_consensus::StateMachine;
use hay_namespace::command::*;
use hay_namespace::model::*;
use hay_namespace::query::{self, ChunkRange};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{MemoryRows, Order, Rows, RowsError, first};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::*;

use super::cached_rows::SnapshotRows;
use super::engine::{BlockCache, Changes, Database, ReadMode};
use super::shared::Shared;
use super::*;

/// A state machine and the log to replay into it.
struct TestStore {
    mode: PathIndexMode,
    dir: PathBuf,
    machine: Option<(Machine, Reader)>,
    log: Vec<bytes::Bytes>,
}

fn open_store(mode: PathIndexMode, dir: &Path) -> Result<(Machine, Reader), OpenStoreError> {
    open(dir, mode, 8 << 20, RealDisk::shared())
}

impl TestStore {
    fn open(dir: &Path) -> Self {
        Self::open_in(PathIndexMode::RocksDb, dir)
    }

    fn open_in(mode: PathIndexMode, dir: &Path) -> Self {
        let machine = Some(open_store(mode, dir).unwrap());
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
    fn apply_counting(&mut self, op: Op) -> (Reply, u64) {
        use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
        let from = self.log.len();
        self.log.push(encode(&Proposal { wall_ms: START_MS, op }));
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut perf = PerfContext::default();
        perf.reset();
        let reply = self.apply_log(from).remove(0);
        let skipped = perf.metric(PerfMetric::InternalDeleteSkippedCount);
        set_perf_stats(PerfStatsLevel::Disable);
        (reply, skipped)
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
    let file_sizes = |dir: &Path| {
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
        let before = file_sizes(from);
        let copied = std::panic::catch_unwind(|| copy_dir(from, to));
        if copied.is_ok() && file_sizes(from) == before {
            return;
        }
        std::fs::remove_dir_all(to).unwrap();
    }
}

impl Engine for TestStore {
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

    fn read(&self, query: &mut dyn FnMut(&dyn Rows)) {
        let view = self.machine.as_ref().unwrap().1.shared.view();
        query(&SnapshotRows::new(&view, ReadMode::Disk));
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
        self.machine = Some(open_store(self.mode, &self.dir).unwrap());
        let applied = self.applied();
        assert!(applied <= self.log.len());
        let keeps_all = !crash && self.mode != PathIndexMode::Memory;
        assert!(!keeps_all || applied == self.log.len(), "a clean shutdown loses nothing");
        self.apply_log(applied);
    }
}

/// Runs the same random histories on every engine, checking each reply against the reference model.
fn run_random_histories(mode: PathIndexMode) {
    let mut operations = 0;
    let seeds = hay_simulated_disk::seed_count(32) as usize;
    for seed in (1000..).take(seeds) {
        let run = std::panic::catch_unwind(|| {
            let dir = tempfile::tempdir().unwrap();
            let mut engine = TestStore::open_in(mode, &dir.path().join("filer"));
            let mut history = History::new(&mut engine, seed);
            history.run(120);
            history.finish();
            engine.log.len()
        });
        operations += run.unwrap_or_else(|_| panic!("{mode}, seed {seed}"));
    }
    assert!(operations >= seeds * 10_000 / 32, "{operations}");
}

#[test]
fn random_histories_match_the_model_on_memory() {
    run_random_histories(PathIndexMode::Memory);
}

#[test]
fn random_histories_match_the_model_on_leveldb() {
    run_random_histories(PathIndexMode::LevelDb);
}

#[test]
fn random_histories_match_the_model_on_rocksdb() {
    run_random_histories(PathIndexMode::RocksDb);
}

#[test]
fn random_histories_match_the_model_on_per_tenant_rocksdb() {
    run_random_histories(PathIndexMode::RocksDbPerTenant);
}

fn commands(count: u64) -> Vec<Proposal> {
    let session = SessionId::from_random(9);
    let mut all =
        vec![bootstrap(), Proposal { wall_ms: START_MS, op: Op::OpenSessions { sessions: vec![session] } }];
    all.extend((1..=count).map(|n| {
        let put_file = put(&format!("d{}/{n}", n % 7), with_copy(n, u128::from(n) + 100));
        let command = ClientCommand { token: TOKEN, session, sequence: n, action: Action::PutFile(put_file) };
        Proposal { wall_ms: START_MS + n, op: Op::Client(command) }
    }));
    all
}

#[test]
fn sharing_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        multi_tenant::check_shares(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn charging_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        charging_suite::check_charging(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

/// Each crash keeps only what the engine had flushed.
#[test]
fn random_sharing_with_crashes_on_all_engines() {
    for (mode, seed) in PathIndexMode::ALL.into_iter().zip(100..) {
        let dir = tempfile::tempdir().unwrap();
        println!("{mode}, seed {seed}");
        sharing_history::run_sharing_history(
            &mut TestStore::open_in(mode, &dir.path().join("filer")),
            seed,
            120,
        );
    }
}

#[test]
fn trash_and_snapshots_on_all_engines() {
    for (seed, mode) in (0..).zip(PathIndexMode::ALL) {
        let dir = tempfile::tempdir().unwrap();
        let mut store = TestStore::open_in(mode, &dir.path().join("filer"));
        hay_namespace::model::undo_suite::run_undo_history(&mut store, seed, 80);
    }
}

#[test]
fn directory_quotas_on_all_engines() {
    for (seed, mode) in (0..).zip(PathIndexMode::ALL) {
        let dir = tempfile::tempdir().unwrap();
        let mut store = TestStore::open_in(mode, &dir.path().join("filer"));
        hay_namespace::model::quota_suite::run_quota_history(&mut store, seed, 200);
    }
}

#[test]
fn chunking_policies_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        chunking_suite::check_chunking(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn encryption_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        encryption_suite::check_encryption(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn links_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        link_suite::check_links(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn shared_namespaces_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        namespace_suite::check_shared_namespaces(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn resumable_uploads_on_all_engines() {
    for (mode, seed) in PathIndexMode::ALL.into_iter().zip(100..) {
        let dir = tempfile::tempdir().unwrap();
        upload_history::UploadHistory::new(&mut TestStore::open_in(mode, &dir.path().join("filer")), seed)
            .run(150);
    }
}

#[test]
fn s3_versions_and_parts_on_all_engines() {
    for (mode, seed) in PathIndexMode::ALL.into_iter().zip(10..) {
        let dir = tempfile::tempdir().unwrap();
        let mut store = TestStore::open_in(mode, &dir.path().join("filer"));
        let mut history = s3_suite::S3History::new(&mut store, seed);
        history.run(80);
        history.delete_tenant();
    }
}

#[test]
fn manifest_dedup_on_all_engines() {
    for (mode, seed) in PathIndexMode::ALL.into_iter().zip(300..) {
        let dir = tempfile::tempdir().unwrap();
        leaf_suite::run_leaf_history(&mut TestStore::open_in(mode, &dir.path().join("filer")), seed, 25);
    }
}

#[test]
fn compose_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        compose_suite::check_compose(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn users_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        principal_suite::check_principals(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn audit_log_on_all_engines() {
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        audit_suite::check_audit_log(&mut TestStore::open_in(mode, &dir.path().join("filer")));
    }
}

#[test]
fn all_engines_hold_the_same_rows() {
    let mut memory = MemoryRows::new();
    let replies: Vec<_> = commands(200).chunks(17).map(|batch| Engine::apply(&mut memory, batch)).collect();
    for mode in PathIndexMode::ALL {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = TestStore::open_in(mode, &dir.path().join("filer"));
        assert!(commands(200).chunks(17).map(|batch| engine.apply(batch)).eq(replies.iter().cloned()));
        assert_eq!(dump(&engine), dump(&memory), "{mode}");
    }
}

#[test]
fn snapshot_is_durable_and_installs_on_any_engine() {
    for mode in PathIndexMode::ALL {
        // Also install it on a member with a different engine.
        for other in PathIndexMode::ALL {
            check_install(mode, other);
        }
    }
}

fn check_install(mode: PathIndexMode, other: PathIndexMode) {
    let dir = tempfile::tempdir().unwrap();
    let mut store = TestStore::open_in(mode, &dir.path().join("filer"));
    let all = commands(300);
    store.apply(&all[..203]);
    let at_snapshot = dump(&store);
    let snapshot = dir.path().join("snapshot");
    std::fs::create_dir(&snapshot).unwrap();
    store.machine().snapshot(&snapshot).unwrap();
    // The log is purged below the snapshot, so a crash right after it must lose nothing that it covers.
    let crashed = dir.path().join("crashed");
    crash_copy(&store.dir, &crashed);
    let crashed = TestStore::open_in(mode, &crashed);
    assert_eq!((crashed.applied(), dump(&crashed)), (203, at_snapshot.clone()));
    store.apply(&all[203..]);
    let all_rows = dump(&store);
    store.restart(true);
    assert_eq!(dump(&store), all_rows);
    // Another member installs the snapshot over its own state, and keeps it across a crash.
    let mut other = TestStore::open_in(other, &dir.path().join("other"));
    other.apply(&all[..20]);
    let reader = other.machine.as_ref().unwrap().1.clone();
    let applied = bytes::Bytes::copy_from_slice(&203u64.to_be_bytes());
    other.machine().install(&snapshot, applied.clone()).unwrap();
    assert_eq!(dump(&other), at_snapshot);
    assert!(
        Arc::ptr_eq(&reader.shared, &other.machine.as_ref().unwrap().1.shared),
        "existing readers see the installed database"
    );
    // A crash also ends the readers.
    drop(reader);
    other.log = store.log[..203].to_vec();
    other.restart(true);
    assert_eq!((other.applied(), dump(&other)), (203, at_snapshot.clone()));
    // A second installation shows that the snapshot itself is unchanged.
    other.machine().install(&snapshot, applied).unwrap();
    let replies = other.apply(&all[203..]);
    assert!(replies.iter().all(|r| matches!(r, Reply::Client(Ok(_)))));
    assert_eq!(dump(&other), all_rows);
    let file_names: Vec<_> =
        std::fs::read_dir(dir.path().join("other")).unwrap().map(|e| e.unwrap().file_name()).collect();
    let databases = file_names.iter().filter(|name| name.to_str().unwrap().starts_with("state-"));
    assert_eq!(databases.count(), 1, "{file_names:?}");
}

#[test]
fn unknown_format_is_refused_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    drop(TestStore::open(&path));
    let rewrite = |value: Option<Vec<u8>>| {
        let db =
            Database::open(PathIndexMode::RocksDb, &path.join("state-1"), &BlockCache::new(1 << 20)).unwrap();
        db.write(&Changes::from([(keys::format(), value)])).unwrap();
    };
    let refused = |expected: u32| match open_store(PathIndexMode::RocksDb, &path) {
        Err(OpenStoreError::Format { found, known, .. }) => {
            assert_eq!((found, known), (expected, FORMAT_VERSION))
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
    drop(TestStore::open(&path));
    std::fs::write(path.join("current"), "nonsense").unwrap();
    let error = open_store(PathIndexMode::RocksDb, &path).err().unwrap();
    assert!(matches!(error, OpenStoreError::Layout(LayoutError::Corrupt { .. })), "{error}");
}

#[test]
fn command_of_a_newer_release_stops_the_machine() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = TestStore::open(&dir.path().join("filer"));
    let mut command = encode(&bootstrap()).to_vec();
    command[0] = 2;
    let result = store.machine().apply(vec![command.into()], bytes::Bytes::from_static(b"x"));
    assert!(matches!(result, Err(hay_consensus::StateError::NewerVersion { .. })), "{result:?}");
    // A known encoding version with an unknown command kind.
    let later = store
        .machine()
        .apply(vec![bytes::Bytes::from_static(&[1, 5, 0x7f])], bytes::Bytes::from_static(b"x"));
    let Err(hay_consensus::StateError::Engine(cause)) = later else { panic!("{later:?}") };
    assert!(cause.to_string().contains("upgrade this program"));
    assert_eq!(store.machine().applied().unwrap(), None, "nothing was applied");
}

#[tokio::test]
async fn cache_miss_reruns_the_query_on_a_blocking_thread() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = TestStore::open(&dir.path().join("filer"));
    store.apply(&commands(500));
    store.restart(false);
    let reader = store.machine.as_ref().unwrap().1.clone();
    // After a restart, the block cache is empty.
    {
        let view = reader.shared.view();
        let chunk_range = ChunkRange::default();
        let cold = query::resolve(&SnapshotRows::new(&view, ReadMode::Memory), &TOKEN, "d3/3", chunk_range);
        assert!(matches!(cold, Err(Refusal::Rows(RowsError::NotCached))), "{cold:?}");
    }
    let chunk_range = ChunkRange { count: 1, ..ChunkRange::default() };
    let (entry, chunks) = reader
        .query(Effort::Small, move |rows| query::resolve(rows, &TOKEN, "d3/3", chunk_range))
        .await
        .unwrap();
    assert_eq!((entry.size, chunks.len()), (103, 1));
    let view = reader.shared.view();
    let warm = query::resolve(&SnapshotRows::new(&view, ReadMode::Memory), &TOKEN, "d3/3", chunk_range);
    assert!(warm.is_ok(), "{warm:?}");
}

#[tokio::test]
async fn only_advisory_queries_skip_the_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (_machine, reader) = open_store(PathIndexMode::RocksDb, dir.path()).unwrap();
    for (effort, later) in [(Effort::Small, 1), (Effort::Advisory, 2)] {
        let (shared, key) = (reader.shared.clone(), keys::usage(tenant()));
        let write = move |n: u8| {
            let changes = Changes::from([(keys::usage(tenant()), Some(vec![n]))]);
            shared.db().write(&changes).unwrap();
        };
        write(1);
        let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let before = rows.get(&key)?;
            write(2);
            Ok((before, rows.get(&key)?))
        };
        let seen = reader.query(effort, query).await.unwrap();
        assert_eq!(seen, (Some(vec![1]), Some(vec![later])), "{effort:?}");
    }
}

#[test]
fn prints_put_and_resolve_latency() {
    let clock = SystemClock::shared();
    let dir = tempfile::tempdir().unwrap();
    let mut store = TestStore::open(&dir.path().join("filer"));
    let all = commands(20_000);
    let start = clock.monotonic();
    for (n, batch) in all.chunks(16).enumerate() {
        let commands = batch.iter().map(encode).collect();
        store.machine().apply(commands, bytes::Bytes::copy_from_slice(&n.to_be_bytes())).unwrap();
    }
    let latency_ns = (clock.monotonic() - start).as_nanos() / 20_000;
    println!("put in batches of 16: {latency_ns} ns each");
    let view = store.machine.as_ref().unwrap().1.shared.view();
    let chunk_range = ChunkRange { count: 1, ..ChunkRange::default() };
    for n in 1..=20_000u64 {
        query::resolve(
            &SnapshotRows::new(&view, ReadMode::Disk),
            &TOKEN,
            &format!("d{}/{n}", n % 7),
            chunk_range,
        )
        .unwrap();
    }
    let start = clock.monotonic();
    for n in 1..=20_000u64 {
        let n = n * 7919 % 20_000 + 1;
        let rows = SnapshotRows::new(&view, ReadMode::Disk);
        query::resolve(&rows, &TOKEN, &format!("d{}/{n}", n % 7), chunk_range).unwrap();
    }
    let latency_ns = (clock.monotonic() - start).as_nanos() / 20_000;
    println!("resolve with one chunk: {latency_ns} ns");
    audit(&store);
}

/// Rewrites the token's row with the same sequence of steps as the state machine.
fn rewrite_token(shared: &Shared, row: Option<Vec<u8>>, meanwhile: impl FnOnce()) {
    let changes = Changes::from([(keys::token(&TOKEN), row)]);
    assert!(shared.cache.invalidate(changes.keys()));
    shared.db().write(&changes).unwrap();
    meanwhile();
    shared.cache.enable();
}

#[test]
fn revoked_token_leaves_the_cache() {
    // The memory engine is excluded, because an open snapshot blocks its writes.
    for mode in [PathIndexMode::LevelDb, PathIndexMode::RocksDb] {
        check_revocation(mode);
    }
}

fn check_revocation(mode: PathIndexMode) {
    let dir = tempfile::tempdir().unwrap();
    let mut store = TestStore::open_in(mode, &dir.path().join("filer"));
    store.apply(&commands(3));
    let shared = store.machine.as_ref().unwrap().1.shared.clone();
    let key = keys::token(&TOKEN);
    let cached = || shared.cache.get(shared.cache.cache_token(), &key);
    assert_eq!(cached(), None);
    let view = shared.view();
    let early = SnapshotRows::new(&view, ReadMode::Disk);
    let row = early.get(&key).unwrap().unwrap();
    assert_eq!(cached(), Some(row.clone()), "a miss fills the cache");
    let mut during = None;
    rewrite_token(&shared, None, || {
        // Between the write and the reply, new snapshots see the write, and an older snapshot cannot refill
        // the cache.
        let view = shared.view();
        assert_eq!(SnapshotRows::new(&view, ReadMode::Disk).get(&key).unwrap(), None);
        assert_eq!(early.get(&key).unwrap(), Some(row.clone()), "a reader sees its own snapshot");
        during = Some(view);
    });
    assert_eq!(early.get(&key).unwrap(), Some(row.clone()), "a reader sees its own snapshot");
    assert_eq!(cached(), None, "an older reader must not refill the cache");
    let late = shared.view();
    assert_eq!(SnapshotRows::new(&late, ReadMode::Disk).get(&key).unwrap(), None);
    let refused = query::whoami(&SnapshotRows::new(&late, ReadMode::Disk), &TOKEN);
    assert!(matches!(refused, Err(Refusal::Failure(f)) if f.code == ErrorCode::Unauthenticated));
    // The token is restored. Snapshots from before or during a write must not get the newly cached row.
    let between = SnapshotRows::new(&late, ReadMode::Disk);
    rewrite_token(&shared, Some(row.clone()), || {});
    let now = shared.view();
    assert_eq!(SnapshotRows::new(&now, ReadMode::Disk).get(&key).unwrap(), Some(row.clone()));
    assert_eq!(cached(), Some(row));
    assert_eq!(between.get(&key).unwrap(), None, "a reader sees its snapshot, not the newer cached row");
    let during = during.unwrap();
    assert_eq!(
        shared.cache.get(during.cache_token, &key),
        None,
        "a reader that started during a write bypasses the cache"
    );
}

#[test]
fn cache_tracks_directories_but_not_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = TestStore::open(&dir.path().join("filer"));
    store.apply(&commands(9));
    let shared = store.machine.as_ref().unwrap().1.shared.clone();
    let none = ChunkRange::default();
    let query = |path: &str| {
        let view = shared.view();
        query::resolve(&SnapshotRows::new(&view, ReadMode::Disk), &TOKEN, path, none).is_ok()
    };
    let cached = |path: &str| {
        shared.cache.get(shared.cache.cache_token(), &keys::entry(tenant(), path.as_bytes())).is_some()
    };
    assert!(query("d1/") && query("d1/1") && query("d2/"));
    assert!(cached("d1/") && cached("d2/") && !cached("d1/1"));
    let delete =
        Delete { path: "d1/".into(), condition: Condition::default(), recursive: true, idempotency: None };
    let command = ClientCommand {
        token: TOKEN,
        session: SessionId::from_random(9),
        sequence: 100,
        action: Action::Delete(delete),
    };
    store.apply(&[Proposal { wall_ms: START_MS + 100, op: Op::Client(command) }]);
    assert!(!query("d1/") && !query("d1/1") && query("d2/"));
    assert!(!cached("d1/") && cached("d2/"), "unchanged rows stay cached");
    let snapshot = dir.path().join("snapshot");
    std::fs::create_dir(&snapshot).unwrap();
    store.machine().snapshot(&snapshot).unwrap();
    store.machine().install(&snapshot, bytes::Bytes::from_static(b"x")).unwrap();
    assert!(!cached("d2/"), "installing a snapshot clears the cache");
    assert!(query("d2/") && cached("d2/"));
}

#[test]
fn cache_matches_the_snapshot_during_revocations() {
    PathIndexMode::ALL.into_iter().for_each(check_revocation_race);
}

fn check_revocation_race(mode: PathIndexMode) {
    use std::sync::atomic::{AtomicBool, Ordering};
    let dir = tempfile::tempdir().unwrap();
    let mut store = TestStore::open_in(mode, &dir.path().join("filer"));
    store.apply(&commands(1));
    let shared = store.machine.as_ref().unwrap().1.shared.clone();
    let key = keys::token(&TOKEN);
    let row = shared.db().latest().get(&key).unwrap().unwrap();
    let should_stop = AtomicBool::new(false);
    std::thread::scope(|threads| {
        for _ in 0..2 {
            threads.spawn(|| {
                while !should_stop.load(Ordering::Acquire) {
                    let view = shared.view();
                    let rows = SnapshotRows::new(&view, ReadMode::Disk);
                    let seen = rows.get(&key).unwrap().is_some();
                    // A scan bypasses the cache.
                    let in_snapshot =
                        first(&rows, &keys::under(key.clone()), Order::Forward).unwrap().is_some();
                    let again = rows.get(&key).unwrap().is_some();
                    if (seen, again) != (in_snapshot, in_snapshot) {
                        should_stop.store(true, Ordering::Release);
                    }
                    assert_eq!((seen, again), (in_snapshot, in_snapshot), "the cache matches the snapshot");
                }
            });
        }
        for n in 1..=1_000 {
            let exists = n % 2 == 0;
            rewrite_token(&shared, exists.then(|| row.clone()), || {});
            let view = shared.view();
            let seen = SnapshotRows::new(&view, ReadMode::Disk).get(&key).unwrap().is_some();
            if seen != exists || should_stop.load(Ordering::Acquire) {
                should_stop.store(true, Ordering::Release);
                assert_eq!(seen, exists, "rewrite {n} is visible");
                break;
            }
        }
        should_stop.store(true, Ordering::Release);
    });
}

/// Increments the counter of draining manifests without adding a manifest.
pub(crate) fn corrupt_draining_counter(dir: &Path) {
    let (_machine, reader) = open_store(PathIndexMode::default(), dir).unwrap();
    let db = reader.shared.db();
    let row = db.latest().get(&keys::counters()).unwrap();
    let mut counters = row.map_or_else(Counters::default, |b| Counters::decode(&b).unwrap());
    counters.manifests_draining += 1;
    db.write(&Changes::from([(keys::counters(), Some(counters.encode()))])).unwrap();
    db.flush().unwrap();
}

#[test]
fn missing_current_file_is_refused_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut store = TestStore::open(&path);
    store.apply(&commands(20));
    let before = dump(&store);
    store.restart(false);
    drop(store);
    std::fs::remove_file(path.join("current")).unwrap();
    let refused = || {
        matches!(
            open_store(PathIndexMode::RocksDb, &path),
            Err(OpenStoreError::Layout(LayoutError::Lost { .. }))
        )
    };
    assert!(refused(), "a command was applied in state-1");
    std::fs::rename(path.join("state-1"), path.join("state-7")).unwrap();
    assert!(refused(), "the database's number does not matter");
    std::fs::create_dir(path.join("raft")).unwrap();
    std::fs::rename(path.join("state-7"), dir.path().join("away")).unwrap();
    assert!(refused(), "a Raft log exists");
    std::fs::rename(dir.path().join("away"), path.join("state-1")).unwrap();
    std::fs::write(path.join("current"), "state-1\n").unwrap();
    assert_eq!(dump(&TestStore::open(&path)), before);
}

#[test]
fn crash_during_first_start_is_recovered() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    drop(TestStore::open(&path));
    std::fs::remove_file(path.join("current")).unwrap();
    drop(TestStore::open(&path));
    // An interrupted creation is quarantined, because it cannot be distinguished from corruption.
    std::fs::remove_file(path.join("current")).unwrap();
    std::fs::remove_file(path.join("state-1/CURRENT")).unwrap();
    drop(TestStore::open(&path));
    assert!(path.join("unused-state-1-0").exists() && path.join("state-1").exists());
}

#[test]
fn engine_mismatch_error_names_the_remedy() {
    for (mode, configured) in PathIndexMode::ALL.into_iter().flat_map(|a| PathIndexMode::ALL.map(|b| (a, b)))
    {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = TestStore::open_in(mode, dir.path());
        engine.apply(&commands(3));
        drop(engine);
        match open_store(configured, dir.path()) {
            Ok(_) => assert_eq!(mode, configured),
            Err(error) => {
                let message = error.to_string();
                assert!(mode != configured && message.contains(mode.flags()), "{message}");
                assert!(message.contains("hay filer convert"), "{message}");
            }
        }
    }
}

/// An engine scans the tombstone of every deleted row until it compacts.
#[test]
fn queue_poll_skips_old_tombstones() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = TestStore::open(&dir.path().join("filer"));
    let mut apply_op = |op| engine.apply_counting(op);
    apply_op(Op::Tick);
    let expiry_row =
        |n| (keys::idempotency_expiry(n, PrincipalId::from_random(1), "key"), EmptyValue.encode());
    apply_op(Op::Load { rows: (0..3_000).map(expiry_row).collect() });
    while let (Reply::Progress { more: true, .. }, _) = apply_op(Op::Expire) {}
    // This call skips the tombstones of the previous one.
    apply_op(Op::Expire);
    let (reply, skipped) = apply_op(Op::Expire);
    assert_eq!(reply, Reply::Progress { done: 0, more: false });
    assert!(skipped < 100, "{skipped} tombstones were scanned");
}

/// A directory and a deleted tenant's tree are removed from the last entry to the first, leaving tombstones.
#[test]
fn batched_removal_skips_old_tombstones() {
    use hay_common::ids::{EntryId, TenantId};
    use hay_namespace::limits::DELETE_BATCH_MAX;
    let dir = tempfile::tempdir().unwrap();
    let mut engine = TestStore::open(&dir.path().join("filer"));
    engine.apply(&commands(0));
    let mut sequence = 0;
    let mut by_client = |action| {
        sequence += 1;
        Op::Client(ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence, action })
    };
    let administer = |change| Action::Administer(Administer { change, idempotency: None });
    let (other, root) = (TenantId::from_random(70), EntryId::from_random(71));
    let create = Change::CreateTenant { name: "other".into(), tenant: other, root };
    engine.apply_counting(by_client(administer(create)));
    for tree in [tenant(), other] {
        let directory = EntryRow::directory(EntryId::from_random(72), START_MS);
        let file = EntryRow { content: hay_namespace::schema::values::Content::Empty, ..directory.clone() };
        let files = (0..7 * DELETE_BATCH_MAX).map(|n| (format!("d/{n:04}"), file.encode()));
        let rows = files.chain([("d/".to_owned(), directory.encode())]);
        let rows = rows.map(|(path, row)| (keys::entry(tree, path.as_bytes()), row)).collect();
        engine.apply_counting(Op::Load { rows });
    }
    let assert_few_tombstones = |skipped: u64, subject: &str| {
        assert!(skipped < 2 * DELETE_BATCH_MAX as u64, "{subject}: {skipped} tombstones were scanned");
    };
    loop {
        let (reply, skipped) = engine.apply_counting(by_client(delete("d/", true)));
        assert_few_tombstones(skipped, "a directory");
        let Reply::Client(Ok(Answer::Deleted { more, .. })) = reply else { panic!("{reply:?}") };
        if !more {
            break;
        }
    }
    engine.apply_counting(by_client(administer(Change::DeleteTenant { tenant: other })));
    loop {
        let (reply, skipped) = engine.apply_counting(Op::ClearTenants);
        assert_few_tombstones(skipped, "a tenant");
        if reply == (Reply::Progress { done: 0, more: false }) {
            break;
        }
    }
}
