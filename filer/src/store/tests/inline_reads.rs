//! Misses of the block cache that are read without a blocking thread.

use std::os::unix::fs::FileExt;

use futures::FutureExt;
use hay_common::clock::ManualClock;

use super::*;
use crate::limits::{FAST_MISSES_MIN, INLINE_MISSES_MAX};

const ROWS: u32 = 200;

fn key(n: u32) -> keys::Key {
    keys::entry(tenant(), format!("{n:03}").as_bytes())
}

/// Fills a block by itself.
fn value(n: u32) -> Vec<u8> {
    vec![n as u8; 9_000]
}

/// Looks up the rows `numbers` in one query, and checks their values.
async fn read(reader: &Reader, numbers: std::ops::Range<u32>) -> Result<(), ErrorCode> {
    let query = move |rows: &dyn Rows| {
        for n in numbers.clone() {
            assert!(rows.get(&key(n))? == Some(value(n)), "row {n}");
        }
        Ok(())
    };
    reader.query(Effort::Small, query).await.map_err(|failure| failure.code)
}

async fn is_inline(reader: &Reader, numbers: std::ops::Range<u32>) -> bool {
    let _all_threads = reader.block_reads().await;
    read(reader, numbers).now_or_never() == Some(Ok(()))
}

/// Opens a store whose rows are all missing from the block cache, and whose reads are all fast.
fn uncached_store(dir: &Path) -> (Machine, Reader) {
    let (machine, reader) = open_store(PathIndexMode::RocksDb, dir).unwrap();
    let db = reader.shared.db();
    db.write(&(0..ROWS).map(|n| (key(n), Some(value(n)))).collect()).unwrap();
    db.flush().unwrap();
    (machine, reader.with_inline_reads(ManualClock::at(0)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_worker_never_reads_inline() {
    let dir = tempfile::tempdir().unwrap();
    let (_machine, reader) = uncached_store(dir.path());
    read(&reader, 0..2 * FAST_MISSES_MIN).await.unwrap();
    assert!(!is_inline(&reader, 100..101).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn misses_are_read_inline_after_fast_ones_and_still_find_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let (machine, reader) = uncached_store(dir.path());

    // The second query hits the cache for all rows but the last, and hits do not count.
    read(&reader, 0..FAST_MISSES_MIN - 2).await.unwrap();
    read(&reader, 0..FAST_MISSES_MIN - 1).await.unwrap();
    assert!(!is_inline(&reader, 50..51).await);
    read(&reader, 50..51).await.unwrap();
    assert!(is_inline(&reader, 60..60 + INLINE_MISSES_MAX).await);
    assert!(!is_inline(&reader, 100..101 + INLINE_MISSES_MAX).await);

    let files = std::fs::read_dir(dir.path().join("state-1")).unwrap().map(|entry| entry.unwrap().path());
    let table = files.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let last_value = value(ROWS - 1);
    let at = std::fs::read(&table).unwrap().windows(64).position(|bytes| bytes == &last_value[..64]).unwrap();
    std::fs::File::options().write(true).open(table).unwrap().write_all_at(&[0], at as u64 + 100).unwrap();
    assert_eq!(read(&reader, ROWS - 1..ROWS).await, Err(ErrorCode::Corrupt));
    assert!(machine.check().is_err());
}
