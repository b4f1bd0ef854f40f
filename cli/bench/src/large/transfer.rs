//! Uploads and downloads of generated files, divided into requests.

use std::ops::Range;

use http::header::{AUTHORIZATION, HOST, RANGE};
use http::{HeaderValue, Method, Request};
use serde::Serialize;

use super::pattern::{Pattern, PatternBody};
use crate::connection::{Address, Connection};
use crate::load::{Load, LoadError};

/// Splits `0..bytes` into ranges of length `length`. The last may be shorter.
pub fn split_ranges(bytes: u64, length: u64) -> Vec<Range<u64>> {
    let length = length.max(1);
    (0..bytes.div_ceil(length)).map(|n| n * length..((n + 1) * length).min(bytes)).collect()
}

/// The data of one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The URL path and query.
    pub target: String,
    /// The number from which [`Pattern`] generates the file's contents.
    pub file: u64,
    /// The byte range within the file.
    pub range: Range<u64>,
    /// Whether this is only part of the file, so that a download needs a `Range` header.
    pub is_ranged: bool,
}

impl Part {
    /// An entire file.
    pub fn whole(target: String, file: u64, bytes: u64) -> Self {
        Self { target, file, range: 0..bytes, is_ranged: false }
    }
}

/// The direction of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    /// Upload with PUT.
    Up,
    /// Download with GET and verify.
    Down,
}

/// A load that transfers each part once, with one connection per worker.
pub struct Transfers<'a> {
    pub address: Address,
    /// The `Authorization` header.
    pub authorization: HeaderValue,
    pub pattern: &'a Pattern,
    pub direction: Direction,
    pub parts: Vec<Part>,
}

impl Transfers<'_> {
    /// Total size of all parts.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.range.end - part.range.start).sum()
    }

    fn request(&self, method: Method, part: &Part) -> Result<Request<PatternBody>, LoadError> {
        let mut request = Request::builder().method(method).uri(&part.target);
        request = request.header(HOST, &self.address.host).header(AUTHORIZATION, &self.authorization);
        if part.is_ranged && self.direction == Direction::Down {
            let last = part.range.end.saturating_sub(1);
            request = request.header(RANGE, format!("bytes={}-{last}", part.range.start));
        }
        let sent = if self.direction == Direction::Up { part.range.clone() } else { 0..0 };
        request.body(self.pattern.body(part.file, sent)).map_err(|error| LoadError::Start(error.to_string()))
    }

    /// Sends an empty POST on a new connection.
    pub async fn post(&self, target: String) -> Result<(), LoadError> {
        let request = self.request(Method::POST, &Part::whole(target, 0, 0))?;
        self.open().await?.write(request).await
    }
}

impl Load for Transfers<'_> {
    type Session = Connection<PatternBody>;

    async fn open(&self) -> Result<Self::Session, LoadError> {
        Connection::open(&self.address).await
    }

    async fn execute(&self, connection: &mut Self::Session, number: u64) -> Result<(), LoadError> {
        let part = usize::try_from(number).ok().and_then(|number| self.parts.get(number));
        let Some(part) = part else { return Ok(()) };
        match self.direction {
            Direction::Up => connection.write(self.request(Method::PUT, part)?).await,
            Direction::Down => {
                let mut check = self.pattern.verifier(part.file, part.range.clone());
                connection.read(self.request(Method::GET, part)?, |piece| check.update(piece)).await?;
                Ok(check.finish()?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_every_byte_once() {
        assert_eq!(split_ranges(10, 4), [0..4, 4..8, 8..10]);
        assert_eq!(split_ranges(8, 4), [0..4, 4..8]);
        assert_eq!(split_ranges(5, 4), [0..4, 4..5]);
        assert_eq!(split_ranges(0, 4), []);
    }
}
