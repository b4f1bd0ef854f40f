//! Tests recovery from files left by crashes and faulty disks.

use super::*;

/// Builds a directory whose volume holds needles 0 to 3 in separate batches, and needles 10, 11 and 12 in a
/// last batch. Also returns the start and end of that batch.
async fn prepared(volume: VolumeId) -> (tempfile::TempDir, u64, u64) {
    let (dir, store) = fresh();
    for key in 0..4 {
        put(&store, volume, key, 90 + key as usize).await.unwrap();
    }
    let last = end_of(&store, volume);
    let results = store.append(volume, vec![needle(10, 60), needle(11, 0), needle(12, 30)]).await;
    assert_eq!(results, [Ok(()), Ok(()), Ok(())]);
    let end = end_of(&store, volume);
    (crash_copy(dir.path()), last, end)
}

#[tokio::test]
async fn truncated_last_batch_keeps_earlier_needles() {
    for volume in [SMALL, LARGE] {
        let (dir, last, end) = prepared(volume).await;
        let original = std::fs::read(vol(dir.path(), volume)).unwrap();
        // An odd step meets every alignment.
        let step = if hay_simulated_disk::is_soak_run() { 1 } else { 5 };
        for cut in (last..end).step_by(step).chain([end]) {
            let copy = crash_copy(dir.path());
            let mut bytes = original[..cut as usize].to_vec();
            if volume == SMALL {
                bytes.resize(original.len(), 0);
            }
            std::fs::write(vol(copy.path(), volume), &bytes).unwrap();
            let store = open(copy.path());
            assert_eq!(read_only(&store, volume), None, "cut at {cut}");
            for key in 0..4 {
                assert_holds(&store, volume, key, 90 + key as usize).await;
            }
            // The torn tail is removed from the volume and quarantined byte for byte, without trailing zeros.
            let quarantined = files_like(copy.path(), "torn");
            let recovered_end = end_of(&store, volume);
            assert!(recovered_end >= last && recovered_end <= end);
            if let Some(quarantined) = quarantined.first() {
                let quarantined = std::fs::read(quarantined).unwrap();
                assert_eq!(
                    quarantined,
                    bytes[recovered_end as usize..recovered_end as usize + quarantined.len()],
                    "cut at {cut}"
                );
                assert!(bytes[recovered_end as usize + quarantined.len()..].iter().all(|b| *b == 0));
            }
            let results = store.append(volume, vec![needle(20, 500)]).await;
            assert_eq!(results, [Ok(())]);
            store.close();
            drop(store);
            let store = open(copy.path());
            assert_holds(&store, volume, 3, 93).await;
            assert_holds(&store, volume, 20, 500).await;
            // The truncated records may have been acknowledged, so their needles are never reported as
            // absent.
            let unknown = store.read(volume, NeedleKey(12), Cookie(1)).await;
            match unknown {
                Ok(_) | Err(ReadError::Absent(_)) => assert!(quarantined.is_empty(), "cut at {cut}"),
                Err(ReadError::Lost(_)) => assert!(!quarantined.is_empty(), "cut at {cut}"),
                Err(error) => panic!("cut at {cut}: {error}"),
            }
            assert_eq!(
                files_like(copy.path(), "torn").len(),
                quarantined.len(),
                "the second opening finds nothing torn"
            );
        }
    }
}

