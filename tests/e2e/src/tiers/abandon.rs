//! A volume whose only replica is damaged keeps its readable files when it is abandoned, and can be moved again.

use std::fs;
use std::path::Path;

use hay_common::ids::VolumeId;

use super::admin::Admin;
use super::files::{File, SMALL_BYTES};
use super::store::TierDirs;
use crate::cluster::abandon::{abandon, wait_for_faults};
use crate::harness::{Cluster, Topology, cluster_permit, regular_files, seed};

const SERVER: &str = "volume-server-1";

/// Applies `damage` to each file under `dir` that holds the bytes of `file`, given their offset.
fn damage_stored(dir: &Path, file: &File, damage: fn(&mut Vec<u8>, usize)) {
    for path in regular_files(dir).into_iter().map(|found| dir.join(found.relative)) {
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(32).position(|window| *window == file.bytes[..32]) {
            damage(&mut bytes, at);
            fs::write(path, bytes).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiers_abandoned_volume_keeps_its_readable_files() {
    let _permit = cluster_permit().await;
    let dirs = TierDirs::new();
    let topology = Topology { filers: 1, gateways: 1, ..Topology::FILERS };
    let mut cluster = Cluster::start_with(topology, |process| match process.name.as_str() {
        SERVER => process.add_args(&[&dirs.configure(&format!("{}, shared: true", dirs.archive()), None)]),
        "master-1" => process.add_args(&["--promote-reads=0", "--promote-above=1000000000"]),
        _ => {}
    })
    .await;
    let (admin, masters) = (Admin(cluster.endpoint(0)), cluster.master_client());
    admin.wait_healthy(1);
    let all = File::many(&admin.api(), seed(), "files", 16, SMALL_BYTES).await;
    let (volume, mut files) = admin.fullest_volume(&all);
    let id = VolumeId(volume as u32);
    // The gateway's first lease may predate the hot volumes.
    admin.move_files(&files, "hot");

    let truncate: fn(&mut Vec<u8>, usize) = |bytes, at| bytes.truncate(at + 100);
    let flip: fn(&mut Vec<u8>, usize) = |bytes, at| bytes[at] ^= 1;
    for (dir, damage, next_tier) in
        [("ssd", truncate, "warm"), ("hdd", flip, "cold"), ("archive", flip, "hot")]
    {
        let lost = files.pop().unwrap();
        assert!(cluster.process(SERVER).stop().success());
        damage_stored(&dirs.path(dir), &lost, damage);
        cluster.start_one(SERVER);
        cluster.wait_process_ready(SERVER).await;
        wait_for_faults(&masters, |faults| faults.iter().all(|fault| !fault.offline)).await;
        admin.try_run(super::admin::TIMEOUT, &["volume", "verify", &id.to_string(), "--wait"]);
        wait_for_faults(&masters, |faults| matches!(faults, [only] if only.volume == id && !only.offline))
            .await;
        assert!(!abandon(&masters, id).await, "{dir}");
        wait_for_faults(&masters, <[_]>::is_empty).await;
        admin.api().delete(&lost.path).await.ok();
        admin.assert_intact(&files, dir).await;
        admin.until("the volume is repaired", || {
            let volume = admin.volume(volume);
            if volume["members"][0]["completing"] == false { Ok(()) } else { Err(volume.to_string()) }
        });
        admin.move_files(&files, next_tier);
    }
    admin.run(&["volume", "compact", &id.to_string(), "--wait"]);
    admin.assert_intact(&files, "after a compaction").await;
    assert!(!masters.cluster_status().await.unwrap().degraded);
}
