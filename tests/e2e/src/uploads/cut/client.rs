//! A client whose connections end anywhere.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::harness::{Raw, RawAnswer, Server};

/// One of them, and the file that it is storing.
pub struct Client<'s> {
    server: &'s Server,
    pub rng: StdRng,
    /// So many more of its connections are cut.
    pub cuts: u64,
    path: String,
    file: Vec<u8>,
    /// Whether all of the file was ever sent: until then it must not be there.
    pub may_be_there: bool,
}

/// What became of a request.
pub struct Sent {
    /// So much of its body was sent …
    pub bytes: usize,
    /// … and whether the whole request was.
    pub is_whole: bool,
    /// None where the connection ended before one came.
    pub answer: Option<RawAnswer>,
}

impl<'s> Client<'s> {
    pub fn new(server: &'s Server, rng: StdRng, cuts: u64) -> Self {
        Self { server, rng, cuts, path: String::new(), file: Vec::new(), may_be_there: false }
    }

    /// The next file.
    pub fn expect(&mut self, path: &str, file: &[u8]) {
        (self.path, self.file, self.may_be_there) = (path.to_owned(), file.to_owned(), false);
    }

    /// Whether the file is there. It is whole then.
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

    /// Sends a request, of which the connection may end at any byte: in its head, in its body, or when all was sent.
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
        // The server may have refused it before all has come.
        let _ = raw.send(&request[..at]);
        let answer = match self.rng.random_range(0..3) {
            0 => {
                raw.reset();
                None
            }
            1 => None,
            // Half closed. Where the end is seen before the body is read, no answer comes.
            _ => {
                let _ = raw.end_of_sending();
                raw.answer().ok()
            }
        };
        Sent { bytes: at.saturating_sub(before), is_whole: at == request.len(), answer }
    }

    /// Sends a request until its answer has come.
    pub fn ask(&mut self, head: &str, body: &[u8], status: u16) -> RawAnswer {
        loop {
            let sent = self.send(head, body);
            match sent.answer {
                Some(answer) if sent.is_whole => {
                    // One without content is as good.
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
