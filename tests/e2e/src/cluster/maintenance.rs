//! Volume maintenance commands reach every replica of the volume.

use serde_json::Value;

use super::members::admin;
use crate::harness::{Cluster, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually, seed};

fn servers(volume: &Value) -> &[Value] {
    volume["servers"].as_array().map_or(&[], Vec::as_slice)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_maintenance_commands_reach_every_replica() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology { masters: 1, gateways: 1, ..Topology::DEFAULT }).await;
    let seed = seed();
    let file = |n: u64| (format!("maintenance/{n}"), Pattern::new(seed + n, 1 + n * 997));
    for n in 0..40 {
        let (path, pattern) = file(n);
        cluster.api(0).put(&path, pattern.bytes()).await.ok();
    }
    let verify_report = admin(&cluster, &["--json", "volume", "verify", "--all", "--wait"]).ok().json();
    let volumes = verify_report["volumes"].as_array().unwrap();
    let is_done_and_clean = |server: &Value| server["state"] == "done" && server["damaged"] == 0;
    assert!(!volumes.is_empty());
    for volume in volumes {
        assert!(servers(volume).len() == 2 && servers(volume).iter().all(is_done_and_clean), "{volume}");
    }

    let created = admin(&cluster, &["--json", "volume", "create"]).ok().json();
    let ids: Vec<String> = volumes.iter().map(|volume| volume["volume"].to_string()).collect();
    assert!(
        created["volumes"].as_array().unwrap().iter().all(|volume| !ids.contains(&volume["id"].to_string()))
    );
    let seal: Vec<&str> =
        ["volume", "seal", "--yes"].into_iter().chain(ids.iter().map(String::as_str)).collect();
    admin(&cluster, &seal).ok();
    // The seal command waits only briefly for the result.
    let id = eventually("a non-empty volume is sealed", START_TIMEOUT, || {
        let listing = admin(&cluster, &["--json", "volume", "list"]).ok().json();
        let is_sealed_and_non_empty = |volume: &&Value| volume["state"] == "sealed" && volume["needles"] != 0;
        let sealed = listing["volumes"].as_array().unwrap().iter().find(is_sealed_and_non_empty);
        sealed.map(|volume| volume["id"].to_string()).ok_or_else(|| listing.to_string())
    });
    // The volume counts as sealed as soon as one of its servers has sealed it.
    let compacted = eventually("both servers compact it", START_TIMEOUT, || {
        let output = admin(&cluster, &["--json", "volume", "compact", &id, "--wait"]).json();
        let server_results = servers(&output["volumes"][0]);
        if server_results.len() == 2 && server_results.iter().all(is_done_and_clean) {
            Ok(output)
        } else {
            Err(output.to_string())
        }
    });
    let server_results = servers(&compacted["volumes"][0]);

    // An unreachable server does not hide the other server's result.
    let server_address = server_results[0]["address"].clone();
    let status = cluster.status();
    let node =
        status["nodes"].as_array().unwrap().iter().find(|node| node["address"] == server_address).unwrap();
    // Each server's rack is named after its process.
    cluster.process(node["rack"].as_str().unwrap()).kill();
    let verified = admin(&cluster, &["--json", "volume", "verify", &id, "--wait"]);
    assert_eq!(verified.code, Some(6), "{}", verified.text());
    let verified = verified.json();
    for server in servers(&verified["volumes"][0]) {
        assert_eq!(server["problem"].is_string(), server["address"] == server_address, "{server}");
    }
    for n in 0..40 {
        let (path, pattern) = file(n);
        assert!(pattern.matches(&cluster.api(0).get(&path).await.ok().body), "{path}");
    }
}
