//! Every limit of Haystore, with its unit. Nothing is unbounded; what bounds it stands here.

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
/// Entries removed by one recursive delete command.
pub const DELETE_BATCH_MAX: usize = 500;

// ---- HTTP ----

/// Bytes of all request headers together.
pub const HTTP_HEADER_BYTES_MAX: usize = 32 * KIB;
/// Request headers.
pub const HTTP_HEADERS_MAX: usize = 100;
/// Connections of one gateway.
pub const HTTP_CONNECTIONS_MAX: usize = 10_000;
/// Requests in work in one gateway; further ones are answered 503.
pub const HTTP_REQUESTS_MAX: usize = 2_048;
/// Bytes of a JSON body.
pub const HTTP_JSON_BYTES_MAX: usize = 64 * KIB;
/// A header block must arrive within this time.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// A body up to this size needs no chunk slot.
pub const SMALL_BODY_BYTES_MAX: usize = 64 * KIB;
/// Memory of all chunk slots of a gateway.
pub const CHUNK_BUDGET_BYTES: usize = 128 * MIB;
/// Chunks of one upload in flight at once.
pub const UPLOAD_CHUNKS_IN_FLIGHT: usize = 4;
/// Bytes that one download prefetches.
pub const DOWNLOAD_PREFETCH_BYTES: usize = 2 * MIB;
/// Ranges of a file that one request may ask for; a header that lists more is ignored.
pub const RANGES_MAX: usize = 64;
/// Ranges with no more than this between them are sent as one: what stands around a part is as long.
pub const RANGES_JOINED_BYTES: u64 = 128;
/// Archives that a gateway sends at once …
pub const ARCHIVES_MAX: usize = 64;
/// … each of which reads so many small files ahead.
pub const ARCHIVE_FILES_AHEAD: usize = 4;
/// What the zip files among them have to remember until their ends, together: some 100 bytes for each entry.
pub const ARCHIVE_INDEX_BYTES_MAX: usize = 16 * MIB;
/// Bytes of what an archive says of files that it lacks.
pub const ARCHIVE_LACKS_BYTES_MAX: usize = 64 * KIB;
/// A body that holds a chunk slot loses it below this rate …
pub const BODY_BYTES_PER_S_MIN: u64 = 4 * KIB as u64;
/// … over this window.
pub const BODY_RATE_WINDOW: Duration = Duration::from_secs(30);
/// How long a client's `Idempotency-Key` is remembered.
pub const IDEMPOTENCY_KEPT: Duration = Duration::from_secs(600);
/// Bytes of an `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;
/// Bytes of a bearer token.
pub const TOKEN_BYTES_MAX: usize = 512;
/// How long a graceful shutdown waits for what is in flight.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);

// ---- inner calls ----

/// Bytes of one inner message.
pub const RPC_MESSAGE_BYTES_MAX: usize = 4 * MIB;
/// Bytes of payload in one message of a bulk stream.
pub const RPC_BULK_PART_BYTES: usize = MIB;
/// Inner calls of one service in work at once; further ones are refused as overloaded.
pub const RPC_CALLS_MAX: usize = 8_192;
/// The deadline of a small inner call, unless the caller names one.
pub const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline of a bulk stream.
pub const RPC_BULK_TIMEOUT: Duration = Duration::from_secs(300);
/// Messages waiting in an inner stream.
pub const RPC_STREAM_DEPTH: usize = 4;
/// Items of one batched call.
pub const RPC_BATCH_ITEMS_MAX: usize = 512;
/// How long a role's credential is good.
pub const CREDENTIAL_TTL: Duration = Duration::from_secs(300);

// ---- consensus ----

/// Bytes of commands in one proposal.
pub const PROPOSAL_BYTES_MAX: usize = MIB;
/// Commands in one proposal.
pub const PROPOSAL_COMMANDS_MAX: usize = 1024;
/// Proposals that wait for their answers at once: one is synced while the one before it is applied. More would only make them smaller.
pub const PROPOSALS_IN_FLIGHT: usize = 2;
/// Entries of the log that are applied in one write: a member that comes back has many to apply, and what they change is in memory until
/// then.
pub const ENTRIES_APPLIED_AT_ONCE: usize = 16;
/// Commands waiting for a proposal; further ones are refused as overloaded.
pub const PROPOSALS_WAITING_MAX: usize = 8_192;
/// Bytes of one log segment.
pub const LOG_SEGMENT_BYTES: u64 = 64 * MIB as u64;
/// Bytes of one log record.
pub const LOG_RECORD_BYTES_MAX: usize = 4 * MIB;
/// Entries between two snapshots of the state.
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 20_000;
/// Bytes of log between two snapshots of the state, whichever comes first.
pub const SNAPSHOT_EVERY_LOG_BYTES: u64 = 512 * MIB as u64;
/// Entries kept in the log below a snapshot, for members that lag a little.
pub const LOG_ENTRIES_KEPT: u64 = 1_000;
/// No fewer entries are purged at once, as each time a small file is made durable.
pub const LOG_ENTRIES_PURGED_MIN: u64 = 256;
/// A member that lacks more than [`LOG_ENTRIES_KEPT`] and is heard has its leader keep the log until that has so many bytes …
pub const LOG_HELD_BYTES_MAX: u64 = 4 * GIB;
/// … or so many entries, each of which takes some 60 bytes of memory.
pub const LOG_HELD_ENTRIES_MAX: u64 = 1_000_000;
/// Bytes of the newest log entries that are kept in memory.
pub const LOG_CACHE_BYTES: usize = 16 * MIB;
/// Bytes of log entries sent to another member in one message.
pub const LOG_ENTRIES_SENT_BYTES: usize = 2 * MIB;
/// Bytes of the first log segment; each further one is four times as large, up to [`LOG_SEGMENT_BYTES`].
pub const LOG_SEGMENT_BYTES_FIRST: u64 = MIB as u64;
/// Emptied log segments that wait to be used again.
pub const LOG_SEGMENTS_SPARE: usize = 2;
/// Bytes of one command.
pub const COMMAND_BYTES_MAX: usize = 2 * MIB;
/// Reads waiting for one confirmation of leadership; further ones are refused as overloaded.
pub const READS_WAITING_MAX: usize = 8_192;
/// With durability `async` the log is synced this often.
pub const LOG_ASYNC_SYNC_EVERY: Duration = Duration::from_secs(1);

// ---- filer ----

/// Ingest sessions last at most this long, in log time.
pub const SESSION_TTL: Duration = Duration::from_secs(24 * 3600);
/// Answers kept for each session.
pub const SESSION_WINDOW: u64 = 4_096;
/// Sessions granted by one call.
pub const SESSIONS_PER_GRANT_MAX: u32 = 16;
/// Ingest sessions alive at once.
pub const SESSIONS_MAX: u64 = 4_096;
/// At that limit a session may be ended in favour of a new one if no command came in it for so long (log time).
pub const SESSION_IDLE_MIN: Duration = Duration::from_secs(3600);
/// An unpublished manifest is abandoned after this long without a batch.
pub const MANIFEST_TTL: Duration = Duration::from_secs(24 * 3600);
/// References dropped by one drain command.
pub const DRAIN_BATCH_MAX: usize = 1_024;
/// The log time may go ahead by at most this much in one tick.
pub const LOG_TIME_JUMP_MAX: Duration = Duration::from_secs(60);
/// While the log time catches up with the clock, lives are reckoned from a moment at most so far ahead of it.
pub const LOG_TIME_LEAD_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Log time ticks this often when nothing else does.
pub const LOG_TIME_TICK: Duration = Duration::from_secs(10);

// ---- filer, collection ----

