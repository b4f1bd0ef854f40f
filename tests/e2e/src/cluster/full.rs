//! One full disk among several causes no client errors.

use super::deaths::goes_on;
use crate::full_disk::small_disk::SmallDisk;
use crate::harness::{Cluster, Shape, heavy, seed};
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
