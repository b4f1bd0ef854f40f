//! Tests the on-disk needle index: the store behaves the same, memory use stays low, and no damage to the
//! index files loses a needle.

use std::process::Command;

use hay_common::process::anonymous_bytes;
use hay_kv::{Batch, Engine, LevelDb, RocksDb};
use hay_simulated_disk::is_soak_run;

use super::checks::{check, errors, repair};
use super::*;
use crate::limits::INDEX_CHANGES_MAX;

const NEEDLES: u128 = 3_000;
const ON_DISK: [IndexMode; 2] = [IndexMode::LevelDb, IndexMode::RocksDb];

fn name(mode: IndexMode) -> &'static str {
    match mode {
        IndexMode::Memory => "memory",
        IndexMode::LevelDb => "leveldb",
        IndexMode::RocksDb => "rocksdb",
    }
}

/// The directory of a store's index database.
fn index(store: &Path, mode: IndexMode) -> PathBuf {
    store.join(format!("index.{}", name(mode)))
}

fn engine(store: &Path, mode: IndexMode) -> Box<dyn Engine> {
    match mode {
        IndexMode::LevelDb => Box::new(LevelDb::open(&index(store, mode), 1 << 20).unwrap()),
        _ => Box::new(RocksDb::open(&index(store, mode), 1 << 20).unwrap()),
    }
}

fn open_with(mode: IndexMode, dir: &Path) -> Store {
    try_open(StoreConfig { needle_index: mode, ..config(dir) }, Arc::new(UnsyncedDisk)).unwrap()
}

/// Runs tests of this binary in a child process whose stores use an on-disk index.
fn run(mode: IndexMode, tests: &[&str], settings: &[(&str, &str)]) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(tests).env(INDEX, name(mode)).envs(settings.iter().copied());
    let ended = command.output().unwrap();
    let output = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "{output}\n{}", String::from_utf8_lossy(&ended.stderr));
    assert!(!output.contains(" 0 passed"), "{output}");
}

#[test]
fn store_tests_pass_with_rocksdb_index() {
    run_store_tests(IndexMode::RocksDb);
}

#[test]
fn store_tests_pass_with_leveldb_index() {
    run_store_tests(IndexMode::LevelDb);
}

fn run_store_tests(mode: IndexMode) {
    let mut modules = vec!["basic", "compactions", "rebuilds", "scrubs", "fills", "crashes", "known_bugs"];
    // Both engines are behind one trait, so `make test-all` runs the random histories on one of them.
    if is_soak_run() || mode == IndexMode::RocksDb {
        modules.extend(["model", "killed"]);
    }
    let modules: Vec<_> = modules.iter().map(|module| format!("store::tests::{module}::")).collect();
    let mut tests: Vec<_> = modules.iter().map(String::as_str).collect();
    // Skip tests that inspect checkpoint files, or that restart once per byte, which is slow when each
    // startup opens a database.
    for other in [
        "clean_shutdown_writes_a_checkpoint",
        "checkpoints_are_written_during",
        "checkpoint_of_another_incarnation",
        "closed_or_sealed_volume_has_no",
        "files_of_a_newer_format",
        "files_of_different_incarnations",
        "truncated_last_batch",
        // This test covers the index types itself.
        "killed::points",
    ] {
        tests.extend(["--skip", other]);
    }
    run(mode, &tests, &[]);
}

async fn append_keys(store: &Store, keys: std::ops::Range<u128>) {
    for from in keys.clone().step_by(500) {
        let needles = (from..keys.end.min(from + 500)).map(|key| needle(key, 20)).collect();
        assert!(store.append(SMALL, needles).await.iter().all(Result::is_ok));
    }
}

/// Writes a volume with some needles deleted before its seal and some after.
async fn write_volume(store: &Store) {
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    append_keys(store, 0..NEEDLES).await;
    delete(store, 0..10);
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(store, SMALL);
    delete(store, 10..20);
}

fn delete(store: &Store, keys: std::ops::Range<u128>) {
    let count = (keys.end - keys.start) as usize;
    let names = keys.map(|key| (NeedleKey(key), Cookie(1))).collect();
    assert_eq!(store.delete(SMALL, names).unwrap(), count);
}

async fn assert_intact(store: &Store) {
    for key in 0..20 {
        let absent = store.read(SMALL, NeedleKey(key), Cookie(1)).await;
        assert!(matches!(absent, Err(ReadError::Absent(_))), "{key}: {absent:?}");
    }
    for key in 20..NEEDLES {
        assert_holds(store, SMALL, key, 20).await;
    }
    let infos = store.infos();
    assert_eq!((infos[0].needles, &infos[0].read_only), (NEEDLES as u64 - 20, &None));
}