/// How long no tenant may have pointed to a copy before it is removed, unless told otherwise: whoever was reading it has read it.
pub const GC_GRACE: Duration = Duration::from_secs(3600);
/// Copies that are condemned by one command, and needles deleted by one call. At most [`RPC_BATCH_ITEMS_MAX`].
pub const COLLECT_BATCH_MAX: usize = 512;
/// Commands that condemn copies before their needles are deleted: more of them are in one volume then.
pub const CONDEMNS_PER_ROUND: usize = 16;
/// The collector looks for work this often, where the grace is not shorter …
pub const COLLECT_EVERY: Duration = Duration::from_secs(30);
/// … and never more often than this.
pub const COLLECT_EVERY_MIN: Duration = Duration::from_millis(500);
/// Where nothing could be done it waits ever longer, up to this.
pub const COLLECT_AGAIN_MAX: Duration = Duration::from_secs(300);
/// After a piece of work the collector rests so many times as long as that took.
pub const COLLECT_REST_FACTOR: u32 = 1;
/// Between two looks for contents of which several tenants have copies.
pub const MERGE_EVERY: Duration = Duration::from_secs(3600);
/// Copies that can't be joined are read again after two hours, then after twice as long each time, up to this …
pub const MERGE_AGAIN_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// … for so many contents. Where there are more …
pub const MERGE_UNJOINED_MAX: usize = 64 * 1_024;
/// … so long passes between two looks at all.
pub const MERGE_EVERY_FULL: Duration = Duration::from_secs(24 * 3600);
/// Copies that are looked at in one step.
pub const MERGE_LOOK_MAX: usize = 4_096;
/// Copies of one content that are compared at once; further ones when these are joined.
pub const MERGE_COPIES_MAX: usize = 16;
/// Tenants that get another copy by one command.
pub const MERGE_HOLDERS_MAX: u32 = 256;
/// After each step the merger rests so many times as long as that took.
pub const MERGE_REST_FACTOR: u32 = 4;

/// What came with uploads that were refused, or broke off, counts against what a tenant may send for so long at least, and for twice as long at most …
pub const REFUSED_COUNTED: Duration = GC_GRACE;
/// … and with its files it may be twice the tenant's quota, or that and so many bytes more.
pub const REFUSED_BYTES_MIN: u64 = 256 * MIB as u64;

/// A needle that no record names is nobody's once it is older than this: no session lives so long that could bring a record of it, and no
/// clock is so wrong.
pub const STRAY_AGE: Duration = Duration::from_secs(2 * 24 * 3600);
/// Copies that are read by one call to see whether they are there.
pub const CHECK_COPIES_MAX: usize = 256;
/// … so many at once.
pub const CHECK_READS_MAX: usize = 8;
/// After each page the reconciler rests as long as that took, but no longer than this: whoever has asked waits for it.
pub const CHECK_REST_MAX: Duration = Duration::from_secs(1);

// ---- volumes ----

/// The largest volume: 2^32 offsets of 8 bytes.
pub const VOLUME_BYTES_MAX: u64 = 32 * GIB;
/// Bytes zeroed ahead in a volume of small contents.
pub const ZERO_AHEAD_BYTES: u64 = 64 * MIB as u64;
/// No more than were written to it so far, or than these: volumes are made by the dozen while writers wait for one of them.
pub const ZERO_AHEAD_BYTES_FIRST: u64 = 4 * MIB as u64;
/// Contents above this go to volumes of their own, which grow.
pub const SMALL_CONTENT_BYTES_MAX: usize = 256 * KIB;
/// Bytes of data of one needle: a chunk, and what a codec or a cipher adds to one.
pub const NEEDLE_BYTES_MAX: usize = CHUNK_BYTES_MAX + 64 * KIB;
/// Bytes of one group-committed append.
pub const APPEND_BATCH_BYTES_MAX: usize = 16 * MIB;
/// Appends waiting for one volume.
pub const APPENDS_WAITING_MAX: usize = 1_024;
/// Bytes of appends waiting for one volume.
pub const APPENDS_WAITING_BYTES_MAX: usize = 64 * MIB;
/// Bytes that one step of zeroing ahead dirties: a sync of an append at the same time waits for no more than these.
pub const ZERO_STEP_BYTES: u64 = 2 * MIB as u64;
/// Bytes that the append streams of one volume server hold at once; further ones wait.
pub const APPEND_STREAMS_BYTES_MAX: usize = 64 * MIB;
/// Of these, what is under way to one volume that other servers have too: while one of them is silent it is held for long, and
/// must leave room for volumes without that server.
pub const APPEND_STREAMS_VOLUME_BYTES_MAX: usize = APPEND_STREAMS_BYTES_MAX / 2;
/// A needle that had no room there would wait for ever.
const _: () = assert!(NEEDLE_BYTES_MAX <= APPEND_STREAMS_VOLUME_BYTES_MAX);
/// Bytes that the read streams of one volume server hold at once; further ones go on in smaller parts.
pub const READ_STREAMS_BYTES_MAX: usize = 64 * MIB;
/// Bytes of a long needle that are read at a time: what is copied and summed is still in the CPU's cache when it is sent.
pub const READ_PART_BYTES: usize = 256 * KIB;
/// Buffers for such parts that a volume server keeps for the next ones.
pub const READ_PARTS_SPARE: usize = 16;
/// Bytes of needles and answers that the batched reads of one volume server hold at once; further ones wait.
pub const READ_BATCHES_BYTES_MAX: usize = 64 * MIB;
/// How often a volume of durability async is synced.
pub const ASYNC_SYNC_EVERY: Duration = Duration::from_secs(1);
/// Bytes of tail that are replayed at open before a checkpoint is written anew.
pub const CHECKPOINT_EVERY_BYTES: u64 = 256 * MIB as u64;
/// A tail is so many times as long as the checkpoint that is written for it, but at most so many times the least tail.
pub const CHECKPOINT_TAIL_FACTOR: u64 = 4;
/// Bytes of a checkpoint that are read or written at a time, or those of one of its sections.
pub const CHECKPOINT_PIECE_BYTES: usize = MIB;
/// Bytes of cache of a needle index that is on disk, unless told otherwise.
pub const INDEX_CACHE_BYTES: usize = 4 * MIB;
/// Needles that came to a volume or went since its index on disk was last written; they are in memory until then.
pub const INDEX_CHANGES_MAX: usize = 16 * 1_024;
/// The same of a sealed volume: there are many more of them.
pub const INDEX_CHANGES_SEALED_MAX: usize = 1_024;
/// Rows of an index on disk that are read at a time.
pub const INDEX_SCAN_ROWS: usize = 4_096;
/// Active volumes of one class on one disk.
pub const ACTIVE_VOLUMES_PER_CLASS: usize = 2;
/// A volume is full for new leases above this share of its size, in percent.
pub const VOLUME_FULL_PERCENT: u64 = 95;
/// … which is at most this part of the smallest disk that it is on: while a volume is compacted the disk holds it twice …
pub const VOLUMES_PER_DISK_MIN: u64 = 64;
/// … and grows in proportion where a server has more volumes than this: each keeps files open, however little is left in it.
pub const VOLUMES_PER_DISK_MANY: u64 = 4_096;
/// A volume server sums up what it holds, and what its indexes take, this often.
pub const STORE_FIGURES_EVERY: Duration = Duration::from_secs(10);
/// Threads that do blocking reads of one volume server.
pub const BLOCKING_READS_MAX: usize = 64;

// ---- background work of volume servers ----

