//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::ops::RangeInclusive;
use std::time::Duration;

use hay_common::limits::{
    CHANGES_LONG_POLLS_MAX, CHANGES_POLL_INTERVAL, GROUP_ATTEMPT_TIMEOUT, HTTP_REQUESTS_MAX, KIB, MIB,
    PROPOSALS_QUEUED_MAX,
};
use hay_common::retry::RetryPolicy;
use hay_rpc::RPC_FILER_CALLS_MAX;

// ---- filer ----

/// Interval at which log time advances when no other command advances it.
pub const LOG_TIME_TICK_INTERVAL: Duration = Duration::from_secs(10);
/// How long a command waits until its state-machine version is active.
pub const VERSION_WAIT: Duration = Duration::from_secs(2);
/// How often a starting filer looks whether another one has activated the version.
pub const VERSION_POLL_INTERVAL: Duration = Duration::from_millis(100);

// ---- filer, sharing between tenants ----

/// Calls that may wait in one `FairQueue`. As many again are admitted from tenants within their equal share.
pub const QUEUED_CALLS_MAX: usize = HTTP_REQUESTS_MAX;
/// The longest wait in a `FairQueue`, if there are several filers.
pub const QUEUE_WAIT_MAX: Duration = Duration::from_secs(2);
const _: () = assert!(QUEUE_WAIT_MAX.as_millis() < GROUP_ATTEMPT_TIMEOUT.as_millis());
/// Steps of bulk operations in flight. One can be written to the log while the other is applied.
pub const BULK_STEPS_MAX: usize = 2;
/// On a database, further steps for tenants that have none in flight.
pub const POSTGRES_BULK_STEPS_RESERVE: usize = 3;
const _: () = assert!(BULK_STEPS_MAX + POSTGRES_BULK_STEPS_RESERVE < POSTGRES_WRITES_MAX);
/// Ordinary commands in flight that are not charged to a tenant. Any tenant may add as many again, and tenants
/// within their equal share may add that many once more.
pub const COMMANDS_UNCHARGED_MAX: usize = HTTP_REQUESTS_MAX;
/// Tenants must fill neither the backend's queue nor the limit on calls, or administration would be refused. A
/// filer has at most three fair queues.
const _: () = assert!(3 * COMMANDS_UNCHARGED_MAX < PROPOSALS_QUEUED_MAX);
const _: () = assert!(PROPOSALS_QUEUED_MAX + 3 * 2 * QUEUED_CALLS_MAX < RPC_FILER_CALLS_MAX);

// ---- filer, garbage collection ----

/// Copies marked for deletion by one command, and needles deleted by one call. At most `RPC_BATCH_ITEMS_MAX`.
pub const GC_BATCH_MAX: usize = 512;
/// Commands that mark copies before their needles are deleted. More commands give larger deletion batches.
pub const GC_MARK_COMMANDS_MAX: usize = 16;
/// Poll interval of the garbage collector, unless the grace period is shorter.
pub const GC_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum poll interval of the garbage collector.
pub const GC_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Maximum backoff of the garbage collector when it makes no progress.
pub const GC_BACKOFF_MAX: Duration = Duration::from_secs(300);
/// After each batch, the garbage collector pauses for this multiple of the batch's duration.
pub const GC_THROTTLE_FACTOR: u32 = 1;
/// Interval between deduplication scans, which find contents with copies in several tenants.
pub const MERGE_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum backoff for copies that could not be merged. The backoff starts at two hours and doubles.
pub const MERGE_BACKOFF_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of unmergeable contents whose backoff is tracked.
pub const MERGE_BACKOFF_ENTRIES_MAX: usize = 64 * 1_024;
/// Interval between deduplication scans when `MERGE_BACKOFF_ENTRIES_MAX` is exceeded.
pub const MERGE_INTERVAL_WHEN_FULL: Duration = Duration::from_secs(24 * 3600);
/// Copies examined in one deduplication step.
pub const MERGE_SCAN_COPIES_MAX: usize = 4_096;
/// Tenants whose references one merge command moves to another copy.
pub const MERGE_HOLDERS_MAX: u32 = 256;
/// After each step, the deduplication job pauses for this multiple of the step's duration.
pub const MERGE_THROTTLE_FACTOR: u32 = 4;

