//! A mock HTTP server for tests. It follows a script with one step per connection and records the requests.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "test support: other crates' tests use it through the `testing` feature"
)]

use std::sync::Arc;

use hay_common::random::SeededRandom;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::client::Client;
use crate::config::{Target, Token};
use crate::proxy::GATEWAY_MARK;

/// How the mock server handles one request.
pub enum Step {
    /// Read the whole request, send these bytes and close.
    Respond(Vec<u8>),
    /// Send these bytes as soon as the headers arrive, and close.
    RespondEarly(Vec<u8>),
    /// Read the whole request and close without responding.
    Disconnect,
    /// Read the whole request and never respond, until the client disconnects.
    NeverRespond,
}

/// A recorded request.
#[derive(Debug, Clone, Default)]
pub struct RecordedRequest {
    pub head: String,
    pub body: Vec<u8>,
}

impl RecordedRequest {
    /// Returns the value of a request header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| {
            let (found, value) = line.split_once(':')?;
            found.eq_ignore_ascii_case(name).then(|| value.trim())
        })
    }
}

/// The requests received so far.
pub type RequestLog = Arc<Mutex<Vec<RecordedRequest>>>;

/// Builds a gateway's raw HTTP response. Each line in `headers` must end in CRLF.
pub fn response(status: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    proxy_response(status, &format!("{GATEWAY_MARK}: ?1;protocol=1\r\n{headers}"), body)
}

/// Like [`response`], without the header that marks a gateway.
pub fn proxy_response(status: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let mut bytes =
        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n", body.len())
            .into_bytes();
    bytes.extend_from_slice(body);
    bytes
}

/// Starts a mock server that follows `script`. Returns a client for it and the request log.
pub async fn start_mock(script: Vec<Step>) -> (Client, RequestLog) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let log = RequestLog::default();
    let task_log = log.clone();
    tokio::spawn(async move {
        for step in script {
            let (stream, _) = listener.accept().await.unwrap();
            // Spawn a task, because this connection may still be open when the next arrives.
            tokio::spawn(serve_connection(stream, step, task_log.clone()));
        }
    });
    let target = Target {
        servers: vec![server],
        token: Token::new("hay_test"),
        credentials: None,
        ca_file: None,
        ca_certificates: None,
        ca_file_problem: None,
    };
    (Client::new(target, SeededRandom::shared(11)).unwrap(), log)
}

async fn serve_connection(mut stream: TcpStream, step: Step, log: RequestLog) {
    let mut bytes = Vec::new();
    let end = loop {
        if let Some(end) = bytes.windows(4).position(|w| w == b"\r\n\r\n") {
            break end + 4;
        }
        if stream.read_buf(&mut bytes).await.unwrap_or(0) == 0 {
            return;
        }
    };
    let mut request = RecordedRequest {
        head: String::from_utf8_lossy(&bytes[..end]).into_owned(),
        body: bytes[end..].to_vec(),
    };
    let length: usize = request.header("content-length").map_or(0, |text| text.parse().unwrap());
    let early = matches!(step, Step::RespondEarly(_));
    while !early && request.body.len() < length {
        if stream.read_buf(&mut request.body).await.unwrap_or(0) == 0 {
            break;
        }
    }
    log.lock().push(request);
    if matches!(step, Step::NeverRespond) {
        let mut rest = [0; 1024];
        while stream.read(&mut rest).await.unwrap_or(0) > 0 {}
        return;
    }
    match step {
        Step::Respond(bytes) | Step::RespondEarly(bytes) => stream.write_all(&bytes).await.unwrap(),
        Step::Disconnect | Step::NeverRespond => {}
    }
    stream.shutdown().await.ok();
    // Closing with unread data would send a TCP reset, which could overtake the response.
    let mut rest = vec![0; 64 << 10];
    for _ in 0..64 {
        if stream.read(&mut rest).await.unwrap_or(0) == 0 {
            break;
        }
    }
}
