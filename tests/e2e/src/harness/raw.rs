//! HTTP over a bare socket, for requests that a well-behaved client would not send.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Timeout of socket reads and writes.
const IO_TIMEOUT: Duration = Duration::from_secs(300);

/// A parsed response.
#[derive(Debug, Clone)]
pub struct RawResponse {
    pub status: u16,
    /// Header names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl RawResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body, which must be JSON.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {}", self.text()))
    }

    /// The code of a JSON error, or a description of the body if it is not one.
    pub fn error_code(&self) -> String {
        serde_json::from_slice::<serde_json::Value>(&self.body)
            .ok()
            .and_then(|v| v["error"]["code"].as_str().map(str::to_owned))
            .unwrap_or_else(|| format!("not a JSON error: {:?}", self.text()))
    }
}

/// A connection that sends exactly the given bytes.
pub struct RawConnection(TcpStream);

impl RawConnection {
    pub fn connect(to: SocketAddr) -> std::io::Result<Self> {
        let stream = TcpStream::connect(to)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        Ok(Self(stream))
    }

    /// Sends all of `bytes`.
    pub fn send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.0.write_all(bytes)
    }

    /// Half-closes the connection. Reading is still possible.
    pub fn shutdown_write(&self) -> std::io::Result<()> {
        self.0.shutdown(std::net::Shutdown::Write)
    }

    /// Resets the connection, discarding data that the server has not read yet.
    pub fn reset(self) {
        let _ = rustix::net::sockopt::set_socket_linger(&self.0, Some(Duration::ZERO));
    }

    /// Whether the server has sent data or closed the connection. Does not block.
    pub fn has_response(&self) -> bool {
        self.peeked().is_some()
    }

    /// Whether the server has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.peeked() == Some(0)
    }

    fn peeked(&self) -> Option<usize> {
        self.0.set_nonblocking(true).ok()?;
        let peeked = self.0.peek(&mut [0; 1]);
        self.0.set_nonblocking(false).ok()?;
        match peeked {
            Ok(count) => Some(count),
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => None,
            Err(_) => Some(0),
        }
    }

    /// Reads until the connection closes and parses one response, skipping interim responses.
    pub fn response(mut self) -> std::io::Result<RawResponse> {
        let mut bytes = Vec::new();
        let read_result = self.0.read_to_end(&mut bytes);
        match parse(&bytes) {
            Some(response) => Ok(response),
            None => {
                read_result?;
                let text = String::from_utf8_lossy(&bytes).into_owned();
                Err(std::io::Error::other(format!("not an HTTP response: {text:?}")))
            }
        }
    }

    /// Sends a request, which should include `Connection: close`, and reads the response. A send error is
    /// ignored if a response arrives, because the server may answer and close before reading everything.
    pub fn exchange(to: SocketAddr, request: &[u8]) -> std::io::Result<RawResponse> {
        let mut raw = Self::connect(to)?;
        let sent = raw.send(request);
        raw.response().map_err(|error| match sent {
            Ok(()) => error,
            Err(send) => std::io::Error::other(format!("{error}; sending: {send}")),
        })
    }
}

fn parse(bytes: &[u8]) -> Option<RawResponse> {
    let end = bytes.windows(4).position(|w| w == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
    let rest = &bytes[end + 4..];
    let mut lines = head.split("\r\n");
    let status: u16 = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    if (100..200).contains(&status) {
        return parse(rest);
    }
    let headers: Vec<(String, String)> = lines
        .filter_map(|l| l.split_once(':'))
        .map(|(n, v)| (n.trim().to_ascii_lowercase(), v.trim().to_owned()))
        .collect();
    let chunked = headers.iter().any(|(n, v)| n == "transfer-encoding" && v.contains("chunked"));
    let body = if chunked { unchunk(rest) } else { rest.to_vec() };
    Some(RawResponse { status, headers, body })
}

fn unchunk(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(line) = rest.windows(2).position(|w| w == b"\r\n") {
        let size = String::from_utf8_lossy(&rest[..line]).into_owned();
        let Ok(size) = usize::from_str_radix(size.split(';').next().unwrap_or("").trim(), 16) else { break };
        let from = line + 2;
        if size == 0 || from + size > rest.len() {
            break;
        }
        body.extend_from_slice(&rest[from..from + size]);
        rest = rest.get(from + size + 2..).unwrap_or(&[]);
    }
    body
}
