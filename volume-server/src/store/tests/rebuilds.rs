//! Tests rebuilds of unwritable volumes: failing steps, lack of space, and recovery at the next startup.

use std::io::ErrorKind;

use hay_common::limits::{GIB, VOLUME_HEADROOM_BYTES};

use super::disk::{Call, Fault, FaultyDisk};
use super::*;

const LATER_EPOCH: Epoch = Epoch(EPOCH.0 + 1);
const NEEDLES: u128 = 5;

/// A store with a sealed, read-only volume and a second, healthy one.
async fn store_with_failed_volume(
    config: impl FnOnce(&Path) -> StoreConfig,
) -> (tempfile::TempDir, FaultyDisk, Store) {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    disk.set_free(1 << 40);
    let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    for key in 0..NEEDLES {
        put(&store, SMALL, key, 3000).await.unwrap();
    }
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    store.volume(SMALL).unwrap().fail("a sync failed");
    (dir, disk, store)
}

fn begin_fill(store: &Store, size_bytes: u64) -> Result<FillStart, StoreError> {
    store.begin_fill(SMALL, LATER_EPOCH, SizeClass::Small, &[], size_bytes)
}

fn copied_needle(key: u128) -> NewNeedle {
    NewNeedle::new(LATER_EPOCH, NeedleKey(key), Cookie(1), 2, vec![data(key, 3000)], None).unwrap()
}

/// Runs a rebuild up to, but not including, `finish_fill`.
async fn run_rebuild(store: &Store) {
    assert_eq!(begin_fill(store, 0).unwrap(), FillStart::Rebuilding);
    let missing = (0..NEEDLES).filter(|key| !store.has(SMALL, NeedleKey(*key), Cookie(1)));
    let results = store.fill(SMALL, missing.map(copied_needle).collect()).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

async fn assert_holds_all(store: &Store) {
    for key in 0..NEEDLES {
        assert_holds(store, SMALL, key, 3000).await;
    }
}

#[tokio::test]
async fn failed_rebuild_step_succeeds_on_retry() {
    for incomplete in [false, true] {
        for ops_before_failure in 0.. {
            let (dir, disk, store) = store_with_failed_volume(config).await;
            run_rebuild(&store).await;
            disk.fail_directory_op_after(ops_before_failure);
            let finished = store.finish_fill(SMALL, LATER_EPOCH, incomplete);
            let is_last_case = disk.is_directory_failure_pending();
            disk.heal();
            if finished.is_err() {
                assert_holds_all(&store).await;
                assert_holds_all(&open(crash_copy(dir.path()).path())).await;
                run_rebuild(&store).await;
                store.finish_fill(SMALL, LATER_EPOCH, incomplete).unwrap();
            }
            let state = store.state(SMALL).unwrap();
            assert!(state.read_only.is_none() && !state.filling, "after {ops_before_failure}: {state:?}");
            assert_eq!(
                (state.epoch, state.incomplete),
                (LATER_EPOCH, incomplete),
                "after {ops_before_failure}"
            );
            assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new(), "after {ops_before_failure}");
            assert_eq!(
                files_like(dir.path(), ".replaced-").len(),
                usize::from(incomplete),
                "after {ops_before_failure}"
            );
            assert_holds_all(&store).await;
            assert_holds_all(&open(crash_copy(dir.path()).path())).await;
            if is_last_case {
                assert!(ops_before_failure > 5, "{ops_before_failure} directory operations");
                break;
            }
        }
    }
}

#[tokio::test]
async fn failed_cancellation_can_be_retried_or_restarted() {
    for restarts_rebuild in [false, true] {
        for ops_before_failure in 0.. {
            let (dir, disk, store) = store_with_failed_volume(config).await;
            run_rebuild(&store).await;
            disk.fail_directory_op_after(ops_before_failure);
            // The failure may hit only a checkpoint, which is harmless.
            let is_cancelled = store.abort_fill(SMALL).is_ok();
            if disk.is_directory_failure_pending() {
                assert!(ops_before_failure > 3, "{ops_before_failure} directory operations");
                break;
            }
            assert_holds_all(&open(crash_copy(dir.path()).path())).await;
            if restarts_rebuild {
                run_rebuild(&store).await;
                store.finish_fill(SMALL, LATER_EPOCH, false).unwrap();
            } else if !is_cancelled {
                store.abort_fill(SMALL).unwrap();
            }
            assert_eq!(read_only(&store, SMALL).is_none(), restarts_rebuild, "after {ops_before_failure}");
            assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new(), "after {ops_before_failure}");
            assert_holds_all(&store).await;
        }
    }
}

