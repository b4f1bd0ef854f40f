//! Paces background work on a disk.

use std::time::Duration;

use crate::limits::MAINTENANCE_PAUSE_FACTOR;

/// The pause after a step. It enforces the rate limit, if there is one. It is longer after a slow step, which
/// suggests contention for the disk.
pub(crate) fn pause_after_step(moved_bytes: u64, elapsed: Duration, bytes_per_s: u64) -> Duration {
    let duration_at_limit = moved_bytes.saturating_mul(1_000_000).checked_div(bytes_per_s);
    let duration_at_limit = Duration::from_micros(duration_at_limit.unwrap_or_default());
    duration_at_limit.saturating_sub(elapsed).max(elapsed * MAINTENANCE_PAUSE_FACTOR)
}
