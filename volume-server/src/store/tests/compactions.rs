//! Tests compaction with concurrent reads, deletes, seals and fills.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::limits::{GIB, VOLUME_HEADROOM_BYTES};
use hay_common::model::VolumeState;

use super::disk::{Call, Fault, FaultyDisk};
use super::faults::wait_for;
use super::*;
use crate::store::check::Directory;

const SEAL_EPOCH: Epoch = Epoch(EPOCH.0 + 1);
/// The number of needles. Keys in `DELETED_BEFORE_SEAL` are deleted before the seal, and those in
/// `DELETED_AFTER_SEAL` after it.
const NEEDLES: u128 = 40;
const DELETED_BEFORE_SEAL: std::ops::Range<u128> = 0..10;
const DELETED_AFTER_SEAL: std::ops::Range<u128> = 10..20;

fn len_of(key: u128) -> usize {
    // Lengths range from empty to several blocks.
    [0, 7, 3000, 64 << 10, 200_000][key as usize % 5]
}

fn delete(store: &Store, keys: impl Iterator<Item = u128>) -> usize {
    store.delete(SMALL, keys.map(|key| (NeedleKey(key), Cookie(1))).collect()).unwrap()
}

async fn populate_and_seal(store: &Store) {
    for key in 0..NEEDLES {
        put(store, SMALL, key, len_of(key)).await.unwrap();
    }
    assert_eq!(delete(store, DELETED_BEFORE_SEAL), 10);
    store.seal(SMALL, SEAL_EPOCH).unwrap();
    wait_until_truncated(store, SMALL);
    assert_eq!(delete(store, DELETED_AFTER_SEAL), 10);
}

async fn prepared() -> (tempfile::TempDir, Store) {
    let (dir, store) = fresh();
    populate_and_seal(&store).await;
    (dir, store)
}

async fn assert_holds_from(store: &Store, first: u128) {
    for key in 0..NEEDLES {
        if key >= first {
            assert_holds(store, SMALL, key, len_of(key)).await;
            continue;
        }
        let gone = store.read(SMALL, NeedleKey(key), Cookie(1)).await;
        assert!(matches!(gone, Err(ReadError::Absent(_))), "{key}: {gone:?}");
    }
}

/// Checks that exactly the keys from `first` on exist, both now and after a crash, and that fsck finds no
/// errors.
async fn assert_intact_from(store: &Store, first: u128) {
    assert_holds_from(store, first).await;
    let copy = crash_copy(&store.shared.config.dir);
    let report = Directory::open(RealDisk::shared(), copy.path()).unwrap().check(&|_| ()).unwrap();
    assert_eq!(report.all().filter(|finding| finding.is_error).count(), 0, "{report:#?}");
    assert_holds_from(&open(copy.path()), first).await;
}

fn info(store: &Store) -> VolumeInfo {
    store.infos().into_iter().find(|info| info.id == SMALL).unwrap()
}

/// Flips a bit at byte `at` of the record of `key`.
fn corrupt(store: &Store, key: u128, at: u64) {
    let volume = store.volume(SMALL).unwrap();
    let location = volume.find_slots(NeedleKey(key), Cookie(1)).unwrap()[0].offset;
    let mut byte = [0];
    volume.data.read_at(&mut byte, location + at).unwrap();
    volume.data.write_all_at(&[std::io::IoSlice::new(&[byte[0] ^ 4])], location + at).unwrap();
}

