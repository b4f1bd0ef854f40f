//! Requests that exceed size limits.

use crate::harness::{RawConnection, shared_server};

#[test]
fn http_limits_of_headers() {
    let server = shared_server();
    let get = "GET /api/nfs/list/ HTTP/1.1\r\n";
    for (name, headers) in [
        ("one header of 100 KiB", format!("X-Big: {}", "b".repeat(100 << 10))),
        ("80 headers of 1 KiB", filler_headers(80, 1024)),
        ("101 headers", filler_headers(101, 1)),
        ("5,000 headers", filler_headers(5000, 1)),
        ("a name of 100 KiB", format!("X-{}: x", "n".repeat(100 << 10))),
    ] {
        let response = server.raw(&format!("{get}{headers}"), b"").unwrap_or_else(|e| panic!("{name}: {e}"));
        assert_eq!(response.status, 431, "{name}: {}", response.text());
    }
    let response = server.raw(&format!("{get}{}", filler_headers(60, 64)), b"").unwrap();
    assert_eq!(response.status, 200, "60 headers: {}", response.text());
}

fn filler_headers(count: usize, bytes: usize) -> String {
    (0..count).map(|n| format!("X-Many-{n}: {}", "v".repeat(bytes))).collect::<Vec<_>>().join("\r\n")
}

#[test]
fn http_limits_of_the_request_line() {
    let server = shared_server();
    for bytes in [70_000, 200_000] {
        let head = format!("GET /api/nfs/files/{} HTTP/1.1", "x".repeat(bytes));
        let response = server.raw(&head, b"").unwrap();
        assert!(matches!(response.status, 400 | 414 | 431), "a path of {bytes} bytes: {}", response.status);
    }
}

#[test]
fn http_limits_of_attributes() {
    let server = shared_server();
    let put = |headers: &str| {
        let head = format!("PUT /api/nfs/files/limits/attributes HTTP/1.1\r\nContent-Length: 1\r\n{headers}");
        server.raw(&head, b"x").unwrap()
    };
    let meta = |count: usize, bytes: usize| {
        (0..count)
            .map(|n| format!("X-Haystore-Meta-{n}: {}", "v".repeat(bytes)))
            .collect::<Vec<_>>()
            .join("\r\n")
    };
    for (name, headers) in [
        ("65 pairs of user metadata", meta(65, 1)),
        ("9 KiB of user metadata", meta(9, 1024)),
        ("a content type of 256 bytes", format!("Content-Type: text/{}", "x".repeat(251))),
        ("metadata without a name", "X-Haystore-Meta-: x".to_owned()),
    ] {
        let response = put(&headers);
        assert!(
            matches!(response.status, 400 | 413 | 431),
            "{name}: {} {}",
            response.status,
            response.text()
        );
        assert_ne!(response.error_code(), "internal", "{name}");
    }
    let response = put(&meta(64, 8));
    assert!((200..300).contains(&response.status), "64 pairs: {}", response.text());
}

#[test]
fn http_limits_oversized_length_is_refused_early() {
    let server = shared_server();
    for length in ["8796093022209", "9223372036854775807", "18446744073709551615"] {
        let head = format!("PUT /api/nfs/files/limits/huge HTTP/1.1\r\nContent-Length: {length}");
        let response = server.raw(&head, b"some bytes").unwrap();
        // The HTTP parser itself rejects lengths that it cannot represent.
        assert!(
            matches!(response.status, 400 | 413 | 431),
            "{length}: {} {}",
            response.status,
            response.text()
        );
    }
}

#[test]
fn http_limits_malformed_requests_are_refused() {
    let server = shared_server();
    for request in [
        "\r\n\r\n\r\n",
        "HELLO\r\n\r\n",
        "GET\r\n\r\n",
        "GET /healthz\r\n\r\n",
        "GET /healthz HTTP/9.9\r\n\r\n",
        "GET /healthz HTTP/1.1\r\nno colon here\r\n\r\n",
        "GET /healthz HTTP/1.1\r\nHost: a\r\n: empty name\r\n\r\n",
        "GET /health\0z HTTP/1.1\r\nHost: a\r\n\r\n",
        "\x16\x03\x01\x02\x00\x01\x00\x01",
    ] {
        let mut raw = RawConnection::connect(server.address()).unwrap();
        raw.send(request.as_bytes()).unwrap();
        // The server may already have closed the connection.
        let _ = raw.shutdown_write();
        // The server may close silently or return an error, but must neither report success nor crash.
        if let Ok(response) = raw.response() {
            assert!((400..600).contains(&response.status), "{request:?}: {}", response.status);
        }
    }
    assert_eq!(server.raw("GET /healthz HTTP/1.1", b"").unwrap().status, 200);
}

#[test]
fn http_limits_http_1_0_is_served() {
    let server = shared_server();
    let response = server.raw("GET /healthz HTTP/1.0", b"").unwrap();
    assert_eq!(response.status, 200);
    let put =
        server.raw("PUT /api/nfs/files/limits/old-client HTTP/1.0\r\nContent-Length: 2", b"hi").unwrap();
    assert!((200..300).contains(&put.status), "{}", put.text());
    assert_eq!(server.raw("GET /api/nfs/files/limits/old-client HTTP/1.0", b"").unwrap().text(), "hi");
}
