//! Limits that several crates share. A limit that one crate uses is in the `limits.rs` of that crate.

use std::time::Duration;

/// One KiB, in bytes.
pub const KIB: usize = 1 << 10;
/// One MiB, in bytes.
pub const MIB: usize = 1 << 20;
/// One GiB, in bytes.
pub const GIB: u64 = 1 << 30;

// ---- contents and files ----

/// The default size of a chunk, and the largest a needle may hold.
pub const CHUNK_BYTES_MAX: usize = 8 * MIB;
/// The largest file: 1,048,576 chunks of 8 MiB.
pub const FILE_BYTES_MAX: u64 = 8 << 40;
/// The most chunks a file may have.
pub const FILE_CHUNKS_MAX: u32 = 1 << 20;
/// Children of one manifest node: 1,024 × 1,024 chunks of 8 MiB are 8 TiB in two levels.
pub const MANIFEST_FANOUT: usize = 1024;
/// Chunks in one `refs` row, and in one `AddReferences` command.
pub const REFS_PER_ROW_MAX: usize = 64;

// ---- paths and attributes ----

/// Bytes of a whole path.
pub const PATH_BYTES_MAX: usize = 1024;
/// Bytes of one path segment.
pub const SEGMENT_BYTES_MAX: usize = 255;
/// Segments of a path.
pub const PATH_DEPTH_MAX: usize = 128;
/// Bytes of user metadata of one entry, names and values together.
pub const USER_METADATA_BYTES_MAX: usize = 8 * KIB;
/// Pairs of user metadata of one entry.
pub const USER_METADATA_PAIRS_MAX: usize = 64;
/// Bytes of a content type.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;
/// Entries in one page of a listing, at most.
pub const LIST_PAGE_MAX: usize = 10_000;
/// Entries in one page of a listing, unless asked otherwise.
pub const LIST_PAGE_DEFAULT: usize = 1000;

// ---- HTTP ----

/// Connections of one gateway.
pub const HTTP_CONNECTIONS_MAX: usize = 10_000;
/// Requests in work in one gateway; further ones are answered 503.
pub const HTTP_REQUESTS_MAX: usize = 2_048;
/// A header block must arrive within this time.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Memory of all chunk slots of a gateway.
pub const CHUNK_BUDGET_BYTES: usize = 128 * MIB;
/// Bytes of what an archive says of files that it lacks.
pub const ARCHIVE_LACKS_BYTES_MAX: usize = 64 * KIB;
/// How long a client's `Idempotency-Key` is remembered.
pub const IDEMPOTENCY_KEPT: Duration = Duration::from_secs(600);
/// Bytes of an `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;

// ---- inner calls ----

/// Bytes of one inner message.
pub const RPC_MESSAGE_BYTES_MAX: usize = 4 * MIB;
/// Bytes of payload in one message of a bulk stream.
pub const RPC_BULK_PART_BYTES: usize = MIB;
/// The deadline of a small inner call, unless the caller names one.
pub const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline of a bulk stream.
pub const RPC_BULK_TIMEOUT: Duration = Duration::from_secs(300);
/// Messages waiting in an inner stream.
pub const RPC_STREAM_DEPTH: usize = 4;
/// Items of one batched call.
pub const RPC_BATCH_ITEMS_MAX: usize = 512;

// ---- consensus ----

/// Commands in one proposal.
pub const PROPOSAL_COMMANDS_MAX: usize = 1024;
/// Commands waiting for a proposal; further ones are refused as overloaded.
pub const PROPOSALS_WAITING_MAX: usize = 8_192;
/// Bytes of one log segment.
pub const LOG_SEGMENT_BYTES: u64 = 64 * MIB as u64;
/// Entries between two snapshots of the state.
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 20_000;

// ---- filer ----

/// Answers kept for each session.
pub const SESSION_WINDOW: u64 = 4_096;

// ---- filer, collection ----

/// How long no tenant may have pointed to a copy before it is removed, unless told otherwise: whoever was reading it has read it.
pub const GC_GRACE: Duration = Duration::from_secs(3600);

// ---- volumes ----

/// The largest volume: 2^32 offsets of 8 bytes.
pub const VOLUME_BYTES_MAX: u64 = 32 * GIB;
/// Bytes zeroed ahead in a volume of small contents.
pub const ZERO_AHEAD_BYTES: u64 = 64 * MIB as u64;
/// Contents above this go to volumes of their own, which grow.
pub const SMALL_CONTENT_BYTES_MAX: usize = 256 * KIB;
/// Bytes of data of one needle: a chunk, and what a codec or a cipher adds to one.
pub const NEEDLE_BYTES_MAX: usize = CHUNK_BYTES_MAX + 64 * KIB;
/// Appends waiting for one volume.
pub const APPENDS_WAITING_MAX: usize = 1_024;
/// Active volumes of one class on one disk.
pub const ACTIVE_VOLUMES_PER_CLASS: usize = 2;
/// A volume is full for new leases above this share of its size, in percent.
pub const VOLUME_FULL_PERCENT: u64 = 95;

