//! Decodes `aws-chunked` bodies.
//!
//! ```text
//! SIZE[;chunk-signature=HEX] CRLF DATA CRLF      any number of times; SIZE is hexadecimal
//! 0[;chunk-signature=HEX] CRLF
//! [x-amz-checksum-NAME:BASE64 CRLF [x-amz-trailer-signature:HEX CRLF]] CRLF
//! ```
//!
//! Data is passed on as it arrives, so memory does not depend on the size of a chunk. It is therefore not
//! verified until [`ChunkedDecoder::finish`] succeeds.

use bytes::{Buf, Bytes};
use hay_common::error::Failure;
use hay_metadata::s3::{Checksum, ChecksumAlgorithm, S3Code};

use crate::checksum;
use crate::limits::{CHUNK_HEADER_BYTES_MAX, TRAILER_BYTES_MAX};
use crate::signature::ChunkSigner;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Header,
    /// With the bytes left in the chunk.
    Data(u64),
    /// The line break after a chunk's data.
    DataEnd,
    Trailer,
}

/// The decoder of one body.
pub struct ChunkedDecoder {
    state: State,
    /// The incomplete line, or the trailer.
    text: Vec<u8>,
    /// The part of the declared length that no chunk header has claimed yet.
    unclaimed_bytes: u64,
    signer: Option<Box<ChunkSigner>>,
    /// The signature in the current chunk's header.
    signature: String,
    /// The checksum that the trailer must have.
    trailer: Option<ChecksumAlgorithm>,
}

impl ChunkedDecoder {
    /// With a `signer`, every chunk and the trailer must be signed.
    pub fn new(
        decoded_length: u64,
        signer: Option<Box<ChunkSigner>>,
        trailer: Option<ChecksumAlgorithm>,
    ) -> Self {
        let (text, signature) = Default::default();
        Self { state: State::Header, text, unclaimed_bytes: decoded_length, signer, signature, trailer }
    }

