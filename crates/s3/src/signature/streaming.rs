//! How a signature covers the body, and the chain of signatures in an `aws-chunked` body.

use hay_common::error::Failure;
use hay_common::hashing::Sha256;
use hay_metadata::s3::S3Code;
use http::HeaderMap;
use ring::hmac;

use crate::headers::text_of;

pub(super) const CONTENT_SHA256: &str = "x-amz-content-sha256";
pub(super) const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
pub(super) const SIGNED_CHUNKS: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";

const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// The meaning of `x-amz-content-sha256`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodySigning {
    Unsigned,
    Sha256([u8; 32]),
    /// `aws-chunked` without signatures, used for its trailer.
    UnsignedChunks,
    SignedChunks {
        has_trailer: bool,
    },
}

impl BodySigning {
    /// # Errors
    /// Returns `InvalidArgument` for an unknown value.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, Failure> {
        let mut hash = [0; 32];
        Ok(match headers.get(CONTENT_SHA256).map_or(UNSIGNED_PAYLOAD, text_of) {
            // Only a version 4 signer sets the header, but other requests can have a trailer too.
            UNSIGNED_PAYLOAD if headers.contains_key("x-amz-trailer") => Self::UnsignedChunks,
            UNSIGNED_PAYLOAD => Self::Unsigned,
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Self::UnsignedChunks,
            SIGNED_CHUNKS => Self::SignedChunks { has_trailer: false },
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => Self::SignedChunks { has_trailer: true },
            text if hex::decode_to_slice(text, &mut hash).is_ok() => Self::Sha256(hash),
            _ => {
                return S3Code::InvalidArgument
                    .fail("x-amz-content-sha256 must be a SHA-256, UNSIGNED-PAYLOAD or a STREAMING value");
            }
        })
    }
}

/// Verifies the signatures of a body's chunks. Each covers its predecessor, starting with the request's.
#[derive(Clone)]
pub struct ChunkSigner {
    key: hmac::Key,
    time_and_scope: String,
    previous: Vec<u8>,
    chunk: Sha256,
}

impl ChunkSigner {
    pub(super) fn new(key: &hmac::Key, timestamp: &str, scope: &str, seed: Vec<u8>) -> Self {
        let time_and_scope = format!("{timestamp}\n{scope}");
        Self { key: key.clone(), time_and_scope, previous: seed, chunk: Sha256::new() }
    }

    /// Adds bytes of the current chunk or of the trailer.
    pub(crate) fn update(&mut self, data: &[u8]) {
        self.chunk.update(data);
    }

    pub(crate) fn verify_chunk(&mut self, signature: &str) -> Result<(), Failure> {
        self.verify("PAYLOAD", &[EMPTY_SHA256, "\n"].concat(), signature)
    }

    pub(crate) fn verify_trailer(&mut self, signature: &str) -> Result<(), Failure> {
        self.verify("TRAILER", "", signature)
    }

    fn verify(&mut self, kind: &str, before_hash: &str, signature: &str) -> Result<(), Failure> {
        let (previous, hash) =
            (hex::encode(&self.previous), hex::encode(std::mem::take(&mut self.chunk).finalize()));
        let text =
            format!("AWS4-HMAC-SHA256-{kind}\n{}\n{previous}\n{before_hash}{hash}", self.time_and_scope);
        self.previous = hex::decode(signature).unwrap_or_default();
        hmac::verify(&self.key, text.as_bytes(), &self.previous).map_err(|_| {
            S3Code::SignatureDoesNotMatch
                .failure("a signature in the body does not match; nothing was stored")
        })
    }
}
