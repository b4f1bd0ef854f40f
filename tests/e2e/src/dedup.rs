//! Deduplication: a folder uploaded twice is stored once, and deleting each upload releases its references.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;

use crate::harness::{
    Api, Pattern, Server, StartOptions, compare_trees, eventually_async, hay, load_permit, seed,
};

/// The references of deleted large files are released in batches.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(180);

/// Finds a number by name at any depth of the cluster status.
fn find_number(value: &Value, name: &str) -> Option<u64> {
    match value {
        Value::Object(map) => {
            map.get(name).and_then(Value::as_u64).or_else(|| map.values().find_map(|v| find_number(v, name)))
        }
        Value::Array(list) => list.iter().find_map(|v| find_number(v, name)),
        _ => None,
    }
}

async fn status_count(api: &Api, name: &str) -> u64 {
    let status = api.status().await;
    find_number(&status, name).unwrap_or_else(|| panic!("the status has no {name}: {status}"))
}

/// Waits until the named number in the status equals `expected`.
async fn wait_for_count(api: &Api, name: &str, expected: u64) {
    eventually_async(&format!("{name} reaches {expected}"), RELEASE_TIMEOUT, || async move {
        match status_count(api, name).await {
            found if found == expected => Ok(()),
            found => Err(found.to_string()),
        }
    })
    .await;
}

/// Returns the used size of all volumes. Restarts the server first, so that every volume's report is current.
async fn volume_bytes(server: &mut Server) -> u64 {
    assert!(server.stop().success(), "the server must stop cleanly");
    server.restart();
    let listed =
        hay(&["volume", "list", "--json"], &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
            .ok()
            .json();
    let volumes = listed["volumes"].as_array().unwrap_or_else(|| panic!("no volumes in {listed}")).clone();
    assert!(!volumes.is_empty());
    volumes.iter().map(|v| find_number(v, "size_bytes").unwrap_or_else(|| panic!("no size in {v}"))).sum()
}

/// Creates 600 files of various sizes, some with equal content, and files of several chunks. Returns the size
/// of the distinct contents, excluding the shortest, which may be equal by chance.
fn create_folder(root: &Path, seed: u64) -> u64 {
    let sizes = [0, 1, 100, 4096, 5000, 65_536, 100_000, 300_000];
    let mut distinct_bytes = (40 << 20) + 77 + (8 << 20);
    for n in 0..600u64 {
        let dir = root.join(format!("d{}/e{}", n % 7, n % 3));
        std::fs::create_dir_all(&dir).unwrap();
        // Every tenth file repeats the content of another.
        let content = if n % 10 == 9 { n - 5 } else { n };
        let size = sizes[content as usize % sizes.len()];
        if content == n && size >= 4096 {
            distinct_bytes += size;
        }
        let pattern = Pattern::new(seed + content, size);
        std::fs::write(dir.join(format!("f{n}")), pattern.bytes()).unwrap();
    }
    std::fs::write(root.join("large"), Pattern::new(seed + 10_000, (40 << 20) + 77).bytes()).unwrap();
    // A file that repeats one chunk.
    let chunk = Pattern::new(seed + 20_000, 8 << 20).bytes();
    std::fs::write(root.join("repeats"), chunk.repeat(5)).unwrap();
    distinct_bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dedup_stores_repeated_folder_once() {
    let _permit = load_permit().await;
    let mut server = Server::start_with(StartOptions::unstaged());
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path().join("source");
    let distinct_bytes = create_folder(&source, seed());
    let source_path = source.to_str().unwrap().to_owned();
    let run = |server: &Server, args: &[&str]| {
        hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]).ok()
    };

    run(&server, &["put", "-r", &source_path, "/one"]);
    let bytes_after_first = volume_bytes(&mut server).await;
    let (contents, references) = (
        status_count(&server.api(), "contents_owned").await,
        status_count(&server.api(), "references").await,
    );

    run(&server, &["put", "-r", &source_path, "/two"]);
    let bytes_after_second = volume_bytes(&mut server).await;
    println!(
        "volumes hold {bytes_after_first} bytes after the first folder, {bytes_after_second} after the second"
    );
    assert!(
        bytes_after_first > distinct_bytes,
        "the folder is stored: {bytes_after_first} bytes of {distinct_bytes}"
    );
    assert!(
        bytes_after_second.saturating_sub(bytes_after_first) * 50 < bytes_after_first,
        "the volumes grew by 2% or more: {bytes_after_first} → {bytes_after_second}"
    );
    assert_eq!(status_count(&server.api(), "contents_owned").await, contents, "no content is stored twice");
    assert_eq!(status_count(&server.api(), "references").await, 2 * references, "every reference is counted");

    run(&server, &["rm", "-r", "--yes", "/one"]);
    let api = &server.api();
    wait_for_count(api, "references", references).await;
    let downloaded = folder.path().join("back");
    run(&server, &["get", "-r", "/two", downloaded.to_str().unwrap()]);
    let differences = compare_trees(&source, &downloaded);
    assert!(differences.is_empty(), "the remaining folder differs: {differences:?}");

    run(&server, &["rm", "-r", "--yes", "/two"]);
    // `manifests_draining` counts deleted manifests whose chunk references are still being released.
    for name in ["references", "contents_owned", "manifests_draining", "manifests_unpublished"] {
        wait_for_count(api, name, 0).await;
    }
    assert!(status_count(api, "delete_queue").await > 0, "the copies await garbage collection");
    // New writes of the same contents must not refer to copies that are about to be collected.
    run(&server, &["put", "-r", &source_path, "/three"]);
    let downloaded_again = folder.path().join("again");
    run(&server, &["get", "-r", "/three", downloaded_again.to_str().unwrap()]);
    assert!(compare_trees(&source, &downloaded_again).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dedup_reference_counts_are_exact_under_concurrency() {
    let _permit = load_permit().await;
    let mut server = Server::start();
    let seed = seed();
    let api = server.api();
    const WRITERS: usize = 24;
    for (n, len) in [16u64, 4096, 200_000, 9 << 20].into_iter().enumerate() {
        let pattern = Pattern::new(seed + n as u64, len);
        let chunks = len.div_ceil(8 << 20);
        let writes = (0..WRITERS).map(|writer| {
            let api = api.clone();
            async move { api.put(&format!("same/{n}/{writer}"), pattern.bytes()).await.ok() }
        });
        join_all(writes).await;
        // On a slow machine, the references of restarted uploads are released in the background.
        wait_for_count(&api, "references", WRITERS as u64 * chunks).await;
        wait_for_count(&api, "contents_owned", chunks).await;

        // Overwriting the files with the same content changes nothing.
        join_all((0..WRITERS).map(|writer| {
            let api = api.clone();
            async move { api.put(&format!("same/{n}/{writer}"), pattern.bytes()).await.ok() }
        }))
        .await;
        let api = &api;
        wait_for_count(api, "references", WRITERS as u64 * chunks).await;
        join_all((1..WRITERS).map(|writer| async move {
            api.delete(&format!("same/{n}/{writer}")).await.ok();
        }))
        .await;
        assert!(pattern.matches(&api.get(&format!("same/{n}/0")).await.ok().body), "the last file is intact");
        api.delete(&format!("same/{n}/0")).await.ok();
        wait_for_count(api, "references", 0).await;
        wait_for_count(api, "contents_owned", 0).await;
    }
    server.restart();
    assert_eq!(status_count(&server.api(), "references").await, 0, "after a restart");
}
