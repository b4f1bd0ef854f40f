//! The formats in which a chunk travels as a delta or compressed (docs/design/contents.md). The gateway and its
//! clients share them. Nothing here does I/O, and nothing here is stored.
//!
//! - A *block* is about 8 KiB of data, cut by content, so that an insertion changes only the blocks around it.
//! - A *recipe* describes a chunk as ranges of a stored file, the *base*, and new bytes.
//! - A *frame* is 64 KiB of data, compressed if that makes it smaller.
//!
//! Blocks are not a delta's parts. Each part would become a stored chunk, and only 2,048 fit. A block's hash has 16
//! bytes. A collision cannot give wrong data, because the chunk's SHA-256 is verified.

mod blocks;
mod compression_rule;
mod frames;
mod limits;
mod recipe;
mod steps;
#[cfg(test)]
mod tests;

pub use blocks::{Block, CUTTER_NAME, Cutter, cut, decode_blocks, encode_blocks};
pub use compression_rule::{CompressionRule, Sample};
pub use frames::{FrameWriter, decode_frames, framed_bytes_max};
pub use limits::{BLOCK_LIST_BYTES_MAX, RANGE_BYTES_MAX, RANGES_MAX, RANGES_READ_BYTES_MAX};
pub use recipe::{Ingredient, RecipeReader, encode_recipe};
pub use steps::{Step, new_ranges, simplify};

/// The response header with the microseconds that the gateway spent on a request, other than waiting for the client.
pub const WORK_HEADER: &str = "x-haystore-work-us";
/// The response header with the part of that time that it spent compressing.
pub const COMPRESSION_HEADER: &str = "x-haystore-compression-us";

/// Why bytes are not a valid block list, recipe or sequence of frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(&'static str);
