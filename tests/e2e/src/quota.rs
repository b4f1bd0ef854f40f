//! Tenant quotas, including many concurrent clients at the limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::{Body, Method};
use serde_json::{Value, json};

use crate::harness::{
    Api, CommandOutput, Pattern, Server, StartOptions, cluster_permit, eventually_async, hay, load_permit,
    pattern_stream, seed, shared_server,
};

const RELEASE_TIMEOUT: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn tenant(server: &Server, name: &str, limits: &[&str]) -> Api {
    run(server, &["tenant", "create", name]).ok();
    run(server, &[&["tenant", "quota", name], limits].concat()).ok();
    let token = run(server, &["key", "create", name, "key"]).ok().text().trim().to_owned();
    server.api().with_token(Some(&token))
}

async fn usage(api: &Api) -> Value {
    api.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json()
}

fn number(usage: &Value, name: &str) -> u64 {
    usage[name].as_u64().unwrap_or_else(|| panic!("no {name} in {usage}"))
}

/// Bytes that count against the quota.
fn quota_bytes_used(usage: &Value) -> u64 {
    number(usage, "logical_bytes") + number(usage, "uploading_bytes")
}

#[tokio::test]
async fn quota_is_exact_under_concurrent_writes() {
    const QUOTA: u64 = 40_000_003;
    let _permit = load_permit().await;
    let seed = seed();
    let server = Server::start();
    let api = tenant(&server, "full", &["--bytes", &QUOTA.to_string()]);
    let (stored, refused) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let client = |n: u64| {
        let (api, stored, refused) = (api.clone(), stored.clone(), refused.clone());
        async move {
            let mut rng = StdRng::seed_from_u64(seed + n);
            for step in 0..24u64 {
                // Mostly small files and some of several chunks, with and without a declared length.
                let size = match rng.random_range(0..24) {
                    0 => rng.random_range(9 << 20..18 << 20),
                    1..4 => rng.random_range(100_000..900_000),
                    _ => rng.random_range(0..60_000),
                };
                let file = Pattern::new(rng.random(), size);
                let path = format!("{n}/{}", step % 16);
                let body = match rng.random() {
                    true => Body::from(file.bytes()),
                    false => Body::wrap_stream(pattern_stream(file)),
                };
                let response = api.try_send(Method::PUT, &format!("/api/nfs/files/{path}"), &[], body).await;
                let response = match response {
                    Ok(response) => response,
                    // The client was still sending and missed the response.
                    Err(_) if size > 8 << 20 => continue,
                    Err(error) => panic!("{path}: no response: {error:?}"),
                };
                match response.status {
                    200 | 201 => stored.fetch_add(1, Ordering::Relaxed),
                    _ => {
                        response.refused(413, "quota_exceeded");
                        refused.fetch_add(1, Ordering::Relaxed)
                    }
                };
                let current_usage = usage(&api).await;
                assert!(
                    quota_bytes_used(&current_usage) <= QUOTA,
                    "quota exceeded (seed {seed}): {current_usage}"
                );
            }
        }
    };
    join_all((0..64).map(client)).await;
    let (stored, refused) = (stored.load(Ordering::Relaxed), refused.load(Ordering::Relaxed));
    println!("seed {seed}: {stored} stored, {refused} refused, at the end {}", usage(&api).await);
    assert!(stored > 10 && refused > 20, "some writes must succeed and some must be refused");

    // Uploads refused midway release their share of the quota, and the quota can be used to the last byte.
    let remaining_bytes = eventually_async("no upload is in progress", RELEASE_TIMEOUT, async || {
        let current_usage = usage(&api).await;
        if number(&current_usage, "uploading_bytes") == 0 {
            Ok(QUOTA - quota_bytes_used(&current_usage))
        } else {
            Err(current_usage.to_string())
        }
    })
    .await;
    let mut listed_bytes = 0;
    for (path, _) in api.list_all("", true, 1_000).await.iter().filter(|(_, kind)| kind == "file") {
        listed_bytes += api.head(path).await.header("content-length").unwrap().parse::<u64>().unwrap();
    }
    assert_eq!(listed_bytes, QUOTA - remaining_bytes, "usage must match the listed files");
    let last_file_bytes = remaining_bytes.min(8 << 20);
    api.put("too-much", Pattern::new(1, remaining_bytes + 1).bytes()).await.refused(413, "quota_exceeded");
    api.put("last", Pattern::new(2, last_file_bytes).bytes()).await.ok();
    if last_file_bytes == remaining_bytes {
        api.put("one-byte", "x").await.refused(413, "quota_exceeded");
    }
}

