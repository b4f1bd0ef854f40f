//! What browsers may cache, and what stored content may do in them.

use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, Browser, cluster_permit, shared_server};
use crate::uploads::tenant;

/// Fetches a file from the current page with the given cache mode. Returns the text, or an error's status.
async fn fetch(browser: &Browser, api: &Api, path: &str, cache: &str) -> String {
    let headers =
        api.token().map_or(json!({}), |token| json!({ "Authorization": format!("Bearer {token}") }));
    let script = format!(
        "return fetch('/api/nfs/files/{path}', {{ headers: {headers}, cache: '{cache}' }})
             .then(async response => {{ const text = await response.text(); return response.ok ? text : `${{response.status}}` }})"
    );
    browser.run(&script).await.as_str().unwrap().to_owned()
}

#[tokio::test]
async fn http_browsers_keep_cache_private_and_sandbox_stored_pages() {
    let _permit = cluster_permit().await;
    let (server, owner, other) = (shared_server(), tenant("browsers-a"), tenant("browsers-b"));
    let page = "<body>inert<script>document.body.textContent = sessionStorage.getItem('secret')</script>";
    owner.put("report.txt", "first").await.ok();
    owner.put_with("page.html", &[("content-type", "text/html")], page).await.ok();
    let browser = Browser::start().await;
    browser.open(&format!("{}/ui/upload", server.url())).await;

    // `force-cache` uses a cached response of any age, as the default mode does with a fresh one.
    for (caller, expected) in [(&other, "404"), (&owner.with_token(None), "401"), (&owner, "first")] {
        assert_eq!(fetch(&browser, &owner, "report.txt", "default").await, "first");
        assert_eq!(fetch(&browser, caller, "report.txt", "force-cache").await, expected);
    }
    owner.put("report.txt", "second").await.ok();
    assert_eq!(fetch(&browser, &owner, "report.txt", "default").await, "second");
    owner.delete("report.txt").await.ok();
    assert_eq!(fetch(&browser, &owner, "report.txt", "default").await, "404");

    // A navigation carries no token, and must not be answered from the cache.
    browser.run("sessionStorage.setItem('secret', 'leaked')").await;
    assert_eq!(fetch(&browser, &owner, "page.html", "default").await, page);
    let url = format!("{}/api/nfs/files/page.html", server.url());
    browser.open(&url).await;
    assert!(browser.text().await.contains("unauthenticated"), "{}", browser.text().await);

    // Behind a proxy that adds the token, the page is shown without its scripts and in an origin of its own.
    browser.add_header("Authorization", &format!("Bearer {}", owner.token().unwrap())).await;
    browser.open(&url).await;
    assert_eq!(browser.text().await, "inert");
    assert_eq!(browser.run("return window.origin").await, "null");
}

#[tokio::test]
async fn http_browsers_get_cache_and_sandbox_headers_on_every_kind_of_response() {
    let (server, api) = (shared_server(), tenant("browsers-headers"));
    let etag = api.put("folder/file", "x".repeat(1_000)).await.ok().etag();
    for route in ["/api/nfs/files/folder/file", "/api/nfs/stream/folder/file"] {
        for (method, header, status) in [
            (Method::GET, None, 200),
            (Method::HEAD, None, 200),
            (Method::GET, Some(("range", "bytes=0-0")), 206),
            (Method::GET, Some(("range", "bytes=0-0,900-901")), 206),
            (Method::GET, Some(("if-none-match", etag.as_str())), 304),
        ] {
            let response = api.send(method, route, header.as_slice(), "").await;
            let headers =
                ["cache-control", "vary", "content-security-policy"].map(|name| response.header(name));
            let expected = ["private, no-cache", "Authorization", "sandbox"].map(Some);
            assert_eq!((response.status, headers), (status, expected), "{route} {header:?}");
        }
    }
    let archive = api.send(Method::POST, "/api/nfs/archive", &[], r#"{"path":"folder"}"#).await.ok();
    assert_eq!(archive.header("content-security-policy"), Some("sandbox"));
    for response in [
        archive,
        api.head("folder/").await.ok(),
        api.get("missing").await,
        api.send(Method::GET, "/api/nfs/list/folder", &[], "").await.ok(),
        api.send(Method::GET, "/api/nfs/usage/report?format=csv", &[], "").await.ok(),
        server.api().send(Method::GET, "/metrics", &[], "").await.ok(),
    ] {
        assert_eq!(response.header("cache-control"), Some("no-store"), "{:?}", response.headers);
    }
}
