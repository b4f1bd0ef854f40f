//! An operator's repair of under-replicated volumes.

use serde_json::Value;

use super::healing::without_healing;
use super::members::admin;
use crate::harness::{Cluster, Pattern, START_TIMEOUT, Topology, eventually, load_permit, seed};

fn volumes(cluster: &Cluster) -> Vec<Value> {
    let report = admin(cluster, &["--json", "volume", "list"]).ok().json();
    report["volumes"].as_array().unwrap().clone()
}

fn members(volume: &Value) -> &[Value] {
    volume["members"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether a replica is live and complete.
fn is_intact(member: &Value) -> bool {
    // A replica is `filling` while it is being copied, and `completing` while it fetches missing needles.
    member["alive"] == true
        && ["filling", "completing", "incomplete"].iter().all(|flag| member[flag] == false)
}

fn has_dead_member(volume: &Value) -> bool {
    members(volume).iter().any(|member| member["alive"] == false)
}

/// Returns the volumes with a member that the masters consider dead.
pub(super) fn volumes_with_dead_member(cluster: &Cluster) -> Result<Vec<Value>, String> {
    let degraded: Vec<Value> = volumes(cluster).into_iter().filter(has_dead_member).collect();
    if degraded.is_empty() { Err("no server is declared dead yet".to_owned()) } else { Ok(degraded) }
}

/// Waits until the volumes with a dead member are sealed, and returns them.
pub(crate) fn wait_dead_server_volumes_sealed(cluster: &Cluster) -> Vec<Value> {
    eventually("the dead server's volumes are sealed", START_TIMEOUT, || {
        let degraded = volumes_with_dead_member(cluster)?;
        match degraded.iter().find(|volume| volume["state"] != "sealed") {
            Some(volume) => Err(volume.to_string()),
            None => Ok(degraded),
        }
    })
}

/// Returns the id of the only dead volume server.
fn dead_server(cluster: &Cluster) -> String {
    let status = cluster.status();
    let dead: Vec<&Value> =
        status["nodes"].as_array().unwrap().iter().filter(|node| node["alive"] == false).collect();
    assert_eq!(dead.len(), 1, "{status}");
    dead[0]["node"].as_str().unwrap().to_owned()
}

async fn assert_files_intact(cluster: &Cluster, files: &[(String, Pattern)], context: &str) {
    for (n, (path, pattern)) in files.iter().enumerate() {
        let downloaded = cluster.api(n).get(path).await.ok();
        assert!(pattern.matches(&downloaded.body), "{context}: {path} has wrong contents");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_repair_restores_replicas_of_lost_server() {
    let _permit = load_permit().await;
    let seed = seed();
    let mut cluster = Cluster::start_with(Topology::DEFAULT, without_healing).await;
    let mut files = Vec::new();
    for n in 0..120 {
        let len = if n % 40 == 0 { (9 << 20) + n } else { 1 + n * 997 };
        let (path, pattern) = (format!("repairs/{n}"), Pattern::new(seed + n, len));
        cluster.api(n as usize).put(&path, pattern.bytes()).await.ok();
        files.push((path, pattern));
    }
    cluster.process("volume-server-1").kill();
    cluster.wipe("volume-server-1");
    let degraded_ids: Vec<String> =
        wait_dead_server_volumes_sealed(&cluster).iter().map(|volume| volume["id"].to_string()).collect();
    println!("volumes {degraded_ids:?} have lost a replica");
    let report = admin(&cluster, &["volume", "repair", &degraded_ids[0], "--dry-run"]).ok().text();
    assert!(report.contains("would copy to server"), "{report}");
    let report = admin(&cluster, &["--json", "volume", "list", "--unhealthy"]).ok().json();
    let listed_ids: Vec<String> =
        report["volumes"].as_array().unwrap().iter().map(|volume| volume["id"].to_string()).collect();
    assert_eq!(listed_ids, degraded_ids);
    let dead_id = dead_server(&cluster);
    let refused = admin(&cluster, &["cluster", "forget-server", &dead_id, "--yes"]);
    assert!(refused.stderr.contains("still holds replicas of"), "{}", refused.stderr);
    eventually("every volume has two complete replicas", START_TIMEOUT * 2, || {
        let current_volumes = volumes(&cluster);
        let is_repaired =
            |volume: &&Value| members(volume).len() == 2 && members(volume).iter().all(is_intact);
        let degraded: Vec<&Value> = current_volumes
            .iter()
            .filter(|volume| degraded_ids.contains(&volume["id"].to_string()))
            .filter(|volume| !is_repaired(volume))
            .collect();
        if degraded.is_empty() {
            return Ok(());
        }
        // Repeating the command reports the repairs in progress.
        let output = admin(&cluster, &["volume", "repair", "--all", "--yes"]);
        Err(format!("{degraded:?}\n{}{}", output.text(), output.stderr))
    });
    assert_files_intact(&cluster, &files, "after the repairs").await;
    admin(&cluster, &["cluster", "forget-server", &dead_id, "--yes"]).ok();
    assert_eq!(cluster.status()["nodes"].as_array().unwrap().len(), 2);
    // This leaves one server, which must have received every needle that was on the other two.
    cluster.process("volume-server-2").kill();
    assert_files_intact(&cluster, &files, "with one server left").await;
}
