//! Generates object contents that are random, incompressible and unique in every 8-byte word, so that no
//! chunking can deduplicate them. Generation and verification run at memory speed, so the load client does
//! not mask the server's cost.
//!
//! Each segment is a slice of one random pool, XORed with a key derived from (seed, object, segment). For
//! compressible objects, 6 of every 8 pool bytes are zero.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hay_common::random::SeededRandom;
use hyper::body::{Body, Frame, SizeHint};

/// Size of a segment, and of one body frame.
pub const SEGMENT_BYTES: usize = 64 << 10;

/// Deterministically defines the contents of all objects in a run.
#[derive(Clone)]
pub struct Contents {
    seed: u64,
    size: u64,
    pool: Arc<[u64]>,
}

impl Contents {
    /// Defines objects of `size` bytes.
    pub fn new(seed: u64, size: u64) -> Self {
        let random = SeededRandom::shared(seed);
        let mut bytes = vec![0; 2 * SEGMENT_BYTES];
        random.fill(&mut bytes);
        let (words, _) = bytes.as_chunks::<8>();
        Self { seed, size, pool: words.iter().map(|word| u64::from_le_bytes(*word)).collect() }
    }

    /// If `enabled` is set, makes the objects compress to about a third of their size.
    pub fn compressible(mut self, enabled: bool) -> Self {
        if enabled {
            self.pool = self.pool.iter().map(|word| word & 0xffff).collect();
        }
        self
    }

    fn segments(&self) -> u64 {
        self.size.div_ceil(SEGMENT_BYTES as u64)
    }

    fn segment_len(&self, segment: u64) -> usize {
        let remaining = self.size.saturating_sub(segment * SEGMENT_BYTES as u64);
        // The cast is safe, because the value is at most `SEGMENT_BYTES`.
        remaining.min(SEGMENT_BYTES as u64) as usize
    }

    /// Returns a segment's XOR key and its slice of the pool.
    fn words(&self, object: u64, segment: u64) -> (u64, &[u64]) {
        let key = mix(mix(self.seed ^ mix(object)) ^ segment);
        let half = self.pool.len() / 2;
        // Vary the starting word too, so that segments use different slices.
        let start = (key >> 40) as usize % half.max(1);
        (key, self.pool.get(start..start + half).unwrap_or_default())
    }

    /// Generates one segment of an object.
    pub fn segment(&self, object: u64, segment: u64) -> Bytes {
        let (key, words) = self.words(object, segment);
        let len = self.segment_len(segment);
        let mut bytes = vec![0; len.next_multiple_of(8)];
        let (out, _) = bytes.as_chunks_mut::<8>();
        for (out, word) in out.iter_mut().zip(words) {
            *out = (word ^ key).to_le_bytes();
        }
        bytes.truncate(len);
        bytes.into()
    }

    /// Generates an entire object in one buffer.
    pub fn object_bytes(&self, object: u64) -> Bytes {
        if self.segments() == 1 {
            return self.segment(object, 0);
        }
        let mut bytes = Vec::with_capacity(usize::try_from(self.size).unwrap_or(0));
        for segment in 0..self.segments() {
            bytes.extend_from_slice(&self.segment(object, segment));
        }
        bytes.into()
    }

    /// Returns the object as a streaming request body.
    pub fn body(&self, object: u64) -> ObjectBody {
        ObjectBody { contents: Some(self.clone()), object, next: 0, sent: 0 }
    }

    /// Returns a verifier that checks the object incrementally.
    pub fn verifier(&self, object: u64) -> Verifier {
        Verifier { contents: self.clone(), object, segment: 0, expected: Bytes::new(), verified_bytes: 0 }
    }
}

/// SplitMix64's finaliser.
pub fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// A request body that generates its segments on demand. May be empty.
pub struct ObjectBody {
    contents: Option<Contents>,
    object: u64,
    next: u64,
    sent: u64,
}

impl ObjectBody {
    /// An empty body, for GET.
    pub fn empty() -> Self {
        Self { contents: None, object: 0, next: 0, sent: 0 }
    }

    fn remaining(&self) -> u64 {
        self.contents.as_ref().map_or(0, |contents| contents.size.saturating_sub(self.sent))
    }
}

