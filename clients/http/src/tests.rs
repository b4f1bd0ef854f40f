//! Tests the client against a server that drops connections and responds late, early or incorrectly.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_common::model::EntryKind;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::mock::{Step, proxy_response, response, start_mock};
use super::{ApiError, Client, DownloadEvent, Fetched, Piece, PieceBody, PutBody};
use crate::config::Target;
use crate::remote::RemotePath;

fn path() -> RemotePath {
    RemotePath::parse("/a/b c").unwrap()
}

fn etag(bytes: &[u8]) -> String {
    format!("etag: \"{}\"\r\n", content_hash(bytes))
}

async fn fetch(client: &Client) -> (Result<Fetched, ApiError>, Vec<u8>) {
    let (tx, mut rx) = mpsc::channel(64);
    let fetched = client.fetch(&path(), &tx).await;
    drop(tx);
    let mut bytes = Vec::new();
    while let Some(event) = rx.recv().await {
        match event {
            DownloadEvent::ChunkSizes(sizes) => {
                assert_eq!((sizes.iter().sum::<u32>(), bytes.len()), (17, 0), "the chunk sizes arrive first")
            }
            DownloadEvent::Bytes(piece) => bytes.extend_from_slice(&piece),
        }
    }
    (fetched, bytes)
}

/// A response that declares the length of `contents` but contains only its first `sent_bytes` bytes.
fn truncated_response(contents: &[u8], sent_bytes: usize) -> Vec<u8> {
    let mut bytes = response("200 OK", &etag(contents), contents);
    bytes.truncate(bytes.len() - contents.len() + sent_bytes);
    bytes
}

fn range_response(contents: &[u8], from: usize, etag_contents: &[u8]) -> Vec<u8> {
    let range = format!(
        "{}content-range: bytes {from}-{}/{}\r\n",
        etag(etag_contents),
        contents.len() - 1,
        contents.len()
    );
    response("206 Partial Content", &range, &contents[from..])
}

#[tokio::test]
async fn download_resumes_after_a_broken_connection() {
    let contents = b"hello, wide world".as_slice();
    let script = vec![
        Step::Disconnect,
        Step::Respond(truncated_response(contents, 5)),
        Step::Respond(response("503 Service Unavailable", "", b"")),
        Step::Respond(range_response(contents, 5, contents)),
    ];
    let (client, log) = start_mock(script).await;
    let (fetched, bytes) = fetch(&client).await;
    assert_eq!(fetched.unwrap(), Fetched { etag: content_hash(contents), size: contents.len() as u64 });
    assert_eq!(bytes, contents);
    let log = log.lock();
    assert_eq!(log[3].header("range"), Some("bytes=5-"));
    assert_eq!(log[3].header("if-match"), Some(format!("\"{}\"", content_hash(contents)).as_str()));
    assert_eq!(log[1].header("range"), None);
    assert_eq!(log[0].header("authorization"), Some("Bearer hay_test"));
    assert!(log[0].head.starts_with("GET /api/nfs/files/a/b%20c HTTP/1.1\r\n"), "{}", log[0].head);
}

