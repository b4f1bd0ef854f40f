//! Verifies a client's digest of a body while the body is being received.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::hashing::ContentHasher;
use hay_common::ids::ContentHash;
use sha2::{Digest as _, Sha256};
use tokio::task::JoinHandle;

use super::finish::check_digest;

/// A digest to verify or to compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Digest {
    Sha256([u8; 32]),
    /// Used only by tus clients.
    Sha1([u8; 20]),
    /// The client wants the content hash that the body would have with 8 MiB chunks.
    Wanted,
}

/// A digest being computed.
enum Hasher {
    Sha256(Sha256),
    Sha1(ring::digest::Context),
    Content(Box<ContentHasher>),
}

impl Hasher {
    fn of(announced: Digest) -> Self {
        match announced {
            Digest::Sha256(_) => Self::Sha256(Sha256::new()),
            Digest::Sha1(_) => {
                Self::Sha1(ring::digest::Context::new(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY))
            }
            Digest::Wanted => Self::Content(Box::default()),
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
pub(crate) struct WholeDigest {
    announced: Digest,
    job: Option<JoinHandle<Hasher>>,
}

impl WholeDigest {
    /// Starts a digest with the algorithm of `announced`.
    pub(crate) fn new(announced: Digest) -> Self {
        Self { announced, job: None }
    }

    /// Adds the next bytes.
    ///
    /// # Errors
    /// Returns `internal` if the previous hashing job failed.
    pub(crate) async fn update(&mut self, data: Bytes) -> Result<(), Failure> {
        let mut hasher = self.settled().await?;
        self.job = Some(tokio::task::spawn_blocking(move || {
            hasher.update(&data);
            hasher
        }));
        Ok(())
    }

    async fn settled(&mut self) -> Result<Hasher, Failure> {
        match self.job.take() {
            None => Ok(Hasher::of(self.announced)),
            Some(job) => {
                job.await.map_err(|_| Failure::new(ErrorCode::Internal, "hashing the body did not end"))
            }
        }
    }

    /// Compares the digest with the announced one. For `Wanted`, returns the computed hash.
    ///
    /// # Errors
    /// Returns `digest_mismatch` if they differ.
    pub(crate) async fn check(mut self) -> Result<Option<ContentHash>, Failure> {
        let is_right = match (self.announced, self.settled().await?) {
            (Digest::Sha256(announced), Hasher::Sha256(hasher)) => {
                return check_digest(Some(announced), hasher.finalize().into()).map(|()| None);
            }
            (Digest::Wanted, Hasher::Content(hasher)) => return Ok(Some(hasher.finish())),
            (Digest::Sha1(announced), Hasher::Sha1(hasher)) => hasher.finish().as_ref() == announced,
            _ => false,
        };
        if is_right {
            return Ok(None);
        }
        let text = "the bytes that arrived do not have the SHA-1 that was announced: nothing was stored";
        Err(Failure::new(ErrorCode::DigestMismatch, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn digests_are_of_all_bytes_in_their_order() {
        let sha1 = |text: &str| {
            let mut digest = [0; 20];
            hex::decode_to_slice(text, &mut digest).unwrap();
            Digest::Sha1(digest)
        };
        let sha256: [u8; 32] = Sha256::digest(b"abc").into();
        for (announced, parts, is_right) in [
            (sha1("a9993e364706816aba3e25717850c26c9cd0d89d"), ["a", "bc"], true),
            (sha1("a9993e364706816aba3e25717850c26c9cd0d89d"), ["bc", "a"], false),
            (sha1("da39a3ee5e6b4b0d3255bfef95601890afd80709"), ["", ""], true),
            (Digest::Sha256(sha256), ["ab", "c"], true),
            (Digest::Sha256(sha256), ["ab", "d"], false),
            (Digest::Wanted, ["ab", "c"], true),
        ] {
            let mut digest = WholeDigest::new(announced);
            for part in parts {
                digest.update(Bytes::from_static(part.as_bytes())).await.unwrap();
            }
            let told = (announced == Digest::Wanted).then_some(ContentHash(sha256));
            let expected = if is_right { Ok(told) } else { Err(ErrorCode::DigestMismatch) };
            assert_eq!(digest.check().await.map_err(|f| f.code), expected, "{announced:?}");
        }
    }
}