#[tokio::test]
async fn bit_flips_are_detected_and_synced_data_is_kept() {
    let (dir, last, end) = prepared(SMALL).await;
    let path = vol(dir.path(), SMALL);
    let original = std::fs::read(&path).unwrap();
    let keys = || (0..4).map(|k| (k, 90 + k as usize)).chain([(10, 60), (11, 0), (12, 30)]);
    // hay_needle's tests flip every bit. This one uses real files, so it flips one bit in every third byte.
    let chosen = |bit: &usize| {
        bit % 8 == (bit / 24) % 8
            && if *bit < 4096 * 8 { bit / 8 % 509 == 30 } else { (bit / 8).is_multiple_of(3) }
    };
    for bit in (0..end as usize * 8).filter(chosen) {
        let mut bytes = original.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        std::fs::write(&path, &bytes).unwrap();
        let at = (bit / 8) as u64;
        let store = try_open(config(dir.path()), Arc::new(UnsyncedDisk))
            .unwrap_or_else(|error| panic!("bit {bit}: one damaged volume stops the server: {error}"));
        for (key, len) in keys() {
            match store.read(SMALL, NeedleKey(key), Cookie(1)).await {
                Ok(found) => assert!(found.data == data(key, len), "bit {bit}: wrong bytes"),
                // All of these needles were acknowledged, so none may be reported as absent.
                Err(ReadError::Corrupt { .. } | ReadError::Broken { .. } | ReadError::Lost(_)) => {}
                Err(error) => panic!("bit {bit}: {error}"),
            }
        }
        if at < 4096 {
            // The superblock is reconstructed from the state file.
            assert!(store.broken().is_empty() && read_only(&store, SMALL).is_some(), "bit {bit}");
        } else if at < last {
            assert!(read_only(&store, SMALL).is_some(), "bit {bit} is below the synced length");
            assert_eq!(std::fs::read(&path).unwrap(), bytes, "bit {bit}: the file was changed");
        } else {
            assert_eq!(files_like(dir.path(), "torn").len(), 1, "bit {bit}");
        }
        store.close();
        drop(store);
        for leftover in ["torn", "00000007.state", "checkpoint", "scrub"] {
            files_like(dir.path(), leftover).iter().for_each(|p| std::fs::remove_file(p).unwrap());
        }
        // Delete any on-disk index too. Like a checkpoint, it would keep the records from being replayed.
        files_like(dir.path(), "index.").iter().for_each(|p| std::fs::remove_dir_all(p).unwrap());
        let block = hay_needle::Superblock::decode(&original).unwrap();
        std::fs::write(dir.path().join("00000007.state"), super::recover::initial_state(&block).encode())
            .unwrap();
    }
}

#[tokio::test]
async fn closed_or_sealed_volume_has_no_torn_tail() {
    for sealed in [false, true] {
        let (dir, store) = fresh();
        put(&store, SMALL, 1, 100).await.unwrap();
        if sealed {
            store.seal(SMALL, Epoch(4)).unwrap();
        }
        let end = end_of(&store, SMALL);
        store.close();
        drop(store);
        let path = vol(dir.path(), SMALL);
        let bytes = std::fs::read(&path).unwrap();
        if sealed {
            // The state file alone also records the synced length.
            std::fs::remove_file(dir.path().join("00000007.checkpoint")).unwrap();
        }
        std::fs::write(&path, &bytes[..end as usize - 20]).unwrap();
        let store = open(dir.path());
        assert!(read_only(&store, SMALL).is_some(), "sealed: {sealed}");
        assert!(files_like(dir.path(), "torn").is_empty());
        assert_eq!(std::fs::metadata(&path).unwrap().len(), end - 20);
    }
}

#[tokio::test]
async fn recovery_survives_a_crash() {
    let (dir, last, end) = prepared(LARGE).await;
    let path = vol(dir.path(), LARGE);
    let original = std::fs::read(&path).unwrap();
    std::fs::write(&path, &original[..end as usize - 5]).unwrap();
    // Simulate a crash after the tail was quarantined but before it was truncated.
    std::fs::write(dir.path().join(format!("00000008.torn-{}", end - 72)), b"earlier").unwrap();
    let store = open(dir.path());
    assert_eq!(files_like(dir.path(), "torn").len(), 2, "an earlier quarantine file is not overwritten");
    assert!(end_of(&store, LARGE) > last);
    assert_holds(&store, LARGE, 10, 60).await;
}

#[tokio::test]
async fn checkpoint_of_another_incarnation_is_ignored() {
    let (dir, store) = fresh();
    put(&store, SMALL, 1, 100).await.unwrap();
    store.close();
    drop(store);
    let (other, store) = fresh_with_other_incarnation().await;
    put(&store, SMALL, 2, 100).await.unwrap();
    let copy = crash_copy(other.path());
    std::fs::copy(dir.path().join("00000007.checkpoint"), copy.path().join("00000007.checkpoint")).unwrap();
    let store = open(copy.path());
    assert_holds(&store, SMALL, 2, 100).await;
    assert!(matches!(store.read(SMALL, NeedleKey(1), Cookie(1)).await, Err(ReadError::Absent(_))));
}

async fn fresh_with_other_incarnation() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store =
        Store::open(config(dir.path()), RealDisk::shared(), SystemClock::shared(), SeededRandom::shared(77))
            .unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    (dir, store)
}
