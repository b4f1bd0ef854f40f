//! A revocation holds at every gateway as soon as it is acknowledged, under concurrent reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{
    Api, Cluster, Pattern, Response, Stopwatch, Topology, budgeted_rounds, cluster_permit, eventually_async,
    hay, load_permit, seed, shared_server, test_size,
};

const GATEWAYS: usize = 3;
/// Concurrent readers per access method and gateway.
const READERS: usize = 2;
/// Minimum number of successful reads before a revocation, and of checked reads after it.
const READS_MIN: u64 = 20;
const READ_TIMEOUT: Duration = Duration::from_secs(180);

async fn post(api: &Api, route: &str, body: Value) -> Response {
    api.send(Method::POST, &format!("/api/nfs/{route}"), &[], body.to_string()).await
}

/// Creates a tenant and returns a client for each gateway.
fn tenant(cluster: &Cluster, name: &str) -> Vec<Api> {
    let environment = cluster.environment();
    let environment = environment.each_ref().map(|(name, value)| (*name, value.as_str()));
    let run = |args: &[&str]| hay(args, &environment).ok().text();
    run(&["tenant", "create", name]);
    let token = run(&["key", "create", name, "first"]);
    cluster.apis().iter().map(|api| api.with_token(Some(token.trim()))).collect()
}

/// One method by which the owner gives another tenant access to a file.
struct Access {
    /// The path at which the grantee reads the file.
    path: String,
    /// The request that revokes the access.
    revocation: (Method, String),
    /// The error code after the revocation, or `None` if reads still succeed.
    expected_error: Option<&'static str>,
}

/// Gives access by each method: a grant, a link, and shares whose imports are withdrawn or kept.
async fn grant_all(owner: &Api, grantee: &Api, round: u64) -> Vec<Access> {
    let dir = |name: &str| format!("{round}/{name}");
    let mut accesses = Vec::new();
    for name in ["granted", "linked", "shared", "kept"] {
        owner.put(&format!("{}/file", dir(name)), "readable").await.ok();
    }
    for name in ["granted", "linked"] {
        let grant = json!({ "path": dir(name), "permission": "viewer", "to": "tenant:guest" });
        post(owner, "permissions", grant).await.ok();
        let revocation = (Method::DELETE, format!("permissions?path={}&to=tenant:guest", dir(name)));
        let source = format!("tenant:owner/{}", dir(name));
        let (path, expected_error) = match name {
            "granted" => (format!("{source}/file"), "not_found"),
            _ => {
                let link = json!({ "source": format!("{source}/"), "target": format!("links/{round}") });
                post(grantee, "symlinks", link).await.ok();
                (format!("links/{round}/file"), "link_revoked")
            }
        };
        accesses.push(Access { path, revocation, expected_error: Some(expected_error) });
    }
    for (name, on_revoke, expected_error) in
        [("shared", "withdraw", Some("share_withdrawn")), ("kept", "keep", None)]
    {
        let request = json!({ "path": format!("{}/", dir(name)), "on_revoke": on_revoke });
        let share = post(owner, "shares", request).await.ok().json();
        let target = format!("{name}/{round}");
        post(grantee, "imports", json!({ "share_ref": share["share_ref"], "target_path": target }))
            .await
            .ok();
        let revocation = (Method::DELETE, format!("shares/{}", share["id"].as_str().unwrap()));
        accesses.push(Access { path: format!("{target}/file"), revocation, expected_error });
    }
    accesses
}

/// State shared by the readers of one access method.
#[derive(Default)]
struct ReadStats {
    /// Whether the revocation has been acknowledged.
    is_revoked: AtomicBool,
    reads_before_revocation: AtomicU64,
    reads_after_revocation: AtomicU64,
    stop: AtomicBool,
}

async fn read_loop(api: Api, path: String, expected_error: Option<&'static str>, stats: Arc<ReadStats>) {
    while !stats.stop.load(Ordering::SeqCst) {
        // Check before sending, because a request already in flight may still succeed.
        let is_revoked = stats.is_revoked.load(Ordering::SeqCst);
        let response = api.get(&path).await;
        match (is_revoked, expected_error) {
            (true, Some(expected_error)) => {
                let code = (response.status != 200).then(|| response.error_code());
                assert_eq!(
                    code.as_deref(),
                    Some(expected_error),
                    "{path} after the revocation: {}",
                    response.status
                );
            }
            (false, Some(expected_error)) if response.status != 200 => {
                assert_eq!(response.error_code(), expected_error, "{path}");
                continue;
            }
            _ => assert_eq!(response.body, "readable", "{path}: {}", response.status),
        }
        if is_revoked { &stats.reads_after_revocation } else { &stats.reads_before_revocation }
            .fetch_add(1, Ordering::SeqCst);
    }
}