#[tokio::test]
async fn compaction_reclaims_deleted_needles_and_keeps_the_rest() {
    let (dir, store) = prepared().await;
    let located_before = store.locate(SMALL, NeedleKey(39), Cookie(1)).await.unwrap();
    let parts = store.locate(SMALL, NeedleKey(34), Cookie(1)).await.unwrap().parts(Span::ALL).await.unwrap();
    let before = info(&store);
    let freed = compact(&store, SMALL).unwrap();
    let after = info(&store);
    let freed_min: u64 = (0..20).map(|key| hay_needle::record_len(len_of(key) as u32)).sum();
    assert!(freed >= freed_min && after.size_bytes == before.size_bytes - freed, "{before:?}, {after:?}");
    assert_eq!(std::fs::metadata(vol(dir.path(), SMALL)).unwrap().len(), after.size_bytes);
    assert_eq!((after.garbage_bytes, after.needles, after.filling), (0, 20, false));
    assert_eq!((after.epoch, after.state, after.reads), (SEAL_EPOCH, VolumeState::Sealed, before.reads));
    assert_ne!(after.incarnation, before.incarnation);
    assert!(files_like(dir.path(), ".anew.").is_empty() && files_like(dir.path(), ".tombstones").is_empty());
    assert_intact_from(&store, 20).await;
    // Reads that began on the old file can finish.
    assert!(located_before.read(Span::ALL).await.unwrap().data == data(39, len_of(39)));
    assert!(parts.read(100_000, 0).await.unwrap() == data(34, len_of(34)).slice(100_000..131_072));
    // A second compaction frees nothing.
    assert_eq!(compact(&store, SMALL), Ok(0));
    // The compacted volume supports further deletes and compactions.
    assert_eq!(delete(&store, 20..25), 5);
    compact(&store, SMALL).unwrap();
    assert_intact_from(&store, 25).await;
}

