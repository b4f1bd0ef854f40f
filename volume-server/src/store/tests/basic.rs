//! Tests the store's basic behaviour.

use hay_needle::{BLOCK_BYTES, BlockChecksums, PREFIX_BYTES_MAX};

use super::*;

#[tokio::test]
async fn needles_read_back_before_and_after_a_restart() {
    let (dir, store) = fresh();
    for (n, len) in [0usize, 1, 7, 8, 4096, 100_000, 300_000].into_iter().enumerate() {
        put(&store, SMALL, n as u128, len).await.unwrap();
        put(&store, LARGE, n as u128, len * 20).await.unwrap();
    }
    // An open store locks its directory.
    assert!(matches!(try_open(config(dir.path()), RealDisk::shared()), Err(StoreError::InUse(_))));
    let killed = crash_copy(dir.path());
    store.close();
    drop(store);
    for dir in [killed, dir] {
        let store = open(dir.path());
        for (n, len) in [0usize, 1, 7, 8, 4096, 100_000, 300_000].into_iter().enumerate() {
            assert_holds(&store, SMALL, n as u128, len).await;
            assert_holds(&store, LARGE, n as u128, len * 20).await;
        }
        assert!(matches!(store.read(SMALL, NeedleKey(99), Cookie(1)).await, Err(ReadError::Absent(_))));
        assert!(matches!(store.read(SMALL, NeedleKey(1), Cookie(2)).await, Err(ReadError::Absent(_))));
        assert!(matches!(
            store.read(VolumeId(1), NeedleKey(1), Cookie(1)).await,
            Err(ReadError::NoVolume(_))
        ));
    }
}

#[tokio::test]
async fn multipart_data_and_known_checksums_give_the_same_needle() {
    let (_dir, store) = fresh();
    for (key, len) in [(1u128, 1000usize), (2, 700_000)] {
        let whole = data(key, len);
        let parts = vec![whole.slice(..len / 3), Bytes::new(), whole.slice(len / 3..)];
        let checksums = BlockChecksums::of([&whole[..]]);
        let needle = NewNeedle::new(EPOCH, NeedleKey(key), Cookie(1), 2, parts, Some(checksums)).unwrap();
        assert_eq!(store.append(LARGE, vec![needle]).await, [Ok(())]);
        assert_holds(&store, LARGE, key, len).await;
    }
    // Supplied checksums are stored as given, so wrong ones make the read fail.
    let wrong = BlockChecksums::of([&data(4, 700_000)[..]]);
    let wrong =
        NewNeedle::new(EPOCH, NeedleKey(3), Cookie(1), 2, vec![data(3, 700_000)], Some(wrong)).unwrap();
    assert_eq!(store.append(LARGE, vec![wrong]).await, [Ok(())]);
    assert!(matches!(store.read(LARGE, NeedleKey(3), Cookie(1)).await, Err(ReadError::Corrupt { .. })));
}

async fn read_span(store: &Store, key: u128, span: Span) -> Result<Needle, ReadError> {
    store.locate(LARGE, NeedleKey(key), Cookie(1)).await?.read(span).await
}

