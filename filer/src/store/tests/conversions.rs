//! Tests of conversions between engines, including interrupted ones.

use std::io;

use hay_common::disk::{DirLock, DiskFile, OpenMode, Space};

use super::convert::content;
use super::*;

fn brought(dir: &Path, from: PathIndexMode, to: PathIndexMode) -> Result<Converted, ConvertError> {
    convert(dir, Some(from), to, &RealDisk::shared(), &mut |_| ())
}

#[test]
fn a_round_through_all_engines_keeps_every_row() {
    use PathIndexMode::{LevelDb, Memory, RocksDb};
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut stored = Stored::open(&path);
    stored.apply(&commands(500));
    let whole = dump(&stored);
    drop(stored);
    let mut digests = Vec::new();
    for (from, to) in
        [(RocksDb, LevelDb), (LevelDb, Memory), (Memory, LevelDb), (LevelDb, RocksDb), (RocksDb, Memory)]
    {
        let done = brought(&path, from, to).unwrap();
        assert_eq!((done.from, done.to), (from, to));
        digests.push(done.content.unwrap().digest);
        assert_eq!(brought(&path, from, to).unwrap().content, None, "again: there is nothing to do");
        assert!(matches!(opened(from, &path), Err(OpenStoreError::Mode { .. })));
        let stored = Stored::open_in(to, &path);
        assert_eq!((stored.applied(), dump(&stored)), (502, whole.clone()));
    }
    digests.dedup();
    assert_eq!(digests.len(), 1);
}

#[test]
fn nothing_is_done_beside_a_filer_or_without_metadata() {
    let dir = tempfile::tempdir().unwrap();
    let (path, disk) = (dir.path().join("filer"), RealDisk::shared());
    std::fs::create_dir(&path).unwrap();
    let to = PathIndexMode::LevelDb;
    assert!(matches!(brought(&path, PathIndexMode::RocksDb, to), Err(ConvertError::Nothing(_))));
    drop(Stored::open(&path));
    assert!(matches!(brought(&path, PathIndexMode::Memory, to), Err(ConvertError::From { .. })));
    let lock = disk.lock(&path.join("raft/lock")).unwrap();
    assert!(matches!(brought(&path, PathIndexMode::RocksDb, to), Err(ConvertError::InUse(_))));
    drop(lock);
    assert!(brought(&path, PathIndexMode::RocksDb, to).unwrap().content.is_some());
}

/// A starting filer would delete the copy as a leftover. The conversion would continue on its open files and
/// then delete the original.
#[test]
fn a_filer_that_is_started_beside_a_conversion_touches_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut stored = Stored::open(&path);
    stored.apply(&commands(500));
    let whole = dump(&stored);
    drop(stored);
    let mut starts = 0;
    let done = convert(&path, None, PathIndexMode::LevelDb, &RealDisk::shared(), &mut |_| {
        let refused = opened(PathIndexMode::RocksDb, &path).err();
        assert!(matches!(refused, Some(OpenStoreError::InUse(_))), "{refused:?}");
        starts += 1;
    });
    assert!(done.unwrap().content.is_some() && starts > 1);
    assert_eq!(dump(&Stored::open_in(PathIndexMode::LevelDb, &path)), whole);
}

/// A disk on which a move to PostgreSQL finishes just before the directory lock is acquired.
struct Moving(PathBuf);

impl Disk for Moving {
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
        Layout::at(&self.0).set_in_postgres(&RealDisk, true).unwrap();
        RealDisk.lock(path)
    }
}

#[test]
fn a_filer_that_is_started_at_the_end_of_a_move_into_a_database_does_not_use_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    drop(Stored::open(&path));
    // The lock is taken only if a log exists.
    std::fs::create_dir(path.join("raft")).unwrap();
    let refused = open(&path, PathIndexMode::RocksDb, 8 << 20, Arc::new(Moving(path.clone()))).err();
    assert!(matches!(refused, Some(OpenStoreError::InPostgres(_))), "{refused:?}");
}

/// Interrupts a conversion after `after` progress reports. Returns false if it finished first.
fn cut_off(path: &Path, to: PathIndexMode, after: usize) -> bool {
    let mut steps = 0;
    let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        convert(path, None, to, &RealDisk::shared(), &mut |_| {
            steps += 1;
            assert!(steps <= after, "cut off");
        })
    }));
    run.is_err()
}