#[tokio::test]
async fn compaction_does_not_read_large_deleted_needles() {
    let (_dir, store) = fresh();
    for key in 0..NEEDLES {
        put(&store, SMALL, key, if key == 20 { 7 } else { 200_000 }).await.unwrap();
    }
    store.seal(SMALL, SEAL_EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    delete(&store, (0..NEEDLES).filter(|key| *key != 20));
    store.begin_compaction(SMALL).unwrap();
    let (mut moved_bytes, size_bytes) = (0, info(&store).size_bytes);
    while info(&store).size_bytes == size_bytes {
        moved_bytes += store.compact().unwrap().moved_bytes;
    }
    assert!(moved_bytes < size_bytes / 3, "{moved_bytes} of {size_bytes} bytes");
    assert_holds(&store, SMALL, 20, 7).await;
}

#[tokio::test]
async fn deletes_and_seals_during_compaction_persist() {
    for steps in 0.. {
        let (_dir, store) = prepared().await;
        store.begin_compaction(SMALL).unwrap();
        for _ in 0..steps {
            assert_eq!(store.compact().unwrap().next, Next::Step);
        }
        assert_eq!(delete(&store, 15..25), 5);
        store.seal(SMALL, Epoch(9)).unwrap();
        assert!(!info(&store).filling && info(&store).needles == 15);
        let is_last = store.compact().unwrap().next != Next::Step;
        if !is_last {
            assert_eq!(delete(&store, 25..26), 1);
            finish_compaction(&store).unwrap();
        }
        assert_eq!(info(&store).epoch, Epoch(9), "after {steps} steps");
        assert_intact_from(&store, if is_last { 25 } else { 26 }).await;
        if is_last {
            assert!(steps >= 2, "{steps} steps");
            break;
        }
    }
}

#[tokio::test]
async fn reused_name_survives_its_earlier_tombstone() {
    let (_dir, store) = fresh();
    put(&store, SMALL, 1, 100).await.unwrap();
    put(&store, SMALL, 2, 100).await.unwrap();
    assert_eq!(delete(&store, 1..2), 1);
    put(&store, SMALL, 1, 200).await.unwrap();
    store.seal(SMALL, SEAL_EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    assert_eq!(delete(&store, 2..3), 1);
    // A fill copies the deleted needle back in.
    let later_epoch = Epoch(SEAL_EPOCH.0 + 1);
    assert_eq!(store.begin_fill(SMALL, later_epoch, SizeClass::Small, &[], 0).unwrap(), FillStart::Filling);
    let again = NewNeedle::new(later_epoch, NeedleKey(2), Cookie(1), 2, vec![data(2, 300)], None).unwrap();
    assert_eq!(store.fill(SMALL, vec![again]).await, [Ok(())]);
    store.finish_fill(SMALL, later_epoch, false).unwrap();
    assert!(compact(&store, SMALL).unwrap() > 0);
    assert_holds(&store, SMALL, 1, 200).await;
    assert_holds(&store, SMALL, 2, 300).await;
}

#[tokio::test]
async fn master_commands_cancel_compaction() {
    let (dir, store) = prepared().await;
    store.begin_compaction(SMALL).unwrap();
    store.compact().unwrap();
    let later_epoch = Epoch(SEAL_EPOCH.0 + 1);
    assert_eq!(store.begin_fill(SMALL, later_epoch, SizeClass::Small, &[], 0).unwrap(), FillStart::Filling);
    assert!(matches!(store.compact(), Err(CompactError::Cancelled)));
    assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new());
    assert!(matches!(store.begin_compaction(SMALL), Err(CompactError::NotSealed(SMALL))));
    assert!(matches!(store.begin_compaction(LARGE), Err(CompactError::NotSealed(LARGE))));
    store.finish_fill(SMALL, later_epoch, false).unwrap();
    assert_holds_from(&store, 20).await;
    // A rebuild cancels the compaction too.
    store.volume(SMALL).unwrap().fail("a sync failed");
    store.begin_compaction(SMALL).unwrap();
    let latest_epoch = Epoch(later_epoch.0 + 1);
    assert_eq!(
        store.begin_fill(SMALL, latest_epoch, SizeClass::Small, &[], 0).unwrap(),
        FillStart::Rebuilding
    );
    assert!(matches!(store.compact(), Err(CompactError::Cancelled)));
    assert!(matches!(store.begin_compaction(SMALL), Err(CompactError::RewriteInProgress(SMALL))));
    store.abort_fill(SMALL).unwrap();
    // After the rebuild is cancelled, a compaction makes the volume healthy again.
    assert!(compact(&store, SMALL).unwrap() > 0);
    assert_eq!(read_only(&store, SMALL), None);
    assert_intact_from(&store, 20).await;
}

#[tokio::test]
async fn corrupt_needle_is_repaired_or_the_old_file_kept() {
    let (dir, store) = prepared().await;
    corrupt(&store, 32, 50);
    assert!(store.read(SMALL, NeedleKey(32), Cookie(1)).await.is_err());
    assert!(info(&store).damaged);
    let before = info(&store).incarnation;
    let name = (NeedleKey(32), Cookie(1), len_of(32) as u32);
    let missing = MissingNeedles { damaged: vec![name], has_gaps: false };
    store.begin_compaction(SMALL).unwrap();
    assert_eq!(run_compaction_steps(&store).unwrap(), Next::Repair(missing.clone()));
    store.abort_compaction();
    assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new());
    assert_eq!(info(&store).incarnation, before);
    for key in (20..NEEDLES).filter(|key| *key != 32) {
        assert_holds(&store, SMALL, key, len_of(key)).await;
    }
    store.begin_compaction(SMALL).unwrap();
    assert_eq!(run_compaction_steps(&store).unwrap(), Next::Repair(missing));
    // Supply the needle twice, along with one that is not missing.
    store.repair_compaction(vec![needle(32, len_of(32))]).unwrap();
    store.repair_compaction(vec![needle(32, len_of(32)), needle(33, len_of(33))]).unwrap();
    assert!(matches!(run_compaction_steps(&store).unwrap(), Next::Done(_)));
    assert!(!info(&store).damaged);
    assert_intact_from(&store, 20).await;
    // A needle that is fetched from another replica and then deleted before the switch.
    corrupt(&store, 22, 50);
    store.begin_compaction(SMALL).unwrap();
    assert!(matches!(run_compaction_steps(&store).unwrap(), Next::Repair(_)));
    store.repair_compaction(vec![needle(22, len_of(22))]).unwrap();
    assert_eq!(delete(&store, 20..23), 3);
    assert!(matches!(run_compaction_steps(&store).unwrap(), Next::Done(_)));
    assert_intact_from(&store, 23).await;
}

