mod tiers;

use std::sync::atomic::Ordering;

use hay_common::clock::ManualClock;
use hay_common::random::SeededRandom;

use super::*;
use crate::limits::LEASE_AGAIN;
use crate::peers::Peers;
use crate::testing::{FakeMaster, FakeVolume};

struct World {
    writer: Writer,
    master: MasterClient,
    /// The fake master, whose volumes make up the next lease.
    leased: Arc<FakeMaster>,
    clock: Arc<ManualClock>,
    /// The servers at `a:1`, `b:1` and `c:1`.
    servers: [Arc<FakeVolume>; 3],
}

fn world(volumes: &[(u32, &str)]) -> World {
    world_of(volumes, 5)
}

fn world_of(volumes: &[(u32, &str)], seed: u64) -> World {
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
    World { writer, master, leased: fake, clock, servers }
}

impl World {
    fn hang(&self, server: usize, hangs: bool) {
        self.servers[server].hangs.store(hangs, Ordering::SeqCst);
    }

    fn asked(&self) -> [usize; 3] {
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
async fn a_content_goes_to_one_volume_while_that_answers() {
    let world = world(&PAIRS);
    let stored = world.store(1).await.unwrap();
    assert_eq!((stored.volume, stored.hedges), (VolumeId(2), 0));
    assert_eq!(world.asked(), [1, 0, 0]);
}

#[tokio::test]
async fn a_silent_server_is_gone_around_and_asked_last_from_then_on() {
    let world = world(&PAIRS);
    world.hang(0, true);
    let stored = world.store(1).await.unwrap();
    // Whether the first or the second hedge wins, it is on the only pair without the unresponsive server.
    assert_eq!(stored.volume, VolumeId(6));
    assert!((1..=2).contains(&stored.hedges));
    let asked = world.asked();
    let next = world.store(2).await.unwrap();
    assert_eq!((next.volume, next.hedges), (VolumeId(6), 0), "nobody waits for it again");
    assert_eq!(world.asked(), [asked[0], asked[1] + 1, 0]);
    // The first server recovers but is still deprioritised, and another stops responding.
    world.hang(0, false);
    world.hang(1, true);
    let stored = world.store(3).await.unwrap();
    assert!(stored.volume != VolumeId(6) && stored.hedges > 0, "{stored:?}");
}

#[tokio::test]
async fn a_server_that_has_answered_since_is_no_reason_to_wait_for_another_one() {
    let world = world(&[(2, "a:1"), (4, "b:1"), (3, "c:1")]);
    // The two servers hang in turn, each while the other is still deprioritised.
    for (silent, (key, found)) in [0, 1, 0].into_iter().zip([(1, 4), (2, 2), (3, 4)]) {
        world.hang(silent, true);
        world.hang(1 - silent, false);
        let stored = world.store(key).await.unwrap();
        assert_eq!((stored.volume, stored.hedges), (VolumeId(found), 1));
    }
    let next = world.store(4).await.unwrap();
    assert_eq!((next.volume, next.hedges), (VolumeId(4), 0));
}

#[tokio::test]
async fn many_at_once_find_the_way_around_although_fewer_may_be_doubled() {
    let world = world(&PAIRS);
    world.hang(0, true);
    let stored = futures::future::join_all((0..600).map(|key| world.store(key))).await;
    for stored in stored {
        let stored = stored.unwrap();
        // A writer that had waited for the timeout would have succeeded on a retry, without a hedge.
        assert!(stored.volume == VolumeId(6) && stored.hedges > 0, "{stored:?}");
    }
}

#[tokio::test]
async fn a_failure_elsewhere_does_not_end_what_may_still_succeed() {
    let world = world(&[(2, "a:1,b:1"), (4, "nowhere:1,c:1"), (3, "b:1,c:1")]);
    world.hang(0, true);
    let (stored, ()) = tokio::join!(world.store(1), async {
        tokio::time::sleep(2 * HEDGE_AFTER).await;
        world.hang(0, false);
    });
    assert_eq!(stored.unwrap().volume, VolumeId(2));
}

#[tokio::test]
async fn what_all_servers_share_is_not_tried_twice() {
    let world = world(&[(2, "a:1,b:1"), (4, "b:1,a:1"), (3, "a:1")]);
    world.hang(0, true);
    let silent = world.master.writable(SizeClass::Small).await.unwrap();
    assert_eq!(world.master.writable_besides(SizeClass::Small, &[silent], 0), None);
    let (stored, ()) = tokio::join!(world.store(1), async {
        tokio::time::sleep(2 * HEDGE_AFTER).await;
        assert_eq!(world.asked(), [1, 0, 0]);
        world.hang(0, false);
    });
    assert_eq!(stored.unwrap().hedges, 0);
}

#[tokio::test]
async fn a_lease_without_a_way_around_a_silent_server_is_not_waited_with() {
    let world = world(&[(2, "a:1,b:1"), (3, "a:1,b:1")]);
    world.master.writable(SizeClass::Small).await.unwrap();
    // This volume was created after the lease was granted.
    world.leased.volumes.lock().insert(4, "b:1,c:1".to_owned());
    world.clock.advance(LEASE_AGAIN);
    world.hang(0, true);
    let stored = world.store(1).await.unwrap();
    assert_eq!(
        (stored.volume, stored.hedges),
        (VolumeId(4), 1),
        "found beside the silent one, not after it was given up"
    );
}

#[tokio::test]
async fn without_savings_the_silent_volume_is_waited_for() {
    let world = world(&PAIRS);
    while world.writer.0.hedges.spend(0) {}
    world.hang(0, true);
    let (stored, ()) = tokio::join!(world.store(1), async {
        tokio::time::sleep(3 * HEDGE_AFTER).await;
        assert_eq!(world.asked(), [1, 0, 0]);
        world.hang(0, false);
    });
    assert_eq!(stored.unwrap().hedges, 0);
}

#[tokio::test]
async fn hedges_that_found_the_way_cost_nothing_however_many_there_were() {
    let stored = (0..8).map(|seed| async move {
        let world = world_of(&PAIRS, seed);
        while world.writer.0.hedges.spend(0) {}
        (0..2).for_each(|_| world.writer.0.hedges.refund(0));
        world.hang(0, true);
        let stored = world.store(1).await.unwrap();
        let left = (0..10).take_while(|_| world.writer.0.hedges.spend(0)).count();
        assert_eq!(left, 2, "seed {seed}");
        stored.hedges
    });
    let most = futures::future::join_all(stored).await.into_iter().max();
    assert_eq!(most, Some(2), "one of them needed a second hedge");
}

#[tokio::test]
async fn one_full_server_refuses_nobody_while_another_may_have_room() {
    // One replica each. The first server tried is full, and the others failed recently but have recovered.
    let world = world(&[(2, "a:1"), (4, "b:1"), (6, "c:1"), (3, "c:1")]);
    let full = |server: usize| *world.servers[server].append_failure.lock() = Some(ErrorCode::StorageFull);
    full(0);
    world.master.writable(SizeClass::Small).await.unwrap();
    ["b:1", "c:1"].iter().for_each(|server| world.master.avoid_server(server));
    assert_eq!(world.store(1).await.unwrap().volume, VolumeId(4));
    full(1);
    assert_eq!(world.store(2).await.unwrap().volume, VolumeId(6));
    assert_eq!(world.asked(), [1, 2, 1], "a full server is not asked again where there are others");
    full(2);
    assert_eq!(world.store(3).await.unwrap_err().code, ErrorCode::StorageFull);
}

#[test]
fn a_large_content_may_take_longer() {
    assert_eq!(patience(0), HEDGE_AFTER);
    assert_eq!(patience(8 << 20), HEDGE_AFTER + Duration::from_secs(1));
}

#[tokio::test]
async fn many_small_contents_go_to_one_volume_by_one_call() {
    let world = world(&PAIRS);
    let contents = |keys: std::ops::Range<u128>| -> Vec<Together> {
        let data = |key: u128| Bytes::from(vec![key as u8; 10]);
        keys.map(|key| Together { key: NeedleKey(key), codec: Codec::PLAIN, data: data(key) }).collect()
    };
    assert_eq!(world.writer.replicas().await.unwrap(), 2);
    let stored = world.writer.store_together(contents(1..6)).await.unwrap();
    assert_eq!(world.asked(), [1, 0, 0]);
    {
        let needles = world.servers[0].needles.lock();
        for (key, stored) in (1..6_u128).zip(stored) {
            let Stored { volume, cookie, .. } = stored.unwrap();
            let name = (volume.0, Bytes::copy_from_slice(&key.to_be_bytes()), cookie.0);
            assert_eq!(needles[&name], vec![key as u8; 10]);
        }
    }
    // Each retry moves to another volume.
    *world.servers[0].append_failure.lock() = Some(ErrorCode::VolumeNotWritable);
    let refused = world.writer.store_together(contents(6..8)).await.unwrap();
    let codes: Vec<_> = refused.into_iter().map(|answer| answer.unwrap_err().code).collect();
    assert_eq!(codes, [ErrorCode::VolumeNotWritable; 2]);
    let stored = world.writer.store_together(contents(6..8)).await.unwrap();
    assert!(stored.into_iter().all(|answer| answer.is_err_and(|f| f.code == ErrorCode::VolumeNotWritable)));
    let stored = world.writer.store_together(contents(6..8)).await.unwrap();
    assert!(stored.into_iter().all(|answer| answer.unwrap().volume == VolumeId(6)));
}