/// Age at which a needle that no metadata refers to counts as an orphan. It exceeds the lifetime of any
/// session that could still commit the needle, plus any plausible clock error.
pub const ORPHAN_AGE: Duration = Duration::from_secs(2 * 24 * 3600);
/// Interval at which the leader asks the masters which volumes cannot be read.
pub const FAULT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the masters have no answer. Until they have, uploads may rely on lost copies.
pub const FAULT_POLL_RETRY: Duration = Duration::from_millis(200);
/// A filer that has run for longer than this before its first write takes over a current record of losses.
pub const FIRST_FAULTS_PERIOD: Duration = Duration::from_secs(60);
/// How long the first writes may wait for the masters' list of faults.
pub const FIRST_FAULTS_WAIT: Duration = Duration::from_secs(5);
/// Changes to the record of losses in one command.
pub const LOSS_CHANGES_MAX: usize = 256;
/// Copies examined in one step of an audit of losses.
pub const LOSS_AUDIT_COPIES_MAX: usize = 1_024;
/// After each step, an audit pauses for this multiple of the step's duration.
pub const LOSS_AUDIT_THROTTLE_FACTOR: u32 = 3;
/// How often a step of an audit is repeated before the audit starts again.
pub const LOSS_AUDIT_ATTEMPTS_MAX: u32 = 5;
/// How long an audit uses the members of a volume before it looks them up again.
pub const LOSS_AUDIT_LOCATION_AGE: Duration = Duration::from_secs(1);
/// Usual pause between audits while data is unreadable. After a long audit, the pause is longer.
pub const LOSS_AUDIT_FAILING_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum pause between audits while all lost data is abandoned.
pub const LOSS_AUDIT_SETTLED_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between the audits that also sample the volumes without a known fault.
pub const LOSS_AUDIT_COMPLETE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// How long a report of the losses waits for the masters and for an audit.
pub const LOSS_REPORT_WAIT: Duration = Duration::from_secs(1);
/// Volumes that a report of the losses lists.
pub const LOSS_REPORT_VOLUMES_MAX: usize = 100;

/// Copies that one consistency check call reads to verify that they exist.
pub const CHECK_COPIES_MAX: usize = 256;
/// Concurrent reads during one consistency check call.
pub const CHECK_READS_MAX: usize = 8;
/// Maximum pause after each page of a consistency check. The pause otherwise equals the page's duration, and
/// is capped because a client is waiting.
pub const CHECK_PAUSE_MAX: Duration = Duration::from_secs(1);

// ---- filer, queries and background jobs ----

