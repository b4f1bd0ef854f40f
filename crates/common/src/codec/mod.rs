//! Needle codec 1: a chunk compressed as independent zstd frames (RFC 8878), so that reading a small range of
//! a large chunk fetches and decodes little.
//!
//! ```text
//!  up to FRAME_BYTES of content      longer content
//!  ┌───────┐                         ┌─────────────┬──────┬───────────────────────┬─────────┬───┬─────────┐
//!  │ frame │                         │ 50 2A 4D 18 │ 4 n  │ n × length of a frame │ frame 1 │ … │ frame n │
//!  └───────┘                         └─────────────┴──────┴───────────────────────┴─────────┴───┴─────────┘
//!                                          4         4 LE          4 LE each
//! ```
//!
//! Each frame holds [`FRAME_BYTES`] of content, except that the last holds the remainder, and declares that
//! size in its header. The table is a zstd skippable frame, so `zstd -d` can decode a needle's data.
//!
//! The data is untrusted. Lengths are checked against the size in the metadata before any allocation, and
//! each frame must decode to exactly the expected size.

mod frames;

use zstd::zstd_safe::{CCtx, DCtx, find_frame_compressed_size, get_frame_content_size};

use crate::limits::KIB;
use frames::Frame;
pub use frames::{Frames, Part, table_bytes};

/// Bytes of content per frame. Part of the format. It equals the block size at which a volume server verifies
/// checksums. Larger frames would compress little better and make every small range read more expensive.
pub const FRAME_BYTES: usize = 64 * KIB;

/// Smaller contents are not compressed. The saving would be negligible beside the fixed cost of a content:
/// about 40 bytes in the volume and a few hundred in the metadata.
const CONTENT_BYTES_MIN: usize = 512;
/// The fastest of zstd's standard levels.
const LEVEL: i32 = 1;
/// Number of samples that are compressed to estimate whether a long content is compressible.
const SAMPLES: usize = 4;
/// Size of each sample.
const SAMPLE_BYTES: usize = 4 * KIB;
/// Number of samples that are examined to test a short content for randomness.
const RANDOMNESS_SAMPLES: usize = 32;
/// Size of each of those samples. It covers whole integers, because in an array of integers often only the
/// first byte of each looks random.
const RANDOMNESS_SAMPLE_BYTES: usize = 16;
/// Randomness threshold for the sum of squared byte frequencies in the samples. Random bytes give 1,534 ± 45.
/// Below the threshold, entropy coding saves less than 10%. Such a content may still contain repeats, but
/// that is rare, and it is stored uncompressed.
const RANDOM_SQUARES_MAX: u32 = 1_750;
/// Alignment of records in a volume.
const PADDING_BYTES: usize = 8;
/// The magic number of a zstd frame. Legacy zstd formats have other magic numbers and are rejected.
const FRAME_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();