#[tokio::test]
async fn quota_is_checked_before_body_and_soft_limit_warns() {
    let server = shared_server();
    let api = tenant(&server, "quota", &["--bytes", "1MB", "--soft-bytes", "10kB", "--objects", "2"]);
    // The body is never sent, so a server that waited for it would hang.
    let head = format!(
        "PUT /api/nfs/files/large HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\nContent-Length: 20000000\r\n\
         Expect: 100-continue\r\n\r\n",
        api.token().unwrap()
    );
    let response = crate::harness::RawConnection::exchange(server.address(), head.as_bytes()).unwrap();
    assert_eq!((response.status, response.error_code().as_str()), (413, "quota_exceeded"));

    api.put("a", vec![1; 9_000]).await.ok();
    assert_eq!(usage(&api).await["warnings"], json!([]));
    api.put("b", vec![2; 9_000]).await.ok();
    let warnings = usage(&api).await["warnings"].to_string();
    assert!(warnings.contains("18000") && warnings.contains("10000"), "{warnings}");
    api.put("c", "").await.refused(413, "quota_exceeded");
    // Empty directories count against the object limit too.
    api.put("d/", "").await.refused(413, "quota_exceeded");
    api.put("a", "shorter").await.ok();
    let shown =
        run(&server, &["tenant", "quota", "quota", "--objects", "none", "--soft-bytes", "none"]).ok().text();
    assert!(shown.contains("of 1 MB") && !shown.contains("soft"), "{shown}");
    api.put("c", "").await.ok();
    let invalid_body = json!({ "hard_bytes": -1 }).to_string();
    let path = "/api/nfs/tenants/quota/quota";
    server.api().send(Method::PUT, path, &[], invalid_body.clone()).await.refused(400, "invalid_argument");
    api.send(Method::PUT, path, &[], invalid_body).await.refused(403, "forbidden");
}

/// An upload that is refused for its quota must store nothing. Otherwise each one would leave at least a
/// chunk in the volumes for a day, however full the tenant is.
#[tokio::test]
async fn quota_refusals_store_no_data() {
    let _permit = cluster_permit().await;
    let server = Server::start_with(StartOptions::unstaged());
    let api = tenant(&server, "full", &["--bytes", "10MB"]);
    api.put("most", Pattern::new(1, 9_900_000).bytes()).await.ok();
    let copies = || async { number(&server.api().status().await["filer"], "copies") };
    let before = copies().await;
    for n in 0..6 {
        // These bodies have no declared length.
        let body =
            Body::wrap_stream(pattern_stream(Pattern::new(10 + n, [300_000, 20_000_000][n as usize % 2])));
        api.put(&format!("more/{n}"), body).await.refused(413, "quota_exceeded");
    }
    assert_eq!(copies().await, before);
    // A replaced file's size is credited to its replacement, and a write that fits is accepted.
    api.put("small", Body::wrap_stream(pattern_stream(Pattern::new(20, 90_000)))).await.ok();
    api.put("small", Body::wrap_stream(pattern_stream(Pattern::new(21, 99_000)))).await.ok();
}

