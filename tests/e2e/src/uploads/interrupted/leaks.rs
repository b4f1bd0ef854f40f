//! Leak check: after all clients have finished, the server holds only their files.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, Server, eventually, eventually_async, hay};

const RELEASE_TIMEOUT: Duration = Duration::from_secs(180);
/// The shortest interval between runs of the garbage collector.
const GC_INTERVAL: Duration = Duration::from_millis(500);

/// Asserts that the server has exactly these files, given as path and size, and has leaked no memory,
/// uploads, references or needles.
pub async fn assert_no_leaks(server: &Server, files: &[(String, usize)], chunk_size: usize) {
    let api = server.api();
    eventually("all memory is free", RELEASE_TIMEOUT, || {
        let metrics = server.metrics();
        let held = ["hay_gateway_buffer_bytes", "hay_gateway_spilled_bytes"].map(|name| metrics.sum(name));
        if held == [0.0; 2] { Ok(()) } else { Err(format!("{held:?} bytes are still held")) }
    });
    abort_abandoned_uploads(&api).await;

    let mut expected: Vec<String> = files.iter().map(|(path, _)| path.clone()).collect();
    expected.sort();
    let listed = api.list_all("interrupted", true, 1_000).await;
    let file_entries = listed.into_iter().filter(|(_, kind)| kind == "file");
    let mut listed: Vec<String> =
        file_entries.map(|(path, _)| path.trim_start_matches('/').to_owned()).collect();
    listed.sort();
    assert_eq!(listed, expected);

    let filer = wait_for_gc(&api).await;
    let bytes: usize = files.iter().map(|(_, size)| size).sum();
    let chunks: usize = files.iter().map(|(_, size)| size.div_ceil(chunk_size)).sum();
    let usage = api.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json();
    let stored = ["logical_bytes", "files", "uploading_bytes"].map(|name| usage[name].clone());
    assert_eq!(stored, [json!(bytes), json!(files.len()), json!(0)], "{usage}");
    let held = ["references", "contents_owned", "manifests_unpublished"].map(|name| filer[name].clone());
    assert_eq!(held, [json!(chunks), json!(chunks), json!(0)], "{filer}");
    eventually_async("small contents are in volumes", RELEASE_TIMEOUT, || async {
        let staging = api.status().await["filer"]["staging"].clone();
        if staging["contents"] == 0 { Ok(()) } else { Err(staging.to_string()) }
    })
    .await;
    let orphans = orphans(server);
    // In the report, `young` counts unreferenced needles that are too recent to
    // count as orphans, and `unread_copies` the stored contents that could not be read.
    assert_eq!(orphans["orphans"], 0, "{orphans}");
    // A hedged append may leave its needle in two volumes.
    let hedges = server.metrics().sum("hay_gateway_hedges_total") as u64;
    assert!(orphans["young"].as_u64().is_some_and(|young| young <= hedges), "{orphans}, {hedges} hedges");
    assert_eq!(orphans["unread_copies"], 0, "{orphans}");
}

/// Waits until every collectable copy is gone. If the filer refused a commit that may still be retried, its
/// copies remain until the gateway's session ends.
async fn wait_for_gc(api: &Api) -> Value {
    let read_counters = || async {
        let filer = api.status().await["filer"].clone();
        let number = |value: &Value| value.as_u64().unwrap_or_else(|| panic!("{filer}"));
        let counts = [&filer["copies"], &filer["contents_owned"], &filer["delete_queue"]].map(number);
        // `manifests_draining` counts deleted manifests that still hold references, and `condemned` the copies
        // marked for deletion.
        let pending_manifests =
            number(&filer["manifests_unpublished"]) + number(&filer["manifests_draining"]);
        let pending = pending_manifests + number(&filer["garbage"]["condemned"]);
        (filer, counts, pending)
    };
    eventually_async("all garbage is collected", RELEASE_TIMEOUT, || async {
        let (_, before, _) = read_counters().await;
        tokio::time::sleep(GC_INTERVAL * 3).await;
        let (filer, counts, pending) = read_counters().await;
        let [copies, contents, delete_queue] = counts;
        // A copy whose commit was refused and later retried is both in use and in the delete queue.
        if counts == before && pending == 0 && copies <= contents + delete_queue {
            Ok(filer)
        } else {
            Err(filer.to_string())
        }
    })
    .await
}

/// Lists and aborts the uploads whose clients never learned their ids.
async fn abort_abandoned_uploads(api: &Api) {
    eventually_async("no upload is in progress", RELEASE_TIMEOUT, || async {
        let listed = api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
        let uploads = listed["uploads"].as_array().unwrap().clone();
        for upload in &uploads {
            let id = upload["upload_id"].as_str().unwrap();
            super::super::abort(api, id).await.ok();
        }
        if uploads.is_empty() { Ok(()) } else { Err(format!("{} more", uploads.len())) }
    })
    .await;
}

/// Seals the volumes and runs `hay fsck --cluster` to compare them with the metadata.
fn orphans(server: &Server) -> Value {
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]);
    let listed = run(&["volume", "list", "--json"]).ok().json();
    let used = listed["volumes"].as_array().unwrap().iter().filter(|volume| volume["needles"] != 0);
    let used: Vec<String> = used.map(|volume| volume["id"].to_string()).collect();
    let seal: Vec<&str> =
        ["volume", "seal", "--yes"].into_iter().chain(used.iter().map(String::as_str)).collect();
    run(&seal).ok();
    run(&["fsck", "--cluster", "--json"]).json()
}
