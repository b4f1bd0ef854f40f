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
    let mut contents = 0;
    let mut file = |size: usize| {
        contents += 1;
        Pattern::new(seed + contents, size as u64)
    };
    api.put("cut/kept", "x").await.ok();

    // A wrong digest, which is detected only at the end of the body.
    let other = sha256_hex(b"other");
    let wrong = [("x-haystore-sha256", other.as_str())];
    for size in [100_000, CHUNK, 2 * CHUNK + 5] {
        let body = file(size);
        api.put_with("cut/wrong", &wrong, body.bytes()).await.refused(400, "digest_mismatch");
        let body = Body::wrap_stream(pattern_stream(file(size)));
        api.put_with("cut/wrong", &wrong, body).await.refused(400, "digest_mismatch");
    }
    let id = begin(&api, "cut/chunks", (2 * CHUNK, CHUNK)).await;
    let chunk = format!("/api/nfs/upload/{id}/chunk/0");
    let refused = api.send(Method::PUT, &chunk, &wrong, file(CHUNK).bytes()).await;
    refused.refused(400, "digest_mismatch");

    // Uploads without a declared length that exceed the quota midway.
    let credentials = server.credentials();
    let quota = ["tenant", "quota", "default", "--bytes", "12000000"];
    hay(&quota, &[("HAY_CREDENTIALS", credentials.to_str().unwrap())]).ok();
    for _ in 0..3 {
        let body = Body::wrap_stream(pattern_stream(file(3 * CHUNK)));
        api.put("cut/much", body).await.refused(413, "quota_exceeded");
    }
    let open = init(&api, &json!({ "path": "cut/open", "chunk_size": CHUNK })).await.ok().json();
    let open = open["upload_id"].as_str().unwrap();
    send(&api, open, 0, &file(CHUNK).bytes()).await.ok();
    send(&api, open, 1, &file(CHUNK).bytes()).await.refused(413, "quota_exceeded");

    // Concurrent writes whose precondition becomes false while their bodies arrive.
    let puts = (0..8).map(|_| {
        let (api, body) = (&api, file(300_000).bytes());
        async move { api.put_with("cut/one", &[("if-none-match", "*")], body).await.status }
    });
    let mut statuses = join_all(puts).await;
    statuses.sort_unstable();
    assert_eq!((statuses[0], statuses[1], statuses[7]), (201, 412, 412), "{statuses:?}");
    complete(&api, &id).await.refused(409, "upload_incomplete");
    assert_no_leaks(&server, &[("cut/kept".into(), 1), ("cut/one".into(), 300_000)], CHUNK).await;
}
