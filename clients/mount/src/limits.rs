//! The sizes and times that bound a mount.

use std::time::Duration;

/// How long metadata is cached without the change feed.
pub const METADATA_TTL: Duration = Duration::from_secs(1);
/// The same while the mount follows the feed.
pub const METADATA_TTL_WITH_FEED: Duration = Duration::from_secs(60);
/// How long the server holds a feed request that has no changes.
pub const FEED_WAIT: Duration = Duration::from_secs(20);
/// Lets changes accumulate, so that a busy writer does not cause a feed request for each file.
pub const FEED_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a failed feed request.
pub const FEED_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a successful write in a directory spares later opens the permission check.
pub const WRITABLE_TTL: Duration = Duration::from_secs(60);
/// How long requests fail at once after a timeout, so that queued calls do not each wait in turn.
pub const FAIL_FAST_TIME: Duration = Duration::from_millis(100);
/// The pause before a failed request is repeated.
pub const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How much longer than its timeout a request may take while the server answers probes.
pub const SLOW_REQUEST_TIME_MAX: Duration = Duration::from_secs(600);
/// How long a `close` looks for other descriptors of its file.
pub const PROC_SCAN_TIMEOUT: Duration = Duration::from_secs(1);

/// The size of the chunks that a writer uploads.
pub const CHUNK_BYTES: u64 = hay_common::limits::CHUNK_BYTES_MAX as u64;
/// Chunks in memory on their way to the server, for all files together.
pub const CHUNKS_IN_FLIGHT_MAX: usize = 6;
/// A changed file up to this size is sent whole, which takes one request instead of four.
pub const REWRITTEN_BYTES_MAX: u64 = 1 << 20;
/// The start of a file that always stays in the spill file, because writers often reread it.
pub const SPILL_KEPT_BYTES: u64 = 64 << 20;
/// Other streamed data stays while the disk's free space is this many times the spill file's size.
pub const SPILL_HEADROOM: u64 = 4;
/// The server's limit on the parts of one concatenation.
pub const PARTS_MAX: usize = 256;
/// Separate changed ranges in a draft. More force a commit.
pub const DIRTY_RANGES_MAX: usize = 100_000;
/// Unchanged data that is downloaded to keep a removed file open. A larger file gets a hidden name.
pub const ORPHAN_BYTES_MAX: u64 = 8 << 20;
/// How long the server keeps the chunks of an idle or killed writer.
pub const UPLOAD_TTL: Duration = Duration::from_secs(24 * 3600);
/// A commit's timeout grows by a second for this much of the file.
pub const COMMIT_BYTES_PER_SECOND_MIN: u64 = 64 << 20;
/// The longest target that Linux accepts.
pub const SYMLINK_BYTES_MAX: u64 = 4095;

/// The buffer size that `stat` recommends to programs.
pub const IO_BYTES: u32 = 128 << 10;
/// The largest write request of the kernel.
pub const WRITE_BYTES_MAX: u32 = 1 << 20;
/// The unit of the sizes that `df` gets.
pub const BLOCK_BYTES: u32 = 4096;
/// What `df` reports as available without a quota.
pub const UNLIMITED_BYTES: u64 = 1 << 50;
/// What `df` reports as free inodes.
pub const UNLIMITED_FILES: u64 = 1 << 30;