#[tokio::test]
async fn range_reads_fetch_only_their_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let disk = super::disk::FaultyDisk::default();
    let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    let block = BLOCK_BYTES as u32;
    for (key, len) in [(3u128, 8u32 << 20), (1, 5000), (2, 9 * block + 77)] {
        put(&store, LARGE, key, len as usize).await.unwrap();
        let whole = data(key, len as usize);
        let boundaries = [0, 1, len / 2, block - 1, block, block + 1, 2 * block, len - 1, len];
        for start in boundaries {
            for end in boundaries.into_iter().filter(|end| start <= *end && *end <= len) {
                disk.reads();
                let found = read_span(&store, key, Span::Exact(start, end - start)).await.unwrap();
                assert_eq!((found.codec, found.length), (2, len));
                assert!(found.data == whole.slice(start as usize..end as usize), "{start}..{end} of {len}");
                let (_, read) = disk.reads();
                let blocks = (end.next_multiple_of(block) - start / block * block) as usize;
                let bytes_max = if len <= block || end - start >= len / 2 { len as usize } else { blocks };
                assert!(
                    read <= bytes_max + PREFIX_BYTES_MAX,
                    "{start}..{end} of {len}: {read} bytes were read"
                );
            }
        }
        // Reading in parts of any size reads each byte once.
        for bytes_max in [0, BLOCK_BYTES, 4 * BLOCK_BYTES] {
            disk.reads();
            let located = store.locate(LARGE, NeedleKey(key), Cookie(1)).await.unwrap();
            let parts = located.parts(Span::From(3)).await.unwrap();
            let mut all = Vec::new();
            while all.len() < parts.range_len() {
                let part = parts.read(all.len(), bytes_max).await.unwrap();
                assert!(part.len() <= bytes_max.max(BLOCK_BYTES));
                all.extend_from_slice(&part);
            }
            assert!(all == whole[3..]);
            assert!(disk.reads().1 <= len as usize + PREFIX_BYTES_MAX);
        }
        for span in
            [Span::From(len + 1), Span::Exact(0, len + 1), Span::Exact(len, 1), Span::Exact(u32::MAX, 2)]
        {
            assert!(
                matches!(read_span(&store, key, span).await, Err(ReadError::OutOfRange { .. })),
                "{span:?}"
            );
        }
    }
    // Only ranges that touch a corrupt block fail.
    let path = vol(dir.path(), LARGE);
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.len() - 50;
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    assert!(read_span(&store, 2, Span::Exact(0, 10)).await.is_ok());
    let last = Span::Exact(9 * block, 1);
    assert!(matches!(read_span(&store, 2, last).await, Err(ReadError::Corrupt { .. })));
    assert!(matches!(read_span(&store, 2, Span::ALL).await, Err(ReadError::Corrupt { .. })));
}

#[tokio::test]
async fn deletes_are_durable_in_writable_and_sealed_volumes() {
    let (dir, store) = fresh();
    for key in 0..40 {
        put(&store, SMALL, key, 100 + key as usize).await.unwrap();
    }
    let delete = |store: &Store, keys: std::ops::Range<u128>| {
        store.delete(SMALL, keys.map(|key| (NeedleKey(key), Cookie(1))).collect()).unwrap()
    };
    assert_eq!((delete(&store, 0..10), delete(&store, 5..15)), (10, 5));
    store.seal(SMALL, Epoch(4)).unwrap();
    // Wait, because a checkpoint concurrent with deletes may slightly undercount garbage.
    wait_until_truncated(&store, SMALL);
    assert_eq!((delete(&store, 10..20), delete(&store, 10..20)), (5, 0));
    let killed = crash_copy(dir.path());
    assert_eq!(delete(&store, 19..25), 5);
    store.close();
    drop(store);
    for (dir, deleted) in [(killed, 20), (dir, 25)] {
        let store = open(dir.path());
        let info = store.infos().into_iter().find(|info| info.id == SMALL).unwrap();
        assert_eq!(info.needles, 40 - deleted as u64);
        let garbage_bytes_min: u64 = (0..deleted).map(|key| hay_needle::record_len(100 + key)).sum();
        assert!(
            info.garbage_bytes >= garbage_bytes_min && info.garbage_bytes < garbage_bytes_min * 5 / 4,
            "{}",
            info.garbage_bytes
        );
        for key in 0..40 {
            match store.read(SMALL, NeedleKey(key), Cookie(1)).await {
                Ok(found) => assert!(key >= deleted.into() && found.data == data(key, 100 + key as usize)),
                Err(ReadError::Absent(_)) => assert!(key < deleted.into(), "{key}"),
                Err(error) => panic!("{key}: {error}"),
            }
        }
        let names = store.names(SMALL, 0, 100).unwrap();
        assert_eq!((names.names.len(), names.next), (40 - deleted as usize, None));
    }
}

/// Finds two names with the same index hash.
fn colliding_names(volume: VolumeId) -> (NeedleKey, NeedleKey) {
    let hash = |key| hay_needle::NeedleIdHash::new(volume, NeedleKey(key), Cookie(1));
    let mut all: Vec<_> = (0..4_000_000).map(|key| (hash(key), key)).collect();
    all.sort_unstable();
    let same = all.windows(2).find(|two| two[0].0 == two[1].0).unwrap();
    (NeedleKey(same[0].1), NeedleKey(same[1].1))
}