#[test]
fn a_conversion_that_is_cut_off_goes_on_and_never_costs_the_metadata() {
    for to in [PathIndexMode::LevelDb, PathIndexMode::Memory] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("filer");
        let mut stored = Stored::open(&path);
        // More rows than fit in one write batch.
        stored.apply(&commands(4_000));
        let whole = dump(&stored);
        drop(stored);
        let mut cuts = 0;
        while cut_off(&path, to, cuts) {
            cuts += 2;
            let left = dir.path().join("left");
            copy_dir(&path, &left);
            assert_eq!(dump(&Stored::open(&left)), whole, "the old engine still has all");
            std::fs::remove_dir_all(&left).unwrap();
        }
        assert!(cuts > 4, "{cuts}");
        assert_eq!(dump(&Stored::open_in(to, &path)), whole);
    }
}

#[test]
fn a_copy_of_other_metadata_is_begun_anew() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut stored = Stored::open(&path);
    stored.apply(&commands(4_000));
    drop(stored);
    assert!(cut_off(&path, PathIndexMode::LevelDb, 2));
    let half = path.join("state-2");
    let saved = dir.path().join("half");
    copy_dir(&half, &saved);
    let sign = std::fs::read(path.join("converting")).unwrap();
    // A filer runs in the meantime, and the stale partial copy is then put back.
    let mut stored = Stored::open(&path);
    assert!(!half.exists() && !path.join("converting").exists());
    stored.log = commands(4_000).iter().map(encode).collect();
    stored.apply(&[Proposal { wall_ms: START_MS + 90_000, op: Op::Tick }]);
    let whole = dump(&stored);
    drop(stored);
    copy_dir(&saved, &half);
    std::fs::write(path.join("converting"), sign).unwrap();
    brought(&path, PathIndexMode::RocksDb, PathIndexMode::LevelDb).unwrap();
    assert_eq!(dump(&Stored::open_in(PathIndexMode::LevelDb, &path)), whole);
}

#[test]
fn a_row_that_differs_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let sum = |mode, name: &str, change: Option<(Vec<u8>, Option<Vec<u8>>)>| {
        let db = Database::open(mode, &dir.path().join(name), &Blocks::new(1 << 20)).unwrap();
        let rows = (0..9_000u32).map(|n| (n.to_be_bytes().to_vec(), Some(vec![n as u8; 20])));
        db.write(&rows.collect()).unwrap();
        db.write(&change.into_iter().collect()).unwrap();
        content(&db, &mut |_| ()).unwrap()
    };
    let whole = sum(PathIndexMode::LevelDb, "a", None);
    assert_eq!((whole.rows, whole.bytes), (9_000, 24 * 9_000));
    assert_eq!(whole, sum(PathIndexMode::RocksDb, "b", None));
    let key = 4_711u32.to_be_bytes().to_vec();
    for (name, value) in [("c", None), ("d", Some(vec![0; 20])), ("e", Some(vec![4_711u32 as u8; 19]))] {
        assert_ne!(whole, sum(PathIndexMode::RocksDb, name, Some((key.clone(), value))), "{name}");
    }
}

/// A crash after an ingestion can leave the temporary name as a hard link to the database's table file.
#[test]
fn a_table_that_was_handed_over_is_never_written_to_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let open = || Database::open(PathIndexMode::RocksDb, &path, &Blocks::new(1 << 20)).unwrap();
    let load = |numbers: std::ops::Range<u32>| {
        let rows = numbers.map(|n| (n.to_be_bytes().to_vec(), vec![n as u8; 20]));
        open().load(vec![Box::new(rows)]).unwrap();
    };
    load(0..9_000);
    let files = std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path());
    let tables: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|ending| ending == "sst")).collect();
    assert_eq!(tables.len(), 1);
    std::fs::hard_link(&tables[0], path.join("table-0")).unwrap();
    load(9_000..10_000);
    assert!(!path.join("table-0").exists());
    assert_eq!(content(&open(), &mut |_| ()).unwrap().rows, 10_000);
}
