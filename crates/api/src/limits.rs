//! The limits of query parameters. Limits that other crates enforce are in `hay_common::limits`.

use std::time::Duration;

/// Length of each list in a report of activity. The filer reports no more callers than this.
pub const ACTIVITY_ROWS_MAX: usize = 500;
/// Default length of those lists.
pub const ACTIVITY_ROWS_DEFAULT: usize = 20;
/// Longest retention of a backup: ten years.
pub const BACKUP_RETENTION_MAX: Duration = Duration::from_secs(10 * 366 * 24 * 3600);
/// Default retention of the data that a backup references, by the filer's replicated clock.
pub const BACKUP_RETENTION_S_DEFAULT: usize = 7 * 24 * 3600;
/// Maximum time that a request may wait for the next change.
pub const CHANGES_WAIT_MAX: Duration = Duration::from_secs(60);
/// Longest time for which a directory is promoted. A promotion cannot be ended early.
pub const PROMOTION_TIME_MAX: Duration = Duration::from_secs(31 * 24 * 3600);
/// Changes in a page of a path's history.
pub const HISTORY_PAGE_MAX: usize = 1_000;
/// Default size of such a page.
pub const HISTORY_PAGE_DEFAULT: usize = 100;
/// Default lifetime of a temporary token.
pub const ISSUED_TOKEN_TTL_S_DEFAULT: usize = 3600;
