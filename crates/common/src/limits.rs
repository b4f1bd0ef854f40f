//! Limits shared by several crates. A limit that only one crate uses is in that crate's `limits.rs`.

use std::time::Duration;

/// One KiB, in bytes.
pub const KIB: usize = 1 << 10;
/// One MiB, in bytes.
pub const MIB: usize = 1 << 20;
/// One GiB, in bytes.
pub const GIB: u64 = 1 << 30;

// ---- contents and files ----

/// The default chunk size, and the largest that a needle may hold.
pub const CHUNK_BYTES_MAX: usize = 8 * MIB;
/// Maximum file size: 1,048,576 chunks of 8 MiB.
pub const FILE_BYTES_MAX: u64 = 8 << 40;
/// Maximum number of chunks in a file.
pub const FILE_CHUNKS_MAX: u32 = 1 << 20;
/// Maximum children of a manifest node. Two levels cover 8 TiB: 1,024 × 1,024 chunks of 8 MiB.
pub const MANIFEST_FANOUT: usize = 1024;
/// Maximum chunk references in one row of the metadata's `refs` table, and in an `AddReferences` command.
pub const REFS_PER_ROW_MAX: usize = 64;

// ---- paths and attributes ----

/// Maximum length of a path.
pub const PATH_BYTES_MAX: usize = 1024;
/// Maximum length of a path segment.
pub const SEGMENT_BYTES_MAX: usize = 255;
/// Maximum number of segments in a path.
pub const PATH_DEPTH_MAX: usize = 128;
/// Maximum length of a path that S3 creates for a key. The three limits above do not apply to such a path.
/// PostgreSQL cannot index much longer ones.
pub const STORED_PATH_BYTES_MAX: usize = 2048;
/// Maximum length of an S3 key.
pub const S3_KEY_BYTES_MAX: usize = 1024;
/// Maximum size of an entry's user metadata, counting names and values.
pub const USER_METADATA_BYTES_MAX: usize = 8 * KIB;
/// Maximum name-value pairs in an entry's user metadata.
pub const USER_METADATA_PAIRS_MAX: usize = 64;
/// Maximum length of a content type.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;
/// Maximum entries in a page of a listing.
pub const LIST_PAGE_MAX: usize = 10_000;
/// Default number of entries in a page of a listing.
pub const LIST_PAGE_DEFAULT: usize = 1000;

// ---- HTTP ----

/// Maximum connections per gateway.
pub const HTTP_CONNECTIONS_MAX: usize = 10_000;
/// Maximum requests in flight per gateway. Further requests get 503.
pub const HTTP_REQUESTS_MAX: usize = 2_048;
/// Time limit for receiving a request's headers.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Under a lower memory limit, buffers and caches are smaller than their defaults.
pub const FULL_SIZE_MEMORY_BYTES: u64 = GIB;
/// A gateway's total memory budget for upload buffers.
pub const CHUNK_BUDGET_BYTES: usize = 128 * MIB;
/// Maximum size of an archive's report of skipped files.
pub const ARCHIVE_SKIPPED_REPORT_BYTES_MAX: usize = 64 * KIB;
/// How long a client's `Idempotency-Key` is remembered.
pub const IDEMPOTENCY_KEY_TTL: Duration = Duration::from_secs(600);
/// The same for a put with the option `edit`, whose client may ask for its outcome after a long outage.
pub const EDIT_KEY_TTL: Duration = Duration::from_secs(7 * 24 * 3600);
/// How long locks exclude other holders without a renewal.
pub const LOCK_TTL: Duration = Duration::from_secs(30);
/// Separate ranges that one holder may lock in a file.
pub const LOCK_RANGES_MAX: usize = 64;
/// How long a handle lasts without a renewal.
pub const HANDLE_TTL: Duration = Duration::from_secs(300);
/// Maximum length of an `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;

// ---- internal RPC ----

