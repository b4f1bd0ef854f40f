//! Generates the contents of large files: one chunk-sized block of random bytes, repeated, with a unique
//! stamp at the start of every 64 KiB. Chunks are incompressible, and distinct under any chunking. Sending
//! and verifying cost almost no CPU, which matters when client and server share cores.

use std::convert::Infallible;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::random::SeededRandom;
use hyper::body::{Body, Frame, SizeHint};

use crate::content::{VerifyError, mix};

/// Distance between stamps, short enough that every chunk contains one.
const STAMP_INTERVAL_BYTES: usize = 64 << 10;
const STAMP_BYTES: usize = 16;

/// Defines the contents of all files in a run. Cheap to clone.
#[derive(Clone)]
pub struct Pattern {
    seed: u64,
    block: Bytes,
}

impl Pattern {
    /// The same seed gives the same contents.
    pub fn new(seed: u64) -> Self {
        let mut block = vec![0; CHUNK_BYTES_MAX];
        SeededRandom::shared(seed).fill(&mut block);
        Self { seed, block: block.into() }
    }

    /// The random block, without stamps.
    pub fn block(&self) -> &Bytes {
        &self.block
    }

    fn stamp(&self, file: u64, segment: u64) -> [u8; STAMP_BYTES] {
        let stamp_seed = mix(mix(self.seed ^ mix(file)) ^ segment);
        (u128::from(stamp_seed) << 64 | u128::from(mix(stamp_seed))).to_le_bytes()
    }

    /// Returns the longest prefix of `range` that is contiguous in memory.
    fn piece(&self, file: u64, range: &Range<u64>) -> Bytes {
        let wanted = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        let offset_in_segment = (range.start % STAMP_INTERVAL_BYTES as u64) as usize;
        if offset_in_segment < STAMP_BYTES {
            let stamp = self.stamp(file, range.start / STAMP_INTERVAL_BYTES as u64);
            let end = STAMP_BYTES.min(offset_in_segment.saturating_add(wanted));
            return Bytes::copy_from_slice(stamp.get(offset_in_segment..end).unwrap_or_default());
        }
        // The block's length is a multiple of `STAMP_INTERVAL_BYTES`, so this slice stays in bounds.
        let start = (range.start % self.block.len() as u64) as usize;
        self.block.slice(start..start + wanted.min(STAMP_INTERVAL_BYTES - offset_in_segment))
    }

    /// Returns a range of a file as an HTTP body.
    pub fn body(&self, file: u64, range: Range<u64>) -> PatternBody {
        PatternBody { pattern: self.clone(), file, range }
    }

    /// Returns a verifier that checks a range of a file incrementally.
    pub fn verifier(&self, file: u64, range: Range<u64>) -> PatternVerifier<'_> {
        PatternVerifier { pattern: self, file, range }
    }
}

/// An HTTP body that generates a range of a file.
pub struct PatternBody {
    pattern: Pattern,
    file: u64,
    range: Range<u64>,
}

impl Body for PatternBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.range.is_empty() {
            return Poll::Ready(None);
        }
        let piece = self.pattern.piece(self.file, &self.range);
        self.range.start += piece.len() as u64;
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.range.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.range.end.saturating_sub(self.range.start))
    }
}

/// Verifies a range of a file as it arrives.
pub struct PatternVerifier<'a> {
    pattern: &'a Pattern,
    file: u64,
    /// The range that has yet to arrive.
    range: Range<u64>,
}

impl PatternVerifier<'_> {
    /// Verifies the next bytes.
    ///
    /// # Errors
    /// Fails if they differ or exceed the range.
    pub fn update(&mut self, mut received: &[u8]) -> Result<(), VerifyError> {
        while !received.is_empty() {
            let expected = self.pattern.piece(self.file, &self.range);
            if expected.is_empty() {
                return Err(VerifyError::Length(self.range.start + received.len() as u64));
            }
            let (head, rest) = received.split_at(received.len().min(expected.len()));
            if expected.get(..head.len()) != Some(head) {
                return Err(VerifyError::Different(self.range.start));
            }
            self.range.start += head.len() as u64;
            received = rest;
        }
        Ok(())
    }

    /// Checks that the entire range has arrived.
    pub fn finish(self) -> Result<(), VerifyError> {
        if self.range.is_empty() { Ok(()) } else { Err(VerifyError::Length(self.range.start)) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use http_body_util::BodyExt;

    use super::*;

    async fn bytes(pattern: &Pattern, file: u64, range: Range<u64>) -> Bytes {
        let body = pattern.body(file, range.clone());
        assert_eq!(body.size_hint().exact(), Some(range.end - range.start));
        body.collect().await.unwrap().to_bytes()
    }

    #[tokio::test]
    async fn ranges_match_whole_file() {
        let pattern = Pattern::new(1);
        let end = CHUNK_BYTES_MAX as u64 + 100_000;
        let whole = bytes(&pattern, 7, 0..end).await;
        for range in [0..1, 5..20, 15..17, 65_530..65_560, CHUNK_BYTES_MAX as u64 - 3..end, 9..9] {
            let part = bytes(&pattern, 7, range.clone()).await;
            assert!(part == whole[range.start as usize..range.end as usize], "{range:?}");
        }
    }

    #[tokio::test]
    async fn segments_are_unique() {
        let pattern = Pattern::new(2);
        let mut seen = HashSet::new();
        for file in 0..3 {
            let whole = bytes(&pattern, file, 0..2 * CHUNK_BYTES_MAX as u64).await;
            assert!(whole.chunks(STAMP_INTERVAL_BYTES).all(|segment| seen.insert(segment.to_vec())));
        }
    }

    #[tokio::test]
    async fn verifier_accepts_only_exact_range() {
        let pattern = Pattern::new(3);
        let range = 40..200_000;
        let right = bytes(&pattern, 4, range.clone()).await.to_vec();
        let check = |bytes: &[u8]| {
            let mut check = pattern.verifier(4, range.clone());
            bytes.chunks(9_999).try_for_each(|piece| check.update(piece)).and_then(|()| check.finish())
        };
        assert_eq!(check(&right), Ok(()));
        assert_eq!(check(&right[..right.len() - 1]), Err(VerifyError::Length(199_999)));
        assert_eq!(check(&[&right[..], b"x"].concat()), Err(VerifyError::Length(200_001)));
        for at in [0, STAMP_INTERVAL_BYTES, right.len() - 1] {
            let mut wrong = right.clone();
            wrong[at] ^= 1;
            assert!(matches!(check(&wrong), Err(VerifyError::Different(_))), "{at}");
        }
    }
}