/// Bytes that background work moves on one server's disk in a second, unless told otherwise.
pub const CHORE_BYTES_PER_S: u64 = 32 * MIB as u64;
/// After a step of it the disk is left to others for at least so many times as long as the step took.
pub const CHORE_REST_FACTOR: u32 = 2;
/// Volumes are looked at this often for work that is due.
pub const CHORES_LOOK: Duration = Duration::from_secs(60);
/// Work that could not be done is tried again by itself after this long, and then, unless it only found no room, after twice as long each time …
pub const CHORE_AGAIN: Duration = Duration::from_secs(60);
/// … but no later than this.
pub const CHORE_AGAIN_MAX: Duration = Duration::from_secs(24 * 3600);
/// Bytes that one step of a compaction reads, a needle apart.
pub const COMPACT_STEP_BYTES: u64 = 4 * MIB as u64;
/// Damaged places of a volume that its compaction mends from other replicas. With more it is a matter for a repair.
pub const COMPACT_DAMAGED_MAX: usize = 1_000;
/// A sealed volume is compacted when so much of its file is garbage, in percent, unless told otherwise.
pub const COMPACT_GARBAGE_PERCENT: u64 = 30;
/// Every byte of a volume is read once in this time, unless told otherwise.
pub const SCRUB_EVERY: Duration = Duration::from_secs(14 * 24 * 3600);
/// After so many bytes it is written down how far that has come.
pub const SCRUB_NOTE_BYTES: u64 = 64 * MIB as u64;
/// Damaged needles of one volume whose places are remembered; there may be more.
pub const DAMAGED_NEEDLES_MAX: usize = 1_024;
/// A volume server that is asked for such work answers at once, or is not waited for any longer than this.
pub const CHORE_ASKED_WAIT: Duration = Duration::from_secs(3);

// ---- free space ----

/// Below this much free space writes are refused with 507, so that the log and RocksDB never meet ENOSPC.
pub const FREE_SPACE_RESERVE_BYTES: u64 = GIB;
/// … or, unless told otherwise, this part of the disk where that is more: half of it is for what is left of a volume while that is compacted, and
/// so a full disk has some 2,000 volumes.
pub const FREE_SPACE_RESERVE_PART: u64 = 1_400;
/// Free space is looked at this often.
pub const FREE_SPACE_CHECK: Duration = Duration::from_millis(500);

// ---- master ----

/// Heartbeats are sent this often.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// A server that was not heard of for this long is dead.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write lease is good.
pub const WRITE_LEASE_TTL: Duration = Duration::from_secs(60);
/// Volumes in one write lease.
pub const WRITE_LEASE_VOLUMES_MAX: usize = 8;
/// Volumes reported in one heartbeat message.
pub const HEARTBEAT_VOLUMES_MAX: usize = 4_096;
/// An active volume above this share of its size, in percent, gets a successor while it still takes appends.
pub const VOLUME_GROW_PERCENT: u64 = 85;
/// Active volumes of one class on one disk at most, those included that nobody can write to.
pub const ACTIVE_VOLUMES_PER_CLASS_MAX: usize = 8;
/// A node needs this much room above the reserve for another volume.
pub const VOLUME_ROOM_BYTES: u64 = 256 * MIB as u64;
/// A command to a volume server that was not followed is sent again after this long.
pub const HEARTBEAT_COMMAND_AGAIN: Duration = Duration::from_secs(5);
/// Commands waiting for one volume server.
pub const HEARTBEAT_COMMANDS_WAITING_MAX: usize = 256;
/// A request for a write lease waits this long for volumes that are being made.
pub const LEASE_GRANT_WAIT: Duration = Duration::from_secs(2);
/// Nodes in the registry.
pub const NODES_MAX: usize = 4_096;
/// Volumes in one page of the map.
pub const VOLUME_MAP_PAGE_MAX: usize = 1_000;
/// Bytes of a node's address, rack, zone or tier.
pub const NODE_TEXT_BYTES_MAX: usize = 255;
/// Volumes in the map.
pub const VOLUMES_MAX: usize = 1 << 20;
/// Masters that meet volumes of masters before them leave out so many ids beyond the highest that they see: servers that are not there may
/// have more.
pub const VOLUME_IDS_PASSED_OVER: u32 = 10_000;
/// Likewise epochs of a volume that was given by masters before them, or may have gone on without them.
pub const VOLUME_EPOCHS_PASSED_OVER: u64 = 1_000;
/// A member that is said to be lost has so long to answer, before another goes on alone.
pub const LOST_MEMBER_ASKED: Duration = Duration::from_secs(3);
/// Volumes that one call enters in the map which servers have and masters did not know.
pub const VOLUMES_ADOPTED_AT_ONCE: usize = 16_384;

// ---- files ----

/// The number of open files that a server asks the kernel for: a volume server keeps two or three for each volume.
pub const OPEN_FILES_WANTED: u64 = 524_288;

// ---- connections between processes ----

/// Bytes that an inner message may have beyond its payload: ids, paths, texts.
pub const RPC_ENVELOPE_BYTES: usize = 256 * KIB;
/// A client waits this much longer than the server's own deadline before it gives a silent server up.
pub const RPC_CLIENT_GRACE: Duration = Duration::from_secs(2);
/// A connection between processes must be there within this time.
pub const RPC_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A silent connection is asked this often whether it lives, and must answer as soon.
pub const RPC_KEEPALIVE: Duration = Duration::from_secs(10);
/// Bytes under way on one HTTP/2 stream before the receiver must have taken some.
pub const RPC_STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Bytes of an inner message that are handed to a connection whether it takes them now or not.
pub const RPC_UNPACED_BYTES_MAX: usize = 64 * KIB;
/// Bytes of one HTTP/2 frame of an inner call. With HTTP/2's own 16 KiB a chunk is 512 frames, each found, counted and handed on;
/// a connection may make its receiver hold so many bytes before anything is known of the call.
pub const RPC_FRAME_BYTES: u32 = 256 << 10;
/// Bytes under way on one HTTP/2 connection.
pub const RPC_CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Bytes of an inner call's message with which it shares a stream with others. Larger ones would hold those up, and have a stream of their
/// own; larger answers come in pieces of this size.
pub const RPC_CARRIED_BYTES_MAX: usize = 64 * KIB;
/// Bytes of such calls that wait for their connection. What comes while there are more has a stream of its own, too.
pub const RPC_CARRIED_WAITING_BYTES_MAX: usize = 4 * MIB;
/// Of the calls that a server finds on such a stream at once, so many are tried where they are read. Further ones are tasks of their own,
/// which other threads may take.
pub const RPC_CARRIED_TRIED_MAX: usize = 16;
/// After so many calls of one stream the other tasks of the process have their turn.
pub const RPC_CARRIED_TURN_MAX: usize = 256;
/// Verified tokens that a verifier remembers.
pub const VERIFIED_TOKENS_MAX: usize = 1_024;

// ---- gateway buffers ----

/// Of the chunk budget, the share of bodies that have not outgrown [`SMALL_BODY_BYTES_MAX`] yet, in percent.
pub const CHUNK_BUDGET_SMALL_PERCENT: usize = 25;
/// Of the chunk budget, the share that larger bodies take as they arrive, without a slot, in percent; the rest is slots.
pub const CHUNK_BUDGET_OPEN_PERCENT: usize = 25;
/// Of the chunk budget, the share for chunks that are being compressed, in percent: it is taken from the slots.
pub const CHUNK_BUDGET_CODING_PERCENT: usize = 12;
/// Buffers of whole chunks that are kept for the next ones, within the budget …
pub const CHUNK_BUFFERS_SPARE_MAX: usize = 2;
/// … until none was needed for so long.
pub const CHUNK_BUFFERS_KEPT: Duration = Duration::from_secs(1);
/// Chunks that are compressed on threads at once, and as many that are decoded: each has a context of some 200 KiB beside its
/// bytes. So many contexts are kept for the next ones.
pub const CODEC_CONTEXTS_MAX: usize = 8;
/// When buffers run short, a body that nothing came from for this long may lose its buffer.
pub const BODY_PRESSURE_IDLE: Duration = Duration::from_secs(1);
/// When slots run short, a body that nothing came from for this long gives its slot back and keeps its bytes.
pub const BODY_PARK_IDLE: Duration = Duration::from_millis(10);
/// Bytes that all downloads read ahead together; one that waits too long goes on with [`DOWNLOAD_PIECE_BYTES`].
pub const DOWNLOAD_BUDGET_BYTES: usize = 32 * MIB;
/// A piece that every download may hold, whatever others hold. What is no longer than this is read in one piece.
pub const DOWNLOAD_PIECE_BYTES: usize = 64 * KIB;
/// Chunks that all downloads know before they need them, so that whoever reads a long file gets all of it though it is removed meanwhile:
/// those of half a TiB, in some 9 MiB.
pub const DOWNLOAD_CHUNKS_KNOWN_MAX: usize = 64 * 1024;
/// Bytes of answers that were made as a whole and wait for their clients, of all together; those no longer than [`DOWNLOAD_PIECE_BYTES`] don't
/// count.
pub const ANSWERS_BYTES_MAX: usize = 64 * MIB;
/// A client that takes no byte of an answer for this long is cut off.
pub const HTTP_WRITE_STALL: Duration = Duration::from_secs(300);
/// Bytes of a refused body that are read and dropped, so that the client sees the answer.
pub const DRAINED_BODY_BYTES_MAX: usize = 64 * MIB;
/// How long the answer waits for the rest of a body that nobody wants: the connection can be used again then.
pub const UNREAD_BODY_PATIENCE: Duration = Duration::from_millis(100);
/// How long a refused body is read for.
pub const DRAINED_BODY_TIME: Duration = Duration::from_secs(5);
/// HTTP/2 streams of one connection.
pub const HTTP2_STREAMS_MAX: u32 = 64;
/// Bytes of a body that an HTTP/2 client may send ahead on one stream.
pub const HTTP2_STREAM_WINDOW_BYTES: u32 = 64 * KIB as u32;

