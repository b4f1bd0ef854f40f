//! The volume format: superblock, records, scanning, replay, checkpoint, state file, scrub file and needle
//! index. This crate does no I/O.
//!
//! - A needle's *name* is its key and cookie. The index stores only a 40-bit *name hash*.
//! - An *incarnation* is the random id of one data file, which changes when the volume is rewritten.
//! - A *length class* is one byte that stands for a range of data lengths.
//! - A *row* is an entry of an on-disk index. It lists the locations of the needles with one name hash.
//! - *Packing* converts an index shard to the compact, read-only form of a sealed volume.
//!
//! `docs/formats/volumes.md` describes the format. Numbers are little endian and keys are big endian.
//!
//! CRC32C comes from the `crc32c` crate, at 23 GB/s on AMD Zen 3. Hand-written SIMD reaches 39 GB/s, but 18 µs per MiB
//! do not justify unsafe code. The `crc-fast` crate is slower without AVX-512.

mod checkpoint;
mod checksums;
mod codec;
pub mod erasure;
mod file_header;
mod index;
mod limits;
mod needle;
mod object_index;
mod record;
mod replay;
mod rows;
mod scan;
mod scrub;
mod seeds;
mod state;
mod stub;
mod superblock;

pub use checkpoint::{Checkpoint, CheckpointError, Section};
pub use checksums::{BLOCK_BYTES, BlockChecksums, PREFIX_BYTES_MAX, prefix_len, record_len};
pub use index::{Candidates, Change, Changes, Differences, Index, IndexWriter, Slot, Totals};
pub use needle::{NeedleError, NeedlePrefix};
pub use object_index::{IndexEntry, ObjectIndex, ObjectIndexError};
pub use record::{Batch, CODEC_MAX, HEADER_BYTES, Header, HeaderError, NeedleHeader};
pub use replay::{Damage, Outcome, Replay, ScannedRecord};
pub use rows::RowKeys;
pub use scan::{CorruptRange, Step, Verified, resync, step, verify};
pub use scrub::{Scrub, ScrubError};
pub use seeds::{NeedleIdHash, Seeds};
pub use state::{State, StateError};
pub use stub::{STUB_CODEC, Stub};
pub use superblock::{SUPERBLOCK_BYTES, Superblock, SuperblockError};

/// Every record begins at a multiple of this.
pub const ALIGN_BYTES: usize = 8;

#[cfg(test)]
mod tests;
