//! Automatic repair: redundancy returns without a command, and planned outages move no data.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use serde_json::Value;

use super::empty_start::wait_for_log;
use super::faults::assert_progress;
use super::members::admin;
use super::repairs::wait_dead_server_volumes_sealed;
use crate::harness::{
    Cluster, Pattern, Process, START_TIMEOUT, Topology, cluster_permit, eventually, is_soak_run, seed,
};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

const TOPOLOGY: Topology = Topology { masters: 1, gateways: 1, ..Topology::DEFAULT };

/// Turns automatic repair off, for tests of an operator's repairs and of the volume servers' own.
pub(crate) fn without_healing(process: &mut Process) {
    if process.name.starts_with("master") {
        process.add_args(&["--heal-after", "off"]);
    }
}

async fn start(topology: Topology, heal_after: &str) -> Cluster {
    Cluster::start_with(topology, |process| {
        if process.name.starts_with("master") {
            process.add_args(&["--heal-after", heal_after, "--balance", "off"]);
        }
    })
    .await
}

/// The number of lines with `words` in the masters' logs.
pub(super) fn logged(cluster: &mut Cluster, words: &str) -> usize {
    let masters = cluster.names("master");
    let logs = masters.iter().map(|name| fs::read_to_string(cluster.process(name).log_file()).unwrap());
    logs.map(|log| log.matches(words).count()).sum()
}

