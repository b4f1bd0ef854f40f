//! Tests full and failing disks.

use std::io::ErrorKind;

use super::disk::{Call, Fault, FaultyDisk};
use super::*;

fn store_on_faulty_disk() -> (tempfile::TempDir, FaultyDisk, Store) {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    (dir, disk, store)
}

/// Every write to the data file of `SMALL` finds the disk full. Tests override fields for other faults.
const DISK_FULL_FAULT: Fault =
    Fault { call: Call::Write, ends_with: "7.vol", kind: ErrorKind::StorageFull, partial: 0, once: false };

#[tokio::test]
async fn full_disk_rejects_the_append_and_recovers() {
    for (volume, ends_with) in [(SMALL, "7.vol"), (LARGE, "8.vol")] {
        for partial in [0, 10, 40, 400, 5000, 100_000] {
            let (dir, disk, store) = store_on_faulty_disk();
            put(&store, volume, 1, 3000).await.unwrap();
            let end = end_of(&store, volume);
            disk.set(Fault { ends_with, partial, ..DISK_FULL_FAULT });
            let results = store.append(volume, vec![needle(2, 3000), needle(3, 3000)]).await;
            assert_eq!(results, [Err(AppendError::StorageFull), Err(AppendError::StorageFull)]);
            assert!(matches!(store.read(volume, NeedleKey(2), Cookie(1)).await, Err(ReadError::Absent(_))));
            assert_eq!((end_of(&store, volume), read_only(&store, volume)), (end, None));
            // A crash at this point leaves no torn tail.
            let copy = crash_copy(dir.path());
            let copied = open(copy.path());
            assert_eq!((end_of(&copied, volume), read_only(&copied, volume)), (end, None));
            assert!(files_like(copy.path(), "torn").is_empty());
            // Appends are rejected without trying until free space is refreshed. Then they succeed again.
            disk.heal();
            assert_eq!(put(&store, LARGE, 4, 10).await, Err(AppendError::StorageFull));
            store.refresh_space();
            put(&store, volume, 2, 2000).await.unwrap();
            assert_holds(&store, volume, 1, 3000).await;
            assert_holds(&store, volume, 2, 2000).await;
            store.close();
            drop(store);
            assert_holds(&open(dir.path()), volume, 2, 2000).await;
        }
    }
}

#[tokio::test]
async fn reserve_rejects_appends_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    let config = StoreConfig { reserve_bytes: 1 << 30, ..config(dir.path()) };
    let store = try_open(config, Arc::new(disk.clone())).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    disk.set_free((1 << 30) + 10_000);
    store.refresh_space();
    assert!(store.has_free_space());
    put(&store, LARGE, 1, 5000).await.unwrap();
    // Free space is decremented without querying the disk, so the second append does not fit.
    assert_eq!(put(&store, LARGE, 2, 5000).await, Err(AppendError::StorageFull));
    // Bytes written earlier are not counted against the free space again.
    disk.set_free((1 << 30) + 5_100);
    store.refresh_space();
    put(&store, LARGE, 3, 5000).await.unwrap();
    disk.set_free(1 << 29);
    store.refresh_space();
    assert_eq!(store.may_append(LARGE, EPOCH), Err(AppendError::StorageFull));
    assert!(!store.has_free_space());
    disk.set_free(1 << 31);
    store.refresh_space();
    put(&store, LARGE, 2, 5000).await.unwrap();
}