/// Offsets in the journal of [`prepared`]: within its only batch header, its first tombstone and its last
/// tombstone.
const BATCH_HEADER: usize = 8;
const FIRST_TOMBSTONE: usize = 40;
const LAST_TOMBSTONE: usize = 330;

fn corrupt_journal(dir: &Path, at: usize) {
    let path = dir.join("00000007.tombstones");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
}

#[tokio::test]
async fn scrub_finds_corrupt_tombstones_and_deletes_persist() {
    // A startup would take each of these for a torn write.
    for flipped in [Some(BATCH_HEADER), Some(FIRST_TOMBSTONE), Some(LAST_TOMBSTONE), None] {
        let (dir, disk, store) = prepared_with_faults(0).await;
        match flipped {
            Some(at) => corrupt_journal(dir.path(), at),
            None => disk.make_unreadable(".tombstones", 64..100),
        }
        assert!(!info(&store).damaged);
        super::scrubs::scrub(&store, SMALL);
        assert!(info(&store).damaged, "{flipped:?}");
        assert!(compact(&store, SMALL).unwrap() > 0);
        assert!(!info(&store).damaged);
        assert_intact_from(&store, 20).await;
    }
}

#[tokio::test]
async fn corrupt_journal_does_not_hide_needles_lost_by_the_index() {
    // The last offset is in the second batch header.
    for flipped in [BATCH_HEADER, FIRST_TOMBSTONE, 11 * 32 + BATCH_HEADER] {
        let (dir, store) = prepared().await;
        assert_eq!(delete(&store, 20..21), 1);
        corrupt_journal(dir.path(), flipped);
        let volume = store.volume(SMALL).unwrap();
        volume.remove_entries(&volume.slots_to_delete(&[(NeedleKey(25), Cookie(1))]).unwrap());
        store.begin_compaction(SMALL).unwrap();
        assert!(
            matches!(run_compaction_steps(&store), Err(CompactError::IndexMismatch(SMALL))),
            "byte {flipped}"
        );
    }
}

#[tokio::test]
async fn only_a_complete_index_replaces_corrupt_tombstones() {
    for is_reopened in [false, true] {
        let (dir, mut store) = prepared().await;
        // Write a second batch, so that the corrupt one is not the last.
        assert_eq!(delete(&store, 20..21), 1);
        corrupt_journal(dir.path(), FIRST_TOMBSTONE);
        if is_reopened {
            drop(store);
            store = open(dir.path());
            super::scrubs::scrub(&store, SMALL);
            assert!(
                info(&store).read_only.is_some() && !info(&store).damaged,
                "the volume is read-only until the masters replace it"
            );
        } else {
            store.volume(SMALL).unwrap().mark_incomplete().unwrap();
        }
        store.begin_compaction(SMALL).unwrap();
        assert!(
            matches!(run_compaction_steps(&store), Err(CompactError::Tombstones(SMALL))),
            "{is_reopened}"
        );
    }
}

#[tokio::test]
async fn deleting_the_corrupt_needle_clears_the_damage() {
    let (_dir, store) = prepared().await;
    corrupt(&store, 22, 50);
    assert_eq!(super::scrubs::scrub(&store, SMALL).damaged(), 1);
    assert_eq!(delete(&store, 22..23), 1);
    assert_eq!((store.damaged_needles(SMALL), info(&store).damaged), (0, false));
}