/// The data is not valid for this codec, or does not match the expected content size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("compressed data is corrupt: {0}")]
pub struct Damaged(&'static str);

/// The largest compressed size that is worth storing: it saves at least 10%, including padding.
pub fn stored_bytes_max(content_bytes: usize) -> usize {
    let bytes = content_bytes.next_multiple_of(PADDING_BYTES) / 10 * 9;
    bytes - bytes % PADDING_BYTES
}

/// A reusable compression context.
pub struct Encoder(CCtx<'static>);

impl Default for Encoder {
    fn default() -> Self {
        Self(CCtx::create())
    }
}

impl Encoder {
    /// Estimates from samples whether [`Encoder::encode`] is worth running on this content.
    pub fn is_promising(&mut self, content: &[u8]) -> bool {
        if content.len() <= SAMPLES * SAMPLE_BYTES {
            // Compressing it in full costs no more than compressing the samples.
            return content.len() >= CONTENT_BYTES_MIN && !looks_random(content);
        }
        let mut sample = Vec::with_capacity(SAMPLES * SAMPLE_BYTES);
        for part in content.chunks(content.len().div_ceil(SAMPLES)) {
            // Sample the middle, because a file's header is often unlike the rest.
            let from = part.len().saturating_sub(SAMPLE_BYTES) / 2;
            sample.extend(part.iter().skip(from).take(SAMPLE_BYTES));
        }
        let mut data = vec![0; stored_bytes_max(sample.len())];
        self.0.compress(&mut data[..], &sample, LEVEL).is_ok()
    }

    /// Compresses a content of at most one chunk into needle data. Returns `None` if the result would exceed
    /// [`stored_bytes_max`].
    pub fn encode(&mut self, content: &[u8]) -> Option<Vec<u8>> {
        let mut data = vec![0; stored_bytes_max(content.len())];
        let mut end = table_bytes(u32::try_from(content.len()).ok()?);
        let mut lengths = Vec::with_capacity(content.len().div_ceil(FRAME_BYTES));
        for part in content.chunks(FRAME_BYTES) {
            // Fails if the output does not fit.
            let length = self.0.compress(data.get_mut(end..)?, part, LEVEL).ok()?;
            lengths.push(length);
            end += length;
        }
        frames::write_table(&lengths, &mut data)?;
        data.truncate(end);
        data.shrink_to_fit();
        Some(data)
    }
}

/// Whether a short content looks random, as it does if it is already compressed or encrypted.
fn looks_random(content: &[u8]) -> bool {
    if content.len() < 2 * RANDOMNESS_SAMPLES * RANDOMNESS_SAMPLE_BYTES {
        return false;
    }
    let mut counts = [0_u16; 256];
    for section in content.chunks(content.len().div_ceil(RANDOMNESS_SAMPLES)) {
        for byte in section.iter().take(RANDOMNESS_SAMPLE_BYTES) {
            if let Some(count) = counts.get_mut(usize::from(*byte)) {
                *count += 1;
            }
        }
    }
    counts.iter().map(|count| u32::from(*count).pow(2)).sum::<u32>() < RANDOM_SQUARES_MAX
}

/// Decodes the output of an [`Encoder`].
pub struct Decoder(DCtx<'static>);

impl Default for Decoder {
    fn default() -> Self {
        Self(DCtx::create())
    }
}

impl Decoder {
    /// Decodes an entire content of `content_bytes` bytes.
    ///
    /// # Errors
    /// See [`Damaged`].
    pub fn decode_all(&mut self, data: &[u8], content_bytes: u32) -> Result<Vec<u8>, Damaged> {
        let frames = Frames::of(data, content_bytes)?;
        let part = frames.part(0..content_bytes, usize::MAX);
        let from = part.stored.start as usize;
        self.part(data.get(from..).unwrap_or_default(), &part)
    }

    /// Decodes the range `part.content` of a content from the range `part.stored` of its needle's data.
    ///
    /// # Errors
    /// See [`Damaged`].
    pub fn part(&mut self, stored: &[u8], part: &Part) -> Result<Vec<u8>, Damaged> {
        let truncated = Damaged("truncated frame");
        let mut decoded = vec![0; part.content.len()];
        let (mut stored, mut unfilled) = (stored, &mut decoded[..]);
        for Frame { stored: stored_range, content } in &part.frames {
            let (data, rest) = stored.split_at_checked(stored_range.len()).ok_or(truncated)?;
            stored = rest;
            let requested = part.content.start.max(content.start)..part.content.end.min(content.end);
            let (output, rest) =
                std::mem::take(&mut unfilled).split_at_mut_checked(requested.len()).ok_or(truncated)?;
            unfilled = rest;
            if output.len() == content.len() {
                self.frame(data, output)?;
            } else {
                let mut frame = vec![0; content.len()];
                self.frame(data, &mut frame)?;
                let from = (requested.start - content.start) as usize;
                output.copy_from_slice(frame.get(from..from + output.len()).ok_or(truncated)?);
            }
        }
        if stored.is_empty() { Ok(decoded) } else { Err(Damaged("trailing bytes after the last frame")) }
    }

    /// Decodes one frame, which must fill `content` exactly.
    fn frame(&mut self, data: &[u8], content: &mut [u8]) -> Result<(), Damaged> {
        // zstd would also decode any bytes that follow the frame, even in a legacy format.
        if !data.starts_with(&FRAME_MAGIC) || find_frame_compressed_size(data) != Ok(data.len()) {
            return Err(Damaged("invalid zstd frame"));
        }
        let expected_bytes = content.len();
        if !matches!(get_frame_content_size(data), Ok(Some(bytes)) if bytes == expected_bytes as u64) {
            return Err(Damaged("a frame declares the wrong content size"));
        }
        match self.0.decompress(content, data) {
            Ok(bytes) if bytes == expected_bytes => Ok(()),
            Ok(_) | Err(_) => Err(Damaged("a frame cannot be decoded")),
        }
    }
}

#[cfg(test)]
mod tests;