#[tokio::test]
async fn failed_sync_is_permanent_and_never_retried() {
    let (dir, disk, store) = store_on_faulty_disk();
    put(&store, LARGE, 1, 3000).await.unwrap();
    disk.set(Fault {
        call: Call::Sync,
        ends_with: "8.vol",
        kind: ErrorKind::Other,
        once: true,
        ..DISK_FULL_FAULT
    });
    let failed = put(&store, LARGE, 2, 3000).await;
    assert!(matches!(failed, Err(AppendError::ReadOnly { .. })), "{failed:?}");
    let syncs = disk.count(Call::Sync, "8.vol");
    for key in 3..10 {
        assert!(matches!(put(&store, LARGE, key, 10).await, Err(AppendError::ReadOnly { .. })));
    }
    assert!(matches!(store.read(LARGE, NeedleKey(2), Cookie(1)).await, Err(ReadError::Absent(_))));
    assert_holds(&store, LARGE, 1, 3000).await;
    put(&store, SMALL, 1, 10).await.unwrap();
    store.close();
    assert_eq!(disk.count(Call::Sync, "8.vol"), syncs, "a failed sync is not retried, even at shutdown");
    drop(store);
    // The volume stays read-only after a restart.
    let store = open(dir.path());
    assert!(read_only(&store, LARGE).unwrap().contains("sync failed"));
    assert!(matches!(put(&store, LARGE, 11, 10).await, Err(AppendError::ReadOnly { .. })));
    assert_holds(&store, LARGE, 1, 3000).await;
    store.seal(LARGE, Epoch(9)).unwrap();
}

#[tokio::test]
async fn failed_write_or_zeroing_makes_the_volume_read_only() {
    let (_dir, disk, store) = store_on_faulty_disk();
    disk.set(Fault { ends_with: "8.vol", kind: ErrorKind::Other, once: true, ..DISK_FULL_FAULT });
    assert!(matches!(put(&store, LARGE, 1, 10).await, Err(AppendError::ReadOnly { .. })));
    assert!(read_only(&store, LARGE).unwrap().contains("write failed"));
    disk.set(Fault { call: Call::Preallocator, kind: ErrorKind::Other, ..DISK_FULL_FAULT });
    let mut key = 0;
    while put(&store, SMALL, key, 100_000).await.is_ok() {
        key += 1;
    }
    assert!(read_only(&store, SMALL).unwrap().contains("zeroing ahead failed"));
    for key in 0..key {
        assert_holds(&store, SMALL, key, 100_000).await;
    }
}

#[tokio::test]
async fn full_disk_only_stops_zeroing() {
    let (dir, disk, store) = store_on_faulty_disk();
    disk.set(Fault { call: Call::Preallocator, ..DISK_FULL_FAULT });
    for key in 0..60 {
        put(&store, SMALL, key, 50_000).await.unwrap();
    }
    assert_eq!(read_only(&store, SMALL), None);
    disk.heal();
    for key in 60..90 {
        put(&store, SMALL, key, 50_000).await.unwrap();
    }
    let copy = crash_copy(dir.path());
    let store = open(copy.path());
    for key in 0..90 {
        assert_holds(&store, SMALL, key, 50_000).await;
    }
}

#[tokio::test]
async fn failed_undo_makes_the_volume_read_only() {
    let (_dir, disk, store) = store_on_faulty_disk();
    put(&store, LARGE, 1, 10).await.unwrap();
    disk.set(Fault { ends_with: "8.vol", partial: 20, ..DISK_FULL_FAULT });
    disk.set(Fault { call: Call::SetLen, ends_with: "8.vol", kind: ErrorKind::Other, ..DISK_FULL_FAULT });
    assert!(matches!(put(&store, LARGE, 2, 10).await, Err(AppendError::ReadOnly { .. })));
}

#[tokio::test]
async fn append_fails_if_its_epoch_cannot_be_persisted() {
    let (dir, disk, store) = store_on_faulty_disk();
    disk.set(Fault { call: Call::Publish, ends_with: "8.state", kind: ErrorKind::Other, ..DISK_FULL_FAULT });
    let higher = NewNeedle::new(Epoch(8), NeedleKey(1), Cookie(1), 2, vec![data(1, 10)], None).unwrap();
    assert!(matches!(store.append(LARGE, vec![higher]).await[..], [Err(AppendError::ReadOnly { .. })]));
    assert!(store.seal(SMALL, Epoch(8)).is_ok());
    assert!(store.seal(LARGE, Epoch(8)).is_err(), "a seal that is not persisted is not acknowledged");
    let copy = crash_copy(dir.path());
    assert_eq!(open(copy.path()).infos()[1].epoch, EPOCH);
}

