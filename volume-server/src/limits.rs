//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::ops::RangeInclusive;
use std::time::Duration;

use hay_common::limits::{HEARTBEAT_INTERVAL, KIB, MIB, NEEDLE_BYTES_MAX};

// ---- volumes ----

/// A volume is zeroed ahead by at most its written size, or by this much if that is more. Volumes are
/// created by the dozen while writers wait for one of them.
pub const ZERO_AHEAD_BYTES_INITIAL: u64 = 4 * MIB as u64;
/// Maximum size of one group commit.
pub const APPEND_BATCH_BYTES_MAX: usize = 16 * MIB;
/// A synced batch of large needles bypasses the page cache from this size on.
pub const DIRECT_BATCH_BYTES_MIN: u64 = MIB as u64;
/// Bytes of a batch that one buffer for direct writes holds.
pub const DIRECT_BUFFER_BYTES: usize = 256 * KIB;
/// Extra bytes of such a buffer, for aligning it in memory.
pub const DIRECT_BUFFER_SLACK_BYTES: usize = 4 * KIB;
/// The number of those buffers in a store: enough for four chunks of 4 MiB with their headers.
pub const DIRECT_BUFFERS_MAX: usize = 68;
/// Maximum bytes of appends queued for one volume.
pub const APPENDS_WAITING_BYTES_MAX: usize = 64 * MIB;
/// Bytes written by one step of zeroing. A concurrent append's sync waits for at most this much.
pub const ZERO_STEP_BYTES: u64 = 2 * MIB as u64;
/// Memory budget for the append streams of one server. Further streams wait.
pub const APPEND_STREAMS_BYTES_MAX: usize = 64 * MIB;
/// The share of that budget for one replicated volume. An unresponsive replica ties it up for a long time, so
/// some must remain for volumes on other servers.
pub const APPEND_STREAMS_VOLUME_BYTES_MAX: usize = APPEND_STREAMS_BYTES_MAX / 2;
/// A needle larger than that share would wait forever. A memory limit can halve the share.
const _: () = assert!(NEEDLE_BYTES_MAX <= APPEND_STREAMS_VOLUME_BYTES_MAX / 2);
/// Memory budget for the read streams of one server. Further streams use smaller parts.
pub const READ_STREAMS_BYTES_MAX: usize = 64 * MIB;
/// The part size for reading a large needle. A part is still in the CPU cache when it is sent, after being
/// copied and checksummed.
pub const READ_PART_BYTES: usize = 256 * KIB;
/// The number of part buffers that a server keeps for reuse.
pub const READ_PART_BUFFERS_POOLED: usize = 16;
/// Memory budget for the needles and replies of one server's batched reads. Further batches wait.
pub const READ_BATCHES_BYTES_MAX: usize = 64 * MIB;
/// The sync interval of a volume with async durability.
pub const ASYNC_SYNC_EVERY: Duration = Duration::from_secs(1);
/// Minimum growth of a volume since its last checkpoint before a new one is written. Opening the volume
/// replays this tail.
pub const CHECKPOINT_EVERY_BYTES: u64 = 256 * MIB as u64;
/// A checkpoint is due when the tail is this many times the checkpoint's size, capped at this many times
/// `CHECKPOINT_EVERY_BYTES`.
pub const CHECKPOINT_TAIL_FACTOR: u64 = 4;
/// Bytes of a checkpoint that are read or written at a time, unless one section is larger.
pub const CHECKPOINT_PIECE_BYTES: usize = MIB;
/// Default cache size of an on-disk needle index.
pub const INDEX_CACHE_BYTES: usize = 4 * MIB;
/// Maximum insertions and removals per volume that are held in memory before the on-disk index is written.
pub const INDEX_CHANGES_MAX: usize = 16 * 1_024;
/// Like `INDEX_CHANGES_MAX`, for a sealed volume. It is lower because most volumes are sealed.
pub const INDEX_CHANGES_SEALED_MAX: usize = 1_024;
/// Rows read at a time when scanning an on-disk index.
pub const INDEX_SCAN_ROWS: usize = 4_096;
/// How often a server recomputes its totals of stored data and index size.
pub const STORE_STATS_EVERY: Duration = Duration::from_secs(10);
/// Interval at which the store checks whether a probe of its disk is due.
pub const DISK_PROBE_CHECK_EVERY: Duration = Duration::from_secs(2);
/// Maximum threads doing blocking reads on one server.
pub const BLOCKING_READS_MAX: usize = 64;

// ---- maintenance: compaction and scrubbing ----

