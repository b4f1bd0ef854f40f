//! Conformance tests for all engines, and durability and batch atomicity tests for the on-disk ones.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const CACHE_BYTES: usize = 1 << 20;

/// An on-disk engine and the extension of its table files.
struct OnDisk {
    open: fn(&Path) -> Result<Box<dyn Engine>, KvError>,
    table_extension: &'static str,
}

const ON_DISK: [OnDisk; 2] = [
    OnDisk { open: |dir| Ok(Box::new(RocksDb::open(dir, CACHE_BYTES)?)), table_extension: "sst" },
    OnDisk { open: |dir| Ok(Box::new(LevelDb::open(dir, CACHE_BYTES)?)), table_extension: "ldb" },
];

fn key(n: u32) -> Vec<u8> {
    // Vary the length, so that some keys are prefixes of others.
    n.to_be_bytes()[..2 + n as usize % 3].to_vec()
}

fn all_rows(engine: &dyn Engine) -> BTreeMap<Vec<u8>, Vec<u8>> {
    engine.scan(&[], &[0xff; 8], usize::MAX).unwrap().into_iter().collect()
}

/// Applies the same seeded random operations to an engine and a map, and compares them.
fn check_against_model(engine: &dyn Engine, seed: u64) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut model = BTreeMap::new();
    for round in 0..300 {
        let random_key = |rng: &mut StdRng| key(rng.random_range(0..4_000u32) << 8);
        let (from, to) = (random_key(&mut rng), random_key(&mut rng));
        if round % 20 == 19 {
            engine.delete_range(&from, &to).unwrap();
            model.retain(|key, _| *key < from || *key >= to);
            continue;
        }
        let mut batch = Batch::default();
        for n in 0..rng.random_range(0..100) {
            let key = random_key(&mut rng);
            if rng.random_bool(0.3) {
                batch.delete(&key[..]);
                model.remove(&key);
            } else {
                let value = vec![n as u8; rng.random_range(0..300)];
                batch.put(&key[..], &value[..]);
                model.insert(key, value);
            }
        }
        engine.write(batch, round % 10 == 0).unwrap();
        for _ in 0..20 {
            let key = random_key(&mut rng);
            assert_eq!(engine.get(&key).unwrap(), model.get(&key).cloned(), "seed {seed}, round {round}");
        }
        let found = engine.scan(&from, &to, 50).unwrap();
        let expected = model.iter().filter(|(key, _)| **key >= from && **key < to).take(50);
        assert_eq!(found, expected.map(|(k, v)| (k.clone(), v.clone())).collect::<Vec<_>>(), "seed {seed}");
    }
    assert_eq!(all_rows(engine), model, "seed {seed}");
    assert!(engine.memory_bytes() > 0);
    model
}

#[test]
fn engines_match_the_model() {
    for seed in 0..5 {
        let model = check_against_model(&Memory::default(), seed);
        for OnDisk { open, table_extension } in ON_DISK {
            let dir = tempfile::tempdir().unwrap();
            assert_eq!(check_against_model(&*open(dir.path()).unwrap(), seed), model);
            assert_eq!(
                all_rows(&*open(dir.path()).unwrap()),
                model,
                "after a restart, {table_extension}, seed {seed}"
            );
        }
    }
}

#[test]
fn read_only_open_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let model = check_against_model(&LevelDb::open(dir.path(), CACHE_BYTES).unwrap(), 7);
    let before = files(dir.path());
    assert_eq!(all_rows(&LevelDb::open_read_only(dir.path(), None, CACHE_BYTES).unwrap()), model);
    assert_eq!(files(dir.path()), before);
    let empty_dir = tempfile::tempdir().unwrap();
    assert!(LevelDb::open_read_only(empty_dir.path(), None, CACHE_BYTES).is_err());
}

fn files(dir: &Path) -> BTreeMap<std::path::PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), to.path().join(file.file_name())).unwrap();
    }
    to
}

/// Returns batch number `n`, which has ten rows.
fn batch(n: u32) -> Batch {
    let mut batch = Batch::default();
    (0..10u32).for_each(|row| batch.put([n.to_be_bytes(), row.to_be_bytes()].concat(), [n as u8; 100]));
    batch
}

#[test]
fn torn_wal_leaves_a_prefix_of_complete_batches() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path(), CACHE_BYTES).unwrap();
    (0..20).for_each(|n| engine.write(batch(n), true).unwrap());
    let crashed = copy(dir.path());
    let log = std::fs::read_dir(crashed.path()).unwrap().map(|file| file.unwrap().path());
    let log = log.filter(|path| path.extension().is_some_and(|e| e == "log")).max().unwrap();
    let bytes = std::fs::read(&log).unwrap();
    let mut tested_offsets = Vec::new();
    for offset in (0..=bytes.len()).step_by(bytes.len() / 60) {
        for flips_bit in [false, true] {
            let mut bytes = bytes.clone();
            match bytes.get_mut(offset) {
                Some(byte) if flips_bit => *byte ^= 1,
                _ => bytes.truncate(offset),
            }
            let crashed = copy(crashed.path());
            std::fs::write(crashed.path().join(log.file_name().unwrap()), bytes).unwrap();
            let rows = all_rows(&RocksDb::open(crashed.path(), CACHE_BYTES).unwrap());
            assert_eq!(rows.len() % 10, 0, "damage at offset {offset}");
            let expected = (0..rows.len() as u32 / 10).flat_map(|n| batch(n).0);
            assert!(
                rows.into_iter().eq(expected.map(|(key, value)| (key, value.unwrap()))),
                "damage at offset {offset}"
            );
            tested_offsets.push(offset);
        }
    }
    assert!(tested_offsets.len() > 100);
}

