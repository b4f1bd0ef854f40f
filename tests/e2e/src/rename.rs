//! Renames through the HTTP API and `hay mv`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt, stream};
use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, Pattern, Response, Server, hay, seed, shared_server};

async fn rename(api: &Api, from: &str, to: &str, headers: &[(&str, &str)], replace: bool) -> Response {
    let body = json!({ "from": from, "to": to, "replace": replace }).to_string();
    api.send(Method::POST, "/api/nfs/rename", headers, body).await
}

#[tokio::test]
async fn rename_honors_preconditions_and_rejects_conflicts() {
    let server = shared_server();
    let api = server.api();
    let large = Pattern::new(seed(), 9 << 20);
    api.put("mv/a/large ü", large.bytes()).await.ok();
    let etag = api.put("mv/f", "one").await.ok().etag();
    api.put("mv/g", "two").await.ok();

    rename(&api, "mv/f", "mv/g", &[], false).await.refused(409, "already_exists");
    rename(&api, "mv/f", "mv/h", &[("if-match", "\"00\"")], false).await.refused(412, "precondition_failed");
    rename(&api, "mv/f", "mv/h", &[("if-none-match", "*")], false).await.refused(400, "invalid_argument");
    let retry_headers = [("if-match", etag.as_str()), ("idempotency-key", "rename-1")];
    for _ in 0..2 {
        let done = rename(&api, "mv/f", "/mv/g", &retry_headers, true).await.ok().json();
        assert_eq!(done, json!({ "from": "mv/f", "to": "mv/g", "replaced": true }));
    }
    assert_eq!(api.get("mv/g").await.ok().body, "one");
    api.get("mv/f").await.refused(404, "not_found");

    let moved = rename(&api, "tenant:default/mv/a/", "tenant:default/mv/far/off/b/", &[], false).await.ok();
    assert_eq!(moved.json()["to"], "tenant:default/mv/far/off/b/");
    assert!(large.matches(&api.get("mv/far/off/b/large ü").await.ok().body));
    for (from, to, status, code) in [
        ("mv/far/", "mv/far/", 400, "invalid_argument"),
        ("mv/far/", "mv/far/off/x/", 400, "invalid_argument"),
        ("mv/far/off/", "mv/far/", 409, "directory_not_empty"),
        ("mv/far/", "mv/g/", 409, "not_directory"),
        ("mv/g", "mv/far", 409, "is_directory"),
        ("mv/none", "mv/x", 404, "not_found"),
        ("mv/g", "mv/../x", 400, "invalid_path"),
        ("mv/g", "tenant:nobody/x", 404, "not_found"),
    ] {
        rename(&api, from, to, &[], true).await.refused(status, code);
    }
}

#[test]
fn rename_cli_moves_into_existing_directory() {
    let server = shared_server();
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]);
    run(&["mkdir", "/cli-mv/in", "/cli-mv/dir/deep"]).ok();
    let file = server.credentials();
    run(&["put", file.to_str().unwrap(), "/cli-mv/f"]).ok();
    run(&["mv", "/cli-mv/f", "/cli-mv/in"]).ok();
    run(&["mv", "/cli-mv/in/f", "/cli-mv/g"]).ok();
    run(&["mv", "/cli-mv/dir", "/cli-mv/in"]).ok();
    run(&["mv", "/cli-mv/in", "/cli-mv/out"]).ok();
    let listed = run(&["ls", "-r", "/cli-mv"]).ok().text();
    for name in ["g", "out/dir/deep"] {
        assert!(listed.contains(name), "{listed}");
    }
    assert!(!listed.contains("in/"), "{listed}");
    assert_eq!(run(&["mv", "/cli-mv/none", "/cli-mv/x"]).code, Some(3));
    run(&["mv", "/cli-mv/out", "/cli-mv/out/dir"]).assert_fails_with(&["into itself"]);
}

/// Enough files that the background job needs several Raft commands to move them.
const FILES: usize = 4_500;

#[tokio::test]
async fn rename_of_large_directory_is_atomic_across_kill() {
    let mut server = Server::start();
    let api = server.api();
    let put = |n: usize| {
        let api = api.clone();
        async move { api.put(&format!("old/d{}/f{n}", n % 10), format!("file {n}")).await.ok() }
    };
    stream::iter(0..FILES).map(put).buffer_unordered(64).for_each(|_| async {}).await;
    let total = api.list_all("old", true, 10_000).await.len();
    assert_eq!(total, FILES + 10);

    // Concurrent listings of either name must see all entries or none.
    let done = Arc::new(AtomicBool::new(false));
    let poll_listing = |name: &'static str| {
        let (api, done) = (api.clone(), done.clone());
        async move {
            let mut entry_counts = Vec::new();
            while !done.load(Ordering::Relaxed) {
                let page = api.list_page(name, "recursive=true&limit=10000").await;
                entry_counts.push(match page.status {
                    404 => 0,
                    _ => page.ok().json()["entries"].as_array().unwrap().len(),
                });
            }
            entry_counts
        }
    };
    let renaming = async {
        rename(&api, "old/", "new/name/", &[], false).await.ok();
        // The rename is visible immediately, even if the rows have not all moved yet.
        let files = [0, 1, FILES / 2, FILES - 1];
        for n in files {
            let path = format!("d{}/f{n}", n % 10);
            assert_eq!(api.get(&format!("new/name/{path}")).await.ok().body, format!("file {n}"));
            api.get(&format!("old/{path}")).await.refused(404, "not_found");
        }
        done.store(true, Ordering::Relaxed);
    };
    let (old, new, ()) = tokio::join!(poll_listing("old"), poll_listing("new/name"), renaming);
    for entry_counts in [old, new] {
        assert!(
            entry_counts.iter().all(|count| *count == 0 || *count == total),
            "a partial rename was visible: {entry_counts:?}"
        );
    }

    // Kill the server while rows may still be moving.
    rename(&api, "new/", "newer/", &[], false).await;
    server.kill();
    server.restart();
    let api = server.api();
    let names = api.list_all("", false, 10).await;
    assert_eq!(names.len(), 1, "expected exactly one name: {names:?}");
    let name = names[0].0.trim_end_matches('/');
    assert_eq!(api.list_all(&format!("{name}/name"), true, 10_000).await.len(), total);
}
