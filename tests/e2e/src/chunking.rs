//! Content-defined chunking. With every upload method, inserting a byte changes one chunk instead of all
//! later ones.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{StreamExt, stream};
use reqwest::{Body, Method};
use serde_json::{Value, json};

use crate::harness::{
    Api, CommandOutput, Pattern, Response, Server, StartOptions, Stopwatch, etag_of, eventually_async, hay,
    hay_with_input, load_permit, pattern_stream, seed, sha256_hex, test_size,
};

const MIB: u64 = 1 << 20;
const CHUNK: u64 = 8 * MIB;
const START_TIMEOUT: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Starts a server with one directory that uses content-defined chunks and one that uses fixed chunks.
async fn start_server(start: StartOptions) -> Server {
    let server = Server::start_with(start);
    for directory in ["content/", "fixed/"] {
        server.api().put(directory, "").await.ok();
    }
    run(&server, &["chunking", "set", "/content", "content"]).ok();
    server
}

/// The total size of all stored copies.
async fn copy_bytes(api: &Api) -> u64 {
    let status = api.status().await;
    status["filer"]["copy_bytes"].as_u64().unwrap_or_else(|| panic!("{status}"))
}

/// Returns the hash and size of each chunk of a file.
async fn chunks(api: &Api, path: &str) -> Vec<(String, u64)> {
    let reply =
        api.send(Method::GET, &format!("/api/nfs/chunks/{path}?limit=10000"), &[], "").await.ok().json();
    assert_eq!(reply["next"], Value::Null);
    let parse_chunk =
        |chunk: &Value| (chunk["hash"].as_str().unwrap().to_owned(), chunk["size"].as_u64().unwrap());
    reply["chunks"].as_array().unwrap().iter().map(parse_chunk).collect()
}

/// The total size of the chunks in `new` that are not in `before`.
fn new_bytes(new: &[(String, u64)], before: &[(String, u64)]) -> u64 {
    new.iter().filter(|chunk| !before.contains(chunk)).map(|(_, size)| size).sum()
}

/// The required bound: less than 0.5% of the file plus one chunk.
fn is_within_bound(bytes: u64, file_bytes: u64) -> bool {
    bytes < file_bytes / 200 + CHUNK
}

