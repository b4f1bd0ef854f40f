use hay_common::disk::{RealDisk, atomic_publish, is_full, read_exact_at};

use super::*;
use crate::limits::{DISK_BLOCK_BYTES as BLOCK, OVERDRAFT_BYTES};

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 8 * MIB;

fn limited(root: &Path) -> Arc<LimitedDisk> {
    LimitedDisk::open(RealDisk::shared(), root, LIMIT, None).unwrap()
}

fn free(disk: &LimitedDisk) -> u64 {
    disk.space(&disk.budget.root).unwrap().free
}

fn used(disk: &LimitedDisk) -> u64 {
    LimitedDisk::usable_bytes(disk.budget.limit_bytes) - free(disk)
}

fn create(disk: &LimitedDisk, name: &str) -> Arc<dyn DiskFile> {
    disk.open(&disk.budget.root.join(name), OpenMode::CreateNew).unwrap()
}

/// Creates a sparse file without the limited disk.
fn create_untracked(path: &Path, len: u64) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::File::create(path).unwrap().set_len(len).unwrap();
}

/// Grows a new file in steps until the disk refuses, and returns its length.
fn fill(disk: &LimitedDisk, name: &str, step: u64) -> u64 {
    let (file, mut len) = (create(disk, name), 0);
    while file.set_len(len + step).is_ok() {
        len += step;
    }
    len
}

#[test]
fn file_growth_is_counted_in_blocks() {
    let dir = tempfile::tempdir().unwrap();
    create_untracked(&dir.path().join("below/old"), 1);
    let disk = limited(dir.path());
    assert_eq!((used(&disk), disk.space(dir.path()).unwrap().total), (BLOCK, LIMIT));
    let file = create(&disk, "a");
    file.write_all_at(&[IoSlice::new(b"ab"), IoSlice::new(b"cd")], BLOCK - 3).unwrap();
    assert_eq!(used(&disk), 3 * BLOCK);
    file.write_synced_at(&[IoSlice::new(b"e")], 2 * BLOCK).unwrap();
    file.write_all_at(&[IoSlice::new(b"overwrite")], 0).unwrap();
    assert_eq!(used(&disk), 4 * BLOCK);
    file.preallocate_zeros(3 * BLOCK, 5 * BLOCK).unwrap();
    assert_eq!(used(&disk), 6 * BLOCK);
    file.set_len(9).unwrap();
    assert_eq!(used(&disk), 2 * BLOCK);
    let mut read = [0; 9];
    read_exact_at(disk.open_uncached(&dir.path().join("a")).unwrap().as_ref(), &mut read, 0).unwrap();
    assert_eq!((&read, used(&disk)), (b"overwrite", 2 * BLOCK));
}

#[test]
fn write_beyond_limit_fails_without_effect() {
    let dir = tempfile::tempdir().unwrap();
    let disk = limited(dir.path());
    let (file, parts) = (create(&disk, "a"), [IoSlice::new(b"x")]);
    assert!(is_full(&file.write_all_at(&parts, LIMIT).unwrap_err()));
    assert!(is_full(&file.append_at(&parts, LIMIT, &mut [vec![0; 8192]]).unwrap_err()));
    assert!(is_full(&file.preallocate_zeros(0, LIMIT).unwrap_err()));
    assert!(is_full(&file.set_len(u64::MAX).unwrap_err()));
    assert!(matches!(file.write_synced_at(&parts, LIMIT), Err(SyncedWriteError::Write(e)) if is_full(&e)));
    assert_eq!((file.len().unwrap(), used(&disk)), (0, 0));
}

#[test]
fn full_directory_accepts_small_writes_within_limit() {
    let dir = tempfile::tempdir().unwrap();
    let disk = limited(dir.path());
    let large = fill(&disk, "large", MIB);
    assert_eq!((large, free(&disk)), (LimitedDisk::usable_bytes(LIMIT), 0));
    atomic_publish(disk.as_ref(), &dir.path().join("state"), b"sealed").unwrap();
    assert_eq!(large + BLOCK + fill(&disk, "small", BLOCK), LIMIT - DIRECTORY_SLACK_BYTES);
    assert_eq!((free(&disk), fill(&disk, "more", BLOCK)), (0, 0));
}

