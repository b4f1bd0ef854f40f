//! Tests of fallback volumes, and of writes that wait for demotion.

use super::*;
use crate::limits::FULL_REPORT_DELAY;
use crate::testing::until;

/// Creates a fixture whose leases list the volumes with ids from 10 as the fallback.
fn tiered(volumes: &[(u32, &str)]) -> Fixture {
    let fixture = fixture(volumes);
    fixture.fake_master.fallback.lock().extend(volumes.iter().map(|(id, _)| *id).filter(|id| *id >= 10));
    fixture
}

/// Creates a fixture whose only server is full, and whose masters report demotion.
async fn full_and_demoting() -> Fixture {
    let fixture = fixture(&[(2, "a:1"), (3, "a:1")]);
    fixture.fake_master.demoting.store(true, Ordering::SeqCst);
    fixture.store(0).await.unwrap();
    fixture.fail(0, Some(ErrorCode::StorageFull));
    fixture
}

impl Fixture {
    fn fail(&self, server: usize, code: Option<ErrorCode>) {
        *self.servers[server].append_failure.lock() = code;
    }

    fn leases(&self) -> usize {
        self.fake_master.leases.load(Ordering::SeqCst)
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
async fn fallback_is_used_only_if_it_ranks_better() {
    let fixture = tiered(&HOT_AND_WARM);
    let picked = async || fixture.master.writable(SizeClass::Large).await.unwrap().volume.volume.0;
    assert_eq!([picked().await, picked().await], [3, 3]);
    fixture.master.avoid_server("a:1");
    assert_eq!(picked().await, 11);
    until("a renewal", || fixture.leases() > 1).await;
    assert_eq!(fixture.master.locate(VolumeId(11)).await.unwrap().all(), ["b:1"]);
    assert_eq!(
        fixture.fake_master.fetches.load(Ordering::SeqCst),
        0,
        "the lease names the fallback's servers"
    );
    fixture.master.avoid_server("b:1");
    assert_eq!(picked().await, 3, "the main volume wins a tie");
    fixture.master.avoid(VolumeId(3));
    assert_eq!(picked().await, 11);
    assert_eq!(fixture.master.ready(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn writes_spill_to_the_fallback_without_a_master() {
    let fixture = tiered(&HOT_AND_WARM);
    assert_eq!(fixture.volume_of(1).await, 2);
    fixture.fake_master.has_no_quorum.store(true, Ordering::SeqCst);
    fixture.fail(0, Some(ErrorCode::StorageFull));
    assert_eq!([fixture.volume_of(2).await, fixture.volume_of(3).await], [10, 10]);
    assert_eq!(fixture.append_counts(), [2, 2, 0]);
    fixture.fail(1, Some(ErrorCode::StorageFull));
    assert_eq!(fixture.store(4).await.unwrap_err().code, ErrorCode::StorageFull);
}

#[tokio::test(start_paused = true)]
async fn full_secondary_replica_triggers_fallback() {
    // The primaries fail on behalf of the follower that they share.
    for code in [ErrorCode::StorageFull, ErrorCode::VolumeNotWritable] {
        let fixture = tiered(&[(2, "a:1,full:1"), (4, "b:1,full:1"), (3, "a:1,full:1"), (10, "c:1,d:1")]);
        (0..2).for_each(|primary| fixture.fail(primary, Some(code)));
        assert_eq!(fixture.volume_of(1).await, 10, "{code}");
        assert_eq!(fixture.append_counts(), [1, 1, 1], "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn full_server_is_reused_after_newer_lease() {
    let fixture = tiered(&HOT_AND_WARM);
    fixture.fail(0, Some(ErrorCode::StorageFull));
    assert_eq!(fixture.volume_of(1).await, 10);
    fixture.fail(0, None);
    until("the lease that the failure requested", || fixture.leases() > 1).await;
    assert_eq!(fixture.volume_of(2).await, 10, "the masters cannot know yet that the server was full");
    fixture.clock.advance(FULL_REPORT_DELAY);
    let leases = fixture.leases();
    until("an early renewal", || fixture.leases() > leases).await;
    assert_eq!(fixture.volume_of(3).await, 2);
}

#[tokio::test(start_paused = true)]
async fn hedge_stays_in_its_tier() {
    let fixture = tiered(&[(2, "a:1"), (3, "a:1"), (10, "b:1"), (12, "c:1")]);
    let hedge = async || {
        let slow = fixture.master.writable(SizeClass::Small).await.unwrap();
        fixture.master.hedge_target(SizeClass::Small, &[slow], 0).map(|other| other.volume.volume.0)
    };
    assert_eq!(hedge().await, None);
    fixture.master.avoid_full_server("a:1");
    assert_eq!(hedge().await, Some(12));
}

#[tokio::test(start_paused = true)]
async fn write_waits_for_demotion() {
    let fixture = full_and_demoting().await;
    assert_eq!(fixture.store_with(|| fixture.fail(0, None)).await.unwrap().volume, VolumeId(2));
    assert!(fixture.leases() > 100, "each attempt requests a lease");
}

#[tokio::test(start_paused = true)]
async fn write_fails_if_demotion_is_too_slow() {
    let fixture = full_and_demoting().await;
    let failure = fixture.store_with(|| ()).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::Unavailable);
    assert!(failure.message.contains("demotion is not keeping up"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn write_stops_waiting_when_demotion_stops() {
    let fixture = full_and_demoting().await;
    let stored = fixture.store_with(|| fixture.fake_master.demoting.store(false, Ordering::SeqCst)).await;
    assert_eq!(stored.unwrap_err().code, ErrorCode::StorageFull);

    let fixture = full_and_demoting().await;
    let stored =
        fixture.store_with(|| *fixture.fake_master.failure.lock() = Some(ErrorCode::StorageFull)).await;
    assert_eq!(stored.unwrap_err().code, ErrorCode::StorageFull);
}

#[tokio::test(start_paused = true)]
async fn write_waits_while_no_volume_is_leased() {
    for refusal in [ErrorCode::Unavailable, ErrorCode::NotLeader] {
        let fixture = full_and_demoting().await;
        fixture.fail(0, Some(ErrorCode::VolumeNotWritable));
        *fixture.fake_master.failure.lock() = Some(refusal);
        let stored = fixture.store_with(|| {
            fixture.fake_master.volumes.lock().insert(4, "b:1".to_owned());
            *fixture.fake_master.failure.lock() = None;
        });
        assert_eq!(stored.await.unwrap().volume, VolumeId(4), "{refusal}");
    }
}
