//! Tests the client against a server that drops connections and responds late, early or incorrectly.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::scripted::{Act, answer, play};
use super::{ApiError, Client, Coming, EntryType, Fetched, Piece, PieceBody, PutBody};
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
    while let Some(coming) = rx.recv().await {
        match coming {
            Coming::Cut(sizes) => {
                assert_eq!((sizes.iter().sum::<u32>(), bytes.len()), (17, 0), "it comes first")
            }
            Coming::Bytes(piece) => bytes.extend_from_slice(&piece),
        }
    }
    (fetched, bytes)
}

/// A response that declares the length of `whole` but contains only its first `cut` bytes.
fn cut_short(whole: &[u8], cut: usize) -> Vec<u8> {
    let mut bytes = answer("200 OK", &etag(whole), whole);
    bytes.truncate(bytes.len() - whole.len() + cut);
    bytes
}

fn rest(whole: &[u8], from: usize, tag: &[u8]) -> Vec<u8> {
    let range = format!("{}content-range: bytes {from}-{}/{}\r\n", etag(tag), whole.len() - 1, whole.len());
    answer("206 Partial Content", &range, &whole[from..])
}

#[tokio::test]
async fn a_download_goes_on_where_it_broke() {
    let whole = b"hello, wide world".as_slice();
    let script = vec![
        Act::Hang,
        Act::Answer(cut_short(whole, 5)),
        Act::Answer(answer("503 Service Unavailable", "", b"")),
        Act::Answer(rest(whole, 5, whole)),
    ];
    let (client, log) = play(script).await;
    let (fetched, bytes) = fetch(&client).await;
    assert_eq!(fetched.unwrap(), Fetched { etag: content_hash(whole), size: whole.len() as u64 });
    assert_eq!(bytes, whole);
    let log = log.lock();
    assert_eq!(log[3].header("range"), Some("bytes=5-"));
    assert_eq!(log[3].header("if-match"), Some(format!("\"{}\"", content_hash(whole)).as_str()));
    assert_eq!(log[1].header("range"), None);
    assert_eq!(log[0].header("authorization"), Some("Bearer hay_test"));
    assert!(log[0].head.starts_with("GET /api/nfs/files/a/b%20c HTTP/1.1\r\n"), "{}", log[0].head);
}

