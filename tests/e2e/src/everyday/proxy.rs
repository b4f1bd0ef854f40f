//! Web applications on other origins, and the nginx configuration of docs/operations/network.md.

use std::fs;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hay_common::limits::{USER_METADATA_BYTES_MAX, USER_METADATA_PAIRS_MAX};
use reqwest::Method;
use serde_json::json;

use crate::harness::{
    Api, Browser, Environment, Pattern, Proxy, RawConnection, Response, Server, StartOptions, cluster_permit,
    eventually, free_address, hay, hay_with_input, is_soak_run, seed, shared_server,
};
use crate::uploads::tenant;

const MIB: u64 = 1 << 20;
const TUS: (&str, &str) = ("tus-resumable", "1.0.0");

#[tokio::test]
async fn proxy_passes_metadata_and_paths_unchanged() {
    let server = shared_server();
    let (proxy, direct) = (Proxy::start(server.address(), ""), tenant("proxy-names"));
    let api = Api::new(&proxy.url(), direct.token());

    let pair = |name: &str, bytes: usize| (format!("x-haystore-meta-{name}"), "v".repeat(bytes - name.len()));
    let pair_bytes = USER_METADATA_BYTES_MAX / USER_METADATA_PAIRS_MAX;
    for metadata in [
        vec![pair("note", 5_000)],
        vec![pair("note", USER_METADATA_BYTES_MAX)],
        (0..USER_METADATA_PAIRS_MAX).map(|n| pair(&format!("n{n}"), pair_bytes)).collect(),
        vec![pair("build_id", 20), pair("app.version", 20), pair("a+b!~", 20)],
    ] {
        let headers: Vec<(&str, &str)> = metadata.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
        api.put_with("described", &headers, "text").await.ok();
        let response = api.get("described").await.ok();
        for (name, value) in headers {
            assert_eq!(response.header(name), Some(value), "{name}");
        }
    }

    for name in ["a b+c", "100%", "%2F%41", "what?#;&=", "Grüße 世界", "back\\slash", "line\nbreak", "$uri\""]
    {
        api.put(name, name).await.ok();
        assert_eq!(direct.get(name).await.ok().text(), name);
        assert_eq!(api.get(name).await.ok().text(), name);
    }
    // A proxy that normalised these paths would delete the file.
    for path in ["a/../described", "a/%2E%2E/described", "/described"] {
        let request = format!(
            "DELETE /store/api/nfs/files/{path} HTTP/1.1\r\nHost: localhost\r\n\
             Authorization: Bearer {}\r\nConnection: close\r\n\r\n",
            api.token().unwrap()
        );
        let response = RawConnection::exchange(proxy.address(), request.as_bytes()).unwrap();
        assert_eq!((response.status, response.error_code().as_str()), (400, "invalid_path"), "{path}");
    }
    let etag = api.head("described").await.ok().etag();
    api.put_with("described", &[("if-match", &etag)], "new").await.ok();
}