/// Entries of a pending rename that one background command moves. Commands are applied serially, so a large
/// one delays all others.
pub const RENAME_STEP_ENTRIES_MAX: u32 = 250;
/// Maximum size of an API key's encrypted secret.
pub const ENCRYPTED_SECRET_BYTES_MAX: usize = 1_024;
/// Default retention of daily usage records.
pub const USAGE_RETENTION: Duration = Duration::from_secs(400 * 24 * 3600);
/// Daily usage records that one command expires.
pub const USAGE_EXPIRE_BATCH_MAX: u32 = 1_000;
/// Interval for checking whether a day has ended or the charging mode has changed. Each check reads two rows.
pub const USAGE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Tenants whose usage meters one command updates. Commands are applied serially, so a large one delays all
/// others.
pub const METER_BATCH_MAX: usize = 256;
/// Interval for recomputing charges for contents that several tenants share, if the charging mode requires
/// it.
pub const CHARGING_INTERVAL: Duration = Duration::from_secs(3600);
/// Content references that the charging job scans in one snapshot.
pub const CHARGING_PAGE_ROWS_MAX: usize = 16 * 1_024;
/// After each page, the charging job pauses for this multiple of the page's duration.
pub const CHARGING_THROTTLE_FACTOR: u32 = 4;
/// Interval at which the charging job saves its progress, so that a new leader can resume.
pub const CHARGING_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// The default block cache grows by one byte for this many bytes of memory beyond `FULL_SIZE_MEMORY_BYTES`.
pub const MEMORY_BYTES_PER_CACHE_BYTE: u64 = 8;
/// Maximum default size of the block cache and the entry cache together, in MiB.
pub const CACHE_SIZE_MB_DEFAULT_MAX: usize = 16 * 1_024;
/// Threads for blocking metadata reads.
pub const METADATA_READS_MAX: usize = CLIENT_READS_MAX + 4;
/// The part of those threads that clients' queries may occupy.
pub const CLIENT_READS_MAX: usize = 16;
/// Rows that a client's listing or other large query may read on an async thread before it moves to a thread.
pub const INLINE_ROWS_MAX: usize = 256;
/// A lookup that misses the block cache and takes longer than this has probably waited for the disk.
pub const FAST_MISS_DURATION_MAX: Duration = Duration::from_micros(100);
/// Consecutive fast misses of the block cache after which async threads read missing blocks themselves.
pub const FAST_MISSES_MIN: u32 = 32;
/// Misses of the block cache that one query may read on an async thread.
pub const INLINE_MISSES_MAX: u32 = 32;
/// Maximum size of a database that is read in full at every start.
pub const VERIFY_AT_OPEN_BYTES_MAX: u64 = 64 << 20;
/// Bytes of rows that a verification reads between two chances to pause or cancel.
pub const VERIFY_PACE_BYTES: u64 = 256 << 10;
/// Quarantined databases that are kept. Each may be as large as the metadata.
pub const QUARANTINED_STATES_MAX: usize = 2;
/// Unreadable ranges of rows that `hay fsck` describes for one database.
pub const INSPECT_RANGES_MAX: usize = 32;
/// Leading bytes of a key that `hay fsck` varies to find the end of an unreadable range, at 255 seeks each.
pub const INSPECT_PREFIX_BYTES_MAX: usize = 96;
/// Minimum size of one RocksDB memtable in the default layout. Most of its data may be staged contents.
pub const SMALL_MEMTABLE_BYTES_MIN: usize = 4 * MIB;
/// Maximum size of such a memtable, which it has with a large block cache.
pub const SMALL_MEMTABLE_BYTES_MAX: usize = 16 * MIB;
/// Maximum number of memtables in the default layout, not counting the active one.
pub const SMALL_MEMTABLES_MAX: i32 = 12;
/// Size of one RocksDB memtable in the per-tenant layout.
pub const MEMTABLE_BYTES: usize = 10 * MIB;
/// Maximum number of memtables in the per-tenant layout, including the active one.
pub const MEMTABLES_MAX: i32 = 3;
/// Tenants that get their own column family in the per-tenant layout. Further tenants share the default one.
pub const TENANT_FAMILIES_MAX: usize = 256;
/// Minimum size of the writer's key filter, enough for about 170,000 files.
pub const KEY_FILTER_BYTES_MIN: usize = MIB;
/// Ratio of `--cache-size-mb` to the maximum size of the key filter.
pub const CACHE_BYTES_PER_KEY_FILTER_BYTE: usize = 16;
/// Stored rows that are added to an incomplete key filter after each batch of commands.
pub const KEY_FILTER_SCAN_ROWS: usize = 512;
/// The part of `--cache-size-mb` that only the block cache gets. The entry cache gets half of the rest.
pub const BLOCK_CACHE_ONLY_BYTES: usize = 64 * MIB;
/// Maximum size of one shard of the entry cache. About 10,000 rows move when its table is resized.
pub const ENTRY_CACHE_SHARD_BYTES: usize = 2 * MIB;
/// Maximum size of the key and value of a row in the entry cache.
pub const CACHED_ENTRY_BYTES_MAX: usize = KIB;
/// Maximum number of entries in each of the filer's other in-memory row caches.
pub const HOT_ROWS_MAX: usize = 16 * 1_024;
/// Maximum number of one subject's permission tuples that are cached together as a range.
pub const CACHED_RANGE_TUPLES_MAX: usize = 32;

