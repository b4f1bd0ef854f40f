//! Tiers in a cluster with two replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::admin::{Admin, TIMEOUT, list};
use super::files::{File, SMALL_BYTES};
use super::store::TierDirs;
use crate::harness::{Cluster, Topology, cluster_permit, seed};

const SERVERS: [&str; 2] = ["volume-server-1", "volume-server-2"];

/// Starts a cluster whose two volume servers keep their hot and warm tiers in `server_dirs`, and share the
/// `cold` one. `flags` holds additional arguments by role.
pub async fn start(
    server_dirs: &[TierDirs; 2],
    cold: &str,
    variables: &[(String, String)],
    flags: &[(&str, &str)],
) -> (Cluster, Admin) {
    let topology =
        Topology { masters: 3, volume_servers: 2, replicas: 2, filers: 1, gateways: 1, ..Topology::FILERS };
    let mut cluster = Cluster::start_with(topology, |process| {
        if let Some(n) = SERVERS.iter().position(|name| *name == process.name) {
            process.add_args(&[&server_dirs[n].configure(cold, None)]);
            process.variables = variables.to_vec();
        }
        for (role, flag) in flags {
            if process.name.starts_with(role) {
                process.add_args(&[flag]);
            }
        }
    })
    .await;
    let admin = Admin(cluster.endpoint(0));
    admin.wait_healthy(2);
    (cluster, admin)
}

/// The servers with a live and complete replica.
pub fn healthy_members(volume: &Value) -> BTreeSet<String> {
    // A replica is `filling` while it is being copied, and `completing` while it fetches missing needles.
    let is_healthy = |member: &&Value| {
        member["alive"] == true
            && ["filling", "completing", "incomplete"].iter().all(|flag| member[flag] == false)
    };
    list(&volume["members"]).iter().filter(is_healthy).map(|member| member["node"].to_string()).collect()
}

async fn assert_first_move_needs_only_a_quorum(cluster: &mut Cluster, admin: &Admin, volume: u64) {
    let id = volume.to_string();
    cluster.process("master-3").kill();
    admin.until("the move is allowed", || {
        let result = admin.try_run(TIMEOUT, &["volume", "move", &id, "--to", "cold", "--dry-run"]);
        if result.code == Some(0) { Ok(()) } else { Err(result.stderr) }
    });
    cluster.start_one("master-3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiers_cluster_replicas_share_one_cold_copy() {
    let _permit = cluster_permit().await;
    let (server_dirs, shared) = ([TierDirs::new(), TierDirs::new()], TierDirs::new());
    let cold = format!("{}, shared: true", shared.archive());
    let flags = [("master", "--promote-reads=0"), ("master", "--promote-above=1000000000")];
    let (mut cluster, admin) = start(&server_dirs, &cold, &[], &flags).await;
    let all = File::many(&admin.api(), seed(), "files", 16, SMALL_BYTES).await;
    let (volume, files) = admin.fullest_volume(&all);
    let wait_bucket_matches = || {
        admin.until("the bucket holds one copy of the cold volumes", || {
            admin.compare_bucket(shared.archive_bytes(), SMALL_BYTES)
        });
    };
    assert_first_move_needs_only_a_quorum(&mut cluster, &admin, volume).await;
    admin.move_files(&files, "cold");
    wait_bucket_matches();
    let members = healthy_members(&admin.volume(volume));
    assert_eq!(members.len(), 2, "{}", admin.state());

    cluster.process(SERVERS[0]).kill();
    admin.assert_intact(&files, "without the first server").await;
    cluster.start_one(SERVERS[0]);
    cluster.wait_process_ready(SERVERS[0]).await;
    cluster.process(SERVERS[1]).kill();
    admin.assert_intact(&files, "without the second server").await;

    // The cold tier's local directory is only an index of the objects in the bucket.
    let index = cluster.directory(SERVERS[1]).join("cold");
    std::fs::remove_dir_all(&index).unwrap();
    std::fs::create_dir(&index).unwrap();
    cluster.start_one(SERVERS[1]);
    cluster.wait_process_ready(SERVERS[1]).await;
    admin.until("the lost index is repaired", || {
        let current_members = healthy_members(&admin.volume(volume));
        if current_members.len() == 2 && current_members != members {
            return Ok(());
        }
        // The command finds nothing to repair until the masters have declared the old member dead.
        let result = admin.try_run(TIMEOUT, &["volume", "repair", "--all", "--yes"]);
        std::thread::sleep(Duration::from_millis(500));
        Err(result.text() + &result.stderr)
    });
    wait_bucket_matches();
    cluster.process(SERVERS[0]).kill();
    admin.assert_intact(&files, "with only the repaired index").await;
    cluster.start_one(SERVERS[0]);
    cluster.wait_process_ready(SERVERS[0]).await;

    admin.move_files(&files, "hot");
    assert_eq!(healthy_members(&admin.volume(volume)).len(), 2, "{}", admin.state());
    admin.assert_intact(&all, "after moving back to the hot tier").await;
    wait_bucket_matches();
}