#[tokio::test]
async fn proxy_prefix_is_in_the_urls_that_the_gateway_returns() {
    let server = shared_server();
    let (proxy, direct) = (Proxy::start(server.address(), ""), tenant("proxy-urls"));
    let (api, host) = (Api::new(&proxy.url(), direct.token()), Api::new(&proxy.origin(), direct.token()));
    let location = |response: Response| response.ok().header("location").unwrap().to_owned();

    let part = [TUS, ("upload-length", "3"), ("upload-concat", "partial")];
    let url = location(api.send(Method::POST, "/api/tus", &part, "").await);
    let append = [TUS, ("upload-offset", "0"), ("content-type", "application/offset+octet-stream")];
    host.send(Method::PATCH, &url, &append, "tus").await.ok();
    let (parts, name) = (format!("final;{url}"), format!("path {}", STANDARD.encode("tus")));
    let join = [TUS, ("upload-concat", &parts), ("upload-metadata", &name)];
    assert!(location(api.send(Method::POST, "/api/tus/", &join, "").await).starts_with("/store/api/tus/"));
    assert_eq!(direct.get("tus").await.ok().text(), "tus");

    let url = location(api.put_with("ietf", &[("upload-complete", "?0")], "ie").await);
    let append =
        [("upload-offset", "2"), ("upload-complete", "?1"), ("content-type", "application/partial-upload")];
    host.send(Method::PATCH, &url, &append, "tf").await.ok();
    assert_eq!(direct.get("ietf").await.ok().text(), "ietf");

    for (api, expected) in [(&api, "/store"), (&direct, "/")] {
        let document = api.send(Method::GET, "/api/nfs/openapi.json", &[], "").await.ok().json();
        assert_eq!(document["servers"], json!([{ "url": expected }]));
    }
    let invalid =
        [TUS, ("upload-length", "3"), ("upload-metadata", &name), ("x-forwarded-prefix", "//other")];
    direct.send(Method::POST, "/api/tus", &invalid, "").await.refused(400, "invalid_argument");

    let link = proxy.hay(&direct, &["presign", "/tus", "--expires", "1h"]).ok().text();
    let route = link.trim().strip_prefix(&proxy.url()).expect("the link is below the prefix");
    assert_eq!(api.with_token(None).send(Method::GET, route, &[], "").await.ok().text(), "tus");
    let (path, query) = route.split_once('?').unwrap();
    let log = eventually("the download is logged", Duration::from_secs(60), || {
        let log = fs::read_to_string(proxy.dir().join("haystore-access.log")).unwrap();
        if log.contains(&format!("GET /store{path}")) { Ok(log) } else { Err(log) }
    });
    assert!(!log.contains(query), "{log}");
}

#[tokio::test]
async fn proxy_prefix_works_in_the_cli() {
    let (server, api) = (shared_server(), tenant("proxy-cli"));
    let down = free_address();
    let extra = format!("server {{ listen {down}; location /down/ {{ return 502; }} }}");
    let proxy = Proxy::start(server.address(), &extra);
    let local = |name: &str| proxy.dir().join(name).display().to_string();

    // The file exceeds nginx's default body limit. In a soak run it is sent as a resumable upload.
    let file = Pattern::new(seed(), if is_soak_run() { 200 * MIB } else { 2 * MIB });
    fs::write(local("file"), file.bytes()).unwrap();
    proxy.hay(&api, &["put", &local("file"), "/a b/100%"]).ok();
    proxy.hay(&api, &["get", "/a b/100%", &local("copy")]).ok();
    assert!(file.matches(&fs::read(local("copy")).unwrap()));

    // A stream of more than one chunk is always a resumable upload.
    let stream = Pattern::new(seed(), 9 * MIB);
    let servers = format!("http://{down}/down,{}", proxy.url());
    let env = [("HAY_SERVER", servers.as_str()), ("HAY_TOKEN", api.token().unwrap())];
    hay_with_input(&["put", "-", "/stream"], &env, &stream.bytes()).ok();
    assert!(stream.matches(&api.get("stream").await.ok().body));
    assert!(hay(&["ls", "/"], &env).ok().text().contains("stream"));

    let with_query = format!("{}?a", proxy.url());
    proxy.hay(&api, &["--server", &with_query, "ls", "/"]).assert_fails_with(&["not a valid server address"]);
}

async fn preflight(api: &Api, origin: &str) -> Response {
    let headers = [("origin", origin), ("access-control-request-method", "POST")];
    api.with_token(None).send(Method::OPTIONS, "/api/tus", &headers, "").await
}

#[tokio::test]
async fn cors_is_off_by_default_and_takes_only_origins() {
    let response = preflight(&shared_server().api(), "https://app.example").await;
    assert_eq!((response.status, response.header("access-control-allow-origin")), (401, None));
    for role in ["server", "gateway"] {
        hay(&[role, "--cors-origins", "https://app.example/path"], &[])
            .assert_fails_with(&["--cors-origins", "without a path"]);
    }
}

