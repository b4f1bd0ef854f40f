//! The masters list the volumes whose replicas are all lost, and give them up on request.

use std::fs;

use hay_cluster_client::master::{MasterClient, VolumeFault};
use hay_common::ids::VolumeId;

use super::empty_start::store_file_in_volume;
use super::members::admin;
use crate::harness::{Cluster, START_TIMEOUT, Topology, cluster_permit, eventually, eventually_async};

pub async fn wait_for_faults(
    masters: &MasterClient,
    predicate: impl Fn(&[VolumeFault]) -> bool,
) -> Vec<VolumeFault> {
    eventually_async("the masters list the expected faults", START_TIMEOUT, || async {
        let faults = masters.volume_faults().await.map_err(|failure| failure.message)?;
        if predicate(&faults) { Ok(faults) } else { Err(format!("{faults:?}")) }
    })
    .await
}

/// Abandons a volume as soon as the masters allow it. Returns whether it left the map.
pub async fn abandon(masters: &MasterClient, id: VolumeId) -> bool {
    eventually_async("the volume is abandoned", START_TIMEOUT, || async {
        masters
            .abandon_volume(id, false)
            .await
            .map(|result| result.dropped)
            .map_err(|failure| failure.message)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_abandons_lost_volumes_and_adopts_a_returning_disk() {
    let _permit = cluster_permit().await;
    let topology = Topology { masters: 1, volume_servers: 2, gateways: 1, ..Topology::DEFAULT };
    let mut cluster = Cluster::start_with(topology, |process| {
        if process.name.starts_with("filer") {
            process.add_args(&["--gc-grace=1s"]);
        }
    })
    .await;
    store_file_in_volume(&cluster).await;
    let masters = cluster.master_client();
    let volumes = masters.volumes(VolumeId(0), 0).await.unwrap().volumes;
    let id = volumes.iter().find(|volume| volume.needles > 0).unwrap().id;
    assert!(!masters.abandon_volume(id, false).await.unwrap().dropped, "an intact volume stays");

    let (disk, removed_disk) = (cluster.directory("volume-server-1"), cluster.directory("removed"));
    cluster.process("volume-server-1").kill();
    cluster.process("volume-server-2").kill();
    fs::rename(&disk, &removed_disk).unwrap();
    cluster.wipe("volume-server-2");
    cluster.start_all();
    let faults = wait_for_faults(&masters, |faults| faults.iter().any(|f| f.volume == id && f.offline)).await;
    cluster.wait_health("critical", "");
    cluster.api(0).delete("file").await.ok();
    cluster.wait_health("degraded", "under-replicated");
    eventually("the status names the remedy", START_TIMEOUT, || {
        let problem = cluster.status()["maintenance"]["repair"]["problem"].to_string();
        if problem.contains("hay volume abandon") { Ok(()) } else { Err(problem) }
    });
    for fault in faults {
        abandon(&masters, fault.volume).await;
    }
    assert!(masters.volume(id).await.is_err() && !abandon(&masters, id).await);
    cluster.wait_health("healthy", "");
    eventually("the deletion has finished, and the old servers are forgotten", START_TIMEOUT, || {
        let status = cluster.status();
        let is_done = status["filer"]["copies"] == 0 && status["nodes"].as_array().unwrap().len() == 2;
        if is_done { Ok(()) } else { Err(status.to_string()) }
    });

    fs::rename(&removed_disk, cluster.directory("volume-server-3")).unwrap();
    cluster.add_volume_server();
    eventually("the returned file is reported", START_TIMEOUT, || {
        let warnings = cluster.status()["warnings"].to_string();
        if warnings.contains(&format!("1 abandoned volume: {id}.")) { Ok(()) } else { Err(warnings) }
    });
    admin(&cluster, &["cluster", "adopt-volumes", "--yes"]).ok();
    assert_eq!(masters.volume(id).await.unwrap().needles, 1);
}
