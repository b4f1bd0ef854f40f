//! Server-side copy, concatenation, append and range replacement: operations that compose a file from
//! data that is already stored.

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{
    Api, CommandOutput, Pattern, Response, Server, encode_path, etag_of, hay, hay_with_input, seed,
    shared_server,
};

const MIB: usize = 1 << 20;

fn run(api: &Api, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_SERVER", &shared_server().url()), ("HAY_TOKEN", api.token().unwrap())])
}

/// Creates a tenant on the shared server and returns an API client with a writable key.
fn tenant(name: &str) -> Api {
    let server = shared_server();
    let admin = server.credentials();
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
    run(&["tenant", "create", name]);
    let token = run(&["key", "create", name, "first"]);
    server.api().with_token(Some(token.trim()))
}

async fn copy(api: &Api, from: &str, to: &str, extra_headers: &[(&str, &str)]) -> Response {
    let source = format!("/{}", encode_path(from));
    let headers: Vec<_> =
        [("x-haystore-copy-source", source.as_str())].iter().chain(extra_headers).copied().collect();
    api.put_with(to, &headers, "").await
}

async fn concat(api: &Api, to: &str, parts: Value) -> Response {
    let request = json!({ "path": to, "parts": parts });
    api.send(Method::POST, "/api/nfs/concat", &[], request.to_string()).await
}

async fn append(api: &Api, path: &str, headers: &[(&str, &str)], body: impl Into<reqwest::Body>) -> Response {
    let path = format!("/api/nfs/files/{}?append=true", encode_path(path));
    api.send(Method::PATCH, &path, headers, body).await
}

async fn replace(api: &Api, path: &str, first: usize, body: &[u8]) -> Response {
    let range = format!("bytes {first}-{}/*", first + body.len() - 1);
    let path = format!("/api/nfs/files/{}", encode_path(path));
    api.send(Method::PATCH, &path, &[("content-range", &range)], body.to_vec()).await
}

#[tokio::test]
async fn composed_copy_appends_no_data() {
    let server = Server::start();
    let api = server.api();
    let large = Pattern::new(seed(), 40 << 20);
    let attributes = [("content-type", "video/x-test"), ("x-haystore-meta-from", "camera")];
    let stored = api.put_with("a/large file", &attributes, large.bytes()).await.ok();
    let appended = || server.metrics().by_label("hay_gateway_appended_bytes_total", "kind")["content"];
    let before = appended();
    assert!(before >= (40 << 20) as f64, "{before}");
    let copied = copy(&api, "a/large file", "b/copy", &[]).await;
    assert_eq!((copied.status, copied.etag()), (201, stored.etag()), "{}", copied.text());
    let retyped = copy(&api, "a/large file", "b/text", &[("content-type", "text/plain")]).await.ok();
    assert_eq!(retyped.json()["content_type"], "text/plain");
    assert_eq!(copy(&api, "b/copy", "b/copy", &[]).await.status, 200, "copy onto itself");
    assert_eq!(appended(), before, "a copy must append no data");

    api.delete("a/large file").await.ok();
    let read = api.get("b/copy").await.ok();
    assert!(large.matches(&read.body));
    let headers = [read.header("content-type"), read.header("x-haystore-meta-from")];
    assert_eq!(headers, [Some("video/x-test"), Some("camera")]);
    let usage = api.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json();
    assert_eq!((&usage["logical_bytes"], &usage["files"]), (&json!(80 << 20), &json!(2)));
}

