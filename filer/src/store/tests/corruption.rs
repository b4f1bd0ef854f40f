//! Flips bytes in the files of every engine, and checks that no flip goes unnoticed unless it is harmless.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;

use hay_consensus::{StateError, Verifier};

use super::*;
use crate::limits::QUARANTINED_STATES_MAX;

/// A stopped store with several tables, a snapshot and the directory of a log.
struct Stopped {
    temp: tempfile::TempDir,
    mode: PathIndexMode,
    rows: MemoryRows,
}

impl Stopped {
    fn new(mode: PathIndexMode, files: u64) -> Self {
        let temp = tempfile::tempdir().unwrap();
        let mut store = TestStore::open_in(mode, &temp.path().join("filer"));
        for batch in commands(files).chunks(files as usize / 2 + 1) {
            store.apply(batch);
            store.shared().db().flush().unwrap();
        }
        std::fs::create_dir(temp.path().join("linked")).unwrap();
        store.machine().snapshot(&temp.path().join("linked")).unwrap();
        copy_dir(&temp.path().join("linked"), &temp.path().join("snapshot"));
        let rows = all_rows(&store.shared().db()).unwrap();
        drop(store);
        std::fs::create_dir(temp.path().join("filer/raft")).unwrap();
        Self { temp, mode, rows }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.temp.path().join(name)
    }

    fn snapshot_database(&self) -> PathBuf {
        self.path("snapshot").join(layout::snapshot_subdir(self.mode))
    }

    fn open(&self) -> (Machine, Reader) {
        open_store(self.mode, &self.path("filer")).unwrap()
    }

    /// Asserts that scans and lookups return the original rows.
    fn assert_intact(&self, db: &Database, context: &str) {
        assert!(all_rows(db).unwrap() == self.rows, "{context}: the rows differ");
        for (key, value) in &self.rows {
            assert_eq!(db.latest().get(key).unwrap().as_ref(), Some(value), "{context}");
        }
    }
}

fn all_rows(db: &Database) -> Result<MemoryRows, RowsError> {
    let mut rows = MemoryRows::new();
    db.latest().walk(&all_keys(), Order::Forward, &mut |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        Ok(hay_namespace::rows::Walk::Continue)
    })?;
    Ok(rows)
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

/// Changes the file in place, so that open handles and hard links see it.
fn flip(path: &Path, at: usize, mask: u8) {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at as u64).unwrap();
    file.write_all_at(&[byte[0] ^ mask], at as u64).unwrap();
}

fn is_table(path: &Path) -> bool {
    path.ends_with("rows") || path.extension().is_some_and(|e| e == "sst" || e == "ldb")
}

fn largest_table(dir: &Path) -> (PathBuf, usize) {
    let tables = contents(dir).into_iter().filter(|(path, _)| is_table(path));
    tables.map(|(path, bytes)| (path, bytes.len())).max_by_key(|(_, len)| *len).unwrap()
}

/// Returns true if the result reports corruption. Any other error fails the test.
fn is_corrupt<T>(result: Result<T, StateError>, context: &str) -> bool {
    match result {
        Ok(_) => false,
        Err(StateError::Corrupt(_)) => true,
        Err(error) => panic!("{context}: {error:?}"),
    }
}

/// The bytes of a file to flip. A table's filter, index and footer are at its end.
fn offsets(path: &Path, len: usize) -> Vec<usize> {
    let is_soak = hay_simulated_disk::is_soak_run();
    let spread = |from: usize, count: usize| (from..len).step_by((len - from) / count + 1);
    match path.file_name().unwrap().to_str().unwrap() {
        name if name.starts_with("MANIFEST") || name == "CURRENT" => (0..len).collect(),
        _ if !is_table(path) => spread(0, 2).collect(),
        _ if is_soak => spread(0, 100).chain(len.saturating_sub(2_000)..len).collect(),
        _ => spread(0, 8).chain(spread(len.saturating_sub(2_000), 8)).chain(spread(len - 12, 3)).collect(),
    }
}

