//! Several ranges of a file in one body: `multipart/byteranges` (RFC 9110, section 14.6).

use std::ops::Range;

use hay_common::random::Random;
use http::HeaderValue;

use crate::message::request::range::content_range;

/// The framing of a multipart body.
pub(crate) struct Multipart {
    /// Random, so that a file cannot be crafted to contain it.
    boundary: String,
    content_type: HeaderValue,
    size: u64,
}

impl Multipart {
    /// Creates the framing for ranges of a file of `size` bytes.
    pub(crate) fn new(content_type: HeaderValue, size: u64, random: &dyn Random) -> Self {
        Self { boundary: format!("{:032x}", random.u128()), content_type, size }
    }

    /// The `Content-Type` of the whole body.
    pub(crate) fn media_type(&self) -> String {
        format!("multipart/byteranges; boundary={}", self.boundary)
    }

    /// Returns the boundary and headers that precede a range.
    pub(crate) fn head(&self, part: &Range<u64>) -> Vec<u8> {
        let mut head = format!("\r\n--{}\r\nContent-Type: ", self.boundary).into_bytes();
        head.extend_from_slice(self.content_type.as_bytes());
        let range = content_range(part, self.size);
        head.extend_from_slice(format!("\r\nContent-Range: {range}\r\n\r\n").as_bytes());
        head
    }

    /// Returns the closing boundary.
    pub(crate) fn end(&self) -> Vec<u8> {
        format!("\r\n--{}--\r\n", self.boundary).into_bytes()
    }

    /// Returns the length of the whole body in bytes.
    pub(crate) fn length(&self, parts: &[Range<u64>]) -> u64 {
        let framing: usize = parts.iter().map(|part| self.head(part).len()).sum::<usize>() + self.end().len();
        parts.iter().map(|part| part.end - part.start).sum::<u64>() + framing as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::random::SeededRandom;

    #[test]
    fn body_matches_its_computed_length() {
        let random = SeededRandom::shared(3);
        let multipart = Multipart::new(HeaderValue::from_static("text/plain"), 1_000, random.as_ref());
        let parts = [990..1_000, 0..7];
        let body: Vec<u8> = parts
            .iter()
            .flat_map(|part| [multipart.head(part), vec![b'x'; (part.end - part.start) as usize]].concat())
            .chain(multipart.end())
            .collect();
        assert_eq!(body.len() as u64, multipart.length(&parts));
        let boundary = multipart.media_type().split_once("boundary=").unwrap().1.to_owned();
        let text = String::from_utf8(body).unwrap();
        let expected = format!(
            "\r\n--{boundary}\r\nContent-Type: text/plain\r\nContent-Range: bytes 990-999/1000\r\n\r\nxxxxxxxxxx\
             \r\n--{boundary}\r\nContent-Type: text/plain\r\nContent-Range: bytes 0-6/1000\r\n\r\nxxxxxxx\
             \r\n--{boundary}--\r\n"
        );
        assert_eq!(text, expected);
        assert_eq!(boundary.len(), 32);
        assert_ne!(Multipart::new(HeaderValue::from_static("a/b"), 1, random.as_ref()).boundary, boundary);
    }
}