/// Checks the CORS headers of a gateway that allows `origin`.
async fn check_cors_headers(api: &Api, origin: &str) {
    let allowed = preflight(api, origin).await;
    assert_eq!(allowed.status, 204);
    let tus_options = api.send(Method::OPTIONS, "/api/tus", &[("origin", origin)], "").await.ok();
    assert_eq!(tus_options.header("tus-version"), Some("1.0.0"));
    let unauthenticated = api.with_token(None).get_with("file", &[("origin", origin)]).await;
    unauthenticated.refused(401, "unauthenticated");
    for response in [allowed, tus_options, unauthenticated] {
        let names = ["access-control-allow-origin", "vary", "access-control-allow-credentials"];
        assert_eq!(names.map(|name| response.header(name)), [Some(origin), Some("Origin"), None]);
    }

    let refused = preflight(api, "https://other.example").await;
    refused.refused(403, "forbidden");
    api.put("file", "text").await.ok();
    let unreadable = api.get_with("file", &[("origin", "https://other.example")]).await.ok();
    assert_eq!(unreadable.headers.get_all("vary").iter().collect::<Vec<_>>(), ["Authorization", "Origin"]);
    for response in [refused, unreadable] {
        assert_eq!(response.header("access-control-allow-origin"), None);
    }
}

/// A web application's script: uploads by tus in two requests, and reads headers and an error.
const APPLICATION_SCRIPT: &str = "
    const headers = { Authorization: `Bearer ${token}` };
    await new Promise((onSuccess, onError) => new tus.Upload(new Blob(['from afar']), {
        endpoint: `${base}/api/tus/`, chunkSize: 5, retryDelays: null, metadata: { path: 'afar' },
        headers: { ...headers, 'X-Haystore-Meta-build_id': '7' }, onSuccess, onError,
    }).start());
    const file = await fetch(`${base}/api/nfs/files/afar`, { headers });
    const missing = await fetch(`${base}/api/nfs/files/missing`, { headers });
    return [await file.text(), file.headers.get('ETag'), file.headers.get('X-Haystore-Meta-build_id'),
            (await missing.json()).error.code];";

#[tokio::test]
async fn proxy_serves_the_upload_page_and_cors_admits_a_web_application() {
    let _permit = cluster_permit().await;
    let application = free_address();
    let origin = format!("http://{application}");
    let variables = vec![("HAY_CORS_ORIGINS".to_owned(), format!("https://app.example,{origin}"))];
    let server = Server::start_in(StartOptions::default(), Environment { variables, ..Default::default() });
    let (api, token) = (server.api(), server.token());
    let page = format!("<script src=\"{}/ui/tus.min.js\"></script>", server.url());
    let site = format!("server {{ listen {application}; default_type text/html; return 200 '{page}'; }}");
    let proxy = Proxy::start(server.address(), &site);
    let base = proxy.url();
    check_cors_headers(&api, &origin).await;

    let browser = Browser::start().await;
    browser.open(&origin).await;
    let script = format!("return (async (base, token) => {{ {APPLICATION_SCRIPT} }})('{base}', '{token}')");
    let seen = browser.run(&script).await;
    assert_eq!(seen, json!(["from afar", api.head("afar").await.ok().etag(), "7", "not_found"]));

    // The page sends the small file by PUT and the large one by tus.
    let large = Pattern::new(seed(), 2 * MIB);
    let files = ["small", "large"].map(|name| proxy.dir().join(name));
    fs::write(&files[0], "small").unwrap();
    fs::write(&files[1], large.bytes()).unwrap();
    browser.open(&format!("{base}/ui/upload#token={token}&path=/page")).await;
    browser.until("return !document.getElementById('uploader').hidden").await;
    assert_eq!(browser.run("return document.styleSheets[0].cssRules.length > 0").await, true);
    browser.choose("#files", &[&files[0], &files[1]]).await;
    browser.until("return document.querySelectorAll('#list .stored').length === 2").await;
    assert_eq!(api.get("page/small").await.ok().text(), "small");
    assert!(large.matches(&api.get("page/large").await.ok().body));
}
