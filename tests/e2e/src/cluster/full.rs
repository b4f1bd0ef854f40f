//! One full disk among several causes no client errors, unless too few servers are left.

use super::deaths::goes_on;
use crate::full_disk::small_disk::SmallDisk;
use crate::harness::{Cluster, Pattern, START_WITHIN, Shape, eventually_async, heavy, seed};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_full_volume_server_is_noticed_by_no_client() {
    let _turn = heavy().await;
    // With one replica, only the client can route around the full server.
    for replicas in [1, 2] {
        let disk = SmallDisk::new(4 << 30, 64 << 20);
        let shape = Shape { replicas, ..Shape::USUAL };
        let mut cluster = Cluster::start_on(shape, Some((disk.path(), disk.reserve()))).await;
        cluster.wait_whole().await;
        let seed = seed();
        let load = Load::start_on(&cluster.apis(), Errors::Never, History::new(seed), seed);
        goes_on(&load, 100, "the load begins").await;
        disk.press(50);
        goes_on(&load, 400, "writing goes on beside a full disk").await;
        disk.make_room();
        goes_on(&load, 100, "writing goes on when there is room again").await;
        let seen = load.stop().await.verify(&cluster.api(0), "after a full disk").await;
        println!("{replicas} copies: {seen}");
    }
}

/// The full server is the primary of some volumes and the second replica of others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_507_names_the_replica_that_is_full() {
    let _turn = heavy().await;
    let disk = SmallDisk::new(4 << 30, 64 << 20);
    let shape = Shape { masters: 1, volume_servers: 2, gateways: 1, ..Shape::USUAL };
    let cluster = Cluster::start_on(shape, Some((disk.path(), disk.reserve()))).await;
    let status = cluster.status();
    let full = status["nodes"].as_array().unwrap().iter().find(|node| node["rack"] == "volume-server-1");
    let named = format!("the disk of volume server {} is full", full.unwrap()["address"].as_str().unwrap());
    let (api, next) = (cluster.api(0), std::cell::Cell::new(seed()));
    let put = async || api.put("file", Pattern::new(next.replace(next.get() + 1), 20_000).bytes()).await;
    put().await.ok();
    disk.press(50);
    eventually_async("the full server is named", START_WITHIN, || async {
        let answer = put().await;
        if answer.status == 507 && answer.text().contains(&named) { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    disk.make_room();
    eventually_async("writes resume", START_WITHIN, || async {
        let answer = put().await;
        if answer.is_success() { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}