#[tokio::test]
async fn composed_concat_joins_parts_of_any_size() {
    let _server = shared_server();
    let api = tenant("composed-parts");
    let seed = seed();
    let bytes = |n: u64, len: usize| Pattern::new(seed.wrapping_add(n), len as u64).bytes();
    let parts = [bytes(1, 3), bytes(2, 17 * MIB + 1), bytes(3, MIB - 7), bytes(4, 8 * MIB), bytes(5, 100)];
    for (n, part) in parts.iter().enumerate() {
        api.put(&format!("parts/{n}"), part.clone()).await.ok();
    }
    let all: Vec<_> = (0..parts.len()).map(|n| json!({ "path": format!("/parts/{n}") })).collect();
    let joined = concat(&api, "all", json!(all)).await;
    assert_eq!((joined.status, &joined.json()["size"]), (201, &json!(parts.concat().len())));
    assert!(api.get("all").await.ok().body == parts.concat());

    let (first, last) = (5 * MIB + 3, 16 * MIB + 11);
    let ranged_parts = json!([
        { "path": "parts/1", "range": format!("bytes={first}-{last}") },
        { "path": "all", "range": "bytes=3-", "if_match": joined.etag() },
        { "path": "parts/0" },
    ]);
    let expected = [&parts[1][first..=last], &parts.concat()[3..], &parts[0]].concat();
    concat(&api, "some", ranged_parts).await.ok();
    assert!(api.get("some").await.ok().body == expected);
    let part = [("x-haystore-copy-source-range", "bytes=8388607-8388609")];
    copy(&api, "parts/1", "slice", &part).await.ok();
    assert_eq!(api.get("slice").await.ok().body, parts[1][8_388_607..=8_388_609]);
    // A small result is a single chunk, as if it had been uploaded by PUT.
    concat(&api, "small", json!([{ "path": "parts/0" }, { "path": "parts/4" }])).await.ok();
    assert_eq!(api.head("small").await.etag(), etag_of(&[&parts[0][..], &parts[4]].concat()));

    for (parts, status, code) in [
        (json!([]), 400, "invalid_argument"),
        (json!([{ "path": "parts/0", "range": "bytes=0-3" }]), 416, "range_not_satisfiable"),
        (json!([{ "path": "parts/0", "range": "0-1" }]), 400, "invalid_argument"),
        (json!([{ "path": "parts/0", "if_match": joined.etag() }]), 412, "precondition_failed"),
        (json!([{ "path": "parts/0" }, { "path": "nothing" }]), 404, "not_found"),
        (json!([{ "path": "parts/" }]), 409, "is_directory"),
    ] {
        concat(&api, "not-created", parts).await.refused(status, code);
    }
    assert_eq!(api.head("not-created").await.status, 404);
}

#[tokio::test]
async fn composed_concurrent_appends_lose_nothing() {
    let _server = shared_server();
    let api = tenant("composed-log");
    let line = |n: usize| format!("{n:03}{}\n", "x".repeat(n * 37));
    let appended = (0..50).map(async |n| append(&api, "log", &[], line(n)).await);
    for response in join_all(appended).await {
        response.ok();
    }
    let log = api.get("log").await.ok();
    let mut lines: Vec<String> = log.text().split_inclusive('\n').map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, (0..50).map(line).collect::<Vec<_>>());

    // Bodies too large for memory are stored first, then appended to the file's current content.
    let large = Pattern::new(seed(), 19 << 20).bytes();
    let (one, two) = large.split_at(7 * MIB);
    let both =
        tokio::join!(append(&api, "large", &[], one.to_vec()), append(&api, "large", &[], two.to_vec()),);
    both.0.ok();
    both.1.ok();
    let received = api.get("large").await.ok().body;
    assert!(received == large || received == [two, one].concat(), "{} bytes", received.len());
    assert!(
        api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json()["uploads"]
            .as_array()
            .is_some_and(Vec::is_empty)
    );
}

