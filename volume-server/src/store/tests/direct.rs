//! Tests of batches that bypass the page cache, on the real file system.

use hay_common::limits::MIB;
use hay_common::model::Durability;

use super::*;
use crate::limits::{
    APPEND_BATCH_BYTES_MAX, DIRECT_BUFFER_BYTES, DIRECT_BUFFER_SLACK_BYTES, DIRECT_BUFFERS_MAX,
};

#[tokio::test]
async fn direct_batches_read_back_and_recover_at_any_alignment() {
    let dir = tempfile::tempdir().unwrap();
    let store = try_open(config(dir.path()), RealDisk::shared()).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    let mut lengths = Vec::new();
    // Each batch ends at the given position within a block, where the next one starts.
    for (at_least, position) in
        [(MIB, 0), (MIB, 0), (MIB, 8), (MIB, 4088), (5 * MIB, 512), (100, 4072), (MIB, 2048)]
    {
        let start = end_of(&store, LARGE) + hay_needle::HEADER_BYTES as u64;
        let ends_there = |len: &usize| (start + hay_needle::record_len(*len as u32)) % 4096 == position;
        let (key, len) = (lengths.len() as u128, (at_least..).find(ends_there).unwrap());
        put(&store, LARGE, key, len).await.unwrap();
        assert_eq!(std::fs::metadata(vol(dir.path(), LARGE)).unwrap().len() % 4096, position);
        assert_holds(&store, LARGE, key, len).await;
        lengths.push(len);
    }
    let copy = crash_copy(dir.path());
    let recovered = open(copy.path());
    for (key, len) in (0..).zip(lengths) {
        assert_holds(&recovered, LARGE, key, len).await;
    }
    assert_eq!(end_of(&recovered, LARGE), end_of(&store, LARGE));
    assert!(files_like(copy.path(), "torn").is_empty());
}

/// Returns the number of write system calls that this thread has made, if the kernel counts them.
fn write_calls() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("syscw: ")?.parse().ok())
}

/// A kill between two writes of the body would leave a torn tail.
#[test]
fn body_of_the_largest_batch_takes_one_write() {
    let dir = tempfile::tempdir().unwrap();
    let file = RealDisk.open(&dir.path().join("file"), hay_common::disk::OpenMode::CreateNew).unwrap();
    let bytes: Vec<_> = (0..=250).collect::<Vec<u8>>().repeat(APPEND_BATCH_BYTES_MAX / 251);
    let (earlier, batch) = bytes.split_at(104);
    file.write_all_at(&[std::io::IoSlice::new(earlier)], 0).unwrap();
    let mut buffers = vec![vec![0; DIRECT_BUFFER_BYTES + DIRECT_BUFFER_SLACK_BYTES]; DIRECT_BUFFERS_MAX];
    let before = write_calls();
    file.append_at(&[std::io::IoSlice::new(batch)], 104, &mut buffers).unwrap();
    assert!(write_calls() <= before.map(|calls| calls + 3), "one each for the head, the tail and the body");
    assert!(std::fs::read(dir.path().join("file")).unwrap() == bytes);
}

#[tokio::test]
async fn batch_goes_through_the_cache_while_other_volumes_hold_the_buffers() {
    let (_dir, store) = fresh();
    let shared = store.volume(LARGE).unwrap().shared.clone();
    shared.direct_buffers.lock().truncate(4);
    put(&store, LARGE, 1, MIB).await.unwrap();
    assert_holds(&store, LARGE, 1, MIB).await;
    assert_eq!(*shared.direct_buffers.lock(), vec![Vec::<u8>::new(); 4]);
}

/// The body of a batch reaches the disk before its head and tail, so a power failure can lose either.
#[tokio::test]
async fn direct_batch_without_its_head_or_tail_is_a_torn_tail() {
    let (dir, store) = fresh();
    put(&store, LARGE, 1, MIB).await.unwrap();
    let start = end_of(&store, LARGE) as usize;
    put(&store, LARGE, 2, MIB).await.unwrap();
    for (has_head, has_tail) in [(false, false), (false, true), (true, false)] {
        let copy = crash_copy(dir.path());
        let mut bytes = std::fs::read(vol(copy.path(), LARGE)).unwrap();
        if !has_head {
            bytes[start..start.next_multiple_of(4096)].fill(0);
        }
        if !has_tail {
            bytes.truncate(bytes.len() / 4096 * 4096);
        }
        std::fs::write(vol(copy.path(), LARGE), bytes).unwrap();
        let recovered = open(copy.path());
        assert_eq!((read_only(&recovered, LARGE), files_like(copy.path(), "torn").len()), (None, 1));
        put(&recovered, LARGE, 3, MIB).await.unwrap();
        assert_holds(&recovered, LARGE, 1, MIB).await;
        assert_holds(&recovered, LARGE, 3, MIB).await;
    }
}

#[tokio::test]
async fn only_long_synced_batches_of_large_needles_are_direct() {
    for (durability, class, len, is_direct) in [
        (Durability::Sync, SizeClass::Large, MIB, true),
        (Durability::Sync, SizeClass::Large, MIB / 2, false),
        (Durability::Sync, SizeClass::Small, 2 * MIB, false),
        (Durability::Async, SizeClass::Large, MIB, false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let store =
            try_open(StoreConfig { durability, ..config(dir.path()) }, Arc::new(UnsyncedDisk)).unwrap();
        store.create(LARGE, EPOCH, class).unwrap();
        put(&store, LARGE, 1, len).await.unwrap();
        let buffers = store.volume(LARGE).unwrap().shared.direct_buffers.lock().clone();
        assert_eq!(buffers.len(), DIRECT_BUFFERS_MAX);
        let were_used = buffers.iter().any(|buffer| !buffer.is_empty());
        assert_eq!(were_used, is_direct, "{durability:?} {class:?} {len}");
    }
}
