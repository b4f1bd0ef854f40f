//! A revocation holds at every gateway as soon as it is acknowledged, under concurrent reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{
    Answer, Api, Cluster, Pattern, Shape, Stopwatch, amount, cluster_turn, eventually_async, hay, heavy,
    seed, shared_server,
};

const GATEWAYS: usize = 3;
/// Concurrent readers per access method and gateway.
const READERS: usize = 2;
/// Minimum number of successful reads before a revocation, and of checked reads after it.
const READ_AT_LEAST: u64 = 20;
const READ_WITHIN: Duration = Duration::from_secs(180);

async fn post(api: &Api, route: &str, body: Value) -> Answer {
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
struct Way {
    /// The path at which the grantee reads the file.
    path: String,
    /// The request that revokes the access.
    back: (Method, String),
    /// The error code after the revocation, or `None` if reads still succeed.
    refusal: Option<&'static str>,
}

/// Gives access by each method: a grant, a link, and shares whose imports are withdrawn or kept.
async fn open(owner: &Api, guest: &Api, round: u64) -> Vec<Way> {
    let dir = |name: &str| format!("{round}/{name}");
    let mut ways = Vec::new();
    for name in ["granted", "linked", "shared", "kept"] {
        owner.put(&format!("{}/file", dir(name)), "let in").await.ok();
    }
    for name in ["granted", "linked"] {
        let grant = json!({ "path": dir(name), "permission": "viewer", "to": "tenant:guest" });
        post(owner, "permissions", grant).await.ok();
        let back = (Method::DELETE, format!("permissions?path={}&to=tenant:guest", dir(name)));
        let there = format!("tenant:owner/{}", dir(name));
        let (path, refusal) = match name {
            "granted" => (format!("{there}/file"), "not_found"),
            _ => {
                let link = json!({ "source": format!("{there}/"), "target": format!("links/{round}") });
                post(guest, "symlinks", link).await.ok();
                (format!("links/{round}/file"), "link_revoked")
            }
        };
        ways.push(Way { path, back, refusal: Some(refusal) });
    }
    for (name, on_revoke, refusal) in
        [("shared", "withdraw", Some("share_withdrawn")), ("kept", "keep", None)]
    {
        let wanted = json!({ "path": format!("{}/", dir(name)), "on_revoke": on_revoke });
        let share = post(owner, "shares", wanted).await.ok().json();
        let target = format!("{name}/{round}");
        post(guest, "imports", json!({ "share_ref": share["share_ref"], "target_path": target })).await.ok();
        let back = (Method::DELETE, format!("shares/{}", share["id"].as_str().unwrap()));
        ways.push(Way { path: format!("{target}/file"), back, refusal });
    }
    ways
}

/// State shared by the readers of one access method.
#[derive(Default)]
struct Seen {
    /// Whether the revocation has been acknowledged.
    is_back: AtomicBool,
    before: AtomicU64,
    after: AtomicU64,
    over: AtomicBool,
}

async fn read_on(api: Api, path: String, refusal: Option<&'static str>, seen: Arc<Seen>) {
    while !seen.over.load(Ordering::SeqCst) {
        // Check before sending, because a request already in flight may still succeed.
        let is_back = seen.is_back.load(Ordering::SeqCst);
        let answer = api.get(&path).await;
        match (is_back, refusal) {
            (true, Some(refusal)) => {
                let told = (answer.status != 200).then(|| answer.error_code());
                assert_eq!(
                    told.as_deref(),
                    Some(refusal),
                    "{path} after it was taken back: {}",
                    answer.status
                );
            }
            (false, Some(refusal)) if answer.status != 200 => {
                assert_eq!(answer.error_code(), refusal, "{path}");
                continue;
            }
            _ => assert_eq!(answer.body, "let in", "{path}: {}", answer.status),
        }
        if is_back { &seen.after } else { &seen.before }.fetch_add(1, Ordering::SeqCst);
    }
}

async fn many(what: &str, count: &AtomicU64) {
    eventually_async(what, READ_WITHIN, || async {
        match count.load(Ordering::SeqCst) {
            read if read >= READ_AT_LEAST => Ok(()),
            read => Err(format!("{read} readings")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_holds_at_every_gateway_from_the_answer_on() {
    let _turn = cluster_turn().await;
    let cluster = Cluster::start(Shape { filers: 1, gateways: GATEWAYS, ..Shape::FILERS }).await;
    let (owner, guest) = (tenant(&cluster, "owner"), tenant(&cluster, "guest"));
    let (mut served, mut refused, mut slowest) = (0, 0, 0.0f64);
    for round in 0..amount("HAY_ROUNDS", 3, 200) {
        let ways = open(&owner[0], &guest[0], round).await;
        let seen: Vec<Arc<Seen>> = ways.iter().map(|_| Arc::default()).collect();
        let readers: Vec<_> = ways
            .iter()
            .zip(&seen)
            .flat_map(|(way, seen)| {
                guest.iter().cycle().take(GATEWAYS * READERS).map(move |api| {
                    tokio::spawn(read_on(api.clone(), way.path.clone(), way.refusal, seen.clone()))
                })
            })
            .collect();
        for (nth, (way, seen)) in ways.iter().zip(&seen).enumerate() {
            many("it is read while it is open", &seen.before).await;
            let (method, route) = way.back.clone();
            let watch = Stopwatch::start();
            // Revoke through a different gateway each time.
            let api = &owner[(round as usize + nth) % GATEWAYS];
            let answer = api.send(method, &format!("/api/nfs/{route}"), &[], "").await;
            seen.is_back.store(true, Ordering::SeqCst);
            assert_eq!(answer.status, 204, "{}", answer.text());
            slowest = slowest.max(watch.seconds());
        }
        for seen in &seen {
            many("it is asked for afterwards", &seen.after).await;
            seen.over.store(true, Ordering::SeqCst);
        }
        join_all(readers).await.into_iter().for_each(|reader| reader.expect("no reader saw anything else"));
        served += seen.iter().map(|seen| seen.before.load(Ordering::SeqCst)).sum::<u64>();
        refused += seen.iter().map(|seen| seen.after.load(Ordering::SeqCst)).sum::<u64>();
    }
    println!("{served} readings before and {refused} after; the slowest revocation took {slowest:.3} s");
}

/// Number of chunks that a gateway looks up at once. After a revocation, a download continues for at most
/// this many.
const TOGETHER: u64 = 64;
const CHUNK: u64 = 8 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_ends_a_download_that_is_under_way() {
    let _turn = heavy().await;
    let server = shared_server();
    let [owner, friend] = ["longs-owner", "longs-friend"].map(|name| {
        let admin = server.credentials();
        let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
        run(&["tenant", "create", name]);
        let token = run(&["key", "create", name, "first"]);
        server.api().with_token(Some(token.trim()))
    });
    // Repeat one chunk, so that the file is slow to send but quick to store.
    let chunk = Bytes::from(Pattern::new(seed(), CHUNK).bytes());
    let chunks = 2 * TOGETHER + 20;
    let body = futures::stream::iter((0..chunks).map(move |_| Ok::<_, std::io::Error>(chunk.clone())));
    owner.put("long", reqwest::Body::wrap_stream(body)).await.ok();
    let share = post(&owner, "shares", json!({ "path": "long" })).await.ok().json();
    let wanted = json!({ "share_ref": share["share_ref"], "target_path": "long" });
    post(&friend, "imports", wanted).await.ok();
    let grant = json!({ "path": "long", "permission": "viewer", "to": "tenant:longs-friend" });
    post(&owner, "permissions", grant).await.ok();

    for (path, back) in [
        ("long", format!("shares/{}", share["id"].as_str().unwrap())),
        ("tenant:longs-owner/long", "permissions?path=long&to=tenant:longs-friend".to_owned()),
    ] {
        let mut answer = friend.get_streaming(path).await.unwrap();
        let mut received = answer.chunk().await.unwrap().map_or(0, |piece| piece.len() as u64);
        let revoked = owner.send(Method::DELETE, &format!("/api/nfs/{back}"), &[], "").await;
        assert_eq!(revoked.status, 204);
        let before = received;
        let end = loop {
            match answer.chunk().await {
                Ok(Some(piece)) => received += piece.len() as u64,
                other => break other,
            }
        };
        println!("{path}: {received} of {} bytes came", chunks * CHUNK);
        assert!(end.is_err(), "a body that is cut short never looks whole");
        let on_the_way = 4 * CHUNK;
        assert!(received <= before + TOGETHER * CHUNK + on_the_way, "{before} and then up to {received}");
    }
}