// ---- filer, its queries and background ----

/// Rows forgotten by one expire command.
pub const EXPIRE_BATCH_MAX: usize = 1_024;
/// Bytes of entries in one page of a listing, whatever its limit: a page fits an inner message.
pub const LIST_PAGE_BYTES_MAX: usize = 2 * MIB;
/// Pages of listings above this many entries are made on the blocking pool.
pub const LIST_PAGE_INLINE_MAX: usize = 100;
/// A rename carries so many entries over in its own commit, and in each of those that follow where there are more.
pub const RENAME_AT_ONCE_MAX: usize = 1_000;
/// … but only so many bytes of them, the last one not counted: many such commands may be applied in one write.
pub const RENAME_AT_ONCE_BYTES: usize = 512 * KIB;
/// Where a directory might get too long a path by a rename, so many paths are looked at: everybody's commands wait for that.
pub const RENAME_CHECKED_MAX: usize = 10_000;
/// The background carries so many entries over in a command: everybody's wait for it.
pub const CARRIED_AT_ONCE: u32 = 250;
/// Renames of one tenant's directories that are done one after the other; further ones are refused.
pub const RENAMES_WAITING_MAX: usize = 16;
/// Large directories of one tenant that are carried over to their new names at once.
pub const RENAMES_UNDER_WAY_MAX: usize = 16;
/// Keys of one tenant, those of its users included: all of them go in the commit that deletes it.
pub const KEYS_PER_TENANT_MAX: usize = 1_000;
/// Secrets that one key had before, and that are still good.
pub const KEY_SECRETS_BEFORE_MAX: usize = 4;
/// Bytes of a sealed secret.
pub const SEALED_SECRET_BYTES_MAX: usize = 1_024;
/// How long the secret that a key had before is good, unless somebody says how long.
pub const KEY_OVERLAP_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// How long a bearer token is good that is issued for a key, unless somebody says how long.
pub const ISSUED_TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(3600);
/// … and at most.
pub const ISSUED_TOKEN_TTL_MAX: Duration = Duration::from_secs(12 * 3600);
/// Issuers of tokens that a gateway takes.
pub const OIDC_ISSUERS_MAX: usize = 8;
/// Bytes of a token that an issuer has signed.
pub const OIDC_TOKEN_BYTES_MAX: usize = 16 * KIB;
/// Bytes of each document that an issuer is asked for.
pub const OIDC_DOCUMENT_BYTES_MAX: usize = 256 * KIB;
/// Keys of one issuer; further ones are not looked at.
pub const OIDC_KEYS_MAX: usize = 64;
/// How long an issuer may take to tell its keys.
pub const OIDC_FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// An issuer is asked for its keys so often …
pub const OIDC_KEYS_FRESH: Duration = Duration::from_secs(600);
/// … and for one that is not among them no sooner than so long after it was last asked for such a one. Whoever shows one waits for that.
pub const OIDC_ASK_PAUSE: Duration = Duration::from_secs(1);
/// So long the keys of an issuer are good that does not tell them any more.
pub const OIDC_KEYS_KEPT: Duration = Duration::from_secs(24 * 3600);
/// Requests that wait for issuers to tell their keys.
pub const OIDC_WAITING_MAX: usize = 64;
/// So far the clocks of an issuer and of a gateway may differ.
pub const OIDC_LEEWAY: Duration = Duration::from_secs(60);
/// Users of one tenant.
pub const USERS_PER_TENANT_MAX: usize = 10_000;
/// Bytes of the name of an issuer of tokens, and of what it calls somebody.
pub const IDENTITY_BYTES_MAX: usize = 255;
/// Identities of one user: they are told all at once.
pub const IDENTITIES_PER_USER_MAX: usize = 8;
/// Identities of all users of one tenant: all of them change in the commit that suspends or deletes it.
pub const IDENTITIES_PER_TENANT_MAX: usize = 5_000;
/// Groups of one tenant: somebody may be in all of them, and each of his requests asks for that.
pub const GROUPS_PER_TENANT_MAX: usize = 1_000;
/// How long it is kept what tenants used on each day, unless told otherwise.
pub const USAGE_KEPT: Duration = Duration::from_secs(400 * 24 * 3600);
/// Days that one command ends of a tenant; those before are left out. The log time never jumps that far.
pub const USAGE_DAYS_ENDED_MAX: u64 = 400;
/// Days in one report of what a tenant used.
pub const USAGE_REPORT_DAYS_MAX: u64 = 1_100;
/// Days of tenants that are forgotten by one command.
pub const USAGE_FORGOTTEN_MAX: u32 = 1_000;
/// It is looked so often whether a day has ended, or tenants are charged otherwise: two rows are read.
pub const USAGE_LOOK_EVERY: Duration = Duration::from_secs(5);
/// Tenants whose meters one command has run: everybody waits for it.
pub const METERS_AT_ONCE: usize = 256;
/// So often it is reckoned who pays for contents that several tenants have, where they are charged so.
pub const RECKON_EVERY: Duration = Duration::from_secs(3600);
/// References of tenants to contents that are looked at in one snapshot for that.
pub const RECKON_LOOK_MAX: usize = 16 * 1_024;
/// After such a look it rests so many times as long as that took.
pub const RECKON_REST_FACTOR: u32 = 4;
/// What was found is noted so often: who leads next goes on from there.
pub const RECKON_NOTED_EVERY: Duration = Duration::from_secs(10);
/// Tenants in a report of who has a content.
pub const CONTENT_TENANTS_MAX: usize = 10_000;
/// Tenants in one status report.
pub const TENANTS_REPORTED_MAX: usize = 1_000;
/// Threads that do blocking reads of the metadata.
pub const METADATA_READS_MAX: usize = 16;
/// Bytes of RocksDB's memtables: most of them may be small contents that wait for their volume …
pub const MEMTABLE_PART_BYTES: usize = 4 * MIB;
/// … and there are so many at most, the one that is being written apart.
pub const MEMTABLE_PARTS_MAX: i32 = 12;
/// Where tenants have files of their own, the bytes of memtables: so many of this size at most …
pub const MEMTABLE_BYTES: usize = 10 * MIB;
/// … the one that is being written included.
pub const MEMTABLES_MAX: i32 = 3;
/// Tenants that have files of their own in a filer's metadata, where tenants do; the rows of further ones stand together.
pub const TENANT_FAMILIES_MAX: usize = 256;
/// Rows that the metadata's writer keeps in its own memory.
pub const HOT_ROWS_MAX: usize = 16 * 1_024;
/// Tuples of permissions that name one subject are kept together there up to so many.
pub const TUPLES_TOGETHER_MAX: usize = 32;

