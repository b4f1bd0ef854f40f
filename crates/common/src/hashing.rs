//! The content hash of bytes as they pass, as the server computes it: one chunk's own hash or the root of the manifest. Chunks have 8 MiB, unless a
//! file came in others.

use sha2::{Digest, Sha256};

use crate::ids::ContentHash;
use crate::limits::CHUNK_BYTES_MAX;
use crate::manifest::RootBuilder;
use crate::model::Chunk;

/// Hashes a file piece by piece.
#[derive(Default)]
pub struct ContentHasher {
    chunk: Sha256,
    chunk_bytes: usize,
    // Bytes of the chunk in work and of those behind it. Where they end, chunks are full.
    sizes: std::vec::IntoIter<u32>,
    // The first chunk waits until a second one shows that there is a manifest.
    first: Option<Chunk>,
    manifest: RootBuilder,
}

impl ContentHasher {
    /// Nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Nothing yet of a file whose chunks have these sizes.
    pub fn cut(sizes: Vec<u32>) -> Self {
        Self { sizes: sizes.into_iter(), ..Self::default() }
    }

    /// The next bytes of the file.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let size = self.sizes.as_slice().first().map_or(CHUNK_BYTES_MAX, |size| *size as usize);
            let room = size.saturating_sub(self.chunk_bytes);
            // A full chunk is closed only when another byte follows: an exact multiple has no empty chunk behind.
            if room == 0 {
                self.close();
                continue;
            }
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.chunk.update(now);
            self.chunk_bytes += now.len();
            bytes = later;
        }
    }

    fn close(&mut self) {
        let hash = ContentHash(std::mem::take(&mut self.chunk).finalize().into());
        // At most one of `sizes`, or CHUNK_BYTES_MAX.
        let chunk = Chunk { hash, size: self.chunk_bytes as u32 };
        self.chunk_bytes = 0;
        self.sizes.next();
        self.first.get_or_insert(chunk);
        self.manifest.push(chunk);
    }

    /// The content hash of all that was pushed.
    pub fn finish(mut self) -> ContentHash {
        if self.chunk_bytes > 0 || self.first.is_none() {
            self.close();
        }
        let first = self.first.map(|chunk| chunk.hash);
        let root = if self.manifest.chunk_count() > 1 { self.manifest.finish() } else { first };
        // There is a first chunk by now, so there is always one of the two.
        root.or(first).unwrap_or(ContentHash([0; 32]))
    }
}

/// The content hash of bytes in memory.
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
            .map(|c| Chunk { hash: ContentHash(Sha256::digest(c).into()), size: c.len() as u32 })
            .collect();
        manifest::content_hash(&chunks)
    }

    #[test]
    fn it_agrees_with_the_manifest_at_every_edge_of_a_chunk() {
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
    fn chunks_of_other_sizes_are_hashed_as_they_are() {
        let bytes: Vec<u8> = (0..100).collect();
        let hash = |sizes: &[u32]| {
            let mut hasher = ContentHasher::cut(sizes.to_vec());
            bytes.chunks(7).for_each(|piece| hasher.push(piece));
            hasher.finish()
        };
        assert_eq!(hash(&[30, 30, 30, 10]), reference(&bytes, 30));
        assert_eq!(hash(&[50, 50]), reference(&bytes, 50));
        assert_ne!(hash(&[50, 49, 1]), reference(&bytes, 50));
        // A list that does not fit gives another hash, and no endless loop.
        assert_ne!(hash(&[0, 50]), reference(&bytes, 50));
    }

    #[test]
    fn one_flipped_bit_shows() {
        let mut bytes = vec![5; CHUNK_BYTES_MAX + 10];
        let before = content_hash(&bytes);
        bytes[CHUNK_BYTES_MAX + 3] ^= 1;
        assert_ne!(content_hash(&bytes), before);
    }
}