#[tokio::test]
async fn deleted_corrupt_needle_needs_no_repair() {
    let (_dir, store) = prepared().await;
    corrupt(&store, 20, 0);
    // Needle 20 has a corrupt header, so it cannot be deleted. Needle 22 has corrupt data.
    corrupt(&store, 22, 50);
    store.begin_compaction(SMALL).unwrap();
    let Next::Repair(missing) = run_compaction_steps(&store).unwrap() else { panic!() };
    assert!(missing.has_gaps && missing.damaged.len() == 1, "{missing:?}");
    assert_eq!(store.delete(SMALL, vec![(NeedleKey(22), Cookie(1))]).unwrap(), 1);
    let Next::Repair(missing) = run_compaction_steps(&store).unwrap() else { panic!() };
    assert_eq!(missing, MissingNeedles { damaged: Vec::new(), has_gaps: true });
    // Another replica's listing identifies the lost needle.
    let names = (0..NEEDLES).map(|key| (NeedleKey(key), Cookie(1), len_of(key) as u32)).collect();
    let lost = store.lost_in_compaction(names);
    assert_eq!(lost, [(NeedleKey(20), Cookie(1), 0)]);
    store.repair_compaction(vec![needle(20, 0)]).unwrap();
    assert!(matches!(run_compaction_steps(&store).unwrap(), Next::Done(_)));
    for key in (20..NEEDLES).filter(|key| *key != 22) {
        assert_holds(&store, SMALL, key, len_of(key)).await;
    }
}

#[tokio::test]
async fn gap_in_incomplete_volume_keeps_the_old_file() {
    let (_dir, store) = prepared().await;
    corrupt(&store, 31, 0);
    store.volume(SMALL).unwrap().mark_incomplete().unwrap();
    store.begin_compaction(SMALL).unwrap();
    assert!(matches!(run_compaction_steps(&store), Err(CompactError::Lost(SMALL))));
    // A needle that is intact but missing from the index, without a tombstone.
    let (_dir, store) = prepared().await;
    let volume = store.volume(SMALL).unwrap();
    let location = volume.find_slots(NeedleKey(30), Cookie(1)).unwrap()[0].offset;
    let name = volume.seeds.name(NeedleKey(30), Cookie(1));
    volume.content.write().index.remove(name, location).unwrap();
    store.begin_compaction(SMALL).unwrap();
    assert!(matches!(run_compaction_steps(&store), Err(CompactError::IndexMismatch(SMALL))));
    drop(volume);
    assert_holds_from(&open(crash_copy(&store.shared.config.dir).path()), 20).await;
}

/// Like `prepared`, on a disk with fault injection.
async fn prepared_with_faults(reserve_bytes: u64) -> (tempfile::TempDir, FaultyDisk, Store) {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    disk.set_free(1 << 40);
    let store =
        try_open(StoreConfig { reserve_bytes, ..config(dir.path()) }, Arc::new(disk.clone())).unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    populate_and_seal(&store).await;
    (dir, disk, store)
}

#[tokio::test]
async fn compaction_leaves_space_for_writers_unless_disk_is_full() {
    let (dir, disk, store) = prepared_with_faults(GIB).await;
    let live = info(&store).size_bytes - info(&store).garbage_bytes;
    let free = |bytes| {
        disk.set_free(bytes);
        store.refresh_space();
    };
    let can_begin_with_free_bytes = |bytes| {
        free(bytes);
        let begun = store.begin_compaction(SMALL);
        store.abort_compaction();
        assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new());
        match begun {
            Ok(()) => true,
            Err(CompactError::Store(StoreError::InsufficientSpace { .. })) => false,
            Err(error) => panic!("{error}"),
        }
    };
    // The disk is too full for writers, and only compaction can free space.
    assert!(can_begin_with_free_bytes(GIB));
    assert!(can_begin_with_free_bytes(live / 3 * 4 + 4) && !can_begin_with_free_bytes(live / 3 * 4 - 4));
    // If writers use up the space meanwhile, the compaction gives way.
    free(GIB + VOLUME_HEADROOM_BYTES);
    store.begin_compaction(SMALL).unwrap();
    free(GIB + FILL_HEADROOM_BYTES);
    assert!(matches!(
        run_compaction_steps(&store),
        Err(CompactError::Store(StoreError::InsufficientSpace { .. }))
    ));
    assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new());
    assert_holds_from(&store, 20).await;
    // It does not give way if there was no space for a new volume, because there may be no writers.
    free(GIB + VOLUME_HEADROOM_BYTES - 1);
    store.begin_compaction(SMALL).unwrap();
    free(GIB + FILL_HEADROOM_BYTES);
    assert!(matches!(run_compaction_steps(&store), Ok(Next::Done(_))));
    assert_holds_from(&store, 20).await;
}

