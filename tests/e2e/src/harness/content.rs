//! Test data that can be regenerated from a seed, so that it need not be kept for comparison.

use bytes::Bytes;
use futures::Stream;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::manifest::content_hash;
use hay_common::model::Chunk;
use hay_common::random::SystemRandom;
pub use hay_pattern::pattern_bytes;

/// Returns `HAY_SEED` or a random seed. Prints it, so that it appears in a failed test's output.
pub fn seed() -> u64 {
    let seed = match std::env::var("HAY_SEED") {
        Ok(text) => text.parse().expect("HAY_SEED is a number"),
        Err(_) => SystemRandom::shared().expect("the system random source works").u64(),
    };
    println!("seed: repeat with HAY_SEED={seed}");
    seed
}

/// A file's content, defined by a seed and a length. Different seeds share no chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pattern {
    pub seed: u64,
    pub len: u64,
}

impl Pattern {
    pub fn new(seed: u64, len: u64) -> Self {
        Self { seed, len }
    }

    /// Generates the entire content.
    pub fn bytes(&self) -> Vec<u8> {
        pattern_bytes(self.seed, 0, self.len as usize)
    }

    /// Whether `part` equals the content at `offset`.
    pub fn matches_at(&self, offset: u64, part: &[u8]) -> bool {
        offset + part.len() as u64 <= self.len && pattern_bytes(self.seed, offset, part.len()) == part
    }

    /// Whether `bytes` equals the entire content.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() as u64 == self.len && self.matches_at(0, bytes)
    }
}

/// Streams the pattern in parts of 256 KiB.
pub fn pattern_stream(pattern: Pattern) -> impl Stream<Item = std::io::Result<Bytes>> + Send + 'static {
    const PART: u64 = 256 << 10;
    futures::stream::iter((0..pattern.len.div_ceil(PART)).map(move |n| {
        let from = n * PART;
        let len = PART.min(pattern.len - from) as usize;
        Ok(Bytes::from(pattern_bytes(pattern.seed, from, len)))
    }))
}

/// SHA-256 in hex.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// The expected ETag of a file with these bytes: its hash or its manifest root, in quotes.
pub fn etag_of(bytes: &[u8]) -> String {
    let chunks: Vec<Chunk> = bytes
        .chunks(CHUNK_BYTES_MAX)
        .map(|c| Chunk { hash: ContentHash(Sha256::digest(c)), size: c.len() as u32 })
        .collect();
    format!("\"{}\"", hex::encode(content_hash(&chunks).0))
}

mod tests {
    use super::*;

    #[test]
    fn pattern_is_consistent_across_offsets() {
        let full = pattern_bytes(7, 0, 1000);
        for (offset, len) in [(0, 0), (0, 1), (1, 7), (8, 8), (3, 500), (999, 1)] {
            assert_eq!(pattern_bytes(7, offset as u64, len), full[offset..offset + len]);
        }
        assert_ne!(pattern_bytes(8, 0, 64), full[..64]);
        assert!(!Pattern::new(7, 1000).matches(&full[..999]));
        assert!(Pattern::new(7, 1000).matches(&full));
    }
}