#[tokio::test]
async fn index_is_converted_when_its_mode_changes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_with(IndexMode::Memory, dir.path());
    write_volume(&store).await;
    store.close();
    drop(store);
    // Corrupt a record, which a startup would notice if it replayed the file.
    let mut bytes = std::fs::read(vol(dir.path(), SMALL)).unwrap();
    bytes[hay_needle::SUPERBLOCK_BYTES] ^= 1;
    std::fs::write(vol(dir.path(), SMALL), bytes).unwrap();
    use IndexMode::{LevelDb, Memory, RocksDb};
    for mode in [RocksDb, Memory, LevelDb, Memory, RocksDb, LevelDb, RocksDb] {
        let store = open_with(mode, dir.path());
        assert_intact(&store).await;
        store.close();
        drop(store);
        let present: Vec<_> = ON_DISK.into_iter().filter(|mode| index(dir.path(), *mode).exists()).collect();
        assert_eq!(present, ON_DISK.into_iter().filter(|other| *other == mode).collect::<Vec<_>>());
        assert_eq!(files_like(dir.path(), ".checkpoint").len(), usize::from(mode == Memory));
    }
}

#[tokio::test]
async fn missing_stale_or_foreign_index_is_updated() {
    for mode in ON_DISK {
        check_index_update(mode).await;
    }
}

async fn check_index_update(mode: IndexMode) {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open_with(mode, dir.path());
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    store.close();
    drop(store);
    let older = crash_copy(dir.path());
    let store = open_with(mode, dir.path());
    write_volume(&store).await;
    store.close();
    drop(store);
    let foreign =
        try_open(StoreConfig { needle_index: mode, ..config(other.path()) }, Arc::new(UnsyncedDisk));
    write_volume(&foreign.unwrap()).await;
    for found in [None, Some(older.path()), Some(other.path())] {
        let copy = crash_copy(dir.path());
        let rows = index(copy.path(), mode);
        std::fs::remove_dir_all(&rows).unwrap();
        if let Some(found) = found {
            std::fs::create_dir(&rows).unwrap();
            copy_dir(&index(found, mode), &rows);
        }
        let store = open_with(mode, copy.path());
        assert_intact(&store).await;
    }
}

#[tokio::test]
async fn index_corruption_loses_no_needle_and_is_repaired_at_restart() {
    for mode in ON_DISK {
        check_index_corruption(mode).await;
    }
}

async fn check_index_corruption(mode: IndexMode) {
    let dir = tempfile::tempdir().unwrap();
    let store = open_with(mode, dir.path());
    write_volume(&store).await;
    store.close();
    drop(store);
    // Reopening turns the database's log into a table.
    drop(open_with(mode, dir.path()));
    let mut errors_seen = 0;
    for name in RealDisk.read_dir(&index(dir.path(), mode)).unwrap() {
        let len = std::fs::metadata(index(dir.path(), mode).join(&name)).unwrap().len() as usize;
        if name.to_str().unwrap().starts_with("LO") {
            // Skip the text log and the lock file.
            continue;
        }
        for at in (0..len).step_by(len / if is_soak_run() { 8 } else { 2 } + 1) {
            let copy = crash_copy(dir.path());
            let path = index(copy.path(), mode).join(&name);
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[at] ^= 0x20;
            std::fs::write(path, bytes).unwrap();
            let store = open_with(mode, copy.path());
            for key in (20..NEEDLES).step_by(3) {
                match store.read(SMALL, NeedleKey(key), Cookie(1)).await {
                    Ok(found) => assert!(found.data == data(key, 20)),
                    Err(ReadError::Io { .. } | ReadError::Broken { .. }) => errors_seen += 1,
                    Err(error) => panic!("{name:?} at {at}, needle {key}: {error}"),
                }
            }
            drop(store);
            assert_intact(&open_with(mode, copy.path())).await;
        }
    }
    assert!(errors_seen > 0);
}

/// Checks the needle count and a sample of the needles.
async fn assert_holds_keys(store: &Store, keys: std::ops::Range<u128>) {
    assert_eq!(store.infos()[0].needles, (keys.end - keys.start) as u64);
    for key in keys.step_by(7) {
        assert_holds(store, SMALL, key, 20).await;
    }
}

