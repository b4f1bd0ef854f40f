//! Codec 1 of needles: the content of a chunk in zstd frames (RFC 8878), each of which decodes alone, so that a small range
//! of a large chunk reads and decodes little.
//!
//! ```text
//!  up to FRAME_BYTES of content      more
//!  ┌───────┐                         ┌─────────────┬──────┬───────────────────────┬─────────┬───┬─────────┐
//!  │ frame │                         │ 50 2A 4D 18 │ 4 n  │ n × length of a frame │ frame 1 │ … │ frame n │
//!  └───────┘                         └─────────────┴──────┴───────────────────────┴─────────┴───┴─────────┘
//!                                          4         4 LE          4 LE each
//! ```
//!
//! Every frame holds [`FRAME_BYTES`] of the content, the last one the rest, and its header says how many. The table in front
//! is what zstd calls a skippable frame: any `zstd -d` makes the content of a needle's data.
//!
//! Nothing here believes the data: lengths are compared with the size that the metadata announces before anything is
//! allocated, and a frame is decoded into exactly the bytes that it must give.

mod frames;

use zstd::zstd_safe::{CCtx, DCtx, find_frame_compressed_size, get_frame_content_size};

use crate::limits::KIB;
use frames::Frame;
pub use frames::{Frames, Part, table_bytes};

/// Bytes of content in one frame. Part of the format. As long as a block that a volume server verifies alone: larger frames
/// would save little more, and cost every small range.
pub const FRAME_BYTES: usize = 64 * KIB;

/// Contents below this are left as they are: a needle costs some 40 bytes, its metadata some hundred.
const CONTENT_BYTES_MIN: usize = 512;
/// The fastest of zstd's ordinary levels.
const LEVEL: i32 = 1;
/// A long content is first tried by so many samples …
const SAMPLES: usize = 4;
/// … of so many bytes each.
const SAMPLE_BYTES: usize = 4 * KIB;
/// A short one is first looked at in so many places …
const PIECES: usize = 32;
/// … of so many bytes each. So they hold whole numbers: often only the first byte of one looks random.
const PIECE_BYTES: usize = 16;
/// How often each value comes among these bytes, squared and added up, is 1,534 for random ones, give or take 45. Below this, which values there are
/// saves no tenth. Something may still stand there twice: that is seldom, and stored as it is.
const NOISE_SQUARES_MAX: u32 = 1_750;
/// Records of a volume begin at multiples of this.
const PADDING_BYTES: usize = 8;
/// What a frame of zstd begins with. Its older formats begin otherwise, and are not read.
const FRAME_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();

