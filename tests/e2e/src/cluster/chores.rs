//! Volume maintenance commands reach every replica of the volume.

use serde_json::Value;

use super::members::admin;
use crate::harness::{Cluster, Pattern, START_WITHIN, Shape, cluster_turn, eventually, seed};

fn servers(volume: &Value) -> &[Value] {
    volume["servers"].as_array().map_or(&[], Vec::as_slice)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_volumes_are_sealed_verified_and_compacted_on_every_server_that_has_them() {
    let _turn = cluster_turn().await;
    let mut cluster = Cluster::start(Shape { masters: 1, gateways: 1, ..Shape::USUAL }).await;
    let seed = seed();
    let file = |n: u64| (format!("chores/{n}"), Pattern::new(seed + n, 1 + n * 997));
    for n in 0..40 {
        let (path, pattern) = file(n);
        cluster.api(0).put(&path, pattern.bytes()).await.ok();
    }
    let all = admin(&cluster, &["--json", "volume", "verify", "--all", "--wait"]).ok().json();
    let volumes = all["volumes"].as_array().unwrap();
    let is_whole = |server: &Value| server["state"] == "done" && server["damaged"] == 0;
    assert!(!volumes.is_empty());
    for volume in volumes {
        assert!(servers(volume).len() == 2 && servers(volume).iter().all(is_whole), "{volume}");
    }

    let made = admin(&cluster, &["--json", "volume", "create"]).ok().json();
    let ids: Vec<String> = volumes.iter().map(|volume| volume["volume"].to_string()).collect();
    assert!(
        made["volumes"].as_array().unwrap().iter().all(|volume| !ids.contains(&volume["id"].to_string()))
    );
    let seal: Vec<&str> =
        ["volume", "seal", "--yes"].into_iter().chain(ids.iter().map(String::as_str)).collect();
    admin(&cluster, &seal).ok();
    // The seal command waits only briefly for the result.
    let id = eventually("one that holds something is sealed", START_WITHIN, || {
        let listed = admin(&cluster, &["--json", "volume", "list"]).ok().json();
        let is_used = |volume: &&Value| volume["state"] == "sealed" && volume["needles"] != 0;
        let sealed = listed["volumes"].as_array().unwrap().iter().find(is_used);
        sealed.map(|volume| volume["id"].to_string()).ok_or_else(|| listed.to_string())
    });
    // The volume counts as sealed as soon as one of its servers has sealed it.
    let compacted = eventually("both servers compact it", START_WITHIN, || {
        let said = admin(&cluster, &["--json", "volume", "compact", &id, "--wait"]).json();
        let done = servers(&said["volumes"][0]);
        if done.len() == 2 && done.iter().all(is_whole) { Ok(said) } else { Err(said.to_string()) }
    });
    let done = servers(&compacted["volumes"][0]);

    // An unreachable server does not hide the other server's result.
    let holder = done[0]["address"].clone();
    let status = cluster.status();
    let node = status["nodes"].as_array().unwrap().iter().find(|node| node["address"] == holder).unwrap();
    // Each server's rack is named after its process.
    cluster.process(node["rack"].as_str().unwrap()).kill();
    let asked = admin(&cluster, &["--json", "volume", "verify", &id, "--wait"]);
    assert_eq!(asked.code, Some(6), "{}", asked.text());
    let asked = asked.json();
    for server in servers(&asked["volumes"][0]) {
        assert_eq!(server["problem"].is_string(), server["address"] == holder, "{server}");
    }
    for n in 0..40 {
        let (path, pattern) = file(n);
        assert!(pattern.is(&cluster.api(0).get(&path).await.ok().body), "{path}");
    }
}
