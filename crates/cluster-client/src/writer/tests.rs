mod tiers;

use std::sync::atomic::Ordering;

use hay_common::clock::ManualClock;
use hay_common::random::SeededRandom;

use super::*;
use crate::limits::{LEASE_REFRESH_AGE, LEASE_WAIT, SERVER_SHORTAGE_WAIT};
use crate::peers::Peers;
use crate::testing::{FakeMaster, FakeVolume};

struct Fixture {
    writer: Writer,
    master: MasterClient,
    /// The fake master, whose volumes make up the next lease.
    fake_master: Arc<FakeMaster>,
    clock: Arc<ManualClock>,
    /// The servers at `a:1`, `b:1` and `c:1`.
    servers: [Arc<FakeVolume>; 3],
}

fn fixture(volumes: &[(u32, &str)]) -> Fixture {
    seeded_fixture(volumes, 5)
}

fn seeded_fixture(volumes: &[(u32, &str)], seed: u64) -> Fixture {
    let fake = FakeMaster::new([]);
    fake.volumes.lock().extend(volumes.iter().map(|(id, servers)| (*id, (*servers).to_owned())));
    let random = SeededRandom::shared(seed);
    let clock = ManualClock::at(1000);
    let master = MasterClient::start(fake.served(), clock.clone(), random.clone());
    let peers = Peers::new(None);
    let servers: [Arc<FakeVolume>; 3] = std::array::from_fn(|_| Arc::default());
    for (server, address) in servers.iter().zip(["a:1", "b:1", "c:1"]) {
        peers.register(address, server.served());
    }
    let writer = Writer::new(master.clone(), VolumeClient::new(peers), random);
    Fixture { writer, master, fake_master: fake, clock, servers }
}

impl Fixture {
    fn hang(&self, server: usize, hangs: bool) {
        self.servers[server].hangs.store(hangs, Ordering::SeqCst);
    }

    fn append_counts(&self) -> [usize; 3] {
        std::array::from_fn(|n| self.servers[n].unary.load(Ordering::SeqCst))
    }

    async fn store(&self, key: u128) -> Result<Stored, Failure> {
        self.writer.store(NeedleKey(key), Codec::PLAIN, Bytes::from_static(b"content")).await
    }
}

/// A small-content volume on each pair of three servers, plus the large-content volume that a usable lease
/// needs.
const PAIRS: [(u32, &str); 4] = [(2, "a:1,b:1"), (4, "a:1,c:1"), (6, "b:1,c:1"), (3, "b:1,c:1")];