/// Maximum size of an internal RPC message.
pub const RPC_MESSAGE_BYTES_MAX: usize = 4 * MIB;
/// Payload size of one message of a bulk stream.
pub const RPC_BULK_PART_BYTES: usize = MIB;
/// Default deadline of a small internal call.
pub const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// Deadline of a bulk stream.
pub const RPC_BULK_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum messages queued in an internal stream.
pub const RPC_STREAM_DEPTH: usize = 4;
/// Maximum items in a batched call.
pub const RPC_BATCH_ITEMS_MAX: usize = 512;

// ---- consensus ----

/// Maximum commands in a Raft proposal.
pub const PROPOSAL_COMMANDS_MAX: usize = 1024;
/// Maximum commands waiting to be proposed. Further commands fail as overloaded.
pub const PROPOSALS_QUEUED_MAX: usize = 8_192;
/// Size of a Raft log segment.
pub const LOG_SEGMENT_BYTES: u64 = 64 * MIB as u64;
/// Number of log entries between snapshots.
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 20_000;

// ---- filer ----

/// Number of replies stored per session, for deduplicating retries.
pub const SESSION_WINDOW: u64 = 4_096;

// ---- filer: garbage collection ----

/// Default grace period for which a copy must be unreferenced before it is deleted. It lets reads in progress
/// finish.
pub const GC_GRACE: Duration = Duration::from_secs(3600);

// ---- volumes ----

/// Maximum volume size: 2^32 offsets in units of 8 bytes.
pub const VOLUME_BYTES_MAX: u64 = 32 * GIB;
/// Space preallocated with zeros in a volume for small contents.
pub const PREALLOCATE_BYTES: u64 = 64 * MIB as u64;
/// Maximum size of a small content. Larger ones go to separate volumes, which are not preallocated.
pub const SMALL_CONTENT_BYTES_MAX: usize = 256 * KIB;
/// Maximum data in a needle: a chunk plus the overhead of compression or encryption.
pub const NEEDLE_BYTES_MAX: usize = CHUNK_BYTES_MAX + 64 * KIB;
/// Maximum appends queued for one volume.
pub const APPENDS_QUEUED_MAX: usize = 1_024;
/// Number of writable volumes of each size class on a disk.
pub const ACTIVE_VOLUMES_PER_CLASS: usize = 2;
/// A volume that is fuller than this percentage is left out of new leases.
pub const VOLUME_FULL_PERCENT: u64 = 95;

// ---- background jobs of volume servers ----

/// Default percentage of garbage at which a sealed volume is compacted.
pub const COMPACT_GARBAGE_PERCENT: u64 = 30;

// ---- free space ----

/// Below this much free space, writes fail with 507, so that the Raft log and RocksDB never hit ENOSPC.
pub const FREE_SPACE_RESERVE_BYTES: u64 = GIB;
/// Interval between checks of free space.
pub const FREE_SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

// ---- master ----

/// Interval between heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A server is considered dead after this long without a heartbeat.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum volumes in a write lease.
pub const WRITE_LEASE_VOLUMES_MAX: usize = 8;
/// Maximum volumes reported in one heartbeat message.
pub const HEARTBEAT_VOLUMES_MAX: usize = 4_096;
/// Free space above the reserve that a server needs to receive another volume.
pub const VOLUME_HEADROOM_BYTES: u64 = 256 * MIB as u64;
/// A command that a volume server has not carried out is resent after this long.
pub const COMMAND_RESEND_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum commands queued for one volume server.
pub const HEARTBEAT_COMMANDS_QUEUED_MAX: usize = 256;
/// Maximum volumes in a page of the volume map.
pub const VOLUME_MAP_PAGE_MAX: usize = 1_000;
/// Maximum length of a node's address, rack, zone or tier.
pub const NODE_TEXT_BYTES_MAX: usize = 255;

// ---- files ----

/// The open-file limit that a server requests from the kernel. A volume server keeps two or three files open
/// per volume.
pub const OPEN_FILES_TARGET: u64 = 524_288;

// ---- connections between processes ----

/// Maximum message size for calls that are multiplexed on a shared stream. Larger requests would delay the
/// others and use their own stream. Larger replies are split into pieces of this size.
pub const RPC_MULTIPLEXED_BYTES_MAX: usize = 64 * KIB;

// ---- gateway buffers ----

