//! A cluster loses its quorums, and then everything but its volume servers.

use super::{adopt, assert_recovered, fill, master_key_flag, run_when_accepted};
use crate::erasure::setup::{accept_shards, destroy, wait_servers};
use crate::harness::{Cluster, Endpoint, Topology, cluster_permit, hay};
use crate::tiers::admin::Admin;
use crate::tiers::store::TierDirs;

const HOSTS: usize = 3;

async fn start(members: usize, dirs: &TierDirs) -> (Cluster, Admin) {
    let topology = Topology {
        masters: members,
        filers: members,
        volume_servers: HOSTS,
        gateways: 1,
        replicas: 2,
        ..Topology::DEFAULT
    };
    let mut cluster = Cluster::start_with(topology, |process| match process.name.split('-').next() {
        Some("master") => {
            process.add_args(&["--erasure=2+1", "--pressure-percent=100", "--promote-above=1000000000"])
        }
        Some("filer") => process.add_args(&["--stage-max=0"]),
        Some("gateway") => process.add_args(&[&master_key_flag(dirs)]),
        _ => accept_shards(process),
    })
    .await;
    let admin = Admin(cluster.endpoint(0));
    wait_servers(&admin, HOSTS);
    (cluster, admin)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_from_one_master_and_one_filer() {
    let _permit = cluster_permit().await;
    let dirs = TierDirs::new();
    let (mut cluster, admin) = start(3, &dirs).await;
    let files = fill(&admin).await;
    // Without a third member, every commit reaches the survivor.
    ["master-3", "filer-3"].into_iter().for_each(|name| destroy(&mut cluster, name));
    run_when_accepted(&admin, &["trash", "period", "2d"]);
    ["master-2", "filer-2"].into_iter().for_each(|name| destroy(&mut cluster, name));
    for name in ["master-1", "filer-1"] {
        cluster.process(name).kill();
        let dir = format!("--dir={}", cluster.directory(name).display());
        hay(&["cluster", "force-recover", &dir, "--ignore-reachable-members", "--yes"], &[]).ok();
        cluster.start_one(name);
    }
    wait_servers(&admin, HOSTS);
    adopt(&admin, 2 * HOSTS);
    assert_recovered(&admin, &files).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_from_volume_servers_alone() {
    let _permit = cluster_permit().await;
    let dirs = TierDirs::new();
    let (mut cluster, admin) = start(1, &dirs).await;
    let files = fill(&admin).await;
    admin.run(&["filer", "backup", "--into-volumes"]);
    cluster.kill_all();
    ["master-1", "filer-1"].into_iter().for_each(|name| destroy(&mut cluster, name));

    cluster.process("filer-1").add_args(&["--begin-empty"]);
    cluster.start_all();
    let token = admin.until("the temporary filer has a token", || cluster.token_of("filer-1"));
    let temporary = Admin(Endpoint { token, ..cluster.endpoint(0) });
    wait_servers(&temporary, HOSTS);
    adopt(&temporary, 2 * HOSTS);
    temporary.run(&["wait", "--healthy"]);
    ["filer-1", "gateway-1"].into_iter().for_each(|name| cluster.process(name).kill());
    cluster.wipe("filer-1");

    let found = dirs.path_text("found");
    let key = cluster.process("filer-1").value_of("--cluster-key").clone();
    let find =
        ["filer", "find-backup", "--masters", &cluster.masters()[0], "--cluster-key", &key, "--to", &found];
    hay(&[&find[..], &[&master_key_flag(&dirs)]].concat(), &[]).ok();
    hay(
        &["filer", "restore", "--from", &found, "--dir", cluster.directory("filer-1").to_str().unwrap()],
        &[],
    )
    .ok();
    cluster.start_all();
    assert_recovered(&admin, &files).await;
}
