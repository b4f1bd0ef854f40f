//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{KIB, MIB};

/// The default reserve is this fraction (1/n) of the disk, if that exceeds `FREE_SPACE_RESERVE_BYTES`. Half
/// of it is for the live data of a volume under compaction, so a full disk has about 2,000 volumes.
pub const FREE_SPACE_RESERVE_DIVISOR: u64 = 1_400;
/// A new directory of volumes reserves this fraction (1/n) of its free space, if that is more.
pub const NEW_RESERVE_DIVISOR: u64 = 40;
/// The limit of that reserve, which suffices to compact volumes of the largest size.
pub const NEW_RESERVE_BYTES_MAX: u64 = 50 << 30;

/// How long a stopping role waits for calls in flight before it closes the remaining streams.
pub const ROLE_STOP_GRACE: Duration = Duration::from_secs(5);
/// How long a stopping process waits for each answer about its last recovery point. It allows for an election.
pub const LAST_POINT_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server with corrupt metadata may take to shut down before it restarts anyway.
pub const RESTART_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long calls wait for a member of a group to open. After that, they are refused until it has.
pub const MEMBER_OPEN_GRACE: Duration = Duration::from_millis(200);
/// Maximum concurrent connections to the health and metrics port of a role other than the gateway.
pub const OPERATIONS_CONNECTIONS_MAX: usize = 16;

/// Maximum connections per gRPC port. Further ones wait in the kernel's accept queue.
pub const RPC_CONNECTIONS_MAX: usize = 4_096;

/// After starting, a role waits this long for its advertised name to lead to it before it reports ready anyway.
/// The DNS of Kubernetes caches answers for up to 30 s.
pub const OWN_ADDRESS_WAIT: Duration = Duration::from_secs(40);
/// Interval between a role's attempts to connect to its advertised name.
pub const OWN_ADDRESS_RETRY_INTERVAL: Duration = Duration::from_millis(250);

// ---- machines of a cluster ----

/// The replica count of a new cluster of `hay server --peers`, and the least that `hay cluster grow` sets.
pub const CLUSTER_REPLICAS: u8 = 2;
/// The replica count of a new single server whose directories can hold that many.
pub(crate) const MULTI_DISK_REPLICAS: u8 = 2;
/// The default interval of such a server's metadata backups.
pub(crate) const MULTI_DISK_BACKUP_EVERY: Duration = Duration::from_hours(1);
/// How long it keeps each. A backup delays the reuse of deleted files' space by this long.
pub(crate) const MULTI_DISK_BACKUP_KEEP: Duration = Duration::from_hours(3);
/// How long a machine waits for DNS while it looks for its own entry in `--peers`.
pub const PEER_LOOKUP_TIMEOUT: Duration = hay_dns::LOOKUP_TIMEOUT;
/// Interval at which a new machine checks whether its master has a group.
pub const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which a machine that is the only voter checks that no peer has a store of its own.
pub const OTHER_STORE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Connections that wait for a machine's gateway to accept them. tokio's listeners have as many.
pub const HTTP_BACKLOG: u32 = 1_024;

// ---- configuration files ----

/// Size limit for a configuration file, far above any realistic size.
pub const SETTINGS_BYTES_MAX: u64 = MIB as u64;

// ---- tier directories ----

