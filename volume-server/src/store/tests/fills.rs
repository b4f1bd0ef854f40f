//! Tests fills, which copy a replica from other servers: in-place fills, rejected fills, and deletes during a
//! fill.

use std::io::ErrorKind;

use hay_common::limits::GIB;

use super::disk::{Call, Fault, FaultyDisk};
use super::*;

const FILL_EPOCH: Epoch = Epoch(7);

fn name(key: u128) -> (NeedleKey, Cookie) {
    (NeedleKey(key), Cookie(1))
}

/// A sealed volume with three needles, and an empty one.
async fn store_with_sealed_volume() -> (tempfile::TempDir, Store) {
    let (dir, store) = fresh();
    for key in 0..3 {
        put(&store, SMALL, key, 100).await.unwrap();
    }
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    (dir, store)
}

fn begin_fill(store: &Store, id: VolumeId, class: SizeClass) -> Result<FillStart, StoreError> {
    store.begin_fill(id, FILL_EPOCH, class, &[NodeId::from_random(1)], 0)
}

type Setup = fn(&Store, Epoch);

#[tokio::test]
async fn mismatched_fill_changes_nothing() {
    let later = Epoch(FILL_EPOCH.0 + 1);
    let describe = |result: Result<FillStart, StoreError>| match result {
        Err(StoreError::NotFillable { reason, .. }) => reason,
        other => format!("{other:?}"),
    };
    let cases: [(&str, Setup, SizeClass, &str); 4] = [
        (
            "filled in that epoch",
            |store, later| store.seal(SMALL, later).unwrap(),
            SizeClass::Small,
            "Ok(Done)",
        ),
        ("of another class", |_, _| (), SizeClass::Large, "Err(ClassMismatch(VolumeId(7)))"),
        (
            "being filled in a later epoch",
            |store, later| {
                store.begin_fill(SMALL, later, SizeClass::Small, &[], 0).unwrap();
            },
            SizeClass::Small,
            "the volume is at epoch 8, but the copy was requested in epoch 7",
        ),
        (
            "read-only, later epoch",
            |store, later| {
                store.seal(SMALL, later).unwrap();
                store.volume(SMALL).unwrap().fail("a sync failed");
            },
            SizeClass::Small,
            "the volume is at epoch 8, but the copy was requested in epoch 7",
        ),
    ];
    for (label, before, class, expected_result) in cases {
        let (dir, store) = store_with_sealed_volume().await;
        before(&store, later);
        let state = store.state(SMALL).unwrap();
        assert_eq!(describe(begin_fill(&store, SMALL, class)), expected_result, "{label}");
        assert_eq!(store.state(SMALL).unwrap(), state, "{label}");
        assert_eq!(files_like(dir.path(), ".anew."), Vec::<PathBuf>::new(), "{label}");
    }
}

