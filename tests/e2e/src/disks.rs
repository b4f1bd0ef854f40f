//! Several disks in one process, their failures, and placement by host.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use crate::harness::{Cluster, Process, Topology, cluster_permit, free_address, seed};
use crate::tiers::admin::{Admin, list};
use crate::tiers::cluster::healthy_members;
use crate::tiers::files::{File, SMALL_BYTES};
use crate::tiers::store::{Store, TierDirs};

fn nodes(admin: &Admin) -> Vec<Value> {
    list(&admin.until_reply("the status", "cluster/status", |status| status["nodes"].is_array())["nodes"])
        .to_vec()
}

/// Waits until the healthy replicas of each volume of `files` are on two hosts, neither of which is `avoided`.
#[track_caller]
fn wait_on_two_hosts(admin: &Admin, files: &[File], avoided: &str) {
    for id in admin.volumes_of(files) {
        admin.until("the replicas are on two hosts", || {
            let (members, nodes) = (healthy_members(&admin.volume(id)), nodes(admin));
            let holders = nodes.iter().filter(|node| members.contains(&node["node"].to_string()));
            let hosts: BTreeSet<_> = holders.filter_map(|node| node["host"].as_str()).collect();
            let is_spread = members.len() == 2 && hosts.len() == 2 && !hosts.contains(avoided);
            if is_spread { Ok(()) } else { Err(format!("volume {id} is on {hosts:?}")) }
        });
    }
}

#[track_caller]
fn wait_warning(admin: &Admin, text: &str, is_shown: bool) {
    admin.until_reply(&format!("a warning with {text:?} is shown: {is_shown}"), "cluster/status", |status| {
        status["ready"] == true && status["warnings"].to_string().contains(text) == is_shown
    });
}

#[tokio::test]
async fn disks_one_machine_survives_a_dead_disk_and_takes_a_new_one() {
    let (dirs, seed) = (TierDirs::new(), seed());
    let [a, b, c] = ["a", "b", "c"].map(|name| format!("--hot-dir={}", dirs.path_text(name)));
    let mut store = Store::start(dirs, &[&a, &b, &c, "--replicas=2"], Vec::new());
    let admin = store.admin();
    let mut files = File::many(&admin.api(), seed, "before", 4, 1_000).await;
    assert_eq!(store.server.metrics().sum("hay_filer_stage_bytes_max"), 0.0, "one filer is not two disks");
    admin.until("each directory has its gauges", || {
        let gauges = store.server.metrics().by_label("hay_volumes", "dir");
        if gauges.len() == 3 { Ok(()) } else { Err(format!("{gauges:?}")) }
    });

    let members = healthy_members(&admin.volume(admin.fullest_volume(&files).0));
    let lost = nodes(&admin).into_iter().find(|node| members.contains(&node["node"].to_string())).unwrap();
    let disk = lost["host"].as_str().unwrap();
    fs::rename(disk, store.tier_dirs.path("dead")).unwrap();
    fs::create_dir(disk).unwrap();
    let out_of_service = format!("the disk {disk}");
    wait_warning(&admin, &out_of_service, true);
    admin.assert_intact(&files, "with a dead disk").await;
    files.extend(File::many(&admin.api(), seed + 1, "after", 4, SMALL_BYTES).await);
    wait_on_two_hosts(&admin, &files, disk);

    store.server.kill();
    store.server.restart();
    let admin = store.admin();
    wait_warning(&admin, &out_of_service, true);
    assert_eq!(fs::read_dir(disk).unwrap().count(), 0, "the mount point was written to");
    fs::create_dir(format!("{disk}/volume")).unwrap();
    admin.until_reply("a new server has replaced the old one", "cluster/status", |status| {
        let nodes = list(&status["nodes"]);
        nodes.len() == 3 && nodes.iter().all(|node| node["alive"] == true && node["node"] != lost["node"])
    });
    wait_warning(&admin, &out_of_service, false);
    admin.assert_intact(&files, "with a new disk").await;
}

#[tokio::test]
async fn disks_remounted_disk_returns_with_its_data_but_without_promoted_copies() {
    let (dirs, seed) = (TierDirs::new(), seed());
    let (disk, warm_disk) = (dirs.path_text("ssd"), dirs.path_text("hdd"));
    let store = Store::start(dirs, &["--hot-dir", &disk, "--warm-dir", &warm_disk], Vec::new());
    let admin = store.admin();
    let warm = [File::random(&admin.api(), seed, "warm", SMALL_BYTES).await];
    admin.move_files(&warm, "warm");
    admin.until("the file is promoted", || {
        admin.run(&["cat", "/warm"]);
        Some(admin.tier_of("warm")).filter(|tier| tier != "hot").map_or(Ok(()), Err)
    });
    let hot = [File::random(&admin.api(), seed + 1, "hot", SMALL_BYTES).await];

    fs::rename(&disk, store.tier_dirs.path("unmounted")).unwrap();
    wait_warning(&admin, &disk, true);
    admin.assert_tier(&warm, "warm");
    admin.assert_intact(&warm, "without the disk of its promoted copy").await;

    fs::rename(store.tier_dirs.path("unmounted"), &disk).unwrap();
    wait_warning(&admin, &disk, false);
    admin.assert_intact(&hot, "on the remounted disk").await;
    assert!(!store.tier_dirs.path("ssd/promoted").exists());
}

/// Adds a volume server to the rack of the first one, so that only hosts keep replicas apart.
fn add_server(cluster: &mut Cluster, variables: &[(&str, &str)]) -> String {
    let (first, masters) = (cluster.directory("volume-server-1"), cluster.masters().join(","));
    cluster.add_volume_server_with(|process| {
        let path = |name: &str| first.with_file_name(name).display().to_string();
        *process =
            Process::new(&process.name, Vec::new(), process.operations_address, process.log_file().into());
        process.add_args(&[
            "volume-server",
            "--rack=volume-server-1",
            "--listen",
            &free_address().to_string(),
        ]);
        process.add_args(&[
            "--masters",
            &masters,
            "--cluster-key",
            &path("cluster.key"),
            "--dir",
            &path(&process.name),
        ]);
        process.variables = variables.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    })
}

#[tokio::test]
async fn disks_replicas_share_a_host_only_while_there_is_no_other() {
    let _permit = cluster_permit().await;
    let topology =
        Topology { masters: 1, volume_servers: 1, replicas: 1, filers: 1, gateways: 1, ..Topology::FILERS };
    let mut cluster = Cluster::start(topology).await;
    let admin = Admin(cluster.endpoint(0));
    add_server(&mut cluster, &[]);
    admin.until_reply("both servers run", "cluster/status", |status| status["nodes"][1]["alive"] == true);
    admin.run(&["volume", "set-replicas", "2", "--all", "--wait"]);
    let mut files = File::many(&admin.api(), seed(), "shared", 4, SMALL_BYTES).await;

    // The new host's disk is full, so the replicas cannot move yet.
    let other =
        add_server(&mut cluster, &[("HAY_HOST", "another-machine"), ("HAY_FREE_SPACE_RESERVE", "1000TB")]);
    wait_warning(&admin, "share a host", true);
    cluster.process(&other).kill();
    cluster.process(&other).variables.pop();
    cluster.start_one(&other);
    wait_warning(&admin, "share a host", false);
    files.extend(File::many(&admin.api(), seed() + 1, "spread", 4, SMALL_BYTES).await);
    wait_on_two_hosts(&admin, &files, "");

    for name in ["volume-server-1", "volume-server-2"] {
        cluster.process(name).kill();
    }
    admin.assert_intact(&files, "without the first host").await;
}
