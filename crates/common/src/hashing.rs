//! Computes a file's content hash from a stream of bytes, as the server does: the chunk's hash for a single
//! chunk, otherwise the manifest root. Chunks are 8 MiB unless other sizes are given.
//!
//! No hash state is stored. If a client declares or signs the SHA-256 of a body of one chunk, the gateway uses the
//! verified value as the chunk's hash. One side of a transfer hashes a byte twice only in these cases:
//!
//! - A client declares or signs the SHA-256 of several chunks, or uses S3's chunk signatures. The hash of one range
//!   cannot be derived from those of others.
//! - Data is rechunked, or is the remainder of a delta. The stored chunks have other boundaries than those that were
//!   sent.
//! - An SSE-C upload is signed. The signature covers the plaintext, and the chunk's hash covers the ciphertext.
//! - The changed ranges of a delta are compared at the base's boundaries before the upload's are known.
//! - `hay sync` compares a changed file of the same size up to the first difference, and the delta then starts again.

use ring::digest::{Context, SHA256};

use crate::ids::ContentHash;
use crate::limits::CHUNK_BYTES_MAX;
use crate::manifest::RootBuilder;
use crate::model::Chunk;

/// SHA-256 for file data. On a CPU without SHA extensions, `ring` has assembly where `sha2` has only portable code.
#[derive(Clone)]
pub struct Sha256(Box<Context>);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Box::new(Context::new(&SHA256)))
    }
}

impl Sha256 {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn digest(data: impl AsRef<[u8]>) -> [u8; 32] {
        let mut hasher = Self::new();
        hasher.update(data);
        hasher.finalize()
    }

    pub fn update(&mut self, data: impl AsRef<[u8]>) {
        self.0.update(data.as_ref());
    }

    pub fn finalize(self) -> [u8; 32] {
        let mut hash = [0; 32];
        hash.copy_from_slice(self.0.finish().as_ref());
        hash
    }
}

/// MD5, for the ETags of S3. The assembly of `md5-simd` is about half again as fast as the portable `md-5` crate.
#[derive(Clone, Default)]
pub struct Md5(md5_simd::Md5);

impl Md5 {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn digest(data: &[u8]) -> [u8; 16] {
        let mut hasher = Self::new();
        hasher.update(data);
        hasher.finalize()
    }

    // The library is inlined here, so that the quick build optimises it with this crate.
    #[inline(never)]
    pub fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    #[inline(never)]
    pub fn finalize(self) -> [u8; 16] {
        self.0.finalize()
    }
}

/// Hashes a file incrementally.
#[derive(Default)]
pub struct ContentHasher {
    chunk: Sha256,
    chunk_bytes: usize,
    // Sizes of the current and the following chunks. After these, chunks have the maximum size.
    sizes: std::vec::IntoIter<u32>,
    // Kept because a file with only one chunk has no manifest and uses that chunk's hash.
    first: Option<Chunk>,
    manifest: RootBuilder,
}

impl ContentHasher {
    /// Creates a hasher for a file with chunks of the default size.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a hasher for a file whose chunks have these sizes.
    pub fn with_chunk_sizes(sizes: Vec<u32>) -> Self {
        Self { sizes: sizes.into_iter(), ..Self::default() }
    }

    /// Hashes the next bytes of the file.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let size = self.sizes.as_slice().first().map_or(CHUNK_BYTES_MAX, |size| *size as usize);
            let remaining = size.saturating_sub(self.chunk_bytes);
            // Close a full chunk only when another byte follows, so that an exact multiple gets no empty last
            // chunk.
            if remaining == 0 {
                self.finish_chunk();
                continue;
            }
            let (head, tail) = bytes.split_at(remaining.min(bytes.len()));
            self.chunk.update(head);
            self.chunk_bytes += head.len();
            bytes = tail;
        }
    }

    fn finish_chunk(&mut self) {
        let hash = ContentHash(std::mem::take(&mut self.chunk).finalize());
        // Fits: it is at most an element of `sizes`, or CHUNK_BYTES_MAX.
        let chunk = Chunk { hash, size: self.chunk_bytes as u32 };
        self.chunk_bytes = 0;
        self.sizes.next();
        self.first.get_or_insert(chunk);
        self.manifest.push(chunk);
    }

    /// Returns the content hash of all pushed bytes.
    pub fn finish(mut self) -> ContentHash {
        if self.chunk_bytes > 0 || self.first.is_none() {
            self.finish_chunk();
        }
        let first = self.first.map(|chunk| chunk.hash);
        let root = if self.manifest.chunk_count() > 1 { self.manifest.finish() } else { first };
        // There is at least one chunk by now, so the fallback is unreachable.
        root.or(first).unwrap_or(ContentHash([0; 32]))
    }
}