fn wait_for_status(cluster: &Cluster, description: &str, is_reached: impl Fn(&Value) -> bool) {
    eventually(description, START_TIMEOUT, || {
        let status = cluster.status();
        if is_reached(&status) { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Waits until `down` servers are declared dead, and every volume has two complete replicas on the others.
pub(crate) fn wait_redundant(cluster: &Cluster, down: usize) {
    wait_for_status(cluster, "no volume is under-replicated", |status| {
        let dead = status["nodes"].as_array().unwrap().iter().filter(|node| node["alive"] == false);
        let repair = &status["maintenance"]["repair"];
        let is_idle = repair["running"] == 0 && repair["waiting"] == 0 && repair["problem"].is_null();
        dead.count() == down && status["volumes"]["lacking_copies"] == 0 && is_idle
    });
    wait_for_replicas(cluster, 2);
}

/// Waits until every volume has `count` members, all of them running and complete.
pub(super) fn wait_for_replicas(cluster: &Cluster, count: usize) {
    eventually(&format!("every volume has {count} complete replicas"), START_TIMEOUT, || {
        let listing = admin(cluster, &["--json", "volume", "list"]).ok().json();
        let is_complete = |member: &Value| {
            member["alive"] == true
                && ["filling", "completing", "incomplete"].iter().all(|flag| member[flag] == false)
        };
        let is_redundant = |volume: &&Value| {
            volume["members"].as_array().is_some_and(|all| all.len() == count && all.iter().all(is_complete))
        };
        let lacking = listing["volumes"].as_array().unwrap().iter().find(|volume| !is_redundant(volume));
        lacking.map_or(Ok(()), |volume| Err(volume.to_string()))
    });
}

fn volume_files(cluster: &Cluster, name: &str) -> Vec<PathBuf> {
    let files =
        fs::read_dir(cluster.directory(name).join("volume")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "vol")).collect()
}

fn destroy(cluster: &mut Cluster, name: &str) {
    cluster.process(name).kill();
    cluster.wipe(name);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_heals_a_destroyed_server_and_survives_a_second() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let topology = if is_soak_run() { Topology { volume_servers: 4, ..Topology::DEFAULT } } else { TOPOLOGY };
    let mut cluster = start(topology, "1s").await;
    // The load overwrites its files, so these are the ones that depend on the repair.
    let files: Vec<Pattern> =
        (0..40).map(|n| Pattern::new(seed.wrapping_sub(n + 1), 20_000 + n * 5_000)).collect();
    for (n, pattern) in files.iter().enumerate() {
        cluster.api(n).put(&format!("before/{n}"), pattern.bytes()).await.ok();
    }
    let mut history = History::new(seed);
    for lost in 1..topology.volume_servers - 1 {
        let load = Load::start_on(&cluster.apis(), Errors::Never, history, seed);
        assert_progress(&load, 30, "the load starts").await;
        destroy(&mut cluster, &format!("volume-server-{lost}"));
        assert_progress(&load, 60, "writes continue").await;
        // Pause until the repair is due. Ten seconds of writes would amount to gigabytes.
        history = load.stop().await;
        wait_for_status(&cluster, "the server is declared dead", |status| {
            status["nodes"].as_array().unwrap().iter().filter(|node| node["alive"] == false).count() == lost
        });
        let load = Load::start_on(&cluster.apis(), Errors::Never, history, seed + 1);
        wait_redundant(&cluster, lost);
        assert_progress(&load, 30, "writes continue after the repair").await;
        history = load.stop().await;
    }
    println!("{} replicas were repaired", logged(&mut cluster, "repair finished"));
    destroy(&mut cluster, &format!("volume-server-{}", topology.volume_servers - 1));
    println!("{}", history.verify(&cluster.api(0), &format!("with one server left, seed {seed}")).await);
    for (n, pattern) in files.iter().enumerate() {
        assert!(pattern.matches(&cluster.api(n).get(&format!("before/{n}")).await.ok().body), "file {n}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_heals_nothing_during_a_restart_or_a_maintenance_window() {
    const SERVER: &str = "volume-server-1";
    let _permit = cluster_permit().await;
    let seed = seed();
    let mut cluster = start(TOPOLOGY, "12s").await;
    let load = Load::start_on(&cluster.apis(), Errors::Never, History::new(seed), seed);
    assert_progress(&load, 60, "the load starts").await;
    assert!(cluster.process(SERVER).stop().success());
    cluster.start_one(SERVER);
    cluster.wait_process_ready(SERVER).await;
    assert_progress(&load, 30, "writes continue after the restart").await;
    let mut history = load.stop().await;
    wait_redundant(&cluster, 0);

    admin(&cluster, &["cluster", "maintenance", "--for", "1h"]).ok();
    assert!(cluster.process(SERVER).stop().success());
    wait_dead_server_volumes_sealed(&cluster);
    wait_for_status(&cluster, "the window holds repair back after the delay", |status| {
        let is_overdue = |node: &Value| node["last_heard_ms_ago"].as_u64().is_some_and(|ms| ms > 13_000);
        let problem = status["maintenance"]["repair"]["problem"].as_str().unwrap_or_default();
        problem.contains("maintenance window") && status["nodes"].as_array().unwrap().iter().any(is_overdue)
    });
    assert_eq!(logged(&mut cluster, "repair started"), 0);

    admin(&cluster, &["cluster", "maintenance", "--end"]).ok();
    wait_redundant(&cluster, 1);
    assert!(logged(&mut cluster, "repair finished") > 0);
    // The replaced server returns, and its stale files are deleted.
    let stale = volume_files(&cluster, SERVER);
    assert!(!stale.is_empty());
    cluster.start_one(SERVER);
    eventually("the stale files are deleted", START_TIMEOUT, || {
        stale
            .iter()
            .find(|path| path.exists())
            .map_or(Ok(()), |path| Err(format!("{path:?}: {}", cluster.status())))
    });
    history.verify(&cluster.api(0), &format!("after the return, seed {seed}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_heals_torn_writes_on_one_or_all_replicas() {
    let _permit = cluster_permit().await;
    let mut cluster = start(Topology { volume_servers: 2, ..TOPOLOGY }, "1h").await;
    let seed = seed();
    let servers = cluster.names("volume-server");
    for torn in [1, 2] {
        let (path, pattern) =
            (format!("torn/{torn}"), Pattern::new(seed + torn as u64, 1_000_000 * torn as u64));
        cluster.api(0).put(&path, pattern.bytes()).await.ok();
        servers[..torn].iter().for_each(|name| cluster.process(name).kill());
        for path in servers[..torn].iter().flat_map(|name| volume_files(&cluster, name)) {
            let file = fs::File::options().write(true).open(path).unwrap();
            // Only the volume that holds this content has about its size.
            let len = file.metadata().unwrap().len();
            if (pattern.len..pattern.len + 100_000).contains(&len) {
                file.write_all_at(&[0xAB; 100], len).unwrap();
            }
        }
        cluster.start_all();
        if torn == 1 {
            wait_for_log(&mut cluster, "master-1", "repair finished");
            wait_redundant(&cluster, 0);
        } else {
            eventually("a sealed volume has only incomplete replicas", START_TIMEOUT, || {
                let listing = admin(&cluster, &["--json", "volume", "list"]).ok().json();
                let is_torn = |volume: &Value| {
                    let mut members = volume["members"].as_array().unwrap().iter();
                    volume["state"] == "sealed" && members.all(|member| member["incomplete"] == true)
                };
                listing["volumes"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(is_torn)
                    .then_some(())
                    .ok_or(listing.to_string())
            });
        }
        wait_for_status(&cluster, "the cluster is healthy", |status| {
            status["health"] == "healthy" && status["volumes"]["lacking_copies"] == 0
        });
        assert!(pattern.matches(&cluster.api(0).get(&path).await.ok().body), "{path}");
    }
}
