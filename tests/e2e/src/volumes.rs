//! The operator commands for volumes: `hay volume create`, `seal`, `verify` and `compact`.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use crate::harness::{CommandOutput, Pattern, Server, StartOptions, eventually, hay, seed};

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn volumes(server: &Server) -> Vec<Value> {
    let listed = run(server, &["volume", "list", "--json"]).ok().json();
    listed["volumes"].as_array().unwrap().clone()
}

/// Returns the ids of the volumes in `state`.
fn ids_in_state(server: &Server, state: &str) -> Vec<String> {
    volumes(server)
        .iter()
        .filter(|volume| volume["state"] == state)
        .map(|volume| volume["id"].to_string())
        .collect()
}

/// Timeout for a change to take effect. The commands themselves wait only briefly.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until at least `at_least` volumes are writable and none is being created, and returns them.
fn wait_for_writable(server: &Server, at_least: usize) -> Vec<String> {
    eventually("enough volumes are writable", CHANGE_TIMEOUT, || {
        let (writable, creating) = (ids_in_state(server, "writable"), ids_in_state(server, "creating"));
        if writable.len() >= at_least && creating.is_empty() {
            Ok(writable)
        } else {
            Err(format!("{writable:?}, {creating:?}"))
        }
    })
}

/// Seals volumes and waits until none of them is writable.
fn seal(server: &Server, ids: &[String]) {
    let args: Vec<&str> =
        ["volume", "seal", "--yes"].into_iter().chain(ids.iter().map(String::as_str)).collect();
    run(server, &args).ok();
    eventually("the volumes are sealed", CHANGE_TIMEOUT, || {
        let writable = ids_in_state(server, "writable");
        if ids.iter().any(|id| writable.contains(id)) { Err(format!("{writable:?}")) } else { Ok(()) }
    });
}

