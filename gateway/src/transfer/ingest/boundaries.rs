//! Content-defined chunking: FastCDC with a table derived from a secret (docs/design/contents.md).
//!
//! A hash rolls over the last 64 bytes, and a chunk ends where the hash is below a threshold. The threshold
//! is lower before [`CDC_TARGET_BYTES`] than after it, so most chunks are close to that size. Boundaries
//! depend only on the data and the chunk's start, not on how the bytes arrive.
//!
//! The boundaries must never change, or new files would no longer deduplicate against stored ones.
//!
//! Only a file's first TiB is chunked this way, to limit the number of chunks.
//!
//! The hash's 256-entry table is derived from the secret by HMAC-SHA-256. The `fastcdc` crate cannot stream, and a seed
//! mixed into its public table could be guessed a few bits at a time.

use std::sync::Arc;

use hay_common::limits::{CDC_CHUNK_BYTES_MIN, CHUNK_BYTES_MAX};
use ring::hmac;

use crate::limits::{CDC_FILE_BYTES_MAX, CDC_TARGET_BYTES};

/// Window of the rolling hash. A byte is shifted out after 64 further bytes.
const WINDOW: usize = 64;

/// Pairs of chunk length and the hash threshold that applies up to it. The chance of a boundary per byte is
/// 0, 2^-23 and 2^-19.
const ZONES: [(usize, u64); 3] =
    [(CDC_CHUNK_BYTES_MIN - 1, 0), (CDC_TARGET_BYTES - 1, 1 << (64 - 23)), (CHUNK_BYTES_MAX, 1 << (64 - 19))];

/// The value that each byte adds to the hash. Without this table, the boundaries of known data cannot be
/// predicted.
pub(crate) struct GearTable([u64; 256]);

impl GearTable {
    /// Derives the table from a secret.
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let mut table = [0; 256];
        for (number, group) in (0u8..).zip(table.chunks_mut(4)) {
            let tag = hmac::sign(&key, &[&b"haystore boundaries 1: "[..], &[number]].concat());
            for (entry, bytes) in group.iter_mut().zip(tag.as_ref().chunks(8)) {
                *entry = bytes.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
            }
        }
        Self(table)
    }

    fn value_of(&self, byte: u8) -> u64 {
        self.0.get(usize::from(byte)).copied().unwrap_or_default()
    }
}

/// Finds the chunk boundaries of one file.
pub(crate) struct BoundaryFinder {
    gear_table: Arc<GearTable>,
    hash: u64,
    /// File offset of the current chunk.
    chunk_offset: u64,
}

impl BoundaryFinder {
    pub(crate) fn new(gear_table: Arc<GearTable>) -> Self {
        Self { gear_table, hash: 0, chunk_offset: 0 }
    }

    /// Returns how many of `bytes` belong to a chunk that already has `buffered` bytes, and whether they
    /// complete it.
    pub(crate) fn take(&mut self, buffered: usize, bytes: &[u8]) -> (usize, bool) {
        let (taken, is_end) = match self.chunk_offset < CDC_FILE_BYTES_MAX {
            true => self.find(buffered, bytes),
            // Fall back to fixed chunks, to stay within the limit on chunks per file.
            false => {
                let capacity = CHUNK_BYTES_MAX.saturating_sub(buffered);
                (capacity.min(bytes.len()), capacity <= bytes.len())
            }
        };
        if is_end {
            self.chunk_offset += (buffered + taken) as u64;
        }
        (taken, is_end)
    }