// ---- filer, shares between tenants ----

/// Files, directories and chunks that each command after the first adds when a share is imported.
pub const IMPORT_STEP_ITEMS_MAX: u32 = 250;

// ---- filer, on PostgreSQL ----

/// Size of a filer's connection pool. Exclusive commands, the lease and the change poll have one each.
pub const POSTGRES_CONNECTIONS_MAX: usize = POSTGRES_READS_MAX + POSTGRES_WRITES_MAX + 3;
/// Like `POSTGRES_WRITES_MAX`, on a distributed database, whose transactions wait longer.
pub const DISTRIBUTED_WRITES_MAX: usize = 16;
/// Commands per transaction that several tenants share, on a distributed database.
pub const DISTRIBUTED_COMMANDS_MAX: usize = 64;
/// Commands per transaction of one tenant there: its whole queue.
pub const DISTRIBUTED_TENANT_COMMANDS_MAX: usize = POSTGRES_TENANT_QUEUED_MAX;
/// Commands that together read more rows than this, plus their allowances, are split over two transactions.
pub const DISTRIBUTED_BATCH_ROWS_MAX: usize = 2_048;
/// The allowance of each command. Writing a small file reads fewer rows.
pub const DISTRIBUTED_ROWS_PER_COMMAND: usize = 16;
/// Commands that together write more than this are split too. The statement is twice as large.
pub const DISTRIBUTED_BATCH_BYTES_MAX: usize = 2 << 20;
/// How long the database check pauses a transaction for its rival. An idle transaction must outlast it.
pub const DATABASE_CHECK_PAUSE_MAX: Duration = Duration::from_secs(8);
/// Time limit of the database check for creating its table, and again for dropping it.
pub const DATABASE_CHECK_TABLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Trial runs after which a transaction reads its remaining rows one at a time.
pub const DISTRIBUTED_TRIALS_MAX: u32 = 24;
/// Times that a query moves to a later snapshot. Each node of the database can cause one.
pub const DISTRIBUTED_QUERY_RESTARTS_MAX: u32 = 64;
/// Concurrent read queries per filer. Further ones wait.
pub const POSTGRES_READS_MAX: usize = 10;
/// The part of those that clients' read transactions may occupy.
pub const POSTGRES_CLIENT_READS_MAX: usize = POSTGRES_READS_MAX - 2;
/// Lookups by key that are queued for a statement or being read: two batches for each worker. Further ones wait.
pub const POSTGRES_LOOKUPS_MAX: usize = 2 * POSTGRES_LOOKUP_WORKERS_MAX * POSTGRES_LOOKUP_BATCH_MAX;
/// Lookups that share one statement.
pub const POSTGRES_LOOKUP_BATCH_MAX: usize = 32;
/// Concurrent statements of lookups per filer. Each counts as a read query.
pub const POSTGRES_LOOKUP_WORKERS_MAX: usize = 6;
/// Time for which lookups wait behind a slow statement before they are sent on another connection.
pub const POSTGRES_LOOKUP_STALL: Duration = Duration::from_millis(5);
/// Statements after which a lookup that still lacks a row gets a transaction of its own.
pub const POSTGRES_LOOKUP_ROUNDS_MAX: u32 = 4;
/// Prepared statements that an idle connection keeps. Each combination of tables needs its own.
pub const POSTGRES_PREPARED_MAX: usize = 256;
/// Concurrent write transactions per filer, besides that of an exclusive command. Further ones wait.
pub const POSTGRES_WRITES_MAX: usize = 7;
/// Commands per transaction. Larger transactions are more likely to be aborted by false serialization
/// conflicts.
pub const POSTGRES_COMMANDS_MAX: usize = 16;
/// Commands that one tenant may have queued on a filer. Exclusive commands have the same limit.
pub const POSTGRES_TENANT_QUEUED_MAX: usize = PROPOSALS_QUEUED_MAX / 16;
/// How long the status reports a full database after it has refused a transaction.
pub const POSTGRES_FULL_REPORT_PERIOD: Duration = Duration::from_secs(30);
/// Copies per transaction of garbage collection. By default, PostgreSQL treats a transaction that reads 32 pages
/// of a table as having read all of it, and so as conflicting with every writer.
pub const POSTGRES_GC_COPIES_MAX: u8 = 20;
/// Tenants whose locks a background command takes after a conflict. PostgreSQL's lock table has 64 entries per
/// connection by default, and connections share them.
pub const POSTGRES_CONTENDED_TENANTS_MAX: usize = 128;
/// Conflicts after which a transaction is no longer retried.
pub const POSTGRES_CONFLICTS_MAX: u32 = 12;
/// Files that one transaction of a shared-content index job updates.
pub const SHARED_INDEX_PAGE_FILES: usize = 256;
/// Interval at which the lease holder looks for jobs of the shared-content index.
pub const SHARED_INDEX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time that an upgrade of the shared-content index waits for a table lock, while commands queue behind it.
pub const SHARED_INDEX_LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// Rows fetched per query during a large scan.
pub const POSTGRES_PAGE_ROWS_MAX: usize = 1_024;
/// The default of `connect_timeout`: how long one host may take to complete a connection or a health check.
pub const POSTGRES_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between the health checks of a host that has open connections.
pub const POSTGRES_HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a statement, including lock waits, and for an idle open transaction.
pub const POSTGRES_STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle time after which both ends of a connection start sending TCP keepalives.
pub const POSTGRES_KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// Interval between TCP keepalives.
pub const POSTGRES_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Unanswered TCP keepalives after which the connection is closed.
pub const POSTGRES_KEEPALIVE_RETRIES: u32 = 3;
/// Duration of the lease for background jobs. Another filer takes over if the holder is silent for this long.
pub const POSTGRES_LEASE: Duration = Duration::from_secs(15);
/// Interval at which the holder renews the lease.
pub const POSTGRES_LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// After a failover, how long a filer waits for the others to look for their commits.
pub const POSTGRES_FAILOVER_WAIT: Duration = Duration::from_secs(10);
/// Interval between attempts while a filer waits for other filers' checks, or for the masters' commit marks.
pub const POSTGRES_FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between a filer's exchanges of commit marks with the masters.
pub const POSTGRES_MARKS_INTERVAL: Duration = Duration::from_secs(2);
/// How long a starting filer waits for the masters' commit marks.
pub const POSTGRES_MARKS_START_WAIT: Duration = Duration::from_secs(15);
/// How long the database keeps the commit marks of a filer process that has ended.
pub const POSTGRES_MARK_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