#[test]
fn leveldb_keeps_a_synced_prefix_without_its_wal() {
    let dir = tempfile::tempdir().unwrap();
    let engine = LevelDb::open(dir.path(), CACHE_BYTES).unwrap();
    // Write more than a memtable between syncs, so that some unsynced batches are flushed too.
    const BATCHES: u32 = 9_000;
    let mut lossy_crashes = 0;
    for n in 0..BATCHES {
        let synced = n % 2_000 == 500;
        engine.write(batch(n), synced).unwrap();
        if n % 1_000 != 500 {
            continue;
        }
        // Simulate a crash that loses the log.
        let crashed = copy(dir.path());
        for path in
            files(crashed.path()).into_keys().filter(|path| path.extension().is_some_and(|e| e == "log"))
        {
            std::fs::write(path, [0; 70_000]).unwrap();
        }
        let rows = all_rows(&LevelDb::open(crashed.path(), CACHE_BYTES).unwrap());
        let surviving = rows.len() as u32 / 10;
        assert!(surviving <= n + 1 && (!synced || surviving == n + 1), "{surviving} of {n}");
        assert!(
            rows.into_iter().eq((0..surviving).flat_map(|n| batch(n).0).map(|(k, v)| (k, v.unwrap()))),
            "{n}"
        );
        lossy_crashes += u32::from(surviving < n + 1);
    }
    assert!(lossy_crashes > 0, "no crash lost an unsynced batch");
}

#[test]
fn leveldb_sync_is_durable_under_concurrent_writes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = LevelDb::open(dir.path(), CACHE_BYTES).unwrap();
    for round in 0..30 {
        let (started, is_synced) = (AtomicU32::new(0), AtomicBool::new(false));
        let write = |writer_id: u8| {
            // Too few writes to fill a memtable.
            for n in 0..2_000u16 {
                let mut single_row = Batch::default();
                single_row.put([&[0xff, writer_id][..], &n.to_be_bytes()].concat(), "");
                engine.write(single_row, false).unwrap();
                started.fetch_add(u32::from(n == 0), Ordering::Relaxed);
                if is_synced.load(Ordering::Relaxed) {
                    return;
                }
            }
        };
        std::thread::scope(|threads| {
            for writer_id in 0..3 {
                threads.spawn(move || write(writer_id));
            }
            while started.load(Ordering::Relaxed) < 3 {
                std::thread::yield_now();
            }
            engine.write(batch(round), true).unwrap();
            is_synced.store(true, Ordering::Relaxed);
        });
        // Simulate a crash by copying the files. The log is ignored on open.
        let rows = all_rows(&LevelDb::open(copy(dir.path()).path(), CACHE_BYTES).unwrap());
        assert!(batch(round).0.iter().all(|(key, _)| rows.contains_key(key)), "round {round}");
    }
}

#[test]
fn leveldb_table_that_disappears_is_not_reported_as_absence() {
    let dir = tempfile::tempdir().unwrap();
    LevelDb::open(dir.path(), 1 << 20).unwrap().write(batch(1), true).unwrap();
    // A table is opened by the first read that needs it.
    let engine = LevelDb::open(dir.path(), 1 << 20).unwrap();
    let tables = files(dir.path()).into_keys().filter(|path| path.extension().is_some_and(|e| e == "ldb"));
    tables.for_each(|path| std::fs::remove_file(path).unwrap());
    let found = engine.get(&batch(1).0[0].0);
    assert!(matches!(found, Err(KvError::Damaged(_))), "{found:?}");
}

#[test]
fn corruption_is_never_reported_as_absence() {
    for engine in ON_DISK {
        assert_detects_corruption(&engine);
    }
}

fn assert_detects_corruption(OnDisk { open, table_extension }: &OnDisk) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path()).unwrap();
    // Write more than a memtable, so that table files exist.
    (0..10_000).for_each(|n| engine.write(batch(n), false).unwrap());
    drop(engine);
    let all_tables =
        || files(dir.path()).into_keys().filter(|p| p.extension().is_some_and(|e| e == *table_extension));
    let table = all_tables().max_by_key(|path| std::fs::metadata(path).unwrap().len()).unwrap();
    let (len, mut errors_detected) = (std::fs::metadata(&table).unwrap().len() as usize, 0);
    for at in (0..len).step_by(len / 20) {
        let crashed = copy(dir.path());
        let path = crashed.path().join(table.file_name().unwrap());
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[at] ^= 0x10;
        std::fs::write(path, bytes).unwrap();
        let Ok(engine) = open(crashed.path()) else {
            errors_detected += 1;
            continue;
        };
        for n in 0..10_000u32 {
            match engine.get(&[n.to_be_bytes(), [0; 4]].concat()) {
                Ok(value) => assert_eq!(value, Some(vec![n as u8; 100]), "row {n}, damage at {at}"),
                Err(KvError::Damaged(_)) => errors_detected += 1,
                Err(error) => panic!("{error}"),
            }
        }
        // A scan must report skipped rows even if it reaches its limit after them.
        match engine.scan(&[], &[0xff; 8], 99_999) {
            Ok(rows) => assert!(
                rows.into_iter()
                    .eq((0..10_000).flat_map(|n| batch(n).0).map(|(k, v)| (k, v.unwrap())).take(99_999))
            ),
            Err(KvError::Damaged(_)) => errors_detected += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(errors_detected > 10, "{table_extension}: {errors_detected}");
    let crashed = copy(dir.path());
    std::fs::remove_file(crashed.path().join(table.file_name().unwrap())).unwrap();
    let missing = open(crashed.path()).and_then(|engine| engine.scan(&[], &[0xff; 8], usize::MAX));
    assert!(matches!(missing, Err(KvError::Damaged(_) | KvError::Io(_))), "{table_extension}");
}
