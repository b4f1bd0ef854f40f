//! Garbage collection reclaims the space of deleted files and never deletes referenced data.
//!
//! In the filer's status, `condemned` counts the copies marked for deletion, `gone` those already deleted,
//! `joined` the duplicate copies that were merged, and `manifests_draining` the deleted manifests whose chunk
//! references are still being released.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::Value;

use crate::harness::{
    Api, CommandOutput, Pattern, Server, StartOptions, cluster_permit, eventually, eventually_async, hay,
    load_permit, pattern_bytes, pattern_stream, seed, test_size,
};
use crate::uploads;

/// Longer than GC_BACKOFF_MAX, the collector's maximum backoff after making no progress.
const GC_TIMEOUT: Duration = Duration::from_secs(400);
const CHUNK: u64 = 8 << 20;

/// File contents by path.
type Files = BTreeMap<String, Pattern>;

/// Starts a server without a garbage collection grace period.
fn start(mut start: StartOptions) -> Server {
    start.args.extend(["--gc-grace".into(), "0s".into()]);
    Server::start_with(start)
}

fn run(server: &Server, args: &[&str], ids: &[String]) -> CommandOutput {
    let args: Vec<&str> = args.iter().copied().chain(ids.iter().map(String::as_str)).collect();
    hay(&args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn volumes(server: &Server) -> Vec<Value> {
    let listed = run(server, &["volume", "list", "--json"], &[]).ok().json();
    listed["volumes"].as_array().unwrap().clone()
}

fn sum(volumes: &[Value], name: &str) -> u64 {
    volumes.iter().filter_map(|volume| volume[name].as_u64()).sum()
}

/// Seals the volumes and compacts those that still hold needles. Empty ones are removed automatically once
/// sealed.
fn seal_and_compact(server: &Server, used_volume_ids: &[String]) {
    run(server, &["volume", "seal", "--yes"], used_volume_ids).ok();
    let nonempty = eventually("the volumes are sealed", GC_TIMEOUT, || {
        let mut volumes = volumes(server);
        volumes.retain(|volume| used_volume_ids.contains(&volume["id"].to_string()));
        if let Some(unsealed) = volumes.iter().find(|volume| volume["state"] != "sealed") {
            return Err(unsealed.to_string());
        }
        let nonempty = volumes.iter().filter(|volume| volume["needles"] != 0);
        Ok(nonempty.map(|volume| volume["id"].to_string()).collect::<Vec<_>>())
    });
    run(server, &["volume", "compact", "--wait"], &nonempty).ok();
}

/// Waits until every remaining copy is referenced by a file, and returns the filer's status.
pub(crate) async fn wait_for_gc(api: &Api) -> Value {
    eventually_async("all garbage is collected", GC_TIMEOUT, || async {
        let status = api.status().await;
        let filer = &status["filer"];
        let number = |value: &Value| value.as_u64().unwrap_or_else(|| panic!("{status}"));
        let pending_counts =
            [&filer["delete_queue"], &filer["manifests_draining"], &filer["garbage"]["condemned"]];
        let is_done = pending_counts.into_iter().all(|count| number(count) == 0);
        if is_done && number(&filer["copies"]) == number(&filer["contents_owned"]) {
            Ok(filer.clone())
        } else {
            Err(filer.to_string())
        }
    })
    .await
}

async fn assert_intact(api: &Api, files: impl IntoIterator<Item = (String, Pattern)>) {
    for (path, pattern) in files {
        assert!(pattern.matches(&api.get(&path).await.ok().body), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_collection_reclaims_space_and_keeps_live_files() {
    let _permit = cluster_permit().await;
    let (mut server, seed) = (start(StartOptions::unstaged()), seed());
    // Cover both size classes and a file of several chunks. All data is incompressible.
    let file = |n: u64| {
        let len = if n == 0 { (8 << 20) + 5 } else { [300, 40_000, 700_000][n as usize % 3] };
        (format!("reclaim/{n}"), Pattern::new(seed + n, len))
    };
    let (live_files, deleted_files): (Vec<_>, Vec<_>) =
        (0..60).map(|n| (n, file(n))).partition(|(n, _)| n % 5 == 1);
    let bytes =
        |files: &[(u64, (String, Pattern))]| files.iter().map(|(_, (_, pattern))| pattern.len).sum::<u64>();
    for (_, (path, pattern)) in live_files.iter().chain(&deleted_files) {
        server.api().put(path, pattern.bytes()).await.ok();
    }
    for (_, (path, _)) in &deleted_files {
        server.api().delete(path).await.ok();
    }
    let filer = wait_for_gc(&server.api()).await;
    assert!(filer["garbage"]["gone_bytes"].as_u64() >= Some(bytes(&deleted_files)), "{filer}");
    assert!(filer["garbage"]["problem"].is_null(), "{filer}");

    let used_volume_ids = eventually("the volumes report the garbage", GC_TIMEOUT, || {
        let volumes = volumes(&server);
        let used_volume_ids =
            volumes.iter().filter(|volume| volume["needles"] != 0 || volume["garbage_bytes"] != 0);
        let used_volume_ids: Vec<String> = used_volume_ids.map(|volume| volume["id"].to_string()).collect();
        match sum(&volumes, "garbage_bytes") {
            garbage if garbage >= bytes(&deleted_files) => Ok(used_volume_ids),
            garbage => Err(format!("{garbage} of {} bytes: {volumes:?}", bytes(&deleted_files))),
        }
    });
    seal_and_compact(&server, &used_volume_ids);
    eventually("the volumes shrink to the remaining files", GC_TIMEOUT, || {
        let mut volumes = volumes(&server);
        volumes.retain(|volume| used_volume_ids.contains(&volume["id"].to_string()));
        let size = sum(&volumes, "size_bytes");
        if size < bytes(&live_files) + (64 << 10) { Ok(()) } else { Err(format!("{size}: {volumes:?}")) }
    });
    assert_intact(&server.api(), live_files.iter().map(|(_, file)| file.clone())).await;
    server.restart();
    assert_intact(&server.api(), live_files.into_iter().map(|(_, file)| file)).await;
}

/// Creates two tenants with one key each.
fn two_tenants(server: &Server) -> [Api; 2] {
    ["same-a", "same-b"].map(|name| {
        run(server, &["tenant", "create", name], &[]).ok();
        let token = run(server, &["key", "create", name, "first"], &[]).ok().text();
        server.api().with_token(Some(token.trim()))
    })
}

/// Writes, overwrites and deletes files until `stop` is set. There are few distinct contents, so each keeps
/// gaining and losing its references. Returns the remaining files.
async fn churn(api: Api, seed: u64, writer: u64, rounds: &AtomicU64, stop: &AtomicBool) -> Files {
    let (mut files, mut random) = (Files::new(), StdRng::seed_from_u64(seed ^ writer));
    while !stop.load(Ordering::Relaxed) {
        rounds.fetch_add(1, Ordering::Relaxed);
        let path = format!("again/{writer}/{}", random.random_range(0..4));
        // The file must be intact despite any merging and collection since it was written.
        assert_intact(&api, files.get(&path).map(|pattern| (path.clone(), *pattern))).await;
        if random.random_range(0..3) == 0 {
            if files.remove(&path).is_some() {
                api.delete(&path).await.ok();
            }
            continue;
        }
        let content = random.random_range(0..8);
        let pattern = Pattern::new(seed + content, 1_000 + content * 50_000);
        api.put(&path, pattern.bytes()).await.ok();
        files.insert(path, pattern);
    }
    files
}

/// Two tenants write, overwrite and delete the same contents, while their copies are merged and unreferenced
/// ones are collected immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_collection_spares_rewritten_and_merged_contents() {
    const WRITERS: u64 = 8;
    let _permit = load_permit().await;
    let mut options = StartOptions::unstaged();
    options.args.extend(["--merge-every", "50ms"].map(str::to_owned));
    let (server, seed) = (start(options), seed());
    let tenants = two_tenants(&server);
    let tenant_of = |writer: u64| tenants[writer as usize % 2].clone();
    let (rounds, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let min_rounds = test_size("HAY_ROUNDS", 300, 3_000);
    let stop_when_covered = async {
        eventually_async("enough copies are merged and collected", GC_TIMEOUT, || async {
            let filer = server.api().status().await["filer"].clone();
            let merged_and_collected =
                [&filer["merger"]["joined"], &filer["garbage"]["gone"]].map(|count| count.as_u64().unwrap());
            let is_enough = rounds.load(Ordering::Relaxed) >= WRITERS * min_rounds
                && merged_and_collected.iter().all(|n| *n >= min_rounds / 10);
            if is_enough { Ok(()) } else { Err(filer.to_string()) }
        })
        .await;
        stop.store(true, Ordering::Relaxed);
    };
    let writers = join_all((0..WRITERS).map(|writer| churn(tenant_of(writer), seed, writer, &rounds, &stop)));
    let (files, ()) = tokio::join!(writers, stop_when_covered);
    for (writer, writer_files) in (0..).zip(files) {
        assert_intact(&tenant_of(writer), writer_files.clone()).await;
        for path in writer_files.keys() {
            tenant_of(writer).delete(path).await.ok();
        }
    }
    let filer = wait_for_gc(&server.api()).await;
    println!("{rounds:?} rounds; merger {}, garbage {}", filer["merger"], filer["garbage"]);
    assert_eq!(filer["copies"], 0, "{filer}");
    eventually("no needle is left in any volume", GC_TIMEOUT, || {
        let volumes = volumes(&server);
        if sum(&volumes, "needles") == 0 { Ok(()) } else { Err(format!("{volumes:?}")) }
    });
}

/// A kill during deletes or garbage collection loses no data and leaks none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_collection_resumes_after_kill() {
    let _permit = load_permit().await;
    let (mut server, seed) = (start(StartOptions::default()), seed());
    let mut random = StdRng::seed_from_u64(seed);
    let mut live_files = Vec::new();
    for round in 0..test_size("HAY_ROUNDS", 3, 50) {
        let file =
            |n: u64| (format!("killed/{round}/{n}"), Pattern::new(seed + round * 100 + n, 500 + n * 9_000));
        for n in 0..40 {
            let (path, pattern) = file(n);
            server.api().put(&path, pattern.bytes()).await.ok();
        }
        for n in 0..30 {
            server.api().delete(&file(n).0).await.ok();
        }
        live_files.extend((30..40).map(file));
        // The garbage collector runs twice a second.
        tokio::time::sleep(Duration::from_millis(random.random_range(0..700))).await;
        server.restart();
    }
    wait_for_gc(&server.api()).await;
    assert_intact(&server.api(), live_files).await;
}

/// Two tenants each upload their own copy of a file. After merging and compaction, the disk holds it once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_collection_of_merged_copies_keeps_both_files() {
    let _permit = load_permit().await;
    let mut options = StartOptions::unstaged();
    let fast_merge = ["--merge-every", "1s", "--background-rate", "0"];
    options.args.extend(fast_merge.map(str::to_owned));
    let server = start(options);
    let bytes = test_size("HAY_BIG_BYTES", 64 << 20, 1 << 30);
    // Background jobs throttle themselves, so allow a second for every 2 MiB.
    let timeout = GC_TIMEOUT.max(Duration::from_secs(bytes >> 21));
    let file = Pattern::new(seed(), bytes);
    let tenants = two_tenants(&server);
    // One tenant uses a single PUT, the other a chunked upload.
    tenants[0].put("same", reqwest::Body::wrap_stream(pattern_stream(file))).await.ok();
    let chunks = bytes.div_ceil(CHUNK);
    let id = uploads::begin(&tenants[1], "same", bytes as usize, CHUNK as usize).await;
    for number in 0..chunks {
        let offset = number * CHUNK;
        let chunk = pattern_bytes(file.seed, offset, CHUNK.min(bytes - offset) as usize);
        uploads::send(&tenants[1], &id, number as usize, &chunk).await.ok();
    }
    uploads::complete(&tenants[1], &id).await.ok();
    eventually_async("both tenants' copies are merged", timeout, || async {
        let filer = server.api().status().await["filer"].clone();
        let counts = [&filer["contents_owned"], &filer["copies"]].map(|count| count.as_u64().unwrap());
        if counts == [2 * chunks, chunks] { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;
    let used_volume_ids = eventually("the volumes report the garbage", timeout, || {
        let volumes = volumes(&server);
        let used_volume_ids =
            volumes.iter().filter(|volume| volume["needles"] != 0 || volume["garbage_bytes"] != 0);
        let used_volume_ids: Vec<String> = used_volume_ids.map(|volume| volume["id"].to_string()).collect();
        // The server compacts volumes with much garbage by itself, so count what is live.
        match sum(&volumes, "size_bytes") - sum(&volumes, "garbage_bytes") {
            live if (bytes..bytes + (1 << 20)).contains(&live) && sum(&volumes, "needles") == chunks => {
                Ok(used_volume_ids)
            }
            live => Err(format!("{live} live bytes instead of {bytes}: {volumes:?}")),
        }
    });
    seal_and_compact(&server, &used_volume_ids);
    let on_disk = eventually("the volumes hold one copy", timeout, || {
        let mut volumes = volumes(&server);
        volumes.retain(|volume| used_volume_ids.contains(&volume["id"].to_string()));
        let size = sum(&volumes, "size_bytes");
        if size < bytes + (1 << 20) { Ok(size) } else { Err(format!("{size}: {volumes:?}")) }
    });
    println!("two tenants have {bytes} bytes each, the volumes {on_disk}");
    for api in &tenants {
        assert_download(api, file).await;
    }
    // Delete one tenant with all its data.
    run(&server, &["tenant", "delete", "same-a", "--yes"], &[]).ok();
    eventually_async("only one tenant's references remain", timeout, || async {
        let filer = server.api().status().await["filer"].clone();
        if filer["references"] == chunks { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;
    wait_for_gc(&server.api()).await;
    tenants[0].get("same").await.refused(401, "unauthenticated");
    assert_download(&tenants[1], file).await;
}

/// Compares a download incrementally, since the file may be too large to hold in memory.
async fn assert_download(api: &Api, file: Pattern) {
    let mut response = api.get_streaming("same").await.unwrap();
    assert_eq!(response.status(), 200);
    let mut offset = 0;
    while let Some(piece) = response.chunk().await.unwrap() {
        assert!(file.matches_at(offset, &piece), "wrong data at offset {offset}");
        offset += piece.len() as u64;
    }
    assert_eq!(offset, file.len);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_of_appends_is_a_small_multiple_of_their_size() {
    let _permit = cluster_permit().await;
    let server = Server::start_with(StartOptions::unstaged());
    let (api, mut log) = (server.api(), Pattern::new(seed(), 400_000).bytes().to_vec());
    api.put("log", log.clone()).await.ok();
    for line in Pattern::new(seed() + 1, 20_000).bytes().chunks(200) {
        api.send(Method::PATCH, "/api/nfs/files/log?append=true", &[], line.to_vec()).await.ok();
        log.extend(line);
    }
    let filer = &api.status().await["filer"];
    assert!(filer["copy_bytes"].as_u64().unwrap() < 400_000 + 10 * 20_000, "{filer}");
    assert!(run(&server, &["cat", "/log"], &[]).ok().stdout == log);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_collection_bounds_the_number_of_sparse_volumes() {
    let _permit = cluster_permit().await;
    let (mut server, seed, mut files) = (start(StartOptions::unstaged()), seed(), Files::new());
    let used = |server: &Server| -> Vec<Value> {
        volumes(server).into_iter().filter(|volume| volume["needles"] != 0).collect()
    };
    let mut sealed = BTreeSet::new();
    while sealed.len() <= 64 {
        for len in [300, 300_000, 300, 300_000] {
            let (path, pattern) =
                (format!("kept/{}", files.len()), Pattern::new(seed + files.len() as u64, len));
            server.api().put(&path, pattern.bytes()).await.ok();
            files.insert(path, pattern);
        }
        let open = eventually("the volumes report the files", GC_TIMEOUT, || {
            let volumes = used(&server);
            let open =
                volumes.iter().map(|volume| volume["id"].to_string()).filter(|id| !sealed.contains(id));
            (sum(&volumes, "needles") >= files.len() as u64)
                .then(|| open.collect::<Vec<_>>())
                .ok_or(format!("{volumes:?}"))
        });
        run(&server, &["volume", "seal", "--yes"], &open).ok();
        sealed.extend(open);
    }
    eventually("the sparse volumes are emptied", GC_TIMEOUT, || {
        let volumes = used(&server);
        let is_done = volumes.len() <= 40 && sum(&volumes, "needles") == files.len() as u64;
        is_done.then_some(()).ok_or(format!("{} volumes", volumes.len()))
    });
    server.restart();
    assert_intact(&server.api(), files).await;
    run(&server, &["fsck", "--cluster"], &[]).ok();
}
