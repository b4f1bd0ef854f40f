//! Recovery of Raft groups that permanently lost their quorum or all their data.

use std::collections::BTreeSet;

use serde_json::Value;

use super::members::admin;
use crate::harness::{Cluster, Pattern, START_WITHIN, Shape, cluster_turn, eventually, hay, heavy, seed};

async fn store(cluster: &Cluster, name: &str, seed: u64) -> Vec<(String, Pattern)> {
    let mut files = Vec::new();
    for n in 0..24u64 {
        // Most files go directly to volumes, some are staged, and two have several chunks.
        let len = if n % 12 == 0 { (9 << 20) + n } else { 1 + n * 9_973 };
        let (path, pattern) = (format!("{name}/{n}"), Pattern::new(seed + n, len));
        cluster.api(n as usize).put(&path, pattern.bytes()).await.ok();
        files.push((path, pattern));
    }
    files
}

async fn all_come_back(cluster: &Cluster, files: &[(String, Pattern)], when: &str) {
    for (n, (path, pattern)) in files.iter().enumerate() {
        let back = cluster.api(n).get(path).await.ok();
        assert!(pattern.is(&back.body), "{when}: {path} has other bytes");
    }
}

fn volumes(cluster: &Cluster) -> Vec<Value> {
    let shown = admin(cluster, &["--json", "volume", "list"]).ok().json();
    shown["volumes"].as_array().unwrap().clone()
}

fn ids(volumes: &[Value]) -> BTreeSet<u64> {
    volumes.iter().map(|volume| volume["id"].as_u64().unwrap()).collect()
}

