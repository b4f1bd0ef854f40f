//! Bodies that are truncated, too long or fail their digest never become visible.

use crate::harness::{Pattern, RawConnection, RawResponse, Server, seed, sha256_hex, shared_server};

const MIB: usize = 1 << 20;

/// Sends the head and `sent`, then closes the connection. If `half_close` is true, half-closes it and reads the
/// response.
fn send_and_close(
    server: &Server,
    path: &str,
    framing: &str,
    sent: &[u8],
    half_close: bool,
) -> Option<RawResponse> {
    let mut raw = RawConnection::connect(server.address()).unwrap();
    raw.send(&server.request(&format!("PUT /api/nfs/files/{path} HTTP/1.1\r\n{framing}"), sent)).unwrap();
    if !half_close {
        return None;
    }
    raw.shutdown_write().unwrap();
    raw.response().ok()
}

fn http_chunk(bytes: &[u8]) -> Vec<u8> {
    let mut out = format!("{:x}\r\n", bytes.len()).into_bytes();
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
    out
}

#[tokio::test]
async fn http_broken_bodies_truncated_are_not_stored() {
    let server = shared_server();
    let api = server.api();
    api.put("broken/old", "the old content").await.ok();
    let seed = seed();
    for (name, announced, sent) in [
        ("none of one byte", 1, 0),
        ("half of a small body", 100, 50),
        ("all but the last byte", 70_000, 69_999),
        ("one whole chunk of two", 12 * MIB, 8 * MIB),
        ("two and a half chunks of three", 24 * MIB, 20 * MIB),
    ] {
        let body = Pattern::new(seed, sent as u64).bytes();
        for path in ["broken/new", "broken/old"] {
            for half_close in [true, false] {
                let context = format!("{name}, {path}, half close: {half_close}");
                let response =
                    send_and_close(&server, path, &format!("Content-Length: {announced}"), &body, half_close);
                if let Some(response) = response {
                    assert_eq!(
                        (response.status, response.error_code().as_str()),
                        (400, "incomplete_body"),
                        "{context}"
                    );
                }
                assert_eq!(api.get("broken/new").await.status, 404, "{context}");
                assert_eq!(api.get("broken/old").await.body, "the old content", "{context}");
            }
        }
    }
}

#[tokio::test]
async fn http_broken_bodies_with_bad_chunking_are_not_stored() {
    let server = shared_server();
    let api = server.api();
    let seed = seed();
    let valid_chunk = http_chunk(&Pattern::new(seed, 100).bytes());
    let large_chunk = http_chunk(&Pattern::new(seed, 9 * MIB as u64).bytes());
    let mut bad_size = valid_chunk.clone();
    bad_size.extend_from_slice(b"zz\r\nxx\r\n0\r\n\r\n");
    let mut over_long = b"5\r\nabcdefgh\r\n0\r\n\r\n".to_vec();
    over_long.extend_from_slice(&valid_chunk);
    let mut huge_size = valid_chunk.clone();
    huge_size.extend_from_slice(b"ffffffffffffffffff\r\nxx\r\n0\r\n\r\n");
    for (name, body) in [
        ("no last chunk", valid_chunk.clone()),
        ("a chunk cut in the middle", valid_chunk[..valid_chunk.len() - 30].to_vec()),
        ("no last chunk after 9 MiB", large_chunk.clone()),
        ("a last chunk without its line end", [valid_chunk.as_slice(), b"0\r"].concat()),
        ("a non-numeric size", bad_size),
        ("a chunk longer than its size", over_long),
        ("a size beyond 64 bits", huge_size),
        ("no chunk at all", Vec::new()),
    ] {
        for half_close in [true, false] {
            let response = send_and_close(
                &server,
                "broken-chunked/new",
                "Transfer-Encoding: chunked",
                &body,
                half_close,
            );
            if let Some(response) = response {
                assert_eq!(response.status, 400, "{name}: {}", response.text());
            }
            assert_eq!(api.get("broken-chunked/new").await.status, 404, "{name}, half close: {half_close}");
        }
    }
}

