//! Garbage collection reclaims the space of deleted files and never deletes referenced data.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::harness::{
    Api, Pattern, Ran, Server, Start, amount, cluster_turn, eventually, eventually_async, hay, heavy,
    pattern_bytes, pattern_stream, seed,
};
use crate::uploads;

/// Longer than GC_BACKOFF_MAX, the collector's maximum backoff after making no progress.
const COLLECTED_WITHIN: Duration = Duration::from_secs(400);
const CHUNK: u64 = 8 << 20;

/// File contents by path.
type Files = BTreeMap<String, Pattern>;

/// Starts a server without a garbage collection grace period.
fn start(mut start: Start) -> Server {
    start.args.extend(["--gc-grace".into(), "0s".into()]);
    Server::start_with(start)
}

fn run(server: &Server, args: &[&str], ids: &[String]) -> Ran {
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
fn seal_and_compact(server: &Server, used: &[String]) {
    run(server, &["volume", "seal", "--yes"], used).ok();
    let left = eventually("they are sealed", COLLECTED_WITHIN, || {
        let mut volumes = volumes(server);
        volumes.retain(|volume| used.contains(&volume["id"].to_string()));
        if let Some(open) = volumes.iter().find(|volume| volume["state"] != "sealed") {
            return Err(open.to_string());
        }
        let left = volumes.iter().filter(|volume| volume["needles"] != 0);
        Ok(left.map(|volume| volume["id"].to_string()).collect::<Vec<_>>())
    });
    run(server, &["volume", "compact", "--wait"], &left).ok();
}

/// Waits until every remaining copy is referenced by a file, and returns the filer's status.
pub(crate) async fn all_collected(api: &Api) -> Value {
    eventually_async("nothing waits to be collected", COLLECTED_WITHIN, || async {
        let status = api.status().await;
        let filer = &status["filer"];
        let number = |of: &Value| of.as_u64().unwrap_or_else(|| panic!("{status}"));
        let left = [&filer["delete_queue"], &filer["manifests_draining"], &filer["garbage"]["condemned"]];
        let is_done = left.into_iter().all(|count| number(count) == 0);
        if is_done && number(&filer["copies"]) == number(&filer["contents_owned"]) {
            Ok(filer.clone())
        } else {
            Err(filer.to_string())
        }
    })
    .await
}

async fn are_whole(api: &Api, files: impl IntoIterator<Item = (String, Pattern)>) {
    for (path, pattern) in files {
        assert!(pattern.is(&api.get(&path).await.ok().body), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_of_removed_files_gives_its_room_back_and_what_is_left_is_whole() {
    let _turn = cluster_turn().await;
    let (mut server, seed) = (start(Start::unstaged()), seed());
    // Cover both size classes and a file of several chunks. All data is incompressible.
    let file = |n: u64| {
        let len = if n == 0 { (8 << 20) + 5 } else { [300, 40_000, 700_000][n as usize % 3] };
        (format!("room/{n}"), Pattern::new(seed + n, len))
    };
    let (kept, removed): (Vec<_>, Vec<_>) = (0..60).map(|n| (n, file(n))).partition(|(n, _)| n % 5 == 1);
    let bytes =
        |files: &[(u64, (String, Pattern))]| files.iter().map(|(_, (_, pattern))| pattern.len).sum::<u64>();
    for (_, (path, pattern)) in kept.iter().chain(&removed) {
        server.api().put(path, pattern.bytes()).await.ok();
    }
    for (_, (path, _)) in &removed {
        server.api().delete(path).await.ok();
    }
    let filer = all_collected(&server.api()).await;
    assert!(filer["garbage"]["gone_bytes"].as_u64() >= Some(bytes(&removed)), "{filer}");
    assert!(filer["garbage"]["problem"].is_null(), "{filer}");

    let used = eventually("what was deleted is reported", COLLECTED_WITHIN, || {
        let volumes = volumes(&server);
        let used = volumes.iter().filter(|volume| volume["needles"] != 0 || volume["garbage_bytes"] != 0);
        let used: Vec<String> = used.map(|volume| volume["id"].to_string()).collect();
        match sum(&volumes, "garbage_bytes") {
            garbage if garbage >= bytes(&removed) => Ok(used),
            garbage => Err(format!("{garbage} of {} bytes: {volumes:?}", bytes(&removed))),
        }
    });
    seal_and_compact(&server, &used);
    eventually("the volumes are as small as what is left", COLLECTED_WITHIN, || {
        let mut volumes = volumes(&server);
        volumes.retain(|volume| used.contains(&volume["id"].to_string()));
        let size = sum(&volumes, "size_bytes");
        if size < bytes(&kept) + (64 << 10) { Ok(()) } else { Err(format!("{size}: {volumes:?}")) }
    });
    are_whole(&server.api(), kept.iter().map(|(_, file)| file.clone())).await;
    server.restart();
    are_whole(&server.api(), kept.into_iter().map(|(_, file)| file)).await;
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
async fn come_and_go(api: Api, seed: u64, writer: u64, rounds: &AtomicU64, stop: &AtomicBool) -> Files {
    let (mut own, mut random) = (Files::new(), StdRng::seed_from_u64(seed ^ writer));
    while !stop.load(Ordering::Relaxed) {
        rounds.fetch_add(1, Ordering::Relaxed);
        let path = format!("again/{writer}/{}", random.random_range(0..4));
        // The file must be intact despite any merging and collection since it was written.
        are_whole(&api, own.get(&path).map(|pattern| (path.clone(), *pattern))).await;
        if random.random_range(0..3) == 0 {
            if own.remove(&path).is_some() {
                api.delete(&path).await.ok();
            }
            continue;
        }
        let content = random.random_range(0..8);
        let pattern = Pattern::new(seed + content, 1_000 + content * 50_000);
        api.put(&path, pattern.bytes()).await.ok();
        own.insert(path, pattern);
    }
    own
}

/// Two tenants write, overwrite and delete the same contents, while their copies are merged and unreferenced
/// ones are collected immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_is_never_what_somebody_has_just_stored_again_or_was_given_by_the_merger() {
    const WRITERS: u64 = 8;
    let _turn = heavy().await;
    let mut own = Start::unstaged();
    own.args.extend(["--merge-every", "50ms"].map(str::to_owned));
    let (server, seed) = (start(own), seed());
    let tenants = two_tenants(&server);
    let of = |writer: u64| tenants[writer as usize % 2].clone();
    let (rounds, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let wanted = amount("HAY_ROUNDS", 300, 3_000);
    let enough = async {
        eventually_async("merger and collector have had their part", COLLECTED_WITHIN, || async {
            let filer = server.api().status().await["filer"].clone();
            let done =
                [&filer["merger"]["joined"], &filer["garbage"]["gone"]].map(|count| count.as_u64().unwrap());
            let is_enough =
                rounds.load(Ordering::Relaxed) >= WRITERS * wanted && done.iter().all(|n| *n >= wanted / 10);
            if is_enough { Ok(()) } else { Err(filer.to_string()) }
        })
        .await;
        stop.store(true, Ordering::Relaxed);
    };
    let writers = join_all((0..WRITERS).map(|writer| come_and_go(of(writer), seed, writer, &rounds, &stop)));
    let (files, ()) = tokio::join!(writers, enough);
    for (writer, own) in (0..).zip(files) {
        are_whole(&of(writer), own.clone()).await;
        for path in own.keys() {
            of(writer).delete(path).await.ok();
        }
    }
    let filer = all_collected(&server.api()).await;
    println!("{rounds:?} rounds; merger {}, garbage {}", filer["merger"], filer["garbage"]);
    assert_eq!(filer["copies"], 0, "{filer}");
    eventually("no needle is left in any volume", COLLECTED_WITHIN, || {
        let volumes = volumes(&server);
        if sum(&volumes, "needles") == 0 { Ok(()) } else { Err(format!("{volumes:?}")) }
    });
}

/// A kill during deletes or garbage collection loses no data and leaks none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_that_a_kill_left_behind_is_collected_later() {
    let _turn = heavy().await;
    let (mut server, seed) = (start(Start::default()), seed());
    let mut random = StdRng::seed_from_u64(seed);
    let mut kept = Vec::new();
    for round in 0..amount("HAY_ROUNDS", 3, 50) {
        let file =
            |n: u64| (format!("killed/{round}/{n}"), Pattern::new(seed + round * 100 + n, 500 + n * 9_000));
        for n in 0..40 {
            let (path, pattern) = file(n);
            server.api().put(&path, pattern.bytes()).await.ok();
        }
        for n in 0..30 {
            server.api().delete(&file(n).0).await.ok();
        }
        kept.extend((30..40).map(file));
        // The garbage collector runs twice a second.
        tokio::time::sleep(Duration::from_millis(random.random_range(0..700))).await;
        server.restart();
    }
    all_collected(&server.api()).await;
    are_whole(&server.api(), kept).await;
}

/// Two tenants each upload their own copy of a file. After merging and compaction, the disk holds it once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_of_joined_copies_leaves_each_tenant_its_file() {
    let _turn = heavy().await;
    let mut own = Start::unstaged();
    let at_once = ["--merge-every", "1s", "--background-rate", "0"];
    own.args.extend(at_once.map(str::to_owned));
    let server = start(own);
    let bytes = amount("HAY_BIG_BYTES", 64 << 20, 1 << 30);
    // Background jobs use only a small share of the time.
    let within = COLLECTED_WITHIN.max(Duration::from_secs(bytes >> 21));
    let file = Pattern::new(seed(), bytes);
    let tenants = two_tenants(&server);
    // One tenant uses a single PUT, the other a chunked upload.
    tenants[0].put("same", reqwest::Body::wrap_stream(pattern_stream(file))).await.ok();
    let chunks = bytes.div_ceil(CHUNK);
    let id = uploads::begin(&tenants[1], "same", (bytes as usize, CHUNK as usize)).await;
    for number in 0..chunks {
        let offset = number * CHUNK;
        let chunk = pattern_bytes(file.seed, offset, CHUNK.min(bytes - offset) as usize);
        uploads::send(&tenants[1], &id, number as usize, &chunk).await.ok();
    }
    uploads::complete(&tenants[1], &id).await.ok();
    eventually_async("the copies of both are joined", within, || async {
        let filer = server.api().status().await["filer"].clone();
        let counts = [&filer["contents_owned"], &filer["copies"]].map(|count| count.as_u64().unwrap());
        if counts == [2 * chunks, chunks] { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;
    let used = eventually("what was deleted is reported", within, || {
        let volumes = volumes(&server);
        let used = volumes.iter().filter(|volume| volume["needles"] != 0 || volume["garbage_bytes"] != 0);
        let used: Vec<String> = used.map(|volume| volume["id"].to_string()).collect();
        match sum(&volumes, "garbage_bytes") {
            garbage if garbage >= bytes => Ok(used),
            garbage => Err(format!("{garbage} of {bytes} bytes: {volumes:?}")),
        }
    });
    seal_and_compact(&server, &used);
    let on_disk = eventually("it is there once", within, || {
        let mut volumes = volumes(&server);
        volumes.retain(|volume| used.contains(&volume["id"].to_string()));
        let size = sum(&volumes, "size_bytes");
        if size < bytes + (1 << 20) { Ok(size) } else { Err(format!("{size}: {volumes:?}")) }
    });
    println!("two tenants have {bytes} bytes each, the volumes {on_disk}");
    for api in &tenants {
        is_streamed_back(api, file).await;
    }
    // Delete one tenant with all its data.
    run(&server, &["tenant", "delete", "same-a", "--yes"], &[]).ok();
    eventually_async("only one of them counts on it", within, || async {
        let filer = server.api().status().await["filer"].clone();
        if filer["references"] == chunks { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;
    all_collected(&server.api()).await;
    tenants[0].get("same").await.refused(401, "unauthenticated");
    is_streamed_back(&tenants[1], file).await;
}

/// Compares a download incrementally, since the file may be too large to hold in memory.
async fn is_streamed_back(api: &Api, file: Pattern) {
    let mut answer = api.get_streaming("same").await.unwrap();
    assert_eq!(answer.status(), 200);
    let mut at = 0;
    while let Some(piece) = answer.chunk().await.unwrap() {
        assert!(file.matches_at(at, &piece), "other bytes from {at} on");
        at += piece.len() as u64;
    }
    assert_eq!(at, file.len);
}
