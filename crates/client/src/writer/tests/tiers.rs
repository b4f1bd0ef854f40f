//! Tests of fallback volumes, and of writes that wait for demotion.

use super::*;
use crate::limits::FULL_REPORT_DELAY;
use crate::testing::until;

/// Creates a world whose leases list the volumes with ids from 10 as the fallback.
fn tiered(volumes: &[(u32, &str)]) -> World {
    let world = world(volumes);
    world.leased.fallback.lock().extend(volumes.iter().map(|(id, _)| *id).filter(|id| *id >= 10));
    world
}

/// Creates a world whose only server is full, and whose masters report demotion.
async fn full_and_demoting() -> World {
    let world = world(&[(2, "a:1"), (3, "a:1")]);
    world.leased.demoting.store(true, Ordering::SeqCst);
    world.store(0).await.unwrap();
    world.fail(0, Some(ErrorCode::StorageFull));
    world
}

impl World {
    fn fail(&self, server: usize, code: Option<ErrorCode>) {
        *self.servers[server].append_failure.lock() = code;
    }

    fn leases(&self) -> usize {
        self.leased.leases.load(Ordering::SeqCst)
    }

    async fn volume_of(&self, key: u128) -> u32 {
        self.store(key).await.unwrap().volume.0
    }

    /// Stores a content, and calls `change` when half of the wait for demotion has passed.
    async fn store_with(&self, change: impl FnOnce()) -> Result<Stored, Failure> {
        let mut storing = pin!(self.store(1));
        let early = tokio::time::timeout(DEMOTION_WAIT / 2, storing.as_mut()).await;
        assert!(early.is_err(), "the write did not wait: {early:?}");
        change();
        storing.await
    }
}

const HOT_AND_WARM: [(u32, &str); 4] = [(2, "a:1"), (3, "a:1"), (10, "b:1"), (11, "b:1")];

#[tokio::test(start_paused = true)]
async fn the_fallback_is_used_only_if_it_ranks_better() {
    let world = tiered(&HOT_AND_WARM);
    let picked = async || world.master.writable(SizeClass::Large).await.unwrap().volume.volume.0;
    assert_eq!([picked().await, picked().await], [3, 3]);
    world.master.avoid_server("a:1");
    assert_eq!(picked().await, 11);
    until("a renewal", || world.leases() > 1).await;
    assert_eq!(world.master.locate(VolumeId(11)).await.unwrap().all(), ["b:1"]);
    assert_eq!(world.leased.fetches.load(Ordering::SeqCst), 0, "the lease names the fallback's servers");
    world.master.avoid_server("b:1");
    assert_eq!(picked().await, 3, "the main volume wins a tie");
    world.master.avoid(VolumeId(3));
    assert_eq!(picked().await, 11);
    assert_eq!(world.master.ready(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn writes_spill_to_the_fallback_without_a_master() {
    let world = tiered(&HOT_AND_WARM);
    assert_eq!(world.volume_of(1).await, 2);
    world.leased.is_alone.store(true, Ordering::SeqCst);
    world.fail(0, Some(ErrorCode::StorageFull));
    assert_eq!([world.volume_of(2).await, world.volume_of(3).await], [10, 10]);
    assert_eq!(world.asked(), [2, 2, 0]);
    world.fail(1, Some(ErrorCode::StorageFull));
    assert_eq!(world.store(4).await.unwrap_err().code, ErrorCode::StorageFull);
}

#[tokio::test(start_paused = true)]
async fn a_full_follower_leads_to_the_fallback() {
    // The primaries fail on behalf of the follower that they share.
    for code in [ErrorCode::StorageFull, ErrorCode::VolumeNotWritable] {
        let world = tiered(&[(2, "a:1,full:1"), (4, "b:1,full:1"), (3, "a:1,full:1"), (10, "c:1,d:1")]);
        (0..2).for_each(|primary| world.fail(primary, Some(code)));
        assert_eq!(world.volume_of(1).await, 10, "{code}");
        assert_eq!(world.asked(), [1, 1, 1], "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_server_is_used_again_once_a_later_lease_prefers_it() {
    let world = tiered(&HOT_AND_WARM);
    world.fail(0, Some(ErrorCode::StorageFull));
    assert_eq!(world.volume_of(1).await, 10);
    world.fail(0, None);
    until("the lease that the failure requested", || world.leases() > 1).await;
    assert_eq!(world.volume_of(2).await, 10, "the masters cannot know yet that the server was full");
    world.clock.advance(FULL_REPORT_DELAY);
    let leases = world.leases();
    until("an early renewal", || world.leases() > leases).await;
    assert_eq!(world.volume_of(3).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_slow_append_is_hedged_on_the_fallback_only_if_it_is_already_there() {
    let world = tiered(&[(2, "a:1"), (3, "a:1"), (10, "b:1"), (12, "c:1")]);
    let hedge = async || {
        let slow = world.master.writable(SizeClass::Small).await.unwrap();
        world.master.writable_besides(SizeClass::Small, &[slow], 0).map(|other| other.volume.volume.0)
    };
    assert_eq!(hedge().await, None);
    world.master.avoid_full_server("a:1");
    assert_eq!(hedge().await, Some(12));
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_until_demotion_frees_space() {
    let world = full_and_demoting().await;
    assert_eq!(world.store_with(|| world.fail(0, None)).await.unwrap().volume, VolumeId(2));
    assert!(world.leases() > 100, "each attempt requests a lease");
}

#[tokio::test(start_paused = true)]
async fn a_write_gives_up_if_demotion_does_not_keep_up() {
    let world = full_and_demoting().await;
    let failure = world.store_with(|| ()).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::Unavailable);
    assert!(failure.message.contains("demotion is not keeping up"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn a_write_stops_waiting_when_demotion_stops() {
    let world = full_and_demoting().await;
    let stored = world.store_with(|| world.leased.demoting.store(false, Ordering::SeqCst)).await;
    assert_eq!(stored.unwrap_err().code, ErrorCode::StorageFull);

    let world = full_and_demoting().await;
    let stored = world.store_with(|| *world.leased.failure.lock() = Some(ErrorCode::StorageFull)).await;
    assert_eq!(stored.unwrap_err().code, ErrorCode::StorageFull);
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_while_the_masters_have_nothing_to_lease() {
    for refusal in [ErrorCode::Unavailable, ErrorCode::NotLeader] {
        let world = full_and_demoting().await;
        world.fail(0, Some(ErrorCode::VolumeNotWritable));
        *world.leased.failure.lock() = Some(refusal);
        let stored = world.store_with(|| {
            world.leased.volumes.lock().insert(4, "b:1".to_owned());
            *world.leased.failure.lock() = None;
        });
        assert_eq!(stored.await.unwrap().volume, VolumeId(4), "{refusal}");
    }
}
