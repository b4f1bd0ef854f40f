//! Tests that scrubbing finds corruption and reports nothing else as corrupt.

use std::io::ErrorKind;

use hay_needle::{HEADER_BYTES, Header, SUPERBLOCK_BYTES, Step, step};

use super::disk::{Call, Fault, FaultyDisk};
use super::*;

/// Runs a scrub pass to its end.
pub(super) fn scrub(store: &Store, volume: VolumeId) -> ScrubPass {
    let mut pass = store.scrub(volume, false).unwrap();
    while !pass.step().unwrap().is_finished {}
    pass
}

fn info(store: &Store, volume: VolumeId) -> VolumeInfo {
    store.infos().into_iter().find(|info| info.id == volume).unwrap()
}

/// Returns the number of needles known to be corrupt and the offset of the first.
fn damage(store: &Store, volume: VolumeId) -> (u32, Option<u64>) {
    let info = info(store, volume);
    assert_eq!(info.damaged, info.damaged_needles > 0);
    (info.damaged_needles, info.first_damaged)
}

fn flip(dir: &Path, volume: VolumeId, at: u64) {
    let path = vol(dir, volume);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[at as usize] ^= 4;
    std::fs::write(&path, bytes).unwrap();
}

/// Returns the offset and header of each record in a volume's file.
fn records(dir: &Path, volume: VolumeId) -> Vec<(u64, Header)> {
    let bytes = std::fs::read(vol(dir, volume)).unwrap();
    let seeds = Superblock::decode(&bytes).unwrap().seeds();
    let (mut at, mut found) = (SUPERBLOCK_BYTES, Vec::new());
    while let Step::Record { header, len, .. } = step(seeds, at as u64, &bytes[at..]) {
        found.push((at as u64, header));
        at += len;
    }
    found
}

#[tokio::test]
async fn scrub_finds_any_bit_flip_and_counts_live_needles() {
    for is_sealed in [false, true] {
        let (dir, store) = fresh();
        for key in 0..12 {
            put(&store, SMALL, key, 40 + 30 * key as usize).await.unwrap();
        }
        store.delete(SMALL, (0..4).map(|key| (NeedleKey(key), Cookie(1))).collect()).unwrap();
        if is_sealed {
            store.seal(SMALL, EPOCH).unwrap();
            wait_until_truncated(&store, SMALL);
        }
        scrub(&store, SMALL);
        assert_eq!(damage(&store, SMALL), (0, None));
        let records = records(dir.path(), SMALL);
        // Each needle has its own batch, and the deletions share one.
        assert_eq!(records.len(), 2 * 12 + 1 + 4);
        for (offset, header) in records {
            let is_live = matches!(header, Header::Needle(needle) if needle.key.0 >= 4);
            let last = header.record_len() - 1;
            // Flip a bit in the header's flags, in its length field, and at the end of the record.
            for at in [3, HEADER_BYTES as u64 - 6, last] {
                flip(dir.path(), SMALL, offset + at);
                scrub(&store, SMALL);
                let expected = if is_live { (1, Some(offset)) } else { (0, None) };
                assert_eq!(damage(&store, SMALL), expected, "{header:?}, byte {at}, sealed: {is_sealed}");
                flip(dir.path(), SMALL, offset + at);
            }
        }
        // A needle that reads correctly again is no longer listed as corrupt.
        scrub(&store, SMALL);
        assert_eq!((damage(&store, SMALL), read_only(&store, SMALL)), ((0, None), None));
    }
}

#[tokio::test]
async fn corrupt_volume_rejects_appends_and_can_be_sealed() {
    let (dir, store) = fresh();
    for key in 0..5 {
        put(&store, SMALL, key, 500).await.unwrap();
    }
    let (offset, _) = records(dir.path(), SMALL)[3];
    flip(dir.path(), SMALL, offset + 100);
    assert!(scrub(&store, SMALL).result().contains(&format!("offset {offset}")));
    let refused = put(&store, SMALL, 9, 10).await;
    assert!(matches!(refused, Err(AppendError::ReadOnly { .. })), "{refused:?}");
    assert!(read_only(&store, SMALL).unwrap().contains("1 needle is corrupt"));
    put(&store, LARGE, 9, 10).await.unwrap();
    // The finding survives a restart.
    let killed = crash_copy(dir.path());
    assert_eq!(damage(&open(killed.path()), SMALL), (1, Some(offset)));
    store.seal(SMALL, Epoch(4)).unwrap();
    wait_until_truncated(&store, SMALL);
    let sealed = info(&store, SMALL);
    assert_eq!((sealed.state, sealed.read_only), (hay_common::model::VolumeState::Sealed, None));
    assert!(sealed.damaged && sealed.names.is_some());
    for key in [0, 2, 3, 4] {
        assert_holds(&store, SMALL, key, 500).await;
    }
    // A fill rebuilds the volume instead of trusting its contents.
    assert_eq!(store.begin_fill(SMALL, Epoch(5), SizeClass::Small, &[], 0).unwrap(), FillStart::Rebuilding);
}