#[tokio::test]
async fn download_fails_if_the_file_is_replaced() {
    let contents = b"hello, wide world".as_slice();
    for second in [
        range_response(contents, 5, b"another file"),
        response("412 Precondition Failed", "", br#"{"error":{"code":"precondition_failed","message":"m"}}"#),
    ] {
        let (client, _) =
            start_mock(vec![Step::Respond(truncated_response(contents, 5)), Step::Respond(second)]).await;
        let (fetched, bytes) = fetch(&client).await;
        assert!(matches!(fetched, Err(ApiError::Changed { .. })), "{fetched:?}");
        assert_eq!(bytes, b"hello", "no bytes of the new file were delivered");
    }
}

#[tokio::test]
async fn download_restarts_if_replaced_before_the_first_byte() {
    let (old, new) = (b"hello, tidy world".as_slice(), b"hello, wide world".as_slice());
    let file = |contents| {
        Step::Respond(response("200 OK", &format!("{}x-haystore-chunks: 2\r\n", etag(contents)), contents))
    };
    let chunk = |size: u32| json!({ "hash": "", "offset": 0, "size": size });
    let chunk_page = |chunk: Value, next: Option<u64>| {
        let page = json!({ "etag": format!("\"{}\"", content_hash(new)), "size": 17, "chunks": [chunk], "next": next });
        Step::Respond(response("200 OK", "", page.to_string().as_bytes()))
    };
    let script = vec![
        file(old),
        chunk_page(chunk(5), Some(5)),
        file(new),
        chunk_page(chunk(5), Some(5)),
        chunk_page(chunk(12), None),
    ];
    let (client, log) = start_mock(script).await;
    let (fetched, bytes) = fetch(&client).await;
    assert_eq!((fetched.unwrap().etag, bytes.as_slice()), (content_hash(new), new));
    assert!(log.lock()[4].head.contains("&after=5 "), "{log:?}");
}

#[tokio::test]
async fn full_response_to_a_range_request_is_rejected() {
    let contents = b"hello, wide world".as_slice();
    let script = vec![
        Step::Respond(truncated_response(contents, 5)),
        Step::Respond(response("200 OK", &etag(contents), contents)),
    ];
    let (client, _) = start_mock(script).await;
    let (fetched, bytes) = fetch(&client).await;
    assert!(matches!(fetched, Err(ApiError::InvalidResponse { .. })), "{fetched:?}");
    assert_eq!(bytes, b"hello");
}

#[tokio::test]
async fn retried_write_keeps_its_idempotency_key() {
    let stored = response("201 Created", &etag(b"abc"), b"");
    let script = vec![
        Step::Disconnect,
        Step::Respond(response("503 Service Unavailable", "", b"")),
        Step::Respond(stored),
    ];
    let (client, log) = start_mock(script).await;
    let key = client.idempotency_key();
    let body = Bytes::from_static(b"abc");
    let path = path();
    let put =
        client.with_retries(|| client.put_once(&path, &key, None, PutBody::Buffered(body.clone()))).await;
    assert_eq!(put.unwrap().etag, Some(content_hash(b"abc")));
    let log = log.lock();
    assert_eq!(log.len(), 3);
    for request in log.iter() {
        assert_eq!(
            (request.header("idempotency-key"), request.body.as_slice()),
            (Some(key.as_str()), &b"abc"[..])
        );
    }
    assert_ne!(client.idempotency_key(), key);
}

#[tokio::test]
async fn permanent_errors_are_not_retried() {
    for (status, code) in [
        ("507 Insufficient Storage", ErrorCode::StorageFull),
        ("404 Not Found", ErrorCode::NotFound),
        ("401 Unauthorized", ErrorCode::Unauthenticated),
    ] {
        let body = format!(r#"{{"error":{{"code":"{code}","message":"m"}}}}"#);
        let (client, log) =
            start_mock(vec![Step::Respond(response(status, "", body.as_bytes())), Step::Disconnect]).await;
        let error = client.stat(&path()).await.unwrap_err();
        // A HEAD response has no body, so the code is derived from the status.
        assert_eq!(error.code(), Some(code), "{error:?}");
        assert_eq!(log.lock().len(), 1, "{code}");
    }
}

/// Every kind of request must time out.
#[tokio::test]
async fn unresponsive_server_times_out() {
    const TIMEOUT: Duration = Duration::from_millis(50);
    let silent = || async {
        start_mock((0..6).map(|_| Step::NeverRespond).collect()).await.0.with_stall_timeout(TIMEOUT)
    };
    let assert_connection_error =
        |error: ApiError| assert!(matches!(error, ApiError::Connection { .. }), "{error:?}");
    let client = silent().await;
    assert_connection_error(fetch(&client).await.0.unwrap_err());
    let client = silent().await;
    assert_connection_error(client.remove(&path(), false).await.unwrap_err());
    let client = silent().await;
    let body = PutBody::Buffered(Bytes::from_static(b"abc"));
    assert_connection_error(client.put_once(&path(), "key", None, body).await.unwrap_err());
    let (tx, rx) = mpsc::channel(2);
    tx.send(Ok(Piece::Data(Bytes::from_static(b"abc")))).await.unwrap();
    tx.send(Ok(Piece::End)).await.unwrap();
    let body = PutBody::Streamed(PieceBody::new(rx, Some(3)));
    assert_connection_error(client.put_once(&path(), "key", None, body).await.unwrap_err());
}

/// A client that fails over between two servers.
fn failover_client(first: &Client, second: &Client) -> Client {
    let servers = vec![first.server().to_owned(), second.server().to_owned()];
    Client::new(Target { servers, ..first.target().clone() }, first.random().clone()).unwrap()
}

/// Two concurrent timeouts must fail over only once, or the second would return to the silent server.
#[tokio::test]
async fn concurrent_timeouts_fail_over_once() {
    let (silent, _) = start_mock(vec![Step::NeverRespond, Step::NeverRespond]).await;
    let (other, _) = start_mock(vec![]).await;
    let client = failover_client(&silent, &other).with_stall_timeout(Duration::from_millis(50));
    let path = path();
    let put = || client.put_once(&path, "key", None, PutBody::Buffered(Bytes::from_static(b"abc")));
    let (one, two) = tokio::join!(put(), put());
    for error in [one.unwrap_err(), two.unwrap_err()] {
        assert!(error.to_string().contains(silent.server()), "{error}");
    }
    assert_eq!(client.server(), other.server());
}

#[tokio::test]
async fn gateway_errors_cause_failover() {
    for status in ["502 Bad Gateway", "503 Service Unavailable", "504 Gateway Timeout"] {
        let (failing, _) = start_mock(vec![Step::Respond(response(status, "", b""))]).await;
        let (other, _) = start_mock(vec![]).await;
        let client = failover_client(&failing, &other);
        assert!(client.put_once(&path(), "key", None, PutBody::Buffered(Bytes::new())).await.is_err());
        assert_eq!(client.server(), other.server(), "{status}");
    }
}

#[tokio::test]
async fn foreign_responses_cause_failover() {
    for foreign in [
        proxy_response("200 OK", "", b"<html>Sign in"),
        proxy_response("404 Not Found", "", b""),
        response("404 Not Found", "", b"<html>A replaced body"),
    ] {
        let (proxy, _) = start_mock(vec![Step::Respond(foreign)]).await;
        let (gateway, log) = start_mock(vec![Step::Respond(response("204 No Content", "", b""))]).await;
        failover_client(&proxy, &gateway).remove(&path(), false).await.unwrap();
        assert_eq!(log.lock().len(), 1);
    }
}

#[tokio::test]
async fn retries_are_limited() {
    let (client, log) = start_mock((0..20).map(|_| Step::Disconnect).collect()).await;
    let error = client.remove(&path(), false).await.unwrap_err();
    assert!(matches!(error, ApiError::Connection { .. }), "{error:?}");
    assert_eq!(log.lock().len(), 6);
}

#[tokio::test]
async fn listing_and_stat_are_parsed() {
    let page = br#"{"entries":[{"name":"b","path":"a/b","type":"file","size":3,"etag":"\"00\"",
        "modified":"2026-01-31T08:15:30.123Z","content_type":null}],"next":"b"}"#;
    let head = "x-haystore-type: file\r\netag: \"x\"\r\nx-haystore-meta-colour: blue\r\ncontent-type: text/plain\r\n";
    let script =
        vec![Step::Respond(response("200 OK", "", page)), Step::Respond(response("200 OK", head, b""))];
    let (client, log) = start_mock(script).await;
    let listing = client.list(&RemotePath::parse("a/").unwrap(), true, Some("x y")).await.unwrap();
    assert_eq!((listing.entries[0].size, listing.entries[0].etag.as_deref()), (3, Some("00")));
    assert_eq!(listing.next.as_deref(), Some("b"));
    let stat = client.stat(&path()).await.unwrap();
    assert_eq!((stat.kind, stat.metadata["colour"].as_str()), (EntryKind::File, "blue"));
    assert!(log.lock()[0].head.contains("after=x%20y"), "{}", log.lock()[0].head);
}