async fn wait_for_reads(description: &str, count: &AtomicU64) {
    eventually_async(description, READ_TIMEOUT, || async {
        match count.load(Ordering::SeqCst) {
            read if read >= READS_MIN => Ok(()),
            read => Err(format!("{read} reads")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_holds_at_every_gateway_once_acknowledged() {
    let _permit = cluster_permit().await;
    let cluster = Cluster::start(Topology { filers: 1, gateways: GATEWAYS, ..Topology::FILERS }).await;
    let (owner, grantee) = (tenant(&cluster, "owner"), tenant(&cluster, "guest"));
    let (mut reads_before, mut reads_after, mut slowest) = (0, 0, 0.0f64);
    for round in budgeted_rounds(test_size("HAY_ROUNDS", 3, 200)) {
        let accesses = grant_all(&owner[0], &grantee[0], round).await;
        let stats: Vec<Arc<ReadStats>> = accesses.iter().map(|_| Arc::default()).collect();
        let readers: Vec<_> = accesses
            .iter()
            .zip(&stats)
            .flat_map(|(access, stats)| {
                grantee.iter().cycle().take(GATEWAYS * READERS).map(move |api| {
                    tokio::spawn(read_loop(
                        api.clone(),
                        access.path.clone(),
                        access.expected_error,
                        stats.clone(),
                    ))
                })
            })
            .collect();
        for (nth, (access, stats)) in accesses.iter().zip(&stats).enumerate() {
            wait_for_reads("reads succeed before the revocation", &stats.reads_before_revocation).await;
            let (method, route) = access.revocation.clone();
            let watch = Stopwatch::start();
            // Revoke through a different gateway each time.
            let api = &owner[(round as usize + nth) % GATEWAYS];
            let response = api.send(method, &format!("/api/nfs/{route}"), &[], "").await;
            stats.is_revoked.store(true, Ordering::SeqCst);
            assert_eq!(response.status, 204, "{}", response.text());
            slowest = slowest.max(watch.seconds());
        }
        for stats in &stats {
            wait_for_reads("reads are checked after the revocation", &stats.reads_after_revocation).await;
            stats.stop.store(true, Ordering::SeqCst);
        }
        join_all(readers).await.into_iter().for_each(|reader| reader.expect("a reader failed"));
        reads_before +=
            stats.iter().map(|stats| stats.reads_before_revocation.load(Ordering::SeqCst)).sum::<u64>();
        reads_after +=
            stats.iter().map(|stats| stats.reads_after_revocation.load(Ordering::SeqCst)).sum::<u64>();
    }
    println!(
        "{reads_before} reads before and {reads_after} after; the slowest revocation took {slowest:.3} s"
    );
}

/// Number of chunks that a gateway looks up at once. After a revocation, a download continues for at most
/// this many.
const LOOKUP_BATCH: u64 = 64;
const CHUNK: u64 = 8 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_ends_running_download() {
    let _permit = load_permit().await;
    let server = shared_server();
    let [owner, partner] = ["long-owner", "long-friend"].map(|name| {
        let admin = server.credentials();
        let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
        run(&["tenant", "create", name]);
        let token = run(&["key", "create", name, "first"]);
        server.api().with_token(Some(token.trim()))
    });
    // Repeat one chunk, so that the file is slow to send but quick to store.
    let chunk = Bytes::from(Pattern::new(seed(), CHUNK).bytes());
    let chunks = 2 * LOOKUP_BATCH + 20;
    let body = futures::stream::iter((0..chunks).map(move |_| Ok::<_, std::io::Error>(chunk.clone())));
    owner.put("long", reqwest::Body::wrap_stream(body)).await.ok();
    let share = post(&owner, "shares", json!({ "path": "long" })).await.ok().json();
    let request = json!({ "share_ref": share["share_ref"], "target_path": "long" });
    post(&partner, "imports", request).await.ok();
    let grant = json!({ "path": "long", "permission": "viewer", "to": "tenant:long-friend" });
    post(&owner, "permissions", grant).await.ok();

    for (path, revocation) in [
        ("long", format!("shares/{}", share["id"].as_str().unwrap())),
        ("tenant:long-owner/long", "permissions?path=long&to=tenant:long-friend".to_owned()),
    ] {
        let mut response = partner.get_streaming(path).await.unwrap();
        let mut received = response.chunk().await.unwrap().map_or(0, |piece| piece.len() as u64);
        let revoked = owner.send(Method::DELETE, &format!("/api/nfs/{revocation}"), &[], "").await;
        assert_eq!(revoked.status, 204);
        let before = received;
        let final_result = loop {
            match response.chunk().await {
                Ok(Some(piece)) => received += piece.len() as u64,
                other => break other,
            }
        };
        println!("{path}: received {received} of {} bytes", chunks * CHUNK);
        assert!(final_result.is_err(), "a truncated body must end with an error");
        let in_flight = 4 * CHUNK;
        assert!(
            received <= before + LOOKUP_BATCH * CHUNK + in_flight,
            "{before} bytes before the revocation, {received} in total"
        );
    }
}