#[tokio::test]
async fn fill_requires_space_for_the_missing_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::default();
    disk.set_free(1 << 40);
    let config = StoreConfig { reserve_bytes: GIB, ..config(dir.path()) };
    let store = try_open(config, Arc::new(disk.clone())).unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    put(&store, SMALL, 1, 3000).await.unwrap();
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    let stored_bytes = end_of(&store, SMALL);
    for (free, needed, fits) in [
        (FILL_HEADROOM_BYTES + 19_999, 20_000, false),
        (FILL_HEADROOM_BYTES + 20_000, 20_000, true),
        // A fill with nothing to copy needs no free space.
        (0, 0, true),
    ] {
        disk.set_free(GIB + free);
        store.refresh_space();
        let before = store.state(SMALL).unwrap();
        match store.begin_fill(SMALL, FILL_EPOCH, SizeClass::Small, &[], stored_bytes + needed) {
            Ok(begun) => assert!(fits && begun == FillStart::Filling, "{free} bytes free, {needed} needed"),
            Err(StoreError::InsufficientSpace { needed: reported, .. }) => {
                assert!(!fits && reported == needed, "{free} bytes free, {needed} needed: {reported}");
                assert_eq!(store.state(SMALL).unwrap(), before);
            }
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn unopenable_volume_rejects_fill_cancellation_and_deletes() {
    let (dir, store) = store_with_sealed_volume().await;
    assert_eq!(begin_fill(&store, SMALL, SizeClass::Small).unwrap(), FillStart::Filling);
    store.close();
    drop(store);
    let disk = FaultyDisk::default();
    disk.set(Fault { call: Call::Read, ends_with: ".vol", kind: ErrorKind::Other, partial: 0, once: false });
    let store = try_open(config(dir.path()), Arc::new(disk)).unwrap();
    assert_eq!(store.broken().len(), 2);
    let refused = store.abort_fill(SMALL);
    assert!(matches!(refused, Err(StoreError::NotCancelled { .. })), "{refused:?}");
    store.abort_fill(LARGE).unwrap();
    let refused = store.delete(SMALL, vec![name(1)]);
    assert!(matches!(refused, Err(DeleteError::Broken { .. })), "{refused:?}");
    store.close();
    drop(store);

    let store = open(dir.path());
    assert!(store.state(SMALL).unwrap().filling, "the failed cancellation changed nothing");
    store.abort_fill(SMALL).unwrap();
    let state = store.state(SMALL).unwrap();
    assert!(!state.filling && !state.incomplete && state.sealed.is_some(), "{state:?}");
    assert_holds(&store, SMALL, 1, 100).await;
}

#[tokio::test]
async fn delete_does_not_report_possibly_lost_needles_as_absent() {
    for is_sealed in [false, true] {
        let (_dir, store) = fresh();
        for key in 0..4 {
            put(&store, SMALL, key, 100).await.unwrap();
        }
        if is_sealed {
            store.seal(SMALL, EPOCH).unwrap();
        }
        let delete = |keys: &[u128]| store.delete(SMALL, keys.iter().map(|key| name(*key)).collect());
        assert_eq!(delete(&[0, 9]).unwrap(), 1, "the volume is complete");
        store.volume(SMALL).unwrap().mark_incomplete().unwrap();
        for (keys, found) in [(&[1, 9][..], 1), (&[9][..], 0)] {
            let lost = delete(keys);
            let fits = matches!(lost, Err(DeleteError::Lost { deleted, .. }) if deleted == found);
            assert!(fits, "{keys:?}, sealed: {is_sealed}: {lost:?}");
        }
        assert!(matches!(store.read(SMALL, NeedleKey(1), Cookie(1)).await, Err(ReadError::Lost(_))));
        assert_eq!(delete(&[2]).unwrap(), 1);
        begin_fill(&store, SMALL, SizeClass::Small).unwrap();
        let refused = delete(&[3]);
        assert!(matches!(refused, Err(DeleteError::Refused(AppendError::Filling(_)))), "{refused:?}");
    }
}

/// The journal holds two batches, each a 32-byte header and a 32-byte tombstone.
#[tokio::test]
async fn corrupt_tombstones_are_reported() {
    // Corruption in the last batch is indistinguishable from a torn write.
    for (flipped, reappearing_key, is_reported) in [(40, 0, true), (100, 1, false)] {
        let (dir, store) = store_with_sealed_volume().await;
        for key in 0..2 {
            assert_eq!(store.delete(SMALL, vec![name(key)]).unwrap(), 1);
        }
        store.close();
        drop(store);
        let path = dir.path().join("00000007.tombstones");
        let mut bytes = std::fs::read(&path).unwrap();
        assert_eq!(bytes.len(), 128);
        bytes[flipped] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        for _ in 0..2 {
            let store = open(dir.path());
            let reason = read_only(&store, SMALL);
            assert_eq!(reason.is_some(), is_reported, "byte {flipped}: {reason:?}");
            assert!(reason.is_none_or(|reason| reason.contains("journal of its deletions")));
            assert_holds(&store, SMALL, reappearing_key, 100).await;
            assert!(matches!(
                store.read(SMALL, NeedleKey(1 - reappearing_key), Cookie(1)).await,
                Err(ReadError::Absent(_))
            ));
            store.close();
        }
    }
}

#[tokio::test]
async fn members_come_from_the_latest_command() {
    let (_dir, store) = fresh();
    let members = |n: u128| vec![NodeId::from_random(n), NodeId::from_random(n + 1)];
    let id = VolumeId(9);
    for (epoch, reported, known) in [(5, 1, 1), (4, 2, 1), (5, 3, 3), (6, 4, 4)] {
        store.create_replica(id, Epoch(epoch), SizeClass::Small, &members(reported)).unwrap();
        let state = store.state(id).unwrap();
        assert_eq!((state.epoch, &state.members), (Epoch(epoch.max(5)), &members(known)), "epoch {epoch}");
    }
}
