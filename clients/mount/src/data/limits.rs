//! The limits of the cache and of reading ahead.

use std::time::Duration;

/// The size of a block, which is also the largest file of a batch read.
pub(super) const BLOCK_BYTES: u64 = 1 << 20;
/// Blocks kept in memory.
pub(super) const MEMORY_BYTES_MAX: u64 = 128 << 20;
/// Chunks or batches that wait to be written to the disk.
pub(super) const WRITES_IN_FLIGHT: u32 = 8;
/// The cache leaves a tenth of its disk free for spill files and other programs, up to this much.
pub(super) const DISK_RESERVE_BYTES_MAX: u64 = 1 << 30;
/// Files that one eviction removes, which bounds its memory.
pub(super) const EVICTED_FILES_MAX: usize = 200_000;
/// A cache file's time of last use is updated at most this often.
pub(super) const TOUCH_INTERVAL: Duration = Duration::from_secs(60);

/// How far a sequential reader is read ahead.
pub(super) const READ_AHEAD_BYTES_MAX: u64 = 32 << 20;
/// Chunks and batches that are read ahead at once, over all files.
pub(super) const READ_AHEAD_IN_FLIGHT: usize = 8;
/// Files in one batch.
pub(super) const BATCH_FILES_MAX: usize = 128;
/// The listed size of the files in one batch.
pub(super) const BATCH_BYTES_MAX: u64 = 4 << 20;
/// Chunks that a prefetch reads at once.
pub(super) const PREFETCH_IN_FLIGHT: usize = 4;
/// Paths that a prefetch looks up at once.
pub(super) const LOOKUPS_IN_FLIGHT: usize = 16;

/// Listed files that are remembered to predict the next opens.
pub(super) const LISTED_FILES_MAX: usize = 200_000;
/// Files whose access check is remembered.
pub(super) const CHECKED_FILES_MAX: usize = 65_536;
/// Pages of the chunk list that an open file keeps. A page has up to 10,000 chunks.
pub(super) const CHUNK_PAGES_MAX: usize = 16;

/// The unit in which a random reader fetches a block.
pub(super) const PIECE_BYTES: u64 = 64 << 10;
/// A reader that has read more than this in sequence fetches whole blocks.
pub(super) const PIECE_RUN_BYTES_MAX: u64 = 256 << 10;
/// The longest sequence after a seek that counts as one record, which is not read ahead.
pub(super) const RECORD_BYTES_MAX: u64 = 8 << 20;
/// The sequential readers of one file that are told apart.
pub(super) const RUNS_MAX: usize = 32;
