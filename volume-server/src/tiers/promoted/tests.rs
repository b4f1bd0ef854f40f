//! Tests of eviction, erasure and pinning.

use hay_common::clock::ManualClock;
use hay_common::disk::RealDisk;
use hay_common::random::SeededRandom;
use hay_common::tiers::TieringPolicy;
use hay_simulated_disk::{Choices, SimulatedDisk};

use super::*;

const CAPACITY_BYTES: u64 = 8 << 20;

fn id(n: u32) -> NeedleId {
    NeedleId { volume: VolumeId(1), key: NeedleKey(u128::from(n) << 32), cookie: Cookie(n) }
}

/// Reads each needle `reads` times, and then promotes those that are due.
async fn read(cache: &Promoted, needles: std::ops::Range<u32>, reads: u64) {
    for n in needles {
        let needle = Needle { codec: 0, length: 16_000, data: vec![n as u8; 16_000].into() };
        let settings = TieringPolicy::default().heat_settings();
        cache
            .count_miss(id(n), reads * Heat::READ, needle.length, &settings, || (Weak::new(), Some(&needle)));
        let queued = cache.waiting.lock().await.try_recv().into_iter().collect();
        cache.promote(queued).await.unwrap();
        assert!(cache.used_bytes() <= CAPACITY_BYTES);
    }
}

async fn cached(cache: &Promoted, needles: std::ops::Range<u32>) -> usize {
    let mut count = 0;
    for n in needles {
        let found = cache.read(id(n), Span::ALL).await;
        assert!(found.as_ref().is_none_or(|found| found.data == vec![n as u8; 16_000]));
        count += usize::from(found.is_some());
    }
    count
}

#[tokio::test]
async fn erasure_reaches_duplicates_and_volumes_that_left_before_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, clock, random) = (ClusterId::from_random(1), ManualClock::at(1), SeededRandom::shared(1));
    let path = dir.path().join("cache");
    let open = || {
        Promoted::open(
            path.clone(),
            8 * CAPACITY_BYTES,
            0,
            cluster,
            RealDisk::shared(),
            clock.clone(),
            random.clone(),
        )
        .unwrap()
    };
    let on_disk = |n: u8| {
        let files =
            std::fs::read_dir(&path).unwrap().map(|file| std::fs::read(file.unwrap().path()).unwrap());
        files.filter(|bytes| bytes.as_chunks().0.contains(&[n; 64])).count()
    };
    let cache = open();
    read(&cache, 1..4, 50).await;
    let departed = NeedleId { volume: VolumeId(2), ..id(4) };
    let needle = Needle { codec: 0, length: 16_000, data: vec![4; 16_000].into() };
    let (key, cookie) = name_of(departed);
    cache.append(new_needle(key, cookie, needle).into_iter().collect(), None).await.unwrap();
    // An eviction that is interrupted before it drops the segment.
    let first = VolumeInfo { size_bytes: CAPACITY_BYTES, ..cache.store.infos().remove(0) };
    (1..4).for_each(|n| cache.count_hit(id(n), Heat::READ));
    cache.append_most_read(&first).await.unwrap();
    cache.close().await;
    drop(cache);
    assert_eq!([1, 2, 3, 4].map(on_disk), [2, 2, 2, 1]);

    let cache = open();
    cache.erase(VolumeId(1), &[(id(2).key, id(2).cookie)]).await.unwrap();
    assert_eq!([1, 2, 3, 4].map(on_disk), [2, 0, 2, 1]);
    let config = StoreConfig { reserve_bytes: 0, ..StoreConfig::new(dir.path().join("warm"), cluster) };
    let origin = Arc::new(Store::open(config, RealDisk::shared(), clock.clone(), random.clone()).unwrap());
    origin.create(VolumeId(1), EPOCH, SizeClass::Small).unwrap();
    cache.set_origins([&origin].into_iter());
    let mut last_held = None;
    cache.erase_departed(&mut last_held).await.unwrap();
    assert_eq!(([1, 2, 3, 4].map(on_disk), cached(&cache, 1..4).await), ([2, 0, 2, 0], 2));
    assert!(origin.remove_empty_volume(VolumeId(1)).unwrap());
    cache.erase_departed(&mut last_held).await.unwrap();
    assert_eq!([1, 2, 3, 4].map(on_disk), [0; 4]);
}

