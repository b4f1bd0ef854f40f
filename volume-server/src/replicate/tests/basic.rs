//! Replication tests with one fault at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use hay_cluster_client::volume::{Data, NeedleRange};
use hay_common::limits::REPLICATE_TIMEOUT;

use super::*;
use crate::limits::{APPEND_STREAMS_BYTES_MAX, APPEND_STREAMS_VOLUME_BYTES_MAX};

fn range(needle: u128, len: u32) -> NeedleRange {
    NeedleRange { volume: VOLUME, key: NeedleKey(needle), cookie: COOKIE, offset: 0, length: len }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_append_is_on_every_replica() {
    let cluster = TestCluster::new(3, SizeClass::Small).await;
    let appends = (0..200u128).map(|needle| {
        let cluster = &cluster;
        async move {
            let len = needle as usize * 17;
            cluster.append(needle, len).await.unwrap();
            assert!((0..3).all(|n| cluster.has(n, needle)), "needle {needle} is missing on a replica");
        }
    });
    join_all(appends).await;
    for n in 0..3 {
        assert!(cluster.can_read(n, 100, 1700).await);
    }
    // Any member can accept a writer's append and replicate it.
    cluster.append_at(2, FIRST_EPOCH, 1000, 10).await.unwrap();
    assert!((0..3).all(|n| cluster.has(n, 1000)));
    assert_eq!(cluster.append(1000, 10).await.unwrap_err().code, ErrorCode::NeedleExists);
    let large = TestCluster::new(2, SizeClass::Large).await;
    let len = (5 << 20) + 11;
    large.append(5, len).await.unwrap();
    assert!(large.can_read(0, 5, len).await && large.can_read(1, 5, len).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_failure_stops_the_volume_and_is_reported() {
    for (class, len) in [(SizeClass::Small, 100), (SizeClass::Large, 3 << 20)] {
        for fault in [LinkFault::Partitioned, LinkFault::ReplyLost] {
            let cluster = TestCluster::new(3, class).await;
            cluster.append(1, len).await.unwrap();
            cluster.links.set(0, 2, fault);
            let failure = cluster.append(2, len).await.unwrap_err();
            assert_eq!(failure.code, ErrorCode::VolumeNotWritable, "{fault:?}");
            assert!(failure.message.contains("server-2:1"), "{}", failure.message);
            cluster.links.heal();
            assert_eq!(cluster.append(3, len).await.unwrap_err().code, ErrorCode::VolumeNotWritable);
            assert!(!cluster.has(1, 3), "no further appends are forwarded");
            let info = cluster.server_core(0).replication.infos().remove(0);
            assert_eq!(info.failed_replica, Some(cluster.servers[2].node));
            assert!(info.read_only.unwrap().contains("failed"));
            assert_eq!(cluster.has(2, 2), fault == LinkFault::ReplyLost, "an unacknowledged orphan");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_fails_only_beyond_the_timeout() {
    let cluster = TestCluster::new(2, SizeClass::Small).await;
    cluster.links.set(0, 1, LinkFault::Slow(Duration::from_millis(100)));
    cluster.append(1, 10).await.unwrap();
    cluster.links.set(0, 1, LinkFault::Slow(REPLICATE_TIMEOUT * 3));
    assert_eq!(cluster.append(2, 10).await.unwrap_err().code, ErrorCode::VolumeNotWritable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_appends_fail_without_a_second_timeout() {
    let cluster = Arc::new(TestCluster::new(3, SizeClass::Small).await);
    cluster.append(1, 10).await.unwrap();
    let before = cluster.links.batches.load(Ordering::SeqCst);
    cluster.links.set(0, 2, LinkFault::Slow(REPLICATE_TIMEOUT * 3));
    let write = |needle| {
        let cluster = cluster.clone();
        tokio::spawn(async move { cluster.append(needle, 10).await })
    };
    // Wait until the first append is in flight to both replicas, so that the next ones queue behind it.
    let first = write(2);
    while cluster.links.batches.load(Ordering::SeqCst) < before + 2 {
        tokio::task::yield_now().await;
    }
    let mut later = Vec::new();
    for needle in 3..6 {
        later.push(write(needle));
        // Once stored on the healthy servers, the append waits only for the slow one.
        while !cluster.has(0, needle) || !cluster.has(1, needle) {
            tokio::task::yield_now().await;
        }
    }
    for written in later.into_iter().chain([first]) {
        let failure = written.await.unwrap().unwrap_err();
        assert_eq!(failure.code, ErrorCode::VolumeNotWritable, "{}", failure.message);
        assert!(failure.message.contains("server-2:1"), "{}", failure.message);
    }
    let sent = cluster.links.sent_to(2);
    assert_eq!(sent, 2, "only the first two appends are sent; the others fail without another timeout");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_replica_does_not_starve_other_volumes() {
    let cluster = TestCluster::new(2, SizeClass::Large).await;
    let server_core = cluster.server_core(0);
    let state = server_core.store().state(VOLUME).unwrap();
    // Hold the volume's whole budget, as large appends to an unresponsive replica would.
    let held = server_core
        .replication
        .reserve_append_budget(VOLUME, &state, APPEND_STREAMS_VOLUME_BYTES_MAX as u32)
        .await;
    let len = 2 << 20;
    {
        let mut pending = std::pin::pin!(cluster.append(1, len));
        for _ in 0..100 {
            assert!(futures::poll!(&mut pending).is_pending());
            tokio::task::yield_now().await;
        }
        assert_eq!(server_core.append_budget.available_permits(), APPEND_STREAMS_BYTES_MAX);
        drop(held);
        pending.await.unwrap();
    }
    assert!(cluster.has(1, 1));
    let again = server_core
        .replication
        .reserve_append_budget(VOLUME, &state, APPEND_STREAMS_VOLUME_BYTES_MAX as u32)
        .await;
    assert!(again.is_some(), "the whole budget was released");
}

/// The primary can reach writers and the other replicas, but no master.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_sealed_replica_fences_a_partitioned_primary() {
    let cluster = TestCluster::new(3, SizeClass::Small).await;
    cluster.append(1, 10).await.unwrap();
    cluster.seal(2, Epoch(2)).await;
    assert!(cluster.append(2, 10).await.is_err());
    assert!(cluster.append_at(1, FIRST_EPOCH, 3, 10).await.is_err());
    for epoch in [Epoch(2), Epoch(3)] {
        assert!(
            cluster.append_at(0, epoch, 4, 10).await.is_err(),
            "a lease alone does not authorize replication"
        );
    }
    assert!([2, 3, 4].iter().all(|needle| !cluster.has(2, *needle)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_rejects_a_lower_epoch_permanently() {
    let mut cluster = TestCluster::new(2, SizeClass::Small).await;
    cluster.append(1, 10).await.unwrap();
    cluster.seal(1, Epoch(5)).await;
    cluster.kill_and_start(1).await;
    cluster.confirm(1, Epoch(5), VolumeState::Sealed, Membership::Member).await;
    assert_eq!(cluster.server_core(1).store().state(VOLUME).unwrap().epoch, Epoch(5));
    assert!(cluster.append(2, 10).await.is_err());
    assert!(!cluster.has(1, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_replica_needs_confirmation() {
    let mut cluster = TestCluster::new(2, SizeClass::Small).await;
    cluster.append(1, 10).await.unwrap();
    // Restart the primary.
    cluster.kill_and_start(0).await;
    let failure = cluster.append(2, 10).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::Unavailable, "{}", failure.message);
    assert!(!cluster.has(0, 2) && !cluster.has(1, 2));
    cluster.confirm(0, FIRST_EPOCH, VolumeState::Writable, Membership::Member).await;
    cluster.append(2, 10).await.unwrap();
    // Restart the other replica.
    cluster.kill_and_start(1).await;
    let failure = cluster.append(3, 10).await.unwrap_err();
    assert_eq!(
        failure.code,
        ErrorCode::VolumeNotWritable,
        "the receiving server is healthy: {}",
        failure.message
    );
    assert!(!cluster.has(1, 3));
    assert_eq!(
        cluster.server_core(0).replication.infos()[0].failed_replica,
        None,
        "the replica has just restarted"
    );
    // It serves the needles that it holds, which are immutable, but reports none as absent.
    let only = [address(1)];
    assert_eq!(cluster.client.read_whole(&only, range(1, 10)).await.unwrap(), data(1, 10));
    assert_eq!(
        cluster.client.read_whole(&only, range(3, 10)).await.unwrap_err().code,
        ErrorCode::Unavailable
    );
    // The volume map has a newer epoch, which the stale replica adopts.
    cluster.confirm(1, Epoch(2), VolumeState::Sealed, Membership::Member).await;
    let state = cluster.server_core(1).store().state(VOLUME).unwrap();
    assert_eq!((state.epoch, state.sealed.is_some()), (Epoch(2), true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_append_to_unconfirmed_replica_does_not_stop_the_volume() {
    let mut cluster = TestCluster::new(2, SizeClass::Large).await;
    let len = (2 << 20) + 7;
    cluster.append(1, len).await.unwrap();
    cluster.kill_and_start(1).await;
    let failure = cluster.append(2, len).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::VolumeNotWritable, "{}", failure.message);
    assert_eq!(
        cluster.server_core(0).replication.infos()[0].failed_replica,
        None,
        "the replica has just restarted"
    );
    cluster.confirm(1, FIRST_EPOCH, VolumeState::Writable, Membership::Member).await;
    cluster.append(3, len).await.unwrap();
    assert!(cluster.can_read(1, 3, len).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_fail_over_to_another_replica_mid_stream() {
    let mut cluster = TestCluster::new(3, SizeClass::Large).await;
    let len = 6 << 20;
    for needle in 0..6 {
        cluster.append(needle, len).await.unwrap();
    }
    let all: Vec<String> = (0..3).map(address).collect();
    for down in 0..3 {
        for needle in 0..6 {
            let expected = range(needle, len as u32);
            let Ok(Data::Parts(mut parts)) = cluster.client.read(&all, expected).await else { panic!() };
            let mut read = Vec::new();
            for _ in 0..2 {
                read.extend(futures::StreamExt::next(&mut parts).await.unwrap().unwrap());
            }
            // Stop the server in the middle of the read.
            cluster.stop(down);
            while let Some(part) = futures::StreamExt::next(&mut parts).await {
                read.extend(part.unwrap());
            }
            assert!(data(needle, len) == read, "needle {needle}, server {down} down");
            let small = cluster.client.read_whole(&all, range(needle, 1000)).await.unwrap();
            assert_eq!(small, data(needle, len).slice(..1000));
        }
        cluster.kill_and_start(down).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_members_may_send_appends() {
    let cluster = TestCluster::new(2, SizeClass::Small).await;
    let non_member = cluster.links.peers(0, NodeId::from_random(1234));
    let needle =
        crate::store::NewNeedle::new(FIRST_EPOCH, NeedleKey(1), COOKIE, 0, vec![data(1, 5)], None).unwrap();
    let target = non_member.volume(&address(1)).unwrap();
    let sent = crate::peers::forward::send_batch(&target, VOLUME, vec![needle], REPLICATE_TIMEOUT).await;
    assert_eq!(sent.unwrap()[0].as_ref().unwrap_err().code, ErrorCode::Unavailable);
    assert!(!cluster.has(1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_stops_the_volume_but_not_the_writer() {
    for full in 0..2 {
        let mut cluster = TestCluster::new(2, SizeClass::Small).await;
        cluster.append(1, 10).await.unwrap();
        cluster.shut_down(full).await;
        cluster.start_with(full, u64::MAX / 2).await;
        cluster.confirm(full, FIRST_EPOCH, VolumeState::Writable, Membership::Member).await;
        // Not `StorageFull`, because other volumes have space.
        assert_eq!(cluster.append(2, 10).await.unwrap_err().code, ErrorCode::VolumeNotWritable);
        let info = cluster.server_core(0).replication.infos().remove(0);
        assert_eq!(info.failed_replica, Some(cluster.servers[full].node), "{:?}", info.read_only);
        assert!(info.read_only.unwrap().contains("full"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_queued_during_a_call_are_batched() {
    let cluster = TestCluster::new(2, SizeClass::Small).await;
    cluster.links.set(0, 1, LinkFault::Slow(Duration::from_millis(300)));
    let appends = join_all((0..400u128).map(|needle| cluster.append(needle, 100))).await;
    assert!(appends.iter().all(Result::is_ok));
    let batches = cluster.links.batches.load(Ordering::SeqCst);
    assert!(batches <= 5, "{batches} calls for needles that fit into two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_sealed_first_is_not_reported_as_failed() {
    for (class, len) in [(SizeClass::Small, 10), (SizeClass::Large, (2 << 20) + 7)] {
        let cluster = TestCluster::new(2, class).await;
        cluster.append(1, len).await.unwrap();
        // The masters' seal reaches the other replica first.
        cluster.seal(1, Epoch(2)).await;
        let failure = cluster.append(2, len).await.unwrap_err();
        assert_eq!(failure.code, ErrorCode::VolumeNotWritable, "{}", failure.message);
        let info = cluster.server_core(0).replication.infos().remove(0);
        assert_eq!((info.failed_replica, info.read_only), (None, None));
        assert!(!cluster.has(1, 2));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_refuses_appends_forwarded_by_itself() {
    let cluster = TestCluster::new(2, SizeClass::Small).await;
    let server = cluster.server_core(0);
    let accepts = |n: usize| server.replication.may_accept_forwarded(VOLUME, cluster.servers[n].node).is_ok();
    assert_eq!([0, 1].map(accepts), [false, true]);
}