#[tokio::test]
async fn a_file_that_was_replaced_in_between_is_no_mixture() {
    let whole = b"hello, wide world".as_slice();
    for second in [
        rest(whole, 5, b"another file"),
        answer("412 Precondition Failed", "", br#"{"error":{"code":"precondition_failed","message":"m"}}"#),
    ] {
        let (client, _) = play(vec![Act::Answer(cut_short(whole, 5)), Act::Answer(second)]).await;
        let (fetched, bytes) = fetch(&client).await;
        assert!(matches!(fetched, Err(ApiError::Changed { .. })), "{fetched:?}");
        assert_eq!(bytes, b"hello", "nothing of the other file came");
    }
}

#[tokio::test]
async fn a_file_that_is_replaced_before_its_chunks_are_known_is_read_anew() {
    let (old, new) = (b"hello, tidy world".as_slice(), b"hello, wide world".as_slice());
    let of =
        |whole| Act::Answer(answer("200 OK", &format!("{}x-haystore-chunks: 2\r\n", etag(whole)), whole));
    let chunk = |size: u32| json!({ "hash": "", "offset": 0, "size": size });
    let list = |chunk: Value, next: Option<u64>| {
        let page = json!({ "etag": format!("\"{}\"", content_hash(new)), "chunks": [chunk], "next": next });
        Act::Answer(answer("200 OK", "", page.to_string().as_bytes()))
    };
    let script =
        vec![of(old), list(chunk(5), Some(5)), of(new), list(chunk(5), Some(5)), list(chunk(12), None)];
    let (client, log) = play(script).await;
    let (fetched, bytes) = fetch(&client).await;
    assert_eq!((fetched.unwrap().etag, bytes.as_slice()), (content_hash(new), new));
    assert!(log.lock()[4].head.contains("&after=5 "), "{log:?}");
}

#[tokio::test]
async fn a_whole_answer_to_a_range_is_not_taken_for_the_rest() {
    let whole = b"hello, wide world".as_slice();
    let script = vec![Act::Answer(cut_short(whole, 5)), Act::Answer(answer("200 OK", &etag(whole), whole))];
    let (client, _) = play(script).await;
    let (fetched, bytes) = fetch(&client).await;
    assert!(matches!(fetched, Err(ApiError::Answer { .. })), "{fetched:?}");
    assert_eq!(bytes, b"hello");
}

#[tokio::test]
async fn a_write_is_repeated_under_the_same_key() {
    let stored = answer("201 Created", &etag(b"abc"), b"");
    let script =
        vec![Act::Hang, Act::Answer(answer("503 Service Unavailable", "", b"")), Act::Answer(stored)];
    let (client, log) = play(script).await;
    let key = client.idempotency_key();
    let body = Bytes::from_static(b"abc");
    let path = path();
    let put = client.with_retries(|| client.put_once(&path, &key, None, PutBody::Whole(body.clone()))).await;
    assert_eq!(put.unwrap().etag, Some(content_hash(b"abc")));
    let log = log.lock();
    assert_eq!(log.len(), 3);
    for asked in log.iter() {
        assert_eq!(
            (asked.header("idempotency-key"), asked.body.as_slice()),
            (Some(key.as_str()), &b"abc"[..])
        );
    }
    assert_ne!(client.idempotency_key(), key);
}

#[tokio::test]
async fn what_will_not_pass_is_not_repeated() {
    for (status, code) in [
        ("507 Insufficient Storage", ErrorCode::StorageFull),
        ("404 Not Found", ErrorCode::NotFound),
        ("401 Unauthorized", ErrorCode::Unauthenticated),
    ] {
        let body = format!(r#"{{"error":{{"code":"{code}","message":"as told"}}}}"#);
        let (client, log) = play(vec![Act::Answer(answer(status, "", body.as_bytes())), Act::Hang]).await;
        let error = client.stat(&path()).await.unwrap_err();
        // A HEAD response has no body, so the code is derived from the status.
        assert_eq!(error.code(), Some(code), "{error:?}");
        assert_eq!(log.lock().len(), 1, "{code}");
    }
}

/// Every kind of request must time out.
#[tokio::test]
async fn a_server_that_never_answers_is_given_up() {
    const PATIENCE: Duration = Duration::from_millis(50);
    let silent = || async { play((0..6).map(|_| Act::Silence).collect()).await.0.with_patience(PATIENCE) };
    let unreachable = |error: ApiError| assert!(matches!(error, ApiError::Connection { .. }), "{error:?}");
    let client = silent().await;
    unreachable(fetch(&client).await.0.unwrap_err());
    let client = silent().await;
    unreachable(client.remove(&path(), false).await.unwrap_err());
    let client = silent().await;
    let body = PutBody::Whole(Bytes::from_static(b"abc"));
    unreachable(client.put_once(&path(), "key", None, body).await.unwrap_err());
    let (tx, rx) = mpsc::channel(2);
    tx.send(Ok(Piece::Data(Bytes::from_static(b"abc")))).await.unwrap();
    tx.send(Ok(Piece::End)).await.unwrap();
    let body = PutBody::Pieces(PieceBody::new(rx, Some(3)));
    unreachable(client.put_once(&path(), "key", None, body).await.unwrap_err());
}

/// A client that fails over between two servers.
fn client_of(first: &Client, second: &Client) -> Client {
    let servers = vec![first.server().to_owned(), second.server().to_owned()];
    Client::new(Target { servers, ..first.target().clone() }, first.random().clone()).unwrap()
}

/// Two concurrent timeouts must fail over only once, or the second would return to the silent server.
#[tokio::test]
async fn a_silent_server_is_left_once_by_all_who_asked_it() {
    let (silent, _) = play(vec![Act::Silence, Act::Silence]).await;
    let (other, _) = play(vec![]).await;
    let client = client_of(&silent, &other).with_patience(Duration::from_millis(50));
    let path = path();
    let put = || client.put_once(&path, "key", None, PutBody::Whole(Bytes::from_static(b"abc")));
    let (one, two) = tokio::join!(put(), put());
    for error in [one.unwrap_err(), two.unwrap_err()] {
        assert!(error.to_string().starts_with(silent.server()), "{error}");
    }
    assert_eq!(client.server(), other.server());
}

#[tokio::test]
async fn a_server_that_can_not_do_its_work_is_left() {
    for status in ["502 Bad Gateway", "503 Service Unavailable", "504 Gateway Timeout"] {
        let (failing, _) = play(vec![Act::Answer(answer(status, "", b""))]).await;
        let (other, _) = play(vec![]).await;
        let client = client_of(&failing, &other);
        assert!(client.put_once(&path(), "key", None, PutBody::Whole(Bytes::new())).await.is_err());
        assert_eq!(client.server(), other.server(), "{status}");
    }
}

#[tokio::test]
async fn tries_come_to_an_end() {
    let (client, log) = play((0..20).map(|_| Act::Hang).collect()).await;
    let error = client.remove(&path(), false).await.unwrap_err();
    assert!(matches!(error, ApiError::Connection { .. }), "{error:?}");
    assert_eq!(log.lock().len(), 6);
}

#[tokio::test]
async fn listings_and_heads_are_understood() {
    let page = br#"{"entries":[{"name":"b","path":"a/b","type":"file","size":3,"etag":"\"00\"",
        "modified":"2026-01-31T08:15:30.123Z","content_type":null}],"next":"b"}"#;
    let head = "x-haystore-type: file\r\netag: \"x\"\r\nx-haystore-meta-colour: blue\r\ncontent-type: text/plain\r\n";
    let script = vec![Act::Answer(answer("200 OK", "", page)), Act::Answer(answer("200 OK", head, b""))];
    let (client, log) = play(script).await;
    let listing = client.list(&RemotePath::parse("a/").unwrap(), true, Some("x y")).await.unwrap();
    assert_eq!((listing.entries[0].size, listing.entries[0].etag.as_deref()), (3, Some("00")));
    assert_eq!(listing.next.as_deref(), Some("b"));
    let stat = client.stat(&path()).await.unwrap();
    assert_eq!((stat.kind, stat.metadata["colour"].as_str()), (EntryType::File, "blue"));
    assert!(log.lock()[0].head.contains("after=x%20y"), "{}", log.lock()[0].head);
}

