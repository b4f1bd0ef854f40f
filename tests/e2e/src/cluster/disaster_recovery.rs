//! Recovery of Raft groups that permanently lost their quorum or all their data.

use std::collections::BTreeSet;

use serde_json::Value;

use super::healing::without_healing;
use super::members::admin;
use crate::harness::{
    Cluster, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually, hay, load_permit, seed,
};

async fn store_files(cluster: &Cluster, name: &str, seed: u64) -> Vec<(String, Pattern)> {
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

async fn assert_files_intact(cluster: &Cluster, files: &[(String, Pattern)], context: &str) {
    for (n, (path, pattern)) in files.iter().enumerate() {
        let downloaded = cluster.api(n).get(path).await.ok();
        assert!(pattern.matches(&downloaded.body), "{context}: {path} has wrong contents");
    }
}

fn volumes(cluster: &Cluster) -> Vec<Value> {
    let report = admin(cluster, &["--json", "volume", "list"]).ok().json();
    report["volumes"].as_array().unwrap().clone()
}

fn ids(volumes: &[Value]) -> BTreeSet<u64> {
    volumes.iter().map(|volume| volume["id"].as_u64().unwrap()).collect()
}

/// Restarts the gateways to clear their caches of volume locations.
async fn restart_gateways(cluster: &mut Cluster) {
    for name in cluster.names("gateway") {
        cluster.process(&name).stop();
        cluster.start_one(&name);
    }
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_new_masters_adopt_existing_volumes() {
    let _permit = load_permit().await;
    let seed = seed();
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let files = store_files(&cluster, "before", seed).await;
    let old_volumes = volumes(&cluster);
    let masters = cluster.names("master");
    masters.iter().for_each(|name| cluster.process(name).kill());
    masters.iter().for_each(|name| cluster.wipe(name));
    cluster.start_all();
    cluster.wait_healthy().await;

    // Only non-empty volumes matter; empty ones need not be adopted.
    let non_empty: BTreeSet<u64> = old_volumes
        .iter()
        .filter(|v| v["needles"].as_u64() > Some(0))
        .map(|v| v["id"].as_u64().unwrap())
        .collect();
    let new_ids = ids(&volumes(&cluster));
    assert!(
        new_ids.is_disjoint(&ids(&old_volumes)),
        "volume ids were reused: new {new_ids:?}, old {:?}",
        ids(&old_volumes)
    );
    eventually("the status warns of unknown volumes", START_TIMEOUT, || {
        let warnings = cluster.status()["warnings"].to_string();
        if warnings.contains("hay cluster adopt-volumes") { Ok(()) } else { Err(warnings) }
    });
    // Meanwhile, writes go to the new masters' own volumes.
    let files_before_adoption = store_files(&cluster, "between", seed + 100).await;

    let report = admin(&cluster, &["--json", "cluster", "adopt-volumes", "--dry-run"]).ok().json();
    // `survivors` counts the volumes that were skipped.
    assert_eq!((&report["servers"], &report["left"]), (&3.into(), &0.into()), "{report}");
    assert!(report["volumes"].as_u64() >= Some(non_empty.len() as u64), "{report} must cover {non_empty:?}");
    assert!(ids(&volumes(&cluster)).is_disjoint(&non_empty), "a dry run adopted volumes");
    admin(&cluster, &["cluster", "adopt-volumes"]).assert_fails_with(&["--yes"]);
    admin(&cluster, &["cluster", "adopt-volumes", "--yes"]).ok();
    eventually("the volumes are sealed with both replicas", START_TIMEOUT, || {
        let current_volumes = volumes(&cluster);
        let is_adopted = |id: &u64| {
            current_volumes.iter().any(|volume| {
                let members = volume["members"].as_array().map_or(0, Vec::len);
                volume["id"].as_u64() == Some(*id) && volume["state"] == "sealed" && members == 2
            })
        };
        if non_empty.iter().all(is_adopted) {
            Ok(())
        } else {
            Err(format!("{non_empty:?} of {current_volumes:?}"))
        }
    });
    restart_gateways(&mut cluster).await;
    assert_files_intact(&cluster, &files, "after all masters were lost").await;
    assert_files_intact(&cluster, &files_before_adoption, "written before the adoption").await;
    eventually("the warning disappears", START_TIMEOUT, || {
        let warnings = cluster.status()["warnings"].to_string();
        if warnings.contains("adopt-volumes") { Err(warnings) } else { Ok(()) }
    });
    // Both replicas were adopted, so one server may fail.
    cluster.process("volume-server-1").kill();
    assert_files_intact(&cluster, &files, "with one volume server down").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_volumes_with_the_same_id_merge_without_loss() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let topology =
        Topology { masters: 1, volume_servers: 2, filers: 1, gateways: 1, replicas: 1, on_postgres: false };
    let mut cluster = Cluster::start_with(topology, without_healing).await;
    // Start new masters twice, each time with a different single empty server, so that volume ids are
    // assigned twice.
    let mut files = Vec::new();
    for (server, name) in [("volume-server-1", "first"), ("volume-server-2", "second")] {
        for process_name in ["master-1", "volume-server-1", "volume-server-2"] {
            if cluster.process(process_name).is_running() {
                cluster.process(process_name).kill();
            }
        }
        cluster.wipe("master-1");
        cluster.wipe(server);
        cluster.start_one("master-1");
        cluster.start_one(server);
        restart_gateways(&mut cluster).await;
        files.extend(store_files(&cluster, name, seed + files.len() as u64).await);
    }
    // Wait for a heartbeat. If another server reports the id of a volume that still seems empty, the masters
    // seal that volume at once.
    eventually("the masters know that a small and a large volume hold files", START_TIMEOUT, || {
        let states = replication_states(&cluster);
        if states.len() >= 2 { Ok(()) } else { Err(format!("{states:?}")) }
    });
    cluster.start_one("volume-server-1");
    cluster.wait_healthy().await;
    let merge =
        |flag: &str| admin(&cluster, &["--json", "cluster", "adopt-volumes", "--merge", flag]).ok().json();
    eventually("the status warns of conflicting volume ids", START_TIMEOUT, || {
        let warnings = cluster.status()["warnings"].to_string();
        if warnings.contains("--merge") { Ok(()) } else { Err(warnings) }
    });
    let report = merge("--dry-run");
    // `left_first` lists the first few skipped volumes, and `survivors` counts them all.
    let skipped = report["left_first"].as_array().unwrap();
    let conflicting = skipped.iter().map(|entry| entry["volume"].to_string());
    let conflicting: Vec<String> = conflicting.collect();
    assert!(!conflicting.is_empty(), "{report}");
    let seal = ["volume", "seal", "--yes"].into_iter().chain(conflicting.iter().map(String::as_str));
    admin(&cluster, &seal.collect::<Vec<_>>()).ok();
    eventually("the volumes can be merged", START_TIMEOUT, || {
        let report = merge("--dry-run");
        if report["left"] == 0 && report["volumes"] == conflicting.len() {
            Ok(())
        } else {
            Err(report.to_string())
        }
    });
    merge("--yes");
    // Volumes with unique ids are adopted normally.
    admin(&cluster, &["cluster", "adopt-volumes", "--yes"]).ok();
    restart_gateways(&mut cluster).await;
    assert_files_intact(&cluster, &files, "after the merge").await;
}

/// Kills the only master and all volume servers, and wipes the disks of the master and of `servers`.
fn kill_and_wipe(cluster: &mut Cluster, servers: &[&str]) {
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
fn replication_states(cluster: &Cluster) -> Vec<(u64, bool)> {
    let non_empty = volumes(cluster).into_iter().filter(|volume| volume["needles"].as_u64() > Some(0));
    // A replica is `filling` while it is being copied, and `completing` while it fetches missing needles.
    let is_complete = |member: &&Value| {
        member["alive"] == true && member["filling"] == false && member["completing"] == false
    };
    let count = |volume: &Value| volume["members"].as_array().unwrap().iter().filter(is_complete).count();
    non_empty.map(|volume| (volume["id"].as_u64().unwrap(), count(&volume) >= 2)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_repair_keeps_data_of_merged_volumes() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let topology =
        Topology { masters: 1, volume_servers: 3, filers: 1, gateways: 1, replicas: 2, on_postgres: false };
    let mut cluster = Cluster::start_with(topology, without_healing).await;
    // Start new masters twice, each time with only two empty servers. Then keep the first server of one pair
    // and the second of the other.
    let mut files = Vec::new();
    for (servers, name) in [
        (["volume-server-1", "volume-server-2"], "first"),
        (["volume-server-2", "volume-server-3"], "second"),
    ] {
        kill_and_wipe(&mut cluster, &servers);
        cluster.start_one("master-1");
        servers.iter().for_each(|server| cluster.start_one(server));
        restart_gateways(&mut cluster).await;
        files.extend(store_files(&cluster, name, seed + files.len() as u64).await);
    }
    kill_and_wipe(&mut cluster, &["volume-server-2"]);
    cluster.start_all();
    cluster.wait_healthy().await;
    let report = admin(&cluster, &["--json", "cluster", "adopt-volumes", "--yes"]).ok().json();
    let skipped_count = &report["left"];
    assert_eq!((skipped_count, report["volumes"].as_u64() > Some(0)), (&0.into(), true), "{report}");

    // This server's data exists nowhere else, and the repair will try to restore two replicas without it.
    cluster.process("volume-server-3").kill();
    eventually("the reachable volumes have two replicas again", START_TIMEOUT * 2, || {
        let states = replication_states(&cluster);
        if !states.is_empty() && states.iter().all(|(_, is_replicated)| *is_replicated) {
            return Ok(());
        }
        let output = admin(&cluster, &["volume", "repair", "--all", "--yes"]);
        Err(format!("{states:?}\n{}{}", output.text(), output.stderr))
    });
    cluster.start_one("volume-server-3");
    cluster.wait_healthy().await;
    restart_gateways(&mut cluster).await;
    assert_files_intact(&cluster, &files, "after a repair while one server was down").await;

    eventually("all replicas are complete", START_TIMEOUT * 2, || {
        let current_volumes = volumes(&cluster);
        let is_incomplete = |volume: &&Value| {
            volume["members"].as_array().unwrap().iter().any(|member| member["incomplete"] == true)
        };
        match current_volumes.iter().find(is_incomplete) {
            None => Ok(()),
            Some(volume) => {
                let output = admin(&cluster, &["volume", "repair", "--all", "--yes"]);
                Err(format!("{volume}\n{}{}", output.text(), output.stderr))
            }
        }
    });
}

fn members(cluster: &Cluster, group: &str) -> Vec<Value> {
    let report = admin(cluster, &["--json", "cluster", "members"]).ok().json();
    report[group].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_force_recover_restores_master_and_filer_groups() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let mut cluster = Cluster::start(Topology { masters: 3, ..Topology::FILERS }).await;
    let files = store_files(&cluster, "before", seed).await;
    cluster.wait_healthy().await;
    let survivors = ["master-1", "filer-1"];
    let directory = |cluster: &Cluster, name: &str| cluster.directory(name).to_str().unwrap().to_owned();
    for name in survivors {
        let dir = directory(&cluster, name);
        hay(&["cluster", "force-recover", "--dir", &dir, "--dry-run"], &[]).assert_fails_with(&["in use"]);
    }
    for name in ["master-2", "master-3", "filer-2", "filer-3"] {
        cluster.process(name).kill();
        cluster.wipe(name);
    }
    for name in survivors {
        cluster.process(name).kill();
        let dir = directory(&cluster, name);
        // Each port of a test cluster has a proxy, which accepts connections even if its process is dead.
        hay(&["cluster", "force-recover", "--dir", &dir, "--yes"], &[])
            .assert_fails_with(&["--ignore-reachable-members"]);
        let recover = ["cluster", "force-recover", "--dir", &dir, "--ignore-reachable-members"];
        let report = hay(&[&recover[..], &["--dry-run", "--json"]].concat(), &[]).ok().json();
        assert_eq!(report["removed"].as_array().map(Vec::len), Some(2), "{report}");
        assert_eq!((&report["had_vote"], &report["dry_run"]), (&true.into(), &true.into()), "{report}");
        hay(&recover, &[]).assert_fails_with(&["--yes"]);
        hay(&[&recover[..], &["--yes"]].concat(), &[]).ok();
        let repeated_output = hay(&[&recover[..], &["--yes"]].concat(), &[]).ok().text();
        assert!(repeated_output.contains("already the only member of its group"), "{repeated_output}");
        cluster.start_one(name);
    }
    cluster.wait_healthy().await;
    // The lost masters may have known more volumes. Usually there is nothing to adopt.
    admin(&cluster, &["cluster", "adopt-volumes", "--yes"]).ok();
    assert_files_intact(&cluster, &files, "with one master and one filer").await;
    let files_after_recovery = store_files(&cluster, "alone", seed + 100).await;
    assert_eq!((members(&cluster, "masters").len(), members(&cluster, "filers").len()), (1, 1));

    cluster.start_all();
    for (group, add) in [("masters", "add-master"), ("filers", "add-filer")] {
        eventually(&format!("three {group} are voters"), START_TIMEOUT * 2, || {
            let group_members = members(&cluster, group);
            for learner in group_members.iter().filter(|member| member["voter"] == false) {
                // This fails until the new member has caught up.
                admin(&cluster, &["cluster", add, learner["id"].as_str().unwrap()]);
            }
            let voters = group_members.iter().filter(|member| member["voter"] == true).count();
            if voters == 3 { Ok(()) } else { Err(format!("{group_members:?}")) }
        });
    }
    // The new members have the complete state.
    survivors.iter().for_each(|name| cluster.process(name).kill());
    restart_gateways(&mut cluster).await;
    assert_files_intact(&cluster, &files, "without the original survivor").await;
    assert_files_intact(&cluster, &files_after_recovery, "without the original survivor").await;
}