/// Default disk rate limit for one server's maintenance tasks.
pub const MAINTENANCE_BYTES_PER_S: u64 = 32 * MIB as u64;
/// After each step, a maintenance task sleeps for at least this multiple of the step's duration.
pub const MAINTENANCE_PAUSE_FACTOR: u32 = 2;
/// How often the volumes are checked for due maintenance tasks.
pub const MAINTENANCE_POLL: Duration = Duration::from_secs(60);
/// Like `MAINTENANCE_POLL`, while the disk is nearly full.
pub const MAINTENANCE_POLL_WHEN_FULL: Duration = Duration::from_secs(1);
/// The initial retry delay of a failed maintenance task. It doubles with each failure, unless the task only
/// lacked free space.
pub const MAINTENANCE_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The maximum retry delay of a failed maintenance task.
pub const MAINTENANCE_RETRY_DELAY_MAX: Duration = Duration::from_secs(24 * 3600);
/// Bytes read by one compaction step, unless a single needle needs more.
pub const COMPACT_STEP_BYTES: u64 = 4 * MIB as u64;
/// A compaction seeks past a range of deleted needles from this size on.
pub const COMPACT_SKIP_BYTES_MIN: u64 = 64 * KIB as u64;
/// Such a seek counts as this many bytes towards the size of a step and the rate limit.
pub const COMPACT_SKIP_COST_BYTES: u64 = 32 * KIB as u64;
/// The tombstones that a compaction loads to find those ranges, at four bytes each.
pub const COMPACT_TOMBSTONES_MAX: usize = 1 << 22;
/// Maximum corrupt locations that a compaction fixes from other replicas. A volume with more needs a repair.
pub const COMPACT_DAMAGED_MAX: usize = 1_000;
/// Default interval between scrubs of a volume.
pub const SCRUB_EVERY: Duration = Duration::from_secs(14 * 24 * 3600);
/// The status warns of a volume whose last scrub is older than this many intervals.
pub const SCRUB_LATE_INTERVALS: u32 = 2;
/// It does not warn before that scrub is this old.
pub const SCRUB_LATE_AGE_MIN: Duration = Duration::from_hours(1);
/// A scrub saves its progress after this many bytes.
pub const SCRUB_SAVE_BYTES: u64 = 64 * MIB as u64;

// ---- replication and fills (copying a replica from other servers) ----

/// The timeout for replicating a large needle is `REPLICATE_TIMEOUT` plus its transfer time at this rate.
pub const REPLICATE_BYTES_PER_S_MIN: u64 = MIB as u64;
/// Bytes read at a time when scanning needle headers.
pub const LIST_SCAN_BYTES: usize = 64 * KIB;
/// Time limit for building one page of names. On a slow disk each name may cost a read, and the caller is
/// waiting for the reply.
pub const LIST_PAGE_TIME: Duration = Duration::from_secs(2);
/// Small needles copied per call. On a slow disk each may cost two reads.
pub const FILL_BATCH_ITEMS: usize = 64;
/// Concurrent fills per server. Further ones are skipped until the masters repeat the command.
pub const CONCURRENT_FILLS_MAX: usize = 1;
/// The rate that a repair keeps however busy its server is, unless the masters send a limit.
pub const FILL_BYTES_PER_S: u64 = 64 * MIB as u64;
/// A repair yields fully to this many requests a second by clients, which is about what a hard disk serves.
pub const BUSY_REQUESTS_PER_S: u64 = 100;
/// How often a repair asks its source how busy it is.
pub const COPY_SOURCE_POLL: Duration = Duration::from_secs(1);
/// The maximum retry delay of a failed fill. The delay starts at `COMMAND_RESEND_INTERVAL` and doubles.
pub const FILL_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// Maximum number of unreadable needles that a fill tracks by name.
pub const FILL_UNREADABLE_MAX: usize = 10_000;

// ---- tiers ----

