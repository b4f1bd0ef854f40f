use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::clock::ManualClock;
use hay_common::limits::VOLUME_AVOID_PERIOD;
use hay_common::random::SeededRandom;

use super::*;
use crate::limits::LOCATE_CONFIRM_BACKOFF;
use crate::testing::{FakeMaster, until};

fn start(master: &Arc<FakeMaster>) -> (MasterClient, Arc<ManualClock>) {
    let clock = ManualClock::at(1000);
    (MasterClient::start(master.served(), clock.clone(), SeededRandom::shared(3)), clock)
}

async fn wait_for_watch(master: &FakeMaster, times: usize) {
    until("the watch", || master.watchers.load(Ordering::SeqCst) >= times).await;
    // The stream is open. Give the client's task time to start following it.
    tokio::time::sleep(Duration::from_millis(20)).await;
}

/// Returns the preferred address of a volume.
async fn first_address(client: &MasterClient, volume: u32) -> String {
    client.locate(VolumeId(volume)).await.unwrap().all()[0].clone()
}

async fn id(client: &MasterClient, class: SizeClass) -> u32 {
    client.writable(class).await.unwrap().volume.volume.0
}

#[tokio::test]
async fn writes_use_cached_lease() {
    let master = FakeMaster::new([2, 4, 3, 5]);
    let (client, _) = start(&master);
    let mut large = Vec::new();
    for _ in 0..1000 {
        assert_eq!(id(&client, SizeClass::Small).await, 2, "small appends share the syncs of one volume");
        large.push(id(&client, SizeClass::Large).await);
    }
    assert_eq!(large[..4], [3, 5, 3, 5]);
    assert_eq!(master.leases.load(Ordering::SeqCst), 1);
    assert_eq!(master.fetches.load(Ordering::SeqCst), 0);
    assert_eq!(client.ready(), Ok(()));
    assert_eq!(client.writable(SizeClass::Small).await.unwrap().token, "lease");
}

#[tokio::test]
async fn appends_enter_at_a_local_replica_and_prefer_one_only_while_disks_are_even() {
    for (is_uneven, expected) in [(false, &["5 a:1", "7 a:1"][..]), (true, &["3 b:1", "5 a:1", "7 a:1"])] {
        let master = FakeMaster::new([2]);
        let volumes = [(3, "b:1,c:1"), (5, "c:1,a:1"), (7, "a:1,b:1")];
        master.volumes.lock().extend(volumes.map(|(id, replicas)| (id, replicas.to_owned())));
        master.is_uneven.store(is_uneven, Ordering::SeqCst);
        let (clock, random) = (ManualClock::at(1000), SeededRandom::shared(3));
        let client = MasterClient::start_beside(vec!["a:1".to_owned()], master.served(), clock, random);
        let mut chosen = Vec::new();
        for _ in expected {
            let volume = client.writable(SizeClass::Large).await.unwrap().volume;
            chosen.push(format!("{} {}", volume.volume.0, volume.replicas[0]));
        }
        chosen.sort();
        assert_eq!(chosen, expected);
        client.avoid_server("a:1");
        assert_eq!(id(&client, SizeClass::Large).await, 3, "a failing local disk is not preferred");
    }
}

#[tokio::test]
async fn writer_waits_for_first_lease_and_gets_its_error() {
    let master = FakeMaster::new([]);
    *master.failure.lock() = Some(ErrorCode::Unavailable);
    let (client, _) = start(&master);
    let waiting = {
        let client = client.clone();
        tokio::spawn(async move { id(&client, SizeClass::Small).await })
    };
    until("several attempts", || master.leases.load(Ordering::SeqCst) > 1).await;
    assert_eq!(client.ready(), Err("injected failure".to_owned()));
    master.volumes.lock().extend([(2, "here:1".to_owned()), (3, "here:1".to_owned())]);
    *master.failure.lock() = None;
    assert_eq!(waiting.await.unwrap(), 2);
}

#[tokio::test]
async fn storage_full_fails_immediately() {
    let master = FakeMaster::new([]);
    *master.failure.lock() = Some(ErrorCode::StorageFull);
    let (client, _) = start(&master);
    assert_eq!(client.writable(SizeClass::Large).await.unwrap_err().code, ErrorCode::StorageFull);
}

