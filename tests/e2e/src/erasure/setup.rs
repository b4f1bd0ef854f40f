//! Starts servers and clusters that can code volumes.

use crate::harness::{Cluster, Process, Topology};
use crate::tiers::admin::{Admin, list};
use crate::tiers::store::{MANUAL_TIERING, Store, TierDirs};

/// Starts a `hay server` with a bucket and the warm directories `disk-1` to `disk-N`. It codes only on request.
pub fn start_server(dirs: TierDirs, disks: usize, scheme: &str, args: &[&str]) -> Store {
    let warm: Vec<String> = (1..=disks).map(|n| dirs.path_text(&format!("disk-{n}"))).collect();
    let text = format!(
        "storage: {{tiers: {{warm: {{dirs: {warm:?}}}, cold: {{{}}}}}}}\n\
         tiering: {{erasure: {scheme}, pressure_percent: 100, {MANUAL_TIERING}}}\n",
        dirs.archive()
    );
    std::fs::write(dirs.path("tiers.yaml"), text).unwrap();
    let config = format!("--config={}", dirs.path_text("tiers.yaml"));
    let store =
        Store::start(dirs, &[&[&config, "--gc-grace=0s", "--stage-max=0"], args].concat(), Vec::new());
    store.admin().wait_scheme_fits();
    store
}

/// Starts a cluster whose volume servers each have their own host. Nothing is promoted, so all reads reach the shards.
pub async fn start_cluster(servers: usize, replicas: usize, master_args: &[&str]) -> (Cluster, Admin) {
    let topology =
        Topology { masters: 1, volume_servers: servers, gateways: 1, replicas, ..Topology::DEFAULT };
    let mut cluster = Cluster::start_with(topology, |process| match process.name.as_str() {
        "master-1" => {
            process.add_args(&["--check-every=1s", "--promote-reads=0", "--promote-above=1000000000"]);
            process.add_args(&["--pressure-percent=100"]);
            process.add_args(master_args);
        }
        "filer-1" => process.add_args(&["--gc-grace=0s", "--stage-max=0"]),
        "gateway-1" => {}
        _ => accept_shards(process),
    })
    .await;
    let admin = Admin(cluster.endpoint(0));
    wait_servers(&admin, servers);
    (cluster, admin)
}

pub fn accept_shards(process: &mut Process) {
    process.add_args(&["--erasure=auto", &format!("--host={}", process.name)]);
}

/// Waits until exactly this many processes are alive, each with its hot directory and its index server.
#[track_caller]
pub fn wait_servers(admin: &Admin, servers: usize) {
    admin.until_reply(&format!("{servers} volume servers are alive"), "cluster/status", |status| {
        let nodes = &status["nodes"];
        nodes.is_array() && list(nodes).iter().filter(|node| node["alive"] == true).count() == 2 * servers
    });
}

/// Kills a process and deletes its directory.
pub fn destroy(cluster: &mut Cluster, name: &str) {
    cluster.process(name).kill();
    cluster.wipe(name);
}
