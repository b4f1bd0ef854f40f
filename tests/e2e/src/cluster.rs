//! Tests of a cluster of real processes. Files are written through one gateway and read through another, and
//! each kind of process is killed, paused or partitioned under write load.

pub(crate) mod abandon;
mod corruption;
mod database;
mod disaster_recovery;
#[cfg(feature = "interop")]
mod distributed;
mod downloads;
mod empty_start;
mod faults;
mod filer_restore;
mod filers;
mod files;
mod footprint;
mod full_disk;
mod garbage;
pub(crate) mod healing;
mod health;
mod maintenance;
mod master_failover;
mod master_quorum;
mod members;
mod missing_host;
mod orphans;
mod partial_failures;
mod reads;
pub(crate) mod repairs;
pub(crate) mod reshape;
mod restarts;
mod scrub;
mod tls;
mod two_views;
mod unreadable;
mod webhooks;

use crate::harness::{Cluster, Pattern, Topology, load_permit, seed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_files_round_trip_across_gateways() {
    let _permit = load_permit().await;
    let cluster = Cluster::start(Topology::DEFAULT).await;
    let seed = seed();
    let sizes = [0, 1, 4_096, 65_536, 65_537, 1 << 20, 8 << 20, (8 << 20) + 1, 40 << 20];
    for (n, len) in sizes.into_iter().enumerate() {
        let pattern = Pattern::new(seed + n as u64, len);
        cluster.api(n).put(&format!("sizes/{len}"), pattern.bytes()).await.ok();
        let downloaded = cluster.api(n + 1).get(&format!("sizes/{len}")).await.ok();
        assert!(pattern.matches(&downloaded.body), "{len} bytes");
    }
    let status = cluster.status();
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3), "{status}");
    let names: Vec<_> = cluster.api(0).list_all("sizes", true, 100).await;
    assert_eq!(names.len(), sizes.len());
}