#[tokio::test]
async fn composed_range_replacement_crosses_chunk_boundaries() {
    let _server = shared_server();
    let api = tenant("composed-ranges");
    let seed = seed();
    let mut expected = Pattern::new(seed, 20 << 20).bytes();
    api.put_with("f", &[("content-type", "text/x-test")], expected.clone()).await.ok();
    let replacement = Pattern::new(seed.wrapping_add(1), 9 << 20).bytes();
    for (first, len) in [
        (0, 1),
        (8 * MIB - 5, 12),
        (8 * MIB, 8 * MIB),
        (3, 9 * MIB),
        // Ranges that end at, cross, and start at the end of the file.
        (20 * MIB - 1, 1),
        (20 * MIB - 100, 300),
        (20 * MIB + 200, 5),
    ] {
        let body = &replacement[..len];
        replace(&api, "f", first, body).await.ok();
        expected.resize(expected.len().max(first + len), 0);
        expected[first..first + len].copy_from_slice(body);
        assert!(api.get("f").await.ok().body == expected, "{len} bytes at offset {first}");
    }
    assert_eq!(api.head("f").await.header("content-type"), Some("text/x-test"));
    replace(&api, "f", expected.len() + 1, b"x").await.refused(416, "range_not_satisfiable");
    replace(&api, "nothing", 0, b"x").await.refused(404, "not_found");
    let mismatched_range = [("content-range", "bytes 0-3/*")];
    api.send(Method::PATCH, "/api/nfs/files/f", &mismatched_range, "12345")
        .await
        .refused(400, "invalid_argument");
    api.send(Method::PATCH, "/api/nfs/files/f", &[], "1").await.refused(400, "invalid_argument");
    let partial = [("upload-offset", "0"), ("content-type", "application/partial-upload")];
    let refused = api.send(Method::PATCH, "/api/nfs/files/f?append=true", &partial, "1").await;
    refused.refused(400, "invalid_argument");
}

#[tokio::test]
async fn composed_writes_honor_preconditions_and_idempotency() {
    let _server = shared_server();
    let api = tenant("composed-once");
    let first_etag = api.put("f", "one").await.ok().etag();
    let idempotency_key = [("idempotency-key", "composed-1")];
    let appended = append(&api, "f", &idempotency_key, " two").await.ok();
    assert_eq!(append(&api, "f", &idempotency_key, " two").await.ok().etag(), appended.etag());
    assert_eq!(api.get("f").await.ok().body, "one two");
    append(&api, "f", &idempotency_key, " three").await.refused(422, "idempotency_conflict");
    append(&api, "f", &[("if-match", &first_etag)], "!").await.refused(412, "precondition_failed");
    append(&api, "new", &[("if-match", "*")], "!").await.refused(412, "precondition_failed");
    append(&api, "f", &[("if-none-match", "*")], "!").await.refused(412, "precondition_failed");
    let digest = [("x-haystore-sha256", "00".repeat(32))];
    let digest: Vec<_> = digest.iter().map(|(name, value)| (*name, value.as_str())).collect();
    append(&api, "f", &digest, "!").await.refused(400, "digest_mismatch");
    assert_eq!(api.get("f").await.ok().body, "one two");

    copy(&api, "f", "g", &[("x-haystore-copy-source-if-match", &first_etag)])
        .await
        .refused(412, "precondition_failed");
    copy(&api, "f", "f", &[("if-none-match", "*")]).await.refused(412, "precondition_failed");
    let idempotency_key = [("idempotency-key", "composed-2")];
    let copied = copy(&api, "f", "g", &idempotency_key).await.ok();
    api.delete("f").await.ok();
    api.delete("g").await.ok();
    // A client that moves a file by copying and deleting it retries like this when its response was lost.
    assert_eq!(copy(&api, "f", "g", &idempotency_key).await.ok().json(), copied.json());
    assert_eq!(api.head("g").await.status, 404, "the retry must have no effect");
    copy(&api, "f", "g", &[]).await.refused(404, "not_found");
}

#[tokio::test]
async fn composed_sources_require_read_access() {
    let _server = shared_server();
    let (owner, other) = (tenant("composed-A"), tenant("composed-B"));
    let large = Pattern::new(seed(), 9 << 20).bytes();
    owner.put("open/f", large.clone()).await.ok();
    owner.put("closed/f", "secret").await.ok();
    run(&owner, &["permission", "grant", "/open", "--to", "composed-B"]).ok();
    copy(&other, "tenant:composed-A/open/f", "mine", &[]).await.ok();
    assert!(other.get("mine").await.ok().body == large);
    for from in ["tenant:composed-A/closed/f", "tenant:composed-A/closed/none", "tenant:composed-none/f"] {
        copy(&other, from, "not-created", &[]).await.refused(404, "not_found");
        concat(&other, "not-created", json!([{ "path": "mine" }, { "path": from }]))
            .await
            .refused(404, "not_found");
        append(&other, from, &[], "x").await.refused(404, "not_found");
        replace(&other, from, 0, b"x").await.refused(404, "not_found");
    }
    // Read access does not allow changes.
    append(&other, "tenant:composed-A/open/f", &[], "x").await.refused(403, "forbidden");
    copy(&other, "mine", "tenant:composed-A/open/g", &[]).await.refused(403, "forbidden");
    let audit_log = run(&owner, &["audit", "list", "--json", "--path", "open/f"]).ok().text();
    assert!(audit_log.contains("\"read\""), "a copy must be audited as a read: {audit_log}");
}