/// The needle that was corrupt is not in the new file yet, and may exist nowhere else.
#[tokio::test]
async fn rebuild_continues_when_the_old_file_reads_intact_again() {
    // Fill in the volume's own epoch, and in a later one.
    for epoch in [EPOCH, Epoch(EPOCH.0 + 1)] {
        let (dir, store) = fresh();
        for key in 0..3 {
            put(&store, SMALL, key, 500).await.unwrap();
        }
        store.seal(SMALL, EPOCH).unwrap();
        wait_until_truncated(&store, SMALL);
        let begin = |store: &Store| store.begin_fill(SMALL, epoch, SizeClass::Small, &[], 0).unwrap();
        let (offset, _) = records(dir.path(), SMALL)[3];
        flip(dir.path(), SMALL, offset + 100);
        scrub(&store, SMALL);
        assert_eq!((damage(&store, SMALL), begin(&store)), ((1, Some(offset)), FillStart::Rebuilding));
        // The corruption turns out to be a transient read error.
        flip(dir.path(), SMALL, offset + 100);
        scrub(&store, SMALL);
        assert_eq!((damage(&store, SMALL), begin(&store)), ((0, None), FillStart::Rebuilding), "{epoch}");
        // A restart deletes the unfinished rebuild and uses the old file.
        let killed = crash_copy(dir.path());
        let expected = if epoch == EPOCH { FillStart::Done } else { FillStart::Filling };
        assert_eq!(begin(&open(killed.path())), expected);
    }
}

#[tokio::test]
async fn scrub_resumes_after_a_kill() {
    const NEEDLES: u128 = 8;
    let (dir, store) = fresh();
    for key in 0..NEEDLES {
        put(&store, LARGE, key, 1_500_000).await.unwrap();
    }
    let records = records(dir.path(), LARGE);
    flip(dir.path(), LARGE, records[1].0 + 700_000);
    let mut pass = store.scrub(LARGE, false).unwrap();
    let end = info(&store, LARGE).size_bytes;
    let mut reached = 0;
    // Simulate a kill after each step. The restarted scrub resumes there and reads only the rest.
    for steps in 1.. {
        let step = pass.step().unwrap();
        assert!(step.is_finished || step.at > reached, "the scrub makes progress");
        reached = step.at;
        if step.is_finished {
            assert!(steps > 8 && reached == end);
            break;
        }
        pass.save_progress();
        let killed = crash_copy(dir.path());
        let disk = FaultyDisk::default();
        let next = try_open(config(killed.path()), Arc::new(disk.clone())).unwrap();
        assert!(info(&next, LARGE).scrubbing);
        disk.reads();
        scrub(&next, LARGE);
        let (_, read) = disk.reads();
        // A corrupt record is read three times.
        let again = if reached <= records[1].0 { 2 * 1_500_100 } else { 0 };
        assert!(read as u64 <= end - reached + again + (1 << 20), "{read} bytes from {reached} to {end}");
        let after = info(&next, LARGE);
        assert!(!after.scrubbing && after.scrubbed_ms > 0);
        assert_eq!(damage(&next, LARGE), (1, Some(records[1].0)), "found before or after");
        // A requested scrub starts from the beginning.
        assert_eq!(next.scrub(LARGE, true).unwrap().step().unwrap().at, SUPERBLOCK_BYTES as u64);
    }
}

#[tokio::test]
async fn failed_read_records_only_persistent_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    for key in 0..3 {
        put(&store, LARGE, key, 200_000).await.unwrap();
    }
    // A read that fails once is not corruption.
    disk.set(Fault { call: Call::Read, ends_with: "8.vol", kind: ErrorKind::Other, partial: 0, once: true });
    assert!(matches!(store.read(LARGE, NeedleKey(0), Cookie(1)).await, Err(ReadError::Io { .. })));
    assert_eq!(damage(&store, LARGE), (0, None));
    let parts = store.locate(LARGE, NeedleKey(1), Cookie(1)).await.unwrap().parts(Span::ALL).await.unwrap();
    let records = records(dir.path(), LARGE);
    let offset = |key: u128| {
        let is_match = |header: &Header| matches!(header, Header::Needle(needle) if needle.key.0 == key);
        records.iter().find(|(_, header)| is_match(header)).unwrap().0
    };
    flip(dir.path(), LARGE, offset(1) + 150_000);
    flip(dir.path(), LARGE, offset(0) + 5);
    assert!(parts.read(0, 0).await.is_ok());
    assert!(matches!(parts.read(2 * hay_needle::BLOCK_BYTES, 0).await, Err(ReadError::Corrupt { .. })));
    assert_eq!(damage(&store, LARGE), (1, Some(offset(1))));
    assert!(matches!(store.read(LARGE, NeedleKey(0), Cookie(1)).await, Err(ReadError::Corrupt { .. })));
    assert_eq!(damage(&store, LARGE), (2, Some(offset(0))));
    assert!(put(&store, LARGE, 9, 10).await.is_err());
}