#[tokio::test]
async fn lease_renews_early_and_survives_outage() {
    let master = FakeMaster::new([2, 3]);
    master.ttl_ms.store(40, Ordering::SeqCst);
    let (client, _) = start(&master);
    until("renewals", || master.leases.load(Ordering::SeqCst) > 3).await;
    master.volumes.lock().clear();
    master.volumes.lock().extend([(6, "here:1".to_owned()), (7, "here:1".to_owned())]);
    let before = master.leases.load(Ordering::SeqCst);
    until("another renewal", || master.leases.load(Ordering::SeqCst) > before + 1).await;
    assert_eq!(id(&client, SizeClass::Small).await, 6);
    *master.failure.lock() = Some(ErrorCode::Unavailable);
    let before = master.leases.load(Ordering::SeqCst);
    until("failed renewals", || master.leases.load(Ordering::SeqCst) > before + 1).await;
    assert_eq!(id(&client, SizeClass::Small).await, 6);
    assert_eq!(client.ready(), Ok(()));
}

#[tokio::test]
async fn avoided_volume_returns_after_delay() {
    let master = FakeMaster::new([2, 4, 3]);
    let (client, clock) = start(&master);
    id(&client, SizeClass::Small).await;
    client.avoid(VolumeId(2));
    for _ in 0..20 {
        assert_eq!(id(&client, SizeClass::Small).await, 4);
    }
    until("a lease without the avoided volume", || master.leases.load(Ordering::SeqCst) > 1).await;
    client.avoid(VolumeId(4));
    // All volumes are skipped, so the writer waits for a new one.
    let waiting = {
        let client = client.clone();
        tokio::spawn(async move { id(&client, SizeClass::Small).await })
    };
    until("another lease", || master.leases.load(Ordering::SeqCst) > 2).await;
    master.volumes.lock().insert(6, "here:1".to_owned());
    assert_eq!(waiting.await.unwrap(), 6);

    clock.advance(VOLUME_AVOID_PERIOD);
    // Trigger a lease renewal.
    client.avoid(VolumeId(6));
    let mut picked_ids = Vec::new();
    for _ in 0..20 {
        picked_ids.push(id(&client, SizeClass::Small).await);
    }
    assert!(picked_ids.iter().all(|id| [2, 4].contains(id)), "{picked_ids:?}");
}

#[tokio::test]
async fn location_fetch_is_shared_and_prefetches() {
    let master = FakeMaster::new(10..20);
    let (client, _) = start(&master);
    id(&client, SizeClass::Small).await;
    wait_for_watch(&master, 1).await;
    client.mark_location_stale(VolumeId(12));
    let lookups = futures::future::join_all((0..50).map(|_| client.locate(VolumeId(12)))).await;
    assert!(lookups.iter().all(|addresses| addresses.as_ref().unwrap().all() == ["here:1", "dead:1"]));
    client.locate(VolumeId(19)).await.unwrap();
    assert_eq!(master.fetches.load(Ordering::SeqCst), 1);
    let unknown = client.locate(VolumeId(99)).await.unwrap_err();
    assert_eq!(unknown.code, ErrorCode::VolumeNotFound);
    assert!(unknown.message.contains("99"));
}

#[tokio::test]
async fn stalled_lookup_does_not_block_others() {
    let master = FakeMaster::new(10..20);
    let (client, _) = start(&master);
    id(&client, SizeClass::Small).await;
    wait_for_watch(&master, 1).await;
    client.mark_location_stale(VolumeId(12));
    // One lookup starts a fetch and another queues behind it. Neither is polled again.
    let mut stalled = [(); 2].map(|()| Box::pin(client.locate(VolumeId(12))));
    for lookup in &mut stalled {
        assert!(futures::poll!(lookup).is_pending());
    }
    let found = tokio::time::timeout(Duration::from_secs(30), client.locate(VolumeId(12))).await;
    assert!(found.expect("the stalled lookups must not block this one").is_ok());
}

