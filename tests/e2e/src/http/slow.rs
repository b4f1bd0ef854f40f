//! Clients below the minimum transfer rate are disconnected, and slow clients above it are not.

use std::thread;
use std::time::Duration;

use crate::harness::{Pattern, RawConnection, RawResponse, Server, seed, shared_server};

/// Time allowed for the server to disconnect a slow client. It should take 30 s, but a busy machine may
/// check late.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(180);
const TICK: Duration = Duration::from_secs(1);

/// Sends `head` and `first`, then `rest` at `step` bytes per second until it ends or the server responds or
/// disconnects.
fn trickle(
    server: &Server,
    head: &str,
    first: &[u8],
    rest: &[u8],
    step: usize,
) -> Result<RawResponse, String> {
    let mut raw = RawConnection::connect(server.address()).unwrap();
    raw.send(&server.request(head, first)).map_err(|e| e.to_string())?;
    for part in rest.chunks(step).take(DISCONNECT_TIMEOUT.as_secs() as usize) {
        thread::sleep(TICK);
        if raw.has_response() || raw.send(part).is_err() {
            break;
        }
    }
    raw.response().map_err(|e| e.to_string())
}

/// Sends two resumable uploads below the minimum rate. The sequential one keeps the bytes received so far, while a numbered chunk
/// is atomic.
fn throttle_resumable_uploads(server: &Server, body: &[u8]) {
    let (length, burst) = (body.len(), 200 << 10);
    let begin = format!(
        "POST /api/nfs/files/slow/upload HTTP/1.1\r\nUpload-Complete: ?0\r\nUpload-Length: {length}\r\nContent-Length: 0"
    );
    let started = server.raw(&begin, b"").unwrap();
    let url = started.header("location").unwrap();
    let request = format!(r#"{{"path":"slow/chunks","total_size":{length},"chunk_size":{length}}}"#);
    let begin = format!("POST /api/nfs/upload/init HTTP/1.1\r\nContent-Length: {}", request.len());
    let chunked_upload = server.raw(&begin, request.as_bytes()).unwrap().json();
    let chunked_upload = format!("/api/nfs/upload/{}", chunked_upload["upload_id"].as_str().unwrap());
    let resume_head = |offset: usize| {
        format!(
            "PATCH {url} HTTP/1.1\r\nContent-Type: application/partial-upload\r\nUpload-Complete: ?1\r\n\
             Upload-Offset: {offset}\r\nContent-Length: {}",
            length - offset
        )
    };
    let chunk = format!("PUT {chunked_upload}/chunk/0 HTTP/1.1\r\nContent-Length: {length}");
    thread::scope(|scope| {
        for head in [resume_head(0), chunk.clone()] {
            scope.spawn(move || {
                if let Ok(response) = trickle(server, &head, &body[..burst], &body[burst..], 200) {
                    assert_eq!(
                        (response.status, response.error_code().as_str()),
                        (408, "too_slow"),
                        "{head}"
                    );
                }
            });
        }
    });
    let status = server.raw(&format!("GET {chunked_upload} HTTP/1.1"), b"").unwrap().json();
    assert_eq!(status["received_bytes"], 0, "{status}");
    let stored = server.raw(&format!("HEAD {url} HTTP/1.1"), b"").unwrap();
    let stored: usize = stored.header("upload-offset").unwrap().parse().unwrap();
    assert!((burst..length).contains(&stored), "{stored} bytes are kept");
    let done = server.raw(&resume_head(stored), &body[stored..]).unwrap();
    assert_eq!(done.status, 201, "{}", done.text());
    assert_eq!(server.raw(&chunk, body).unwrap().status, 204);
    let done =
        server.raw(&format!("POST {chunked_upload}/complete HTTP/1.1\r\nContent-Length: 0"), b"").unwrap();
    assert_eq!(done.status, 201, "{}", done.text());
}

#[test]
fn http_slow_clients_are_disconnected_only_below_minimum_rate() {
    let server = &shared_server();
    let seed = seed();
    let body = Pattern::new(seed, 1 << 20).bytes();
    let (length_header, body) = (format!("Content-Length: {}", body.len()), body.as_slice());
    thread::scope(|scope| {
        // Send 200 KiB at once to occupy a buffer, then 200 bytes per second.
        let too_slow = scope.spawn(|| {
            let head = format!("PUT /api/nfs/files/slow/starved HTTP/1.1\r\n{length_header}");
            trickle(server, &head, &body[..200 << 10], &body[200 << 10..], 200)
        });
        // A small body that never completes.
        let small = scope.spawn(|| {
            let head = "PUT /api/nfs/files/slow/small HTTP/1.1\r\nContent-Length: 20000";
            trickle(server, head, &body[..100], &body[100..20_000], 10)
        });
        // Headers that never end.
        let header = scope.spawn(|| {
            let mut raw = RawConnection::connect(server.address()).unwrap();
            raw.send(b"GET /healthz HTTP/1.1\r\nHost: x\r\n").unwrap();
            for n in 0..DISCONNECT_TIMEOUT.as_secs() {
                thread::sleep(TICK);
                if raw.is_closed() || raw.send(format!("X-{n}: y\r\n").as_bytes()).is_err() {
                    return Ok(());
                }
            }
            Err("the connection stayed open")
        });
        // 20 KiB per second is slow but above the minimum rate.
        let steady = scope.spawn(|| {
            let head = format!("PUT /api/nfs/files/slow/steady HTTP/1.1\r\n{length_header}");
            trickle(server, &head, &body[..300 << 10], &body[300 << 10..], 20 << 10)
        });
        let upload = scope.spawn(|| throttle_resumable_uploads(server, body));
        for (name, disconnected) in [("starved", too_slow), ("small", small)] {
            // The server may disconnect with or without a response.
            if let Ok(response) = disconnected.join().unwrap() {
                assert_eq!((response.status, response.error_code().as_str()), (408, "too_slow"), "{name}");
            }
        }
        assert_eq!(header.join().unwrap(), Ok(()));
        upload.join().unwrap();
        let steady = steady.join().unwrap().expect("a response");
        assert!((200..300).contains(&steady.status), "steady: {} {}", steady.status, steady.text());
    });
    for (path, status) in
        [("starved", 404), ("small", 404), ("steady", 200), ("upload", 200), ("chunks", 200)]
    {
        let response = server.raw(&format!("GET /api/nfs/files/slow/{path} HTTP/1.1"), b"").unwrap();
        assert_eq!(response.status, status, "{path}");
        assert!(status == 404 || response.body == body, "{path}");
    }
}