#[test]
fn flipped_byte_in_a_snapshot_is_found_or_harmless() {
    for mode in PathIndexMode::ALL {
        let stopped = Stopped::new(mode, 60);
        let dir = stopped.snapshot_database();
        let before = contents(&dir);
        let verify = || SnapshotVerifier.verify(&stopped.path("snapshot"), &mut |_| true);
        verify().unwrap();
        for (path, bytes) in &before {
            let name = path.file_name().unwrap().to_str().unwrap();
            let is_list = name.starts_with("MANIFEST") || name == "CURRENT";
            for at in offsets(path, bytes.len()) {
                let (mask, context) = (1 << (at % 8), format!("{mode}: byte {at} of {name}"));
                flip(path, at, mask);
                if !is_corrupt(verify(), &context) {
                    // Only the end of a table has bytes that no read depends on.
                    assert!(!is_list && (!is_table(path) || at + 2_000 >= bytes.len()), "{context}");
                    stopped.assert_intact(&Database::open_read_only(mode, &dir).unwrap(), &context);
                }
                flip(path, at, mask);
            }
            if is_list || is_table(path) {
                std::fs::remove_file(path).unwrap();
                assert!(is_corrupt(verify(), name), "{mode}: {name} is missing");
                std::fs::write(path, &bytes[..bytes.len() - 1]).unwrap();
                assert!(is_corrupt(verify(), name), "{mode}: {name} is truncated");
                std::fs::write(path, bytes).unwrap();
            }
        }
        assert!(contents(&dir) == before, "{mode}: the verification changed the snapshot");
    }
}

/// A scan alone would not read the filter of a table below level 0.
#[test]
fn flipped_byte_in_a_rocksdb_filter_is_found() {
    let stopped = Stopped::new(PathIndexMode::RocksDb, 2_000);
    let dir = stopped.snapshot_database();
    let options = engine::rocks::options(&rocksdb::Cache::new_lru_cache(1 << 20));
    rocksdb::DB::open(&options, &dir).unwrap().compact_range(None::<&[u8]>, None::<&[u8]>);
    let (table, len) = largest_table(&dir);
    let mut unseen_by_scan = 0;
    // The properties, the top levels of filter and index, and the footer follow these bytes.
    for at in (len - 20_000..len - 2_000).step_by(1_500) {
        flip(&table, at, 1);
        assert!(
            is_corrupt(SnapshotVerifier.verify(&stopped.path("snapshot"), &mut |_| true), "filter"),
            "{at}"
        );
        let db = Database::open_read_only(PathIndexMode::RocksDb, &dir);
        unseen_by_scan += usize::from(db.is_ok_and(|db| all_rows(&db).is_ok()));
        flip(&table, at, 1);
    }
    assert!(unseen_by_scan > 0, "no flip hit the filter");
}

#[test]
fn verification_is_paced_and_can_be_cancelled() {
    for mode in PathIndexMode::ALL {
        let stopped = Stopped::new(mode, 1_500);
        let (mut calls, mut total) = (0, 0);
        let verified = SnapshotVerifier.verify(&stopped.path("snapshot"), &mut |bytes| {
            (calls, total) = (calls + 1, total + bytes as usize);
            true
        });
        verified.unwrap();
        assert!(calls > 2, "{mode}: {calls}");
        assert_eq!(
            total,
            stopped.rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>(),
            "{mode}"
        );
        calls = 0;
        let cancelled = SnapshotVerifier.verify(&stopped.path("snapshot"), &mut |_| {
            calls += 1;
            false
        });
        assert!(calls == 1 && !matches!(cancelled, Err(StateError::Corrupt(_))), "{mode}");
    }
}

#[test]
fn corrupt_manifest_never_opens_an_older_state_but_a_torn_one_does() {
    for mode in [PathIndexMode::LevelDb, PathIndexMode::RocksDb, PathIndexMode::RocksDbPerTenant] {
        let stopped = Stopped::new(mode, 60);
        let dir = stopped.path("filer/state-1");
        let manifest = dir.join(std::fs::read_to_string(dir.join("CURRENT")).unwrap().trim());
        let before = contents(&dir);
        let intact = &before[&manifest];
        for at in 0..intact.len() {
            flip(&manifest, at, 0x40);
            let (machine, _) = stopped.open();
            assert!(
                is_corrupt(machine.applied(), "applied") && is_corrupt(machine.check(), "check"),
                "{mode}: {at}"
            );
            flip(&manifest, at, 0x40);
        }
        assert!(contents(&dir) == before, "{mode}: a corrupt database was changed");
        for tail in [&intact[..3], &intact[..12], &[0; 40]] {
            let manifest = dir.join(std::fs::read_to_string(dir.join("CURRENT")).unwrap().trim());
            std::fs::write(&manifest, [&std::fs::read(&manifest).unwrap(), tail].concat()).unwrap();
            let (machine, reader) = stopped.open();
            machine.check().unwrap();
            stopped.assert_intact(&reader.shared.db(), "torn manifest");
        }
    }
}

