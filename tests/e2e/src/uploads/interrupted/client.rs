//! A client whose connections break at random points.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::harness::{RawConnection, RawResponse, Server};

/// One client, and the file that it is uploading.
pub struct Client<'s> {
    server: &'s Server,
    pub rng: StdRng,
    /// Number of connections that remain to be broken.
    pub disconnects: u64,
    path: String,
    file: Vec<u8>,
    /// Whether the entire file has been sent. Until then it must not be visible.
    pub may_exist: bool,
}

/// The outcome of a request.
pub struct SendOutcome {
    /// Number of body bytes sent.
    pub bytes: usize,
    /// Whether the entire request was sent.
    pub is_complete: bool,
    /// `None` if the connection ended before a response arrived.
    pub response: Option<RawResponse>,
}

impl<'s> Client<'s> {
    pub fn new(server: &'s Server, rng: StdRng, disconnects: u64) -> Self {
        Self { server, rng, disconnects, path: String::new(), file: Vec::new(), may_exist: false }
    }

    /// Sets the file that is uploaded next.
    pub fn set_file(&mut self, path: &str, file: &[u8]) {
        (self.path, self.file, self.may_exist) = (path.to_owned(), file.to_owned(), false);
    }

    /// Returns whether the file exists, and asserts that it is complete if so.
    pub fn check_file(&self) -> bool {
        let response = self.server.raw(&format!("GET /api/nfs/files/{} HTTP/1.1", self.path), b"").unwrap();
        if response.status == 404 {
            return false;
        }
        assert_eq!(response.status, 200, "{}: {}", self.path, response.text());
        assert!(self.may_exist, "{} is visible before it was sent completely", self.path);
        assert!(response.body == self.file, "{} has wrong data ({} bytes)", self.path, response.body.len());
        true
    }

    /// Sends a request, possibly breaking the connection at a random byte: in the head, in the body or after
    /// the end.
    pub fn send(&mut self, head: &str, body: &[u8]) -> SendOutcome {
        let request = self.server.request(&format!("{head}\r\nContent-Length: {}", body.len()), body);
        if self.disconnects == 0 || self.rng.random_ratio(1, 4) {
            let response = RawConnection::exchange(self.server.address(), &request);
            let response = response.unwrap_or_else(|error| panic!("{head}: {error}"));
            return SendOutcome { bytes: body.len(), is_complete: true, response: Some(response) };
        }
        self.disconnects -= 1;
        let head_len = request.len() - body.len();
        let break_offset = match self.rng.random_range(0..8) {
            0 | 1 => self.rng.random_range(0..head_len),
            2 => request.len(),
            _ => self.rng.random_range(0..=request.len()),
        };
        let mut raw = RawConnection::connect(self.server.address()).unwrap();
        // The server may refuse the request before it has all been sent.
        let _ = raw.send(&request[..break_offset]);
        let response = match self.rng.random_range(0..3) {
            0 => {
                raw.reset();
                None
            }
            1 => None,
            // Half-close. There is no response if the server sees the close before it reads the body.
            _ => {
                let _ = raw.shutdown_write();
                raw.response().ok()
            }
        };
        SendOutcome {
            bytes: break_offset.saturating_sub(head_len),
            is_complete: break_offset == request.len(),
            response,
        }
    }

    /// Repeats a request until it gets a response, which must have `status`.
    pub fn retry(&mut self, head: &str, body: &[u8], status: u16) -> RawResponse {
        loop {
            let sent = self.send(head, body);
            match sent.response {
                Some(response) if sent.is_complete => {
                    // Accept 204 in place of 200.
                    let is_expected = response.status == status || (status == 200 && response.status == 204);
                    assert!(is_expected, "{head}: {} {}", response.status, response.text());
                    return response;
                }
                Some(response) => assert_eq!(response.status, 400, "{head}: {}", response.text()),
                None => {}
            }
        }
    }
}
