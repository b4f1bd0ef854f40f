//! Tests of conversions between engines, including interrupted ones.

use std::io;

use hay_common::disk::{DirLock, DiskFile, OpenMode, Space};

use super::convert::summarize;
use super::engine::bulk_load::bulk_load;
use super::*;

fn convert_between(dir: &Path, from: PathIndexMode, to: PathIndexMode) -> Result<Converted, ConvertError> {
    convert(dir, Some(from), to, &RealDisk::shared(), &mut |_| ())
}

#[test]
fn conversion_through_all_engines_keeps_every_row() {
    use PathIndexMode::{LevelDb, Memory, RocksDb};
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut engine = TestStore::open(&path);
    engine.apply(&commands(500));
    let all_rows = dump(&engine);
    drop(engine);
    let mut digests = Vec::new();
    for (from, to) in
        [(RocksDb, LevelDb), (LevelDb, Memory), (Memory, LevelDb), (LevelDb, RocksDb), (RocksDb, Memory)]
    {
        let done = convert_between(&path, from, to).unwrap();
        assert_eq!((done.from, done.to), (from, to));
        digests.push(done.content.unwrap().digest);
        assert_eq!(
            convert_between(&path, from, to).unwrap().content,
            None,
            "a repeated conversion does nothing"
        );
        assert!(matches!(open_store(from, &path), Err(OpenStoreError::Mode { .. })));
        let engine = TestStore::open_in(to, &path);
        assert_eq!((engine.applied(), dump(&engine)), (502, all_rows.clone()));
    }
    digests.dedup();
    assert_eq!(digests.len(), 1);
}

#[test]
fn conversion_refuses_a_locked_or_empty_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (path, disk) = (dir.path().join("filer"), RealDisk::shared());
    std::fs::create_dir(&path).unwrap();
    let to = PathIndexMode::LevelDb;
    assert!(matches!(convert_between(&path, PathIndexMode::RocksDb, to), Err(ConvertError::NoMetadata(_))));
    drop(TestStore::open(&path));
    assert!(matches!(convert_between(&path, PathIndexMode::Memory, to), Err(ConvertError::From { .. })));
    let lock = disk.lock(&path.join("raft/lock")).unwrap();
    assert!(matches!(convert_between(&path, PathIndexMode::RocksDb, to), Err(ConvertError::InUse(_))));
    drop(lock);
    assert!(convert_between(&path, PathIndexMode::RocksDb, to).unwrap().content.is_some());
}

/// A starting filer would delete the copy as a leftover. The conversion would continue on its open files and
/// then delete the original.
#[test]
fn filer_cannot_start_during_a_conversion() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut engine = TestStore::open(&path);
    engine.apply(&commands(500));
    let all_rows = dump(&engine);
    drop(engine);
    let mut starts = 0;
    let done = convert(&path, None, PathIndexMode::LevelDb, &RealDisk::shared(), &mut |_| {
        let refused = open_store(PathIndexMode::RocksDb, &path).err();
        assert!(matches!(refused, Some(OpenStoreError::InUse(_))), "{refused:?}");
        starts += 1;
    });
    assert!(done.unwrap().content.is_some() && starts > 1);
    assert_eq!(dump(&TestStore::open_in(PathIndexMode::LevelDb, &path)), all_rows);
}

/// A disk on which a move to PostgreSQL finishes just before the directory lock is acquired.
struct MovingDisk(PathBuf);

impl Disk for MovingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(path, mode)
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.read_dir(path)
    }
    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        RealDisk.file_len(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }
    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        Layout::new(&self.0).set_in_postgres(&RealDisk, true).unwrap();
        RealDisk.lock(path)
    }
}

#[test]
fn filer_notices_a_move_that_finishes_during_startup() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    drop(TestStore::open(&path));
    // The lock is taken only if a log exists.
    std::fs::create_dir(path.join("raft")).unwrap();
    let refused = open(&path, PathIndexMode::RocksDb, 8 << 20, Arc::new(MovingDisk(path.clone()))).err();
    assert!(matches!(refused, Some(OpenStoreError::InPostgres(_))), "{refused:?}");
}

/// Interrupts a conversion after `after` progress reports. Returns false if it finished first.
fn interrupt(path: &Path, to: PathIndexMode, after: usize) -> bool {
    let mut steps = 0;
    let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        convert(path, None, to, &RealDisk::shared(), &mut |_| {
            steps += 1;
            assert!(steps <= after, "deliberate interruption");
        })
    }));
    run.is_err()
}

