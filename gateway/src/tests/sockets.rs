//! Tests of a gateway on a real socket, with slow or misbehaving clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::services::FakeServices;
use super::{TEST_TIMEOUT, app_with, body};
use crate::app::App;
use crate::config::GatewayConfig;
use crate::limits::SMALL_BODY_BYTES_MAX;
use crate::server::accept;
use crate::server::tls::Acceptor;

pub(super) struct TestServer {
    pub(super) services: FakeServices,
    pub(super) app: Arc<App>,
    pub(super) address: SocketAddr,
    served: tokio::task::JoinHandle<()>,
}

pub(super) async fn server(config: GatewayConfig) -> TestServer {
    let services = FakeServices::default();
    let tls = Acceptor::of(&config).unwrap();
    let app = app_with(&services, config);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let served = tokio::spawn(accept::run(Arc::clone(&app), listener.into(), tls, app.stopping.clone()));
    TestServer { services, app, address, served }
}

impl TestServer {
    pub(super) async fn open(&self, sent: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(sent).await.unwrap();
        stream
    }

    /// Sends a request and returns everything received until the connection closes.
    pub(super) async fn request(&self, head: &str, body: &[u8]) -> String {
        let head = format!("{head}\r\nConnection: close\r\n\r\n");
        let mut stream = self.open(&[head.as_bytes(), body].concat()).await;
        read_until_closed(&mut stream).await
    }

    pub(super) async fn status(&self, head: &str, body: &[u8]) -> u16 {
        let response = self.request(head, body).await;
        response.get(9..12).unwrap_or_default().parse().unwrap_or_else(|_| panic!("{head}: {response:?}"))
    }

    fn files(&self) -> usize {
        self.services.0.lock().files.len()
    }
}

pub(super) async fn read_until_closed(stream: &mut TcpStream) -> String {
    let mut response = Vec::new();
    // A reset also ends the response.
    let _ = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut response)).await.expect("still open");
    String::from_utf8_lossy(&response).into_owned()
}

pub(super) async fn wait_until(condition: impl Fn() -> bool) {
    let polling = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, polling).await.unwrap();
}

const PUT: &str = "PUT /api/nfs/files/a/file HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer t";
const PUT_WITH_BAD_TOKEN: &str =
    "PUT /api/nfs/files/a/file HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer unknown";