/// The data of failed uploads is limited per tenant. Otherwise a client could fill the shared disks,
/// regardless of its quota, by repeating uploads that fail.
#[tokio::test]
async fn quota_limits_garbage_from_refused_uploads() {
    let _permit = load_permit().await;
    let server = Server::start();
    let api = tenant(&server, "careless", &["--bytes", "20MB"]);
    let wrong_digest = [("x-haystore-sha256", "00".repeat(32))];
    let wrong_digest = wrong_digest.each_ref().map(|(name, value)| (*name, value.as_str()));
    let mut failed_uploads = 0;
    let refused = loop {
        let response =
            api.put_with("never", &wrong_digest, Pattern::new(failed_uploads, 16 << 20).bytes()).await;
        if response.error_code() != "digest_mismatch" {
            break response;
        }
        failed_uploads += 1;
        assert!(failed_uploads < 40, "{} MiB were accepted", failed_uploads * 16);
    };
    refused.refused(413, "quota_exceeded");
    assert!(
        refused.text().contains("refused or interrupted uploads") && failed_uploads > 8,
        "after {failed_uploads}: {}",
        refused.text()
    );
    // The refusal comes before the body is sent, and operations that need no space still work.
    let head = format!(
        "PUT /api/nfs/files/large HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\nContent-Length: 16000000\r\n\
         Expect: 100-continue\r\n\r\n",
        api.token().unwrap()
    );
    let response = crate::harness::RawConnection::exchange(server.address(), head.as_bytes()).unwrap();
    assert_eq!((response.status, response.error_code().as_str()), (413, "quota_exceeded"));
    api.put("directory/", "").await.ok();
    tenant(&server, "careful", &["--bytes", "20MB"]).put("a", Pattern::new(0, 1 << 20).bytes()).await.ok();
}

/// An idempotent retry must not be refused for the quota that its first attempt used.
#[tokio::test]
async fn quota_allows_idempotent_retries() {
    let server = shared_server();
    let api = tenant(&server, "again", &["--bytes", "20MB"]);
    let append = |key: &'static str, seed: u64, bytes: u64| {
        let (api, path) = (api.clone(), "/api/nfs/files/log?append=true");
        async move {
            api.send(Method::PATCH, path, &[("idempotency-key", key)], Pattern::new(seed, bytes).bytes())
                .await
        }
    };
    let put = |key: &'static str, seed: u64| {
        let body = Body::wrap_stream(pattern_stream(Pattern::new(seed, 9_000_000)));
        let api = api.clone();
        async move { api.put_with("large", &[("idempotency-key", key)], body).await }
    };
    let first = put("p", 1).await.ok();
    let small = append("a", 2, 50_000).await.ok();
    let large = append("b", 3, 2_800_000).await.ok();
    api.put("rest", Pattern::new(6, 8_150_000).bytes()).await.ok();
    for (retry, first) in [
        (put("p", 1).await, &first),
        (append("a", 2, 50_000).await, &small),
        (append("b", 3, 2_800_000).await, &large),
    ] {
        assert_eq!((retry.status, retry.text()), (first.status, first.text()));
    }
    assert_eq!(api.get("log").await.ok().body.len(), 2_850_000, "nothing was appended twice");
    // A different body is a different request.
    append("b", 4, 2_800_000).await.refused(422, "idempotency_conflict");
    put("p", 5).await.refused(422, "idempotency_conflict");
    append("c", 3, 2_800_000).await.refused(413, "quota_exceeded");
}

#[tokio::test]
async fn quota_admits_an_append_to_a_small_file_that_fits() {
    let server = shared_server();
    let api = tenant(&server, "quota-append", &["--bytes", "1000000"]);
    let mut log = Pattern::new(seed(), 900_000).bytes().to_vec();
    api.put("log", log.clone()).await.ok();
    let append =
        async |body: Vec<u8>| api.send(Method::PATCH, "/api/nfs/files/log?append=true", &[], body).await;
    for line in [vec![1; 10], vec![2; 2_000]] {
        append(line.clone()).await.ok();
        log.extend(line);
    }
    append(vec![3; 99_000]).await.refused(413, "quota_exceeded");
    assert!(api.get("log").await.ok().body == log);
}