#[tokio::test]
async fn failed_checkpoint_loses_nothing() {
    let (dir, disk, store) = store_on_faulty_disk();
    disk.set(Fault {
        call: Call::Publish,
        ends_with: ".checkpoint",
        kind: ErrorKind::Other,
        ..DISK_FULL_FAULT
    });
    for key in 0..20 {
        put(&store, SMALL, key, 100).await.unwrap();
    }
    store.close();
    drop(store);
    let store = open(dir.path());
    for key in 0..20 {
        assert_holds(&store, SMALL, key, 100).await;
    }
    put(&store, SMALL, 20, 100).await.unwrap();
}

#[tokio::test]
async fn recovery_rewrites_and_syncs_unsynced_records() {
    for torn in [false, true] {
        let (dir, _disk, store) = store_on_faulty_disk();
        for key in 0..5 {
            put(&store, LARGE, key, 3000).await.unwrap();
        }
        let end = end_of(&store, LARGE);
        let copy = crash_copy(dir.path());
        if torn {
            std::fs::OpenOptions::new()
                .write(true)
                .open(vol(copy.path(), LARGE))
                .unwrap()
                .set_len(end - 10)
                .unwrap();
        }
        let disk = FaultyDisk::default();
        let store = try_open(config(copy.path()), Arc::new(disk.clone())).unwrap();
        let changes = disk.changes("8.vol");
        if torn {
            // Only the header of the last batch is left.
            assert_eq!(changes, [Call::SetLen, Call::Write, Call::Sync]);
        } else {
            assert_eq!(changes, [Call::Write, Call::Sync]);
        }
        for key in 0..4 {
            assert_holds(&store, LARGE, key, 3000).await;
        }
        store.close();
        drop(store);
        // After a clean shutdown, startup writes nothing.
        let disk = FaultyDisk::default();
        let store = try_open(config(copy.path()), Arc::new(disk.clone())).unwrap();
        assert_eq!(disk.changes("8.vol"), []);
        drop(store);
    }
}

#[tokio::test]
async fn recovery_failure_is_persisted_and_limited_to_its_volume() {
    for torn in [false, true] {
        for call in [Call::Sync, Call::Write, Call::SetLen] {
            let (dir, _disk, store) = store_on_faulty_disk();
            put(&store, LARGE, 1, 3000).await.unwrap();
            put(&store, LARGE, 2, 3000).await.unwrap();
            put(&store, SMALL, 1, 100).await.unwrap();
            let end = end_of(&store, LARGE);
            let copy = crash_copy(dir.path());
            if torn {
                let file = std::fs::OpenOptions::new().write(true).open(vol(copy.path(), LARGE)).unwrap();
                file.set_len(end - 10).unwrap();
            }
            let disk = FaultyDisk::default();
            disk.set(Fault { call, ends_with: "8.vol", kind: ErrorKind::Other, ..DISK_FULL_FAULT });
            let store = try_open(config(copy.path()), Arc::new(disk.clone())).unwrap();
            assert_holds(&store, SMALL, 1, 100).await;
            assert_holds(&store, LARGE, 1, 3000).await;
            let fails = torn || call != Call::SetLen;
            assert_eq!(read_only(&store, LARGE).is_some(), fails, "{torn} {call:?}");
            store.close();
            drop(store);
            let store = open(copy.path());
            assert_eq!(read_only(&store, LARGE).is_some(), fails, "{torn} {call:?}: forgotten by a restart");
            assert_holds(&store, LARGE, 1, 3000).await;
        }
    }
}