// ---- filer, shares between tenants ----

/// Shares of one tenant.
pub const SHARES_PER_TENANT_MAX: usize = 10_000;
/// Bytes of what is kept of them: all of it is looked at when another is made, and everybody's commands wait.
pub const SHARES_BYTES_MAX: usize = 4 * MIB;
/// Tenants that one share names.
pub const SHARE_TENANTS_MAX: usize = 64;
/// Tenants that belong to one shared namespace or are asked to: it is taken out of all their trees by one command.
pub const SPACE_MEMBERS_MAX: usize = 100;
/// Shared namespaces to which one tenant belongs, and again so many into which it is asked.
pub const SPACES_PER_TENANT_MAX: usize = 1_000;
/// Shared namespaces of one tenant into which another is asked and has not answered: nobody fills up what others may ask it.
pub const SPACE_INVITATIONS_FROM_ONE_MAX: usize = 20;
/// After so many wrong passwords in a row a share takes no more imports.
pub const SHARE_WRONG_PASSWORDS_MAX: u32 = 10;
/// Bytes of a share's password.
pub const SHARE_PASSWORD_BYTES_MAX: usize = 1_024;
/// Passwords of shares that one gateway hashes at once: each takes some tenths of a second of a processor.
pub const SHARE_PASSWORDS_AT_ONCE: usize = 1;
/// Requests of one gateway that wait for that, or are at it; further ones are answered 503.
pub const SHARE_PASSWORDS_WAITING_MAX: usize = 32;
/// An import brings so many files, directories and chunks in its own commit …
pub const IMPORT_AT_ONCE_MAX: u32 = 1_000;
/// … and where there are more, so many in each of those that follow: everybody's commands wait for it.
pub const IMPORTED_AT_ONCE: u32 = 250;
/// Imports of several commits that are remembered of one tenant.
pub const IMPORTS_KEPT_MAX: usize = 16;

// ---- filer, on PostgreSQL ----

/// Connections of one filer to its database.
pub const POSTGRES_CONNECTIONS_MAX: usize = POSTGRES_READS_MAX + POSTGRES_WRITES_MAX + 2;
/// Queries that look into the database at once; further ones wait.
pub const POSTGRES_READS_MAX: usize = 10;
/// Transactions that change something, of one filer at once; further ones wait.
pub const POSTGRES_WRITES_MAX: usize = 8;
/// Commands in one transaction. The more there are, the more likely is it that the database can't tell what they read from what others
/// write, and undoes them.
pub const POSTGRES_COMMANDS_MAX: usize = 16;
/// A transaction that lost against others so often is given up.
pub const POSTGRES_CONFLICTS_MAX: u32 = 12;
/// Rows that are read at once where many are wanted.
pub const POSTGRES_PAGE_ROWS_MAX: usize = 1_024;
/// A connection must be there after this long.
pub const POSTGRES_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// No statement takes longer, the wait for locks included; and no transaction is left alone for longer.
pub const POSTGRES_STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// On a connection that is silent for so long either end asks whether the other is still there …
pub const POSTGRES_KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// … again after each of these …
pub const POSTGRES_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// … and gives it up when so many questions had no answer.
pub const POSTGRES_KEEPALIVE_RETRIES: u32 = 3;
/// A filer that falls silent loses the background's work to another after this long.
pub const POSTGRES_LEASE: Duration = Duration::from_secs(15);
/// It is renewed this often.
pub const POSTGRES_LEASE_RENEWED: Duration = Duration::from_secs(3);

// ---- clients of the inner services ----

/// Volume servers that one client knows.
pub const PEERS_MAX: usize = 4_096;
/// Appends up to this many bytes go as one message from server to server, and are small ones in what is waited for.
pub const APPEND_UNARY_BYTES_MAX: usize = MIB;
/// Bytes of a content that a gateway puts into one message: until the server has it, they are in memory twice.
pub const APPEND_COPIED_BYTES_MAX: usize = 256 * KIB;
/// Volumes whose places a client remembers; beyond it starts anew.
pub const LOCATIONS_CACHED_MAX: usize = 65_536;
/// Volumes whose places are fetched by one call.
pub const LOCATIONS_PER_FETCH: u32 = 256;
/// A volume that could not be written to is not asked for again for this long.
pub const VOLUME_AVOIDED: Duration = Duration::from_secs(30);
/// Volumes that are avoided at once.
pub const VOLUMES_AVOIDED_MAX: usize = 64;
/// A writer waits this long for a first lease.
pub const LEASE_WAIT: Duration = Duration::from_secs(5);
/// Ingest sessions that one client works with at a time.
pub const SESSIONS_PER_CLIENT: usize = 4;

// ---- gateway, against those who hold on to things ----

/// Tokens of which a gateway remembers whose tenant's they are.
pub const CALLERS_KNOWN_MAX: usize = 16 * 1024;
/// Uploads whose bodies are being received, at once; further ones are answered 503.
pub const HTTP_BODIES_MAX: usize = 4_096;
/// A connection without requests is closed after this long.
pub const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// When all connections are taken, one that has rested for this long gives its place to who comes …
pub const HTTP_REST_MIN: Duration = Duration::from_secs(1);
/// … and so many do at once, those that have rested longest: looking for them takes time.
pub const HTTP_PLACES_CLEARED: usize = 64;
/// A body waits this long for room in the buffers before it is answered 503.
pub const BODY_ROOM_WAIT: Duration = Duration::from_secs(60);
/// Bytes of heads that are not complete yet, of all connections; beyond it only short heads are read on.
pub const HTTP_HEADS_BYTES_MAX: usize = 32 * MIB;
/// A head of no more bytes than this is read on whatever the others hold.
pub const HTTP_HEAD_SHORT_BYTES: usize = 4 * KIB;
/// When buffers run short, a body below this rate …
pub const BODY_PRESSURE_BYTES_PER_S: u64 = 64 * KIB as u64;
/// … over this window may lose its buffer.
pub const BODY_PRESSURE_WINDOW: Duration = Duration::from_secs(5);
/// A call goes on from member to member of a group for this long before its failure is told.
pub const GROUP_PATIENCE: Duration = Duration::from_secs(8);
/// A member that says nothing for this long is passed over where there are others.
pub const GROUP_TRY: Duration = Duration::from_secs(3);
/// Where every member answers from what it has, a newer answer is waited for this long after the first.
pub const GROUP_NEWER_WAIT: Duration = Duration::from_millis(50);
/// How long a role that stops waits for calls in flight; streams that never end are cut then.
pub const ROLE_STOP_GRACE: Duration = Duration::from_secs(5);
/// Connections at once for health and metrics of a role without HTTP of its own.
pub const OPERATIONS_CONNECTIONS_MAX: usize = 16;

// ---- gateway, bodies set aside ----

/// Bytes of half-received chunks that one gateway keeps in files while others need the memory.
pub const ASIDE_BYTES_MAX: usize = 1 << 30;
/// Half-received chunks that are written to files at once.
pub const ASIDE_WRITES_MAX: usize = 4;
/// A buffer below this many bytes is not worth a file while there are larger ones.
pub const ASIDE_WORTH_BYTES: usize = 8 * KIB;
/// The first buffer of a body after it was set aside: one that stalls again soon holds no more than this.
pub const ASIDE_TAIL_BYTES: usize = 4 * KIB;
/// Nothing is set aside when less than this would be left above the free-space reserve.
pub const ASIDE_SPARE_BYTES: u64 = 64 * MIB as u64;
/// After a buffer could not be set aside, none is tried for this long.
pub const ASIDE_PAUSE: Duration = Duration::from_secs(1);

// ---- consensus, between members ----