#[test]
fn interrupted_conversion_resumes_without_data_loss() {
    for to in [PathIndexMode::LevelDb, PathIndexMode::Memory] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("filer");
        let mut engine = TestStore::open(&path);
        // More rows than fit in one write batch.
        engine.apply(&commands(4_000));
        let all_rows = dump(&engine);
        drop(engine);
        let mut interruptions = 0;
        while interrupt(&path, to, interruptions) {
            interruptions += 2;
            let interrupted = dir.path().join("interrupted");
            copy_dir(&path, &interrupted);
            assert_eq!(dump(&TestStore::open(&interrupted)), all_rows, "the source is intact");
            std::fs::remove_dir_all(&interrupted).unwrap();
        }
        assert!(interruptions > 4, "{interruptions}");
        assert_eq!(dump(&TestStore::open_in(to, &path)), all_rows);
    }
}

#[test]
fn stale_partial_copy_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut engine = TestStore::open(&path);
    engine.apply(&commands(4_000));
    drop(engine);
    assert!(interrupt(&path, PathIndexMode::LevelDb, 2));
    let partial_copy = path.join("state-2");
    let saved = dir.path().join("half");
    copy_dir(&partial_copy, &saved);
    let conversion_marker = std::fs::read(path.join("converting")).unwrap();
    // A filer runs in the meantime, and the stale partial copy is then put back.
    let mut engine = TestStore::open(&path);
    assert!(!partial_copy.exists() && !path.join("converting").exists());
    engine.log = commands(4_000).iter().map(encode).collect();
    engine.apply(&[Proposal { wall_ms: START_MS + 90_000, op: Op::Tick }]);
    let all_rows = dump(&engine);
    drop(engine);
    copy_dir(&saved, &partial_copy);
    std::fs::write(path.join("converting"), conversion_marker).unwrap();
    convert_between(&path, PathIndexMode::RocksDb, PathIndexMode::LevelDb).unwrap();
    assert_eq!(dump(&TestStore::open_in(PathIndexMode::LevelDb, &path)), all_rows);
}

#[test]
fn summary_detects_a_differing_row() {
    let dir = tempfile::tempdir().unwrap();
    let summary_with = |mode, name: &str, change: Option<(Vec<u8>, Option<Vec<u8>>)>| {
        let db = Database::open(mode, &dir.path().join(name), &BlockCache::new(1 << 20)).unwrap();
        let rows = (0..9_000u32).map(|n| (n.to_be_bytes().to_vec(), Some(vec![n as u8; 20])));
        db.write(&rows.collect()).unwrap();
        db.write(&change.into_iter().collect()).unwrap();
        summarize(&db, &mut |_| ()).unwrap()
    };
    let all_rows = summary_with(PathIndexMode::LevelDb, "a", None);
    assert_eq!((all_rows.rows, all_rows.bytes), (9_000, 24 * 9_000));
    assert_eq!(all_rows, summary_with(PathIndexMode::RocksDb, "b", None));
    let key = 4_711u32.to_be_bytes().to_vec();
    for (name, value) in [("c", None), ("d", Some(vec![0; 20])), ("e", Some(vec![4_711u32 as u8; 19]))] {
        assert_ne!(
            all_rows,
            summary_with(PathIndexMode::RocksDb, name, Some((key.clone(), value))),
            "{name}"
        );
    }
}

/// A crash after an ingestion can leave the temporary name as a hard link to the database's table file.
#[test]
fn ingested_table_is_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let open = || Database::open(PathIndexMode::RocksDb, &path, &BlockCache::new(1 << 20)).unwrap();
    let load = |numbers: std::ops::Range<u32>| {
        let rows = numbers.map(|n| (n.to_be_bytes().to_vec(), vec![n as u8; 20]));
        bulk_load(&open(), vec![Box::new(rows)]).unwrap();
    };
    load(0..9_000);
    let files = std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path());
    let tables: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect();
    assert_eq!(tables.len(), 1);
    std::fs::hard_link(&tables[0], path.join("table-0")).unwrap();
    load(9_000..10_000);
    assert!(!path.join("table-0").exists());
    assert_eq!(summarize(&open(), &mut |_| ()).unwrap().rows, 10_000);
}