#[tokio::test]
async fn recovery_without_space_retries_at_next_start() {
    let (dir, _disk, store) = store_on_faulty_disk();
    put(&store, LARGE, 1, 3000).await.unwrap();
    put(&store, LARGE, 2, 3000).await.unwrap();
    let copy = crash_copy(dir.path());
    let file = std::fs::OpenOptions::new().write(true).open(vol(copy.path(), LARGE)).unwrap();
    file.set_len(end_of(&store, LARGE) - 10).unwrap();
    let disk = FaultyDisk::default();
    disk.set(Fault { ends_with: "", ..DISK_FULL_FAULT });
    let store = try_open(config(copy.path()), Arc::new(disk)).unwrap();
    let found = store.read(LARGE, NeedleKey(1), Cookie(1)).await;
    assert!(matches!(found, Err(ReadError::Broken { .. })), "{found:?}");
    store.close();
    drop(store);
    let store = open(copy.path());
    assert_eq!(read_only(&store, LARGE), None, "the volume is healthy");
    assert_holds(&store, LARGE, 1, 3000).await;
    put(&store, LARGE, 3, 10).await.unwrap();
    assert_eq!(files_like(copy.path(), "torn").len(), 1);
}

#[tokio::test]
async fn unreadable_file_does_not_affect_other_volumes() {
    let (dir, _disk, store) = store_on_faulty_disk();
    for key in 0..5 {
        put(&store, SMALL, key, 100).await.unwrap();
        put(&store, LARGE, key, 100).await.unwrap();
    }
    store.close();
    drop(store);
    for file in ["7.checkpoint", "7.state", "7.vol"] {
        let disk = FaultyDisk::default();
        disk.set(Fault { call: Call::Read, ends_with: file, kind: ErrorKind::Other, ..DISK_FULL_FAULT });
        let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
        assert_holds(&store, LARGE, 4, 100).await;
        if file == "7.checkpoint" {
            assert_holds(&store, SMALL, 4, 100).await;
            put(&store, LARGE, 100, 10).await.unwrap();
        } else {
            let found = store.read(SMALL, NeedleKey(4), Cookie(1)).await;
            assert!(matches!(found, Err(ReadError::Broken { .. })), "{file}");
        }
        store.close();
        drop(store);
        // The fault was the disk's, so the volume opens normally afterwards.
        let store = open(dir.path());
        assert_holds(&store, SMALL, 4, 100).await;
        assert_eq!(read_only(&store, SMALL), None);
    }
}

#[tokio::test]
async fn interrupted_creation_can_always_be_repeated() {
    let (dir, disk, store) = store_on_faulty_disk();
    let new = VolumeId(9);
    disk.set(Fault {
        call: Call::Publish,
        ends_with: "inventory",
        kind: ErrorKind::Other,
        once: true,
        ..DISK_FULL_FAULT
    });
    assert!(store.create(new, EPOCH, SizeClass::Small).is_err());
    // Leave the state file of the second attempt with the data file of the first.
    disk.set(Fault {
        call: Call::Publish,
        ends_with: "9.vol",
        kind: ErrorKind::Other,
        once: true,
        ..DISK_FULL_FAULT
    });
    assert!(store.create(new, EPOCH, SizeClass::Small).is_err());
    let copy = crash_copy(dir.path());
    let restarted = open(copy.path());
    assert_eq!(restarted.broken().len(), 0);
    for store in [&store, &restarted] {
        store.create(new, EPOCH, SizeClass::Small).unwrap();
        put(store, new, 1, 100).await.unwrap();
        assert_holds(store, new, 1, 100).await;
    }
}

#[tokio::test]
async fn async_durability_syncs_under_continuous_appends() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    let clock = hay_common::clock::ManualClock::at(0);
    let config = StoreConfig { durability: hay_common::model::Durability::Async, ..config(dir.path()) };
    let random = SeededRandom::shared(9);
    let store = Store::open(config, Arc::new(disk.clone()), clock.clone(), random).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    for key in 0..20 {
        put(&store, LARGE, key, 100).await.unwrap();
        clock.advance(crate::limits::ASYNC_SYNC_EVERY * 6 / 10);
    }
    // Every second append is synced, or every third if the appender sees the clock late.
    let syncs = disk.count(Call::Sync, "8.vol");
    assert!((3..=10).contains(&syncs), "{syncs} syncs");
}