#[tokio::test]
async fn full_cache_keeps_popular_needles_and_admits_new_ones() {
    let (disk, cluster) = (SimulatedDisk::new(Choices::first()).start(), ClusterId::from_random(1));
    let cache = Promoted::open(
        "/d".into(),
        CAPACITY_BYTES,
        0,
        cluster,
        disk,
        ManualClock::at(1),
        SeededRandom::shared(1),
    )
    .unwrap();
    read(&cache, 0..100, 50).await;
    read(&cache, 100..200, 1).await;
    assert_eq!(cached(&cache, 100..200).await, 0);
    (0..100).for_each(|n| cache.count_hit(id(n), 50 * Heat::READ));
    read(&cache, 1_000..2_000, 2).await;
    assert_eq!(cached(&cache, 1_000..1_500).await, 0);
    read(&cache, 3_000..3_150, 2).await;
    assert_eq!(cached(&cache, 3_000..3_150).await, 150);
    assert!(cached(&cache, 0..100).await >= 70, "an eviction spares up to three quarters of a segment");
    read(&cache, 0..100, 1).await;
    assert_eq!(cached(&cache, 0..100).await, 100, "one read brings the others back");
}

/// Pins the needles that have no pinned copy yet, and returns how many are pinned in all.
async fn pin(cache: &Promoted, needles: std::ops::Range<u32>, until_ms: u64) -> usize {
    let ids: Vec<_> = needles.clone().map(id).collect();
    let renewed = cache.renew(&ids, until_ms).await.unwrap();
    let missing = needles.zip(&renewed).filter(|(_, is_renewed)| !**is_renewed);
    let needle = |n: u32| Needle { codec: 0, length: 16_000, data: vec![n as u8; 16_000].into() };
    let copies = missing.map(|(n, _)| (id(n), needle(n))).collect();
    let pinned = cache.pin(&Weak::new(), copies, until_ms).await.unwrap();
    renewed.into_iter().chain(pinned).filter(|is_pinned| *is_pinned).count()
}

#[tokio::test]
async fn pinned_copies_take_half_and_outlast_evictions_and_restarts_until_their_time_ends() {
    const DAY: Duration = Duration::from_hours(24);
    let (dir, clock) = (tempfile::tempdir().unwrap(), ManualClock::at(1));
    let open = || {
        let (cluster, random) = (ClusterId::from_random(1), SeededRandom::shared(1));
        let (path, disk) = (dir.path().join("cache"), RealDisk::shared());
        Promoted::open(path, CAPACITY_BYTES, CAPACITY_BYTES, cluster, disk, clock.clone(), random).unwrap()
    };
    let day_ms = |day: u32| (day * DAY).as_millis() as u64;
    let cache = open();
    assert_eq!(pin(&cache, 0..50, day_ms(1)).await, 50);
    assert_eq!(pin(&cache, 0..50, day_ms(20)).await, 50, "a repetition extends the time");
    let pinned = pin(&cache, 100..600, day_ms(10)).await;
    assert!(
        (190..=212).contains(&pinned),
        "half of the cache holds 262 needles, but {pinned} more were pinned"
    );
    cache.close().await;
    drop(cache);

    let cache = open();
    clock.advance(9 * DAY);
    read(&cache, 1_000..1_400, 2).await;
    assert_eq!((cached(&cache, 0..50).await, cached(&cache, 100..600).await), (50, pinned));
    assert_eq!(cached(&cache, 1_350..1_400).await, 50, "reads still promote");
    clock.advance(2 * DAY);
    cache.promote(Vec::new()).await.unwrap();
    assert_eq!((cached(&cache, 0..50).await, cached(&cache, 100..600).await), (50, 0));
    assert_eq!(pin(&cache, 600..750, day_ms(20)).await, 150);
}