// ---- change feeds ----

/// Default retention of change records, in log time.
pub const CHANGES_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// Interval at which a filer polls a shared database for changes, once for all waiting clients.
pub const CHANGES_DATABASE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Calls that may wait for changes, and cursors at the end of their feed that a filer caches. Enough for one tenant
/// with the maximum number of long polls on each of eight gateways.
pub const CHANGES_WAITERS_MAX: usize = 8 * CHANGES_LONG_POLLS_MAX;
/// Further waiting calls, for tenants within their equal share.
pub const CHANGES_WAITERS_RESERVE: usize = 2 * CHANGES_WAITERS_MAX;
const _: () = assert!(CHANGES_WAITERS_MAX + CHANGES_WAITERS_RESERVE < RPC_FILER_CALLS_MAX);
/// How long after the end of its wait a call for changes still waits for a read.
pub const CHANGES_READ_GRACE: Duration = Duration::from_millis(500);
const _: () = assert!(
    CHANGES_POLL_INTERVAL.as_millis() + CHANGES_READ_GRACE.as_millis() < GROUP_ATTEMPT_TIMEOUT.as_millis()
);
/// How long a caught-up cursor is remembered. A waiting gateway polls again within this time.
pub const CHANGES_WAITER_TTL: Duration = Duration::from_secs(10);
const _: () = assert!(CHANGES_POLL_INTERVAL.as_millis() * 2 < CHANGES_WAITER_TTL.as_millis());
/// Delay after the first change, so that further changes can be returned in the same page.
pub const CHANGES_BATCH_DELAY: Duration = Duration::from_millis(20);