#[tokio::test]
async fn watch_updates_cache_and_only_an_older_map_invalidates_it() {
    let master = FakeMaster::new([2, 3]);
    let (client, _) = start(&master);
    wait_for_watch(&master, 1).await;
    assert_eq!(first_address(&client, 3).await, "here:1");
    let fetches = master.fetches.load(Ordering::SeqCst);
    master.move_away(3);
    let locations = client.0.locations.clone();
    until("the change", || locations.has_first_address(VolumeId(3), "moved-3:1")).await;
    assert_eq!(first_address(&client, 3).await, "moved-3:1");
    assert_eq!(master.fetches.load(Ordering::SeqCst), fetches);

    master.close_watches();
    wait_for_watch(&master, 2).await;
    assert_eq!(first_address(&client, 3).await, "moved-3:1");
    assert_eq!(master.fetches.load(Ordering::SeqCst), fetches, "the watch has resumed");

    // The version of a fake change is its volume's id, so it goes back, as with new masters.
    master.volumes.lock().insert(3, "elsewhere:1".to_owned());
    master.move_away(2);
    until("the change", || locations.has_first_address(VolumeId(2), "moved-2:1")).await;
    assert_eq!(first_address(&client, 3).await, "elsewhere:1");

    master.volumes.lock().insert(3, "again:1".to_owned());
    client.mark_location_stale(VolumeId(3));
    assert_eq!(first_address(&client, 3).await, "again:1");
}

#[tokio::test]
async fn status_and_map_queries_work_and_tasks_stop() {
    let master = FakeMaster::new(1..=10);
    let (client, _) = start(&master);
    assert_eq!(client.cluster_status().await.unwrap().not_ready, None);
    let page = client.volumes(VolumeId(4), 3).await.unwrap();
    assert_eq!(page.volumes.iter().map(|v| v.id.0).collect::<Vec<_>>(), [5, 6, 7]);
    assert_eq!(client.volume(VolumeId(9)).await.unwrap().id, VolumeId(9));
    assert_eq!(client.volume(VolumeId(11)).await.unwrap_err().code, ErrorCode::VolumeNotFound);
    client.writable(SizeClass::Small).await.unwrap();
    client.shutdown().await;
    client.writable(SizeClass::Small).await.unwrap();
}

#[tokio::test]
async fn writers_avoid_failed_server() {
    let master = FakeMaster::new([2, 4, 3, 5]);
    master.volumes.lock().insert(2, "down:1".to_owned());
    master.volumes.lock().insert(3, "down:1".to_owned());
    let (client, clock) = start(&master);
    assert_eq!(id(&client, SizeClass::Small).await, 2);
    client.avoid_server("down:1");
    for _ in 0..10 {
        assert_eq!(id(&client, SizeClass::Small).await, 4);
        assert_eq!(id(&client, SizeClass::Large).await, 5);
    }
    client.avoid_server("here:1");
    assert_eq!(id(&client, SizeClass::Small).await, 2, "a penalised volume is used if there is no other");
    clock.advance(crate::limits::SERVER_PENALTY_TIME);
    assert_eq!(id(&client, SizeClass::Small).await, 2);
}

#[tokio::test]
async fn full_server_ranks_below_failed_server() {
    let master = FakeMaster::new([3]);
    master.volumes.lock().extend([(2, "full:1,here:1".to_owned()), (4, "down:1".to_owned())]);
    let (client, clock) = start(&master);
    id(&client, SizeClass::Small).await;
    client.avoid_server("down:1");
    client.avoid_full_server("full:1");
    assert_eq!(id(&client, SizeClass::Small).await, 4);
    client.avoid(VolumeId(4));
    assert_eq!(id(&client, SizeClass::Small).await, 2);
    assert!(client.may_have_space(SizeClass::Small).await, "the failed server may recover");
    client.avoid_full_server("down:1");
    assert!(!client.may_have_space(SizeClass::Small).await && client.may_have_space(SizeClass::Large).await);
    clock.advance(crate::limits::SERVER_PENALTY_TIME);
    assert!(client.may_have_space(SizeClass::Small).await);
}

#[tokio::test]
async fn lease_is_renewed_before_reporting_full() {
    let master = FakeMaster::new([3]);
    master.volumes.lock().insert(2, "full:1".to_owned());
    let (client, clock) = start(&master);
    assert_eq!(id(&client, SizeClass::Small).await, 2);
    master.volumes.lock().insert(4, "late:1".to_owned());
    clock.advance(crate::limits::FULL_LEASE_AGE_MAX);
    client.avoid_full_server("full:1");
    assert!(client.may_have_space(SizeClass::Small).await);
    assert_eq!(id(&client, SizeClass::Small).await, 4);
}

