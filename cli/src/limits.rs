//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

/// How long `hay cluster force-recover` waits for a supposedly lost member to respond.
pub const LOST_MEMBER_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of volumes that one command repairs, verifies or compacts.
pub const VOLUMES_PER_COMMAND_MAX: usize = 1_000;

/// Maximum number of volumes scanned concurrently for backups.
pub const BACKUP_SCANS_MAX: usize = 8;

/// Interval at which `hay volume move --wait` polls its job.
pub const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Chunks of one stream that are in memory at once, being read or sent.
pub const STREAM_CHUNKS_IN_FLIGHT: usize = 4;

/// How long the upload of a stream stays open after its command was killed. It counts against the quota
/// until then.
pub const STREAM_UPLOAD_TTL: Duration = Duration::from_secs(3_600);

/// Interval at which the upload of an idle stream is renewed. Well below [`STREAM_UPLOAD_TTL`].
pub const STREAM_RENEW_INTERVAL: Duration = Duration::from_secs(600);

/// Interval at which an empty non-blocking stream is polled.
pub const STREAM_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Linux's limit on the value of an extended attribute, and on a file's list of attribute names.
pub const EXTENDED_ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