#[test]
fn volumes_are_created_on_request_up_to_limit() {
    let server = Server::start();
    let before = wait_for_writable(&server, 4).len();
    let created = run(&server, &["volume", "create", "--json"]).ok().json();
    let classes: Vec<&str> = created["volumes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|volume| volume["class"].as_str().unwrap())
        .collect();
    assert_eq!(classes, ["small", "large"]);
    let stdout = run(&server, &["volume", "create", "--class", "small", "--count", "2"]).ok().text();
    // If creation is slow, the output reports it as still in progress.
    let is_creation = |line: &&str| line.starts_with("creat") && line.contains("for small contents on ");
    assert_eq!(stdout.lines().filter(is_creation).count(), 2, "{stdout}");
    assert_eq!(wait_for_writable(&server, before + 4).len(), before + 4);
    run(&server, &["volume", "create", "--class", "small", "--count", "40"])
        .assert_fails_with(&["so none was", "hay cluster status"]);
    assert_eq!(run(&server, &["volume", "create", "--count", "0"]).code, Some(2));
    assert_eq!(ids_in_state(&server, "writable").len(), before + 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_sealed_under_load_lose_no_write() {
    let (server, seed) = (Server::start(), seed());
    let file = move |writer: u64, n: u64| {
        let len = if n.is_multiple_of(40) { 700_000 } else { 500 + n };
        (format!("sealed/{writer}/{n}"), Pattern::new(seed + writer * 1000 + n, len))
    };
    let writers = (0..4).map(|writer| {
        let api = server.api();
        tokio::spawn(async move {
            for n in 0..200 {
                let (path, pattern) = file(writer, n);
                api.put(&path, pattern.bytes()).await.ok();
            }
        })
    });
    let writers: Vec<_> = writers.collect();
    let volume_id = wait_for_writable(&server, 4).remove(0);
    let dry_run = run(&server, &["volume", "seal", &volume_id, "--dry-run"]).ok().text();
    assert!(
        dry_run.contains("would be sealed") && ids_in_state(&server, "writable").contains(&volume_id),
        "{dry_run}"
    );
    run(&server, &["volume", "seal", &volume_id]).assert_fails_with(&["--yes"]);
    assert_eq!(run(&server, &["volume", "seal", &volume_id, "4000000000", "--yes"]).code, Some(3));
    assert!(ids_in_state(&server, "writable").contains(&volume_id), "an unknown id must prevent all sealing");
    let mut sealed = Vec::new();
    for _ in 0..3 {
        let current_ids = wait_for_writable(&server, 1);
        seal(&server, &current_ids);
        sealed.extend(current_ids);
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let still_writable = wait_for_writable(&server, 1);
    assert!(sealed.iter().all(|volume| !still_writable.contains(volume)), "{sealed:?} {still_writable:?}");
    for (writer, n) in (0..4).flat_map(|writer| (0..200).map(move |n| (writer, n))) {
        let (path, pattern) = file(writer, n);
        assert!(pattern.matches(&server.api().get(&path).await.ok().body), "{path}");
    }
}

/// Corrupts the first needle of the fullest volume, so that other needles follow it. Returns the volume's id.
fn corrupt_first_needle(server: &Server) -> String {
    let files = fs::read_dir(server.dir().join("volume")).unwrap().map(|entry| entry.unwrap().path());
    let volumes = files.filter(|path| path.extension().is_some_and(|extension| extension == "vol"));
    let read = volumes.map(|path| (fs::read(&path).unwrap(), path));
    let (mut bytes, path) = read.max_by_key(|(bytes, _)| bytes.iter().rposition(|byte| *byte != 0)).unwrap();
    // The first needle starts at offset 4128 and has a 40-byte header.
    let first_data = 4128 + 40;
    bytes[first_data] ^= 1;
    fs::write(&path, bytes).unwrap();
    path.file_stem().unwrap().to_str().unwrap().trim_start_matches('0').to_owned()
}

#[tokio::test]
async fn volumes_with_corruption_are_read_only_with_reason() {
    let mut server = Server::start_with(StartOptions::unstaged());
    for n in 0..20 {
        server.api().put(&format!("trusted/{n}"), format!("content {n}")).await.ok();
    }
    // A kill writes no checkpoint, so the next start reads the entire volume.
    server.kill();
    let damaged = corrupt_first_needle(&server);
    server.restart();
    eventually("the read-only reason is shown", CHANGE_TIMEOUT, || {
        let shown = run(&server, &["volume", "show", &damaged]).ok().text();
        let is_reason = |line: &str| line.contains("read-only") && line.contains("below its synced length");
        if shown.lines().any(is_reason) { Ok(()) } else { Err(shown) }
    });
    eventually("automatic repair leaves the only replica as it is", CHANGE_TIMEOUT, || {
        let status = run(&server, &["cluster", "status"]).text();
        if status.contains("a replica is corrupt and no other is intact") { Ok(()) } else { Err(status) }
    });
    server.api().put("trusted/elsewhere", "stored in another volume").await.ok();
}

#[tokio::test]
async fn volumes_verify_exit_code_reports_corruption() {
    let mut server = Server::start_with(StartOptions::unstaged());
    for n in 0..20 {
        server.api().put(&format!("verified/{n}"), format!("content {n}")).await.ok();
    }
    let clean = run(&server, &["volume", "verify", "--all", "--wait"]).ok().text();
    assert!(clean.lines().all(|line| line.contains("verification finished: ")), "{clean}");
    assert!(server.stop().success());
    let damaged = corrupt_first_needle(&server);
    server.restart();
    let verify_damaged = run(&server, &["volume", "verify", &damaged, "--wait", "--json"]);
    let report = verify_damaged.json();
    assert_eq!(verify_damaged.code, Some(1), "{report}");
    assert_eq!(report["volumes"][0]["servers"][0]["damaged"], 1, "{report}");
    let verify_all = run(&server, &["volume", "verify", "--all", "--wait"]);
    assert_eq!(verify_all.code, Some(1));
    assert!(verify_all.text().contains("1 corrupt record found"), "{}", verify_all.text());
    // Without --wait, the command only starts the verification.
    run(&server, &["volume", "verify", &damaged]).ok();
    assert_eq!(run(&server, &["volume", "verify", "4000000000"]).code, Some(3));
    assert_eq!(run(&server, &["volume", "verify"]).code, Some(2));
}

#[tokio::test]
async fn volumes_are_compacted_after_sealing() {
    let server = Server::start_with(StartOptions::unstaged());
    for n in 0..20 {
        server.api().put(&format!("compacted/{n}"), format!("content {n}")).await.ok();
    }
    let is_used = |volume: &&Value| volume["needles"].as_u64().is_some_and(|needles| needles > 0);
    let used_id = eventually("a volume reports needles", CHANGE_TIMEOUT, || {
        let all = volumes(&server);
        all.iter().find(is_used).map(|volume| volume["id"].to_string()).ok_or_else(|| format!("{all:?}"))
    });
    run(&server, &["volume", "compact", &used_id])
        .assert_fails_with(&["still takes writes", "hay volume seal"]);
    seal(&server, std::slice::from_ref(&used_id));
    let stdout = run(&server, &["volume", "compact", &used_id, "--wait"]).ok().text();
    assert!(stdout.contains("compaction finished: "), "{stdout}");
    run(&server, &["volume", "compact", "--all", "--wait"]).ok();
    for n in 0..20 {
        assert_eq!(server.api().get(&format!("compacted/{n}")).await.ok().body, format!("content {n}"));
    }
}
