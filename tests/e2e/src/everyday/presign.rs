//! Presigned URLs: `hay presign` and its HTTP API.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{
    Api, Browser, Response, Server, StartOptions, eventually_async, hay, pattern_bytes, sha256_hex,
    shared_server,
};

async fn post(api: &Api, route: &str, body: Value) -> Response {
    api.send(Method::POST, &format!("/api/nfs/{route}"), &[], body.to_string()).await
}

/// Creates a key named `name` and returns its client.
async fn key(server: &Server, tenant: &str, name: &str, access: &str) -> Api {
    let request = json!({ "tenant": tenant, "name": name, "access": access });
    server.api().with_token(post(&server.api(), "keys", request).await.ok().json()["token"].as_str())
}

/// Creates a tenant and returns the client of its key `own`.
async fn tenant(server: &Server, name: &str) -> Api {
    post(&server.api(), "tenants", json!({ "name": name })).await.ok();
    key(server, name, "own", "write").await
}

async fn presign(api: &Api, request: Value) -> String {
    post(api, "presign", request).await.ok().json()["url"].as_str().unwrap().to_owned()
}

/// Sends a request without a token.
async fn open(server: &Server, method: Method, url: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    server.api().with_token(None).send(method, url, headers, body.to_vec()).await
}

async fn get(server: &Server, url: &str) -> Response {
    open(server, Method::GET, url, &[], b"").await
}

async fn put(server: &Server, url: &str, body: &[u8]) -> Response {
    open(server, Method::PUT, url, &[], body).await
}

/// Returns the tenant's audit records of presigned URLs that have one action.
async fn records(api: &Api, action: &str) -> Vec<Value> {
    let page = api.send(Method::GET, "/api/nfs/audit", &[], "").await.ok().json();
    let is_wanted = |record: &&Value| {
        record["action"] == action && record["detail"].as_str().unwrap().starts_with("presigned ")
    };
    page["records"].as_array().unwrap().iter().filter(is_wanted).cloned().collect()
}

#[tokio::test]
async fn presign_download_is_audited_and_ends_with_its_key() {
    let server = shared_server();
    let own = tenant(&server, "presign-get").await;
    let headers = [("content-type", "text/html"), ("x-haystore-meta-note", "private")];
    own.put_with("docs/a ü?.html", &headers, "0123456789").await.ok();
    let reader = key(&server, "presign-get", "reader", "read").await;
    let server_url = server.url();
    let env = [("HAY_SERVER", server_url.as_str()), ("HAY_TOKEN", reader.token().unwrap())];
    let printed = hay(&["presign", "/docs/a ü?.html", "--expires", "2h", "--inline"], &env).ok().text();
    let url = printed.trim().strip_prefix(&server_url).expect("only the full URL is printed");
    hay(&["presign", "/docs", "--expires", "8d"], &env).assert_fails_with(&["7 days"]);
    assert_eq!(hay(&["presign", "/missing"], &env).code, Some(3));
    assert_eq!(hay(&["presign", "/new", "--upload"], &env).code, Some(4));

    let (file, again) = tokio::join!(get(&server, url), get(&server, url));
    assert_eq!((file.text().as_str(), again.status), ("0123456789", 200));
    for (name, value) in [
        ("content-disposition", "attachment; filename=\"a __.html\"; filename*=UTF-8''a%20%C3%BC%3F%2Ehtml"),
        ("content-security-policy", "sandbox"),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
    ] {
        assert_eq!(file.header(name), Some(value));
    }
    assert_eq!(file.header("x-haystore-meta-note"), None);
    let part = open(&server, Method::GET, url, &[("range", "bytes=2-4")], b"").await;
    assert_eq!((part.status, part.text().as_str()), (206, "234"));
    assert_eq!(open(&server, Method::GET, url, &[("if-none-match", &file.etag())], b"").await.status, 304);
    assert_eq!(open(&server, Method::HEAD, url, &[], b"").await.header("content-length"), Some("10"));

    let (created, uses) = (records(&own, "create_share").await, records(&own, "read").await);
    assert_eq!((created.len(), uses.len()), (1, 1), "{created:?} {uses:?}");
    assert_eq!([&created[0]["stream"], &uses[0]["stream"]], ["guests", "guests"]);
    assert_eq!([&created[0]["object"], &created[0]["principal_name"]], ["docs/a ü?.html", "key:reader"]);
    assert_eq!(created[0]["detail"], uses[0]["detail"]);
    assert_eq!(uses[0]["principal_name"], "link of key:reader");

    server.api().send(Method::DELETE, "/api/nfs/keys/reader?tenant=presign-get", &[], "").await.ok();
    get(&server, url).await.refused(401, "unauthenticated");
    assert!(!server.log().contains(url.split_once('=').unwrap().1), "the signature is in the log");
}

