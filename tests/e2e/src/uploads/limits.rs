//! Quotas for resumable uploads, and the expiry of abandoned ones.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::{MIB, abort, begin, complete, init, send, tenant, upload_status};
use crate::harness::{Api, Pattern, eventually_async, hay, seed, shared_server};

const RELEASE_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) fn set_quota(name: &str, bytes: usize) {
    let server = shared_server();
    let admin = server.credentials();
    let args = ["tenant", "quota", name, "--bytes", &bytes.to_string()];
    hay(&args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok();
}

async fn uploading_bytes(api: &Api) -> Value {
    api.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json()["uploading_bytes"].clone()
}

pub(super) async fn wait_for_quota_release(api: &Api) {
    eventually_async("the upload's quota is released", RELEASE_TIMEOUT, || async {
        match uploading_bytes(api).await {
            Value::Number(bytes) if bytes.as_u64() == Some(0) => Ok(()),
            other => Err(other.to_string()),
        }
    })
    .await;
}

#[tokio::test]
async fn uploads_keep_received_chunks_at_quota() {
    let _server = shared_server();
    let api = tenant("uploads-quota");
    let file = Pattern::new(seed(), 3 * MIB as u64).bytes();
    set_quota("uploads-quota", 2 * MIB);
    let request = json!({ "path": "large", "total_size": file.len(), "chunk_size": MIB });
    init(&api, &request).await.refused(413, "quota_exceeded");
    let id = init(&api, &json!({ "path": "large", "chunk_size": MIB })).await.ok().json();
    let id = id["upload_id"].as_str().unwrap();
    let chunks: Vec<&[u8]> = file.chunks(MIB).collect();
    send(&api, id, 0, chunks[0]).await.ok();
    send(&api, id, 1, chunks[1]).await.ok();
    send(&api, id, 2, chunks[2]).await.refused(413, "quota_exceeded");
    api.put("small", "x").await.refused(413, "quota_exceeded");
    assert_eq!(upload_status(&api, id).await.ok().json()["received"], json!([[0, 1]]));
    assert_eq!(uploading_bytes(&api).await, 2 * MIB);
    set_quota("uploads-quota", 3 * MIB);
    send(&api, id, 2, chunks[2]).await.ok();
    complete(&api, id).await.ok();
    assert!(api.get("large").await.ok().body == file);
    wait_for_quota_release(&api).await;

    // Aborting an upload frees its share of the quota.
    set_quota("uploads-quota", 4 * MIB);
    let id = begin(&api, "second", MIB, MIB).await;
    send(&api, &id, 0, &file[5..MIB + 5]).await.ok();
    api.put("small", "x").await.refused(413, "quota_exceeded");
    abort(&api, &id).await.ok();
    wait_for_quota_release(&api).await;
    api.put("small", "x").await.ok();
}

#[tokio::test]
async fn uploads_expire_when_abandoned() {
    let _server = shared_server();
    let api = tenant("uploads-expiry");
    let started =
        init(&api, &json!({ "path": "late", "total_size": 2 * MIB, "chunk_size": MIB, "ttl": 1 })).await;
    let id = started.ok().json()["upload_id"].as_str().unwrap().to_owned();
    // On a busy machine the upload may already have expired.
    let sent = send(&api, &id, 0, &vec![7; MIB]).await;
    assert!(matches!(sent.status, 204 | 404), "{}", sent.text());
    eventually_async("the upload expires", RELEASE_TIMEOUT, || async {
        let response = upload_status(&api, &id).await;
        if response.status == 404 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    complete(&api, &id).await.refused(404, "not_found");
    wait_for_quota_release(&api).await;
}
