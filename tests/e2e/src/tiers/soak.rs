//! A tiered cluster under load survives kills, drains, balancing, moves and the loss of a server. It then becomes
//! healthy with no command, and once all files are deleted its status accounts for the bytes that remain.

mod load;
mod site;

use std::time::Duration;

use serde_json::Value;

use self::load::{Load, ROOT};
use self::site::{Event, SERVERS, Site, text};
use super::admin::list;
use crate::harness::{Stopwatch, exclusive_permit, regular_files, seed, test_size};

/// The events that every run has, before the wipe.
const FIRST_EVENTS: [Event; 5] =
    [Event::Move, Event::KillVolumeServer, Event::Drain, Event::Balance, Event::Move];
/// The events of a long run. A repeated entry is chosen more often.
const RANDOM_EVENTS: [Event; 10] = [
    Event::KillVolumeServer,
    Event::KillVolumeServer,
    Event::KillOther,
    Event::Outage,
    Event::Drain,
    Event::Balance,
    Event::Move,
    Event::Move,
    Event::Move,
    Event::Move,
];

async fn run_random_events(site: &mut Site, load: &Load, duration: Duration) {
    let watch = Stopwatch::start();
    while watch.elapsed() < duration {
        let event = site.choose(&RANDOM_EVENTS);
        site.run(event);
        load.wait_for_writes(site.choose(&[1, 10, 30])).await;
    }
}

/// Checks that the status is healthy and lists no dead server, and that no work is left.
fn check_settled(site: &Site) -> Result<Value, String> {
    let (status, jobs) = (site.admin.get("cluster/status")?, site.admin.get("jobs")?);
    let is_settled = status["health"] == "healthy"
        && list(&status["nodes"]).iter().all(|node| node["alive"] == true)
        && status["maintenance"]["balancing"] == false
        && status["maintenance"]["surplus_volumes"] == 0
        && list(&jobs["jobs"]).is_empty();
    if is_settled { Ok(status) } else { Err(status.to_string()) }
}

/// Checks that every volume file is a replica, or a stale file that the status names. The cold tier has none of
/// the latter.
fn check_volume_files(site: &Site, status: &Value) -> Result<(), String> {
    let volumes = site.admin.volumes();
    for node in list(&status["nodes"]) {
        let n = SERVERS.iter().position(|name| node["rack"] == *name).unwrap();
        let directory = match text(&node["tier"]) {
            "hot" => site.server_dirs[n].path("ssd/volume"),
            "warm" => site.server_dirs[n].path("hdd/volume"),
            _ => site.cluster.directory(SERVERS[n]).join("cold"),
        };
        let is_member = |id: &u64| {
            let mut members =
                volumes.iter().filter(|volume| volume["id"] == *id).flat_map(|v| list(&v["members"]));
            members.any(|member| member["node"] == node["node"])
        };
        let files = regular_files(&directory);
        let ids = files.iter().filter_map(|file| file.relative.to_str()?.strip_suffix(".vol")?.parse().ok());
        let stale: Vec<u64> = ids.filter(|id| !is_member(id)).collect();
        let warning =
            format!("{} holds stale replica files of {} volumes", text(&node["address"]), stale.len());
        let is_listed = list(&status["warnings"]).iter().any(|found| text(found).starts_with(&warning));
        if !stale.is_empty() && (!is_listed || node["tier"] == "cold") {
            return Err(format!("{} has files of the volumes {stale:?}: {status}", directory.display()));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiers_cluster_ends_healthy_after_mixed_faults() {
    let _permit = exclusive_permit().await;
    let seed = seed();
    let half = Duration::from_secs(test_size("HAY_SECONDS", 0, 480)) / 2;
    let mut site = Site::start(seed).await;
    let load = Load::start(&site.admin, site.s3, seed).await;
    for event in FIRST_EVENTS {
        load.wait_for_writes(4).await;
        site.run(event);
    }
    run_random_events(&mut site, &load, half).await;
    site.run(Event::Wipe);
    run_random_events(&mut site, &load, half).await;
    let mut history = load.stop().await;

    site.admin.until("the cluster is healthy and idle", || check_volume_files(&site, &check_settled(&site)?));
    println!("{}", history.verify(&site.admin.api(), &format!("seed {seed}")).await);

    site.admin.run(&["rm", "-r", "--yes", &format!("/{ROOT}")]);
    crate::garbage::wait_for_gc(&site.admin.api()).await;
    let status = site.admin.until("the status accounts for the remaining bytes", || {
        let status = check_settled(&site)?;
        check_volume_files(&site, &status)?;
        Ok(status)
    });
    println!("{status}\n{}\nbucket: {}", site.admin.state(), site.bucket.archive_bytes());
}