// ---- background work of volume servers ----

/// A sealed volume is compacted when so much of its file is garbage, in percent, unless told otherwise.
pub const COMPACT_GARBAGE_PERCENT: u64 = 30;

// ---- free space ----

/// Below this much free space writes are refused with 507, so that the log and RocksDB never meet ENOSPC.
pub const FREE_SPACE_RESERVE_BYTES: u64 = GIB;
/// Free space is looked at this often.
pub const FREE_SPACE_CHECK: Duration = Duration::from_millis(500);

// ---- master ----

/// Heartbeats are sent this often.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// A server that was not heard of for this long is dead.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Volumes in one write lease.
pub const WRITE_LEASE_VOLUMES_MAX: usize = 8;
/// Volumes reported in one heartbeat message.
pub const HEARTBEAT_VOLUMES_MAX: usize = 4_096;
/// A node needs this much room above the reserve for another volume.
pub const VOLUME_ROOM_BYTES: u64 = 256 * MIB as u64;
/// A command to a volume server that was not followed is sent again after this long.
pub const HEARTBEAT_COMMAND_AGAIN: Duration = Duration::from_secs(5);
/// Commands waiting for one volume server.
pub const HEARTBEAT_COMMANDS_WAITING_MAX: usize = 256;
/// Volumes in one page of the map.
pub const VOLUME_MAP_PAGE_MAX: usize = 1_000;
/// Bytes of a node's address, rack, zone or tier.
pub const NODE_TEXT_BYTES_MAX: usize = 255;

// ---- files ----

/// The number of open files that a server asks the kernel for: a volume server keeps two or three for each volume.
pub const OPEN_FILES_WANTED: u64 = 524_288;

// ---- connections between processes ----

/// Bytes of an inner call's message with which it shares a stream with others. Larger ones would hold those up, and have a stream of their
/// own; larger answers come in pieces of this size.
pub const RPC_CARRIED_BYTES_MAX: usize = 64 * KIB;

// ---- gateway buffers ----

/// Of the chunk budget, the share of bodies that have not outgrown `SMALL_BODY_BYTES_MAX` yet, in percent.
pub const CHUNK_BUDGET_SMALL_PERCENT: usize = 25;
/// Bytes that all downloads read ahead together; one that waits too long goes on with `DOWNLOAD_PIECE_BYTES`.
pub const DOWNLOAD_BUDGET_BYTES: usize = 32 * MIB;

// ---- filer, its queries and background ----

/// Pages of listings above this many entries are made on the blocking pool.
pub const LIST_PAGE_INLINE_MAX: usize = 100;
/// A rename carries so many entries over in its own commit, and in each of those that follow where there are more.
pub const RENAME_AT_ONCE_MAX: usize = 1_000;
/// Keys of one tenant, those of its users included: all of them go in the commit that deletes it.
pub const KEYS_PER_TENANT_MAX: usize = 1_000;
/// The longest lifetime of a bearer token that is issued for a key.
pub const ISSUED_TOKEN_TTL_MAX: Duration = Duration::from_secs(12 * 3600);
/// Users of one tenant.
pub const USERS_PER_TENANT_MAX: usize = 10_000;
/// Bytes of the name of an issuer of tokens, and of what it calls somebody.
pub const IDENTITY_BYTES_MAX: usize = 255;

// ---- filer, shares between tenants ----

/// Bytes of a share's password.
pub const SHARE_PASSWORD_BYTES_MAX: usize = 1_024;

// ---- clients of the inner services ----

/// Appends up to this many bytes go as one message from server to server, and are small ones in what is waited for.
pub const APPEND_UNARY_BYTES_MAX: usize = MIB;
/// A volume that could not be written to is not asked for again for this long.
pub const VOLUME_AVOIDED: Duration = Duration::from_secs(30);
/// Volumes that are avoided at once.
pub const VOLUMES_AVOIDED_MAX: usize = 64;

// ---- gateway, against those who hold on to things ----

/// A call goes on from member to member of a group for this long before its failure is told.
pub const GROUP_PATIENCE: Duration = Duration::from_secs(8);
/// A member that says nothing for this long is passed over where there are others.
pub const GROUP_TRY: Duration = Duration::from_secs(3);

// ---- consensus, between members ----

