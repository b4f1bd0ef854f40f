//! Repair of under-replicated volumes.

use serde_json::Value;

use super::members::admin;
use crate::harness::{Cluster, Pattern, START_WITHIN, Shape, eventually, heavy, seed};

fn volumes(cluster: &Cluster) -> Vec<Value> {
    let shown = admin(cluster, &["--json", "volume", "list"]).ok().json();
    shown["volumes"].as_array().unwrap().clone()
}

fn members(volume: &Value) -> &[Value] {
    volume["members"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether a replica is live and complete.
fn is_whole(member: &Value) -> bool {
    member["alive"] == true && ["filling", "completing", "incomplete"].iter().all(|no| member[no] == false)
}

fn has_a_dead_member(volume: &Value) -> bool {
    members(volume).iter().any(|member| member["alive"] == false)
}

/// Returns the volumes with a member that the masters consider dead.
pub(super) fn lacking_a_server(cluster: &Cluster) -> Result<Vec<Value>, String> {
    let lacking: Vec<Value> = volumes(cluster).into_iter().filter(has_a_dead_member).collect();
    if lacking.is_empty() { Err("nobody is called dead yet".to_owned()) } else { Ok(lacking) }
}

/// Waits until the volumes with a dead member are sealed, and returns them.
pub(super) fn sealed_without_a_server(cluster: &Cluster) -> Vec<Value> {
    eventually("its volumes are sealed", START_WITHIN, || {
        let lacking = lacking_a_server(cluster)?;
        match lacking.iter().find(|volume| volume["state"] != "sealed") {
            Some(volume) => Err(volume.to_string()),
            None => Ok(lacking),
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

async fn all_come_back(cluster: &Cluster, files: &[(String, Pattern)], when: &str) {
    for (n, (path, pattern)) in files.iter().enumerate() {
        let back = cluster.api(n).get(path).await.ok();
        assert!(pattern.is(&back.body), "{when}: {path} has other bytes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_volumes_of_a_server_that_is_lost_for_good_are_repaired_to_their_last_byte() {
    let _turn = heavy().await;
    let seed = seed();
    let mut cluster = Cluster::start(Shape::USUAL).await;
    let mut files = Vec::new();
    for n in 0..120 {
        let len = if n % 40 == 0 { (9 << 20) + n } else { 1 + n * 997 };
        let (path, pattern) = (format!("repairs/{n}"), Pattern::new(seed + n, len));
        cluster.api(n as usize).put(&path, pattern.bytes()).await.ok();
        files.push((path, pattern));
    }
    cluster.process("volume-server-1").kill();
    cluster.wipe("volume-server-1");
    let lost: Vec<String> =
        sealed_without_a_server(&cluster).iter().map(|volume| volume["id"].to_string()).collect();
    println!("volumes {lost:?} have lost a copy");
    let shown = admin(&cluster, &["volume", "repair", &lost[0], "--dry-run"]).ok().text();
    assert!(shown.contains("would be copied to server"), "{shown}");
    let shown = admin(&cluster, &["--json", "volume", "list", "--lacking"]).ok().json();
    let named: Vec<String> =
        shown["volumes"].as_array().unwrap().iter().map(|volume| volume["id"].to_string()).collect();
    assert_eq!(named, lost);
    let gone = dead_server(&cluster);
    let refused = admin(&cluster, &["cluster", "forget-server", &gone, "--yes"]);
    assert!(refused.stderr.contains("has a part of"), "{}", refused.stderr);
    eventually("every volume has two whole copies", START_WITHIN * 2, || {
        let now = volumes(&cluster);
        let is_mended = |volume: &&Value| members(volume).len() == 2 && members(volume).iter().all(is_whole);
        let lacking: Vec<&Value> = now
            .iter()
            .filter(|volume| lost.contains(&volume["id"].to_string()))
            .filter(|volume| !is_mended(volume))
            .collect();
        if lacking.is_empty() {
            return Ok(());
        }
        // Repeating the command reports the repairs in progress.
        let said = admin(&cluster, &["volume", "repair", "--all", "--yes"]);
        Err(format!("{lacking:?}\n{}{}", said.text(), said.stderr))
    });
    all_come_back(&cluster, &files, "after the repairs").await;
    admin(&cluster, &["cluster", "forget-server", &gone, "--yes"]).ok();
    assert_eq!(cluster.status()["nodes"].as_array().unwrap().len(), 2);
    // This leaves one server, which must have received every needle that was on the other two.
    cluster.process("volume-server-2").kill();
    all_come_back(&cluster, &files, "with one server left").await;
}