/// A request body of `prefix` followed by the pattern.
fn prefixed_body(prefix: &'static [u8], pattern: Pattern) -> Body {
    Body::wrap_stream(stream::iter([Ok(Bytes::from_static(prefix))]).chain(pattern_stream(pattern)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunking_by_content_stores_one_chunk_for_prepended_byte() {
    let _permit = load_permit().await;
    let server = start_server(StartOptions::default()).await;
    let (api, size) = (server.api(), test_size("HAY_CHUNKING_MIB", 64, 1024) * MIB);
    let pattern = Pattern::new(seed(), size);
    let mut added = Vec::new();
    for directory in ["content", "fixed"] {
        api.put(&format!("{directory}/before"), prefixed_body(b"", pattern)).await.ok();
        let (before, watch) = (copy_bytes(&api).await, Stopwatch::start());
        api.put(&format!("{directory}/after"), prefixed_body(b"x", pattern)).await.ok();
        let added_bytes = copy_bytes(&api).await - before;
        println!(
            "{directory}: prepending a byte to {size} bytes stores {added_bytes} more, in {:.1} s",
            watch.seconds()
        );
        added.push(added_bytes);
    }
    assert!(is_within_bound(added[0], size), "{added:?} of {size} bytes were added");
    assert!(added[1] >= size, "fixed chunks must all change: {added:?}");

    // A download verifies the file, and range reads work at any offset.
    let download_dir = tempfile::tempdir().unwrap();
    let file = download_dir.path().join("after");
    run(&server, &["get", "/content/after", file.to_str().unwrap()]).ok();
    assert_eq!(std::fs::metadata(&file).unwrap().len(), size + 1);
    for offset in [0, 1, CHUNK - 3, size / 2, size - 9] {
        let range = format!("bytes={}-{}", offset + 1, offset + 9);
        let part = api.get_with("content/after", &[("range", &range)]).await;
        assert!(part.status == 206 && pattern.matches_at(offset, &part.body), "{range}");
    }
    let shown = run(&server, &["stat", "--chunks", "--json", "/content/after"]).ok().json();
    let sizes: Vec<u64> =
        shown["chunks"].as_array().unwrap().iter().map(|chunk| chunk["size"].as_u64().unwrap()).collect();
    let (last, others) = sizes.split_last().unwrap();
    assert!(others.iter().all(|size| (MIB..=CHUNK).contains(size)) && *last <= CHUNK, "{sizes:?}");
    assert_eq!(sizes.iter().sum::<u64>(), size + 1);
}

/// Uploads a local file with `hay put`, which splits large files into chunks itself.
fn put(server: &Server, file: &Path, target: &str) {
    run(server, &["put", file.to_str().unwrap(), target]).ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunking_by_content_is_independent_of_upload_method() {
    let _permit = load_permit().await;
    let server = start_server(StartOptions::default()).await;
    let (api, dir) = (server.api(), tempfile::tempdir().unwrap());
    let pattern = Pattern::new(seed(), 72 * MIB + 5);
    let (file, longer) = (dir.path().join("file"), dir.path().join("longer"));
    std::fs::write(&file, pattern.bytes()).unwrap();
    std::fs::write(&longer, [b"x".as_slice(), &pattern.bytes()].concat()).unwrap();
    put(&server, &file, "/content/by-hay");
    put(&server, &longer, "/content/longer");
    let listed = api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
    assert_eq!(listed["uploads"], json!([]), "no upload remains");
    let cli_chunks = chunks(&api, "content/by-hay").await;
    let changed_bytes = new_bytes(&chunks(&api, "content/longer").await, &cli_chunks);
    assert!(is_within_bound(changed_bytes, pattern.len), "{changed_bytes} bytes are new");
    run(&server, &["diff", longer.to_str().unwrap(), "/content/longer"]).ok();

    let put_etag = api.put("content/by-put", pattern.bytes()).await.ok().etag();
    assert_eq!(
        put_etag,
        api.head("content/by-hay").await.etag(),
        "the ETag must not depend on the upload method"
    );
    assert_ne!(put_etag, etag_of(&pattern.bytes()), "the chunks must not be fixed-size");

    // Single-request uploads are verified too, even if their length is unknown.
    let short = Pattern::new(seed(), 20 * MIB + 3);
    std::fs::write(&file, short.bytes()).unwrap();
    put(&server, &file, "/content/streamed");
    let credentials = server.credentials();
    let piped = hay_with_input(
        &["put", "-", "/content/piped"],
        &[("HAY_CREDENTIALS", credentials.to_str().unwrap())],
        &short.bytes(),
    );
    piped.ok();
    assert_eq!(api.head("content/piped").await.etag(), api.head("content/streamed").await.etag());
    // The "sent ETag" covers the body in fixed-size chunks, so a client can compute it to verify its upload.
    let headers = [("x-haystore-want-sent-etag", "?1")];
    let response = api.put_with("content/with-sent-etag", &headers, short.bytes()).await.ok();
    assert_eq!(response.header("x-haystore-sent-etag"), Some(etag_of(&short.bytes()).as_str()));
}

/// Starts an upload, sends all of `bytes` in 8 MiB chunks, and returns the upload's URL path.
async fn upload_all(api: &Api, bytes: &[u8], extra_fields: Value) -> String {
    let mut init_request = json!({ "path": "content/sent", "total_size": bytes.len(), "chunk_size": CHUNK });
    init_request.as_object_mut().unwrap().extend(extra_fields.as_object().unwrap().clone());
    let started =
        api.send(Method::POST, "/api/nfs/upload/init", &[], init_request.to_string()).await.ok().json();
    let upload = format!("/api/nfs/upload/{}", started["upload_id"].as_str().unwrap());
    for (number, chunk) in bytes.chunks(CHUNK as usize).enumerate() {
        api.send(Method::PUT, &format!("{upload}/chunk/{number}"), &[], chunk.to_vec()).await.ok();
    }
    upload
}

async fn complete(api: &Api, upload: &str) -> Response {
    api.send(Method::POST, &format!("{upload}/complete"), &[], "").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunking_by_content_applies_to_resumable_uploads() {
    let server = start_server(StartOptions::default()).await;
    let (api, bytes) = (server.api(), Pattern::new(seed(), 18 * MIB + 1).bytes());
    let put_etag = api.put("content/by-put", bytes.clone()).await.ok().etag();

    // The declared whole-file digest is verified during rechunking.
    let upload = upload_all(&api, &bytes, json!({ "sha256": "0".repeat(64) })).await;
    complete(&api, &upload).await.refused(400, "digest_mismatch");
    api.get("content/sent").await.refused(404, "not_found");
    let upload = upload_all(&api, &bytes, json!({ "sha256": sha256_hex(&bytes) })).await;
    assert_eq!(complete(&api, &upload).await.ok().etag(), put_etag);

    let tus = ("tus-resumable", "1.0.0");
    let (length, path) = (bytes.len().to_string(), format!("path {}", STANDARD.encode("content/by-tus")));
    let create_headers = [tus, ("upload-length", length.as_str()), ("upload-metadata", path.as_str())];
    let started = api.send(Method::POST, "/api/tus", &create_headers, "").await.ok();
    let url = started.header("location").unwrap().to_owned();
    let mut offset = 0;
    // These parts end in the middle of chunks.
    for part in bytes.chunks(5_000_000) {
        let (offset_header, content_type) =
            (offset.to_string(), ("content-type", "application/offset+octet-stream"));
        api.send(Method::PATCH, &url, &[tus, content_type, ("upload-offset", &offset_header)], part.to_vec())
            .await
            .ok();
        offset += part.len();
    }
    assert_eq!(api.head("content/by-tus").await.etag(), put_etag);

    // If the quota cannot hold the file twice, it keeps its original chunks.
    run(&server, &["tenant", "create", "full"]).ok();
    run(&server, &["chunking", "set", "/tenant:full/", "content"]).ok();
    run(&server, &["tenant", "quota", "full", "--bytes", &(bytes.len() * 3 / 2).to_string()]).ok();
    let token = run(&server, &["key", "create", "full", "first"]).ok().text();
    let full_tenant = api.with_token(Some(token.trim()));
    let upload = upload_all(&full_tenant, &bytes, json!({})).await;
    assert_eq!(complete(&full_tenant, &upload).await.ok().etag(), etag_of(&bytes));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunking_by_content_survives_kill_and_concurrent_completion() {
    let _permit = load_permit().await;
    let mut server = start_server(StartOptions::default()).await;
    let pattern = Pattern::new(seed(), 5 * CHUNK + 11);
    let bytes = pattern.bytes();
    let upload = upload_all(&server.api(), &bytes, json!({})).await;
    let complete_url = format!("{upload}/complete?etag={}", etag_of(&bytes).trim_matches('"'));
    let interrupted_completion = {
        let (api, complete_url, before) =
            (server.api(), complete_url.clone(), copy_bytes(&server.api()).await);
        let completion = tokio::spawn({
            let api = api.clone();
            async move { api.try_send(Method::POST, &complete_url, &[], "").await.is_ok_and(|a| a.is_success()) }
        });
        eventually_async("rechunking has started", START_TIMEOUT, || async {
            let added_bytes = copy_bytes(&api).await - before;
            if added_bytes > 0 { Ok(()) } else { Err(format!("{added_bytes} bytes")) }
        })
        .await;
        completion
    };
    server.kill();
    // If the kill came too late, the file already exists, and the response is the same.
    println!("completed before the kill: {}", interrupted_completion.await.unwrap());
    server.restart();

    let api = server.api();
    let send_completion = || api.send(Method::POST, &complete_url, &[], "");
    let (one, other) = tokio::join!(send_completion(), send_completion());
    let (one, other) = (one.ok(), other.ok());
    assert_eq!(one.etag(), other.etag());
    assert_eq!(one.header("x-haystore-sent-etag"), Some(etag_of(&bytes).as_str()));
    assert!(pattern.matches(&api.get("content/sent").await.ok().body));
    assert_eq!(one.etag(), api.put("content/by-put", bytes).await.ok().etag());
    let wrong_etag_url = format!("{upload}/complete?etag={}", "0".repeat(64));
    api.send(Method::POST, &wrong_etag_url, &[], "").await.refused(400, "digest_mismatch");
}

#[tokio::test]
async fn chunking_policy_is_per_directory_and_keyed_by_tenant_encryption() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("master.key");
    hay(&["encryption", "new-master-key", key.to_str().unwrap()], &[]).ok();
    let args = vec![format!("--master-key-file={}", key.display())];
    let server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let mut tenants = Vec::new();
    for name in ["one", "two"] {
        run(&server, &["tenant", "create", name]).ok();
        let token = run(&server, &["key", "create", name, "first"]).ok().text();
        tenants.push(server.api().with_token(Some(token.trim())));
        run(&server, &["chunking", "set", &format!("/tenant:{name}/"), "content"]).ok();
    }
    let (first_tenant, bytes) = (&tenants[0], Pattern::new(seed(), 12 * MIB).bytes());
    first_tenant.put("videos/e", "").await.ok();
    run(&server, &["chunking", "set", "/tenant:one/videos", "fixed"]).ok();
    // Returns the effective policy and the directory on which it is set (`said_of` in the API).
    let policy_at = |path: &str| {
        let reply = run(&server, &["chunking", "show", &format!("/tenant:one/{path}"), "--json"]).ok().json();
        (reply["chunking"].as_str().unwrap().to_owned(), reply["said_of"].as_str().unwrap().to_owned())
    };
    assert_eq!(policy_at("x"), ("content".into(), "/tenant:one/".into()));
    assert_eq!(policy_at("videos/x"), ("fixed".into(), "/tenant:one/videos/".into()));
    assert_eq!(first_tenant.put("videos/x", bytes.clone()).await.ok().etag(), etag_of(&bytes));
    let shown = run(&server, &["chunking", "show", "/tenant:one/"]).ok().text();
    assert!(shown.contains("CHUNKING") && shown.contains("videos"), "{shown}");
    run(&server, &["chunking", "set", "/tenant:one/videos", "inherit"]).ok();
    assert_eq!(policy_at("videos/x").0, "content");

    // Only administrators may set the policy, and the change is audited.
    let request = json!({ "path": "/", "chunking": "fixed" }).to_string();
    first_tenant.send(Method::PUT, "/api/nfs/chunking", &[], request).await.refused(403, "forbidden");
    let reply = first_tenant.send(Method::GET, "/api/nfs/chunking?path=/x", &[], "").await.ok().json();
    assert_eq!((&reply["chunking"], &reply["said_of"]), (&json!("content"), &json!("/")));
    let audited = run(&server, &["audit", "list", "--tenant", "one", "--json"]).ok().text();
    assert!(audited.contains("set_chunking"), "{audited}");

    // Tenants that share copies get the same chunk boundaries. With `tenant` encryption each gets its own.
    let put_as_both_tenants = async |path: &str| {
        let puts = [&tenants[0], &tenants[1]].map(|api| api.put(path, bytes.clone()));
        futures::future::join_all(puts).await.into_iter().map(|put| put.ok().etag()).collect::<Vec<_>>()
    };
    let plain_etags = put_as_both_tenants("open").await;
    assert_eq!(plain_etags[0], plain_etags[1]);
    for name in ["one", "two"] {
        run(&server, &["encryption", "set", &format!("/tenant:{name}/"), "tenant"]).ok();
    }
    let encrypted_etags = put_as_both_tenants("secret").await;
    assert!(
        encrypted_etags[0] != encrypted_etags[1] && !encrypted_etags.contains(&plain_etags[0]),
        "{encrypted_etags:?}"
    );
}