#[tokio::test]
async fn failed_write_leaves_the_old_file_unchanged() {
    for (call, ends_with) in
        [(Call::Write, ".anew.vol"), (Call::Sync, ".anew.vol"), (Call::Publish, ".anew.state")]
    {
        for kind in [ErrorKind::StorageFull, ErrorKind::Other] {
            let (dir, disk, store) = prepared_with_faults(0).await;
            store.begin_compaction(SMALL).unwrap();
            let before = info(&store).incarnation;
            disk.set(Fault { call, ends_with, kind, partial: 5, once: true });
            let error = run_compaction_steps(&store).unwrap_err();
            assert!(matches!(error, CompactError::Store(StoreError::Io { .. })), "{call:?}: {error:?}");
            assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new(), "{call:?}");
            assert_eq!((info(&store).incarnation, read_only(&store, SMALL)), (before, None));
            assert_eq!(delete(&store, 20..21), 1);
            assert_intact_from(&store, 21).await;
            compact(&store, SMALL).unwrap();
            assert_intact_from(&store, 21).await;
        }
    }
}

#[tokio::test]
async fn delete_just_before_comparison_is_not_a_mismatch() {
    let (_dir, disk, store) = prepared_with_faults(0).await;
    // Make sure that there is a journal to read.
    assert_eq!(delete(&store, 20..21), 1);
    disk.block_calls(Call::Read, ".tombstones");
    std::thread::scope(|scope| {
        let compaction = scope.spawn(|| compact(&store, SMALL));
        wait_for(&disk, Call::Read, ".tombstones");
        let deleted = delete(&store, 21..22);
        disk.release();
        assert_eq!((deleted, compaction.join().unwrap().map(drop)), (1, Ok(())));
    });
    assert_intact_from(&store, 22).await;
}

#[tokio::test]
async fn failed_switch_loses_no_needle() {
    for ops_before_failure in 0.. {
        let (_dir, disk, store) = prepared_with_faults(0).await;
        store.begin_compaction(SMALL).unwrap();
        disk.fail_directory_op_after(ops_before_failure);
        let ended = run_compaction_steps(&store);
        if disk.is_directory_failure_pending() {
            assert!(ended.is_ok() && ops_before_failure > 5, "{ops_before_failure} directory operations");
            break;
        }
        // The switch was retried or abandoned. Either file is complete and accepts deletes.
        assert!(
            !matches!(ended, Err(CompactError::SwitchFailed { .. })),
            "after {ops_before_failure}: {ended:?}"
        );
        assert_eq!(
            (read_only(&store, SMALL), delete(&store, 20..21)),
            (None, 1),
            "after {ops_before_failure}"
        );
        assert_intact_from(&store, 21).await;
    }
}