/// Percentage of the upload memory budget reserved for bodies that are still within `SMALL_BODY_BYTES_MAX`.
pub const CHUNK_BUDGET_SMALL_PERCENT: usize = 25;
/// Read-ahead budget shared by all downloads. A download that waits too long for it continues in pieces of
/// `DOWNLOAD_PIECE_BYTES`.
pub const DOWNLOAD_BUDGET_BYTES: usize = 32 * MIB;

// ---- filer: queries and background jobs ----

/// Entries per listing page of an archive. A filer usually builds so small a page without its blocking pool.
pub const LIST_PAGE_INLINE_MAX: usize = 100;
/// Maximum entries that a rename moves per commit. A larger rename continues in further commits.
pub const RENAME_BATCH_ENTRIES_MAX: usize = 1_000;
/// Maximum API keys per tenant, including its users' keys. The limit lets a single commit delete them all.
pub const KEYS_PER_TENANT_MAX: usize = 1_000;
/// Maximum lifetime of a bearer token issued for an API key.
pub const ISSUED_TOKEN_TTL_MAX: Duration = Duration::from_secs(12 * 3600);
/// Maximum users per tenant.
pub const USERS_PER_TENANT_MAX: usize = 10_000;
/// Maximum length of an external identity's issuer, and of its subject.
pub const IDENTITY_BYTES_MAX: usize = 255;

// ---- filer: shares between tenants ----

/// Maximum length of a share's password.
pub const SHARE_PASSWORD_BYTES_MAX: usize = 1_024;

// ---- clients of the internal services ----

/// Appends up to this size travel between servers as a single message, and use the timeouts for small
/// appends.
pub const APPEND_UNARY_BYTES_MAX: usize = MIB;
/// After a write to a volume fails, the client sends no writes to that volume for this long.
pub const VOLUME_AVOID_PERIOD: Duration = Duration::from_secs(30);
/// Maximum number of volumes that a client avoids at one time.
pub const VOLUMES_AVOIDED_MAX: usize = 64;

// ---- calls to a Raft group ----

/// How long a call keeps trying the members of a Raft group before it fails.
pub const GROUP_CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for one member before trying another, if there are others.
pub const GROUP_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

// ---- consensus: between members ----

/// A command that has not reached a quorum after this long fails with an unknown outcome.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// A learner can be promoted to voter when it lags by at most this many entries.
pub const RAFT_PROMOTE_LAG_MAX: u64 = 1_000;
/// A membership change that has not finished after this long fails with an unknown outcome.
pub const RAFT_CHANGE_TIMEOUT: Duration = Duration::from_secs(8);
/// Size of a large probe and of its reply. It exceeds a jumbo frame, so it fails on a link that loses large packets.
pub const PROBE_PADDING_BYTES: usize = 16 * KIB;

// ---- replication ----

/// Maximum replicas of a volume.
pub const REPLICAS_MAX: usize = 16;
/// Maximum length of a maintenance window, so that a forgotten one does not prevent repair for long.
pub const MAINTENANCE_WINDOW_MAX: Duration = Duration::from_hours(24);
/// Maximum number of volume ids in one request to change the replica count.
pub const REPLICA_CHANGE_VOLUMES_MAX: usize = 1_000;
/// A replica counts as failed if it does not sync a batch of small needles within this time.
pub const REPLICATE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a writer waits for a volume server to answer a small append. Longer than the server waits for its
/// replicas.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(9);
/// The server may have to wait for a replica call already in flight, and then for its own.
const _: () = assert!(APPEND_TIMEOUT.as_millis() > 2 * REPLICATE_TIMEOUT.as_millis());
/// After a volume server fails to replicate a write, the masters avoid it for new volumes for at least
/// this long.
pub const NODE_SUSPICION_PERIOD: Duration = Duration::from_secs(30);
/// A volume server gets no new volumes once its heartbeat stream has been closed for this long. A server must
/// also be silent for this long before another process can take over its id.
pub const HEARTBEAT_DISCONNECT_GRACE: Duration = Duration::from_secs(3);
/// Maximum needles in a page of a volume's needle listing.
pub const LIST_NEEDLES_PAGE_MAX: usize = 8_192;
/// Maximum consecutive failures to copy a replica to one server. After that, a new repair request picks
/// another server if there is one. A needle also counts as lost after this many failures to fetch it.
pub const FILL_FAILURES_MAX: u32 = 3;
/// Maximum volumes created by one command. Each server is also limited to `ACTIVE_VOLUMES_PER_CLASS_MAX`
/// writable volumes per size class.
pub const VOLUMES_PER_CREATE_MAX: usize = 64;
/// How long a request to create or seal volumes waits for the change to take effect.
pub const VOLUME_CHANGE_WAIT: Duration = Duration::from_secs(2);

