//! A client whose connections break at random points.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::harness::{Raw, RawAnswer, Server};

/// One client, and the file that it is uploading.
pub struct Client<'s> {
    server: &'s Server,
    pub rng: StdRng,
    /// Number of connections that remain to be broken.
    pub cuts: u64,
    path: String,
    file: Vec<u8>,
    /// Whether the entire file has been sent. Until then it must not be visible.
    pub may_be_there: bool,
}

/// The outcome of a request.
pub struct Sent {
    /// Number of body bytes sent.
    pub bytes: usize,
    /// Whether the entire request was sent.
    pub is_whole: bool,
    /// `None` if the connection ended before a response arrived.
    pub answer: Option<RawAnswer>,
}

impl<'s> Client<'s> {
    pub fn new(server: &'s Server, rng: StdRng, cuts: u64) -> Self {
        Self { server, rng, cuts, path: String::new(), file: Vec::new(), may_be_there: false }
    }

    /// Sets the file that is uploaded next.
    pub fn expect(&mut self, path: &str, file: &[u8]) {
        (self.path, self.file, self.may_be_there) = (path.to_owned(), file.to_owned(), false);
    }

    /// Returns whether the file exists, and asserts that it is complete if so.
    pub fn look(&self) -> bool {
        let answer = self.server.raw(&format!("GET /api/nfs/files/{} HTTP/1.1", self.path), b"").unwrap();
        if answer.status == 404 {
            return false;
        }
        assert_eq!(answer.status, 200, "{}: {}", self.path, answer.text());
        assert!(self.may_be_there, "{} is there before all of it was sent", self.path);
        assert!(answer.body == self.file, "{} has {} bytes, or others", self.path, answer.body.len());
        true
    }

    /// Sends a request, possibly breaking the connection at a random byte: in the head, in the body or after
    /// the end.
    pub fn send(&mut self, head: &str, body: &[u8]) -> Sent {
        let request = self.server.request(&format!("{head}\r\nContent-Length: {}", body.len()), body);
        if self.cuts == 0 || self.rng.random_ratio(1, 4) {
            let answer = Raw::exchange(self.server.address(), &request);
            let answer = answer.unwrap_or_else(|error| panic!("{head}: {error}"));
            return Sent { bytes: body.len(), is_whole: true, answer: Some(answer) };
        }
        self.cuts -= 1;
        let before = request.len() - body.len();
        let at = match self.rng.random_range(0..8) {
            0 | 1 => self.rng.random_range(0..before),
            2 => request.len(),
            _ => self.rng.random_range(0..=request.len()),
        };
        let mut raw = Raw::connect(self.server.address()).unwrap();
        // The server may refuse the request before it has all been sent.
        let _ = raw.send(&request[..at]);
        let answer = match self.rng.random_range(0..3) {
            0 => {
                raw.reset();
                None
            }
            1 => None,
            // Half-close. There is no response if the server sees the close before it reads the body.
            _ => {
                let _ = raw.end_of_sending();
                raw.answer().ok()
            }
        };
        Sent { bytes: at.saturating_sub(before), is_whole: at == request.len(), answer }
    }

    /// Repeats a request until it gets a response, which must have `status`.
    pub fn ask(&mut self, head: &str, body: &[u8], status: u16) -> RawAnswer {
        loop {
            let sent = self.send(head, body);
            match sent.answer {
                Some(answer) if sent.is_whole => {
                    // Accept 204 in place of 200.
                    let is_right = answer.status == status || (status == 200 && answer.status == 204);
                    assert!(is_right, "{head}: {} {}", answer.status, answer.text());
                    return answer;
                }
                Some(answer) => assert_eq!(answer.status, 400, "{head}: {}", answer.text()),
                None => {}
            }
        }
    }
}