#[tokio::test]
async fn first_retry_reports_the_cause() {
    let unavailable = |body: &str| Step::Respond(response("503 Service Unavailable", "", body.as_bytes()));
    let bucket_error = r#"{"error":{"code":"unavailable","message":"the bucket does not respond"}}"#;
    let found = || Step::Respond(response("200 OK", &etag(b""), b""));
    let not_ready = r#"{"ready":false,"not_ready":[["filer","no leader"]]}"#;
    let script = vec![
        unavailable(""),
        unavailable(not_ready),
        found(),
        unavailable(bucket_error),
        unavailable(bucket_error),
        found(),
    ];
    let (causes, reported) = std::sync::mpsc::channel();
    let client =
        start_mock(script).await.0.with_retry_reporter(move |cause| causes.send(cause.to_owned()).unwrap());
    client.stat(&path()).await.unwrap();
    fetch(&client).await.0.unwrap();
    let expected = ["the server is not ready (filer: no leader)", "the bucket does not respond"];
    assert_eq!(reported.try_iter().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn pages_and_reports_without_a_length_must_be_complete() {
    let without_length = |body: &str| {
        Step::Respond(
            format!("HTTP/1.0 200 OK\r\nx-haystore-gateway: ?1;protocol=1\r\n\r\n{body}").into_bytes(),
        )
    };
    let csv = "tenant,day,bytes\na,first,10\na,total,10\n";
    for end in 0..=csv.len() {
        let (client, _) = start_mock(vec![without_length(&csv[..end])]).await;
        assert_eq!(client.usage_report_csv(None, None, None).await.is_ok(), end == csv.len(), "{end}");
    }
    let script = [r#"{"days":[]"#, r#"{"entries":[]"#, r#"{"changes":[],"next":"01""#].map(without_length);
    let (client, _) = start_mock(script.into()).await;
    assert!(matches!(client.usage_report(None, None, None).await, Err(ApiError::InvalidResponse { .. })));
    assert!(matches!(client.list(&path(), false, None).await, Err(ApiError::InvalidResponse { .. })));
    assert!(matches!(client.changes(&path(), None, 0).await, Err(ApiError::InvalidResponse { .. })));
}