#[tokio::test]
async fn the_first_retry_reports_the_cause() {
    let unavailable = |body: &str| Act::Answer(answer("503 Service Unavailable", "", body.as_bytes()));
    let cold = r#"{"error":{"code":"unavailable","message":"the bucket does not respond"}}"#;
    let found = || Act::Answer(answer("200 OK", &etag(b""), b""));
    let not_ready = r#"{"not_ready":[["filer","no leader"]]}"#;
    let script =
        vec![unavailable(""), unavailable(not_ready), found(), unavailable(cold), unavailable(cold), found()];
    let (causes, reported) = std::sync::mpsc::channel();
    let client = play(script).await.0.reporting_retries(move |cause| causes.send(cause.to_owned()).unwrap());
    client.stat(&path()).await.unwrap();
    fetch(&client).await.0.unwrap();
    let expected = ["the server is not ready (filer: no leader)", "the bucket does not respond"];
    assert_eq!(reported.try_iter().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn pages_and_reports_without_a_length_must_be_complete() {
    let cut = |body: &str| Act::Answer(format!("HTTP/1.0 200 OK\r\n\r\n{body}").into_bytes());
    let csv = "tenant,day,bytes\na,first,10\na,total,10\n";
    for end in 0..=csv.len() {
        let (client, _) = play(vec![cut(&csv[..end])]).await;
        assert_eq!(client.usage_report(None, (None, None), "csv").await.is_ok(), end == csv.len(), "{end}");
    }
    let script = [r#"{"days":[]"#, r#"{"entries":[]"#, r#"{"changes":[],"next":"01""#].map(cut);
    let (client, _) = play(script.into()).await;
    assert!(matches!(client.usage_report(None, (None, None), "json").await, Err(ApiError::Answer { .. })));
    assert!(matches!(client.list(&path(), false, None).await, Err(ApiError::Answer { .. })));
    assert!(matches!(client.changes(&path(), None, 0).await, Err(ApiError::Answer { .. })));
}
