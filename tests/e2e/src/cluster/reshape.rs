//! A cluster grows from one replica to two, gains a server and gives up another. It serves a verifying load
//! throughout, and each step loses the master leader and a volume server in the middle of a copy.

pub mod load;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

use reqwest::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::members::{admin, leader};
use crate::harness::{
    ChildGuard, Cluster, CommandOutput, Condition, Link, Pattern, START_TIMEOUT, Stopwatch, Topology,
    budgeted_rounds, cluster_permit, eventually, eventually_async, hay_binary, load_permit, regular_files,
    seed, test_size,
};
use load::{Files, Load};

/// The link between volume servers. It makes copies last long enough for a fault to hit one.
const SLOW_COPIES: Link = Link { requests: Condition::Open, replies: Condition::Slow(8 << 20) };

/// A `hay` command that waits in the background. It uses the second gateway, and the load uses the first.
struct Waiting {
    child: ChildGuard,
    stderr: BufReader<std::process::ChildStderr>,
    output: CommandOutput,
}

impl Waiting {
    /// Starts the command, and returns once it has printed a line that contains `started`.
    fn start(cluster: &Cluster, args: &[&str], started: &str) -> Self {
        let mut child = Command::new(hay_binary())
            .args(args)
            .envs(cluster.environment())
            .env("HAY_SERVER", cluster.url(1))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stderr = BufReader::new(child.stderr.take().unwrap());
        let command = format!("hay {}", args.join(" "));
        let mut output = CommandOutput { command, code: None, stdout: Vec::new(), stderr: String::new() };
        while !output.stderr.contains(started) {
            assert!(stderr.read_line(&mut output.stderr).unwrap() > 0, "it did not wait: {output:?}");
        }
        Self { child: ChildGuard(child), stderr, output }
    }

    fn has_exited(&mut self) -> bool {
        self.child.0.try_wait().unwrap().is_some()
    }

    fn finish(mut self, cluster: &Cluster) -> CommandOutput {
        let (command, watch) = (self.output.command.clone(), Stopwatch::start());
        eventually(&command, START_TIMEOUT, || match self.has_exited() {
            true => Ok(()),
            // This is only needed for the message of a timeout.
            false if watch.elapsed() > START_TIMEOUT => Err(admin(cluster, &["cluster", "status"]).text()),
            false => Err("still running".to_owned()),
        });
        self.output.code = self.child.0.wait().unwrap().code();
        self.child.0.stdout.take().unwrap().read_to_end(&mut self.output.stdout).unwrap();
        self.stderr.read_to_string(&mut self.output.stderr).unwrap();
        println!("{command}, {:.1?}:\n{}{}", watch.elapsed(), self.output.stderr, self.output.text());
        self.output
    }
}

async fn get(cluster: &Cluster, route: &str) -> Value {
    eventually_async(route, START_TIMEOUT, || async {
        let response = cluster.api(0).send(Method::GET, &format!("/api/nfs/{route}"), &[], "").await;
        if response.is_success() { Ok(response.json()) } else { Err(response.text()) }
    })
    .await
}

/// Every replica, with its volume.
async fn replicas(cluster: &Cluster) -> Vec<(Value, Value)> {
    let page = get(cluster, "volumes").await;
    let members = |volume: &Value| volume["members"].as_array().unwrap().clone();
    let volumes = page["volumes"].as_array().unwrap().iter();
    volumes.flat_map(|volume| members(volume).into_iter().map(|member| (volume.clone(), member))).collect()
}

/// Waits until the masters have heard from a volume server, and returns its address.
fn address_of(cluster: &Cluster, name: &str) -> String {
    eventually(&format!("{name} has reported"), START_TIMEOUT, || {
        let status = cluster.status();
        // The harness names each server's rack after it.
        let is_named = |node: &&Value| node["rack"] == name && node["alive"] == true;
        let node = status["nodes"].as_array().into_iter().flatten().find(is_named);
        node.map(|node| node["address"].as_str().unwrap().to_owned()).ok_or_else(|| status.to_string())
    })
}

fn restart(cluster: &mut Cluster, name: &str) {
    cluster.process(name).kill();
    cluster.start_one(name);
}

async fn wait_all_ready(cluster: &mut Cluster) {
    for name in cluster.names("") {
        cluster.wait_process_ready(&name).await;
    }
}

