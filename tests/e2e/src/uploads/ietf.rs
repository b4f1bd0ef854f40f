//! Resumable uploads according to the IETF draft.

use reqwest::Method;

use super::MIB;
use crate::harness::{Api, Pattern, Response, seed, shared_server};

const INCOMPLETE: (&str, &str) = ("upload-complete", "?0");
const COMPLETE: (&str, &str) = ("upload-complete", "?1");

async fn create(api: &Api, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    let url = format!("/api/nfs/files/{path}");
    let response = api.send(Method::POST, &url, &[&[INCOMPLETE], headers].concat(), body.to_vec()).await;
    assert_eq!(
        (response.status, response.header("upload-complete")),
        (201, Some("?0")),
        "{}",
        response.text()
    );
    response
}

async fn append(api: &Api, url: &str, offset: usize, headers: &[(&str, &str)], body: &[u8]) -> Response {
    let offset = offset.to_string();
    let all =
        [&[("content-type", "application/partial-upload"), ("upload-offset", offset.as_str())], headers];
    api.send(Method::PATCH, url, &all.concat(), body.to_vec()).await
}

/// Returns the completion flag and the offset that a HEAD request reports.
async fn state(api: &Api, url: &str) -> (String, usize) {
    let response = api.send(Method::HEAD, url, &[], "").await.ok();
    let header = |name| response.header(name).unwrap_or_else(|| panic!("no {name}: {response:?}")).to_owned();
    (header("upload-complete"), header("upload-offset").parse().unwrap())
}

#[tokio::test]
async fn uploads_by_ietf_create_files() {
    let server = shared_server();
    let api = server.api();
    let file = Pattern::new(seed(), 11 * MIB as u64 + 9).bytes();
    let limits = api.send(Method::OPTIONS, "/api/nfs/files/partial/a", &[], "").await.ok();
    assert!(limits.header("upload-limit").is_some_and(|limit| limit.starts_with("max-size=")), "{limits:?}");

    let attributes =
        [("content-type", "video/mp4"), ("if-none-match", "*"), ("x-haystore-meta-from", "a phone")];
    let started = create(&api, "partial/a", &attributes, b"").await;
    let url = started.header("location").unwrap();
    assert_eq!(state(&api, url).await, ("?0".into(), 0));
    let response = append(&api, url, 0, &[INCOMPLETE], &file[..70_000]).await;
    assert_eq!(
        (response.status, response.header("upload-offset")),
        (204, Some("70000")),
        "{}",
        response.text()
    );
    let wrong_offset = append(&api, url, 5, &[INCOMPLETE], b"x").await;
    wrong_offset.refused(409, "upload_conflict");
    assert_eq!(wrong_offset.header("upload-offset"), Some("70000"));
    assert_eq!(append(&api, url, 70_000, &[INCOMPLETE], &file[70_000..10 * MIB]).await.status, 204);
    assert_eq!(state(&api, url).await, ("?0".into(), 10 * MIB));
    api.get("partial/a").await.refused(404, "not_found");
    let last = append(&api, url, 10 * MIB, &[COMPLETE], &file[10 * MIB..]).await;
    assert_eq!((last.status, last.header("upload-complete")), (201, Some("?1")), "{}", last.text());
    assert_eq!(state(&api, url).await, ("?1".into(), file.len()));
    let stored = api.get("partial/a").await.ok();
    assert!(stored.body == file);
    assert_eq!(stored.etag(), last.etag());
    assert_eq!(stored.header("content-type"), Some("video/mp4"));
    assert_eq!(stored.header("x-haystore-meta-from"), Some("a phone"));
}

#[tokio::test]
async fn uploads_by_ietf_can_start_with_put() {
    let server = shared_server();
    let api = server.api();
    // A complete file in one request, from a client that supports resuming.
    let whole = api.put_with("partial/whole", &[COMPLETE], "hello").await.ok();
    assert_eq!(whole.header("upload-complete"), Some("?1"));
    let first = api.put_with("partial/part", &[INCOMPLETE, ("upload-length", "11")], "hello ").await;
    assert_eq!((first.status, first.header("upload-offset")), (201, Some("6")), "{}", first.text());
    assert_eq!(api.get("partial/part").await.status, 404, "an incomplete upload is not visible");
    let url = first.header("location").unwrap();
    append(&api, url, 6, &[COMPLETE], b"w").await.refused(400, "invalid_argument");
    append(&api, url, 6, &[INCOMPLETE, ("upload-length", "12")], b"w").await.refused(400, "invalid_argument");
    append(&api, url, 6, &[], b"world").await.refused(400, "invalid_argument");
    let untyped = api.send(Method::PATCH, url, &[COMPLETE, ("upload-offset", "6")], "world").await;
    untyped.refused(415, "invalid_argument");
    assert_eq!(append(&api, url, 6, &[INCOMPLETE], b"world").await.status, 204);
    // An empty request completes the upload.
    assert_eq!(append(&api, url, 11, &[COMPLETE], b"").await.status, 201);
    assert_eq!(append(&api, url, 11, &[COMPLETE], b"").await.status, 201, "a retry repeats the response");
    assert_eq!(api.get("partial/part").await.ok().body, "hello world");

    // The SHA-256 of an empty body.
    let wrong_digest = ("content-digest", "sha-256=:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=:");
    let damaged = create(&api, "partial/damaged", &[wrong_digest], b"hello").await;
    assert_eq!(damaged.header("upload-offset"), Some("0"), "a corrupt body is discarded");

    let started = create(&api, "partial/aborted", &[], b"hello").await;
    let url = started.header("location").unwrap();
    assert_eq!(api.send(Method::DELETE, url, &[], "").await.status, 204);
    assert_eq!(api.send(Method::HEAD, url, &[], "").await.status, 404);
    let without_header = api.send(Method::POST, "/api/nfs/files/partial/x", &[], "hello").await;
    without_header.refused(400, "invalid_argument");
}