#[tokio::test]
async fn corrupt_table_is_kept_and_serves_the_rest_until_it_is_quarantined() {
    for mode in PathIndexMode::ALL {
        let stopped = Stopped::new(mode, 600);
        let (table, len) = largest_table(&stopped.path("filer/state-1"));
        flip(&table, len / 2, 1);
        let (mut machine, reader) = stopped.open();
        assert!(is_corrupt(machine.check(), "check") && table.exists(), "{mode}");
        let mut failed = 0;
        for (key, value) in &stopped.rows {
            let key = key.clone();
            match reader.query(Effort::Small, move |rows| Ok(rows.get(&key)?)).await {
                Ok(found) => assert_eq!(found.as_ref(), Some(value), "{mode}"),
                Err(failure) => {
                    assert_eq!(failure.code, ErrorCode::Corrupt, "{mode}");
                    failed += 1;
                }
            }
        }
        let is_all_lost = failed == stopped.rows.len();
        assert!(failed > 0 && is_all_lost == (mode == PathIndexMode::Memory), "{mode}: {failed}");

        machine.quarantine().unwrap();
        assert_eq!(machine.applied().unwrap(), None);
        machine.install(&stopped.path("snapshot"), position(602)).unwrap();
        machine.check().unwrap();
        stopped.assert_intact(&reader.shared.db(), "rebuilt");
        assert!(machine.warnings().concat().contains("unused-state-1-0"), "{mode}");
    }
}

#[tokio::test]
async fn corruption_while_running_is_reported_by_commands_and_queries() {
    for mode in [PathIndexMode::LevelDb, PathIndexMode::RocksDb, PathIndexMode::RocksDbPerTenant] {
        let stopped = Stopped::new(mode, 600);
        // Without a log, the start reads no rows into the cache.
        std::fs::remove_dir(stopped.path("filer/raft")).unwrap();
        let (mut machine, reader) = stopped.open();
        for (table, bytes) in
            contents(&stopped.path("filer/state-1")).iter().filter(|(path, _)| is_table(path))
        {
            (0..bytes.len() * 9 / 10).step_by(1_000).for_each(|at| flip(table, at, 1));
        }
        let put = encode(commands(601).last().unwrap());
        assert!(is_corrupt(machine.apply(vec![put], position(603)), "apply"), "{mode}");
        machine.check().unwrap();
        let ignores_errors =
            |rows: &dyn Rows| Ok(query::resolve(rows, &TOKEN, "d3/3", ChunkRange::default()).is_ok());
        assert_eq!(reader.query(Effort::Large, ignores_errors).await, Ok(false), "{mode}");
        assert!(is_corrupt(machine.check(), "check"), "{mode}");
    }
}

#[test]
fn corrupt_snapshot_list_is_not_installed() {
    for (mode, target) in
        [(PathIndexMode::RocksDb, PathIndexMode::RocksDb), (PathIndexMode::LevelDb, PathIndexMode::Memory)]
    {
        let stopped = Stopped::new(mode, 60);
        let dir = stopped.snapshot_database();
        let manifest = dir.join(std::fs::read_to_string(dir.join("CURRENT")).unwrap().trim());
        let bytes = std::fs::read(&manifest).unwrap();
        std::fs::write(&manifest, &bytes[..bytes.len() - 1]).unwrap();
        let mut store = TestStore::open_in(target, &stopped.path("other"));
        assert!(
            is_corrupt(store.machine().install(&stopped.path("snapshot"), position(62)), "install"),
            "{mode}"
        );
        assert_eq!(store.applied(), 0);
    }
}

