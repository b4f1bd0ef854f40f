//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{CHANGES_WAIT_STEP, CHANGES_WAITING_MAX, KIB, MIB};

// ---- filer ----

/// Log time ticks this often when nothing else does.
pub const LOG_TIME_TICK: Duration = Duration::from_secs(10);

// ---- filer, collection ----

/// Copies that are condemned by one command, and needles deleted by one call. At most `RPC_BATCH_ITEMS_MAX`.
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
/// Tenants that get another copy by one command.
pub const MERGE_HOLDERS_MAX: u32 = 256;
/// After each step the merger rests so many times as long as that took.
pub const MERGE_REST_FACTOR: u32 = 4;

/// A needle that no record names is nobody's once it is older than this: no session lives so long that could bring a record of it, and no
/// clock is so wrong.
pub const STRAY_AGE: Duration = Duration::from_secs(2 * 24 * 3600);
/// Copies that are read by one call to see whether they are there.
pub const CHECK_COPIES_MAX: usize = 256;
/// … so many at once.
pub const CHECK_READS_MAX: usize = 8;
/// After each page the reconciler rests as long as that took, but no longer than this: whoever has asked waits for it.
pub const CHECK_REST_MAX: Duration = Duration::from_secs(1);

// ---- filer, its queries and background ----

/// The background carries so many entries over in a command: everybody's wait for it.
pub const CARRIED_AT_ONCE: u32 = 250;
/// Renames of one tenant's directories that are done one after the other; further ones are refused.
pub const RENAMES_WAITING_MAX: usize = 16;
/// Bytes of a sealed secret.
pub const SEALED_SECRET_BYTES_MAX: usize = 1_024;
/// How long it is kept what tenants used on each day, unless told otherwise.
pub const USAGE_KEPT: Duration = Duration::from_secs(400 * 24 * 3600);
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

/// Files, directories and chunks that an import adds in each later commit. All other commands wait meanwhile.
pub const IMPORTED_AT_ONCE: u32 = 250;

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

// ---- change feeds ----

/// How long changes of a tenant's tree are kept, in log time, unless told otherwise.
pub const CHANGES_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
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
/// Commands that forget changes, one after the other: then the log time moves on, and others have their turn.
pub const CHANGES_FORGETS_MAX: usize = 64;

// ---- audit log ----

/// How long records of the audit log are kept, in log time, unless told otherwise.
pub const AUDIT_KEPT: Duration = Duration::from_secs(365 * 24 * 3600);
/// Records that one command forgets.
pub const AUDIT_FORGOTTEN_MAX: usize = 1_024;
/// Records of what was refused that a tenant's log has at once: beyond them the oldest go, so that a flood never fills a disk.
pub const AUDIT_DENIALS_KEPT_MAX: u32 = 100_000;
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

// ---- backups of the metadata ----

/// Rows of a backup that nobody has read for so long, twice at most, are removed: they may be as large as the metadata.
pub const BACKUP_UNREAD: Duration = Duration::from_secs(3 * 3600);
/// A backup is given up whose snapshot is not there after this long: the disk may be full.
pub const BACKUP_SNAPSHOT_WAIT: Duration = Duration::from_secs(3600);

// ---- small contents in the metadata ----

/// By default, contents up to this size are sent with the command that stores them.
pub const STAGE_BYTES_DEFAULT: u32 = 8 * KIB as u32;
/// Bytes that are staged at once. What comes beyond them goes to volumes by itself, until half of them are packed.
pub const STAGED_BYTES_MAX: u64 = 64 * MIB as u64;
/// Staged contents are looked for this often, and more often where more come than one call stores …
pub const PACK_EVERY: Duration = Duration::from_millis(500);
/// … and this often while they can't be stored.
pub const PACK_AGAIN: Duration = Duration::from_secs(1);
/// Bytes of contents that are stored by one call …
pub const PACK_BYTES: usize = MIB;
/// … and how many contents that may be. At most `RPC_BATCH_ITEMS_MAX`.
pub const PACK_CONTENTS_MAX: usize = 512;