#[test]
fn unlinked_file_counts_until_closed() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = (dir.path().join("a"), dir.path().join("b"));
    let disk = limited(dir.path());
    create(&disk, "a").set_len(MIB).unwrap();
    create(&disk, "b").set_len(2 * MIB).unwrap();
    let replaced = disk.open_uncached(&a).unwrap();
    disk.rename(&b, &a).unwrap();
    assert_eq!(used(&disk), 3 * MIB);
    drop(replaced);
    assert_eq!(used(&disk), 2 * MIB);
    let removed = disk.open(&a, OpenMode::Read).unwrap();
    disk.remove_file(&a).unwrap();
    create(&disk, "a").set_len(BLOCK).unwrap();
    assert_eq!(used(&disk), 2 * MIB + BLOCK);
    drop(removed);
    assert_eq!(used(&disk), BLOCK);
}

#[test]
fn concurrent_writers_share_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let disk = &limited(dir.path());
    let total: u64 = std::thread::scope(|scope| {
        let writers = ["a", "b", "c", "d"].map(|name| scope.spawn(move || fill(disk, name, BLOCK)));
        writers.into_iter().map(|writer| writer.join().unwrap()).sum()
    });
    assert_eq!(total, LIMIT - DIRECTORY_SLACK_BYTES);
}

#[test]
fn on_disk_index_counts_towards_limit() {
    let dir = tempfile::tempdir().unwrap();
    create_untracked(&dir.path().join("index.leveldb/1.ldb"), MIB);
    let disk = limited(dir.path());
    create_untracked(&dir.path().join("index.rocksdb/1.sst"), 2 * MIB);
    assert_eq!(used(&disk), 3 * MIB);
    assert_eq!(fill(&disk, "a", MIB), 2 * MIB);
    std::fs::remove_dir_all(dir.path().join("index.leveldb")).unwrap();
    assert_eq!(free(&disk), MIB);
}

#[test]
fn directory_over_limit_can_be_emptied() {
    let dir = tempfile::tempdir().unwrap();
    create_untracked(&dir.path().join("old"), 100 * MIB);
    let disk = limited(dir.path());
    assert_eq!((disk.is_exceeded(), free(&disk), fill(&disk, "large", MIB)), (true, 0, 0));
    assert_eq!(fill(&disk, "small", 16 * BLOCK), OVERDRAFT_BYTES);
    assert_eq!((free(&disk), fill(&disk, "more", BLOCK)), (0, 0));
    for name in ["old", "small"] {
        disk.remove_file(&dir.path().join(name)).unwrap();
    }
    assert_eq!((disk.is_exceeded(), used(&disk)), (false, 0));
    assert_eq!(fill(&disk, "again", 16 * BLOCK), LIMIT - DIRECTORY_SLACK_BYTES);
}

#[test]
fn cache_shrinks_by_excess_of_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let (old, root) = (dir.path().join("volume/old"), dir.path().join("promoted"));
    create_untracked(&old, 30 * MIB);
    std::fs::create_dir(&root).unwrap();
    let volumes = limited(&dir.path().join("volume"));
    let cache = LimitedDisk::open(RealDisk::shared(), &root, 64 * MIB, Some(&volumes)).unwrap();
    let cached = fill(&cache, "a", 16 * BLOCK);
    let total = 30 * MIB + cached + fill(&volumes, "small", 16 * BLOCK);
    assert!(cached > 0 && total <= LIMIT + 64 * MIB, "{cached} {total}");
    volumes.remove_file(&old).unwrap();
    volumes.remove_file(&old.with_file_name("small")).unwrap();
    assert_eq!((used(&volumes), used(&cache)), (0, cached));
}

#[test]
fn limit_above_file_system_size_is_not_usage() {
    let dir = tempfile::tempdir().unwrap();
    let space =
        LimitedDisk::open(RealDisk::shared(), dir.path(), 1 << 60, None).unwrap().space(dir.path()).unwrap();
    assert!(space.total < 1 << 60 && space.total - space.free < 16 * MIB, "{space:?}");
}
