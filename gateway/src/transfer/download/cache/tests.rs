use futures::FutureExt;
use futures::future::join_all;
use hay_common::limits::MIB;

use super::*;

const START: Duration = Duration::from_secs(100);

fn needle(cookie: u32, length: usize) -> NeedleRange {
    NeedleRange {
        volume: VolumeId(1),
        key: NeedleKey(7),
        cookie: Cookie(cookie),
        offset: 0,
        length: length as u32,
    }
}

fn key(needle: NeedleRange) -> Key {
    Key::new([1; 32], needle)
}

fn data(needle: NeedleRange) -> Bytes {
    let period: Vec<u8> = (0..251).map(|n| (n + needle.cookie.0) as u8).collect();
    Bytes::from(period.repeat(needle.length as usize / 251 + 1)).slice(..needle.length as usize)
}

fn stream(data: Bytes) -> Parts {
    let pieces: Vec<_> = data.chunks(300_001).map(|piece| Ok(data.slice_ref(piece))).collect();
    Box::pin(futures::stream::iter(pieces))
}

/// A cache, and the weight of each of its reads from a volume server.
struct Fixture(ReadCache, Mutex<Vec<u32>>);

impl Fixture {
    fn new(capacity_bytes: usize) -> Self {
        Self(ReadCache::new(capacity_bytes).unwrap(), Mutex::default())
    }

    async fn get(&self, needle: NeedleRange, now: Duration) -> Option<Arc<CachedNeedle>> {
        let read = |weight| async move {
            self.1.lock().push(weight);
            tokio::task::yield_now().await;
            Some(stream(data(needle)))
        };
        self.0.get(key(needle), 2, true, now, read).await
    }

    async fn fill(&self, needle: NeedleRange) -> Arc<CachedNeedle> {
        assert!(self.get(needle, START).await.is_none(), "the first read is not cached");
        self.get(needle, START).await.unwrap()
    }
}

#[tokio::test]
async fn any_range_of_a_cached_needle_has_its_bytes() {
    let whole = needle(1, 2 * MIB + 100);
    let (cached, expected) = (Fixture::new(8 * MIB).fill(whole).await, data(whole));
    let ends = [0, 1, MIB / 2, MIB - 1, MIB, MIB + 1, 2 * MIB, 2 * MIB + 99, 2 * MIB + 100];
    for (start, end) in ends.into_iter().flat_map(|start| ends.map(|end| (start, end))).filter(|(a, b)| a < b)
    {
        assert!(cached.read(start as u32..end as u32).unwrap() == expected[start..end], "{start}..{end}");
    }
    assert!(
        cached.read(0..whole.length + 1).is_none()
            && cached.read(whole.length + 1..whole.length + 2).is_none()
    );
}

#[tokio::test]
async fn concurrent_reads_share_a_fill_but_another_copy_or_key_does_not() {
    let fixture = Fixture::new(MIB);
    let found = join_all((0..10).map(|_| fixture.get(needle(1, 100), START))).await;
    assert_eq!((found.iter().flatten().count(), fixture.1.lock().len()), (9, 1));
    assert_eq!(fixture.fill(needle(2, 100)).await.read(0..100).unwrap(), data(needle(2, 100)));
    let other = Key::new([2; 32], needle(1, 100));
    assert!(fixture.0.get(other, 1, true, START, |_| async { unreachable!() }).await.is_none());
}

#[tokio::test]
async fn expired_needle_is_read_again_with_the_weight_of_its_hits() {
    let (fixture, whole) = (Fixture::new(MIB), needle(1, 100));
    fixture.fill(whole).await;
    for _ in 0..3 {
        fixture.get(whole, START + READ_CACHE_AGE_MAX / 2).await.unwrap();
    }
    fixture.get(whole, START + READ_CACHE_AGE_MAX).await.unwrap();
    assert_eq!(*fixture.1.lock(), [2, 4 * 2]);
    fixture.0.free_expired(START + READ_CACHE_AGE_MAX);
    assert_eq!(fixture.0.used_bytes(), 100 + READ_CACHE_ENTRY_BYTES);
    fixture.0.free_expired(START + 2 * READ_CACHE_AGE_MAX);
    assert_eq!(fixture.0.used_bytes(), 0);
}

#[tokio::test]
async fn scan_evicts_nothing_and_repeated_reads_evict_the_oldest() {
    let (fixture, length) = (Fixture::new(4 * (1000 + READ_CACHE_ENTRY_BYTES)), 1000);
    fixture.fill(needle(0, length)).await;
    for cookie in (1..=5).chain(1..=5) {
        assert!(fixture.get(needle(cookie, length), START).await.is_none(), "needle {cookie}");
    }
    assert!(fixture.get(needle(0, length), START).await.is_some() && fixture.1.lock().len() == 1);
    for cookie in 10..14 {
        fixture.fill(needle(cookie, length)).await;
    }
    fixture.get(needle(0, length), START).await.unwrap();
    assert_eq!(
        *fixture.1.lock(),
        [2, 2, 2, 2, 2, 2 * 2],
        "the last fill reports the hit before the eviction"
    );
}

#[tokio::test]
async fn unfinished_fills_count_against_the_capacity() {
    let cache = ReadCache::new(2 * (1000 + READ_CACHE_ENTRY_BYTES)).unwrap();
    let get =
        |cookie| Box::pin(cache.get(key(needle(cookie, 1000)), 1, true, START, |_| std::future::pending()));
    let mut fills = Vec::new();
    for cookie in 0..3 {
        assert!(get(cookie).await.is_none());
        let mut fill = get(cookie);
        assert_eq!((&mut fill).now_or_never().is_none(), cookie < 2, "fill {cookie} waits for its read");
        fills.push(fill);
    }
    assert_eq!(cache.state.lock().needles.len(), 2, "the fills stay in the cache");
    drop(fills);
    assert!(get(2).now_or_never().is_none(), "a cancelled fill is evicted");
}

#[tokio::test]
async fn failed_or_wrong_read_is_not_cached() {
    let (cache, whole) = (ReadCache::new(MIB).unwrap(), needle(1, 100));
    for length in [None, Some(99), Some(101)] {
        for _ in 0..2 {
            let read = |_| async move { Some(stream(data(needle(1, length?)))) };
            assert!(cache.get(key(whole), 1, true, START, read).await.is_none());
        }
        assert_eq!(cache.used_bytes(), 0);
    }
}
