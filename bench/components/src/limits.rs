//! Limits of the component benchmarks.

use std::time::Duration;

/// Smallest `max_size` that the server accepts for a tier directory.
pub const TIER_BYTES_MIN: u64 = 512 << 20;
/// Smallest file of `tiers`. Below this, record headers would distort the shares of the tiers.
pub const TIERED_FILE_BYTES_MIN: u64 = 1 << 10;
/// Largest file of `tiers`. A file must be one needle, so that one GET counts as one read.
pub const TIERED_FILE_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of files, and of reads in one phase, of `tiers`. The trace is held in memory.
pub const TRACE_ITEMS_MAX: i64 = 100_000_000;
/// Maximum size of a recorded trace.
pub const TRACE_FILE_BYTES_MAX: u64 = 1 << 30;
/// Time for a server that the benchmark started to become ready.
pub const SERVER_START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for that server to answer an administrative request.
pub const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The benchmark fails if a volume move copies nothing for this long.
pub const MOVE_STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for the server's read counters, which are updated by heartbeat, to include a finished
/// phase.
pub const COUNTERS_TIMEOUT: Duration = Duration::from_secs(15);
/// Lines of the server's log that are shown after a failure.
pub const LOG_LINES_SHOWN_MAX: usize = 20;

/// Upper bound for `--needles`, more than any disk holds.
pub const NEEDLES_MAX: u64 = 1 << 40;
