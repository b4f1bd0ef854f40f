//! Request bodies that wrap a file in an envelope (a multipart form or a content encoding), and empty content
//! types.

use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::json;

use crate::harness::shared_server;
use crate::uploads::{begin, complete, tenant};

#[tokio::test]
async fn http_envelopes_are_refused_on_every_route_that_stores_a_body() {
    let (server, api) = (shared_server(), tenant("envelopes"));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("h.txt"), "hello\n").unwrap();
    let curl = |method: &str, route: &str, extra_args: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "-w", " %{http_code}", "-X", method]).args(extra_args);
        curl.args(["-H", &format!("Authorization: Bearer {}", api.token().unwrap())]);
        let output = curl.arg(format!("{}{route}", server.url())).current_dir(dir.path()).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let file = "/api/nfs/files/h.txt";
    let id = begin(&api, "h.txt", 6, 1 << 20).await;
    for (method, route, header) in [
        ("PUT", file, "Accept: */*"),
        ("PUT", file, "Content-Type: Multipart/Form-Data"),
        ("PUT", file, "Upload-Complete: ?0"),
        ("POST", file, "Accept: */*"),
        ("POST", file, "Upload-Complete: ?1"),
        ("PATCH", &format!("{file}?append=true"), "Accept: */*"),
        ("PUT", &format!("/api/nfs/upload/{id}/chunk/0"), "Accept: */*"),
        ("POST", "/api/tus", "Tus-Resumable: 1.0.0"),
    ] {
        let stdout = curl(method, route, &["-H", header, "-F", "file=@h.txt"]);
        assert!(
            stdout.ends_with(" 415") && stdout.contains("curl -T"),
            "{method} {route} {header}: {stdout}"
        );
        let stdout = curl(method, route, &["-H", header, "-H", "Content-Encoding: gzip", "-T", "h.txt"]);
        assert!(stdout.ends_with(" 415"), "{method} {route} {header}: {stdout}");
    }
    complete(&api, &id).await.refused(409, "upload_incomplete");
    api.get("h.txt").await.refused(404, "not_found");
    let form = [("content-type", "multipart/form-data; boundary=x")];
    api.with_token(Some("hay_wrong")).put_with("h.txt", &form, "--x--").await.refused(401, "unauthenticated");

    assert!(curl("PUT", file, &["-T", "h.txt"]).ends_with(" 201"));
    assert_eq!(api.get("h.txt").await.ok().text(), "hello\n");
    // Other multipart types are file formats.
    api.put_with("page.mht", &[("content-type", "multipart/related; boundary=x")], "--x--").await.ok();
}

#[tokio::test]
async fn http_empty_content_types_count_as_absent() {
    let (_server, api) = (shared_server(), tenant("empty-types"));
    for (path, types) in [("tus", "filetype "), ("fallback", "filetype ,type dGV4dC9jc3M=")] {
        let metadata = format!("filename {},{types}", STANDARD.encode(path));
        let headers = [("tus-resumable", "1.0.0"), ("upload-length", "0"), ("upload-metadata", &metadata)];
        api.send(Method::POST, "/api/tus", &headers, "").await.ok();
    }
    api.put_with("put", &[("content-type", "")], "x").await.ok();
    let concat_request = json!({ "path": "concat", "parts": [{ "path": "put" }], "content_type": " " });
    api.send(Method::POST, "/api/nfs/concat", &[], concat_request.to_string()).await.ok();
    for path in ["tus", "put", "concat"] {
        assert_eq!(
            api.get(path).await.ok().header("content-type"),
            Some("application/octet-stream"),
            "{path}"
        );
    }
    let listing = api.send(Method::GET, "/api/nfs/list/", &[], "").await.ok().json();
    let types: Vec<_> =
        listing["entries"].as_array().unwrap().iter().map(|e| e["content_type"].as_str()).collect();
    assert_eq!(types, [None, Some("text/css"), None, None], "{listing}");
}
