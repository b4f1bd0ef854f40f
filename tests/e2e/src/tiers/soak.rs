//! A tiered cluster under load survives kills, drains, balancing, moves and the loss of a server. It then becomes
//! healthy with no command, and once all files are deleted its status accounts for the bytes that remain.

mod load;
mod site;
mod space;

use std::time::Duration;

use serde_json::Value;

use self::load::{Load, ROOT};
use self::site::{Event, Site};
use self::space::{check_causes, check_sizes, check_volume_files};
use super::admin::list;
use crate::harness::{Stopwatch, load_permit, seed, test_size};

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

/// Checks that the status is healthy and lists no loss and no dead server, that no work is left, and that the
/// sizes are right.
fn check_settled(site: &Site) -> Result<Value, String> {
    let (status, jobs) = (site.admin.get("cluster/status")?, site.admin.get("jobs")?);
    let is_settled = status["health"] == "healthy"
        && status["losses"]["volumes"].as_array().is_some_and(Vec::is_empty)
        && list(&status["nodes"]).iter().all(|node| node["alive"] == true)
        && status["maintenance"]["balancing"] == false
        && status["maintenance"]["surplus_volumes"] == 0
        && list(&jobs["jobs"]).is_empty();
    if !is_settled || status["space"].is_null() {
        return Err(status.to_string());
    }
    check_volume_files(site, &status)?;
    check_sizes(site, &status)?;
    Ok(status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiers_cluster_ends_healthy_after_mixed_faults() {
    let _permit = load_permit().await;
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

    let status = site.admin.until("the cluster is healthy and idle", || check_settled(&site));
    println!("stored: {}, in the bucket: {}", status["space"], site.bucket.archive_bytes());
    println!("{}", history.verify(&site.admin.api(), &format!("seed {seed}")).await);

    site.admin.run(&["rm", "-r", "--yes", &format!("/{ROOT}")]);
    crate::garbage::wait_for_gc(&site.admin.api()).await;
    let status = site.admin.until("the status accounts for the remaining bytes", || {
        let status = check_settled(&site)?;
        check_causes(&site, &status).map(|()| status)
    });
    println!("remaining: {}, warnings: {}", status["space"], status["warnings"]);
}
