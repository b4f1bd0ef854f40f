//! The volume format: superblock, records, scanning, replay, checkpoint, state file, scrub file and needle
//! index. This crate does no I/O.
//!
//! `docs/formats/volume.md` describes the format. Numbers are little endian and keys are big endian.

mod checkpoint;
mod codec;
mod head;
mod index;
mod limits;
mod needle;
mod record;
mod replay;
mod rows;
mod scan;
mod scrub;
mod seeds;
mod state;
mod stub;
mod sums;
mod superblock;

pub use checkpoint::{Checkpoint, CheckpointError, Section};
pub use index::{Candidates, Change, Changes, Differences, Entries, Index, Slot, Totals};
pub use needle::{Front, NeedleError};
pub use record::{Batch, CODEC_MAX, HEADER_BYTES, Header, HeaderError, NeedleHeader};
pub use replay::{Damage, Outcome, Replay, Seen};
pub use rows::RowKeys;
pub use scan::{Flaw, Step, Verified, resync, step, verify};
pub use scrub::{Scrub, ScrubError};
pub use seeds::{NameHash, Seeds};
pub use state::{State, StateError};
pub use stub::{STUB_CODEC, Stub};
pub use sums::{BLOCK_BYTES, FRONT_BYTES_MAX, Sums, front_len, record_len};
pub use superblock::{SUPERBLOCK_BYTES, Superblock, SuperblockError};

/// Every record begins at a multiple of this.
pub const ALIGN_BYTES: usize = 8;

#[cfg(test)]
mod tests;