/// Data that are not those of a needle of this codec, or not of a content of the announced size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("compressed data are damaged: {0}")]
pub struct Damaged(&'static str);

/// The most bytes of data for which compressing a content is worth it: a tenth is saved, padding included.
pub fn stored_bytes_max(content_bytes: usize) -> usize {
    let bytes = content_bytes.next_multiple_of(PADDING_BYTES) / 10 * 9;
    bytes - bytes % PADDING_BYTES
}

/// Compresses contents, one after the other.
pub struct Encoder(CCtx<'static>);

impl Default for Encoder {
    fn default() -> Self {
        Self(CCtx::create())
    }
}

impl Encoder {
    /// Whether samples of a content say that [`Encoder::encode`] will be worth its time.
    pub fn is_promising(&mut self, content: &[u8]) -> bool {
        if content.len() <= SAMPLES * SAMPLE_BYTES {
            // To try it costs no more than a sample.
            return content.len() >= CONTENT_BYTES_MIN && !is_noise(content);
        }
        let mut sample = Vec::with_capacity(SAMPLES * SAMPLE_BYTES);
        for part in content.chunks(content.len().div_ceil(SAMPLES)) {
            // From its middle: files often begin with what is unlike the rest.
            let from = part.len().saturating_sub(SAMPLE_BYTES) / 2;
            sample.extend(part.iter().skip(from).take(SAMPLE_BYTES));
        }
        let mut data = vec![0; stored_bytes_max(sample.len())];
        self.0.compress(&mut data[..], &sample, LEVEL).is_ok()
    }

    /// The data of a needle for a content of at most a chunk. `None` where they would have more than [`stored_bytes_max`].
    pub fn encode(&mut self, content: &[u8]) -> Option<Vec<u8>> {
        let mut data = vec![0; stored_bytes_max(content.len())];
        let mut end = table_bytes(u32::try_from(content.len()).ok()?);
        let mut lengths = Vec::with_capacity(content.len().div_ceil(FRAME_BYTES));
        for part in content.chunks(FRAME_BYTES) {
            // It fails where there is no room for what comes out.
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

/// Whether a short content looks like random bytes, as it does when it is compressed or encrypted already.
fn is_noise(content: &[u8]) -> bool {
    if content.len() < 2 * PIECES * PIECE_BYTES {
        return false;
    }
    let mut counts = [0_u16; 256];
    for piece in content.chunks(content.len().div_ceil(PIECES)) {
        for byte in piece.iter().take(PIECE_BYTES) {
            if let Some(count) = counts.get_mut(usize::from(*byte)) {
                *count += 1;
            }
        }
    }
    counts.iter().map(|count| u32::from(*count).pow(2)).sum::<u32>() < NOISE_SQUARES_MAX
}

/// Decodes what an [`Encoder`] made.
pub struct Decoder(DCtx<'static>);

impl Default for Decoder {
    fn default() -> Self {
        Self(DCtx::create())
    }
}

impl Decoder {
    /// A whole content of `content_bytes`.
    ///
    /// # Errors
    /// See [`Damaged`].
    pub fn whole(&mut self, data: &[u8], content_bytes: u32) -> Result<Vec<u8>, Damaged> {
        let frames = Frames::of(data, content_bytes)?;
        let part = frames.part(0..content_bytes, usize::MAX);
        let from = part.stored.start as usize;
        self.part(data.get(from..).unwrap_or_default(), &part)
    }

    /// The bytes `part.content` of a content, from the bytes `part.stored` of the needle's data.
    ///
    /// # Errors
    /// See [`Damaged`].
    pub fn part(&mut self, stored: &[u8], part: &Part) -> Result<Vec<u8>, Damaged> {
        let short = Damaged("they end inside a frame");
        let mut decoded = vec![0; part.content.len()];
        let (mut stored, mut free) = (stored, &mut decoded[..]);
        for Frame { stored: at, content } in &part.frames {
            let (data, rest) = stored.split_at_checked(at.len()).ok_or(short)?;
            stored = rest;
            let wanted = part.content.start.max(content.start)..part.content.end.min(content.end);
            let (into, rest) = std::mem::take(&mut free).split_at_mut_checked(wanted.len()).ok_or(short)?;
            free = rest;
            if into.len() == content.len() {
                self.frame(data, into)?;
            } else {
                let mut whole = vec![0; content.len()];
                self.frame(data, &mut whole)?;
                let from = (wanted.start - content.start) as usize;
                into.copy_from_slice(whole.get(from..from + into.len()).ok_or(short)?);
            }
        }
        if stored.is_empty() { Ok(decoded) } else { Err(Damaged("they go on behind the last frame")) }
    }

    /// Fills `content` with what one frame holds.
    fn frame(&mut self, data: &[u8], content: &mut [u8]) -> Result<(), Damaged> {
        // What follows a frame in the same bytes would be decoded too, be it of another format.
        if !data.starts_with(&FRAME_MAGIC) || find_frame_compressed_size(data) != Ok(data.len()) {
            return Err(Damaged("where a frame should be there is none"));
        }
        let wanted = content.len();
        if !matches!(get_frame_content_size(data), Ok(Some(bytes)) if bytes == wanted as u64) {
            return Err(Damaged("a frame announces another length than it must have"));
        }
        match self.0.decompress(content, data) {
            Ok(bytes) if bytes == wanted => Ok(()),
            Ok(_) | Err(_) => Err(Damaged("a frame can't be decoded")),
        }
    }
}

#[cfg(test)]
mod tests;