impl Body for ObjectBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self;
        let Some(contents) = this.contents.as_ref().filter(|contents| this.next < contents.segments()) else {
            return Poll::Ready(None);
        };
        let segment = contents.segment(this.object, this.next);
        this.next += 1;
        this.sent += segment.len() as u64;
        Poll::Ready(Some(Ok(Frame::data(segment))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining())
    }
}

/// Verifies an object as it arrives.
pub struct Verifier {
    contents: Contents,
    object: u64,
    segment: u64,
    expected: Bytes,
    verified_bytes: u64,
}

/// The received bytes do not match the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The contents differ in the buffer that starts at this offset.
    #[error("the contents differ at or after offset {0}")]
    Different(u64),
    /// The length is wrong.
    #[error("unexpected length of {0} bytes")]
    Length(u64),
}

impl Verifier {
    /// Verifies the next bytes.
    pub fn update(&mut self, mut piece: &[u8]) -> Result<(), VerifyError> {
        while !piece.is_empty() {
            if self.expected.is_empty() {
                if self.segment == self.contents.segments() {
                    return Err(VerifyError::Length(self.verified_bytes + piece.len() as u64));
                }
                self.expected = self.contents.segment(self.object, self.segment);
                self.segment += 1;
            }
            let len = piece.len().min(self.expected.len());
            let (head, rest) = piece.split_at(len);
            if self.expected.split_to(len) != head {
                return Err(VerifyError::Different(self.verified_bytes));
            }
            self.verified_bytes += len as u64;
            piece = rest;
        }
        Ok(())
    }

    /// Checks that the entire object has arrived.
    pub fn finish(self) -> Result<(), VerifyError> {
        if self.verified_bytes == self.contents.size {
            Ok(())
        } else {
            Err(VerifyError::Length(self.verified_bytes))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use std::collections::HashSet;

    #[test]
    fn all_words_are_unique() {
        let contents = Contents::new(1, 3 * SEGMENT_BYTES as u64);
        let mut seen = HashSet::new();
        for object in 0..20 {
            for word in contents.object_bytes(object).as_chunks::<8>().0 {
                assert!(seen.insert(*word), "duplicate word");
            }
        }
    }

    #[test]
    fn compressible_objects_shrink_and_differ() {
        let contents = Contents::new(1, 4096).compressible(true);
        let shrunk = hay_common::codec::Encoder::default().encode(&contents.object_bytes(0)).unwrap();
        assert!((800..2000).contains(&shrunk.len()), "{}", shrunk.len());
        assert_ne!(contents.object_bytes(0), contents.object_bytes(1));
    }

    #[tokio::test]
    async fn streamed_body_matches_buffer() {
        for size in [0, 1, 7, 4096, SEGMENT_BYTES, SEGMENT_BYTES + 1, 3 * SEGMENT_BYTES - 5] {
            let contents = Contents::new(9, size as u64);
            let object_bytes = contents.object_bytes(5);
            assert_eq!(object_bytes.len(), size);
            assert_eq!(contents.body(5).size_hint().exact(), Some(size as u64));
            assert_eq!(contents.body(5).collect().await.unwrap().to_bytes(), object_bytes);
        }
    }

    #[test]
    fn verifier_accepts_only_exact_object() {
        let contents = Contents::new(2, SEGMENT_BYTES as u64 + 100);
        let object_bytes = contents.object_bytes(3).to_vec();
        let verify = |bytes: &[u8]| {
            let mut verifier = contents.verifier(3);
            bytes.chunks(1000).try_for_each(|piece| verifier.update(piece)).and_then(|()| verifier.finish())
        };
        assert_eq!(verify(&object_bytes), Ok(()));
        assert_eq!(verify(&object_bytes[1..]), Err(VerifyError::Different(0)));
        assert_eq!(
            verify(&object_bytes[..object_bytes.len() - 1]),
            Err(VerifyError::Length(object_bytes.len() as u64 - 1))
        );
        let mut long = object_bytes.clone();
        long.push(0);
        assert!(matches!(verify(&long), Err(VerifyError::Length(_))));
        let mut flipped = object_bytes;
        *flipped.last_mut().unwrap() ^= 1;
        assert!(matches!(verify(&flipped), Err(VerifyError::Different(_))));
    }
}