#[tokio::test]
async fn large_index_is_written_in_batches() {
    for mode in ON_DISK {
        check_batched_writes(mode).await;
    }
}

async fn check_batched_writes(mode: IndexMode) {
    const NEEDLE_COUNT: u128 = 3 * INDEX_CHANGES_MAX as u128;
    let dir = tempfile::tempdir().unwrap();
    let store = open_with(IndexMode::Memory, dir.path());
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    append_keys(&store, 0..NEEDLE_COUNT).await;
    // After a kill there is no checkpoint, so the whole file is replayed.
    let copy = crash_copy(dir.path());
    let store = open_with(mode, copy.path());
    assert_holds_keys(&store, 0..NEEDLE_COUNT).await;
    append_keys(&store, NEEDLE_COUNT..2 * NEEDLE_COUNT).await;
    store.close();
    drop(store);

    // Simulate a kill during the load: some rows exist, but no header row.
    let engine = engine(copy.path(), mode);
    let rows = engine.scan(&[], &[0xff; 32], NEEDLE_COUNT as usize).unwrap();
    engine.delete_range(&rows[0].0, &rows[NEEDLE_COUNT as usize / 2].0).unwrap();
    drop(engine);
    let store = open_with(mode, copy.path());
    assert_holds_keys(&store, 0..2 * NEEDLE_COUNT).await;

    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    delete(&store, 0..NEEDLE_COUNT);
    assert!(compact(&store, SMALL).unwrap() > 0);
    assert_holds_keys(&store, NEEDLE_COUNT..2 * NEEDLE_COUNT).await;
    store.close();
    drop(store);
    assert_holds_keys(&open_with(mode, copy.path()), NEEDLE_COUNT..2 * NEEDLE_COUNT).await;
}

#[tokio::test]
async fn fsck_finds_and_rebuilds_missing_rows() {
    for mode in ON_DISK {
        check_fsck(mode).await;
    }
}

async fn check_fsck(mode: IndexMode) {
    let dir = tempfile::tempdir().unwrap();
    let store = open_with(mode, dir.path());
    write_volume(&store).await;
    store.close();
    drop(store);
    let report = check(dir.path());
    assert_eq!((report.volumes[0].needles, errors(&report).len()), (NEEDLES as u64 - 20, 0), "{report:?}");

    let engine = engine(dir.path(), mode);
    let (key, _) = engine.scan(&[], &[0xff; 32], 100).unwrap().pop().unwrap();
    let mut batch = Batch::default();
    batch.delete(key);
    engine.write(batch, true).unwrap();
    drop(engine);
    assert_eq!(errors(&check(dir.path())).len(), 1);
    assert!(errors(&repair(dir.path())).iter().all(|finding| finding.fixed));
    assert_eq!(errors(&check(dir.path())), Vec::<&check::Finding>::new());
    assert_intact(&open_with(mode, dir.path())).await;
}

/// Runs alone in a child process of `many_needles_take_little_memory`.
#[tokio::test]
async fn measure_index_memory() {
    let Ok(count) = std::env::var("HAY_NEEDLES_ALONE") else { return };
    let count: u128 = count.parse().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    append_keys(&store, 0..20_000).await;
    let before = anonymous_bytes().unwrap();
    let mut peak_bytes = 0;
    for from in (20_000..count).step_by(20_000) {
        append_keys(&store, from..count.min(from + 20_000)).await;
        peak_bytes = peak_bytes.max(anonymous_bytes().unwrap());
    }
    for key in (0..count).step_by(count as usize / 1000) {
        assert_holds(&store, SMALL, key, 20).await;
    }
    let grown = peak_bytes.max(anonymous_bytes().unwrap()).saturating_sub(before);
    println!("{count} needles: {} KiB more, {:?}", grown >> 10, store.stats());
    assert!(grown < 32 << 20, "{count} needles take {grown} bytes");
}

#[test]
fn many_needles_take_little_memory() {
    let count = std::env::var("HAY_NEEDLES").unwrap_or_else(|_| "300000".to_owned());
    let test = "store::tests::index_modes::measure_index_memory";
    // The engines allocate with glibc. Use the settings that `hay` gives it.
    for mode in ON_DISK {
        run(
            mode,
            &["--exact", test, "--nocapture"],
            &[("HAY_NEEDLES_ALONE", &count), ("MALLOC_ARENA_MAX", "2"), ("MALLOC_MMAP_THRESHOLD_", "524288")],
        );
    }
}