#[tokio::test]
async fn writes_stay_on_one_healthy_volume() {
    let fixture = fixture(&PAIRS);
    let stored = fixture.store(1).await.unwrap();
    assert_eq!((stored.volume, stored.hedges), (VolumeId(2), 0));
    assert_eq!(fixture.append_counts(), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn write_waits_through_a_short_server_shortage_and_fails_in_a_lasting_one() {
    let fixture = fixture(&PAIRS);
    *fixture.fake_master.failure.lock() = Some(ErrorCode::VolumeNotWritable);
    let mut first = pin!(fixture.store(1));
    assert!(tokio::time::timeout(LEASE_WAIT * 2, first.as_mut()).await.is_err(), "the shortage is still new");
    fixture.clock.advance(SERVER_SHORTAGE_WAIT);
    let failure = tokio::time::timeout(LEASE_WAIT, first).await.unwrap().unwrap_err();
    assert_eq!(failure.code, ErrorCode::Unavailable);
    *fixture.fake_master.failure.lock() = None;
    fixture.store(2).await.expect("a refusal from before the write does not count");
}

#[tokio::test]
async fn slow_append_is_hedged_and_server_deprioritised() {
    let fixture = fixture(&PAIRS);
    fixture.hang(0, true);
    let stored = fixture.store(1).await.unwrap();
    // Whether the first or the second hedge wins, it is on the only pair without the unresponsive server.
    assert_eq!(stored.volume, VolumeId(6));
    assert!((1..=2).contains(&stored.hedges));
    let append_counts = fixture.append_counts();
    let next = fixture.store(2).await.unwrap();
    assert_eq!((next.volume, next.hedges), (VolumeId(6), 0), "later writes avoid the unresponsive server");
    assert_eq!(fixture.append_counts(), [append_counts[0], append_counts[1] + 1, 0]);
    // The first server recovers but is still deprioritised, and another stops responding.
    fixture.hang(0, false);
    fixture.hang(1, true);
    let stored = fixture.store(3).await.unwrap();
    assert!(stored.volume != VolumeId(6) && stored.hedges > 0, "{stored:?}");
}

#[tokio::test]
async fn successful_hedge_clears_suspected_servers() {
    let fixture = fixture(&[(2, "a:1"), (4, "b:1"), (3, "c:1")]);
    // The two servers hang in turn, each while the other is still deprioritised.
    for (hanging, (key, expected)) in [0, 1, 0].into_iter().zip([(1, 4), (2, 2), (3, 4)]) {
        fixture.hang(hanging, true);
        fixture.hang(1 - hanging, false);
        let stored = fixture.store(key).await.unwrap();
        assert_eq!((stored.volume, stored.hedges), (VolumeId(expected), 1));
    }
    let next = fixture.store(4).await.unwrap();
    assert_eq!((next.volume, next.hedges), (VolumeId(4), 0));
}

/// With real time, a busy machine could reach the timeout before all hedges have started.
#[tokio::test(start_paused = true)]
async fn concurrent_writes_succeed_with_limited_hedge_budget() {
    let fixture = fixture(&PAIRS);
    fixture.hang(0, true);
    let stored = futures::future::join_all((0..600).map(|key| fixture.store(key))).await;
    for stored in stored {
        let stored = stored.unwrap();
        // A writer that had waited for the timeout would have succeeded on a retry, without a hedge.
        assert!(stored.volume == VolumeId(6) && stored.hedges > 0, "{stored:?}");
    }
}

#[tokio::test]
async fn failed_hedge_does_not_cancel_first_attempt() {
    let fixture = fixture(&[(2, "a:1,b:1"), (4, "nowhere:1,c:1"), (3, "b:1,c:1")]);
    fixture.hang(0, true);
    let (stored, ()) = tokio::join!(fixture.store(1), async {
        tokio::time::sleep(2 * HEDGE_AFTER).await;
        fixture.hang(0, false);
    });
    assert_eq!(stored.unwrap().volume, VolumeId(2));
}

#[tokio::test]
async fn no_hedge_on_volume_with_same_servers() {
    let fixture = fixture(&[(2, "a:1,b:1"), (4, "b:1,a:1"), (3, "a:1")]);
    fixture.hang(0, true);
    let pending = fixture.master.writable(SizeClass::Small).await.unwrap();
    assert_eq!(fixture.master.hedge_target(SizeClass::Small, &[pending], 0), None);
    let (stored, ()) = tokio::join!(fixture.store(1), async {
        tokio::time::sleep(2 * HEDGE_AFTER).await;
        assert_eq!(fixture.append_counts(), [1, 0, 0]);
        fixture.hang(0, false);
    });
    assert_eq!(stored.unwrap().hedges, 0);
}

#[tokio::test]
async fn lease_without_hedge_candidate_is_renewed() {
    let fixture = fixture(&[(2, "a:1,b:1"), (3, "a:1,b:1")]);
    fixture.master.writable(SizeClass::Small).await.unwrap();
    // This volume was created after the lease was granted.
    fixture.fake_master.volumes.lock().insert(4, "b:1,c:1".to_owned());
    fixture.clock.advance(LEASE_REFRESH_AGE);
    fixture.hang(0, true);
    let stored = fixture.store(1).await.unwrap();
    assert_eq!(
        (stored.volume, stored.hedges),
        (VolumeId(4), 1),
        "the hedge succeeds before the first append times out"
    );
}

#[tokio::test]
async fn append_without_hedge_budget_waits() {
    let fixture = fixture(&PAIRS);
    while fixture.writer.0.hedges.spend(0) {}
    fixture.hang(0, true);
    let (stored, ()) = tokio::join!(fixture.store(1), async {
        tokio::time::sleep(3 * HEDGE_AFTER).await;
        assert_eq!(fixture.append_counts(), [1, 0, 0]);
        fixture.hang(0, false);
    });
    assert_eq!(stored.unwrap().hedges, 0);
}

#[tokio::test]
async fn successful_hedges_are_refunded() {
    let stored = (0..8).map(|seed| async move {
        let fixture = seeded_fixture(&PAIRS, seed);
        while fixture.writer.0.hedges.spend(0) {}
        (0..2).for_each(|_| fixture.writer.0.hedges.refund(0));
        fixture.hang(0, true);
        let stored = fixture.store(1).await.unwrap();
        let remaining_hedges = (0..10).take_while(|_| fixture.writer.0.hedges.spend(0)).count();
        assert_eq!(remaining_hedges, 2, "seed {seed}");
        stored.hedges
    });
    let hedges_max = futures::future::join_all(stored).await.into_iter().max();
    assert_eq!(hedges_max, Some(2), "at least one write needed a second hedge");
}

#[tokio::test]
async fn write_succeeds_while_one_server_has_space() {
    // One replica each. The first server tried is full, and the others failed recently but have recovered.
    let fixture = fixture(&[(2, "a:1"), (4, "b:1"), (6, "c:1"), (3, "c:1")]);
    let full = |server: usize| *fixture.servers[server].append_failure.lock() = Some(ErrorCode::StorageFull);
    full(0);
    fixture.master.writable(SizeClass::Small).await.unwrap();
    ["b:1", "c:1"].iter().for_each(|server| fixture.master.avoid_server(server));
    assert_eq!(fixture.store(1).await.unwrap().volume, VolumeId(4));
    full(1);
    assert_eq!(fixture.store(2).await.unwrap().volume, VolumeId(6));
    assert_eq!(fixture.append_counts(), [1, 2, 1], "a full server is skipped while others have space");
    full(2);
    assert_eq!(fixture.store(3).await.unwrap_err().code, ErrorCode::StorageFull);
}

#[test]
fn hedge_delay_grows_with_size() {
    assert_eq!(hedge_delay(0), HEDGE_AFTER);
    assert_eq!(hedge_delay(8 << 20), HEDGE_AFTER + Duration::from_secs(1));
}

#[tokio::test]
async fn small_contents_are_stored_in_one_batch() {
    let fixture = fixture(&PAIRS);
    let contents = |keys: std::ops::Range<u128>| -> Vec<BatchItem> {
        let data = |key: u128| Bytes::from(vec![key as u8; 10]);
        keys.map(|key| BatchItem { key: NeedleKey(key), codec: Codec::PLAIN, data: data(key) }).collect()
    };
    assert_eq!(fixture.writer.replicas().await.unwrap(), 2);
    let stored = fixture.writer.store_batch(contents(1..6)).await.unwrap();
    assert_eq!(fixture.append_counts(), [1, 0, 0]);
    {
        let needles = fixture.servers[0].needles.lock();
        for (key, stored) in (1..6_u128).zip(stored) {
            let Stored { volume, cookie, .. } = stored.unwrap();
            let name = (volume.0, Bytes::copy_from_slice(&key.to_be_bytes()), cookie.0);
            assert_eq!(needles[&name], vec![key as u8; 10]);
        }
    }
    // Each retry moves to another volume.
    *fixture.servers[0].append_failure.lock() = Some(ErrorCode::VolumeNotWritable);
    let refused = fixture.writer.store_batch(contents(6..8)).await.unwrap();
    let codes: Vec<_> = refused.into_iter().map(|result| result.unwrap_err().code).collect();
    assert_eq!(codes, [ErrorCode::VolumeNotWritable; 2]);
    let stored = fixture.writer.store_batch(contents(6..8)).await.unwrap();
    assert!(stored.into_iter().all(|result| result.is_err_and(|f| f.code == ErrorCode::VolumeNotWritable)));
    let stored = fixture.writer.store_batch(contents(6..8)).await.unwrap();
    assert!(stored.into_iter().all(|result| result.unwrap().volume == VolumeId(6)));
}