    fn find(&mut self, buffered: usize, bytes: &[u8]) -> (usize, bool) {
        // Skip to the last window before the minimum chunk size.
        let mut taken = (CDC_CHUNK_BYTES_MIN - WINDOW).saturating_sub(buffered).min(bytes.len());
        let (gear_table, mut hash) = (&self.gear_table, self.hash);
        for (end, threshold) in ZONES {
            let unscanned = bytes.get(taken..).unwrap_or_default();
            let zone = unscanned.get(..end.saturating_sub(buffered + taken)).unwrap_or(unscanned);
            let found = zone.iter().position(|byte| {
                hash = (hash << 1).wrapping_add(gear_table.value_of(*byte));
                hash < threshold
            });
            taken += found.map_or(zone.len(), |at| at + 1);
            if found.is_some() {
                self.hash = hash;
                return (taken, true);
            }
        }
        self.hash = hash;
        (taken, buffered + taken == CHUNK_BYTES_MAX)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use hay_common::random::SeededRandom;

    use super::*;

    pub(crate) fn finder(secret: u8) -> BoundaryFinder {
        BoundaryFinder::new(Arc::new(GearTable::new(&[secret; 32])))
    }

    /// Reproducible bytes: the upper half of a linear congruential generator's state.
    fn noise(mut state: u64, len: usize) -> Vec<u8> {
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 32) as u32
        };
        (0..len.div_ceil(4)).flat_map(|_| next().to_le_bytes()).take(len).collect()
    }

    /// Feeds the bytes in parts, and returns the lengths of the chunks and of the remainder.
    fn lengths(mut finder: BoundaryFinder, parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<usize> {
        let mut lengths = vec![0];
        for part in parts {
            let mut rest = part.as_ref();
            while !rest.is_empty() {
                let buffered = lengths.last_mut().unwrap();
                let (taken, is_end) = finder.take(*buffered, rest);
                *buffered += taken;
                rest = &rest[taken..];
                assert!(is_end || rest.is_empty(), "all bytes before a boundary are consumed");
                if is_end {
                    lengths.push(0);
                }
            }
        }
        lengths
    }

    /// Converts chunk lengths to end offsets.
    fn ends(lengths: &[usize]) -> Vec<usize> {
        lengths
            .iter()
            .scan(0, |end, length| {
                *end += length;
                Some(*end)
            })
            .collect()
    }

    /// Changing these boundaries breaks deduplication against all stored files. An independent implementation
    /// of the module's description gives the same values.
    #[test]
    fn golden_boundaries() {
        let bytes = noise(1, 24 << 20);
        assert_eq!(lengths(finder(1), [&bytes]), GOLDEN);
    }

    const GOLDEN: [usize; 11] = [
        2_578_973, 2_714_023, 2_341_385, 2_338_028, 1_259_613, 2_143_664, 1_054_321, 2_765_983, 3_393_707,
        1_683_122, 2_893_005,
    ];

    #[test]
    fn boundaries_depend_on_the_secret_but_not_on_framing() {
        let bytes = noise(2, 40 << 20);
        let expected = lengths(finder(1), [&bytes]);
        assert!(expected.len() > 8, "{expected:?}");
        assert_eq!(expected.iter().sum::<usize>(), bytes.len());
        for part in [1 << 20, 65_536, 7_919] {
            assert_eq!(lengths(finder(1), bytes.chunks(part)), expected, "in parts of {part}");
        }
        let others = ends(&lengths(finder(2), [&bytes]));
        let same = ends(&expected).iter().filter(|end| others.contains(end)).count();
        assert_eq!(same, 1, "only the end of the file is the same");
    }

    #[test]
    fn chunk_sizes_stay_within_limits() {
        let mut all = Vec::new();
        for (secret, bytes) in [(1, noise(3, 60 << 20)), (1, vec![0; 9 << 20]), (2, vec![0xff; 9 << 20])] {
            let lengths = lengths(finder(secret), [&bytes]);
            let (_, full) = lengths.split_last().unwrap();
            assert!(
                full.iter().all(|length| (CDC_CHUNK_BYTES_MIN..=CHUNK_BYTES_MAX).contains(length)),
                "{lengths:?}"
            );
            all.push(lengths);
        }
        let mean = (60 << 20) / all[0].len();
        assert!(
            (CDC_TARGET_BYTES..CDC_TARGET_BYTES * 3 / 2).contains(&mean),
            "mean chunk size is {mean} bytes"
        );
    }

    #[test]
    fn boundaries_resynchronise_after_an_edit() {
        let random = SeededRandom::shared(5);
        let bytes = noise(4, 16 << 20);
        let old_ends = ends(&lengths(finder(1), [&bytes]));
        let mut total_moved = 0;
        for nth in 0..20 {
            let at = if nth == 0 { 0 } else { random.u32() as usize % bytes.len() };
            let (front, back) = bytes.split_at(at);
            let new_ends = ends(&lengths(finder(1), [front, b"x", back]));
            let unchanged = |end: &usize| match *end > at {
                true => old_ends.contains(&(end - 1)),
                false => old_ends.contains(end),
            };
            let moved = new_ends.iter().filter(|end| !unchanged(end)).count();
            // The chunk with the inserted byte keeps its boundary, or shifts the next few as well.
            assert!(moved <= 3, "inserting a byte at {at} moved {moved} boundaries");
            total_moved += moved;
        }
        assert!(total_moved <= 10, "20 insertions moved {total_moved} boundaries");
    }

    #[test]
    fn huge_file_stays_within_the_chunk_limit() {
        let mut finder = BoundaryFinder { chunk_offset: CDC_FILE_BYTES_MAX, ..finder(1) };
        let bytes = noise(6, CHUNK_BYTES_MAX + 5);
        assert_eq!(finder.take(0, &bytes), (CHUNK_BYTES_MAX, true));
        assert_eq!(finder.take(10, &bytes[..5]), (5, false));
        assert_eq!(finder.take(CHUNK_BYTES_MAX - 5, &bytes[..5]), (5, true));
    }
}