/// Restarts the gateways to clear their caches of volume locations.
async fn forget_places(cluster: &mut Cluster) {
    for name in cluster.names("gateway") {
        cluster.process(&name).stop();
        cluster.start_one(&name);
    }
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_masters_that_are_all_lost_are_followed_by_new_ones_that_take_over_the_volumes() {
    let _turn = heavy().await;
    let seed = seed();
    let mut cluster = Cluster::start(Shape::USUAL).await;
    let files = store(&cluster, "before", seed).await;
    let old = volumes(&cluster);
    let masters = cluster.names("master");
    masters.iter().for_each(|name| cluster.process(name).kill());
    masters.iter().for_each(|name| cluster.wipe(name));
    cluster.start_all();
    cluster.wait_whole().await;

    // Only non-empty volumes matter; empty ones need not be adopted.
    let held: BTreeSet<u64> =
        old.iter().filter(|v| v["needles"].as_u64() > Some(0)).map(|v| v["id"].as_u64().unwrap()).collect();
    let given = ids(&volumes(&cluster));
    assert!(given.is_disjoint(&ids(&old)), "ids were given twice: {given:?}, and before {:?}", ids(&old));
    eventually("the status tells of volumes that nobody knows", START_WITHIN, || {
        let warnings = cluster.status()["warnings"].to_string();
        if warnings.contains("hay cluster adopt-volumes") { Ok(()) } else { Err(warnings) }
    });
    // Meanwhile, writes go to the new masters' own volumes.
    let between = store(&cluster, "between", seed + 100).await;

    let shown = admin(&cluster, &["--json", "cluster", "adopt-volumes", "--dry-run"]).ok().json();
    assert_eq!((&shown["servers"], &shown["left"]), (&3.into(), &0.into()), "{shown}");
    assert!(shown["volumes"].as_u64() >= Some(held.len() as u64), "{shown}, and before {held:?}");
    assert!(ids(&volumes(&cluster)).is_disjoint(&held), "only looked at");
    admin(&cluster, &["cluster", "adopt-volumes"]).fails_naming(&["--yes"]);
    admin(&cluster, &["cluster", "adopt-volumes", "--yes"]).ok();
    eventually("the volumes are sealed, with both copies", START_WITHIN, || {
        let now = volumes(&cluster);
        let is_back = |id: &u64| {
            now.iter().any(|volume| {
                let members = volume["members"].as_array().map_or(0, Vec::len);
                volume["id"].as_u64() == Some(*id) && volume["state"] == "sealed" && members == 2
            })
        };
        if held.iter().all(is_back) { Ok(()) } else { Err(format!("{held:?} of {now:?}")) }
    });
    forget_places(&mut cluster).await;
    all_come_back(&cluster, &files, "after all masters were lost").await;
    all_come_back(&cluster, &between, "written in between").await;
    eventually("the status tells of none any more", START_WITHIN, || {
        let warnings = cluster.status()["warnings"].to_string();
        if warnings.contains("adopt-volumes") { Err(warnings) } else { Ok(()) }
    });
    // Both replicas were adopted, so one server may fail.
    cluster.process("volume-server-1").kill();
    all_come_back(&cluster, &files, "with one volume server less").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_two_volumes_of_one_number_are_merged_and_lose_nothing() {
    let _turn = cluster_turn().await;
    let seed = seed();
    let shape =
        Shape { masters: 1, volume_servers: 2, filers: 1, gateways: 1, replicas: 1, on_postgres: false };
    let mut cluster = Cluster::start(shape).await;
    // Start new masters twice, each time with a different single empty server, so that volume ids are
    // assigned twice.
    let mut files = Vec::new();
    for (server, name) in [("volume-server-1", "first"), ("volume-server-2", "second")] {
        for gone in ["master-1", "volume-server-1", "volume-server-2"] {
            if cluster.process(gone).is_running() {
                cluster.process(gone).kill();
            }
        }
        cluster.wipe("master-1");
        cluster.wipe(server);
        cluster.start_one("master-1");
        cluster.start_one(server);
        forget_places(&mut cluster).await;
        files.extend(store(&cluster, name, seed + files.len() as u64).await);
    }
    // The masters seal a volume whose id is in use elsewhere if its last heartbeat showed it empty.
    eventually("the masters know that a small and a large volume hold files", START_WITHIN, || {
        let used = copied(&cluster);
        if used.len() >= 2 { Ok(()) } else { Err(format!("{used:?}")) }
    });
    cluster.start_one("volume-server-1");
    cluster.wait_whole().await;
    let merge =
        |more: &str| admin(&cluster, &["--json", "cluster", "adopt-volumes", "--merge", more]).ok().json();
    eventually("the status tells of what is left over", START_WITHIN, || {
        let warnings = cluster.status()["warnings"].to_string();
        if warnings.contains("--merge") { Ok(()) } else { Err(warnings) }
    });
    let shown = merge("--dry-run");
    let open = shown["left_first"].as_array().unwrap().iter().map(|left| left["volume"].to_string());
    let open: Vec<String> = open.collect();
    assert!(!open.is_empty(), "{shown}");
    let seal = ["volume", "seal", "--yes"].into_iter().chain(open.iter().map(String::as_str));
    admin(&cluster, &seal.collect::<Vec<_>>()).ok();
    eventually("they can be merged", START_WITHIN, || {
        let shown = merge("--dry-run");
        if shown["left"] == 0 && shown["volumes"] == open.len() { Ok(()) } else { Err(shown.to_string()) }
    });
    merge("--yes");
    // Volumes with unique ids are adopted normally.
    admin(&cluster, &["cluster", "adopt-volumes", "--yes"]).ok();
    forget_places(&mut cluster).await;
    all_come_back(&cluster, &files, "after two volumes became one").await;
}

/// Kills the only master and all volume servers, and wipes the disks of the master and of `servers`.
fn all_are_lost(cluster: &mut Cluster, servers: &[&str]) {
    for name in [cluster.names("master"), cluster.names("volume-server")].concat() {
        if cluster.process(&name).is_running() {
            cluster.process(&name).kill();
        }
        if name.starts_with("master") || servers.contains(&name.as_str()) {
            cluster.wipe(&name);
        }
    }
}

/// Returns the id of each non-empty volume, and whether at least two live servers have a complete replica.
fn copied(cluster: &Cluster) -> Vec<(u64, bool)> {
    let held = volumes(cluster).into_iter().filter(|volume| volume["needles"].as_u64() > Some(0));
    let is_copy = |member: &&Value| {
        member["alive"] == true && member["filling"] == false && member["completing"] == false
    };
    let count = |volume: &Value| volume["members"].as_array().unwrap().iter().filter(is_copy).count();
    held.map(|volume| (volume["id"].as_u64().unwrap(), count(&volume) >= 2)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_repair_drops_nothing_of_two_volumes_that_had_one_number() {
    let _turn = cluster_turn().await;
    let seed = seed();
    let shape =
        Shape { masters: 1, volume_servers: 3, filers: 1, gateways: 1, replicas: 2, on_postgres: false };
    let mut cluster = Cluster::start(shape).await;
    // Start new masters twice, each time with only two empty servers. Then keep the first server of one pair
    // and the second of the other.
    let mut files = Vec::new();
    for (servers, name) in [
        (["volume-server-1", "volume-server-2"], "first"),
        (["volume-server-2", "volume-server-3"], "second"),
    ] {
        all_are_lost(&mut cluster, &servers);
        cluster.start_one("master-1");
        servers.iter().for_each(|server| cluster.start_one(server));
        forget_places(&mut cluster).await;
        files.extend(store(&cluster, name, seed + files.len() as u64).await);
    }
    all_are_lost(&mut cluster, &["volume-server-2"]);
    cluster.start_all();
    cluster.wait_whole().await;
    let shown = admin(&cluster, &["--json", "cluster", "adopt-volumes", "--yes"]).ok().json();
    assert_eq!((&shown["left"], shown["volumes"].as_u64() > Some(0)), (&0.into(), true), "{shown}");

    // This server's data exists nowhere else, and the repair will try to restore two replicas without it.
    cluster.process("volume-server-3").kill();
    eventually("there are two copies again of what is left", START_WITHIN * 2, || {
        let now = copied(&cluster);
        if !now.is_empty() && now.iter().all(|(_, is_copied)| *is_copied) {
            return Ok(());
        }
        let said = admin(&cluster, &["volume", "repair", "--all", "--yes"]);
        Err(format!("{now:?}\n{}{}", said.text(), said.stderr))
    });
    cluster.start_one("volume-server-3");
    cluster.wait_whole().await;
    forget_places(&mut cluster).await;
    all_come_back(&cluster, &files, "after a repair while one server was away").await;

    eventually("all copies hold the same", START_WITHIN * 2, || {
        let now = volumes(&cluster);
        let may_lack = |volume: &&Value| {
            volume["members"].as_array().unwrap().iter().any(|member| member["incomplete"] == true)
        };
        match now.iter().find(may_lack) {
            None => Ok(()),
            Some(volume) => {
                let said = admin(&cluster, &["volume", "repair", "--all", "--yes"]);
                Err(format!("{volume}\n{}{}", said.text(), said.stderr))
            }
        }
    });
}

fn members(cluster: &Cluster, group: &str) -> Vec<Value> {
    let shown = admin(cluster, &["--json", "cluster", "members"]).ok().json();
    shown[group].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_one_master_and_one_filer_that_are_left_of_three_go_on_alone() {
    let _turn = cluster_turn().await;
    let seed = seed();
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::FILERS }).await;
    let files = store(&cluster, "before", seed).await;
    cluster.wait_whole().await;
    let left = ["master-1", "filer-1"];
    let directory = |cluster: &Cluster, name: &str| cluster.directory(name).to_str().unwrap().to_owned();
    for name in left {
        let dir = directory(&cluster, name);
        hay(&["cluster", "go-on-alone", "--dir", &dir, "--dry-run"], &[]).fails_naming(&["in use"]);
    }
    for name in ["master-2", "master-3", "filer-2", "filer-3"] {
        cluster.process(name).kill();
        cluster.wipe(name);
    }
    for name in left {
        cluster.process(name).kill();
        let dir = directory(&cluster, name);
        // Each port of a test cluster has a proxy, which accepts connections even if its process is dead.
        hay(&["cluster", "go-on-alone", "--dir", &dir, "--yes"], &[])
            .fails_naming(&["--although-others-answer"]);
        let go = ["cluster", "go-on-alone", "--dir", &dir, "--although-others-answer"];
        let shown = hay(&[&go[..], &["--dry-run", "--json"]].concat(), &[]).ok().json();
        assert_eq!(shown["removed"].as_array().map(Vec::len), Some(2), "{shown}");
        assert_eq!((&shown["had_vote"], &shown["dry_run"]), (&true.into(), &true.into()), "{shown}");
        hay(&go, &[]).fails_naming(&["--yes"]);
        hay(&[&go[..], &["--yes"]].concat(), &[]).ok();
        let again = hay(&[&go[..], &["--yes"]].concat(), &[]).ok().text();
        assert!(again.contains("the only one of its group already"), "{again}");
        cluster.start_one(name);
    }
    cluster.wait_whole().await;
    // The lost masters may have known more volumes. Usually there is nothing to adopt.
    admin(&cluster, &["cluster", "adopt-volumes", "--yes"]).ok();
    all_come_back(&cluster, &files, "with one master and one filer").await;
    let alone = store(&cluster, "alone", seed + 100).await;
    assert_eq!((members(&cluster, "masters").len(), members(&cluster, "filers").len()), (1, 1));

    cluster.start_all();
    for (group, add) in [("masters", "add-master"), ("filers", "add-filer")] {
        eventually(&format!("three {group} have a vote"), START_WITHIN * 2, || {
            let now = members(&cluster, group);
            for new in now.iter().filter(|member| member["voter"] == false) {
                // This fails until the new member has caught up.
                admin(&cluster, &["cluster", add, new["id"].as_str().unwrap()]);
            }
            let voters = now.iter().filter(|member| member["voter"] == true).count();
            if voters == 3 { Ok(()) } else { Err(format!("{now:?}")) }
        });
    }
    // The new members have the complete state.
    left.iter().for_each(|name| cluster.process(name).kill());
    forget_places(&mut cluster).await;
    all_come_back(&cluster, &files, "without the one that was left").await;
    all_come_back(&cluster, &alone, "without the one that was left").await;
}
