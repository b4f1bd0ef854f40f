//! tus 1.0 and its extensions, tested with direct requests and with a public client.

use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hay_common::limits::REFS_PER_ROW_MAX;
use reqwest::Method;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::{MIB, tenant};
use crate::harness::{Api, Pattern, Response, seed, shared_server};

const CONTENT_TYPE: (&str, &str) = ("content-type", "application/offset+octet-stream");
const DEFERRED: (&str, &str) = ("upload-defer-length", "1");

async fn tus_request(
    api: &Api,
    method: Method,
    url: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Response {
    let headers = [&[("tus-resumable", "1.0.0")], headers].concat();
    let response = api.send(method, url, &headers, body.to_vec()).await;
    assert_eq!(response.header("tus-resumable"), Some("1.0.0"), "{}", response.text());
    response
}

/// Builds an `Upload-Metadata` value for `path`.
fn metadata_for(path: &str) -> String {
    format!("path {},filetype {}", STANDARD.encode(path), STANDARD.encode("text/plain"))
}

async fn create(api: &Api, headers: &[(&str, &str)], body: &[u8]) -> String {
    let response = tus_request(api, Method::POST, "/api/tus", headers, body).await;
    assert_eq!(response.status, 201, "{}", response.text());
    response.header("location").unwrap().to_owned()
}

async fn append(
    api: &Api,
    url: &str,
    offset: usize,
    extra_headers: &[(&str, &str)],
    body: &[u8],
) -> Response {
    let offset = offset.to_string();
    let headers = [&[CONTENT_TYPE, ("upload-offset", &offset)], extra_headers].concat();
    tus_request(api, Method::PATCH, url, &headers, body).await
}

async fn offset(api: &Api, url: &str) -> Option<usize> {
    let response = tus_request(api, Method::HEAD, url, &[], b"").await;
    assert!(response.status != 200 || response.header("cache-control") == Some("no-store"));
    response.header("upload-offset").map(|offset| offset.parse().unwrap())
}

#[tokio::test]
async fn uploads_by_tus_support_extensions() {
    let server = shared_server();
    let api = server.api();
    let options = api.send(Method::OPTIONS, "/api/tus/", &[], "").await.ok();
    assert_eq!(options.header("tus-version"), Some("1.0.0"));
    let refused = api.send(Method::POST, "/api/tus", &[("upload-length", "5")], "").await;
    assert_eq!(
        (refused.status, refused.header("tus-version")),
        (412, Some("1.0.0")),
        "a missing protocol version must be refused"
    );

    // Covers creation with data, a deferred length, and method override for clients limited to GET and POST.
    create(
        &api,
        &[CONTENT_TYPE, ("upload-length", "5"), ("upload-metadata", &metadata_for("tus/at-once"))],
        b"hello",
    )
    .await;
    let stored = api.get("tus/at-once").await.ok();
    assert_eq!((stored.text().as_str(), stored.header("content-type")), ("hello", Some("text/plain")));
    let metadata = metadata_for("tus/later");
    let url = create(&api, &[DEFERRED, ("upload-metadata", &metadata)], b"").await;
    let response = append(&api, &url, 0, &[], b"hello ").await;
    assert_eq!((response.status, response.header("upload-offset")), (204, Some("6")));
    assert!(response.header("upload-expires").is_some_and(|date| date.ends_with(" GMT")), "{response:?}");
    let head = tus_request(&api, Method::HEAD, &url, &[], b"").await.ok();
    assert_eq!(head.header("upload-defer-length"), Some("1"));
    assert_eq!(head.header("upload-metadata"), Some(metadata.as_str()));
    append(&api, &url, 0, &[], b"again").await.refused(409, "upload_conflict");
    let headers =
        [("x-http-method-override", "PATCH"), CONTENT_TYPE, ("upload-offset", "6"), ("upload-length", "11")];
    assert_eq!(tus_request(&api, Method::POST, &url, &headers, b"world").await.status, 204);
    assert_eq!(api.get("tus/later").await.ok().body, "hello world");
    assert_eq!(offset(&api, &url).await, Some(11), "a completed upload still reports its offset");
    append(&api, &url, 11, &[], b"!").await.refused(409, "upload_conflict");

    let url =
        create(&api, &[("upload-length", "5"), ("upload-metadata", &metadata_for("tus/aborted"))], b"").await;
    append(&api, &url, 0, &[], b"hello!").await.refused(400, "invalid_argument");
    assert_eq!(tus_request(&api, Method::DELETE, &url, &[], b"").await.status, 204);
    assert_eq!((offset(&api, &url).await, api.get("tus/aborted").await.status), (None, 404));
}

#[tokio::test]
async fn uploads_by_tus_with_checksum_append_atomically() {
    let server = shared_server();
    let api = server.api();
    let file = Pattern::new(seed(), 18 * MIB as u64).bytes();
    let (length, metadata) = (file.len().to_string(), metadata_for("tus/checked"));
    let url = create(&api, &[("upload-length", &length), ("upload-metadata", &metadata)], b"").await;
    let sha1 = |bytes: &[u8]| format!("sha1 {}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes)));
    let mut confirmed = 0;
    // Appends within a chunk, across several chunks, and up to the end.
    for part in [10, 3_000_000, 12 * MIB, 1, usize::MAX] {
        let rest = &file[confirmed..];
        let part = &rest[..part.min(rest.len())];
        let mismatched = append(&api, &url, confirmed, &[("upload-checksum", &sha1(b"other"))], part).await;
        mismatched.refused(460, "digest_mismatch");
        assert_eq!(offset(&api, &url).await, Some(confirmed));
        let accepted = append(&api, &url, confirmed, &[("upload-checksum", &sha1(part))], part).await;
        assert_eq!(accepted.status, 204, "{}", accepted.text());
        confirmed += part.len();
    }
    let stored = api.get("tus/checked").await.ok();
    assert!(stored.body == file);
    assert_eq!(api.put("tus/by-put", file).await.ok().etag(), stored.etag());
    append(&api, &url, 0, &[("upload-checksum", "md5 AAAA")], b"x").await.refused(400, "invalid_argument");
}

#[tokio::test]
async fn uploads_by_tus_concatenate_parts() {
    let server = shared_server();
    let (api, other) = (server.api(), tenant("tus-other"));
    let file = Pattern::new(seed(), 21 * MIB as u64 + 3).bytes();
    let (split, mut urls) = (9 * MIB, Vec::new());
    for part in [&file[..split], &file[split..split], &file[split..split + 5], &file[split + 5..]] {
        let length = part.len().to_string();
        let url = create(&api, &[("upload-concat", "partial"), ("upload-length", &length)], b"").await;
        urls.push(url.clone());
        let concat_header = format!("final;{}", urls.join(" "));
        let final_headers =
            [("upload-concat", concat_header.as_str()), ("upload-metadata", &metadata_for("tus/joined"))];
        if !part.is_empty() {
            tus_request(&api, Method::POST, "/api/tus", &final_headers, b"")
                .await
                .refused(409, "upload_incomplete");
            append(&api, &url, 0, &[], part).await.ok();
        }
    }
    let concat_header = format!("final;{}", urls.join(" "));
    let final_headers =
        [("upload-concat", concat_header.as_str()), ("upload-metadata", &metadata_for("tus/joined"))];
    tus_request(&other, Method::POST, "/api/tus", &final_headers, b"").await.refused(404, "not_found");
    let url = create(&api, &final_headers, b"").await;
    assert!(api.get("tus/joined").await.ok().body == file);
    let range = format!("bytes={}-{}", split - 2, split + 7);
    assert_eq!(api.get_with("tus/joined", &[("range", &range)]).await.ok().body, file[split - 2..split + 8]);
    assert_eq!(create(&api, &final_headers, b"").await, url, "a retry returns the same URL");
    let other_path_headers =
        [("upload-concat", concat_header.as_str()), ("upload-metadata", &metadata_for("tus/elsewhere"))];
    tus_request(&api, Method::POST, "/api/tus", &other_path_headers, b"")
        .await
        .refused(409, "upload_conflict");
    let head = tus_request(&api, Method::HEAD, &url, &[], b"").await.ok();
    assert_eq!(head.header("upload-concat"), Some(concat_header.as_str()));
    assert_eq!(offset(&api, &urls[0]).await, None, "the parts are consumed");
}

#[tokio::test]
async fn uploads_by_tus_of_many_small_parts_are_readable() {
    const PART: usize = 200;
    let server = shared_server();
    let api = server.api();
    // The filer returns at most `REFS_PER_ROW_MAX` chunks per lookup.
    let first_lookup_bytes = REFS_PER_ROW_MAX * PART;
    let file = Pattern::new(seed(), (first_lookup_bytes + 3 * PART) as u64).bytes();
    let mut urls = Vec::new();
    for part in file.chunks(PART) {
        let length = part.len().to_string();
        let partial = [CONTENT_TYPE, ("upload-concat", "partial"), ("upload-length", length.as_str())];
        urls.push(create(&api, &partial, part).await);
    }
    let concat_header = format!("final;{}", urls.join(" "));
    create(
        &api,
        &[("upload-concat", &concat_header), ("upload-metadata", &metadata_for("tus/small-parts"))],
        b"",
    )
    .await;
    assert!(api.get("tus/small-parts").await.ok().body == file);
    // The second range starts in the last chunk of the first lookup and extends past it.
    let range = format!("bytes=0-9,{}-{}", first_lookup_bytes - 5, first_lookup_bytes + 4);
    let parts = api.get_with("tus/small-parts", &[("range", &range)]).await;
    let body_contains = |part: &[u8]| parts.body.windows(part.len()).any(|bytes| bytes == part);
    assert!(
        parts.status == 206
            && body_contains(&file[..10])
            && body_contains(&file[first_lookup_bytes - 5..first_lookup_bytes + 5])
    );
}

#[tokio::test]
async fn uploads_by_third_party_tus_client_succeed() {
    let server = shared_server();
    let python = crate::harness::root().join(".cache/python/bin/python");
    assert!(python.exists(), "{} is missing; run `scripts/setup.sh tests`", python.display());
    let dir = tempfile::tempdir().unwrap();
    let (file, pattern) = (dir.path().join("file"), Pattern::new(seed(), 10 * MIB as u64 + 1));
    std::fs::write(&file, pattern.bytes()).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/uploads/client.py");
    let (url, token) = (server.url(), server.token().to_owned());
    let output = Command::new(python)
        .args([script, &url, &token, file.to_str().unwrap(), "tus/by-client"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(pattern.matches(&server.api().get("tus/by-client").await.ok().body));
}