/// Kills and restarts the target of a copy, the master leader and the command's gateway, and then waits for the
/// command to succeed.
async fn finish_despite_faults(cluster: &mut Cluster, mut command: Waiting) -> CommandOutput {
    let (leader, status, watch) = (leader(cluster), cluster.status(), Stopwatch::start());
    // The copies are throttled, but a stalled test may still miss them all.
    while !command.has_exited() {
        if let Some((volume, target)) =
            replicas(cluster).await.iter().find(|(_, member)| member["filling"] == true)
        {
            let node = status["nodes"].as_array().unwrap().iter().find(|node| node["node"] == target["node"]);
            let target = node.unwrap()["rack"].as_str().unwrap();
            println!("killing {leader}, and {target} while it receives volume {}", volume["id"]);
            [target, &leader, "gateway-2"].into_iter().for_each(|name| restart(cluster, name));
            break;
        }
        assert!(watch.elapsed() < START_TIMEOUT, "no copy starts: {}", cluster.status());
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    let output = command.finish(cluster).ok();
    wait_all_ready(cluster).await;
    output
}

/// Stores files, and seals their volumes.
async fn fill(cluster: &Cluster, seed: u64) -> Files {
    let mut files = Files::new();
    for round in budgeted_rounds(test_size("HAY_ROUNDS", 1, 12)) {
        for n in 0..16 {
            let pattern = Pattern::new(seed + files.len() as u64, if n % 2 == 0 { 600_000 } else { 100_000 });
            let path = format!("stored/{round}/{n}");
            cluster.api(0).put(&path, pattern.bytes()).await.ok();
            files.insert(path, pattern);
        }
        let page = get(cluster, "volumes").await;
        for volume in
            page["volumes"].as_array().unwrap().iter().filter(|volume| volume["state"] == "writable")
        {
            let route = format!("/api/nfs/volumes/{}/seal", volume["id"]);
            cluster.api(0).send(Method::POST, &route, &[], "").await.ok();
        }
    }
    files
}

async fn raise_replica_count(cluster: &mut Cluster) {
    admin(cluster, &["volume", "set-replicas", "4", "--all"]).assert_fails_with(&["cannot set 4 replicas"]);
    assert_eq!(admin(cluster, &["volume", "set-replicas", "2", "4000000"]).code, Some(3));
    let planned =
        admin(cluster, &["--json", "volume", "set-replicas", "2", "--all", "--dry-run"]).ok().json();
    assert!(planned["copy_bytes"].as_u64().unwrap() > 0, "{planned}");
    assert_eq!(cluster.status()["replicas"], 1);

    let command = Waiting::start(cluster, &["volume", "set-replicas", "2", "--all", "--wait"], "changing");
    let output = finish_despite_faults(cluster, command).await;
    assert!(output.text().starts_with("all volumes have 2 replicas"), "{output:?}");
    for (volume, _) in replicas(cluster).await {
        assert!(volume["members"].as_array().unwrap().len() >= 2, "{volume}");
    }
    admin(cluster, &["volume", "set-replicas", "1", "--all"]).assert_fails_with(&["--yes"]);
    // The restarted masters still have `--replicas 1`.
    assert_eq!(cluster.status()["replicas"], 2);
}

async fn add_server_and_balance(cluster: &mut Cluster) {
    let name = cluster.add_volume_server();
    cluster.partition(&name, "volume-server", SLOW_COPIES);
    let address = address_of(cluster, &name);

    // A maintenance window holds balancing back.
    admin(cluster, &["cluster", "maintenance", "--for", "25h"]).assert_fails_with(&["24h"]);
    admin(cluster, &["cluster", "maintenance", "--for", "1h", "--dry-run"]).ok();
    assert_eq!(get(cluster, "cluster/maintenance").await["window"]["remaining_ms"], Value::Null);
    admin(cluster, &["cluster", "maintenance", "--for", "1h"]).ok();
    let command = Waiting::start(cluster, &["volume", "balance", "--wait"], "balancing is waiting");
    let status = admin(cluster, &["--json", "cluster", "maintenance"]).ok().json();
    assert!(status["balancing"] == true && status["window"]["remaining_ms"].is_u64(), "{status}");
    admin(cluster, &["volume", "balance", "--cancel"]).ok();
    assert!(command.finish(cluster).ok().text().starts_with("balancing has ended"));

    let command = Waiting::start(cluster, &["volume", "balance", "--wait"], "balancing is waiting");
    admin(cluster, &["cluster", "maintenance", "--end"]).ok();
    finish_despite_faults(cluster, command).await;
    let is_moved = |(volume, member): &(Value, Value)| {
        member["address"] == address.as_str() && volume["state"] == "sealed" && volume["needles"] != 0
    };
    assert!(replicas(cluster).await.iter().any(is_moved), "{name} received no data");
}

async fn drain(cluster: &mut Cluster, name: &str) {
    let address = address_of(cluster, name);
    assert_eq!(admin(cluster, &["cluster", "drain", "no-such-server"]).code, Some(3));

    // The server is paused, so the drain cannot finish before it is interrupted and cancelled.
    admin(cluster, &["cluster", "drain", &address, "--dry-run"]).ok();
    cluster.process(name).pause();
    let command = Waiting::start(cluster, &["cluster", "drain", &address], "moving");
    kill_process(Pid::from_child(&command.child.0), Signal::INT).unwrap();
    command.finish(cluster).assert_fails_with(&["the drain continues", "--cancel"]);
    assert_eq!(get(cluster, "cluster/maintenance").await["drains"][0]["address"], address.as_str());
    admin(cluster, &["cluster", "drain", &address, "--cancel"]).ok();
    cluster.process(name).resume();
    assert_eq!(get(cluster, "cluster/maintenance").await["drains"], serde_json::json!([]));

    let command = Waiting::start(cluster, &["cluster", "drain", &address], "moving");
    let output = finish_despite_faults(cluster, command).await;
    assert!(output.text().contains(&format!("hay cluster forget-server {address}")), "{output:?}");
    let files = regular_files(&cluster.directory(name));
    assert!(
        files.iter().all(|file| file.relative.extension().is_none_or(|extension| extension != "vol")),
        "{files:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_reshaped_under_load_and_faults() {
    let _permit = load_permit().await;
    let seed = seed();
    let topology = Topology { replicas: 1, ..Topology::DEFAULT };
    let mut cluster = Cluster::start_with(topology, |process| {
        if process.name.starts_with("master") {
            process.add_args(&["--balance", "off"]);
        }
    })
    .await;
    wait_all_ready(&mut cluster).await;
    for name in cluster.names("volume-server") {
        cluster.partition(&name, "volume-server", SLOW_COPIES);
    }
    let load = Load::start(&cluster.api(0), &fill(&cluster, seed).await, seed);
    raise_replica_count(&mut cluster).await;
    add_server_and_balance(&mut cluster).await;
    drain(&mut cluster, "volume-server-1").await;
    let files = load.stop().await;

    // Two replicas need two servers.
    let [second, third] = ["volume-server-2", "volume-server-3"].map(|name| address_of(&cluster, name));
    admin(&cluster, &["cluster", "drain", &second, "--no-wait"]).ok();
    admin(&cluster, &["cluster", "drain", &third])
        .assert_fails_with(&["cannot drain", "add or start a server"]);

    // Every file must still have two replicas without the drained server.
    cluster.process("volume-server-1").kill();
    cluster.process("volume-server-4").kill();
    for (path, pattern) in &files {
        assert!(pattern.matches(&cluster.api(0).get(path).await.ok().body), "{path}, seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_lowers_the_replica_count_and_frees_the_space() {
    let _permit = cluster_permit().await;
    let topology = Topology { masters: 1, volume_servers: 2, gateways: 1, ..Topology::DEFAULT };
    let cluster = Cluster::start(topology).await;
    let files = fill(&cluster, seed()).await;
    let ids: BTreeSet<u64> = replicas(&cluster)
        .await
        .iter()
        .filter(|(volume, _)| volume["needles"] != 0)
        .filter_map(|(volume, _)| volume["id"].as_u64())
        .collect();
    assert!(!ids.is_empty());

    let command = ["volume", "set-replicas", "1", "--all", "--yes", "--wait"];
    Waiting::start(&cluster, &command, "changing").finish(&cluster).ok();
    for id in ids {
        let name = format!("volume/{id:08}.vol");
        eventually(&format!("one server has {name}"), START_TIMEOUT, || {
            let mut holders = cluster.names("volume-server");
            holders.retain(|server| cluster.directory(server).join(&name).exists());
            if holders.len() == 1 { Ok(()) } else { Err(format!("{holders:?}")) }
        });
    }
    for (path, pattern) in &files {
        assert!(pattern.matches(&cluster.api(0).get(path).await.ok().body), "{path}");
    }
}