    /// Returns the next data in `input`, or `None` once all of `input` is consumed.
    ///
    /// # Errors
    /// Fails for broken framing, a wrong signature, or chunks that do not add up to the declared length.
    pub fn decode(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, Failure> {
        while !input.is_empty() {
            match self.state {
                State::Data(left) => {
                    let data = input.split_to(input.len().min(left.try_into().unwrap_or(usize::MAX)));
                    let left = left - data.len() as u64;
                    self.state = if left == 0 { State::DataEnd } else { State::Data(left) };
                    if let Some(signer) = &mut self.signer {
                        signer.update(&data);
                    }
                    return Ok(Some(data));
                }
                State::Trailer if self.text.len() + input.len() > TRAILER_BYTES_MAX => {
                    return Err(malformed_trailer(&format!(
                        "exceeds the limit of {TRAILER_BYTES_MAX} bytes"
                    )));
                }
                State::Trailer => self.text.extend_from_slice(&std::mem::take(input)),
                State::Header | State::DataEnd => self.read_line(input)?,
            }
        }
        Ok(None)
    }

    fn read_line(&mut self, input: &mut Bytes) -> Result<(), Failure> {
        let end = memchr::memchr(b'\n', input).map(|at| at + 1);
        let part = input.get(..end.unwrap_or(input.len())).unwrap_or_default();
        if self.text.len() + part.len() > CHUNK_HEADER_BYTES_MAX {
            return Err(malformed(&format!(
                "a chunk header exceeds the limit of {CHUNK_HEADER_BYTES_MAX} bytes"
            )));
        }
        self.text.extend_from_slice(part);
        input.advance(part.len());
        if end.is_none() {
            return Ok(());
        }
        self.state = match self.state {
            State::Header => self.start_chunk()?,
            _ if self.text == b"\r\n" => self.verify_chunk().map(|()| State::Header)?,
            _ => return Err(malformed("a chunk is longer than its header declares")),
        };
        self.text.clear();
        Ok(())
    }

    fn start_chunk(&mut self) -> Result<State, Failure> {
        let line =
            str::from_utf8(&self.text).ok().and_then(|line| line.strip_suffix("\r\n")).unwrap_or_default();
        let (digits, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
        let size = u64::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
        let size = size.ok_or_else(|| malformed("a chunk header has no valid size"))?;
        signature.clone_into(&mut self.signature);
        if size > self.unclaimed_bytes || (size == 0 && self.unclaimed_bytes > 0) {
            return S3Code::IncompleteBody
                .fail("the chunks do not add up to x-amz-decoded-content-length; nothing was stored");
        }
        self.unclaimed_bytes -= size;
        if size > 0 { Ok(State::Data(size)) } else { self.verify_chunk().map(|()| State::Trailer) }
    }

    fn verify_chunk(&mut self) -> Result<(), Failure> {
        self.signer.as_mut().map_or(Ok(()), |signer| signer.verify_chunk(&self.signature))
    }

    /// Checks the end of the body, and returns the checksum in its trailer.
    ///
    /// # Errors
    /// Fails if the last chunk is missing, or if the trailer is not the declared one or is wrongly signed.
    pub fn finish(&mut self) -> Result<Option<Checksum>, Failure> {
        if self.state != State::Trailer {
            return S3Code::IncompleteBody.fail("the body ends before its last chunk; nothing was stored");
        }
        let text = str::from_utf8(&self.text).map_err(|_| malformed_trailer("is not text"))?;
        // Clients differ in their line breaks and empty lines.
        let mut lines = text.lines().map(trim).filter(|line| !line.is_empty());
        let mut value_of = |expected: &str| match lines.next().and_then(|line| line.split_once(':')) {
            Some((name, value)) if name.eq_ignore_ascii_case(expected) => Ok(trim(value)),
            _ => Err(malformed_trailer(&format!("has no {expected}"))),
        };
        let mut found = None;
        if let Some(algorithm) = self.trailer {
            let name = checksum::header(algorithm);
            let value = value_of(name.as_str())?;
            if let Some(signer) = &mut self.signer {
                signer.update(format!("{name}:{value}\n").as_bytes());
                signer.verify_trailer(value_of("x-amz-trailer-signature")?)?;
            }
            found = Some(checksum::decode(algorithm, value)?);
        }
        match lines.next() {
            Some(_) => Err(malformed_trailer("has a line that x-amz-trailer does not declare")),
            None => Ok(found),
        }
    }
}

/// Unlike [`str::trim`], this removes only what HTTP counts as white space.
fn trim(text: &str) -> &str {
    text.trim_matches([' ', '\t', '\r'])
}

fn malformed(reason: &str) -> Failure {
    S3Code::InvalidRequest.failure(format!("invalid aws-chunked body: {reason}; nothing was stored"))
}

fn malformed_trailer(reason: &str) -> Failure {
    S3Code::MalformedTrailerError.failure(format!("the body's trailer {reason}; nothing was stored"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::signature::tests::{code_of, streaming_example};

    fn decode_all(
        mut decoder: ChunkedDecoder,
        body: &[u8],
        sizes: &[usize],
    ) -> Result<(Vec<u8>, Option<Checksum>), S3Code> {
        let (mut body, mut data) = (Bytes::copy_from_slice(body), Vec::new());
        for size in sizes.iter().cycle() {
            let mut input = body.split_to(body.len().min(*size));
            while let Some(part) = decoder.decode(&mut input).map_err(code_of)? {
                data.extend_from_slice(&part);
            }
            if body.is_empty() {
                break;
            }
        }
        Ok((data, decoder.finish().map_err(code_of)?))
    }

    fn decode_example(
        has_trailer: bool,
        body: &[u8],
        sizes: &[usize],
    ) -> Result<(Vec<u8>, Option<Checksum>), S3Code> {
        let trailer = has_trailer.then_some(ChecksumAlgorithm::Crc32c);
        decode_all(ChunkedDecoder::new(66_560, Some(streaming_example(has_trailer).0), trailer), body, sizes)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn published_examples_decode_however_they_are_split(
            has_trailer: bool,
            sizes in prop::collection::vec(prop_oneof![1..8usize, 1..70_000usize], 1..8),
        ) {
            let (data, trailer) = decode_example(has_trailer, &streaming_example(has_trailer).1, &sizes).unwrap();
            prop_assert_eq!(data, vec![b'a'; 66_560]);
            prop_assert_eq!(trailer.as_ref().map(checksum::encode), has_trailer.then(|| "sOO8/Q==".to_owned()));
        }
    }

    #[test]
    fn changed_or_truncated_signed_body_is_refused() {
        let mut body = streaming_example(true).1;
        // The final line breaks are optional.
        for at in 0..body.len() - 4 {
            if body[at..].starts_with(b"aaaa") && at % 1000 != 0 {
                continue;
            }
            assert!(decode_example(true, &body[..at], &[4096]).is_err(), "truncated at {at}");
            body[at] ^= 1;
            assert!(decode_example(true, &body, &[4096]).is_err(), "changed at {at}");
            body[at] ^= 1;
        }
    }

    #[test]
    fn framing_errors_get_their_codes() {
        let trailer = "x-amz-checksum-crc32:AAAAAA==\r\n";
        for (body, expected) in [
            (format!("3\r\nabc\r\n0\r\n{trailer}\r\n"), Ok(b"abc".to_vec())),
            (format!("2\r\nab\r\n0\r\n{trailer}\r\n"), Err(S3Code::IncompleteBody)),
            ("ffffffffffffffff\r\nabc".to_owned(), Err(S3Code::IncompleteBody)),
            ("3\r\nabc\r\n".to_owned(), Err(S3Code::IncompleteBody)),
            ("3\r\nabcd\r\n".to_owned(), Err(S3Code::InvalidRequest)),
            ("+3\r\nabc\r\n".to_owned(), Err(S3Code::InvalidRequest)),
            ("0".repeat(CHUNK_HEADER_BYTES_MAX + 1), Err(S3Code::InvalidRequest)),
            ("3\r\nabc\r\n0\r\n\r\n".to_owned(), Err(S3Code::MalformedTrailerError)),
            (
                format!("3\r\nabc\r\n0\r\n{trailer}x-amz-acl:public-read\r\n"),
                Err(S3Code::MalformedTrailerError),
            ),
            (
                format!("3\r\nabc\r\n0\r\n{trailer}{}", "\n".repeat(TRAILER_BYTES_MAX)),
                Err(S3Code::MalformedTrailerError),
            ),
        ] {
            for size in [1, 10_000] {
                let decoder = ChunkedDecoder::new(3, None, Some(ChecksumAlgorithm::Crc32));
                assert_eq!(
                    decode_all(decoder, body.as_bytes(), &[size]).map(|all| all.0),
                    expected,
                    "{body:?}"
                );
            }
        }
    }
}