/// An object is uploaded once its needles reach this size. Tests use a small size, so that a volume has
/// several objects.
pub const OBJECT_BYTES: usize = if cfg!(test) { 64 * KIB } else { 16 * MIB };
/// An object is also uploaded once it has this many needles.
pub const OBJECT_NEEDLES_MAX: usize = 32 * 1_024;
/// Maximum size of one request that fetches several neighbouring needles from an object.
pub const FETCH_BYTES_MAX: u64 = 8 * MIB as u64;
/// Needles that are at most this far apart in an object are fetched in one request.
pub const FETCH_GAP_BYTES_MAX: u64 = 64 * KIB as u64;
/// Memory budget for reads from the bucket, and separately for reads of promoted copies.
pub const TIER_READS_BYTES_MAX: usize = 64 * MIB;
/// Concurrent bucket requests of one read, audit or restore.
pub const BUCKET_REQUESTS_CONCURRENT_MAX: usize = 8;
/// The size of an object's index. That of an object with the most needles has about 2.3 MB.
pub const INDEX_BYTES_MAX: u64 = 8 * MIB as u64;
/// Bytes of missing indexes that an audit builds at a time.
pub const INDEXES_BUFFERED_BYTES_MAX: u64 = 16 * MIB as u64;
/// Unreadable objects and needles that a server remembers. Beyond it, each volume keeps one of each kind.
pub const FINDINGS_MAX: usize = 100_000;
/// Unreadable data is read again after this fraction of the time since it was found.
pub const RECHECK_AGE_DIVISOR: u32 = 10;
/// The lower bound of that interval.
pub const RECHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Its upper bound.
pub const RECHECK_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// One such round ends for a volume after this many failed reads.
pub const RECHECK_FAILURES_MAX: usize = 2;
/// Interval between two renewals of a cold-tier server's claim on the bucket. Each costs one get and one put.
pub const CLAIM_RENEW_EVERY: Duration = Duration::from_secs(10);
/// How long a claim must stay unchanged before its holder counts as stopped. It exceeds the interval between renewals
/// plus the timeouts of their requests.
pub const CLAIM_WATCH_TIME: Duration = Duration::from_secs(25);
/// Interval at which a server checks a claim that it does not hold.
pub const CLAIM_POLL: Duration = Duration::from_secs(1);
/// How long a stopping server waits for the last renewal of its claim.
pub const CLAIM_LAST_RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between probes while the bucket is failing.
pub const BUCKET_PROBE_EVERY: Duration = Duration::from_secs(2);
/// Interval at which the stubs of an unchanged volume are compared with the bucket's listing.
pub const BUCKET_AUDIT_EVERY: Duration = Duration::from_secs(24 * 3600);
/// How often the cold volumes are checked for a due audit.
pub const BUCKET_AUDIT_POLL: Duration = Duration::from_millis(HEARTBEAT_INTERVAL.as_millis() as u64 / 2);
/// Interval at which changed volume heat (how much a volume is read) is written to disk.
pub const HEAT_SAVE_EVERY: Duration = Duration::from_secs(60);
/// Number of segment files in a full cache of promoted copies (hot-tier copies of frequently read needles).
pub const PROMOTED_SEGMENTS: u64 = 32;
/// A segment of promoted copies is evicted at this age, which removes the bytes of deleted needles.
pub const PROMOTED_SEGMENT_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Pinned copies, which an operator has promoted, take at most this fraction of the cache.
pub const PINNED_CACHE_DIVISOR: u64 = 2;
/// Pinned copies share a segment if their times end at most this far apart.
pub const PINNED_SEGMENT_SPREAD: Duration = Duration::from_secs(3600);
/// With this many segments that are not full, pinned copies share one whatever their times.
pub const PINNED_PARTIAL_SEGMENTS_MAX: usize = 16;
/// A call that pins needles starts no further reads after this time.
pub const PIN_CALL_TIME: Duration = Duration::from_secs(2);
/// Like `FETCH_GAP_BYTES_MAX`, for needles that are pinned. No client waits for them, so requests count more than bytes.
pub const PIN_GAP_BYTES_MAX: u64 = MIB as u64;
/// Concurrent bucket requests while needles are pinned.
pub const PIN_REQUESTS_CONCURRENT_MAX: usize = 4;
/// Maximum needles waiting to be promoted. Further ones are skipped until they are read again.
pub const PROMOTIONS_WAITING_MAX: usize = 1_024;
/// A waiting promotion keeps data up to this size in memory. Larger needles are read again.
pub const PROMOTION_BUFFERED_BYTES_MAX: usize = 32 * KIB;
/// The least and the most needles whose reads are counted for promotion. Each takes eight bytes.
pub const PROMOTION_HISTORY_NEEDLES: RangeInclusive<usize> = 1 << 17..=1 << 22;
/// The most evictions that a promoted copy survives on its earlier reads.
pub const PROMOTED_CREDIT_READS_MAX: u64 = 7;
/// The needles whose reads a server remembers, to tell repeated reads from a scan.
pub const HEAT_HISTORY_NEEDLES: usize = 1 << 18;
/// It remembers a single read for one to two such periods. A nightly backup thus counts as a scan.
pub const HEAT_HISTORY_PERIOD: Duration = Duration::from_hours(6);
/// A cold or coded volume is audited again once this fraction (1/n) of its stubs has gone without being measured.
pub const UNMEASURED_STUBS_DIVISOR: u64 = 16;

/// Maximum number of quarantined tails kept for one offset.
pub const TORN_FILES_MAX: u32 = 1000;
/// After more failed reads than this in one page of a needle listing, the disk is considered dead.
pub const PAGE_FAILED_READS_MAX: u32 = 64;
/// Maximum number of corrupt needles that an offline check reports by name.
pub const CHECK_REPORTED_NEEDLES_MAX: usize = 16;
/// The number of concurrent reads per batch.
pub const BATCH_CONCURRENT_READS_MAX: usize = 8;

/// The bytes of a shard that one call transfers.
pub(crate) const SHARD_ROW_BYTES: usize = if cfg!(test) { 32 * KIB } else { MIB };
/// Coded rows that may wait for their servers. Needles of 4 MiB complete this many rows at once.
pub(crate) const SHARD_ROWS_QUEUED_MAX: usize = 4;
/// An unfinished shard is synced at this interval, so that its last sync fits into one call.
pub(crate) const SHARD_SYNC_BYTES: u64 = 32 * SHARD_ROW_BYTES as u64;
/// How long after a start the masters wait for the first audits of the bucket. A bucket that has not answered by then
/// counts as failing.
pub const BUCKET_FIRST_CHECK_TIME: Duration = Duration::from_secs(3);
