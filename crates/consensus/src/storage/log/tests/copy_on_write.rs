//! A full copy-on-write file system, on which overwrites and syncs can fail for lack of space.

use std::time::Duration;

use super::super::writer::Request;
use super::*;

/// Appends an entry on a full disk, and calls `end_wait` once the log waits for space.
async fn append_while_full(
    store: &mut LogStore,
    faults: &DiskFaults,
    index: u64,
    end_wait: impl FnOnce(),
) -> Result<(), StorageError> {
    faults.is_copy_on_write.store(true, Ordering::SeqCst);
    faults.set_full(true);
    let disk_space = store.log.shared.disk_space.clone();
    let observe = async {
        while !disk_space.is_full() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        end_wait();
    };
    let both = async { tokio::join!(store.blocking_append([entry(1, index, 100)]), observe).0 };
    tokio::time::timeout(Duration::from_secs(60), both).await.expect("the log never waited for space")
}

#[tokio::test]
async fn append_waits_for_space_until_the_log_stops() {
    let (dir, faults) = (tempfile::tempdir().unwrap(), DiskFaults::none());
    let mut full = store(dir.path(), FailingDisk::shared(&faults));
    full.blocking_append([entry(1, 0, 100)]).await.unwrap();
    append_while_full(&mut full, &faults, 1, || faults.set_full(false)).await.unwrap();
    // These need the segments that the log has released.
    full.blocking_append((2..40).map(|index| entry(1, index, 100)).collect::<Vec<_>>()).await.unwrap();
    let log = full.log.clone();
    append_while_full(&mut full, &faults, 40, || log.stop()).await.unwrap_err();

    let mut reopened = store(dir.path(), RealDisk::shared());
    let acknowledged: Vec<_> = (0..40).map(|index| entry(1, index, 100)).collect();
    assert_eq!(reopened.try_get_log_entries(..).await.unwrap(), acknowledged);
    reopened.log.stop();
}

#[tokio::test]
async fn failed_sync_of_records_is_not_retried_by_a_header_repair() {
    let (dir, faults) = (tempfile::tempdir().unwrap(), DiskFaults::none());
    let config = LogConfig { durability: Durability::Async, ..log_config(dir.path()) };
    let mut store = LogStore { log: open(config, FailingDisk::shared(&faults)).unwrap(), progress: None };
    store.log.shared.is_alone.store(true, Ordering::Relaxed);
    store.blocking_append([entry(1, 0, 100)]).await.unwrap();
    let generation = store.log.shared.index.lock().location(0).unwrap().segment.generation;

    faults.refuses_next_sync.store(true, Ordering::SeqCst);
    store.log.send(Request::RewriteHeader(generation)).unwrap();
    let error = store.blocking_append([entry(1, 1, 100)]).await.unwrap_err();
    assert!(error.to_string().contains("an earlier log write failed"), "{error}");
    store.log.stop();
}
