//! Refused uploads leave nothing behind, not even orphan needles in a volume.

use futures::future::join_all;
use reqwest::{Body, Method};
use serde_json::json;

use super::interrupted::leaks::assert_no_leaks;
use super::{MIB, begin, complete, init, send};
use crate::harness::{Pattern, Server, StartOptions, cluster_permit, hay, pattern_stream, seed, sha256_hex};

const CHUNK: usize = 8 * MIB;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_refused_leave_no_needles() {
    let _permit = cluster_permit().await;
    let mut start = StartOptions::unstaged();
    start.args.extend(["--gc-grace".into(), "0s".into()]);
    let (server, seed) = (Server::start_with(start), seed());
    let api = server.api();
    let mut content_count = 0;
    let mut next_content = |size: usize| {
        content_count += 1;
        Pattern::new(seed + content_count, size as u64)
    };
    api.put("interrupted/kept", "x").await.ok();

    // A wrong digest, which is detected only at the end of the body.
    let other_hash = sha256_hex(b"other");
    let wrong_digest = [("x-haystore-sha256", other_hash.as_str())];
    for size in [100_000, CHUNK, 2 * CHUNK + 5] {
        let body = next_content(size);
        api.put_with("interrupted/wrong", &wrong_digest, body.bytes()).await.refused(400, "digest_mismatch");
        let body = Body::wrap_stream(pattern_stream(next_content(size)));
        api.put_with("interrupted/wrong", &wrong_digest, body).await.refused(400, "digest_mismatch");
    }
    let id = begin(&api, "interrupted/chunks", 2 * CHUNK, CHUNK).await;
    let chunk = format!("/api/nfs/upload/{id}/chunk/0");
    let refused = api.send(Method::PUT, &chunk, &wrong_digest, next_content(CHUNK).bytes()).await;
    refused.refused(400, "digest_mismatch");

    // Uploads without a declared length that exceed the quota midway.
    let credentials = server.credentials();
    let quota = ["tenant", "quota", "default", "--bytes", "12000000"];
    hay(&quota, &[("HAY_CREDENTIALS", credentials.to_str().unwrap())]).ok();
    for _ in 0..3 {
        let body = Body::wrap_stream(pattern_stream(next_content(3 * CHUNK)));
        api.put("interrupted/over-quota", body).await.refused(413, "quota_exceeded");
    }
    let unsized_upload =
        init(&api, &json!({ "path": "interrupted/open", "chunk_size": CHUNK })).await.ok().json();
    let unsized_upload = unsized_upload["upload_id"].as_str().unwrap();
    send(&api, unsized_upload, 0, &next_content(CHUNK).bytes()).await.ok();
    send(&api, unsized_upload, 1, &next_content(CHUNK).bytes()).await.refused(413, "quota_exceeded");

    // Concurrent writes whose precondition becomes false while their bodies arrive.
    let puts = (0..8).map(|_| {
        let (api, body) = (&api, next_content(300_000).bytes());
        async move { api.put_with("interrupted/one", &[("if-none-match", "*")], body).await.status }
    });
    let mut statuses = join_all(puts).await;
    statuses.sort_unstable();
    assert_eq!((statuses[0], statuses[1], statuses[7]), (201, 412, 412), "{statuses:?}");
    complete(&api, &id).await.refused(409, "upload_incomplete");
    assert_no_leaks(&server, &[("interrupted/kept".into(), 1), ("interrupted/one".into(), 300_000)], CHUNK)
        .await;
}