/// How often the leader looks for changed webhook targets and open cursors.
pub const WEBHOOK_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a moving webhook cursor is stored. A crash repeats the events of this long.
pub const WEBHOOK_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent requests to one webhook target, each for another tree.
pub const WEBHOOK_REQUESTS_MAX: usize = 8;
/// Trees whose feeds are followed for one webhook target at once. Further ones take turns.
pub const WEBHOOK_TASKS_MAX: usize = 1_000;
/// Consecutive failed requests after which a tree's turn ends.
pub const WEBHOOK_TURN_FAILURES_MAX: u32 = 10;
/// Time for a webhook target to answer.
pub const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);
/// Delays between the requests to a failing webhook target.
pub const WEBHOOK_RETRIES: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    initial_delay: Duration::from_millis(250),
    max_delay: Duration::from_secs(30),
};
/// How much of a webhook target's response is read.
pub const WEBHOOK_RESPONSE_BYTES_MAX: usize = 64 * 1_024;
/// Length of the stored cause of a failed delivery.
pub const WEBHOOK_PROBLEM_CHARS_MAX: usize = 256;
/// Consecutive commands that expire audit or usage records, before log time advances and other jobs run.
pub const EXPIRE_COMMANDS_MAX: usize = 64;

// ---- audit log ----

/// Default retention of audit records, in log time.
pub const AUDIT_RETENTION: Duration = Duration::from_secs(365 * 24 * 3600);
/// Audit records that one command expires.
pub const AUDIT_EXPIRE_BATCH_MAX: usize = 1_024;
/// Records of denied requests retained per tenant. Beyond this the oldest are dropped, so that a flood cannot
/// fill the disk.
pub const AUDIT_DENIALS_RETAINED_MAX: u32 = 100_000;
/// Repeated cross-tenant reads of a file by one caller within this time are recorded once.
pub const AUDIT_READ_DEDUP_WINDOW: Duration = Duration::from_secs(3600);
/// Cross-tenant reads that one command records.
pub const AUDIT_READS_PER_COMMAND_MAX: usize = 256;
/// Reads in one tree that may wait to be recorded. Further ones are refused.
pub const AUDIT_READS_WAITING_MAX: usize = 4_096;
/// Recently recorded cross-tenant reads that a filer remembers.
pub const AUDIT_RECENT_READS_MAX: usize = 16 * 1_024;
/// Delay between the first denial and writing the accumulated denials.
pub const AUDIT_DENIALS_BATCH_DELAY: Duration = Duration::from_secs(1);
/// Denial records written by one command.
pub const AUDIT_DENIALS_PER_COMMAND_MAX: usize = 64;
/// Minimum interval between writes of denials.
pub const AUDIT_DENIALS_INTERVAL: Duration = Duration::from_secs(60);
/// How long a stopping filer tries to write its pending denials.
pub const AUDIT_DENIALS_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval for logging the heads of the audit chains.
pub const AUDIT_HEADS_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Audit chains examined by one query.
pub const AUDIT_CHAINS_PAGE_MAX: usize = 1_000;

// ---- metadata backups ----

/// A backup's export file is deleted after going unread for one to two times this duration. It can be as
/// large as the metadata.
pub const BACKUP_DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(3 * 3600);
/// Timeout for a backup's snapshot, which may never appear if the disk is full.
pub const BACKUP_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);

// ---- staged contents ----
//
// A staged content is a small one that is kept in the metadata until the packer moves it to a volume.

