//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

/// How long `hay cluster go-on-alone` waits for a supposedly lost member to respond.
pub const LOST_MEMBER_ASKED: Duration = Duration::from_secs(3);

/// Maximum number of volumes that one command repairs, verifies or compacts.
pub const VOLUMES_ASKED_AT_ONCE: usize = 1_000;

/// Maximum number of volumes scanned concurrently for backups.
pub const BACKUP_LOOKS_MAX: usize = 8;

/// Interval at which `hay volume move --wait` polls its job.
pub const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(200);