pub(super) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = payload.len() as u32;
    [&length.to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

pub(super) fn h2_field(name: &str, value: &str) -> Vec<u8> {
    [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

/// The HEADERS frame of a PUT, without END_STREAM.
fn h2_put(path: &str) -> Vec<u8> {
    h2_put_with(1, path, &[])
}

/// Like `h2_put`, on any stream and with extra header fields.
fn h2_put_with(stream: u8, path: &str, extra_headers: &[u8]) -> Vec<u8> {
    let fields = [
        (":method", "PUT"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "x"),
        ("authorization", "Bearer t"),
    ];
    let fields = fields.map(|(name, value)| h2_field(name, value)).concat();
    frame(1, 4, stream, &[fields.as_slice(), extra_headers].concat())
}

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const NO_ERROR: [u8; 4] = [0; 4];

#[tokio::test]
async fn reset_stream_never_creates_a_file() {
    let server = server(GatewayConfig::default()).await;
    for (data, reset_at_once) in [(0, false), (10, false), (10, true), (60_000, false), (60_000, true)] {
        let mut sent = [PREFACE, &h2_put("/api/nfs/files/reset")].concat();
        for part in vec![b'x'; data].chunks(16_000) {
            sent.extend(frame(0, 0, 1, part));
        }
        let reset = frame(3, 0, 1, &NO_ERROR);
        // A later successful stream on the same connection proves that the reset was processed.
        let mut next_request = h2_put("/api/nfs/files/whole");
        next_request[8] = 3;
        next_request.extend(frame(0, 1, 3, b"abc"));
        if reset_at_once {
            sent.extend(&reset);
        }
        let mut stream = server.open(&sent).await;
        if !reset_at_once {
            tokio::time::sleep(Duration::from_millis(50)).await;
            stream.write_all(&reset).await.unwrap();
        }
        stream.write_all(&next_request).await.unwrap();
        let wait_for_file = async {
            while server.files() == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, wait_for_file).await.unwrap();
        let names: Vec<_> = server.services.0.lock().files.keys().cloned().collect();
        assert_eq!(names, [b"whole".to_vec()], "{data} bytes");
        server.services.0.lock().files.clear();
    }
}

#[tokio::test]
async fn reset_uploads_hold_permits_until_their_tasks_end() {
    // A quarter of the budget is for small bodies. That fits exactly one, which `other` holds.
    let chunk_budget_bytes = 5 * SMALL_BODY_BYTES_MAX;
    let server =
        server(GatewayConfig { transfers_max: 3, chunk_budget_bytes, ..GatewayConfig::default() }).await;
    let mut other = server.app.writes.uploads.new_allocation();
    other.grow(SMALL_BODY_BYTES_MAX).await.unwrap();
    let length = h2_field("content-length", "100000");
    let upload = |n| [h2_put_with(n, "/api/nfs/files/abandoned", &length), frame(0, 0, n, b"abc")].concat();
    // The most that one caller may have in flight.
    let streams = [1, 3, 5];
    let mut stream = server.open(&[PREFACE, &streams.map(upload).concat()].concat()).await;
    // Everything sent has arrived and is waiting for memory.
    let waiting = SMALL_BODY_BYTES_MAX + streams.len() * b"abc".len();
    wait_until(|| server.app.buffers.held() == waiting as u64).await;
    // Each handler holds an `Arc` of the gateway, so the count shows when the handlers are dropped.
    let count_with_handlers = Arc::strong_count(&server.app);
    stream.write_all(&streams.map(|n| frame(3, 0, n, &NO_ERROR)).concat()).await.unwrap();
    wait_until(|| Arc::strong_count(&server.app) <= count_with_handlers - streams.len()).await;
    assert_eq!(server.app.admission.transfers.held(), 3);
    let next = format!("{PUT}\r\nContent-Length: 3");
    assert_eq!(server.status(&next, b"abc").await, 503, "the tenant has used its share");
    drop(other);
    wait_until(|| server.app.admission.transfers.held() == 0).await;
    assert_eq!(server.status(&next, b"abc").await, 201);
}

#[tokio::test]
async fn grpc_content_type_is_storable_and_anonymous_calls_fail_fast() {
    let server = server(GatewayConfig::default()).await;
    let put = format!("{PUT}\r\nContent-Type: application/grpc+proto\r\nContent-Length: 3");
    assert_eq!((server.status(&put, b"abc").await, server.files()), (201, 1));
    let call = "POST /haystore.api.v1.Changes/Watch HTTP/1.1\r\nHost: x\r\nContent-Type: application/grpc";
    for token in ["", "\r\nAuthorization: Bearer unknown"] {
        let response = server.request(&format!("{call}\r\nContent-Length: 4000000{token}"), b"").await;
        assert!(response.contains("grpc-status: 16"), "{response}");
    }
}

#[tokio::test]
async fn invalid_host_and_unsupported_codings_are_rejected() {
    let server = server(GatewayConfig::default()).await;
    for (head, status) in [
        (PUT.to_owned(), 411),
        (PUT.replace("1.1", "1.0"), 411),
        (format!("{PUT}\r\nContent-Length: 0\r\nContent-Encoding: gzip"), 415),
        (format!("{PUT}\r\nTransfer-Encoding: gzip, chunked"), 501),
        (format!("{PUT}\r\nContent-Length: 0\r\nHost: y"), 400),
        (PUT.replace("Host: x\r\n", "Content-Length: 0\r\n"), 400),
        (format!("{PUT}\r\nContent-Length: 0\r\nContent-Type: a/b\r\nContent-Type: a/b"), 400),
    ] {
        assert_eq!(server.status(&head, b"").await, status, "{head}");
        assert_eq!(server.files(), 0, "{head}");
    }
    for (good, body) in [
        ("Content-Length: 0", ""),
        ("Content-Length: 0\r\nContent-Encoding: identity", ""),
        ("Transfer-Encoding: chunked", "3\r\nabc\r\n0\r\n\r\n"),
    ] {
        assert_eq!(server.status(&format!("{PUT}\r\n{good}"), body.as_bytes()).await / 100, 2, "{good}");
    }
}

#[tokio::test]
async fn unauthenticated_caller_gets_no_validation_errors() {
    let server = server(GatewayConfig::default()).await;
    for (request, extra_headers, status) in [
        ("PUT /api/nfs/files/a//b", "Content-Length: 0", 400),
        ("PUT /api/nfs/files/%ff", "Content-Length: 0", 400),
        ("PUT /api/nfs/files/a", "Content-Length: 0\r\nIdempotency-Key:", 400),
        ("PUT /api/nfs/files/a", "Content-Length: 0\r\nContent-Range: bytes 0-1/2", 400),
        ("PUT /api/nfs/files/a", "Content-Length: 0\r\nIf-Match: nonsense", 400),
        ("PUT /api/nfs/files/a", "Content-Length: 0\r\nContent-Encoding: gzip", 415),
        ("PUT /api/nfs/files/a", "Content-Length: 99999999999999999", 413),
        ("PUT /api/nfs/files/a", "", 411),
        ("PUT /api/nfs/files/a/", "Content-Length: 1", 400),
        ("GET /api/nfs/files/a/../b", "", 400),
        ("GET /api/nfs/stream//a", "", 400),
        ("GET /api/nfs/list/?limit=0", "", 400),
        ("GET /api/nfs/list/?limit=1&limit=2", "", 400),
        ("GET /api/nfs/changes?after=nonsense", "", 400),
        ("GET /api/nfs/changes?prefix=a//b", "", 400),
        ("DELETE /api/nfs/files/a?recursive=perhaps", "", 400),
        ("DELETE /api/nfs/files/", "", 400),
        ("GET /api/nfs/tenants?limit=0", "", 400),
        ("GET /api/nfs/tenants/%ff", "", 400),
        ("GET /api/nfs/keys?limit=0", "", 400),
        // An invalid token must not cause a filer command either.
        ("DELETE /api/nfs/shares/01234567-89ab-4cde-8f01-23456789abcd", "", 204),
    ] {
        let extra_headers =
            if extra_headers.is_empty() { String::new() } else { format!("\r\n{extra_headers}") };
        let request_head =
            |token| format!("{request} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}{extra_headers}");
        assert_eq!(server.status(&request_head("unknown"), b"").await, 401, "{request} {extra_headers}");
        assert_eq!(server.status(&request_head("t"), b"").await, status, "{request} {extra_headers}");
    }
    // The same holds for a body that does not match its digest.
    let digest =
        "Content-Length: 3\r\nContent-Digest: sha-256=:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=:";
    assert_eq!(server.status(&format!("{PUT_WITH_BAD_TOKEN}\r\n{digest}"), b"abc").await, 401);
    assert_eq!(server.status(&format!("{PUT}\r\n{digest}"), b"abc").await, 400);
}

#[tokio::test]
async fn refused_caller_is_answered_before_its_json_body_ends() {
    let server = server(GatewayConfig::default()).await;
    for (route, token, expected) in [("rename", "unknown", b"401"), ("provisioners", "t", b"403")] {
        let head = format!("POST /api/nfs/{route} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}");
        let mut stream = server.open(format!("{head}\r\nContent-Length: 10\r\n\r\n{{").as_bytes()).await;
        let mut status = [0; 12];
        tokio::time::timeout(TEST_TIMEOUT, stream.read_exact(&mut status)).await.unwrap().unwrap();
        assert_eq!(&status[9..], expected, "{route}");
    }
}

#[tokio::test]
async fn recursive_delete_spares_a_recreated_directory() {
    let server = server(GatewayConfig::default()).await;
    let head = "DELETE /api/nfs/files/d/?recursive=true HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer t";
    let response = server.request(head, b"").await;
    assert!(response.starts_with("HTTP/1.1 200") && response.contains(r#"{"removed":500}"#), "{response}");
}

#[tokio::test]
async fn stalled_and_unauthenticated_uploads_do_not_block_requests() {
    let server =
        server(GatewayConfig { requests_max: 1, transfers_max: 3, ..GatewayConfig::default() }).await;
    let stalled = |head: &str| format!("{head}\r\nContent-Length: 10\r\n\r\nabc").into_bytes();
    let mut unauthenticated = Vec::new();
    for _ in 0..3 {
        unauthenticated.push(server.open(&stalled(PUT_WITH_BAD_TOKEN)).await);
    }
    for stream in &mut unauthenticated {
        let mut status = [0; 12];
        tokio::time::timeout(TEST_TIMEOUT, stream.read_exact(&mut status)).await.unwrap().unwrap();
        assert_eq!(&status[9..], b"401");
    }
    let mut authenticated = Vec::new();
    for _ in 0..2 {
        authenticated.push(server.open(&stalled(PUT)).await);
    }
    while server.services.0.lock().calls.iter().filter(|c| **c == "whoami").count() < 5 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // Uploads that are waiting for their bodies hold no request permit, so one permit serves everyone else.
    assert_eq!(server.status(&format!("{PUT}\r\nContent-Length: 3"), b"abc").await, 201);
    drop(authenticated);
}

#[tokio::test]
async fn token_is_verified_before_100_continue() {
    let server = server(GatewayConfig::default()).await;
    let expect = "Content-Length: 3\r\nExpect: 100-continue";
    let response = server.request(&format!("{PUT_WITH_BAD_TOKEN}\r\n{expect}"), b"").await;
    assert!(response.starts_with("HTTP/1.1 401"), "{response}");
    let mut stream = server.open(format!("{PUT}\r\n{expect}\r\nConnection: close\r\n\r\n").as_bytes()).await;
    let mut continue_response = [0; 25];
    tokio::time::timeout(TEST_TIMEOUT, stream.read_exact(&mut continue_response)).await.unwrap().unwrap();
    assert!(continue_response.starts_with(b"HTTP/1.1 100"));
    stream.write_all(b"abc").await.unwrap();
    assert!(read_until_closed(&mut stream).await.starts_with("HTTP/1.1 201"));
}

#[tokio::test]
async fn small_put_takes_three_calls() {
    let server = server(GatewayConfig::default()).await;
    assert_eq!(server.status(&format!("{PUT}\r\nContent-Length: 3"), b"xyz").await, 201);
    assert_eq!(server.status(&format!("{PUT}\r\nContent-Length: 3"), b"abc").await, 200);
    assert_eq!(
        server.services.0.lock().calls,
        ["caller_tenant", "begin", "append", "put", "begin", "append", "put"]
    );
}

#[tokio::test]
async fn unused_connections_are_closed() {
    let short = Duration::from_millis(300);
    let server =
        server(GatewayConfig { header_timeout: short, idle_timeout: short, ..GatewayConfig::default() })
            .await;
    let silent: [&[u8]; 5] = [b"", b"PRI * HT", b"G", b"GET / HTTP/1.1\r\nHo", PREFACE];
    for sent in silent {
        read_until_closed(&mut server.open(sent).await).await;
    }
    read_until_closed(&mut server.open(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await).await;
    let mut empty_put = h2_put("/api/nfs/files/h2");
    empty_put[4] |= 1;
    read_until_closed(&mut server.open(&[PREFACE, &empty_put].concat()).await).await;
}

#[tokio::test]
async fn used_connection_outlives_the_header_timeout() {
    let (header_timeout, idle_timeout) = (Duration::from_secs(1), Duration::from_secs(3_600));
    let server = server(GatewayConfig { header_timeout, idle_timeout, ..GatewayConfig::default() }).await;
    let mut used = server.open(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await;
    used.read_u8().await.unwrap();
    // The header timeout has passed once a later, unfinished request has been closed.
    read_until_closed(&mut server.open(b"GET / HTTP/1.1\r\nHo").await).await;
    used.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.unwrap();
    assert_eq!(read_until_closed(&mut used).await.matches("200 OK").count(), 2);
}

#[tokio::test]
async fn idle_connections_are_evicted_and_busy_ones_kept() {
    let server = server(GatewayConfig { connections_max: 3, ..GatewayConfig::default() }).await;
    let head = format!("{PUT}\r\nContent-Length: 3\r\nConnection: close\r\n\r\na");
    let mut busy = server.open(head.as_bytes()).await;
    let mut idle = server.open(b"").await;
    let _request = server.open(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await;
    for n in 0..4 {
        let put = PUT.replace("a/file", &format!("other/{n}"));
        assert_eq!(server.status(&format!("{put}\r\nContent-Length: 3"), b"abc").await, 201);
    }
    read_until_closed(&mut idle).await;
    busy.write_all(b"bc").await.unwrap();
    assert!(read_until_closed(&mut busy).await.starts_with("HTTP/1.1 201"));
    assert_eq!(server.files(), 5);
}

/// Runs `work` while the paused clock advances in small steps. Otherwise the clock would jump whenever the
/// runtime is idle, even with data in flight on a socket.
async fn with_stepped_clock<T>(work: impl Future<Output = T>) -> T {
    let steps = async {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    tokio::select! {
        done = work => done,
        never = steps => never,
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_aborts_stalled_uploads_and_finishes_active_ones() {
    let server =
        server(GatewayConfig { shutdown_grace: Duration::from_secs(60), ..GatewayConfig::default() }).await;
    let bytes = body(1);
    let head = format!("{PUT}\r\nContent-Length: {}\r\n\r\n", bytes.len());
    let mut stalled = server.open(&[head.as_bytes(), b"abc"].concat()).await;
    let mut active =
        server.open(&[head.replace("a/file", "active").as_bytes(), &bytes[..100_000]].concat()).await;
    let wait_for_uploads = async {
        while server.services.0.lock().calls.iter().filter(|c| **c == "begin").count() < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    with_stepped_clock(wait_for_uploads).await;
    server.app.stopping.cancel();
    let send = async {
        for part in bytes[100_000..].chunks(20_000) {
            active.write_all(part).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        read_until_closed(&mut active).await
    };
    assert!(with_stepped_clock(send).await.starts_with("HTTP/1.1 201"));
    assert!(read_until_closed(&mut stalled).await.starts_with("HTTP/1.1 503"));
    tokio::time::timeout(TEST_TIMEOUT, server.served).await.unwrap().unwrap();
    assert_eq!(server.services.0.lock().files.keys().collect::<Vec<_>>(), [b"active".as_slice()]);
}
