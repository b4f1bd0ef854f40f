//! A group of three filers. The leader is killed, paused or replaced under load, and the clients' history
//! must stay linearizable.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::members::{admin, is_removed};
use crate::harness::{
    Cluster, START_TIMEOUT, Stopwatch, Topology, budgeted_rounds, cluster_permit, eventually,
    eventually_async, recovery_timeout, seed, test_size, wait_for_progress,
};
use crate::histories::clients::Clients;

fn filers(cluster: &Cluster) -> Vec<Value> {
    let listing = admin(cluster, &["--json", "cluster", "members"]).ok().json();
    listing["filers"].as_array().unwrap().clone()
}

pub(super) fn leader(cluster: &Cluster) -> String {
    let address = eventually("a filer is leader", START_TIMEOUT, || {
        let status = cluster.status();
        let members = status["filers"].as_array().ok_or("no filers")?;
        let current_leader = members.iter().find(|member| member["leader"] == true).ok_or("no leader")?;
        Ok(current_leader["address"].as_str().unwrap().to_owned())
    });
    cluster.filer_at(&address)
}

fn id(member: &Value) -> String {
    member["id"].as_str().unwrap().to_owned()
}

/// Waits until `clients` have made `count` further changes.
pub(super) async fn assert_progress(clients: &Clients, count: u64, description: &str) {
    wait_for_progress(description, recovery_timeout(), count, || clients.changes()).await;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// SIGKILL.
    Killed,
    /// SIGSTOP, then SIGCONT once another filer is leader.
    Paused,
}

/// Applies the fault to the filer leader in each round, under a load of small writes and reads.
async fn run_with_fault(fault: Fault, rounds: u64) {
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Topology::FILERS).await;
    let mut times = Vec::new();
    for round in budgeted_rounds(rounds) {
        let context = format!("round {round}, {fault:?}, seed {seed}");
        cluster.wait_healthy().await;
        let clients = Clients::start(&cluster.apis(), &format!("round-{round}"), random.random());
        assert_progress(&clients, 50, "the load starts").await;
        let victim = leader(&cluster);
        let watch = Stopwatch::start();
        match fault {
            Fault::Killed => cluster.process(&victim).kill(),
            Fault::Paused => cluster.process(&victim).pause(),
        }
        // The probe starts after the fault, so no request already in flight can satisfy it.
        let (api, path) = (cluster.api(1), format!("probe-{round}"));
        // Retry, because a gateway gives up on a write before this time limit.
        eventually_async(&format!("{context}: a write without {victim}"), recovery_timeout(), || async {
            let response = api.try_put(&path, "x").await.map_err(|error| error.to_string())?;
            if response.is_success() {
                Ok(())
            } else {
                Err(format!("{}: {}", response.status, response.text()))
            }
        })
        .await;
        times.push(watch.elapsed());
        assert_progress(&clients, 50, &format!("{context}: writes continue without {victim}")).await;
        if fault == Fault::Paused {
            // It resumes with old calls pending, and considers itself leader until it hears from a peer.
            cluster.process(&victim).resume();
            assert_progress(&clients, 50, &format!("{context}: writes continue with {victim}")).await;
        }
        let operation_count = clients.stop(&context).await;
        println!(
            "{context}: {victim}, writes resumed after {:.2?}; {operation_count} operations are linearizable",
            times[times.len() - 1]
        );
        if fault == Fault::Killed {
            cluster.start_one(&victim);
        }
    }
    times.sort();
    println!(
        "{fault:?}: time until writes resume: median {:.2?}, longest {:.2?}",
        times[times.len() / 2],
        times[times.len() - 1]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_resume_writes_after_leader_crash() {
    let _permit = cluster_permit().await;
    run_with_fault(Fault::Killed, test_size("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_serve_no_stale_reads_after_leader_pause() {
    let _permit = cluster_permit().await;
    run_with_fault(Fault::Paused, test_size("HAY_ROUNDS", 2, 20)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_replace_wiped_member_from_snapshot() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let mut cluster = Cluster::start(Topology::FILERS).await;
    for name in cluster.names("filer") {
        let token = eventually("each filer writes the token", START_TIMEOUT, || cluster.token_of(&name));
        assert_eq!(token, cluster.token_of("filer-1").unwrap(), "{name}");
        // Snapshot often, so that a new member cannot catch up from the log alone.
        cluster.process(&name).add_args(&["--snapshot-every", "100"]);
        cluster.process(&name).stop();
        cluster.start_one(&name);
        cluster.wait_healthy().await;
    }
    let clients = Clients::start(&cluster.apis(), "members", seed);
    assert_progress(&clients, 500, "the load starts").await;
    let initial_members = filers(&cluster);
    assert!(initial_members.iter().all(|member| member["voter"] == true), "{initial_members:?}");

    // Pick a follower; the leader's removal is tested last.
    let leader_name = leader(&cluster);
    let victim = cluster.names("filer").into_iter().find(|name| *name != leader_name).unwrap();
    cluster.process(&victim).kill();
    cluster.wipe(&victim);
    let read_log =
        |cluster: &mut Cluster| std::fs::read_to_string(cluster.process(&victim).log_file()).unwrap();
    let log_offset = read_log(&mut cluster).len();
    assert_progress(&clients, 500, "writes continue").await;
    cluster.start_one(&victim);
    let new_member = eventually("the new filer catches up", START_TIMEOUT, || {
        let current_members = filers(&cluster);
        let learner = current_members
            .iter()
            .find(|member| member["voter"] == false && member["lag"].as_u64() < Some(50))
            .cloned();
        learner.filter(|learner| learner["lag"].is_u64()).ok_or_else(|| format!("{current_members:?}"))
    });
    let new_log = read_log(&mut cluster).split_off(log_offset);
    assert!(new_log.contains("installing snapshot"), "no snapshot was installed: {new_log}");
    let address = new_member["address"].as_str().unwrap().to_owned();
    let old_member = initial_members
        .iter()
        .find(|member| member["address"] == address.as_str())
        .expect("an old member at the same address");
    admin(&cluster, &["cluster", "remove-filer", &address, "--dry-run"])
        .assert_fails_with(&[&id(old_member), &id(&new_member)]);
    eventually("the new member becomes a voter", START_TIMEOUT, || {
        let added = admin(&cluster, &["cluster", "add-filer", &address]);
        if added.code == Some(0) { Ok(()) } else { Err(added.stderr) }
    });
    admin(&cluster, &["cluster", "remove-filer", &id(old_member), "--yes"]).ok();
    eventually("the new filer writes the token", START_TIMEOUT, || cluster.token_of(&victim));

    // Remove the leader, after which the quorum needs the new member.
    let current_leader =
        filers(&cluster).into_iter().find(|member| member["leader"] == true).expect("a leader is elected");
    eventually("the leader is removed", START_TIMEOUT, || {
        let removed = admin(&cluster, &["cluster", "remove-filer", &id(&current_leader), "--yes"]);
        let is_removed_now = removed.code == Some(0) || is_removed(&filers(&cluster), &current_leader);
        if is_removed_now { Ok(()) } else { Err(removed.stderr) }
    });
    assert_progress(&clients, 100, "writes continue with two filers").await;
    let current_members = filers(&cluster);
    assert_eq!(current_members.len(), 2, "{current_members:?}");
    assert!(
        current_members
            .iter()
            .all(|member| id(member) != id(&current_leader) && id(member) != id(old_member)),
        "{current_members:?}"
    );
    println!("{} operations are linearizable", clients.stop(&format!("members, seed {seed}")).await);
}