/// Members of one group, learners included.
pub const RAFT_MEMBERS_MAX: usize = 16;
/// Peers in a member's static list.
pub const RAFT_PEERS_MAX: usize = 16;
/// A command that no majority has taken after this long is given up: whether it is done is not known.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// A member that has lost the leadership waits this long for what becomes of its last proposal.
pub const PROPOSAL_LOST_GRACE: Duration = Duration::from_secs(1);
/// A read that no majority has confirmed after this long is given up.
pub const READ_CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// The first pause before a member that could not be reached is tried again; each further one is twice as long.
pub const RAFT_BACKOFF_FIRST: Duration = Duration::from_millis(25);
/// No such pause is longer.
pub const RAFT_BACKOFF_MAX: Duration = Duration::from_millis(400);
/// A new member looks at its peers this often until it belongs to a group.
pub const RAFT_FORMATION_EVERY: Duration = Duration::from_millis(250);
/// A new member's question to a peer is given up after this long.
pub const RAFT_FORMATION_TIMEOUT: Duration = Duration::from_secs(2);
/// After so many calls in a row without an answer the connection is made anew.
pub const RAFT_REDIAL_AFTER: u32 = 5;
/// A snapshot's transfer is broken off when nothing of it moved for this long.
pub const RAFT_SNAPSHOT_STALL: Duration = Duration::from_secs(30);
/// A receiver that installs a snapshot says so this often.
pub const RAFT_SNAPSHOT_ALIVE: Duration = Duration::from_secs(1);
/// Messages with entries that a member works on or has waiting; each is up to [`LOG_ENTRIES_SENT_BYTES`]. Further ones are
/// refused: a member whose disk hangs must not gather in memory what its leader sends again and again.
pub const RAFT_APPENDS_WAITING_MAX: usize = 2;
/// Other messages that a member works on or has waiting: heartbeats and requests for a vote.
pub const RAFT_CALLS_WAITING_MAX: usize = 64;
/// Files of one snapshot.
pub const RAFT_SNAPSHOT_FILES_MAX: u64 = 1 << 20;
/// Bytes of a snapshot file's name, with the directories below the snapshot's own.
pub const RAFT_SNAPSHOT_NAME_BYTES_MAX: usize = 1024;
/// A learner may become a voter when it lacks no more entries than this.
pub const RAFT_PROMOTE_LAG_MAX: u64 = 1_000;
/// A change of members that is not done after this long is given up: whether it is done is not known.
pub const RAFT_CHANGE_TIMEOUT: Duration = Duration::from_secs(8);
/// With a full disk the log looks for room this often.
pub const LOG_ROOM_CHECK: Duration = Duration::from_millis(200);
/// A snapshot for which the disk has no room is made again after this long.
pub const SNAPSHOT_ROOM_CHECK: Duration = Duration::from_secs(2);

// ---- replication ----

/// Servers that hold one volume.
pub const REPLICAS_MAX: usize = 16;
/// A replica that has not synced a batch of small needles within this time has failed.
pub const REPLICATE_TIMEOUT: Duration = Duration::from_secs(4);
/// A large needle has [`REPLICATE_TIMEOUT`] and the time that it takes at this rate, in bytes a second.
pub const REPLICATE_BYTES_PER_S_MIN: u64 = MIB as u64;
/// A writer gives a volume server up that has not answered a small append within this time: longer than the server
/// itself waits for its replicas.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(9);
/// The server may wait for a call that is under way to a replica, and then for its own.
const _: () = assert!(APPEND_TIMEOUT.as_millis() > 2 * REPLICATE_TIMEOUT.as_millis());
/// The same for a large needle.
pub const APPEND_BULK_TIMEOUT: Duration = Duration::from_secs(20);
/// A reader asks the next replica when one has not answered, or has sent nothing more, for this long.
pub const READ_REPLICA_TIMEOUT: Duration = Duration::from_secs(3);
/// A volume server that failed a call is asked last for this long.
pub const ADDRESS_AVOIDED: Duration = Duration::from_secs(10);
/// A volume server that failed as a replica gets no new volumes for this long.
pub const NODE_SUSPECTED: Duration = Duration::from_secs(30);
/// One that fails again and again, each time for twice as long, but no longer than this.
pub const NODE_SUSPECTED_MAX: Duration = Duration::from_secs(30 * 60);
/// A volume server with so many volumes that failed there gets no new ones until somebody has looked.
pub const NODE_FAILED_VOLUMES_MAX: usize = 16;
/// A volume server whose stream ended counts as gone for new volumes after this long; and one that speaks keeps its id
/// against another process with the same one until it was silent for this long.
pub const HEARTBEAT_GONE: Duration = Duration::from_secs(3);
/// Bytes that are read at a time where headers of needles are looked through.
pub const LIST_SCAN_BYTES: usize = 64 * KIB;
/// A page of names ends after so long, wherever it is: on a slow disk each may cost a read, and whoever asked waits for a call.
pub const LIST_PAGE_TIME: Duration = Duration::from_secs(2);
/// Small needles that are copied by one call: on a slow disk each may cost two reads.
pub const FILL_BATCH_ITEMS: usize = 64;
/// Names of needles in one page.
pub const LIST_NEEDLES_PAGE_MAX: usize = 8_192;
/// Volumes that one server fills at once; further ones wait for their masters to ask again.
pub const FILLS_AT_ONCE: usize = 1;
/// Above the reserve a fill leaves so much to writers; it is begun where it will leave [`VOLUME_ROOM_BYTES`], for they go on
/// meanwhile.
pub const FILL_ROOM_LEFT_BYTES: u64 = VOLUME_ROOM_BYTES / 2;
/// Bytes that a server copies in one second to fill volumes.
pub const FILL_BYTES_PER_S: u64 = 64 * MIB as u64;
/// A fill that failed is begun again after this long at most; the pause doubles from [`HEARTBEAT_COMMAND_AGAIN`] on.
pub const FILL_AGAIN_MAX: Duration = Duration::from_secs(60);
/// After so many failures in a row a repair that is asked for again looks for another server, where there is one; and what no
/// source could give so often counts as lost.
pub const FILL_FAILURES_MAX: u32 = 3;
/// Volumes that one command has repaired, verified or compacted.
pub const VOLUMES_ASKED_AT_ONCE: usize = 1_000;
/// Volumes that one command makes. Each server has [`ACTIVE_VOLUMES_PER_CLASS_MAX`] of a class at most.
pub const VOLUMES_CREATED_AT_ONCE: usize = 64;
/// Whoever asks for volumes to be made, or for one to be sealed, waits this long to see it done.
pub const VOLUME_CHANGE_WAIT: Duration = Duration::from_secs(2);
/// Needles that no source could give and that a fill remembers by name.
pub const FILL_UNREAD_MAX: usize = 10_000;
/// A volume that a living server could not create within this time is given up.
pub const VOLUME_CREATE_PATIENCE: Duration = Duration::from_secs(600);
/// By so much the clocks of two servers may differ: a credential is taken for this much longer than it says.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(2 * 3600);

/// Copies of a sealed volume that hold other needles for so long differ for another reason than deletes under way: they are
/// completed from each other.
pub const COPIES_EVENED_AFTER: Duration = Duration::from_secs(3600);
/// Where that does not help, people are told.
pub const COPIES_DIFFER_AFTER: Duration = Duration::from_secs(2 * 3600);

// ---- gRPC ports ----

/// Connections of one gRPC port; further ones wait in the kernel's queue.
pub const RPC_CONNECTIONS_MAX: usize = 4_096;
/// A new connection must say something within this time.
pub const RPC_FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

// ---- silent servers ----