#[tokio::test]
async fn restart_finishes_a_failed_switch() {
    let (dir, disk, store) = prepared_with_faults(0).await;
    let old = info(&store).incarnation;
    let fault =
        |ends_with| Fault { call: Call::Publish, ends_with, kind: ErrorKind::Other, partial: 0, once: false };
    store.begin_compaction(SMALL).unwrap();
    disk.set(fault("00000007.vol"));
    assert!(matches!(run_compaction_steps(&store), Err(CompactError::SwitchFailed { .. })));
    assert_holds_from(&store, 20).await;
    assert!(read_only(&store, SMALL).unwrap().contains("restart the server"));
    // Changes are rejected, because only one of the two files would record them.
    assert!(store.delete(SMALL, vec![(NeedleKey(20), Cookie(1))]).is_err());
    assert!(store.seal(SMALL, Epoch(9)).is_err());
    assert!(matches!(store.begin_compaction(SMALL), Err(CompactError::RewriteInProgress(SMALL))));
    let refused = store.begin_fill(SMALL, Epoch(9), SizeClass::Small, &[], 0);
    assert!(matches!(refused, Err(StoreError::NotFillable { .. })), "{refused:?}");
    store.close();
    drop(store);
    let store = open(dir.path());
    assert_ne!(info(&store).incarnation, old);
    assert_eq!((read_only(&store, SMALL), delete(&store, 20..21)), (None, 1));
    assert_intact_from(&store, 21).await;
}

/// Uses real threads. Live needles are read continuously, and each deleted needle is deleted exactly once.
#[test]
fn concurrent_reads_and_deletes_are_unaffected() {
    const KEYS: u128 = 300;
    const DELETED: u128 = 200;
    let (_dir, store) = fresh();
    assert!(
        block_on(store.append(SMALL, (0..KEYS).map(|key| needle(key, 2000)).collect()))
            .iter()
            .all(Result::is_ok)
    );
    store.seal(SMALL, SEAL_EPOCH).unwrap();
    let is_finished = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _guard = SetOnDrop(&is_finished);
        for _ in 0..2 {
            scope.spawn(|| {
                while !is_finished.load(Ordering::Relaxed) {
                    block_on(async {
                        for key in DELETED..KEYS {
                            assert_holds(&store, SMALL, key, 2000).await;
                        }
                    });
                }
            });
        }
        let deleter = scope.spawn(|| {
            for key in 0..DELETED {
                assert_eq!(delete(&store, key..key + 1), 1, "{key}");
                store.seal(SMALL, Epoch(SEAL_EPOCH.0 + key as u64)).unwrap();
            }
        });
        let mut rounds = 0;
        while !deleter.is_finished() || rounds < 3 {
            compact(&store, SMALL).unwrap();
            rounds += 1;
        }
    });
    assert_eq!((info(&store).epoch, info(&store).needles), (Epoch(SEAL_EPOCH.0 + 199), 100));
    let after = open(crash_copy(&store.shared.config.dir).path());
    assert_eq!((info(&after).epoch, info(&after).needles), (Epoch(SEAL_EPOCH.0 + 199), 100));
}

#[tokio::test]
async fn compaction_quarantines_the_tail_of_a_corrupt_file() {
    let (dir, store) = fresh();
    for key in 0..3 {
        put(&store, SMALL, key, 3000).await.unwrap();
    }
    store.append(SMALL, vec![needle(3, 3000), needle(4, 3000), needle(5, 3000)]).await;
    // Corrupt one needle that is known to be synced, and the first of the last batch, which looks like a torn
    // write.
    corrupt(&store, 1, 50);
    corrupt(&store, 3, 50);
    let (copy, _) = (crash_copy(dir.path()), store.close());
    let store = open(copy.path());
    assert!(read_only(&store, SMALL).is_some() && files_like(copy.path(), ".torn").is_empty());
    store.seal(SMALL, SEAL_EPOCH).unwrap();
    store.begin_compaction(SMALL).unwrap();
    assert!(matches!(run_compaction_steps(&store).unwrap(), Next::Repair(_)));
    store.repair_compaction(vec![needle(1, 3000)]).unwrap();
    assert!(matches!(run_compaction_steps(&store).unwrap(), Next::Done(_)));
    let kept = files_like(copy.path(), ".torn");
    assert!(kept.len() == 1 && std::fs::metadata(&kept[0]).unwrap().len() > 9000, "{kept:?}");
}
