//! When data in volumes is unreadable, the status, the log and the exit codes report it and its cause.

use std::fs;

use serde_json::Value;

use super::empty_start::{store_file_in_volume, wait_for_log};
use super::members::admin;
use crate::harness::{
    Cluster, Pattern, START_TIMEOUT, Server, StartOptions, Topology, cluster_permit, eventually, hay, seed,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_loss_of_only_replica_degrades_status() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology { filers: 1, gateways: 1, ..Topology::FILERS }).await;
    store_file_in_volume(&cluster).await;
    admin(&cluster, &["cluster", "status"]).ok();
    cluster.process("volume-server-1").kill();
    cluster.wipe("volume-server-1");
    cluster.start_all();
    eventually("the status is degraded", START_TIMEOUT, || {
        let status = cluster.status();
        // The filer finds the loss before the masters declare the server dead.
        let is_dead = status["warnings"].to_string().contains("no intact replica");
        let is_found = status["degraded"] == true && status["ready"] == true && is_dead;
        if is_found { Ok(()) } else { Err(status.to_string()) }
    });
    let status = admin(&cluster, &["cluster", "status"]);
    assert_eq!(status.code, Some(1));
    for words in ["state       critical", "no intact replica is available"] {
        assert!(status.text().contains(words), "{}", status.text());
    }
    admin(&cluster, &["volume", "repair", "--all", "--yes"]).assert_fails_with(&["restart one first"]);
    let key = cluster.directory("cluster.key");
    let source = ["--masters", &cluster.masters()[0], "--cluster-key", key.to_str().unwrap()];
    let listing = hay(&[&["filer", "find-backup", "--list"], &source[..]].concat(), &[]);
    assert_eq!(listing.code, Some(6), "a lost volume may hold a backup: {listing:?}");
    // Other data can be stored and read, so probes must keep passing.
    admin(&cluster, &["wait"]).ok();
    wait_for_log(&mut cluster, "master-1", "volumes are unreadable");
}

#[tokio::test]
async fn verify_fails_for_a_corrupt_journal_or_state_file() {
    let mut start = StartOptions::unstaged();
    start.args.extend(["--gc-grace".into(), "1s".into()]);
    let mut server = Server::start_with(start);
    let credentials = server.credentials();
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", credentials.to_str().unwrap())]);
    // Each volume gets too little garbage to be compacted.
    for n in 0..40 {
        server.api().put(&n.to_string(), Pattern::new(seed().wrapping_add(n), 1_000).bytes()).await.ok();
    }
    let listing = run(&["volume", "list", "--json"]).ok().json();
    let id = |volume: &Value| volume["id"].to_string();
    let ids: Vec<String> = listing["volumes"].as_array().unwrap().iter().map(id).collect();
    let seal = ["volume", "seal", "--yes"].into_iter().chain(ids.iter().map(String::as_str));
    run(&seal.collect::<Vec<_>>()).ok();
    server.api().delete("0").await.ok();
    let (journal, mut bytes) = eventually("the deletion is in a journal", START_TIMEOUT, || {
        let files = fs::read_dir(server.dir().join("volume")).unwrap().map(|entry| entry.unwrap().path());
        let mut journals =
            files.filter(|path| path.extension().is_some_and(|extension| extension == "tombstones"));
        let path = journals.next().ok_or("there is no journal")?;
        let bytes = fs::read(&path).unwrap();
        if bytes.is_empty() { Err("the journal is empty".to_owned()) } else { Ok((path, bytes)) }
    });
    let id = journal.file_stem().unwrap().to_str().unwrap().trim_start_matches('0');
    let assert_verify_reports = |words: &str| {
        let result = run(&["volume", "verify", id, "--wait"]);
        assert!(result.code == Some(1) && result.text().contains(words), "{result:?}\n{}", result.text());
    };

    fs::write(journal.with_extension("state"), "corrupt").unwrap();
    assert_verify_reports("the state file was corrupt");
    run(&["volume", "verify", id, "--wait"]).ok();

    bytes[8] ^= 1;
    fs::write(&journal, bytes).unwrap();
    assert_verify_reports("the deletion journal is corrupt");
    assert!(server.stop().success());
}