/// A command that no majority has taken after this long is given up: whether it is done is not known.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// A learner may become a voter when it lacks no more entries than this.
pub const RAFT_PROMOTE_LAG_MAX: u64 = 1_000;
/// A change of members that is not done after this long is given up: whether it is done is not known.
pub const RAFT_CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

// ---- replication ----

/// Servers that hold one volume.
pub const REPLICAS_MAX: usize = 16;
/// A replica that has not synced a batch of small needles within this time has failed.
pub const REPLICATE_TIMEOUT: Duration = Duration::from_secs(4);
/// A writer gives a volume server up that has not answered a small append within this time: longer than the server
/// itself waits for its replicas.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(9);
/// The server may wait for a call that is under way to a replica, and then for its own.
const _: () = assert!(APPEND_TIMEOUT.as_millis() > 2 * REPLICATE_TIMEOUT.as_millis());
/// A volume server that failed as a replica gets no new volumes for this long.
pub const NODE_SUSPECTED: Duration = Duration::from_secs(30);
/// A volume server whose stream ended counts as gone for new volumes after this long; and one that speaks keeps its id
/// against another process with the same one until it was silent for this long.
pub const HEARTBEAT_GONE: Duration = Duration::from_secs(3);
/// Names of needles in one page.
pub const LIST_NEEDLES_PAGE_MAX: usize = 8_192;
/// After so many failures in a row a repair that is asked for again looks for another server, where there is one; and what no
/// source could give so often counts as lost.
pub const FILL_FAILURES_MAX: u32 = 3;
/// Volumes that one command makes. Each server has `ACTIVE_VOLUMES_PER_CLASS_MAX` of a class at most.
pub const VOLUMES_CREATED_AT_ONCE: usize = 64;
/// Whoever asks for volumes to be made, or for one to be sealed, waits this long to see it done.
pub const VOLUME_CHANGE_WAIT: Duration = Duration::from_secs(2);

// ---- change feeds ----

/// Changes in one page, unless asked otherwise; at most [`LIST_PAGE_MAX`].
pub const CHANGES_PAGE_DEFAULT: usize = 1_000;
/// How often a request that waits for a change asks the filers again. The leader may have changed.
pub const CHANGES_WAIT_STEP: Duration = Duration::from_secs(2);
/// A filer that says nothing for longer is passed over.
const _: () = assert!(CHANGES_WAIT_STEP.as_millis() < GROUP_TRY.as_millis());
/// Requests of one gateway that wait for changes: as many places are left to others.
pub const CHANGES_WAITING_MAX: usize = HTTP_REQUESTS_MAX / 2;
/// Bytes of a place in a feed.
pub const CHANGE_CURSOR_BYTES: usize = 16;

// ---- audit log ----

/// Records in one page, unless asked otherwise; at most [`LIST_PAGE_MAX`].
pub const AUDIT_PAGE_DEFAULT: usize = 1_000;
/// Groups of denials that are counted apart, by who asked, for what and why it was refused; beyond them only by the last two.
pub const AUDIT_DENIALS_MAX: usize = 64;
/// Bytes of what is kept of a path that was asked for and refused: whoever is refused chooses it.
pub const AUDIT_DENIED_OBJECT_BYTES_MAX: usize = 128;

// ---- backups of the metadata ----

/// Bytes of a backup that one call reads.
pub const BACKUP_PIECE_BYTES: usize = MIB;

// ---- small contents in the metadata ----

/// The largest content that may be sent with the command that stores it.
pub const STAGE_BYTES_MAX: u32 = 32 * KIB as u32;
/// A page of a manifest whose chunks are all staged fits an inner message.
const _: () = assert!(2 * REFS_PER_ROW_MAX * STAGE_BYTES_MAX as usize <= RPC_MESSAGE_BYTES_MAX);

// ---- uploads that take several requests ----

/// Such an upload comes in chunks of [`CHUNK_BYTES_MAX`], unless told otherwise: of so many bytes at least …
pub const UPLOAD_PIECE_BYTES_MIN: usize = 256 * KIB;
/// … and at most.
pub const UPLOAD_PIECE_BYTES_MAX: usize = 64 * MIB;
/// The chunks as which one is stored are taken by one command.
const _: () = assert!(UPLOAD_PIECE_BYTES_MAX.div_ceil(CHUNK_BYTES_MAX) <= REFS_PER_ROW_MAX);
/// The longest time that an upload may be kept after its last piece arrived.
pub const UPLOAD_LIFE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

// ---- chunks that end where their content says so ----

/// The smallest content-defined chunk.
pub const CUT_BYTES_MIN: usize = MIB;

// ---- files made of others ----

/// Files of which one is made at once. One command names them all.
pub const COMPOSED_PARTS_MAX: usize = 256;