/// The longest host name that a directory reports.
pub const HOST_BYTES_MAX: usize = 255;
/// The pause between two checks of a disk.
pub const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A disk that takes longer to answer a check has failed. Linux gives a disk command as long.
pub const DISK_PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause between attempts to open a directory that is readable but unusable.
pub const DISK_REOPEN_DELAY_MAX: Duration = Duration::from_secs(60);
/// A directory from before claims that was still written this long after it was copied has been moved, and is no copy.
pub const FRESH_COPY_USE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The smallest `max_size` of a tier.
pub const TIER_BYTES_MIN: u64 = 512 * MIB as u64;
/// Minimum part of `max_size` that must remain for volumes after subtracting the share for promoted copies.
pub const TIER_VOLUMES_BYTES_MIN: u64 = 96 * MIB as u64;
/// The default share of the hot tier's `max_size` for promoted copies.
pub const PROMOTED_PERCENT: u64 = 50;
/// The largest share of the hot tier's `max_size` for promoted copies.
pub const PROMOTED_PERCENT_MAX: u64 = 90;
/// A smaller share for promoted copies is rounded up to this.
pub const PROMOTED_BYTES_MIN: u64 = 16 * MIB as u64;
/// Without `max_size`, promoted copies get this fraction (1/n) of the file system.
pub const PROMOTED_DISK_DIVISOR: u64 = 10;
/// A directory with a `max_size` (a limited directory) needs this fraction (1/n) of its capacity free to
/// create a volume.
pub const NEW_VOLUME_SPACE_DIVISOR: u64 = 64;
/// Minimum free space that a directory needs to create a volume.
pub const NEW_VOLUME_SPACE_BYTES_MIN: u64 = 32 * MIB as u64;
/// The default reserve of a limited directory is this fraction (1/n) of its capacity.
pub const LIMITED_RESERVE_DIVISOR: u64 = 16;
/// The smallest default reserve of a limited directory.
pub const LIMITED_RESERVE_BYTES_MIN: u64 = 32 * MIB as u64;
/// `--free-space-reserve` applies to a limited directory only up to this fraction (1/n) of its capacity.
pub const LIMITED_RESERVE_CAP_DIVISOR: u64 = 4;
/// A volume preallocates at most this fraction (1/n) of the free space that is required to create a volume.
pub const ZERO_AHEAD_DIVISOR: u64 = 16;

// ---- size limits of directories ----

/// A file's length counts as a multiple of this.
pub const DISK_BLOCK_BYTES: u64 = 4 * KIB as u64;
/// The part of a size limit that is reserved for directory entries.
pub const DIRECTORY_SLACK_BYTES: u64 = MIB as u64;
/// A write that grows its file by at most this much is small, like those of state files and tombstones.
pub const SMALL_WRITE_BYTES_MAX: u64 = 256 * KIB as u64;
/// The part of a size limit that only small writes may use, so that a full directory can still be emptied.
pub const SMALL_WRITES_HEADROOM_BYTES: u64 = 2 * MIB as u64;
/// How much small writes may add to a directory that was found over its limit.
pub const OVERDRAFT_BYTES: u64 = 16 * MIB as u64;

/// Maximum size of a master key file, which has one line for each key.
pub const MASTER_KEY_FILE_BYTES_MAX: u64 = 1 << 20;

/// Disk space that each data directory holds back for a start on a full disk.
pub const BALLAST_BYTES: u64 = 32 << 20;
/// With less free space than this, a start also takes the space that the Raft logs have preallocated.
pub const START_FREE_BYTES_MIN: u64 = 2 << 20;

/// How long a server that has restored the cold volumes waits for the masters to hear of them.
pub(crate) const RESTORE_REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a process checks whether the masters have heard of a new server.
pub(crate) const REPORT_POLL: Duration = Duration::from_millis(50);

/// How often a process that waits for the upgrade of its cluster asks the masters and the database.
pub(crate) const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long it waits for a master's answer. A TLS connection and the call take five round trips.
pub(crate) const UPGRADE_CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Size limit for the `format`, credentials and tier files, which have few lines.
pub const DIRECTORY_FILE_BYTES_MAX: u64 = 64 << 10;

/// Size limit for the file with the PostgreSQL URL, which has one line.
pub const POSTGRES_URL_FILE_BYTES_MAX: u64 = 64 << 10;

/// The shortest root user in the drop-in mode, as in MinIO.
pub(crate) const ROOT_USER_BYTES_MIN: usize = 3;
/// The shortest root password in the drop-in mode, as in MinIO.
pub(crate) const ROOT_PASSWORD_BYTES_MIN: usize = 8;
/// The entries that the drop-in mode examines in its data directory, and below each subdirectory.
pub(crate) const DROP_IN_ENTRIES_MAX: usize = 10_000;

/// Time for which a message to systemd waits while its queue is full.
pub const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of `--otlp-headers-file`.
pub const OTLP_HEADERS_BYTES_MAX: u64 = 64 << 10;