/// A directory with a finished rebuild that is not yet renamed into place. With `moved`, the old file has
/// already been renamed away.
async fn before_rename(moved: bool) -> tempfile::TempDir {
    let (dir, disk, store) = store_with_failed_volume(config).await;
    run_rebuild(&store).await;
    disk.set(Fault {
        call: Call::Publish,
        ends_with: "00000007.vol",
        kind: ErrorKind::Other,
        partial: 0,
        once: false,
    });
    assert!(store.finish_fill(SMALL, LATER_EPOCH, moved).is_err());
    assert_eq!(vol(dir.path(), SMALL).exists(), !moved);
    crash_copy(dir.path())
}

#[tokio::test]
async fn unusable_rewrite_is_kept_and_affects_only_its_volume() {
    for moved in [false, true] {
        for fault in ["read", "moved", "damaged"] {
            let when = format!("{fault}, the old file moved: {moved}");
            let dir = before_rename(moved).await;
            let disk = FaultyDisk::default();
            let set = |call, ends_with| {
                disk.set(Fault { call, ends_with, kind: ErrorKind::Other, partial: 0, once: false });
            };
            let path = dir.path().join("00000007.anew.state");
            let state = std::fs::read(&path).unwrap();
            match fault {
                "read" => set(Call::Read, "anew.state"),
                "moved" => set(Call::Publish, "00000007.vol"),
                _ => std::fs::write(&path, &state[1..]).unwrap(),
            }
            let names = || files_like(dir.path(), "00000007");
            let before = names();
            let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
            put(&store, LARGE, 1, 10).await.unwrap();
            if moved {
                assert!(store.broken()[0].reason.contains("00000007.anew"), "{when}: {:?}", store.broken());
            } else {
                assert_holds_all(&store).await;
                let reported = store.infos()[0].fill_problem.clone().unwrap();
                assert!(reported.contains("00000007.anew"), "{when}: {reported}");
            }
            // These files may be all that is left, so a new rebuild must not overwrite them.
            let refused = begin_fill(&store, 0);
            assert!(matches!(refused, Err(StoreError::NotFillable { .. })), "{when}: {refused:?}");
            store.close();
            drop(store);
            assert_eq!(names(), before, "{when}");
            // Once the fault is gone, startup finishes the switch.
            std::fs::write(&path, &state).unwrap();
            let store = open(dir.path());
            assert_holds_all(&store).await;
            assert_eq!(
                (read_only(&store, SMALL), store.state(SMALL).unwrap().epoch),
                (None, LATER_EPOCH),
                "{when}"
            );
        }
    }
}

#[tokio::test]
async fn rebuild_requires_space_for_itself_and_writers() {
    let config = |dir: &Path| StoreConfig { reserve_bytes: GIB, ..config(dir) };
    let (dir, disk, store) = store_with_failed_volume(config).await;
    let free = |bytes| {
        disk.set_free(GIB + bytes);
        store.refresh_space();
    };
    free(VOLUME_HEADROOM_BYTES + 20_000);
    let refused = begin_fill(&store, 20_001);
    assert!(matches!(refused, Err(StoreError::InsufficientSpace { needed: 20_001, .. })), "{refused:?}");
    assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new());
    assert_eq!(begin_fill(&store, 20_000).unwrap(), FillStart::Rebuilding);
    assert_eq!(store.fill(SMALL, vec![copied_needle(0)]).await, [Ok(())]);
    // Writers use up space meanwhile. The rebuild fails, and they can continue.
    free(FILL_HEADROOM_BYTES + 2000);
    assert_eq!(store.fill(SMALL, vec![copied_needle(1)]).await, [Err(AppendError::StorageFull)]);
    put(&store, LARGE, 1, 100_000).await.unwrap();
    assert!(begin_fill(&store, 20_000).is_err(), "not enough free space for the rest");
    store.abort_rebuild(SMALL).unwrap();
    assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new());
    assert!(read_only(&store, SMALL).unwrap().contains("a sync failed"));
    assert_holds_all(&store).await;
    // A fill of a new volume does not start either.
    let new = VolumeId(9);
    assert!(store.begin_fill(new, LATER_EPOCH, SizeClass::Small, &[], 1 << 20).is_err());
    assert_eq!(store.state(new), None);
}