/// By default, contents up to this size are sent with the command that stores them.
pub const STAGE_BYTES_DEFAULT: u32 = 8 * KIB as u32;
/// Maximum total of staged bytes. Once it is reached, contents go directly to volumes until half has been
/// packed.
pub const STAGED_BYTES_MAX: u64 = 64 * MIB as u64;
/// Poll interval of the packer. It runs more often when more is staged than fits in one write to a volume.
pub const PACK_INTERVAL: Duration = Duration::from_millis(500);
/// Retry interval of the packer after a failure.
pub const PACK_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Bytes of staged contents that the packer stores in one call.
pub const PACK_BYTES: usize = MIB;
/// Staged contents that the packer stores in one call. At most `RPC_BATCH_ITEMS_MAX`.
pub const PACK_CONTENTS_MAX: usize = 512;

// ---- location hints ----

/// Files that wait for their location hint to be corrected. Each takes up to 1 KiB of memory.
pub const HINT_QUEUE_MAX: usize = 4_096;
/// Poll interval of the job that corrects hints. Reads do not wake it, so that their reports form batches.
pub const HINT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Retry interval of that job after a failure. No client waits for it.
pub const HINT_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a follower leaves a token's reads to the leader after one of them needed an audit record.
pub const FOLLOWER_REFERRAL_TTL: Duration = Duration::from_secs(1);

/// A sealed volume is sparse if its live bytes are below this fraction (1/n) of the largest new volume.
pub const SPARSE_VOLUME_DIVISOR: u64 = 8;
/// The volumes that count as new.
pub const SPARSE_VOLUME_REFERENCES: usize = 16;
/// The largest counts as at least this size, which is that of a full volume in a small tier.
pub const SPARSE_VOLUME_REFERENCE_BYTES_MIN: u64 = 32 << 20;
/// With more sparse volumes than this, the emptiest are consolidated until half as many are left.
pub const SPARSE_VOLUMES_MAX: usize = 64;
/// The bounds of the interval between looks at the volumes, which is otherwise the grace period of garbage.
pub const CONSOLIDATION_INTERVAL: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_hours(1);
/// A volume that outlasts its consolidation is examined again after this many intervals.
pub const CONSOLIDATION_RETRY_INTERVALS: u32 = 48;
/// Contents that one command of a consolidation moves.
pub const CONSOLIDATION_BATCH_MAX: usize = 128;
/// Contents that it copies at once.
pub const CONSOLIDATION_IN_FLIGHT_MAX: usize = 4;
/// The pause after such a batch, as a multiple of its duration.
pub const CONSOLIDATION_PAUSE_FACTOR: u32 = 3;
/// Consecutive rows of a scan among which deleted rows are counted.
pub const SCAN_WINDOW_ROWS: usize = 64;
/// The deleted rows in such a window from which its range is remembered.
pub const DELETED_ROWS_PER_WINDOW_MIN: u64 = 1_024;
/// The ranges that are remembered. The cheapest is forgotten first.
pub const DELETED_RANGES_MAX: usize = 256;
/// A range is compacted once scans have passed this many deleted rows in it.
pub const DELETED_ROWS_PASSED_MAX: u64 = 100_000;
/// How often the filer looks for such a range.
pub const DELETED_ROWS_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after such a compaction, as a multiple of its duration.
pub const DELETED_ROWS_PAUSE_FACTOR: u32 = 20;
/// Passes over the buckets with lifecycle rules in one day, if the passes themselves take no time.
pub const LIFECYCLE_PASSES_PER_DAY: u32 = 4;
/// Shortest pause between two such passes, however short a test makes the day.
pub const LIFECYCLE_PAUSE_MIN: Duration = Duration::from_millis(50);
/// Delay before a failed step of such a pass is repeated.
pub const LIFECYCLE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// How long a filer on PostgreSQL predicts an S3 request's rows from where it last found the bucket. An
/// outdated prediction costs round trips and never changes a result.
pub const POSTGRES_BUCKET_LOCATION_TTL: Duration = Duration::from_secs(10);

