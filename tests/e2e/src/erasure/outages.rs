//! Coded volumes in a cluster whose servers join, stall, fail and leave.

use super::setup::{accept_shards, start_cluster, wait_servers};
use super::shards::{Shard, wait_rebuilt, wait_settled};
use crate::harness::{cluster_permit, seed};
use crate::tiers::admin::{TIMEOUT, location};
use crate::tiers::files::{File, LARGE_BYTES};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_cluster_needs_enough_hosts_and_recovers_from_outages() {
    let _permit = cluster_permit().await;
    let (mut cluster, admin) = start_cluster(2, 2, &["--erasure=2+1", "--balance=off"]).await;
    let ((volume, files), root) = (admin.fill_volume(12).await, cluster.directory(""));
    let refused = admin.try_run(TIMEOUT, &["volume", "move", &volume.to_string(), "--to", "coded"]);
    refused.assert_fails_with(&["2+1", "3 hosts"]);
    cluster.add_volume_server_with(accept_shards);
    wait_servers(&admin, 3);
    admin.wait_scheme_fits();
    admin.move_volumes([volume], "coded");
    wait_settled(&admin, &root, volume, "coded");
    let (hosts, shards) = (admin.shard_fields(volume, "host"), Shard::read_all(&root, volume));

    cluster.process(&hosts[0]).pause();
    admin.assert_intact(&files, "with a paused server").await;

    // Only the parity shard remains.
    hosts[..2].iter().for_each(|host| cluster.process(host).kill());
    admin.assert_unavailable(&files[0].path, "without two shards").await;
    admin.until_reply("the volume is unreadable", "tiers", |status| {
        status["erasure"]["volumes_unreadable"] == 1
    });
    admin.wait_cluster_health("critical");
    cluster.start_one(&hosts[1]);
    wait_servers(&admin, 2);
    admin.wait_tolerates(0, "degraded");
    admin.assert_intact(&files, "after one server returned").await;
    cluster.start_one(&hosts[0]);
    cluster.add_volume_server_with(accept_shards);
    wait_servers(&admin, 4);
    admin.wait_tolerates(1, "healthy");

    admin.run(&["cluster", "drain", &admin.shard_fields(volume, "address")[0]]);
    assert!(!admin.shard_fields(volume, "host").contains(&hosts[0]), "{}", admin.volume(volume));
    wait_rebuilt(&admin, &root, volume, &shards);
    hosts[..2].iter().for_each(|host| cluster.process(host).kill());
    admin.assert_intact(&files, "without the drained server and one more").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_auto_waits_for_hosts_and_balancing_moves_shards_in_soak() {
    let _permit = cluster_permit().await;
    let (mut cluster, admin) =
        start_cluster(2, 2, &["--erasure=auto", "--erasure-after=3s", "--balance=off"]).await;
    let mut files = File::many(&admin.api(), seed(), "first", 50, LARGE_BYTES).await;
    // Moving a shard improves the balance only if a server has several.
    for volume in admin.volumes_of(&files) {
        admin.run(&["volume", "seal", "--yes", &volume.to_string()]);
    }
    files.extend(File::many(&admin.api(), seed().wrapping_add(1_000), "second", 50, LARGE_BYTES).await);
    let volumes = admin.volumes_of(&files);
    admin.until("the plan says why nothing is coded", || {
        let plan = admin.run(&["tier", "plan"]).text();
        if plan.contains("3 hosts") { Ok(()) } else { Err(plan) }
    });
    assert!(admin.volumes().iter().all(|volume| location(volume) == "hot"), "{}", admin.state());

    let root = cluster.directory("");
    let wait_all_coded = || volumes.iter().for_each(|volume| wait_settled(&admin, &root, *volume, "coded"));
    cluster.add_volume_server_with(accept_shards);
    wait_all_coded();
    let added = cluster.add_volume_server_with(accept_shards);
    wait_servers(&admin, 4);
    admin.run(&["volume", "balance", "--wait"]);
    let has_shard = volumes.iter().any(|volume| admin.shard_fields(*volume, "host").contains(&added));
    assert!(has_shard, "{added} got no shard{}", admin.state());
    wait_all_coded();
    cluster.process("volume-server-1").kill();
    admin.assert_intact(&files, "after balancing").await;
}