/// Returns the content hash of an in-memory file.
pub fn content_hash(bytes: &[u8]) -> ContentHash {
    let mut hasher = ContentHasher::new();
    hasher.push(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest;

    fn reference(bytes: &[u8], size: usize) -> ContentHash {
        let chunks: Vec<Chunk> = bytes
            .chunks(size)
            .map(|c| Chunk {
                hash: ContentHash(<sha2::Sha256 as sha2::Digest>::digest(c).into()),
                size: c.len() as u32,
            })
            .collect();
        manifest::content_hash(&chunks)
    }

    #[test]
    fn md5_matches_another_implementation_for_every_split() {
        let bytes: Vec<u8> = (0..300u32).map(|i| (i * 131 + i / 7) as u8).collect();
        for length in 0..bytes.len() {
            let expected: [u8; 16] = <md5::Md5 as md5::Digest>::digest(&bytes[..length]).into();
            for split in 0..=length {
                let mut hasher = Md5::new();
                hasher.update(&bytes[..split]);
                let mut resumed = hasher.clone();
                resumed.update(&bytes[split..length]);
                assert_eq!(resumed.finalize(), expected, "{length} bytes, split at {split}");
            }
        }
    }

    #[test]
    fn matches_manifest_at_chunk_boundaries() {
        let bytes: Vec<u8> = (0..2 * CHUNK_BYTES_MAX + 2).map(|i| (i * 7 + i / 251) as u8).collect();
        for len in [
            0,
            1,
            CHUNK_BYTES_MAX - 1,
            CHUNK_BYTES_MAX,
            CHUNK_BYTES_MAX + 1,
            2 * CHUNK_BYTES_MAX,
            2 * CHUNK_BYTES_MAX + 2,
        ] {
            let bytes = &bytes[..len];
            let expected = reference(bytes, CHUNK_BYTES_MAX);
            assert_eq!(content_hash(bytes), expected, "{len} bytes");
            let mut pieces = ContentHasher::new();
            bytes.chunks(1_000_003).for_each(|piece| pieces.push(piece));
            assert_eq!(pieces.finish(), expected, "{len} bytes in pieces");
        }
    }

    #[test]
    fn custom_chunk_sizes_are_respected() {
        let bytes: Vec<u8> = (0..100).collect();
        let hash = |sizes: &[u32]| {
            let mut hasher = ContentHasher::with_chunk_sizes(sizes.to_vec());
            bytes.chunks(7).for_each(|piece| hasher.push(piece));
            hasher.finish()
        };
        assert_eq!(hash(&[30, 30, 30, 10]), reference(&bytes, 30));
        assert_eq!(hash(&[50, 50]), reference(&bytes, 50));
        assert_ne!(hash(&[50, 49, 1]), reference(&bytes, 50));
        // Sizes that do not match the data give a different hash, and do not cause an endless loop.
        assert_ne!(hash(&[0, 50]), reference(&bytes, 50));
    }

    #[test]
    fn flipped_bit_changes_the_hash() {
        let mut bytes = vec![5; CHUNK_BYTES_MAX + 10];
        let before = content_hash(&bytes);
        bytes[CHUNK_BYTES_MAX + 3] ^= 1;
        assert_ne!(content_hash(&bytes), before);
    }
}
