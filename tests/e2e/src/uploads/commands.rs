//! Resuming large uploads with `hay put`, and the `hay upload` commands.

use std::process::{Command, Stdio};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::{MIB, begin, complete, run, send, tenant};
use crate::harness::{
    Api, ChildGuard, Pattern, Server, eventually_async, hay, hay_binary, load_permit, seed, sha256_hex,
    shared_server,
};

const CHUNK: usize = 8 * MIB;
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// Bytes to wait for: more chunks than `hay put` sends concurrently.
const RECEIVED_BYTES_MIN: u64 = 6 * CHUNK as u64;

/// Waits until the only upload has received `RECEIVED_BYTES_MIN` bytes.
async fn wait_for_chunks(api: &Api) {
    eventually_async("several chunks have arrived", START_TIMEOUT, || async {
        let listed = api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
        let bytes = listed["uploads"][0]["received_bytes"].as_u64();
        if bytes >= Some(RECEIVED_BYTES_MIN) { Ok(()) } else { Err(listed.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_by_hay_put_resume_after_either_side_is_killed() {
    let _permit = load_permit().await;
    let mut server = Server::start();
    let dir = tempfile::tempdir().unwrap();
    let (file, pattern) = (dir.path().join("file"), Pattern::new(seed(), 24 * CHUNK as u64 + 11));
    std::fs::write(&file, pattern.bytes()).unwrap();
    let (file, total_chunks) = (file.to_str().unwrap(), 25.0);
    let credentials = server.credentials();
    let put = || {
        let mut command = Command::new(hay_binary());
        // Throttle it, so that it does not finish before the kill.
        command.args(["put", "--bandwidth", "32MiB", file, "/large"]).env("HAY_CREDENTIALS", &credentials);
        command.env_remove("HAY_SERVER").env_remove("HAY_TOKEN");
        ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    let killed = put();
    wait_for_chunks(&server.api()).await;
    drop(killed);

    let mut failed = put();
    wait_for_chunks(&server.api()).await;
    server.kill();
    assert!(!failed.0.wait().unwrap().success(), "the command must fail without a server");
    server.restart();
    wait_for_chunks(&server.api()).await;

    hay(&["put", file, "/large"], &[("HAY_CREDENTIALS", credentials.to_str().unwrap())]).ok();
    assert!(pattern.matches(&server.api().get("large").await.ok().body));
    let chunks_sent = server.metrics().sum("hay_gateway_chunks_total");
    assert!(chunks_sent < total_chunks, "{chunks_sent} chunks were sent, of {total_chunks}");
    let remaining = server.api().send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
    assert_eq!(remaining["uploads"], json!([]));
}

#[tokio::test]
async fn uploads_cli_lists_resumes_and_aborts() {
    let server = shared_server();
    let api = tenant("uploads-commands");
    let dir = tempfile::tempdir().unwrap();
    let (file, pattern) = (dir.path().join("file"), Pattern::new(seed(), CHUNK as u64 + 11));
    std::fs::write(&file, pattern.bytes()).unwrap();
    let file = file.to_str().unwrap();
    let id = begin(&api, "deep/large", CHUNK + 11, CHUNK).await;
    send(&api, &id, 1, &pattern.bytes()[CHUNK..]).await.ok();
    let shown = run(&api, &["upload", "list"]).ok().text();
    assert!(shown.contains(&id) && shown.contains("deep/large"), "{shown}");
    let listed: Value = run(&api, &["upload", "list", "--json"]).ok().json();
    assert_eq!(listed["uploads"][0]["received_bytes"], 11);

    let other = dir.path().join("other");
    std::fs::write(&other, "another").unwrap();
    run(&api, &["upload", "resume", &id, other.to_str().unwrap()])
        .assert_fails_with(&["does not match the upload"]);
    run(&api, &["upload", "resume", &id, file]).ok();
    assert!(pattern.matches(&api.get("deep/large").await.ok().body));

    let id = begin(&api, "aborted", 5, CHUNK).await;
    run(&api, &["upload", "abort", &id]).ok();
    run(&api, &["upload", "abort", &id]).assert_fails_with(&["upload not found"]);
    assert_eq!(run(&api, &["upload", "list", "--json"]).ok().json()["uploads"], json!([]));

    // An upload started by another key counts against the same quota, so the tenant can list and abort it.
    let admin = server.credentials();
    let create = ["key", "create", "uploads-commands", "second"];
    let token = hay(&create, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
    let id = begin(&api.with_token(Some(token.trim())), "another's", 5, CHUNK).await;
    run(&api, &["upload", "abort", &id]).assert_fails_with(&["upload not found"]);
    let list_all_uploads =
        || run(&api, &["upload", "list", "--all", "--json"]).ok().json()["uploads"].clone();
    let listed = list_all_uploads();
    run(&api, &["upload", "abort", listed[0]["upload_id"].as_str().unwrap()]).ok();
    assert_eq!((&listed[0]["path"], list_all_uploads()), (&json!("another's"), json!([])));
}

/// The ETags of these files are computed from the uploaded chunks rather than from 8 MiB chunks.
#[tokio::test]
async fn uploads_in_chunks_of_any_size_are_verified_by_every_command() {
    let _server = shared_server();
    let api = tenant("uploads-cut");
    let dir = tempfile::tempdir().unwrap();
    for (size, chunk) in [(13 * MIB, 5 * MIB), (MIB + 1, MIB / 4), (17 * MIB, MIB / 4)] {
        let (pattern, path) = (Pattern::new(seed(), size as u64), format!("/of-{size}"));
        let file = pattern.bytes();
        let id = begin(&api, &path, size, chunk).await;
        for (number, bytes) in file.chunks(chunk).enumerate() {
            send(&api, &id, number, bytes).await.ok();
        }
        let etag = complete(&api, &id).await.ok().etag();

        let local = dir.path().join(size.to_string());
        let local = local.to_str().unwrap();
        run(&api, &["get", &path, local]).ok();
        assert!(pattern.matches(&std::fs::read(local).unwrap()), "{size} bytes by get");
        assert!(pattern.matches(&run(&api, &["cat", &path]).ok().stdout), "{size} bytes by cat");
        run(&api, &["diff", local, &path]).ok();
        let mut other = file.clone();
        other[size - 1] ^= 1;
        std::fs::write(local, other).unwrap();
        let diff_output = run(&api, &["diff", local, &path]);
        assert_eq!(
            (diff_output.code, diff_output.text().contains("differs")),
            (Some(1), true),
            "{}",
            diff_output.text()
        );

        let chunk_json = |(number, bytes): (usize, &[u8])| json!({ "hash": sha256_hex(bytes), "offset": number * chunk, "size": bytes.len() });
        let expected: Vec<Value> = file.chunks(chunk).enumerate().map(chunk_json).collect();
        let stat = run(&api, &["stat", "--json", "--chunks", &path]).ok().json();
        assert_eq!(
            (&stat["chunks"], etag.trim_matches('"')),
            (&json!(expected), stat["etag"].as_str().unwrap())
        );
        let page = format!("/api/nfs/chunks{path}?limit=2&after={chunk}");
        let page = api.send(Method::GET, &page, &[], "").await.ok().json();
        assert_eq!((&page["etag"], &page["size"]), (&json!(etag), &json!(size)));
        assert_eq!(page["chunks"], json!(expected[1..3]));
        assert_eq!(page["next"], json!((3 * chunk < size).then_some(3 * chunk)));
    }
    run(&api, &["stat", "--chunks", "/"]).assert_fails_with(&["only files have chunks"]);
}
