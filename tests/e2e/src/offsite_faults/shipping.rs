//! Shipping continues through outages, garbage collection and leader changes, and repairs the bucket.

use std::fs;

use hay_bucket_mock::Fault;

use super::site::{FREQUENT_BASES, Files, Site, wait_collected, wait_problem};
use crate::harness::{Cluster, Topology, cluster_permit, eventually};
use crate::tiers::admin::{Admin, TIMEOUT, list};

/// A point reads its predecessor, and then uploads its commands, its data, their placements and itself.
const POINT_START: &str = "before GET /backup/bucket";

#[test]
fn offsite_outage_stops_neither_writes_nor_garbage_collection() {
    let (site, mut files) = (Site::on_mock(), Files::default());
    let mut server = site.ship("store", &[]);
    let store = server.endpoint();
    files.put(&store, "shipped");
    site.wait_point();
    // The outage begins within a point, when garbage collection is held back.
    site.proxy().pause_at(POINT_START, 0);
    site.proxy().wait_paused();
    files.put(&store, "never-shipped");
    site.proxy().pause_at("before PUT", 0);
    site.proxy().wait_paused();
    site.mock().set_fault(Some(Fault::Status(503)));
    site.proxy().reset();
    wait_problem(&server, "(503");
    files.put(&store, "during");
    files.set(&store, "shipped", None);
    files.set(&store, "never-shipped", None);
    wait_collected(&server, 2);
    site.mock().set_fault(None);
    site.wait_point();

    // As in a long outage, the Raft log loses entries that were not shipped.
    site.mock().set_fault(Some(Fault::Status(503)));
    wait_problem(&server, "(503");
    files.put(&store, "purged");
    Admin(server.endpoint()).run(&["filer", "compact"]);
    site.mock().set_fault(None);
    site.wait_point();
    server.kill();
    site.verify_points();
    site.assert_restores("", &files);
}

#[test]
fn offsite_point_keeps_a_file_that_is_deleted_before_its_upload() {
    let (site, mut files) = (Site::on_mock(), Files::default());
    let mut server = site.ship("store", &[]);
    let store = server.endpoint();
    files.put(&store, "shipped");
    site.wait_point();
    site.proxy().pause_at(POINT_START, 0);
    site.proxy().wait_paused();
    files.put(&store, "queued");
    site.proxy().pause_at("before PUT", 0);
    site.proxy().wait_paused();
    for path in ["queued", "shipped"] {
        Files::default().set(&store, path, None);
    }
    wait_collected(&server, 1);
    site.proxy().pause_at(POINT_START, 0);
    site.proxy().wait_paused();
    server.kill();
    site.proxy().reset();
    site.assert_restores("", &files);
}

#[test]
fn offsite_restart_replaces_lost_and_mostly_unused_objects() {
    let (site, mut files) = (Site::on_directory(), Files::default());
    // The first copy puts these into one object.
    let mut server = site.serve("store", &[]);
    for path in ["kept", "a", "b"] {
        files.put(&server.endpoint(), path);
    }
    server.add_args(&[&site.shipping_args()[..], &[FREQUENT_BASES]].concat());
    server.restart();
    site.wait_point();
    files.put(&server.endpoint(), "lost");
    site.wait_point();
    let [sparse, lost] = &site.objects("/data/")[..] else { panic!("{:?}", site.objects("/data/")) };
    for path in ["a", "b"] {
        files.set(&server.endpoint(), path, None);
    }
    wait_collected(&server, 2);
    server.kill();
    fs::remove_file(site.path(lost)).unwrap();
    site.run("verify").assert_fails_with(&["is missing"]);

    server.restart();
    eventually("pruning deletes the mostly unused object", TIMEOUT, || {
        site.wait_point();
        let pruned = site.run("prune --keep 0s --yes").ok();
        if site.path(sparse).exists() { Err(pruned.text()) } else { Ok(()) }
    });
    server.kill();
    site.assert_restores("", &files);
}

#[test]
fn offsite_restart_ends_the_dependence_on_lost_metadata() {
    let (site, mut files) = (Site::on_directory(), Files::default());
    let mut server = site.ship("store", &[]);
    files.put(&server.endpoint(), "file");
    site.wait_point();
    server.kill();
    site.objects("/metadata/").iter().for_each(|name| fs::remove_file(site.path(name)).unwrap());
    server.restart();
    site.wait_prunable();
    server.kill();
    site.assert_restores("", &files);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsite_shipping_continues_under_a_new_leader() {
    let _permit = cluster_permit().await;
    let (site, mut files) = (Site::on_mock(), Files::default());
    let mut cluster = Cluster::start_with(Topology { gateways: 1, ..Topology::FILERS }, |process| {
        if process.name.starts_with("filer") {
            process.add_args(&site.shipping_args());
            process.variables.extend(site.variables.clone());
        }
    })
    .await;
    cluster.wait_healthy().await;
    site.use_key(&cluster.directory(""));
    let admin = Admin(cluster.endpoint(0));
    files.put(&admin.0, "shipped");
    site.wait_point();
    site.proxy().pause_at("after PUT", 0);
    site.proxy().wait_paused();
    files.put(&admin.0, "queued");
    let leader = admin.until("a filer is the leader", || {
        let status = admin.get("cluster/status")?;
        let leader = list(&status["filers"]).iter().find(|filer| filer["leader"] == true).ok_or("none")?;
        Ok(cluster.filer_at(leader["address"].as_str().unwrap()))
    });
    cluster.process(&leader).kill();
    site.proxy().reset();
    site.wait_point();
    files.put(&admin.0, "later");
    site.wait_point();
    cluster.kill_all();
    site.verify_points();
    site.assert_restores("", &files);
}