/// Waits until a thread of the store has made a matching call.
pub(super) fn wait_for(disk: &FaultyDisk, call: Call, ends_with: &str) {
    while disk.count(call, ends_with) == 0 {
        std::thread::yield_now();
    }
}

#[tokio::test]
async fn seal_replies_before_truncation_and_blocks_writes_until_then() {
    let (dir, disk, store) = store_on_faulty_disk();
    for key in 0..10 {
        put(&store, SMALL, key, 1000).await.unwrap();
    }
    disk.block_calls(Call::SetLen, "7.vol");
    store.seal(SMALL, Epoch(4)).unwrap();
    wait_for(&disk, Call::SetLen, "7.vol");
    let store = Arc::new(store);
    let cloned_store = store.clone();
    let filling = std::thread::spawn(move || {
        cloned_store.begin_fill(SMALL, Epoch(5), SizeClass::Small, &[NodeId::from_random(1)], 0).unwrap();
        let more = NewNeedle::new(Epoch(5), NeedleKey(10), Cookie(1), 2, vec![data(10, 1000)], None);
        block_on(cloned_store.fill(SMALL, vec![more.unwrap()]))
    });
    // Give the fill time to append, in case it wrongly does not wait for the truncation.
    std::thread::sleep(std::time::Duration::from_millis(100));
    disk.release();
    assert_eq!(filling.join().unwrap(), [Ok(())]);
    store.finish_fill(SMALL, Epoch(5), false).unwrap();
    store.close();
    drop(store);
    let store = open(dir.path());
    assert_eq!(read_only(&store, SMALL), None);
    for key in 0..11 {
        assert_holds(&store, SMALL, key, 1000).await;
    }
}

#[tokio::test]
async fn unpersisted_seal_is_reported() {
    let (_dir, disk, store) = store_on_faulty_disk();
    put(&store, SMALL, 1, 10).await.unwrap();
    disk.set(Fault { call: Call::Publish, ends_with: "7.state", kind: ErrorKind::Other, ..DISK_FULL_FAULT });
    assert!(store.seal(SMALL, Epoch(8)).is_err());
    assert!(read_only(&store, SMALL).unwrap().contains("seal could not be persisted"));
    // A full disk is transient, so the volume does not become read-only.
    disk.set(Fault { call: Call::Publish, ends_with: "8.state", ..DISK_FULL_FAULT });
    assert!(store.seal(LARGE, Epoch(8)).is_err());
    assert_eq!(read_only(&store, LARGE), None);
}

#[tokio::test]
async fn rebuild_with_failed_sync_does_not_replace_the_old_file() {
    let (dir, disk, store) = store_on_faulty_disk();
    put(&store, SMALL, 1, 3000).await.unwrap();
    store.seal(SMALL, EPOCH).unwrap();
    store.volume(SMALL).unwrap().fail("a sync failed");
    let later_epoch = Epoch(EPOCH.0 + 1);
    let begun = store.begin_fill(SMALL, later_epoch, SizeClass::Small, &[], 0).unwrap();
    assert_eq!(begun, FillStart::Rebuilding);
    let copy = NewNeedle::new(later_epoch, NeedleKey(1), Cookie(1), 2, vec![data(1, 3000)], None).unwrap();
    assert_eq!(store.fill(SMALL, vec![copy]).await, [Ok(())]);
    disk.set(Fault { call: Call::Sync, ends_with: "anew.vol", kind: ErrorKind::Other, ..DISK_FULL_FAULT });
    let failed = store.finish_fill(SMALL, later_epoch, false);
    assert!(matches!(failed, Err(StoreError::NotFillable { .. })), "{failed:?}");
    assert_holds(&store, SMALL, 1, 3000).await;
    disk.heal();
    store.close();
    drop(store);
    // The next startup does not switch to it either.
    let store = open(dir.path());
    assert_eq!(store.state(SMALL).unwrap().epoch, EPOCH);
    assert_holds(&store, SMALL, 1, 3000).await;
}