/// A volume that has not answered a small append for this long is not waited for alone …
pub const HEDGE_AFTER: Duration = Duration::from_millis(700);
/// … and a large one may take as long as it does at this rate, in bytes a second, besides.
pub const HEDGE_BYTES_PER_S: u64 = 8 * MIB as u64;
/// Where none could be had, another volume is looked for this often.
pub const HEDGE_AGAIN: Duration = Duration::from_millis(50);
/// That all disks are full is believed of a lease that is no older than this.
pub const LEASE_BELIEVED: Duration = Duration::from_millis(100);
/// Where the lease has no other volume that could fare better, a newer one is asked for as soon as it is so old.
pub const LEASE_AGAIN: Duration = Duration::from_secs(1);
/// Further volumes that one append is tried on at the same time.
pub const HEDGES_PER_APPEND_MAX: usize = 2;
/// A replica that has not answered a small read for this long is not waited for alone.
pub const READ_HEDGE_AFTER: Duration = Duration::from_millis(500);
/// A server that a small read did not wait for is asked last for this long.
pub const READ_HEDGE_AVOIDED: Duration = Duration::from_secs(2);
/// One call in so many may be doubled in the long run.
pub const HEDGE_PER_CALLS: u32 = 10;
/// Doubled calls that are saved up while none is needed, a large one counted once for each MiB: all chunks that a gateway has
/// under way when a server falls silent may be tried on every further volume at once. They are not in memory twice for that.
pub const HEDGES_SAVED_MAX: u32 = (HEDGES_PER_APPEND_MAX * (CHUNK_BUDGET_BYTES / MIB)) as u32;

// ---- places of volumes, and who leads ----

/// What is known of a volume's places for longer than this is asked for anew, beside the reads: servers die and come back.
pub const LOCATIONS_KEPT: Duration = Duration::from_secs(30);
/// A reader waits this long for the masters to confirm a place; then any master's map has to do as it stands …
pub const LOCATE_PATIENCE: Duration = Duration::from_secs(1);
/// … and nobody waits for such a confirmation again for this long.
pub const LOCATE_CONFIRM_AGAIN: Duration = Duration::from_secs(5);
/// A read that fails for the moment is tried again for this long.
pub const READ_PATIENCE: Duration = Duration::from_secs(8);
/// Leaders that stand in no list of this process and are remembered.
pub const GROUP_LEARNED_MAX: usize = 4;

// ---- growth on servers in doubt ----

/// Volumes made on servers that failed, of which a leader remembers it.
pub const DOUBTFUL_VOLUMES_MAX: usize = 4_096;
/// When such a volume has failed, the next are made no sooner than this after it …
pub const GROWTH_PAUSE: Duration = Duration::from_secs(1);
/// … or twice as late each further time, but no later than this.
pub const GROWTH_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// … and half as late again for each such time that none was needed, but for no less than this.
pub const GROWTH_CALM: Duration = Duration::from_secs(60);
/// The leading master counts the volumes that somebody should look at this often.
pub const SURVEY_EVERY: Duration = Duration::from_secs(10);
/// Of a million volumes it looks at so many before it hears servers again.
pub const SURVEY_VOLUMES_AT_ONCE: usize = 16 * 1024;
/// Volumes named in the status of a cluster.
pub const STATUS_VOLUMES_MAX: usize = 16;

// ---- change feeds ----

/// How long changes of a tenant's tree are kept, in log time, unless told otherwise.
pub const CHANGES_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Changes in one page, unless asked otherwise; at most [`LIST_PAGE_MAX`].
pub const CHANGES_PAGE_DEFAULT: usize = 1_000;
/// Changes that are looked at for one page, whether they are wanted or not.
pub const CHANGES_SCANNED_MAX: usize = 10_000;
/// Changes that one command forgets.
pub const CHANGES_FORGOTTEN_MAX: usize = 4_096;
/// Whoever has seen all changes may wait so long for the next one …
pub const CHANGES_WAIT_MAX: Duration = Duration::from_secs(60);
/// … for which a filer is asked this often: another may lead by then.
pub const CHANGES_WAIT_STEP: Duration = Duration::from_secs(2);
/// A filer that says nothing for longer is passed over.
const _: () = assert!(CHANGES_WAIT_STEP.as_millis() < GROUP_TRY.as_millis());
/// Where others write what a filer reads, it looks this often for what changed: once for all who wait there.
pub const CHANGES_LOOK_EVERY: Duration = Duration::from_millis(500);
/// Pages of changes that a filer reads at once; further ones wait, so that those who follow busy trees leave room to all others.
pub const CHANGES_LOOKS_MAX: usize = 4;
const _: () = assert!(CHANGES_LOOKS_MAX < POSTGRES_READS_MAX && CHANGES_LOOKS_MAX < METADATA_READS_MAX);
/// Callers and places that a filer remembers because somebody waits there: some gateways full of them.
pub const CHANGES_QUIET_MAX: usize = 8 * CHANGES_WAITING_MAX;
/// Whoever waits asks again within this time.
pub const CHANGES_QUIET_KEPT: Duration = Duration::from_secs(10);
const _: () = assert!(CHANGES_WAIT_STEP.as_millis() * 2 < CHANGES_QUIET_KEPT.as_millis());
/// When a change comes, so long is waited for others, which then come in the same page.
pub const CHANGES_GATHERED: Duration = Duration::from_millis(20);
/// Requests of one gateway that wait for changes: as many places are left to others.
pub const CHANGES_WAITING_MAX: usize = HTTP_REQUESTS_MAX / 2;
/// Bytes of a place in a feed.
pub const CHANGE_CURSOR_BYTES: usize = 16;
/// Bytes of a gRPC request for a stream of changes: a path and a place.
pub const CHANGES_REQUEST_BYTES_MAX: usize = 8 * KIB;
/// Commands that forget changes, one after the other: then the log time moves on, and others have their turn.
pub const CHANGES_FORGETS_MAX: usize = 64;

// ---- audit log ----

/// How long records of the audit log are kept, in log time, unless told otherwise.
pub const AUDIT_KEPT: Duration = Duration::from_secs(365 * 24 * 3600);
/// Records that one command forgets.
pub const AUDIT_FORGOTTEN_MAX: usize = 1_024;
/// Records of what was refused that a tenant's log has at once: beyond them the oldest go, so that a flood never fills a disk.
pub const AUDIT_DENIALS_KEPT_MAX: u32 = 100_000;
/// The same for what tenants granted and revoked: they may do that as often as they like.
pub const AUDIT_PERMISSIONS_KEPT_MAX: u32 = 100_000;
/// The same for what they share and import: each import is told in the owner's log, too.
pub const AUDIT_SHARES_KEPT_MAX: u32 = 100_000;
/// The same for what others read in their trees, and once more for what they change there.
pub const AUDIT_GUESTS_KEPT_MAX: u32 = 100_000;
/// Whoever reads a file of another tenant once more within this time is told of once.
pub const AUDIT_READ_AGAIN: Duration = Duration::from_secs(3600);
/// Such readings that one command tells of.
pub const AUDIT_READS_TOGETHER_MAX: usize = 256;
/// Those that may wait for it; further readers wait before they say what they read.
pub const AUDIT_READS_WAITING_MAX: usize = 4_096;
/// Such readings that a filer remembers.
pub const AUDIT_READS_KNOWN_MAX: usize = 16 * 1_024;
/// What was refused is written down so long after the first …
pub const AUDIT_DENIALS_GATHERED: Duration = Duration::from_secs(1);
/// … and no sooner than this after the last time.
pub const AUDIT_DENIALS_EVERY: Duration = Duration::from_secs(60);
/// A filer that is being stopped tries so long to write down what it has refused.
pub const AUDIT_DENIALS_LAST_WAIT: Duration = Duration::from_secs(1);
/// Where chains end is told this often.
pub const AUDIT_HEADS_EVERY: Duration = Duration::from_secs(10 * 60);
/// Chains that are looked at by one query.
pub const AUDIT_CHAINS_AT_ONCE: usize = 1_000;
/// Records in one page, unless asked otherwise; at most [`LIST_PAGE_MAX`].
pub const AUDIT_PAGE_DEFAULT: usize = 1_000;
/// Records that are looked at for one page, whether they are wanted or not.
pub const AUDIT_SCANNED_MAX: usize = 10_000;
/// Groups of denials that are counted apart, by who asked, for what and why it was refused; beyond them only by the last two.
pub const AUDIT_DENIALS_MAX: usize = 64;
/// Bytes of what is kept of a path that was asked for and refused: whoever is refused chooses it.
pub const AUDIT_DENIED_OBJECT_BYTES_MAX: usize = 128;

