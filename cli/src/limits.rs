//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

/// How long `hay cluster force-recover` waits for a supposedly lost member to respond.
pub const LOST_MEMBER_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it waits for DNS before that. The resolver gives each dead name server 5 s, for each search domain.
pub const LOST_MEMBER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of volumes that one command repairs, verifies or compacts.
pub const VOLUMES_PER_COMMAND_MAX: usize = 1_000;

/// Maximum number of volumes scanned concurrently for backups.
pub const BACKUP_SCANS_MAX: usize = 8;

/// Interval at which `hay volume move --wait` polls its job.
pub const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Shortest pause between polls of a drain, of balancing or of a change of the replica count.
pub const FOLLOW_POLL_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Longest pause between those polls, which applies if they are slow.
pub const FOLLOW_POLL_INTERVAL_MAX: Duration = Duration::from_secs(3);

/// Minimum time between two lines about the progress of such work.
pub const FOLLOW_NOTE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a change of a cluster's machines waits while nothing advances, before it reports the obstacle.
pub const MACHINE_STALL_MAX: Duration = Duration::from_mins(1);

/// How long a wait for such work continues while the cluster does not answer.
pub const FOLLOW_OUTAGE_MAX: Duration = Duration::from_mins(10);

/// Pause between polls of a metadata scrub. Each poll also waits on the server for the scrub to end.
pub const METADATA_SCRUB_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long `hay cluster status` waits for filers that are not ready. It allows for one election.
pub const STATUS_OUTAGE_WAIT: Duration = Duration::from_secs(4);
/// How long it waits for the savings before it leaves them out.
pub const STATUS_SAVINGS_WAIT: Duration = Duration::from_secs(2);

/// Maximum size of a token on stdin.
pub const TOKEN_INPUT_BYTES_MAX: u64 = 64 << 10;

/// Maximum size of the document of `hay apply`, and of each file that it names.
pub const APPLY_FILE_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of a file with master keys or a password.
pub const SECRET_FILE_BYTES_MAX: u64 = 1 << 20;

/// Lost files that `hay fsck --cluster` and `hay volume abandon` list. `hay lost` lists all.
pub const LOST_FILES_SHOWN_MAX: usize = 1_000;
/// How long these commands wait for the filer's audit, which continues without them.
pub const LOSS_AUDIT_WAIT: Duration = Duration::from_secs(120);
/// Interval at which they ask whether it has ended.
pub const LOSS_AUDIT_POLL: Duration = Duration::from_millis(200);

/// `hay volume compact --wait` gives up on moves that have had a problem and no progress for this long.
pub const COMPACTION_STALL_MAX: Duration = Duration::from_secs(120);

/// Lowest accepted `--bandwidth`, in bytes per second. The server times out much slower clients.
pub const BANDWIDTH_MIN: u64 = 128 << 10;

/// Maximum differences that `hay diff --json` lists for a local side. All are counted.
pub const DIFFERENCES_LISTED_MAX: usize = 10_000;

/// Maximum number of unreadable contents that `hay fsck --cluster` lists.
pub const UNREADABLE_SAMPLE_MAX: usize = 100;

/// Size limit for the cursor file of `hay watch`, larger than any cursor.
pub const CURSOR_BYTES_MAX: u64 = 256;

/// How long `hay login` waits for the browser.
pub const SSO_TIMEOUT: Duration = Duration::from_secs(600);

/// Size limit for what the browser sends to `hay login`, including the cookies of other local servers.
pub const SSO_RESPONSE_BYTES_MAX: u64 = 256 << 10;

/// Connections that `hay login` serves at once.
pub const SSO_CONNECTIONS_MAX: usize = 16;
/// How long `hay logout` tries to revoke a sign-in.
pub const LOGOUT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of requests that `hay volume abandon` has in flight.
pub const ABANDON_REQUESTS_MAX: usize = 16;

/// Entries of a recursive listing that `hay tree` holds in memory.
pub const TREE_READ_AHEAD_ENTRIES_MAX: usize = 50_000;
