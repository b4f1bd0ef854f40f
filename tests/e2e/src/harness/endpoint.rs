//! A process that serves the HTTP API: either `hay server` or a cluster's gateway.

use std::net::SocketAddr;

use rustix::process::Pid;

use super::{Api, Metrics, RawConnection, RawResponse};

/// The address, token and process id of an HTTP server.
#[derive(Clone)]
pub struct Endpoint {
    pub http: SocketAddr,
    pub token: String,
    pub pid: Pid,
}

impl Endpoint {
    /// A client that uses the endpoint's token.
    pub fn api(&self) -> Api {
        Api::new(&format!("http://{}", self.http), Some(&self.token))
    }

    /// Sends a request head (without the final empty line) and a body on a new connection. Adds the token and
    /// `Connection: close`.
    pub fn raw(&self, head: &str, body: &[u8]) -> std::io::Result<RawResponse> {
        RawConnection::exchange(self.http, &self.request(head, body))
    }

    /// Builds the bytes that `raw` sends.
    pub fn request(&self, head: &str, body: &[u8]) -> Vec<u8> {
        let token = &self.token;
        let mut bytes = format!(
            "{head}\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\r\n"
        )
        .into_bytes();
        bytes.extend_from_slice(body);
        bytes
    }

    /// Fetches the current metrics.
    pub fn metrics(&self) -> Metrics {
        let response = self.raw("GET /metrics HTTP/1.1", b"").unwrap();
        assert_eq!(response.status, 200, "GET /metrics: {}", response.text());
        Metrics::parse(&response.text())
    }

    /// Reads a field of `/proc/PID/status`, such as `VmHWM`, in bytes.
    pub fn memory_bytes(&self, field: &str) -> u64 {
        let path = format!("/proc/{}/status", self.pid.as_raw_nonzero());
        let status = std::fs::read_to_string(path).unwrap();
        let line = status.lines().find_map(|l| l.strip_prefix(field)?.strip_prefix(':')).expect(field);
        line.trim().trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
    }
}