#[tokio::test]
async fn cancelled_fill_cannot_change_the_volume() {
    let (dir, _disk, store) = store_with_failed_volume(config).await;
    let before = store.state(SMALL).unwrap();
    run_rebuild(&store).await;
    store.abort_fill(SMALL).unwrap();
    // The fill task has not noticed the cancellation.
    assert_eq!(store.fill(SMALL, vec![copied_needle(99)]).await, [Err(AppendError::Sealed(SMALL))]);
    let refused = store.finish_fill(SMALL, LATER_EPOCH, false);
    assert!(matches!(refused, Err(StoreError::NotFillable { .. })), "{refused:?}");
    assert_eq!(store.state(SMALL).unwrap(), before);
    assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new());
    assert_holds_all(&store).await;
}

#[tokio::test]
async fn finished_rebuild_cannot_be_cancelled() {
    let (dir, disk, store) = store_with_failed_volume(config).await;
    run_rebuild(&store).await;
    disk.set(Fault {
        call: Call::Publish,
        ends_with: "00000007.vol",
        kind: ErrorKind::Other,
        partial: 0,
        once: false,
    });
    assert!(store.finish_fill(SMALL, LATER_EPOCH, false).is_err());
    store.abort_fill(SMALL).unwrap();
    let copy = crash_copy(dir.path());
    assert!(!files_like(copy.path(), ".anew.").is_empty());
    let store = open(copy.path());
    assert_eq!((read_only(&store, SMALL), store.state(SMALL).unwrap().epoch), (None, LATER_EPOCH));
    assert_holds_all(&store).await;
}

/// The old journal refers to offsets in the replaced file.
#[tokio::test]
async fn old_journal_does_not_apply_to_the_new_file() {
    let (dir, store) = fresh();
    for key in 0..NEEDLES {
        put(&store, SMALL, key, 3000).await.unwrap();
    }
    store.seal(SMALL, EPOCH).unwrap();
    let deleted = NEEDLES - 1;
    assert_eq!(store.delete(SMALL, vec![(NeedleKey(deleted), Cookie(1))]).unwrap(), 1);
    store.volume(SMALL).unwrap().fail("a sync failed");
    assert_eq!(begin_fill(&store, 0).unwrap(), FillStart::Rebuilding);
    assert!(store.fill(SMALL, (0..deleted).map(copied_needle).collect()).await.iter().all(Result::is_ok));
    store.finish_fill(SMALL, LATER_EPOCH, false).unwrap();
    let killed = crash_copy(dir.path());
    let restarted = open(killed.path());
    for store in [&store, &restarted] {
        assert_eq!(read_only(store, SMALL), None);
        for key in 0..deleted {
            assert_holds(store, SMALL, key, 3000).await;
        }
        let gone = store.read(SMALL, NeedleKey(deleted), Cookie(1)).await;
        assert!(matches!(gone, Err(ReadError::Absent(_))), "{gone:?}");
    }
    assert_eq!(files_like(dir.path(), ".tombstones"), Vec::<PathBuf>::new());
}

/// A task may still hold a volume object after its files are replaced or deleted.
#[tokio::test]
async fn retired_volume_object_makes_no_changes() {
    let (dir, _disk, store) = store_with_failed_volume(config).await;
    let (empty, replaced) = (VolumeId(9), store.volume(SMALL).unwrap());
    store.create(empty, EPOCH, SizeClass::Small).unwrap();
    let removed = store.volume(empty).unwrap();
    assert_holds_all(&store).await;
    let reads = store.infos()[0].reads;
    run_rebuild(&store).await;
    store.finish_fill(SMALL, LATER_EPOCH, false).unwrap();
    assert!(
        store.infos()[0].reads >= reads && reads >= NEEDLES as u64,
        "the read count continues across files"
    );
    assert!(store.remove_empty_volume(empty).unwrap());

    let files = || {
        let names = files_like(dir.path(), "0000000");
        names.into_iter().map(|path| (std::fs::read(&path).unwrap(), path)).collect::<Vec<_>>()
    };
    let before = files();
    for old in [replaced, removed] {
        old.fail("a sync failed");
        old.mark_incomplete().unwrap();
        old.change_state(|state| state.epoch = Epoch(99)).unwrap_err();
        old.checkpoint_at.store(0, std::sync::atomic::Ordering::Relaxed);
        crate::store::housekeeping::checkpoint_now(&old);
    }
    assert!(files() == before);
}