#[tokio::test]
async fn presign_url_allows_only_its_own_operation() {
    let server = shared_server();
    let own = tenant(&server, "presign-scope").await;
    for path in ["a", "secret"] {
        own.put(path, path).await.ok();
    }
    let download = presign(&own, json!({ "path": "/a" })).await;
    let upload = presign(&own, json!({ "path": "/a", "method": "upload" })).await;
    let (_, signature) = download.split_once('=').unwrap();
    for url in [
        download.replace("/a?", "/secret?"),
        download.replace("/a?", "/?"),
        download.replace("presigned", "files"),
    ] {
        get(&server, &url).await.refused(401, "unauthenticated");
    }
    own.with_token(Some(signature)).get("a").await.refused(401, "unauthenticated");
    own.send(Method::GET, "/api/nfs/presigned/a", &[], "").await.refused(401, "unauthenticated");
    put(&server, &download, b"x").await.refused(403, "forbidden");
    for method in [Method::DELETE, Method::PATCH, Method::POST] {
        assert_eq!(open(&server, method, &upload, &[], b"").await.status, 405);
    }
    for header in [
        ("x-haystore-copy-source", "secret"),
        ("x-haystore-meta-mode", "4755"),
        ("if-match", "*"),
        ("if-none-match", "*"),
        ("content-range", "bytes 0-0/2"),
        ("upload-complete", "?0"),
    ] {
        open(&server, Method::PUT, &upload, &[header], b"").await.refused(403, "forbidden");
    }
    assert_eq!(get(&server, &upload).await.header("content-type"), Some("text/html; charset=utf-8"));
    assert_eq!(get(&server, &download).await.text(), "a");

    let token = post(&own, "tokens?ttl=60", json!({})).await.ok().json();
    let short = post(&own.with_token(token["token"].as_str()), "presign", json!({ "path": "a" })).await;
    assert_eq!(short.ok().json()["expires_at"], token["expires_at"]);
    let brief = presign(&own, json!({ "path": "a", "expires_in": 1 })).await;
    eventually_async("the URL expires", Duration::from_secs(60), || async {
        let text = get(&server, &brief).await.text();
        if text.contains("has expired") { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test]
async fn presign_follows_a_link_once_and_ends_with_access() {
    let server = shared_server();
    let (owner, partner) = (tenant(&server, "presign-owner").await, tenant(&server, "presign-partner").await);
    owner.put("team/plan.txt", "the plan").await.ok();
    owner.put("team.txt", "outside").await.ok();
    post(&partner, "presign", json!({ "path": "/tenant:presign-owner/team" }))
        .await
        .refused(404, "not_found");
    let grant = json!({ "path": "/team", "permission": "editor", "to": "tenant:presign-partner" });
    post(&owner, "permissions", grant).await.ok();
    let link = async |source: &str, target: &str| {
        let source = format!("/tenant:presign-owner/{source}");
        post(&partner, "symlinks", json!({ "source": source, "target": target, "permissions": ["editor"] }))
            .await
            .ok();
    };
    link("team", "/linked").await;
    let archive_url = presign(&partner, json!({ "path": "/linked" })).await;
    let upload_url = presign(&partner, json!({ "path": "/linked/new", "method": "upload" })).await;
    let archive = get(&server, &archive_url).await.ok();
    assert!(archive.body.starts_with(b"PK") && archive.text().contains("plan.txt"));
    assert!(!archive.text().contains("team.txt"));
    assert!(archive.header("content-disposition").unwrap().contains("filename=\"team.zip\""));
    let head = open(&server, Method::HEAD, &archive_url, &[], b"").await.ok();
    assert_eq!(head.header("content-length"), None, "an archive's length is not known in advance");
    put(&server, &upload_url, b"new").await.ok();
    assert_eq!(owner.get("team/new").await.text(), "new");
    let created = records(&owner, "create_share").await;
    assert_eq!([&created[0]["object"], &created[1]["object"]], ["team/", "team/new"]);
    assert!(created[0]["other_tenant"].is_string(), "{created:?}");

    // A link that later replaces the path does not redirect the URL.
    partner.put("mine", "mine").await.ok();
    let download = presign(&partner, json!({ "path": "/mine" })).await;
    let upload = presign(&partner, json!({ "path": "/mine", "method": "upload" })).await;
    get(&server, &download).await.ok();
    partner.delete("mine").await.ok();
    link("team/plan.txt", "/mine").await;
    get(&server, &download).await.refused(404, "not_found");
    put(&server, &upload, b"x").await.refused(403, "forbidden");

    owner
        .send(Method::DELETE, "/api/nfs/permissions?path=/team&to=tenant:presign-partner", &[], "")
        .await
        .ok();
    get(&server, &archive_url).await.refused(404, "not_found");
    put(&server, &upload_url, b"x").await.refused(403, "forbidden");
}

#[tokio::test]
async fn presign_does_not_enter_a_namespace_mounted_later() {
    let server = shared_server();
    let own = tenant(&server, "presign-mount").await;
    let path = "shared/presign-mount/plan";
    own.put(path, "private").await.ok();
    let download = presign(&own, json!({ "path": path })).await;
    let upload = presign(&own, json!({ "path": path, "method": "upload" })).await;
    // Further downloads within the hour send no audit command, which would notice the mount.
    get(&server, &download).await.ok();
    own.delete(path).await.ok();
    own.delete("shared/presign-mount/").await.ok();
    post(&own, "namespaces", json!({ "path": "/shared/presign-mount" })).await.ok();
    own.put(path, "of the members").await.ok();
    get(&server, &download).await.refused(404, "not_found");
    put(&server, &upload, b"x").await.refused(403, "forbidden");
    assert_eq!(get(&server, &presign(&own, json!({ "path": path })).await).await.text(), "of the members");
}

#[tokio::test]
async fn presign_upload_reveals_nothing_about_stored_files() {
    // A server of its own, because the test counts deduplicated chunks.
    let server = Server::start_with(StartOptions::unstaged());
    let own = tenant(&server, "acme").await;
    let url = presign(&own, json!({ "path": "/inbox/scan", "method": "upload" })).await;
    for size in [0, 20_000, 300_000] {
        let bytes = pattern_bytes(size as u64, 0, size);
        own.put("known", bytes.clone()).await.ok();
        let digest = sha256_hex(&bytes);
        let stored = open(&server, Method::PUT, &url, &[("x-haystore-sha256", &digest)], &bytes).await;
        assert_eq!((stored.status, stored.header("etag")), (204, None), "{}", stored.text());
        assert_eq!(own.get("inbox/scan").await.body, bytes);
    }
    let chunks = server.metrics().by_label("hay_gateway_chunks_total", "kind");
    assert_eq!(chunks.get("own").copied().unwrap_or_default(), 0.0, "{chunks:?}");
    let uses = records(&own, "write").await;
    assert_eq!(uses.iter().map(|record| &record["stream"]).collect::<Vec<_>>(), ["guest_changes"; 3]);

    server.api().send(Method::PUT, "/api/nfs/tenants/acme/quota", &[], r#"{"hard_bytes":654321}"#).await.ok();
    let full = put(&server, &url, &pattern_bytes(1, 0, 400_000)).await;
    assert_eq!(full.error_code(), "quota_exceeded");
    assert!(!full.text().contains("654321"), "{}", full.text());
    post(&own, "presign", json!({ "path": "/inbox", "method": "upload" })).await.refused(409, "is_directory");
}

/// Returns a WAV file with one second of silence.
fn silence() -> Vec<u8> {
    let words = |values: &[u32]| values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>();
    let format = words(&[16, 0x0001_0001, 8_000, 8_000, 0x0008_0001]);
    [b"RIFF", &words(&[8_036])[..], b"WAVEfmt ", &format, b"data", &words(&[8_000]), &[128; 8_000]].concat()
}

#[tokio::test]
async fn presign_browser_uploads_a_file_and_plays_it() {
    let server = shared_server();
    let own = tenant(&server, "presign-browser").await;
    let path = "inbox/<b>tone.wav";
    let dir = tempfile::tempdir().unwrap();
    let local = dir.path().join("local.wav");
    std::fs::write(&local, silence()).unwrap();
    let browser = Browser::start().await;
    browser.open(&(server.url() + &presign(&own, json!({ "path": path, "method": "upload" })).await)).await;
    browser.until("return document.body.innerText.includes('stored as <b>tone.wav')").await;
    browser.choose("#file", &[&local]).await;
    browser.click("#send").await;
    browser.until("return document.body.innerText.includes('Uploaded local.wav')").await;
    assert_eq!(own.get(path).await.body, silence());
    assert_eq!(browser.log().await, Vec::<String>::new());

    browser.open(&(server.url() + &presign(&own, json!({ "path": path, "inline": true })).await)).await;
    browser.until("return document.querySelector('video')?.duration === 1").await;
}