#[tokio::test]
async fn avoided_volume_returns_without_new_lease() {
    let master = FakeMaster::new([2, 4, 3]);
    let (client, clock) = start(&master);
    assert_eq!(id(&client, SizeClass::Small).await, 2);
    master.has_no_quorum.store(true, Ordering::SeqCst);
    client.avoid(VolumeId(2));
    assert_eq!(id(&client, SizeClass::Small).await, 4);
    client.avoid(VolumeId(4));
    assert!(client.ready().is_err());
    let waiting = {
        let client = client.clone();
        tokio::spawn(async move { id(&client, SizeClass::Small).await })
    };
    let requests = master.leases.load(Ordering::SeqCst);
    until("several attempts", || master.leases.load(Ordering::SeqCst) > requests + 1).await;
    assert!(!waiting.is_finished());
    clock.advance(VOLUME_AVOID_PERIOD);
    assert_eq!(waiting.await.unwrap(), 2);
    assert_eq!(client.ready(), Ok(()));
}

#[tokio::test]
async fn client_without_quorum_uses_stale_map() {
    let master = FakeMaster::new(10..20);
    master.has_no_quorum.store(true, Ordering::SeqCst);
    let (client, _) = start(&master);
    assert_eq!(first_address(&client, 12).await, "here:1");
    for volume in 13..20 {
        assert_eq!(first_address(&client, volume).await, "here:1");
    }
    assert_eq!(master.fetches.load(Ordering::SeqCst), 1, "the cached location is used");
    let unknown = client.locate(VolumeId(99)).await.unwrap_err();
    assert_eq!(unknown.code, ErrorCode::VolumeNotFound);
    // The quorum is restored.
    master.volumes.lock().insert(12, "elsewhere:1".to_owned());
    master.has_no_quorum.store(false, Ordering::SeqCst);
    wait_for_watch(&master, 1).await;
    assert_eq!(first_address(&client, 12).await, "elsewhere:1");
}

#[tokio::test]
async fn cached_location_survives_failed_fetch() {
    let master = FakeMaster::new([3, 40]);
    let (client, _) = start(&master);
    wait_for_watch(&master, 1).await;
    client.mark_location_stale(VolumeId(3));
    assert_eq!(first_address(&client, 3).await, "here:1");
    // A watch that cannot resume marks all entries as possibly stale.
    master.close_watches();
    wait_for_watch(&master, 2).await;
    master.has_no_quorum.store(true, Ordering::SeqCst);
    master.close_watches();
    let locations = client.0.locations.clone();
    until("the end of the watch", || !locations.may_confirm()).await;
    let fetches = master.fetches.load(Ordering::SeqCst);
    for _ in 0..3 {
        assert_eq!(first_address(&client, 3).await, "here:1");
        // A failed read must not make the volume unreadable.
        client.mark_location_stale(VolumeId(3));
    }
    assert_eq!(master.fetches.load(Ordering::SeqCst), fetches);
}

#[tokio::test]
async fn failed_confirmation_is_not_retried_immediately() {
    let master = FakeMaster::new([3]);
    let (client, clock) = start(&master);
    wait_for_watch(&master, 1).await;
    // The leader is paused, but its change stream is still open.
    master.has_no_quorum.store(true, Ordering::SeqCst);
    for _ in 0..100 {
        client.mark_location_stale(VolumeId(3));
        assert_eq!(first_address(&client, 3).await, "here:1");
    }
    assert_eq!(master.fetches.load(Ordering::SeqCst), 2, "one confirmed fetch and one stale fetch");
    master.has_no_quorum.store(false, Ordering::SeqCst);
    master.volumes.lock().insert(3, "elsewhere:1".to_owned());
    clock.advance(LOCATE_CONFIRM_BACKOFF);
    assert_eq!(first_address(&client, 3).await, "elsewhere:1");
}

#[tokio::test(start_paused = true)]
async fn stale_map_does_not_replace_newer_entry() {
    let master = FakeMaster::new([3]);
    let (client, _) = start(&master);
    wait_for_watch(&master, 1).await;
    master.version.store(5, Ordering::SeqCst);
    client.mark_location_stale(VolumeId(3));
    assert_eq!(first_address(&client, 3).await, "here:1");
    master.has_no_quorum.store(true, Ordering::SeqCst);
    for (version, expected) in [(4, "here:1"), (6, "newer:1")] {
        master.version.store(version, Ordering::SeqCst);
        master.volumes.lock().insert(3, if version < 5 { "older:1" } else { "newer:1" }.to_owned());
        client.mark_location_stale(VolumeId(3));
        *client.0.locations.confirm_not_before.lock() = Duration::ZERO;
        assert_eq!(first_address(&client, 3).await, expected, "version {version}");
    }
}
