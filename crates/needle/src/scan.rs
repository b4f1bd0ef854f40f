//! Scanning a window of a volume file: decoding the next record, resynchronizing after damage, and verifying
//! a range that must be intact.
//!
//! A *window* is a contiguous part of the file that has been read into memory. *Seeds* are the initial
//! checksum values that bind a record to its file.

use std::ops::Range;

use crate::checksums::{StoredChecksums, prefix_len};
use crate::codec::all_zero;
use crate::{ALIGN_BYTES, HEADER_BYTES, Header, HeaderError, NeedleHeader, Seeds};

/// The result of decoding the front of a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A complete record of `len` bytes with a valid header.
    Record {
        header: Header,
        /// Distance in bytes to the next record.
        len: usize,
        /// Whether the block checksums and padding are valid. The key and length can be trusted either way.
        intact: bool,
    },
    /// Zeros in place of a header. This is the end of the records if the rest of the file is zero too.
    Zeros,
    /// Decoding needs a window of this many bytes.
    More(usize),
    /// The header is invalid.
    Damage(HeaderError),
}

/// Decodes the front of `window`, which begins at file offset `offset`.
pub fn step(seeds: Seeds, offset: u64, window: &[u8]) -> Step {
    let Some((head, rest)) = window.split_first_chunk::<HEADER_BYTES>() else {
        return if all_zero(window) { Step::Zeros } else { Step::More(HEADER_BYTES) };
    };
    let (header, checksum) = match Header::decode(head, seeds, offset) {
        Ok(found) => found,
        Err(HeaderError::Zeros) => return Step::Zeros,
        Err(error) => return Step::Damage(error),
    };
    // Bounded by NEEDLE_BYTES_MAX, which the header's decoder has checked.
    let len = header.record_len() as usize;
    let Some(rest) = rest.get(..len - HEADER_BYTES) else { return Step::More(len) };
    let intact = match header {
        Header::Needle(needle) => is_intact(checksum, needle.length, rest).unwrap_or(false),
        Header::Tombstone { .. } | Header::Batch(_) => true,
    };
    Step::Record { header, len, intact }
}

fn is_intact(checksum: u32, length: u32, rest: &[u8]) -> Option<bool> {
    let checksums = StoredChecksums::new(checksum, length, rest)?;
    let (data, padding) = rest.get(prefix_len(length) - HEADER_BYTES..)?.split_at_checked(length as usize)?;
    Some(checksums.verify(0, data) && all_zero(padding))
}

/// Returns the distance to the first valid header in `window`, which begins at the aligned `offset`.
pub fn resync(seeds: Seeds, offset: u64, window: &[u8]) -> Option<usize> {
    let found = window
        .windows(HEADER_BYTES)
        .step_by(ALIGN_BYTES)
        .filter_map(|bytes| bytes.first_chunk::<HEADER_BYTES>())
        .zip(0u64..)
        .find(|(head, n)| Header::decode(head, seeds, offset + n * ALIGN_BYTES as u64).is_ok());
    found.map(|(_, n)| n as usize * ALIGN_BYTES)
}

/// A corrupt range that once held valid records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorruptRange {
    pub range: Range<u64>,
    /// The needle whose data is corrupt, if its header is valid. Otherwise the range may have held any
    /// needles.
    pub needle: Option<NeedleHeader>,
}

/// How far a window was verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verified {
    /// Bytes consumed. The next record, or the search for it, begins there.
    pub bytes: usize,
    /// The minimum size of the next window that allows progress.
    pub next_bytes_min: usize,
}

/// Verifies every checksum in `window`, which begins with a record at `offset`. The window must lie in a
/// range that once held only valid records, such as the acknowledged part of the file. `is_last` marks the
/// end of that range.
pub fn verify(
    seeds: Seeds,
    offset: u64,
    window: &[u8],
    is_last: bool,
    corrupt_ranges: &mut Vec<CorruptRange>,
) -> Verified {
    let mut bytes = 0;
    while let Some(rest) = window.get(bytes..).filter(|rest| !rest.is_empty()) {
        let at = offset + bytes as u64;
        let (len, needle) = match step(seeds, at, rest) {
            Step::Record { len, intact: true, .. } => {
                bytes += len;
                continue;
            }
            Step::Record { header: Header::Needle(needle), len, .. } => (len, Some(needle)),
            Step::More(next_bytes_min) if !is_last => return Verified { bytes, next_bytes_min },
            Step::Record { .. } | Step::More(_) | Step::Zeros | Step::Damage(_) => {
                (distance_to_next(seeds, at, rest, is_last), None)
            }
        };
        corrupt_ranges.push(CorruptRange { range: at..at + len as u64, needle });
        bytes += len;
    }
    Verified { bytes, next_bytes_min: HEADER_BYTES }
}

/// Returns the distance from an invalid record to the next valid one, or to where the search resumes in the
/// next window.
fn distance_to_next(seeds: Seeds, offset: u64, rest: &[u8], is_last: bool) -> usize {
    let tail = rest.get(ALIGN_BYTES..).unwrap_or_default();
    let distance = match resync(seeds, offset + ALIGN_BYTES as u64, tail) {
        Some(distance) => ALIGN_BYTES + distance,
        None if is_last => rest.len(),
        // A header may begin in the last bytes and end in the next window.
        None => rest.len().saturating_sub(HEADER_BYTES - ALIGN_BYTES) / ALIGN_BYTES * ALIGN_BYTES,
    };
    distance.clamp(ALIGN_BYTES.min(rest.len()), rest.len())
}