// ---- change feeds ----

/// Default number of changes in a page. The maximum is [`LIST_PAGE_MAX`].
pub const CHANGES_PAGE_DEFAULT: usize = 1_000;
/// Interval at which a long poll for changes queries the filers again, since the leader may have changed.
pub const CHANGES_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A longer wait would make the client give up on the filer and try another.
const _: () = assert!(CHANGES_POLL_INTERVAL.as_millis() < GROUP_ATTEMPT_TIMEOUT.as_millis());
/// Maximum long polls for changes per gateway. The other half of the request permits stays free for other
/// requests.
pub const CHANGES_LONG_POLLS_MAX: usize = HTTP_REQUESTS_MAX / 2;
/// Size of a change-feed cursor.
pub const CHANGE_CURSOR_BYTES: usize = 16;

// ---- audit log ----

/// Default number of records in a page. The maximum is [`LIST_PAGE_MAX`].
pub const AUDIT_PAGE_DEFAULT: usize = 1_000;

// ---- metadata backups ----

/// Bytes of a backup that are read per call, and stored per needle.
pub const BACKUP_PIECE_BYTES: usize = MIB;

// ---- staged contents ----

/// Maximum size of a staged content: one that is stored in the metadata until a background job moves it to a
/// volume. Its bytes are part of the Raft command that stores it.
pub const STAGE_BYTES_MAX: u32 = 32 * KIB as u32;
/// A manifest page whose chunks are all staged must fit in an internal message.
const _: () = assert!(2 * REFS_PER_ROW_MAX * STAGE_BYTES_MAX as usize <= RPC_MESSAGE_BYTES_MAX);

// ---- resumable uploads ----
// A *piece* is the unit that a client sends (a "chunk" in the HTTP API). It is stored as one or more chunks.

/// Minimum piece size that a resumable upload may choose. The default is [`CHUNK_BYTES_MAX`].
pub const UPLOAD_PIECE_BYTES_MIN: usize = 256 * KIB;
/// Maximum piece size that a resumable upload may choose.
pub const UPLOAD_PIECE_BYTES_MAX: usize = 64 * MIB;
/// One command must be able to reference all chunks of one piece.
const _: () = assert!(UPLOAD_PIECE_BYTES_MAX.div_ceil(CHUNK_BYTES_MAX) <= REFS_PER_ROW_MAX);
/// The longest time that an upload may be kept after its last piece arrived.
pub const UPLOAD_TTL_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

// ---- content-defined chunking ----

/// The smallest content-defined chunk.
pub const CDC_CHUNK_BYTES_MIN: usize = MIB;

// ---- server-side concatenation ----

/// Maximum source files of one concatenation, since a single command lists them all.
pub const COMPOSED_PARTS_MAX: usize = 256;

/// Maximum parts of a file that is built from a base and its changed chunks.
pub const DELTA_PARTS_MAX: usize = 2_048;

/// Maximum files in a batch copy. They are copied by one command, which delays the others.
pub const BATCH_COPY_FILES_MAX: usize = 250;

// ---- tiers ----

/// Maximum tiering weight of a tenant. With weight n, each of its reads counts as n reads towards moving data
/// to a faster tier.
pub const TENANT_WEIGHT_MAX: u32 = 64;
/// Maximum value of `promote_reads`. The per-needle read counters saturate at about four times this.
pub const PROMOTE_READS_MAX: u32 = 1_000;

// ---- logging ----

/// Minimum time between two lines from one log statement of openraft.
pub const RAFT_LOG_LINE_INTERVAL: Duration = Duration::from_secs(10);