#[tokio::test]
async fn hash_collisions_are_resolved_by_the_record() {
    let (_dir, store) = fresh();
    let (one, other) = colliding_names(SMALL);
    put(&store, SMALL, one.0, 100).await.unwrap();
    let absent = || store.read(SMALL, other, Cookie(1));
    assert!(matches!(absent().await, Err(ReadError::Absent(_))));
    super::super::rules::disable_rule(Some(super::super::rules::Rule::NameCompared));
    assert!(absent().await.is_ok(), "only the name comparison distinguishes them");
    super::super::rules::disable_rule(None);
    assert_eq!(store.delete(SMALL, vec![(other, Cookie(1))]).unwrap(), 0);
    put(&store, SMALL, other.0, 200).await.unwrap();
    assert_holds(&store, SMALL, one.0, 100).await;
    assert_holds(&store, SMALL, other.0, 200).await;
    assert_eq!(store.delete(SMALL, vec![(one, Cookie(1))]).unwrap(), 1);
    assert!(matches!(store.read(SMALL, one, Cookie(1)).await, Err(ReadError::Absent(_))));
    assert_holds(&store, SMALL, other.0, 200).await;
}

#[tokio::test]
async fn paged_listing_is_complete() {
    let (_dir, store) = fresh();
    for key in 0..50 {
        put(&store, LARGE, key, if key % 7 == 0 { 200_000 } else { 100 }).await.unwrap();
    }
    for limit in [1, 7, 50, 51] {
        let (mut from, mut all) = (0, Vec::new());
        loop {
            let page = store.names(LARGE, from, limit).unwrap();
            assert!(page.names.len() <= limit && !page.incomplete);
            all.extend(page.names);
            let Some(next) = page.next else { break };
            from = next;
        }
        assert_eq!(all.iter().map(|(key, ..)| key.0).collect::<Vec<_>>(), (0..50).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn listing_skips_unreadable_ranges() {
    const NEEDLES: u64 = 400;
    let dir = tempfile::tempdir().unwrap();
    let disk = super::disk::FaultyDisk::default();
    let store = try_open(config(dir.path()), Arc::new(disk.clone())).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    for key in 0..NEEDLES {
        put(&store, LARGE, key.into(), 1000).await.unwrap();
    }
    // Each needle has its own batch.
    let header = |key| 4096 + key * (32 + hay_needle::record_len(1000)) + 32;
    for (lost, is_noticed) in [(8192..12_288, true), (20_480..28_672, true), (9000..9001, false)] {
        disk.make_unreadable(".vol", lost.clone());
        let page = store.names(LARGE, 0, 1000).unwrap();
        let reported: Vec<u64> = page.names.iter().map(|(key, ..)| key.0 as u64).collect();
        // The last range hits only data, which a listing does not need.
        let is_lost = |key: &u64| is_noticed && header(*key) + 32 > lost.start && header(*key) < lost.end;
        assert_eq!(reported, (0..NEEDLES).filter(|key| !is_lost(key)).collect::<Vec<_>>(), "{lost:?}");
        assert_eq!(page.incomplete, is_noticed, "{lost:?}");
    }
    disk.make_unreadable(".vol", 8192..1 << 30);
    let gone = store.names(LARGE, 0, 1000);
    assert!(matches!(gone, Err(ReadError::Io { .. })), "the whole disk counts as unreadable: {gone:?}");
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let (_dir, store) = fresh();
    put(&store, SMALL, 1, 10).await.unwrap();
    assert_eq!(put(&store, SMALL, 1, 10).await, Err(AppendError::Exists { volume: SMALL }));
    // Duplicates within one batch are rejected too, and the other needles are stored.
    let results = store.append(SMALL, vec![needle(2, 5), needle(2, 5), needle(1, 10), needle(3, 9)]).await;
    let exists = Err(AppendError::Exists { volume: SMALL });
    assert_eq!(results, [Ok(()), exists.clone(), exists, Ok(())]);
    assert_holds(&store, SMALL, 3, 9).await;
    assert_eq!(put(&store, VolumeId(1), 1, 10).await, Err(AppendError::NoVolume(VolumeId(1))));
    let oversized = vec![Bytes::from(vec![0; hay_common::limits::NEEDLE_BYTES_MAX + 1])];
    assert!(matches!(
        NewNeedle::new(EPOCH, NeedleKey(1), Cookie(1), 0, oversized, None),
        Err(AppendError::TooLarge { .. })
    ));
    assert!(matches!(
        NewNeedle::new(EPOCH, NeedleKey(1), Cookie(1), 256, vec![], None),
        Err(AppendError::Codec(256))
    ));
}

#[tokio::test]
async fn highest_epoch_fences_and_survives_restart() {
    let (dir, store) = fresh();
    let needle_in_epoch = |epoch, key| {
        NewNeedle::new(Epoch(epoch), NeedleKey(key), Cookie(1), 2, vec![data(key, 10)], None).unwrap()
    };
    let stale = |given| AppendError::StaleEpoch { volume: SMALL, given: Epoch(given), current: Epoch(5) };
    assert_eq!(store.append(SMALL, vec![needle_in_epoch(5, 1)]).await, [Ok(())]);
    assert_eq!(
        store.append(SMALL, vec![needle_in_epoch(4, 2), needle_in_epoch(5, 3)]).await,
        [Err(stale(4)), Ok(())]
    );
    assert_eq!(store.may_append(SMALL, EPOCH), Err(stale(3)));
    let copy = crash_copy(dir.path());
    let store = open(copy.path());
    assert_eq!(store.append(SMALL, vec![needle_in_epoch(3, 4)]).await, [Err(stale(3))]);
    assert_eq!(store.may_append(SMALL, Epoch(5)), Ok(()));
}

#[tokio::test]
async fn seal_fences_truncates_and_survives_restart() {
    let (dir, store) = fresh();
    put(&store, SMALL, 1, 5000).await.unwrap();
    store.seal(SMALL, Epoch(4)).unwrap();
    let end = end_of(&store, SMALL);
    wait_until_truncated(&store, SMALL);
    assert_eq!(std::fs::metadata(vol(dir.path(), SMALL)).unwrap().len(), end);
    assert_eq!(put(&store, SMALL, 2, 10).await, Err(AppendError::Sealed(SMALL)));
    // Sealing again persists the higher epoch, although no appender is running.
    store.seal(SMALL, Epoch(9)).unwrap();
    for dir in [crash_copy(dir.path())] {
        let store = open(dir.path());
        let info = store.infos().into_iter().find(|i| i.id == SMALL).unwrap();
        assert_eq!(
            (info.epoch, info.state, info.read_only),
            (Epoch(9), hay_common::model::VolumeState::Sealed, None)
        );
        assert_eq!(put(&store, SMALL, 2, 10).await, Err(AppendError::Sealed(SMALL)));
        assert_holds(&store, SMALL, 1, 5000).await;
        store.seal(SMALL, Epoch(10)).unwrap();
        assert_eq!(store.infos()[0].epoch, Epoch(10));
    }
    assert!(matches!(store.seal(VolumeId(1), Epoch(1)), Err(StoreError::NoVolume(_))));
}

#[tokio::test]
async fn full_volume_rejects_appends_and_stays_intact() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig { volume_bytes_max: 64 << 10, ..config(dir.path()) };
    let store = try_open(config.clone(), RealDisk::shared()).unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    let mut stored = 0;
    while put(&store, SMALL, stored, 1000).await.is_ok() {
        stored += 1;
    }
    assert!((50..62).contains(&stored), "{stored}");
    assert_eq!(put(&store, SMALL, stored, 1000).await, Err(AppendError::Full(SMALL)));
    store.close();
    assert!(std::fs::metadata(vol(dir.path(), SMALL)).unwrap().len() <= 64 << 10);
    drop(store);
    let store = try_open(config, RealDisk::shared()).unwrap();
    for key in 0..stored {
        assert_holds(&store, SMALL, key, 1000).await;
    }
}

#[tokio::test]
async fn stats_separate_sealed_and_writable_volumes() {
    let (_dir, store) = fresh();
    for key in 0..100 {
        put(&store, SMALL, key, 10).await.unwrap();
    }
    let before = store.stats();
    assert_eq!((before.writable.volumes, before.writable.needles), (2, 100));
    assert_eq!(before.sealed, VolumeTotals::default());
    store.seal(SMALL, EPOCH).unwrap();
    wait_until_truncated(&store, SMALL);
    let after = store.stats();
    assert_eq!((after.writable.needles, after.sealed.needles), (0, 100));
    assert_eq!(after.sealed.size_bytes, end_of(&store, SMALL));
    assert!(after.sealed.index_bytes > 0 && after.sealed.index_bytes < before.writable.index_bytes);
}

#[tokio::test]
async fn repeated_creation_only_raises_the_epoch() {
    let (_dir, store) = fresh();
    put(&store, SMALL, 1, 10).await.unwrap();
    store.create(SMALL, Epoch(6), SizeClass::Small).unwrap();
    assert_holds(&store, SMALL, 1, 10).await;
    assert_eq!(store.infos()[0].epoch, Epoch(6));
    assert!(matches!(store.create(SMALL, Epoch(6), SizeClass::Large), Err(StoreError::ClassMismatch(_))));
}

#[tokio::test]
async fn startup_deletes_the_temporary_files_of_interrupted_creations() {
    let (dir, store) = fresh();
    drop(store);
    // A state file stays, because it may belong to a data file that the operator will restore.
    let names = ["00000020.state.new", "00000021.vol.new", "00000021.state", "notes.state.new"];
    let paths = names.map(|name| dir.path().join(name));
    paths.iter().for_each(|path| std::fs::write(path, "x").unwrap());
    drop(open(dir.path()));
    assert_eq!(paths.map(|path| path.exists()), [false, false, true, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_appends_share_syncs() {
    let (dir, store) = fresh();
    let store = Arc::new(store);
    let writers = (0..16u128).map(|writer| {
        let store: SharedStore = store.clone();
        tokio::spawn(async move {
            for n in 0..100 {
                put(&store, SMALL, writer * 1000 + n, 100 + n as usize).await.unwrap();
                assert_holds(&store, SMALL, writer * 1000 + n, 100 + n as usize).await;
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap();
    }
    // Needles shared batches, so there are fewer batch headers than needles.
    let end = end_of(&store, SMALL);
    let unbatched_bytes: u64 =
        (0..16u64).flat_map(|_| 0..100u32).map(|n| hay_needle::record_len(100 + n) + 32).sum();
    assert!(end < 4096 + unbatched_bytes, "no batch held more than one needle");
    let copy = crash_copy(dir.path());
    store.close();
    for dir in [copy.path(), dir.path()] {
        let store = if dir == copy.path() { open(dir) } else { open(crash_copy(dir).path()) };
        for writer in 0..16u128 {
            for n in 0..100 {
                assert_holds(&store, SMALL, writer * 1000 + n, 100 + n as usize).await;
            }
        }
    }
}

#[tokio::test]
async fn small_volumes_are_zeroed_ahead_and_large_ones_grow() {
    let (dir, store) = fresh();
    for key in 0..300 {
        put(&store, SMALL, key, 8000).await.unwrap();
        put(&store, LARGE, key, 8000).await.unwrap();
    }
    store.close();
    let small = std::fs::read(vol(dir.path(), SMALL)).unwrap();
    let end = end_of(&store, SMALL) as usize;
    assert!(small.len() > end && small[end..].iter().all(|b| *b == 0));
    assert_eq!(std::fs::metadata(vol(dir.path(), LARGE)).unwrap().len(), end_of(&store, LARGE));
}

#[tokio::test]
async fn clean_shutdown_writes_a_checkpoint() {
    let (dir, store) = fresh();
    for key in 0..50 {
        put(&store, SMALL, key, 100).await.unwrap();
    }
    store.close();
    drop(store);
    // Startup does not read what the checkpoint covers, so only a read finds this corruption.
    let path = vol(dir.path(), SMALL);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[4096 + 32 + 50] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let store = open(dir.path());
    assert_eq!(read_only(&store, SMALL), None);
    put(&store, SMALL, 100, 10).await.unwrap();
    assert!(matches!(store.read(SMALL, NeedleKey(0), Cookie(1)).await, Err(ReadError::Corrupt { .. })));
    assert_holds(&store, SMALL, 1, 100).await;
    // After that, the volume accepts no appends.
    assert!(matches!(put(&store, SMALL, 101, 10).await, Err(AppendError::ReadOnly { .. })));
    store.close();
    drop(store);
    // A corrupt checkpoint forces a full replay, which finds the corruption.
    let path = files_like(dir.path(), "00000007.checkpoint").pop().unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[60] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let store = open(dir.path());
    assert!(read_only(&store, SMALL).unwrap().contains("1 damaged"));
    for key in 1..50 {
        assert_holds(&store, SMALL, key, 100).await;
    }
    assert_holds(&store, SMALL, 100, 10).await;
}

#[tokio::test]
async fn checkpoints_are_written_during_appends() {
    let dir = tempfile::tempdir().unwrap();
    let store =
        try_open(StoreConfig { checkpoint_every_bytes: 10_000, ..config(dir.path()) }, RealDisk::shared())
            .unwrap();
    store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
    for key in 0..200 {
        put(&store, SMALL, key, 500).await.unwrap();
    }
    while files_like(dir.path(), "checkpoint").is_empty() {
        tokio::task::yield_now().await;
    }
    let copy = crash_copy(dir.path());
    let store = open(copy.path());
    for key in 0..200 {
        assert_holds(&store, SMALL, key, 500).await;
    }
}

#[tokio::test]
async fn async_durability_syncs_periodically_and_on_close() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig {
        durability: hay_common::model::Durability::Async,
        checkpoint_every_bytes: 5000,
        ..config(dir.path())
    };
    let store = try_open(config, RealDisk::shared()).unwrap();
    store.create(LARGE, EPOCH, SizeClass::Large).unwrap();
    for key in 0..100 {
        put(&store, LARGE, key, 500).await.unwrap();
    }
    let copy = crash_copy(dir.path());
    let copied = open(copy.path());
    for key in 0..100 {
        assert_holds(&copied, LARGE, key, 500).await;
    }
    store.close();
    drop(store);
    assert_holds(&open(dir.path()), LARGE, 99, 500).await;
}

#[test]
fn foreign_or_incomplete_directories_are_rejected() {
    let (dir, store) = fresh();
    store.close();
    drop(store);
    let foreign = StoreConfig { cluster: ClusterId::from_random(6), ..config(dir.path()) };
    assert!(matches!(try_open(foreign, RealDisk::shared()), Err(StoreError::ForeignCluster { .. })));
    for gone in ["node", "inventory", "00000007.vol"] {
        let copy = crash_copy(dir.path());
        std::fs::remove_file(copy.path().join(gone)).unwrap();
        let error = try_open(config(copy.path()), RealDisk::shared()).err().unwrap();
        assert!(matches!(error, StoreError::Missing { .. }), "{gone}: {error}");
    }
    for damaged in ["node", "inventory"] {
        let copy = crash_copy(dir.path());
        let path = copy.path().join(damaged);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[20] ^= 4;
        std::fs::write(&path, bytes).unwrap();
        let error = try_open(config(copy.path()), RealDisk::shared()).err().unwrap();
        assert!(matches!(error, StoreError::Unusable { .. }), "{damaged}: {error}");
    }
    assert_eq!(open(dir.path()).node(), open(crash_copy(dir.path()).path()).node());
}

#[tokio::test]
async fn unopenable_volume_is_reported_and_isolated() {
    let (dir, store) = fresh();
    put(&store, SMALL, 1, 10).await.unwrap();
    put(&store, LARGE, 1, 10).await.unwrap();
    store.close();
    drop(store);
    for (label, file) in
        [("superblock", "00000007.vol"), ("state", "00000007.state"), ("no state", "00000007.state")]
    {
        let copy = crash_copy(dir.path());
        let path = copy.path().join(file);
        if label == "no state" {
            std::fs::remove_file(&path).unwrap();
        } else {
            let mut bytes = std::fs::read(&path).unwrap();
            // Flip two bits, since a single flip in a state file would be corrected.
            bytes[30] ^= 6;
            if label == "superblock" {
                // Also corrupt the first record, which would allow the superblock to be reconstructed.
                bytes[hay_needle::SUPERBLOCK_BYTES + 9] ^= 4;
            }
            std::fs::write(&path, bytes).unwrap();
        }
        let store = open(copy.path());
        assert!(
            matches!(store.read(SMALL, NeedleKey(1), Cookie(1)).await, Err(ReadError::Broken { .. })),
            "{label}"
        );
        assert_eq!(store.broken().len(), 1);
        assert_holds(&store, LARGE, 1, 10).await;
        assert!(
            store.create(SMALL, EPOCH, SizeClass::Small).is_err(),
            "{label}: an existing volume is never recreated"
        );
    }
}

#[test]
fn empty_volume_without_state_file_is_recreated() {
    let (dir, store) = fresh();
    // Simulate an earlier version that was killed after writing only the data file.
    let copy = crash_copy(dir.path());
    drop(store);
    std::fs::remove_file(copy.path().join("00000008.state")).unwrap();
    std::fs::write(copy.path().join("inventory"), {
        let body = "haystore volumes 1\n7\n";
        format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()))
    })
    .unwrap();
    let store = open(copy.path());
    assert_eq!(store.infos().len(), 1, "its replicas are unknown");
    let members = [NodeId::from_random(1), store.node()];
    store.create_replica(LARGE, EPOCH, SizeClass::Large, &members).unwrap();
    assert_eq!((store.infos()[1].epoch, &store.state(LARGE).unwrap().members[..]), (EPOCH, &members[..]));
}

#[tokio::test]
async fn only_never_written_volumes_are_removed() {
    let (dir, store) = fresh();
    put(&store, SMALL, 1, 10).await.unwrap();
    assert!(!store.remove_empty_volume(SMALL).unwrap());
    put(&store, SMALL, 2, 10).await.unwrap();
    // An incomplete volume may have held needles.
    store.volume(LARGE).unwrap().mark_incomplete().unwrap();
    assert!(!store.remove_empty_volume(LARGE).unwrap());
    let (empty, filling) = (VolumeId(9), VolumeId(10));
    store.create(empty, EPOCH, SizeClass::Small).unwrap();
    store.begin_fill(filling, EPOCH, SizeClass::Small, &[], 0).unwrap();
    assert!(!store.remove_empty_volume(filling).unwrap());
    assert!(store.remove_empty_volume(empty).unwrap());
    assert!(!store.remove_empty_volume(empty).unwrap(), "the volume was deleted");
    assert_eq!(put(&store, empty, 1, 10).await, Err(AppendError::NoVolume(empty)));
    store.close();
    drop(store);
    let store = open(dir.path());
    let mut remaining_volumes: Vec<VolumeId> = store.infos().iter().map(|info| info.id).collect();
    remaining_volumes.sort();
    assert_eq!(remaining_volumes, [SMALL, LARGE, filling]);
    assert_holds(&store, SMALL, 1, 10).await;
    assert_holds(&store, SMALL, 2, 10).await;
    assert!(files_like(dir.path(), "0009.").is_empty());
}

#[tokio::test]
async fn emptied_volume_is_not_removed() {
    let (_dir, store) = fresh();
    put(&store, SMALL, 1, 10).await.unwrap();
    assert_eq!(store.delete(SMALL, vec![(NeedleKey(1), Cookie(1))]).unwrap(), 1);
    assert_eq!(store.infos()[0].needles, 0);
    // After a failed sync, the volume's contents are unknown.
    store.volume(LARGE).unwrap().fail("a sync failed");
    for id in [SMALL, LARGE] {
        assert!(!store.is_empty_volume(id) && !store.remove_empty_volume(id).unwrap(), "{id}");
        assert!(store.state(id).is_some_and(|state| state.sealed.is_none()), "{id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_append_prevents_removal() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(dir.path()));
    for n in 100..140 {
        let id = VolumeId(n);
        store.create(id, EPOCH, SizeClass::Small).unwrap();
        let (writer, remover) = (store.clone(), store.clone());
        let written = tokio::spawn(async move { put(&writer, id, 1, 10).await });
        let removed = tokio::task::spawn_blocking(move || remover.remove_empty_volume(id));
        let (written, removed) = (written.await.unwrap(), removed.await.unwrap().unwrap());
        assert_ne!(written.is_ok(), removed, "volume {n}: {written:?}");
        if written.is_ok() {
            assert_holds(&store, id, 1, 10).await;
        }
    }
    store.close();
}
