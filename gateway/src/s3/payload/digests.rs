//! The digests of one body, and their comparison with those that the client declared.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hay_cluster_client::filer::s3::{Checksum, ChecksumAlgorithm, Digests, ETag, S3Code};
use hay_common::error::Failure;
use hay_s3::checksum::{self, Declared, Hasher};

use crate::transfer::ingest::hashing::{HashWorkers, QueuedHasher};

/// Computes and checks a body's digests.
#[derive(Default)]
pub(super) struct BodyDigests {
    pub(super) declared: Declared,
    /// The SHA-256 that the request's signature covers.
    pub(super) signed_sha256: Option<[u8; 32]>,
    md5: Option<QueuedHasher>,
    /// Serves both the signature and a SHA-256 checksum.
    sha256: Option<QueuedHasher>,
    other: Option<QueuedHasher>,
}

impl BodyDigests {
    pub(super) fn new(declared: Declared, signed_sha256: Option<[u8; 32]>) -> Self {
        Self { declared, signed_sha256, ..Self::default() }
    }

    /// Creates the hashers. `declared` must not change afterwards.
    pub(super) fn start(&mut self, wants_etag: bool) {
        let start = |algorithm| QueuedHasher::new(Hasher::new(algorithm));
        let other = self.declared.algorithm.filter(|algorithm| *algorithm != ChecksumAlgorithm::Sha256);
        let needs_sha256 = self.signed_sha256.is_some() || other != self.declared.algorithm;
        self.md5 = (wants_etag || self.declared.md5.is_some()).then(|| QueuedHasher::new(Hasher::md5()));
        self.sha256 = needs_sha256.then(|| start(ChecksumAlgorithm::Sha256));
        self.other = other.map(start);
    }

    fn hashers(&self) -> impl Iterator<Item = &QueuedHasher> {
        [&self.md5, &self.sha256, &self.other].into_iter().flatten()
    }

    pub(super) fn push(&self, data: &Bytes, workers: Option<&HashWorkers>) {
        self.hashers().for_each(|hasher| hasher.push(data, workers));
    }

    /// Waits until more data may be added.
    pub(super) fn poll_capacity(&self, cx: &Context<'_>) -> Poll<()> {
        if self.hashers().all(|hasher| hasher.poll_capacity(cx).is_ready()) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Finishes the digests and compares them. The ETag is zero unless it was wanted.
    pub(super) fn poll_check(&mut self, cx: &Context<'_>) -> Poll<Result<Digests, Failure>> {
        for hasher in self.hashers() {
            ready!(hasher.poll_idle(cx));
        }
        let [md5, sha256, other] =
            [&mut self.md5, &mut self.sha256, &mut self.other].map(|hasher| hasher.take()?.finish());
        let md5 = md5.and_then(|digest| <[u8; 16]>::try_from(digest).ok());
        if self.signed_sha256.is_some_and(|signed| sha256.as_deref() != Some(&signed)) {
            return mismatch(S3Code::XAmzContentSHA256Mismatch, "x-amz-content-sha256");
        }
        if self.declared.md5.is_some() && self.declared.md5 != md5 {
            return mismatch(S3Code::BadDigest, "Content-MD5");
        }
        let found = self.declared.algorithm.zip(other.or(sha256));
        let found = found.map(|(algorithm, digest)| Checksum { algorithm, digest, parts: 0 });
        if let Some(declared) =
            self.declared.checksum.as_ref().filter(|declared| found.as_ref() != Some(declared))
        {
            return mismatch(S3Code::BadDigest, checksum::header(declared.algorithm).as_str());
        }
        let etag = ETag { digest: md5.unwrap_or_default(), parts: 0 };
        Poll::Ready(Ok(Digests { etag, checksum: found, nonce: None }))
    }
}

fn mismatch(code: S3Code, header: &str) -> Poll<Result<Digests, Failure>> {
    Poll::Ready(code.fail(format!("the body does not match its {header}; nothing was stored, send it again")))
}