#[tokio::test]
async fn bad_sector_marks_its_needle_but_failed_disk_marks_none() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    for key in 0..40 {
        put(&store, LARGE, key, 90_000).await.unwrap();
    }
    let needles: Vec<u64> = records(dir.path(), LARGE)
        .into_iter()
        .filter_map(|(offset, header)| matches!(header, Header::Needle(_)).then_some(offset))
        .collect();
    // Every read of the file fails.
    disk.set(Fault { call: Call::Read, ends_with: "8.vol", kind: ErrorKind::Other, partial: 0, once: false });
    assert!(store.scrub(LARGE, false).unwrap().step().is_err());
    disk.heal();
    assert_eq!(damage(&store, LARGE), (0, None));
    // Lose one sector in the middle of a needle, or the one with its header.
    for (needle, at) in [(20, 50_000), (30, 0)] {
        let sector = (needles[needle] + at) / 4096 * 4096;
        disk.make_unreadable(".vol", sector..sector + 4096);
        scrub(&store, LARGE);
        let (count, first) = damage(&store, LARGE);
        // A header shares its sector with the end of the previous needle.
        assert!((1..=2).contains(&count), "{count}");
        assert!(first == Some(needles[needle]) || first == Some(needles[needle - 1]));
    }
}

#[tokio::test]
async fn scrub_checks_superblock_and_state_file() {
    let (dir, store) = fresh();
    put(&store, SMALL, 1, 100).await.unwrap();
    let state = dir.path().join("00000007.state");
    let before = std::fs::read(&state).unwrap();
    std::fs::write(&state, &before[..20]).unwrap();
    scrub(&store, SMALL);
    assert_eq!(std::fs::read(&state).unwrap(), before);
    assert_eq!(damage(&store, SMALL), (0, None));
    flip(dir.path(), SMALL, 2000);
    scrub(&store, SMALL);
    assert_eq!(damage(&store, SMALL), (1, Some(0)));
    assert_holds(&store, SMALL, 1, 100).await;
}

#[tokio::test]
async fn volume_without_superblock_is_readable_and_rewritten() {
    let (dir, store) = fresh();
    for key in 0..3 {
        put(&store, LARGE, key, 300).await.unwrap();
    }
    store.close();
    drop(store);
    let path = vol(dir.path(), LARGE);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[..SUPERBLOCK_BYTES].fill(0);
    std::fs::write(&path, bytes).unwrap();
    let store = open(dir.path());
    assert_eq!((damage(&store, LARGE), store.damaged_needles(LARGE)), ((1, Some(0)), 0));
    let refused = put(&store, LARGE, 9, 10).await;
    assert!(matches!(refused, Err(AppendError::ReadOnly { .. })), "{refused:?}");
    store.seal(LARGE, Epoch(4)).unwrap();
    wait_until_truncated(&store, LARGE);
    compact(&store, LARGE).unwrap();
    assert_eq!(damage(&store, LARGE), (0, None));
    store.close();
    drop(store);
    let store = open(dir.path());
    assert_eq!((damage(&store, LARGE), info(&store, LARGE).class), ((0, None), SizeClass::Large));
    for key in 0..3 {
        assert_holds(&store, LARGE, key, 300).await;
    }
}

#[tokio::test]
async fn creation_time_survives_restart_and_resets_on_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    let clock = hay_common::clock::ManualClock::at(1_000);
    let start = || {
        Store::open(config(dir.path()), Arc::new(UnsyncedDisk), clock.clone(), SeededRandom::shared(9))
            .unwrap()
    };
    let store = start();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    put(&store, SMALL, 1, 100).await.unwrap();
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    store.close();
    drop(store);
    clock.advance(std::time::Duration::from_secs(1));
    let store = start();
    assert_eq!((info(&store, SMALL).created_ms, info(&store, SMALL).scrubbed_ms), (1_000, 0));
    compact(&store, SMALL).unwrap();
    assert_eq!(info(&store, SMALL).created_ms, 2_000);
}