#[tokio::test]
async fn composed_files_are_withdrawn_with_source_share() {
    let _server = shared_server();
    let (owner, partner) = (tenant("composed-owner"), tenant("composed-friend"));
    let large = Pattern::new(seed(), 20 << 20).bytes();
    owner.put("f", large.clone()).await.ok();
    let created_share = json!({ "path": "f" }).to_string();
    let created_share = owner.send(Method::POST, "/api/nfs/shares", &[], created_share).await.ok().json();
    let import = json!({ "share_ref": created_share["share_ref"], "target_path": "imported" }).to_string();
    partner.send(Method::POST, "/api/nfs/imports", &[], import).await.ok();
    partner.put("own", "own").await.ok();

    copy(&partner, "imported", "copy", &[]).await.ok();
    concat(&partner, "joined", json!([{ "path": "own" }, { "path": "imported" }])).await.ok();
    copy(&partner, "imported", "start", &[("x-haystore-copy-source-range", "bytes=0-99")]).await.ok();
    // The partner's own bytes would be withdrawn with the share.
    append(&partner, "copy", &[], "more").await.refused(403, "forbidden");
    assert!(partner.get("copy").await.ok().body == large);
    assert!(partner.get("joined").await.ok().body == [b"own", &large[..]].concat());

    let share = format!("/api/nfs/shares/{}", created_share["id"].as_str().unwrap());
    owner.send(Method::DELETE, &share, &[], "").await.ok();
    for path in ["imported", "copy", "joined", "start"] {
        partner.get(path).await.refused(410, "share_withdrawn");
        copy(&partner, path, "again", &[]).await.refused(410, "share_withdrawn");
    }
    assert_eq!(partner.get("own").await.ok().body, "own");
}

#[tokio::test]
async fn composed_cli_copies_concatenates_and_appends() {
    let _server = shared_server();
    let api = tenant("composed-cli");
    api.put("d/a", "a").await.ok();
    api.put("d/sub/b", "bb").await.ok();
    api.put("d/empty/", "").await.ok();
    let copied = run(&api, &["cp", "--json", "/d/a", "/e/"]).ok().json();
    assert_eq!((&copied["to"], &copied["bytes"]), (&json!("/e/a"), &json!(1)));
    run(&api, &["cp", "/d", "/e"]).assert_fails_with(&["use -r"]);
    let copied = run(&api, &["cp", "-r", "--json", "/d", "/copy"]).ok().json();
    assert_eq!((&copied["files"], &copied["bytes"], &copied["failed"]), (&json!(2), &json!(3), &json!(0)));
    assert_eq!(api.get("copy/sub/b").await.ok().body, "bb");
    assert_eq!(api.head("copy/empty/").await.status, 200);
    let joined = run(&api, &["concat", "--json", "/all", "/d/a", "/d/sub/b", "/d/a"]).ok().json();
    assert_eq!((&joined["path"], &joined["bytes"]), (&json!("/all"), &json!(4)));
    assert_eq!(api.get("all").await.ok().body, "abba");
    let env = [("HAY_SERVER", shared_server().url()), ("HAY_TOKEN", api.token().unwrap().to_owned())];
    let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_str())).collect();
    for _ in 0..2 {
        hay_with_input(&["put", "--append", "-", "/all"], &env, b"!").ok();
    }
    assert_eq!(api.get("all").await.ok().body, "abba!!");
    let dir = tempfile::tempdir().unwrap();
    let (file, large) = (dir.path().join("large"), Pattern::new(seed(), 3 << 20).bytes());
    std::fs::write(&file, &large).unwrap();
    run(&api, &["put", "--append", file.to_str().unwrap(), "/all"]).ok();
    assert!(api.get("all").await.ok().body == [b"abba!!", &large[..]].concat());
}
