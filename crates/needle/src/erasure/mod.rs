//! The formats and arithmetic of erasure coding. See docs/formats/volumes.md.
//!
//! Each data shard is a *stream* of whole needles. A *stripe row* is the same range of every shard.

mod parity;
mod shard;
mod stream;
mod stub;
#[cfg(test)]
mod tests;

pub use parity::{ParityError, Recipe};
pub use shard::{
    SHARD_BLOCK_BYTES, SHARD_HEADER_BYTES, ShardHeader, decode_blocks, encode_blocks, file_range,
};
pub use stream::{CodedEntry, StreamParser, StripeEncoder};
pub use stub::CodedStub;
