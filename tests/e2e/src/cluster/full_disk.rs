//! One full disk among several causes no client errors, unless too few servers are left.

use super::faults::assert_progress;
use crate::full_disk::small_disk::SmallDisk;
use crate::harness::{Cluster, Pattern, START_TIMEOUT, Topology, eventually_async, load_permit, seed};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tolerates_full_volume_server() {
    let _permit = load_permit().await;
    // With one replica, only the client can route around the full server.
    for replicas in [1, 2] {
        let Some(disk) = SmallDisk::mount_or_skip(4 << 30, 64 << 20) else { return };
        let topology = Topology { replicas, ..Topology::DEFAULT };
        let mut cluster = Cluster::start_on(topology, Some((disk.path(), disk.reserve()))).await;
        cluster.wait_healthy().await;
        let seed = seed();
        let load = Load::start_on(&cluster.apis(), Errors::Never, History::new(seed), seed);
        assert_progress(&load, 100, "the load starts").await;
        disk.consume_reserve(50);
        assert_progress(&load, 400, "writes continue with one full disk").await;
        disk.free_space();
        assert_progress(&load, 100, "writes continue after space is freed").await;
        let stats = load.stop().await.verify(&cluster.api(0), "after a full disk").await;
        println!("{replicas} replicas: {stats}");
    }
}

/// The full server is the primary of some volumes and the second replica of others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_507_names_the_full_replica() {
    let _permit = load_permit().await;
    let Some(disk) = SmallDisk::mount_or_skip(4 << 30, 64 << 20) else { return };
    let topology = Topology { masters: 1, volume_servers: 2, gateways: 1, ..Topology::DEFAULT };
    let cluster = Cluster::start_on(topology, Some((disk.path(), disk.reserve()))).await;
    let status = cluster.status();
    let full = status["nodes"].as_array().unwrap().iter().find(|node| node["rack"] == "volume-server-1");
    let expected =
        format!("the disk of volume server {} is full", full.unwrap()["address"].as_str().unwrap());
    let (api, next) = (cluster.api(0), std::cell::Cell::new(seed()));
    let put = async || api.put("file", Pattern::new(next.replace(next.get() + 1), 20_000).bytes()).await;
    put().await.ok();
    disk.consume_reserve(50);
    eventually_async("the full server is named", START_TIMEOUT, || async {
        let response = put().await;
        if response.status == 507 && response.text().contains(&expected) {
            Ok(())
        } else {
            Err(response.text())
        }
    })
    .await;
    disk.free_space();
    eventually_async("writes resume", START_TIMEOUT, || async {
        let response = put().await;
        if response.is_success() { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_status_is_critical_while_writes_are_refused() {
    let _permit = load_permit().await;
    let Some(disk) = SmallDisk::mount_or_skip(4 << 30, 64 << 20) else { return };
    let topology = Topology { filers: 1, gateways: 1, ..Topology::FILERS };
    let mut cluster = Cluster::start_on(topology, Some((disk.path(), disk.reserve()))).await;
    disk.consume_reserve(50);
    cluster.wait_health("critical", "writes are refused: the disk of volume server");
    cluster.api(0).put("file", Pattern::new(seed(), 100_000).bytes()).await.refused(507, "storage_full");
    cluster.wait_ready().await;
    disk.free_space();
    cluster.wait_health("healthy", "");

    cluster.process("filer-1").kill();
    cluster.process("filer-1").variables = vec![("HAY_FREE_SPACE_RESERVE".to_owned(), "1000TiB".to_owned())];
    cluster.start_all();
    cluster.wait_ready().await;
    cluster.api(0).put("file", "x").await.refused(507, "storage_full");
    cluster.wait_health("critical", "writes are refused: the disk of the filer is full");
    cluster.process("filer-1").kill();
    cluster.process("filer-1").variables.clear();
    cluster.start_all();
    cluster.wait_ready().await;
    cluster.wait_health("healthy", "");
}