/// A recovery point is overdue after this many intervals between points.
pub const OFFSITE_OVERDUE_INTERVALS: u32 = 10;
/// A store that has published no point for this many intervals can be succeeded by a restored one.
pub const OFFSITE_CLAIM_INTERVALS: u32 = 3;
/// The longest interval that a shipping filer leaves between two uploads, however rare its points are.
pub const OFFSITE_SIGN_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How late a point may be before the filer uploads another object, as a sign that it runs.
pub const OFFSITE_SIGN_DELAY: Duration = Duration::from_secs(5);
/// How long after that interval a silent writer counts as stopped. It allows for that delay and one upload.
pub const OFFSITE_SILENCE_MARGIN: Duration = Duration::from_secs(15);
/// The time between two comparisons of all copies with the off-site bucket.
pub const OFFSITE_SCAN_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The same while some copies are unreadable, in intervals between points.
pub const OFFSITE_RESCAN_INTERVALS: u32 = 20;
/// The bytes that the audit of the off-site copy reads in each interval between points, on average. Metadata and
/// contents each have this budget.
pub const OFFSITE_AUDIT_BYTES: usize = 512 << 10;
/// The same for requests. A larger budget for the contents allows more in proportion.
pub const OFFSITE_AUDIT_READS: usize = 32;
/// The status asks for a budget if a pass over the contents takes longer than this.
pub const OFFSITE_AUDIT_PASS_LONG: Duration = Duration::from_hours(365 * 24);
/// The pause between two passes of that audit, in intervals between points.
pub const OFFSITE_AUDIT_PAUSE_INTERVALS: u32 = 10;
/// How long a stopping filer waits for its last recovery point.
pub const OFFSITE_LAST_POINT_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which the leader looks for the confirmation of a saved cluster key, while it needs one.
pub const OFFSITE_CONFIRMATION_INTERVAL: Duration = Duration::from_secs(30);
/// How long a request for the status waits for the same lookup.
pub const OFFSITE_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a starting single server tries to record the origin of its cluster key.
pub const OFFSITE_RECORD_KEY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a point waits for the masters' replica count.
pub const OFFSITE_REPLICA_COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which a restored store tries to return to its replica count.
pub const OFFSITE_REPLICA_COUNT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the leader holds a query about the last recovery point. It is below the time that a caller gives one member.
pub const OFFSITE_LAST_POINT_POLL: Duration = Duration::from_secs(1);
/// The interval at which a restored store checks the age of its hold.
pub const OFFSITE_HOLD_CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// Fewer bytes of commands never cause a base before its time.
pub const OFFSITE_LOG_BYTES_PER_BASE_MIN: u64 = 256 << 20;
/// The needles of one off-site object that are read or stored at a time.
pub const OFFSITE_NEEDLES_IN_FLIGHT_MAX: usize = 16;
/// The longest pause between two attempts to fetch restored contents.
pub const OFFSITE_FETCH_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// With less free space than this above the reserve, the Raft log is not kept for the off-site copy.
pub const OPTIONAL_SPACE_BYTES_MIN: u64 = 1 << 30;
/// After this many failed audit steps in a row, the status names no recovery point.
pub const OFFSITE_AUDIT_FAILURES_MAX: u32 = 3;

/// Gateways whose activity a filer keeps.
pub const ACTIVITY_GATEWAYS_MAX: usize = 256;
/// How long a gateway's activity is shown after its last report.
pub const ACTIVITY_REPORT_TTL: Duration = Duration::from_secs(6);
/// How long the status warns after a gateway that trusts no proxy has reported a forwarded request.
pub const FORWARDING_REPORT_TTL: Duration = Duration::from_secs(15 * 60);

/// The buckets whose sizes a filer remembers.
pub const BUCKET_SIZES_CACHED_MAX: usize = 100_000;
/// The buckets that a filer measures at one time.
pub const BUCKET_SCANS_MAX: usize = 4_096;
/// How long a list of buckets waits for their sizes.
pub const BUCKET_SIZE_WAIT: Duration = Duration::from_secs(2);
