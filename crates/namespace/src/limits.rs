//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{GC_GRACE, KIB, MIB, PATH_DEPTH_MAX};

// ---- paths and attributes ----

/// Entries removed by one recursive delete command.
pub const DELETE_BATCH_MAX: usize = 500;

// ---- filer ----

/// Ingest sessions last at most this long, in log time.
pub const SESSION_TTL: Duration = Duration::from_secs(24 * 3600);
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

// ---- filer, collection ----

/// Copies of one content that are compared at once; further ones when these are joined.
pub const MERGE_COPIES_MAX: usize = 16;

/// What came with uploads that were refused, or broke off, counts against what a tenant may send for so long at least, and for twice as long at most …
pub const REFUSED_COUNTED: Duration = GC_GRACE;
/// … and with its files it may be twice the tenant's quota, or that and so many bytes more.
pub const REFUSED_BYTES_MIN: u64 = 256 * MIB as u64;

// ---- filer, its queries and background ----

/// Rows forgotten by one expire command.
pub const EXPIRE_BATCH_MAX: usize = 1_024;
/// Bytes of entries in one page of a listing, whatever its limit: a page fits an inner message.
pub const LIST_PAGE_BYTES_MAX: usize = 2 * MIB;
/// Bytes of entries that one rename command moves, not counting the last entry. One write may apply many such
/// commands.
pub const RENAME_AT_ONCE_BYTES: usize = 512 * KIB;
/// Where a directory might get too long a path by a rename, so many paths are looked at: everybody's commands wait for that.
pub const RENAME_CHECKED_MAX: usize = 10_000;
/// Large directories of one tenant that are carried over to their new names at once.
pub const RENAMES_UNDER_WAY_MAX: usize = 16;
/// Secrets that one key had before, and that are still good.
pub const KEY_SECRETS_BEFORE_MAX: usize = 4;
/// Identities of one user: they are told all at once.
pub const IDENTITIES_PER_USER_MAX: usize = 8;
/// Identities of all users of one tenant: all of them change in the commit that suspends or deletes it.
pub const IDENTITIES_PER_TENANT_MAX: usize = 5_000;
/// Groups of one tenant: somebody may be in all of them, and each of his requests asks for that.
pub const GROUPS_PER_TENANT_MAX: usize = 1_000;
/// Days that one command ends of a tenant; those before are left out. The log time never jumps that far.
pub const USAGE_DAYS_ENDED_MAX: u64 = 400;
/// Days in one report of what a tenant used.
pub const USAGE_REPORT_DAYS_MAX: u64 = 1_100;
/// Tenants in a report of who has a content.
pub const CONTENT_TENANTS_MAX: usize = 10_000;
/// Tenants in one status report.
pub const TENANTS_REPORTED_MAX: usize = 1_000;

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
/// Files, directories and chunks that an import adds in its first commit.
pub const IMPORT_AT_ONCE_MAX: u32 = 1_000;
/// Imports of several commits that are remembered of one tenant.
pub const IMPORTS_KEPT_MAX: usize = 16;

// ---- change feeds ----

/// Changes that are looked at for one page, whether they are wanted or not.
pub const CHANGES_SCANNED_MAX: usize = 10_000;
/// Changes that one command forgets.
pub const CHANGES_FORGOTTEN_MAX: usize = 4_096;

// ---- audit log ----

/// The same for what tenants granted and revoked: they may do that as often as they like.
pub const AUDIT_PERMISSIONS_KEPT_MAX: u32 = 100_000;
/// The same for what they share and import: each import is told in the owner's log, too.
pub const AUDIT_SHARES_KEPT_MAX: u32 = 100_000;
/// The same for what others read in their trees, and once more for what they change there.
pub const AUDIT_GUESTS_KEPT_MAX: u32 = 100_000;
/// Records that are looked at for one page, whether they are wanted or not.
pub const AUDIT_SCANNED_MAX: usize = 10_000;

// ---- backups of the metadata ----

/// Backups that are kept at once.
pub const BACKUPS_MAX: usize = 64;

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
/// Rows of their chunks, with up to `REFS_PER_ROW_MAX` in each: all are carried over by one command, and everybody's wait for it.
pub const UPLOAD_JOINED_ROWS_MAX: usize = 2_048;
/// Chunks of an upload that are told at once.
pub const UPLOAD_PAGE_CHUNKS: usize = 32 * 1_024;

// ---- chunks that end where their content says so ----

/// Directories of one tree of which is said how files are cut there.
pub const CUT_DIRECTORIES_MAX: usize = 64;

// ---- encryption ----

/// Directories of one tree of which is said how contents are kept there. Every put looks through them.
pub const ENCRYPTED_DIRECTORIES_MAX: usize = 64;
/// Keys that gateways are given at once to work on.
pub const KEYS_AT_ONCE: usize = 256;

// ---- what tenants without a quota may have ----

/// Bytes of all files of a tenant: what every engine can count, PostgreSQL by signed numbers.
pub const TENANT_BYTES_MAX: u64 = i64::MAX as u64;
