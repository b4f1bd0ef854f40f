//! A group of three filers. The leader is killed, paused or replaced under load, and the clients' history
//! must stay linearizable.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::members::{admin, is_removed};
use crate::harness::{
    Cluster, START_WITHIN, Shape, Stopwatch, amount, back_within, cluster_turn, eventually, eventually_async,
    grows, seed,
};
use crate::histories::clients::Clients;

fn filers(cluster: &Cluster) -> Vec<Value> {
    let shown = admin(cluster, &["--json", "cluster", "members"]).ok().json();
    shown["filers"].as_array().unwrap().clone()
}

fn leader(cluster: &Cluster) -> String {
    let address = eventually("a filer leads", START_WITHIN, || {
        let status = cluster.status();
        let members = status["filers"].as_array().ok_or("no filers")?;
        let leads = members.iter().find(|member| member["leader"] == true).ok_or("nobody")?;
        Ok(leads["address"].as_str().unwrap().to_owned())
    });
    cluster.filer_at(&address)
}

fn id(member: &Value) -> String {
    member["id"].as_str().unwrap().to_owned()
}

/// Waits until `clients` have made `more` further changes.
pub(super) async fn goes_on(clients: &Clients, more: u64, what: &str) {
    grows(what, back_within(), more, || clients.changes()).await;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    /// SIGKILL.
    Killed,
    /// SIGSTOP, then SIGCONT once another filer is leader.
    Paused,
}

/// Applies the fault to the filer leader in each round, under a load of small writes and reads.
async fn harmed(harm: Harm, rounds: u64) {
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Shape::FILERS).await;
    let mut times = Vec::new();
    for round in 0..rounds {
        let when = format!("round {round}, {harm:?}, seed {seed}");
        cluster.wait_whole().await;
        let clients = Clients::start(&cluster.apis(), &format!("round-{round}"), random.random());
        goes_on(&clients, 50, "the load begins").await;
        let victim = leader(&cluster);
        let watch = Stopwatch::start();
        match harm {
            Harm::Killed => cluster.process(&victim).kill(),
            Harm::Paused => cluster.process(&victim).pause(),
        }
        // The probe starts after the fault, so no request already in flight can satisfy it.
        let (api, path) = (cluster.api(1), format!("probe-{round}"));
        // Retry, because a gateway gives up on a write before this time limit.
        eventually_async(&format!("{when}: a write without {victim}"), back_within(), || async {
            let answer = api.try_put(&path, "x").await.map_err(|error| error.to_string())?;
            if answer.is_success() { Ok(()) } else { Err(format!("{}: {}", answer.status, answer.text())) }
        })
        .await;
        times.push(watch.elapsed());
        goes_on(&clients, 50, &format!("{when}: changes go on without {victim}")).await;
        if harm == Harm::Paused {
            // It resumes with old calls pending, and considers itself leader until it hears from a peer.
            cluster.process(&victim).resume();
            goes_on(&clients, 50, &format!("{when}: changes go on with {victim}")).await;
        }
        let answered = clients.stop(&when).await;
        println!(
            "{when}: {victim}, writes back after {:.2?}; {answered} operations in order",
            times[times.len() - 1]
        );
        if harm == Harm::Killed {
            cluster.start_one(&victim);
        }
    }
    times.sort();
    println!(
        "{harm:?}: writes back: median {:.2?}, longest {:.2?}",
        times[times.len() / 2],
        times[times.len() - 1]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_writes_are_back_soon_after_the_death_of_the_leader() {
    let _turn = cluster_turn().await;
    harmed(Harm::Killed, amount("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_a_leader_that_was_stopped_tells_nobody_what_is_past() {
    let _turn = cluster_turn().await;
    harmed(Harm::Paused, amount("HAY_ROUNDS", 2, 20)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_a_wiped_one_gets_a_snapshot_and_takes_the_place_of_the_old() {
    let _turn = cluster_turn().await;
    let seed = seed();
    let mut cluster = Cluster::start(Shape::FILERS).await;
    for name in cluster.names("filer") {
        let token = eventually("each filer writes the token", START_WITHIN, || cluster.token_of(&name));
        assert_eq!(token, cluster.token_of("filer-1").unwrap(), "{name}");
        // Snapshot often, so that a new member cannot catch up from the log alone.
        cluster.process(&name).give(&["--snapshot-every", "100"]);
        cluster.process(&name).stop();
        cluster.start_one(&name);
        cluster.wait_whole().await;
    }
    let clients = Clients::start(&cluster.apis(), "members", seed);
    goes_on(&clients, 500, "the load begins").await;
    let before = filers(&cluster);
    assert!(before.iter().all(|member| member["voter"] == true), "{before:?}");

    // Pick a follower; the leader's removal is tested last.
    let leading = leader(&cluster);
    let victim = cluster.names("filer").into_iter().find(|name| *name != leading).unwrap();
    cluster.process(&victim).kill();
    cluster.wipe(&victim);
    let said = |cluster: &mut Cluster| std::fs::read_to_string(cluster.process(&victim).log_file()).unwrap();
    let said_before = said(&mut cluster).len();
    goes_on(&clients, 500, "changes go on").await;
    cluster.start_one(&victim);
    let joined = eventually("the new filer follows", START_WITHIN, || {
        let now = filers(&cluster);
        let new =
            now.iter().find(|member| member["voter"] == false && member["lag"].as_u64() < Some(50)).cloned();
        new.filter(|new| new["lag"].is_u64()).ok_or_else(|| format!("{now:?}"))
    });
    let since = said(&mut cluster).split_off(said_before);
    assert!(since.contains("installs a snapshot"), "it had all from the log: {since}");
    let address = joined["address"].as_str().unwrap().to_owned();
    let old =
        before.iter().find(|member| member["address"] == address.as_str()).expect("at the same address");
    admin(&cluster, &["cluster", "remove-filer", &address, "--dry-run"])
        .fails_naming(&[&id(old), &id(&joined)]);
    eventually("it gets a vote", START_WITHIN, || {
        let added = admin(&cluster, &["cluster", "add-filer", &address]);
        if added.code == Some(0) { Ok(()) } else { Err(added.stderr) }
    });
    admin(&cluster, &["cluster", "remove-filer", &id(old), "--yes"]).ok();
    eventually("it writes the token again", START_WITHIN, || cluster.token_of(&victim));

    // Remove the leader, after which the quorum needs the new member.
    let leads = filers(&cluster).into_iter().find(|member| member["leader"] == true).expect("somebody leads");
    eventually("the leader is removed", START_WITHIN, || {
        let removed = admin(&cluster, &["cluster", "remove-filer", &id(&leads), "--yes"]);
        let is_gone = removed.code == Some(0) || is_removed(&filers(&cluster), &leads);
        if is_gone { Ok(()) } else { Err(removed.stderr) }
    });
    goes_on(&clients, 100, "changes go on with two").await;
    let now = filers(&cluster);
    assert_eq!(now.len(), 2, "{now:?}");
    assert!(now.iter().all(|member| id(member) != id(&leads) && id(member) != id(old)), "{now:?}");
    println!("{} operations in order", clients.stop(&format!("members, seed {seed}")).await);
}
