//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

/// A member that is said to be lost has so long to answer, before another goes on alone.
pub const LOST_MEMBER_ASKED: Duration = Duration::from_secs(3);

/// Volumes that one command has repaired, verified or compacted.
pub const VOLUMES_ASKED_AT_ONCE: usize = 1_000;

/// Volumes that are looked through at once for backups.
pub const BACKUP_LOOKS_MAX: usize = 8;