#[tokio::test]
async fn http_broken_bodies_cannot_smuggle_requests() {
    let server = shared_server();
    let api = server.api();
    api.put("broken-long/victim", "kept").await.ok();
    let smuggled =
        String::from_utf8(server.request("DELETE /api/nfs/files/broken-long/victim HTTP/1.1", b"")).unwrap();
    for (name, framing, body) in [
        ("ten bytes and ten more", "Content-Length: 10", "0123456789abcdefghij".to_owned()),
        ("ten bytes and a request", "Content-Length: 10", format!("0123456789{smuggled}")),
        (
            "both framings",
            "Content-Length: 10\r\nTransfer-Encoding: chunked",
            format!("a\r\n0123456789\r\n0\r\n\r\n{smuggled}"),
        ),
        ("two lengths", "Content-Length: 10\r\nContent-Length: 15", format!("0123456789{smuggled}")),
        ("a list of lengths", "Content-Length: 10, 15", format!("0123456789{smuggled}")),
        ("a signed length", "Content-Length: +10", format!("0123456789{smuggled}")),
        ("a negative length", "Content-Length: -10", format!("0123456789{smuggled}")),
        ("a non-numeric length", "Content-Length: ten", format!("0123456789{smuggled}")),
        (
            "an unknown coding",
            "Transfer-Encoding: xchunked",
            format!("a\r\n0123456789\r\n0\r\n\r\n{smuggled}"),
        ),
        (
            "chunked that is not last",
            "Transfer-Encoding: chunked, identity",
            format!("a\r\n0123456789\r\n0\r\n\r\n{smuggled}"),
        ),
    ] {
        let head = format!("PUT /api/nfs/files/broken-long/new HTTP/1.1\r\n{framing}");
        // The head has `Connection: close`, so nothing after the body may be treated as a request.
        let response = server.raw(&head, body.as_bytes());
        let stored = api.get("broken-long/new").await;
        assert!(
            stored.status == 404 || stored.body == "0123456789",
            "{name}: response {response:?}, stored {:?}",
            stored.text()
        );
        assert_eq!(
            api.get("broken-long/victim").await.body,
            "kept",
            "{name}: a smuggled request was executed"
        );
        api.delete("broken-long/new").await;
    }
}

#[tokio::test]
async fn http_broken_bodies_with_wrong_digest_are_not_stored() {
    let server = shared_server();
    let api = server.api();
    api.put("digest/old", "old").await.ok();
    let large = Pattern::new(seed(), 17 * MIB as u64).bytes();
    let wrong_digest = sha256_hex(b"something else");
    for (name, body) in [("small", b"small".to_vec()), ("empty", Vec::new()), ("three chunks", large)] {
        let correct_digest = sha256_hex(&body);
        for path in ["digest/new", "digest/old"] {
            let response = api.put_with(path, &[(super::DIGEST_HEADER, &wrong_digest)], body.clone()).await;
            assert_eq!(
                (response.status, response.error_code().as_str()),
                (400, "digest_mismatch"),
                "{name}, {path}"
            );
        }
        assert_eq!(api.get("digest/new").await.status, 404, "{name}");
        assert_eq!(api.get("digest/old").await.body, "old", "{name}");
        api.put_with("digest/new", &[(super::DIGEST_HEADER, &correct_digest)], body.clone()).await.ok();
        assert!(api.get("digest/new").await.body == body, "{name}");
        api.delete("digest/new").await.ok();
    }
    for garbage in ["", "not a digest", "abcd", &"g".repeat(64)] {
        let response = api.put_with("digest/new", &[(super::DIGEST_HEADER, garbage)], "small").await;
        response.refused(400, "invalid_argument");
    }
    // The standard header (RFC 9530), with a matching and a mismatching body.
    let content_digest = "sha-256=:LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=:";
    api.put_with("digest/standard", &[("content-digest", content_digest)], "hello").await.ok();
    api.put_with("digest/standard", &[("content-digest", content_digest)], "other")
        .await
        .refused(400, "digest_mismatch");
    assert_eq!(api.get("digest/standard").await.body, "hello");
}

#[tokio::test]
async fn http_expect_continue_is_supported() {
    let server = shared_server();
    let mut raw = RawConnection::connect(server.address()).unwrap();
    let head = "PUT /api/nfs/files/broken/expect HTTP/1.1\r\nContent-Length: 5\r\nExpect: 100-continue";
    raw.send(&server.request(head, b"")).unwrap();
    raw.send(b"hello").unwrap();
    let response = raw.response().unwrap();
    assert!((200..300).contains(&response.status), "{}", response.status);
    assert_eq!(server.api().get("broken/expect").await.body, "hello");
}

#[tokio::test]
async fn http_broken_bodies_without_length_are_refused() {
    let server = shared_server();
    let api = server.api();
    api.put("broken-length/old", "old").await.ok();
    for path in ["broken-length/old", "broken-length/new"] {
        let response = server.raw(&format!("PUT /api/nfs/files/{path} HTTP/1.1"), b"some bytes").unwrap();
        assert_eq!((response.status, response.error_code().as_str()), (411, "invalid_argument"), "{path}");
    }
    assert_eq!(api.get("broken-length/old").await.body, "old", "the old file is unchanged");
    assert_eq!(api.get("broken-length/new").await.status, 404);
}