#[test]
fn undecodable_row_is_not_corruption() {
    let stopped = Stopped::new(PathIndexMode::RocksDb, 10);
    let (mut machine, reader) = stopped.open();
    reader.shared.db().write(&Changes::from([(keys::token(&TOKEN), Some(vec![1]))])).unwrap();
    let result = machine.apply(vec![encode(commands(11).last().unwrap())], position(13));
    assert!(matches!(result, Err(StateError::Engine(_))), "{result:?}");
}

#[test]
fn flipped_byte_in_current_is_corrected() {
    for mode in PathIndexMode::ALL {
        let stopped = Stopped::new(mode, 10);
        let (path, layout) = (stopped.path("filer/current"), Layout::new(&stopped.path("filer")));
        let line = std::fs::read(&path).unwrap();
        for (at, mask) in (0..line.len()).flat_map(|at| (1..=255).map(move |mask| (at, mask))) {
            flip(&path, at, mask);
            // `state-0` could also be the lost predecessor of an unfinished copy.
            let number = if std::fs::read(&path).unwrap().starts_with(b"state-0") { 0 } else { 1 };
            assert_eq!(layout.current(&RealDisk).unwrap(), Some((number, mode)), "byte {at} ^ {mask}");
            flip(&path, at, mask);
        }
        flip(&path, 6, 2);
        let problems = inspect_state(&stopped.path("filer"), &RealDisk).unwrap().unwrap().problems;
        assert!(problems.len() == 1 && problems[0].contains("current"), "{problems:?}");
        stopped.assert_intact(&stopped.open().1.shared.db(), "current");
        assert_eq!(std::fs::read(&path).unwrap(), line);
    }
}

#[test]
fn ambiguous_current_is_corruption_and_quarantined_databases_are_bounded() {
    let stopped = Stopped::new(PathIndexMode::RocksDb, 10);
    for (number, text) in [(1, "state-0\n"), (2, "nonsense"), (3, ""), (4, "state-77\n")] {
        std::fs::write(stopped.path("filer/current"), text).unwrap();
        let (mut machine, _) = stopped.open();
        assert!(
            is_corrupt(machine.applied(), text) && stopped.path(&format!("filer/state-{number}")).exists()
        );
        machine.quarantine().unwrap();
        let warnings = machine.warnings();
        assert_eq!(warnings.len(), QUARANTINED_STATES_MAX.min(number));
        assert!(warnings.last().unwrap().contains(&format!("unused-state-{number}-0")), "{warnings:?}");
    }
    stopped.open().0.check().unwrap();
}

#[test]
fn inspection_names_the_paths_around_an_unreadable_range() {
    for mode in PathIndexMode::ALL {
        let stopped = Stopped::new(mode, 1_500);
        let inspect = || inspect_state(&stopped.path("filer"), &RealDisk).unwrap().unwrap();
        let intact = inspect();
        assert_eq!((intact.rows as usize, intact.problems.len()), (stopped.rows.len(), 0), "{mode}");
        assert_eq!(intact.applied, Some(position(1_502)));
        assert_eq!(inspect_snapshot(&stopped.path("snapshot")).unwrap().rows, intact.rows);

        // Keys are prefix-compressed, so look for a path's value.
        let (_, value) = stopped.rows.iter().find(|(key, _)| key.ends_with(b"d3/500")).unwrap();
        let dir = stopped.path("filer/state-1");
        let find = |(path, bytes): (PathBuf, Vec<u8>)| {
            Some((path, bytes.windows(value.len()).position(|w| w == value)?))
        };
        let (table, at) = contents(&dir).into_iter().find_map(find).unwrap();
        flip(&table, at, 1);
        let before = contents(&dir);
        let Inspection { rows, problems, .. } = inspect();
        assert!(contents(&dir) == before, "{mode}: the inspection changed the database");
        let [problem] = &problems[..] else { panic!("{mode}: {problems:?}") };
        println!("{mode}: {rows} of {}: {problem}", intact.rows);
        assert!(mode == PathIndexMode::LevelDb || problem.contains(table.to_str().unwrap()), "{problem}");
        if mode != PathIndexMode::Memory {
            assert!(problem.starts_with("unreadable rows (paths) between path \"/d"), "{problem}");
            assert_eq!(problem.matches("\" of tenant ").count(), 2, "{problem}");
            assert!(rows < intact.rows && rows + 400 > intact.rows, "{mode}: {rows} of {}", intact.rows);
        }
    }
}
