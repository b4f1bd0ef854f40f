//! Uploads by numbered chunks, as specified in the requirements.

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::{MIB, abort, begin, complete, init, send, tenant, upload_status};
use crate::harness::{Pattern, seed, sha256_hex, shared_server};

const CHUNK: usize = 8 * MIB;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_in_any_order_match_put() {
    let server = shared_server();
    let api = server.api();
    let file = Pattern::new(seed(), (4 * CHUNK + 5) as u64).bytes();
    let chunks: Vec<&[u8]> = file.chunks(CHUNK).collect();
    let id = begin(&api, "/uploads/any-order", file.len(), CHUNK).await;
    // Send the last chunk first, and wrong data for another chunk.
    send(&api, &id, 4, chunks[4]).await.ok();
    send(&api, &id, 2, chunks[0]).await.ok();
    let status = upload_status(&api, &id).await.ok().json();
    assert_eq!(status["received"], json!([[2, 2], [4, 4]]), "{status}");
    assert_eq!(status["received_bytes"], CHUNK + 5);
    assert_eq!((&status["path"], &status["complete"]), (&json!("uploads/any-order"), &json!(false)));
    let premature = complete(&api, &id).await;
    premature.refused(409, "upload_incomplete");
    assert!(
        premature.text().contains("0 to 1, 3"),
        "the error must list the missing chunks: {}",
        premature.text()
    );
    api.get("uploads/any-order").await.refused(404, "not_found");

    let chunk_uploads = chunks.iter().enumerate().map(|(number, chunk)| send(&api, &id, number, chunk));
    for response in join_all(chunk_uploads).await {
        assert_eq!(response.status, 204, "{}", response.text());
    }
    let hashes = api.send(Method::GET, &format!("/api/nfs/upload/{id}/chunks"), &[], "").await.ok().json();
    let hashes: Vec<&Value> =
        hashes["chunks"].as_array().unwrap().iter().map(|chunk| &chunk["sha256"]).collect();
    assert_eq!(
        hashes,
        chunks.iter().map(|chunk| json!(sha256_hex(chunk))).collect::<Vec<_>>().iter().collect::<Vec<_>>()
    );

    // Concurrent and repeated completions all get the same response.
    let concurrent = join_all((0..4).map(|_| complete(&api, &id))).await;
    let (first, retry) = (&concurrent[0], complete(&api, &id).await);
    assert_eq!(first.status, 201, "{}", first.text());
    for other in concurrent.iter().chain([&retry]) {
        assert_eq!((other.status, other.text(), other.etag()), (first.status, first.text(), first.etag()));
    }
    let complete_url_with_etag =
        |etag: &str| format!("/api/nfs/upload/{id}/complete?etag={}", etag.trim_matches('"'));
    api.send(Method::POST, &complete_url_with_etag(&first.etag()), &[], "").await.ok();
    let other = api.send(Method::POST, &complete_url_with_etag(&sha256_hex(b"other")), &[], "").await;
    other.refused(400, "digest_mismatch");
    assert!(api.get("uploads/any-order").await.ok().body == file);
    let put = api.put("uploads/by-put", file.clone()).await.ok();
    assert_eq!(put.etag(), first.etag(), "the ETag must not depend on the upload method");
    assert_eq!(upload_status(&api, &id).await.ok().json()["complete"], true);
    send(&api, &id, 0, chunks[0]).await.refused(409, "upload_conflict");
    abort(&api, &id).await.refused(409, "upload_conflict");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_allow_any_chunk_size_and_unknown_length() {
    let server = shared_server();
    let api = server.api();
    let seed = seed();
    for (chunk, size) in [(MIB / 4, 5 * MIB / 4 + 1), (20 * MIB, 45 * MIB), (64 * MIB, 3)] {
        let file = Pattern::new(seed, size as u64).bytes();
        let path = format!("uploads/by-{chunk}");
        // No total size is declared, so the received chunks determine it.
        let request = json!({
            "path": path, "chunk_size": chunk, "sha256": sha256_hex(&file),
            "content_type": "video/mp4", "metadata": { "Made-By": "a camera" },
        });
        let started = init(&api, &request).await.ok().json();
        assert_eq!(started["chunk_count"], Value::Null);
        let id = started["upload_id"].as_str().unwrap();
        for (number, bytes) in file.chunks(chunk).enumerate().rev() {
            send(&api, id, number, bytes).await.ok();
        }
        complete(&api, id).await.ok();
        let downloaded = api.get(&path).await.ok();
        assert!(downloaded.body == file, "chunks of {chunk}");
        assert_eq!(downloaded.header("content-type"), Some("video/mp4"));
        assert_eq!(downloaded.header("x-haystore-meta-made-by"), Some("a camera"));
        let range = format!("bytes={}-", size - 2);
        assert_eq!(api.get_with(&path, &[("range", &range)]).await.ok().body, file[size - 2..]);
    }
    let empty = begin(&api, "uploads/empty", 0, CHUNK).await;
    complete(&api, &empty).await.ok();
    assert!(api.get("uploads/empty").await.ok().body.is_empty());
}

#[tokio::test]
async fn uploads_reject_invalid_requests() {
    let server = shared_server();
    let (api, other) = (server.api(), tenant("uploads-other"));
    api.put("uploads/there", "x").await.ok();
    for (request, status, code) in [
        (json!({ "path": "a", "total_size": 1, "chunk_size": 262_143 }), 400, "invalid_argument"),
        (json!({ "path": "a", "total_size": 1, "chunk_size": 67_108_865 }), 400, "invalid_argument"),
        (json!({ "path": "a", "total_size": u64::MAX }), 413, "too_large"),
        (json!({ "path": "a", "total_size": 1u64 << 40, "chunk_size": 262_144 }), 413, "too_large"),
        (json!({ "path": "a/", "total_size": 1 }), 400, "invalid_argument"),
        (json!({ "path": "../a", "total_size": 1 }), 400, "invalid_path"),
        (json!({ "path": "uploads", "total_size": 1 }), 409, "is_directory"),
        (json!({ "path": "uploads/there/below", "total_size": 1 }), 409, "not_directory"),
        (json!({ "path": "a", "size": 1 }), 400, "invalid_argument"),
        (json!({ "total_size": 1 }), 400, "invalid_argument"),
        (json!({ "path": "tenant:nobody/a" }), 404, "not_found"),
    ] {
        let refused = init(&api, &request).await;
        assert_eq!((refused.status, refused.error_code().as_str()), (status, code), "{request}");
    }
    let create_only = [("if-none-match", "*")];
    let request = |path: &str| json!({ "path": path, "total_size": 3 }).to_string();
    let refused =
        api.send(Method::POST, "/api/nfs/upload/init", &create_only, request("uploads/there")).await;
    refused.refused(412, "precondition_failed");

    let id = begin(&api, "uploads/refuses", CHUNK + 5, CHUNK).await;
    for (number, length, status, code) in [
        (1, 4, 400, "invalid_argument"),
        (1, 6, 400, "invalid_argument"),
        (0, CHUNK + 1, 400, "invalid_argument"),
        (1, 0, 400, "invalid_argument"),
        (2, 5, 400, "invalid_argument"),
        (usize::MAX, 5, 400, "invalid_argument"),
    ] {
        let refused = send(&api, &id, number, &vec![7; length]).await;
        assert_eq!(
            (refused.status, refused.error_code().as_str()),
            (status, code),
            "{number}, {length} bytes"
        );
    }
    let chunk = |id: &str| format!("/api/nfs/upload/{id}/chunk/1");
    let wrong_digest = sha256_hex(b"other");
    let refused = api.send(Method::PUT, &chunk(&id), &[("x-haystore-sha256", &wrong_digest)], "12345").await;
    refused.refused(400, "digest_mismatch");
    assert_eq!(
        upload_status(&api, &id).await.ok().json()["received"],
        json!([]),
        "refused requests must store nothing"
    );

    // A caller that did not start the upload cannot detect it.
    let unknown = "0".repeat(32);
    for (api, id) in [(&other, &id), (&api, &unknown), (&api, &"x".to_owned())] {
        upload_status(api, id).await.refused(404, "not_found");
        send(api, id, 1, b"12345").await.refused(404, "not_found");
        complete(api, id).await.refused(404, "not_found");
        abort(api, id).await.refused(404, "not_found");
    }
    assert_eq!(abort(&api, &id).await.status, 204);
    send(&api, &id, 1, b"12345").await.refused(404, "not_found");

    // If the path is taken in the meantime, the received chunks are kept.
    let started =
        api.send(Method::POST, "/api/nfs/upload/init", &create_only, request("uploads/taken")).await.ok();
    let id = started.json()["upload_id"].as_str().unwrap().to_owned();
    send(&api, &id, 0, b"new").await.ok();
    api.put("uploads/taken", "old").await.ok();
    complete(&api, &id).await.refused(412, "precondition_failed");
    assert_eq!(api.get("uploads/taken").await.body, "old");
    api.delete("uploads/taken").await.ok();
    complete(&api, &id).await.ok();
    assert_eq!(api.get("uploads/taken").await.body, "new");
}

#[tokio::test]
async fn uploads_to_other_tenant_require_write_access() {
    let _server = shared_server();
    let (owner, partner) = (tenant("uploads-owner"), tenant("uploads-friend"));
    owner.put("inbox/first", "x").await.ok();
    let path = "tenant:uploads-owner/inbox/second";
    init(&partner, &json!({ "path": path })).await.refused(404, "not_found");
    let grant = ["permission", "grant", "/inbox", "--to", "uploads-friend", "--permission", "editor"];
    super::run(&owner, &grant).ok();
    let id = begin(&partner, path, 3, CHUNK).await;
    send(&partner, &id, 0, b"new").await.ok();
    let list_url = |path: &'static str| format!("/api/nfs/uploads?path={path}");
    let listed =
        partner.send(Method::GET, &list_url("tenant:uploads-owner/inbox"), &[], "").await.ok().json();
    assert_eq!(
        (&listed["uploads"][0]["upload_id"], &listed["uploads"][0]["path"]),
        (&json!(id), &json!(path))
    );
    for (api, path) in [(&partner, ""), (&owner, "")] {
        let listed = api.send(Method::GET, &list_url(path), &[], "").await.ok().json();
        assert_eq!(listed["uploads"], json!([]), "the upload must not be listed under either root");
    }
    // The permission is checked again at completion.
    super::run(&owner, &["permission", "revoke", "/inbox", "--to", "uploads-friend"]).ok();
    complete(&partner, &id).await.refused(404, "not_found");
    super::run(&owner, &grant).ok();
    assert_eq!(complete(&partner, &id).await.ok().json()["path"], path);
    assert_eq!(owner.get("inbox/second").await.ok().body, "new");
}