// ---- backups of the metadata ----

/// What a backup needs is kept for so long, in log time, unless told otherwise.
pub const BACKUP_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Backups that are kept at once.
pub const BACKUPS_MAX: usize = 64;
/// Bytes of a backup that one call reads.
pub const BACKUP_PIECE_BYTES: usize = MIB;
/// Volumes that are looked through at once for backups.
pub const BACKUP_LOOKS_MAX: usize = 8;
/// Rows of a backup that nobody has read for so long, twice at most, are removed: they may be as large as the metadata.
pub const BACKUP_UNREAD: Duration = Duration::from_secs(3 * 3600);
/// A backup is given up whose snapshot is not there after this long: the disk may be full.
pub const BACKUP_SNAPSHOT_WAIT: Duration = Duration::from_secs(3600);

// ---- small contents in the metadata ----

/// Contents up to so many bytes come with the command that puts them, unless told otherwise …
pub const STAGE_BYTES_DEFAULT: u32 = 8 * KIB as u32;
/// … and no larger ones, whatever is told.
pub const STAGE_BYTES_MAX: u32 = 32 * KIB as u32;
/// A page of a manifest whose chunks are all staged fits an inner message.
const _: () = assert!(2 * REFS_PER_ROW_MAX * STAGE_BYTES_MAX as usize <= RPC_MESSAGE_BYTES_MAX);
/// Bytes that are staged at once. What comes beyond them goes to volumes by itself, until half of them are packed.
pub const STAGED_BYTES_MAX: u64 = 64 * MIB as u64;
/// Staged contents are looked for this often, and more often where more come than one call stores …
pub const PACK_EVERY: Duration = Duration::from_millis(500);
/// … and this often while they can't be stored.
pub const PACK_AGAIN: Duration = Duration::from_secs(1);
/// Bytes of contents that are stored by one call …
pub const PACK_BYTES: usize = MIB;
/// … and how many contents that may be. At most [`RPC_BATCH_ITEMS_MAX`].
pub const PACK_CONTENTS_MAX: usize = 512;

// ---- permissions ----

/// Steps from an object to whoever asks: each directory above it, each group in a group, each relation that follows from another. What
/// lies beyond gives nothing.
pub const PERMISSION_DEPTH_MAX: u32 = PATH_DEPTH_MAX as u32 + 32;
/// Groups, tenants and the like to which one relation to one object is granted.
pub const PERMISSION_BREADTH_MAX: u32 = 1_000;
/// Tuples that are read for one check, and looks for more. So many rows are looked at, too, for the groups that somebody is in and for what names these.
pub const PERMISSION_READS_MAX: u32 = 10_000;
/// Grants on one file or directory.
pub const GRANTS_PER_ENTRY_MAX: usize = 1_000;
/// Grants in one page of all that a tenant has made.
pub const GRANTS_LISTED_MAX: usize = 1_000;

// ---- uploads that take several requests ----

/// Such an upload comes in chunks of [`CHUNK_BYTES_MAX`], unless told otherwise: of so many bytes at least …
pub const UPLOAD_PIECE_BYTES_MIN: usize = 256 * KIB;
/// … and at most.
pub const UPLOAD_PIECE_BYTES_MAX: usize = 64 * MIB;
/// The chunks as which one is stored are taken by one command.
const _: () = assert!(UPLOAD_PIECE_BYTES_MAX.div_ceil(CHUNK_BYTES_MAX) <= REFS_PER_ROW_MAX);
/// How long an upload is kept after something of it has come, in log time, unless told otherwise …
pub const UPLOAD_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);
/// … and at most.
pub const UPLOAD_LIFE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// That is written down only where it adds so much.
pub const UPLOAD_RENEWED_AFTER: Duration = Duration::from_secs(3600);
/// What came of an upload is told to whoever asks again for so long.
pub const UPLOAD_ANSWER_KEPT: Duration = Duration::from_secs(24 * 3600);
/// Uploads of one principal that are under way in one tree.
pub const UPLOADS_PER_PRINCIPAL_MAX: usize = 1_000;
/// Bytes of what a protocol has to give back with an upload.
pub const UPLOAD_NOTE_BYTES_MAX: usize = 8 * KIB;
/// Uploads that become one file.
pub const UPLOAD_PARTS_MAX: usize = 256;
/// Rows of their chunks, with up to [`REFS_PER_ROW_MAX`] in each: all are carried over by one command, and everybody's wait for it.
pub const UPLOAD_JOINED_ROWS_MAX: usize = 2_048;
/// Chunks of an upload that are told at once.
pub const UPLOAD_PAGE_CHUNKS: usize = 32 * 1_024;
/// Ranges of an upload that one answer names.
pub const UPLOAD_RANGES_MAX: usize = 1_000;
/// How often an upload is completed anew into which something came meanwhile.
pub const UPLOAD_COMPLETED_AGAIN_MAX: usize = 8;

// ---- chunks that end where their content says so ----

/// Directories of one tree of which is said how files are cut there.
pub const CUT_DIRECTORIES_MAX: usize = 64;
/// Such a chunk has so many bytes at least …
pub const CUT_BYTES_MIN: usize = MIB;
/// … and most have about as many. None has more than [`CHUNK_BYTES_MAX`].
pub const CUT_BYTES_USUAL: usize = 2 * MIB;
/// So much of a file is cut so. Behind it chunks are full, and a file that is known to be longer has no others: there are only so many in one.
pub const CUT_FILE_BYTES_MAX: u64 = 1 << 40;
const _: () = assert!(CUT_FILE_BYTES_MAX / CUT_BYTES_MIN as u64 <= FILE_CHUNKS_MAX as u64);
/// A file that came by several requests is read once more for it, when it is complete, if it has no more bytes.
pub const CUT_ANEW_BYTES_MAX: u64 = 64 << 30;
/// So many files are at once by one gateway, and one of each tenant: the others wait.
pub const CUT_ANEW_AT_ONCE: usize = 2;

// ---- files made of others ----

/// Files of which one is made at once. One command names them all.
pub const COMPOSED_PARTS_MAX: usize = 256;
/// A smaller chunk becomes one with what comes beside it, so that many small appends don't make a file of crumbs.
pub const COMPOSED_CHUNK_BYTES_MIN: usize = MIB;
/// So many pages of a list of chunks are read at once, and counted by as many commands.
pub const COMPOSED_PAGES_AT_ONCE: u64 = 8;

// ---- encryption ----

/// Directories of one tree of which is said how contents are kept there. Every put looks through them.
pub const ENCRYPTED_DIRECTORIES_MAX: usize = 64;
/// Keys that gateways are given at once to work on.
pub const KEYS_AT_ONCE: usize = 256;
/// A gateway looks this often for keys to work on.
pub const KEYS_LOOKED_AT_EVERY: Duration = Duration::from_secs(10);
/// Secrets that a gateway has opened and keeps in memory.
pub const SECRETS_KNOWN_MAX: usize = 4_096;
/// For so long: whoever loses the right to use a master key loses what it opens.
pub const SECRETS_KNOWN: Duration = Duration::from_secs(300);
/// How long Vault may take to answer.
pub const VAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// Its answers are some hundred bytes.
pub const VAULT_ANSWER_BYTES_MAX: usize = 16 * KIB;

// ---- what tenants without a quota may have ----

/// Bytes of all files of a tenant: what every engine can count, PostgreSQL by signed numbers.
pub const TENANT_BYTES_MAX: u64 = i64::MAX as u64;
