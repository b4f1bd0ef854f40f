//! Verifies a client's digest of a body while the body is being received.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::hashing::ContentHasher;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use tokio::task::JoinHandle;

/// A digest to verify or to compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Digest {
    Sha256([u8; 32]),
    /// Used only by tus clients.
    Sha1([u8; 20]),
    /// The client wants the content hash that the body would have with 8 MiB chunks.
    FixedChunkHash,
}

/// A digest being computed.
enum Hasher {
    Sha256(Sha256),
    Sha1(Box<ring::digest::Context>),
    Content(Box<ContentHasher>),
}

impl Hasher {
    fn new(declared: Digest) -> Self {
        match declared {
            Digest::Sha256(_) => Self::Sha256(Sha256::new()),
            Digest::Sha1(_) => {
                Self::Sha1(Box::new(ring::digest::Context::new(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY)))
            }
            Digest::FixedChunkHash => Self::Content(Box::default()),
        }
    }

    fn update(&mut self, data: &[u8]) {
        match self {
            Self::Sha256(hasher) => hasher.update(data),
            Self::Sha1(hasher) => hasher.update(data),
            Self::Content(hasher) => hasher.push(data),
        }
    }
}

/// Hashes all chunks in order on the blocking pool, one chunk behind the receiver.
pub(crate) struct StreamingDigest {
    declared: Digest,
    job: Option<JoinHandle<Hasher>>,
    /// The hasher, after `job` has been awaited.
    idle: Option<Hasher>,
}

impl StreamingDigest {
    /// Starts a digest with the algorithm of `declared`.
    pub(crate) fn new(declared: Digest) -> Self {
        Self { declared, job: None, idle: None }
    }

    /// Adds the next bytes.
    ///
    /// # Errors
    /// Returns `internal` if the previous hashing job failed.
    pub(crate) async fn update(&mut self, data: Bytes) -> Result<(), Failure> {
        let mut hasher = self.join_job().await?;
        self.job = Some(tokio::task::spawn_blocking(move || {
            hasher.update(&data);
            hasher
        }));
        Ok(())
    }

    /// Returns the SHA-256 of the bytes so far, if that is the algorithm.
    pub(crate) async fn sha256_so_far(&mut self) -> Result<Option<ContentHash>, Failure> {
        let hasher = self.join_job().await?;
        Ok(match self.idle.insert(hasher) {
            Hasher::Sha256(hasher) => Some(ContentHash(hasher.clone().finalize())),
            Hasher::Sha1(_) | Hasher::Content(_) => None,
        })
    }

    async fn join_job(&mut self) -> Result<Hasher, Failure> {
        match self.job.take() {
            None => Ok(self.idle.take().unwrap_or_else(|| Hasher::new(self.declared))),
            Some(job) => job
                .await
                .map_err(|_| Failure::new(ErrorCode::Internal, "the task that hashes the body failed")),
        }
    }

    /// Compares the digest with the declared one. For `FixedChunkHash`, returns the computed hash.
    ///
    /// # Errors
    /// Returns `digest_mismatch` if they differ.
    pub(crate) async fn check(mut self) -> Result<Option<ContentHash>, Failure> {
        let matches = match (self.declared, self.join_job().await?) {
            (Digest::Sha256(declared), Hasher::Sha256(hasher)) => {
                return check_digest(Some(declared), hasher.finalize()).map(|()| None);
            }
            (Digest::FixedChunkHash, Hasher::Content(hasher)) => return Ok(Some(hasher.finish())),
            (Digest::Sha1(declared), Hasher::Sha1(hasher)) => hasher.finish().as_ref() == declared,
            _ => false,
        };
        if matches {
            return Ok(None);
        }
        let message = "the body does not match its declared SHA-1; nothing was stored";
        Err(Failure::new(ErrorCode::DigestMismatch, message))
    }
}

/// Compares the received SHA-256 with the declared one.
///
/// # Errors
/// Returns `digest_mismatch` if they differ.
pub(crate) fn check_digest(declared: Option<[u8; 32]>, found: [u8; 32]) -> Result<(), Failure> {
    match declared {
        Some(declared) if declared != found => Err(Failure::new(
            ErrorCode::DigestMismatch,
            format!(
                "the received data has SHA-256 {}, but {} was declared; nothing was stored",
                ContentHash(found),
                ContentHash(declared)
            ),
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn digests_cover_all_bytes_in_order() {
        let sha1 = |text: &str| {
            let mut digest = [0; 20];
            hex::decode_to_slice(text, &mut digest).unwrap();
            Digest::Sha1(digest)
        };
        let sha256: [u8; 32] = Sha256::digest(b"abc");
        for (declared, parts, matches) in [
            (sha1("a9993e364706816aba3e25717850c26c9cd0d89d"), ["a", "bc"], true),
            (sha1("a9993e364706816aba3e25717850c26c9cd0d89d"), ["bc", "a"], false),
            (sha1("da39a3ee5e6b4b0d3255bfef95601890afd80709"), ["", ""], true),
            (Digest::Sha256(sha256), ["ab", "c"], true),
            (Digest::Sha256(sha256), ["ab", "d"], false),
            (Digest::FixedChunkHash, ["ab", "c"], true),
        ] {
            let mut digest = StreamingDigest::new(declared);
            for part in parts {
                digest.update(Bytes::from_static(part.as_bytes())).await.unwrap();
            }
            let computed = (declared == Digest::FixedChunkHash).then_some(ContentHash(sha256));
            let expected = if matches { Ok(computed) } else { Err(ErrorCode::DigestMismatch) };
            assert_eq!(digest.check().await.map_err(|f| f.code), expected, "{declared:?}");
        }
    }
}
