//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.
//!
//! A *tree* is the directory hierarchy of a tenant or shared namespace, identified by a tenant id. A
//! *content* is a chunk of file data, identified by its hash, and a *copy* is one stored instance of it. A
//! *manifest* is the chunk list of a large file. A *session* (or *ingest session*) is a series of commands
//! that one gateway numbers consecutively. *Log time* is a clock that is replicated through the log and never
//! decreases.

use std::time::Duration;

use hay_common::limits::{GC_GRACE, KIB, MIB, PATH_DEPTH_MAX};

// ---- paths and attributes ----

/// Entries removed by one recursive delete command.
pub const DELETE_BATCH_MAX: usize = 500;

/// The work of one command that copies files: the files, their new parents, policy checks and checks for lost chunks.
pub const COPY_WORK_MAX: usize = 2 * DELETE_BATCH_MAX;
/// Maximum number of entries that one command copies to a snapshot or releases, and of sets in one listing.
pub const SAVED_BATCH_MAX: usize = 1_000;
/// One scan of saved sets or their entries stops after this many bytes.
pub const SAVED_BATCH_BYTES_MAX: usize = 512 * KIB;
/// Maximum number of snapshots of one tree.
pub const SNAPSHOTS_MAX: u32 = 1_000;
/// Maximum number of a tree's snapshots that are being created. Each can add a row to every changed entry.
pub const CAPTURES_MAX: usize = 8;
/// Maximum number of unfinished restores from one snapshot or trash item. Another displaces the least recent.
pub const RESTORES_KEPT_MAX: usize = 16;
/// A trash item does not expire for this long after a step of an unfinished restore.
pub const RESTORE_GRACE: Duration = Duration::from_secs(3_600);
/// The periods for which a trash can keep files.
pub const TRASH_KEEP_MS: std::ops::RangeInclusive<u64> = 1_000..=3_653 * 86_400_000;

// ---- filer ----

/// Ingest sessions last at most this long, in log time.
pub const SESSION_TTL: Duration = Duration::from_secs(24 * 3600);
/// Sessions opened by one command.
pub const SESSIONS_PER_GRANT_MAX: u32 = 16;
/// Ingest sessions alive at once.
pub const SESSIONS_MAX: u64 = 4_096;
/// At `SESSIONS_MAX`, a session that has been idle this long (in log time) may be evicted for a new one.
pub const SESSION_IDLE_MIN: Duration = Duration::from_secs(3600);
/// An unpublished manifest is abandoned after this long without a new batch of chunks.
pub const MANIFEST_TTL: Duration = Duration::from_secs(24 * 3600);
/// The uploads of a tree that may borrow quota at one time. A write to a full quota may read the rows of all.
pub const LOANS_MAX: usize = 64;
/// The parts of one upload that may borrow quota while they are still arriving.
pub const LOAN_MANIFESTS_MAX: usize = 64;
/// Chunk references of unused manifests that one `Drain` command releases.
pub const DRAIN_BATCH_MAX: usize = 1_024;
/// Largest step of log time in one tick.
pub const LOG_TIME_JUMP_MAX: Duration = Duration::from_secs(60);
/// While log time catches up with the clock, an internal lifetime starts at most this far ahead of log time.
pub const LOG_TIME_LEAD_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long the row of an expired lock stays. Until another holder wants the lock, its holder can renew it.
pub const LOCK_KEPT: Duration = Duration::from_secs(24 * 3600);
/// The same for a lock on a removed file, whose id cannot be checked.
pub const REMOVED_LOCK_KEPT: Duration = Duration::from_secs(300);
/// Holders of locks on one file.
pub const LOCK_HOLDERS_MAX: usize = 4096;
/// How long a handle keeps a file that has left its path.
pub const HANDLE_DISPLACED_MAX: Duration = Duration::from_secs(24 * 3600);
/// The free quota that a write check reports as spare, if there is that much.
pub const SPARE_BYTES: u64 = 64 << 20;
/// As [`SPARE_BYTES`], for the number of entries.
pub const SPARE_OBJECTS: u64 = 10_000;

/// The same limit for the times that users see. They are right after a downtime of up to this length.
pub const TIMESTAMP_LEAD_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

// ---- filer, garbage collection ----

/// Copies of one content that are compared at once. Further copies follow once these are merged.
pub const MERGE_COPIES_MAX: usize = 16;

/// Bytes of refused or interrupted uploads count against a tenant for between one and two times this period.
pub const REFUSED_BYTES_WINDOW: Duration = GC_GRACE;
/// A tenant's files plus its refused bytes may reach twice its quota, or the quota plus this many bytes.
pub const REFUSED_BYTES_MIN: u64 = 256 * MIB as u64;

// ---- filer, queries and background jobs ----

/// Rows removed by one expire command.
pub const EXPIRE_BATCH_MAX: usize = 1_024;
/// Links and implicit directories that one page of an S3 listing passes over. The page then ends early.
pub const S3_LIST_SKIPPED_MAX: usize = 10_000;
/// Objects, versions and uploads that one lifecycle command removes.
pub const LIFECYCLE_BATCH_MAX: usize = 100;
/// Rows that one step of the lifecycle scan examines.
pub const LIFECYCLE_SCAN_ROWS_MAX: usize = 1_000;
/// A bucket with lifecycle rules is scanned at least once in this many days, even if nothing seems to be due.
pub const LIFECYCLE_SKIPPED_DAYS_MAX: u64 = 30;
/// Bytes of entries in one listing page, regardless of its limit, so that the page fits in an RPC message.
pub const LIST_PAGE_BYTES_MAX: usize = 2 * MIB;
/// Entries that one page of a search examines.
pub const SEARCH_EXAMINED_MAX: usize = 10_000;
/// Mixtures of Unicode forms in which a missing path is looked up, for the hint in its error.
pub const OTHER_FORMS_MAX: usize = 16;
/// Bytes of entries that one rename command moves, not counting the last entry. One write may apply many such
/// commands.
pub const RENAME_BATCH_BYTES_MAX: usize = 512 * KIB;
/// Paths checked when a directory rename might make a path too long. Commands are applied serially, so
/// the check delays all others.
pub const RENAME_CHECKED_MAX: usize = 10_000;
/// Pending renames of large directories per tenant.
pub const PENDING_RENAMES_MAX: usize = 16;
/// Previous secrets of one API key that are still valid after rotations.
pub const KEY_PREVIOUS_SECRETS_MAX: usize = 4;
/// OpenID Connect identities of one user. They are listed without paging.
pub const IDENTITIES_PER_USER_MAX: usize = 8;
/// Identities of all users of one tenant. The commit that suspends or deletes the tenant changes all of them.
pub const IDENTITIES_PER_TENANT_MAX: usize = 5_000;
/// A rule's user may give way to a new one this long after its last credential has expired.
pub const IDLE_USER_AGE_MIN: Duration = Duration::from_hours(1);
/// Idle users that one sign-in deletes.
pub const IDLE_USERS_REMOVED_MAX: usize = 100;
/// Rows of one kind that it reads. With more, it cannot tell who is idle, and deletes no user.
pub const IDLE_USER_SCAN_ROWS_MAX: usize = 200_000;
/// Groups of one tenant. A user may be in all of them, and each request looks up the user's groups.
pub const GROUPS_PER_TENANT_MAX: usize = 1_000;
/// Daily usage rows that one command writes when it brings a tenant's usage up to date, one per finished
/// day. Older days are skipped, but log time never jumps that far in practice.
pub const USAGE_DAYS_CLOSED_MAX: u64 = 400;
/// Days in one usage report.
pub const USAGE_REPORT_DAYS_MAX: u64 = 1_100;
/// Days of all tenants in one page of an export of usage. A page has at least one tenant.
pub const USAGE_EXPORT_PAGE_DAYS_MAX: usize = 4_096;
/// Changes of the charging mode that are remembered.
pub const CHARGING_HISTORY_MAX: usize = 1_000;
/// Tenants in the report on one content.
pub const CONTENT_TENANTS_MAX: usize = 10_000;
/// Tenants in one status report.
pub const TENANTS_REPORTED_MAX: usize = 1_000;
/// Copies that a measurement of savings scans.
pub const SAVINGS_SCANNED_COPIES_MAX: usize = 50_000;
/// Those of them whose references it looks up, which takes a query each in PostgreSQL.
pub const SAVINGS_LOOKUPS_MAX: usize = 2_000;
/// Tenants, or parts of stored backups, whose sizes it adds up.
pub const SAVINGS_SUMMED_ROWS_MAX: usize = 1_000_000;

// ---- filer, shares between tenants ----

/// Shares of one tenant.
pub const SHARES_PER_TENANT_MAX: usize = 10_000;
/// Total bytes of one tenant's share rows. Creating a share scans them all, which delays other commands.
pub const SHARES_BYTES_MAX: usize = 4 * MIB;
/// An index records from which shares (*source shares*) each imported content came. For a content with more
/// than this many it records none, and they are found by scanning.
pub const IMPORT_SOURCES_MAX: usize = 16;
/// Entries and chunks that one listing of imported contents may scan to find the source shares of index rows
/// that list none.
pub const IMPORTER_SCAN_ROWS_MAX: usize = 100_000;
/// Tenants that one share names.
pub const SHARE_TENANTS_MAX: usize = 64;
/// Members and invitees of one shared namespace. One command removes the namespace from all their trees.
pub const NAMESPACE_MEMBERS_MAX: usize = 100;
/// Shared namespaces that one tenant belongs to. The same limit applies separately to its invitations.
pub const NAMESPACES_PER_TENANT_MAX: usize = 1_000;
/// Unanswered invitations from one tenant to another, so that one tenant cannot exhaust another's limit.
pub const INVITATIONS_PER_INVITER_MAX: usize = 20;
/// Consecutive wrong passwords after which a share accepts no more imports.
pub const SHARE_WRONG_PASSWORDS_MAX: u32 = 10;
/// Files, directories and chunks that an import adds in its first commit.
pub const IMPORT_BATCH_MAX: u32 = 1_000;
/// Multi-commit imports that are remembered per tenant.
pub const IMPORTS_KEPT_MAX: usize = 16;

// ---- change feeds ----

/// Change records scanned for one page, whether or not they match the filter.
pub const CHANGES_SCANNED_MAX: usize = 10_000;

/// Webhook targets in a store.
pub const WEBHOOK_TARGETS_MAX: usize = 64;
/// Length of a webhook target's name.
pub const WEBHOOK_NAME_BYTES_MAX: usize = 63;
/// Length of a webhook target's URL.
pub const WEBHOOK_URL_BYTES_MAX: usize = 2_048;
/// Tenants that a webhook target can name.
pub const WEBHOOK_AUDIENCE_MAX: usize = 32;
/// Cursors that the deletion of a target removes in one command, and that a store could have before version 31.
pub const WEBHOOK_CURSORS_MAX: usize = 1_000;
/// Encoded size of the event rules for all tenants, which are copied into cursors.
pub const EVENT_RULES_FOR_ALL_BYTES_MAX: usize = 4_096;
/// Copies of replaced or deleted rules for all tenants that a cursor keeps for their undelivered events.
pub const WEBHOOK_ENDED_RULES_MAX: usize = 64;
/// Events in one request to a webhook target.
pub const WEBHOOK_BATCH_MAX: usize = 100;
/// Change records that the deliverer reads at once.
pub const WEBHOOK_SCANNED_MAX: usize = 256;
/// Encoded size of a tree's event rules.
pub const EVENT_RULES_BYTES_MAX: usize = 32 * 1_024;
/// Length of an event rule's name, as in S3.
pub const EVENT_RULE_NAME_BYTES_MAX: usize = 255;

/// Change records removed by one expiry command.
pub const RETENTION_BATCH_MAX: usize = 4_096;

// ---- audit log ----

/// Records kept per tenant in the permissions stream. Tenants can grant and revoke without limit.
pub const AUDIT_PERMISSIONS_KEPT_MAX: u32 = 100_000;
/// Records kept per tenant in the shares stream. Each import is also recorded in the owner's log.
pub const AUDIT_SHARES_KEPT_MAX: u32 = 100_000;
/// Records kept per tenant for cross-tenant reads, and separately for cross-tenant writes.
pub const AUDIT_CROSS_TENANT_KEPT_MAX: u32 = 100_000;
/// Denied requests are counted in memory, in groups by caller and target tree, until they are written to the
/// audit logs of the caller and of the tree's owner. This many groups may name a caller, for each of the two
/// kinds of log. Further denials are counted without their caller.
pub const AUDIT_DENIAL_GROUPS_MAX: usize = 128;
/// Groups of unwritten denials for one caller; further ones are counted without the tree. Also the groups for
/// one tree's owner; further ones are counted without the caller.
pub const AUDIT_DENIAL_GROUPS_PER_SOURCE_MAX: usize = 16;
/// All groups of unwritten denials for owners' logs, with or without a caller. Further denials appear only in
/// the callers' logs.
pub const AUDIT_DENIAL_OWNER_GROUPS_MAX: usize = 512;
/// Length to which the path and tenant name of a denied request are truncated, since the caller chooses them.
pub const AUDIT_DENIED_OBJECT_BYTES_MAX: usize = 128;
/// Length to which the description of an S3 policy or ACL is truncated.
pub const AUDIT_DETAIL_BYTES_MAX: usize = KIB;
/// Audit records scanned for one page, whether or not they match the filter.
pub const AUDIT_SCANNED_MAX: usize = 10_000;
/// Chains that a listing in time order merges. Every page searches each of them.
pub const AUDIT_MERGED_CHAINS_MAX: usize = 30_000;
/// Records of one chain that a listing in time order fetches at once, or searches for an intact record.
pub const AUDIT_READ_AHEAD_RECORDS: u64 = 32;
/// Tenants, and separately actors, whose names one page of the audit log includes.
pub const AUDIT_NAMES_MAX: usize = 2_000;
/// Keys scanned to name the actors of one page. No further tenant's keys are scanned after this many.
pub const AUDIT_NAMED_KEYS_SCANNED_MAX: usize = 50_000;

// ---- backups of the metadata ----

/// Backups retained at once.
pub const BACKUPS_MAX: usize = 64;

// ---- permissions ----

/// Steps from an object to the caller in a permission check. Each ancestor directory, nested group and
/// implied relation is one step. Anything deeper grants no access.
pub const PERMISSION_DEPTH_MAX: u32 = PATH_DEPTH_MAX as u32 + 32;
/// Subject sets, such as groups and tenants, that hold one relation to one object.
pub const PERMISSION_BREADTH_MAX: u32 = 1_000;
/// Permission rows read and lookups made by one check. Also bounds the rows read to find a caller's groups
/// and their grants.
pub const PERMISSION_READS_MAX: u32 = 10_000;
/// Grants on one file or directory.
pub const GRANTS_PER_ENTRY_MAX: usize = 1_000;
/// Grants in one page of a tenant's list of grants.
pub const GRANTS_LISTED_MAX: usize = 1_000;
/// Grants that one command of a delete records in the trash.
pub const FORMER_GRANTS_MAX: usize = 4 * GRANTS_PER_ENTRY_MAX;
/// Work for one page of "shared with me". A scanned row costs 1, plus 1 for each KiB of its value.
pub const SHARED_WITH_ME_PAGE_COST_MAX: usize = 20_000;
/// The cost of examining one candidate item, which takes several lookups or permission checks.
pub const SHARED_WITH_ME_STEP_COST: usize = 100;

// ---- resumable uploads ----

/// An upload's expiry is rewritten only if that extends it by this much.
pub const UPLOAD_RENEWAL_MIN: Duration = Duration::from_secs(3600);
/// How long the result of a finished upload is kept for retries.
pub const UPLOAD_RESULT_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Uploads in progress per principal and tree.
pub const UPLOADS_PER_PRINCIPAL_MAX: usize = 1_000;
/// Bytes of protocol metadata that are stored with an upload and returned to the client.
pub const UPLOAD_METADATA_BYTES_MAX: usize = 8 * KIB;
/// Uploads concatenated into one file.
pub const UPLOAD_PARTS_MAX: usize = 256;
/// Manifest rows of the concatenated uploads, each with up to `REFS_PER_ROW_MAX` chunks. One command moves
/// them all, which delays other commands.
pub const UPLOAD_JOINED_ROWS_MAX: usize = 2_048;
/// Chunks in one page of an upload's chunk list.
pub const UPLOAD_PAGE_CHUNKS: usize = 32 * 1_024;

// ---- content-defined chunking ----

/// Chunking policies per tree.
pub const CHUNKING_POLICIES_MAX: usize = 64;

// ---- encryption ----

/// Encryption policies per tree. Every put searches them.
pub const ENCRYPTION_POLICIES_MAX: usize = 64;
/// Encryption keys given to a gateway in one batch of key maintenance.
pub const KEY_MAINTENANCE_BATCH_MAX: usize = 256;

// ---- tenants without a quota ----

/// Total bytes of a tenant's files. Every engine must be able to count them, and PostgreSQL's integers are
/// signed.
pub const TENANT_BYTES_MAX: u64 = i64::MAX as u64;

// ---- open uploads and the quota ----

/// Open uploads by which a tree may exceed its quota of objects, if they can replace existing files.
pub const REPLACING_UPLOADS_MAX: u64 = 32;
/// Metadata of a tree's open uploads that does not count against its quota. Without it, an uploaded file could
/// not fill the quota exactly. It holds any one upload with 512 parts.
pub const UPLOAD_METADATA_FREE_BYTES: u64 = 256 * KIB as u64;
/// The metadata that counts for a part or a short chunk, and for an upload's index rows.
pub const UPLOAD_ITEM_BYTES: u64 = 256;

// ---- rate limits ----

/// The request rates to which a tenant can be limited.
pub const RATE_LIMIT_REQUESTS_PER_S: std::ops::RangeInclusive<u64> = 1..=10_000_000;
/// The bandwidths to which a tenant can be limited: 1 KiB to 1 TiB a second.
pub const RATE_LIMIT_BYTES_PER_S: std::ops::RangeInclusive<u64> = (1 << 10)..=(1 << 40);

// ---- location hints ----

/// Entries whose location hints one command corrects. Each costs three lookups.
pub const HINT_BATCH_MAX: usize = 256;
/// Bytes in the largest read that may use a hint. It must fit one RPC part, because no grace period keeps a
/// hinted needle for a second one. Changing this value needs a new state-machine version.
pub const HINTED_READ_BYTES_MAX: usize = MIB;
const _: () = assert!(HINTED_READ_BYTES_MAX <= hay_common::limits::RPC_BULK_PART_BYTES);

// ---- S3 buckets ----

/// Buckets with settings per tenant. Deleting a tenant checks them all in one command.
pub const CONFIGURED_BUCKETS_MAX: usize = 10_000;
/// Buckets in one page of a listing.
pub const BUCKETS_LISTED_MAX: usize = 10_000;
/// Top-level entries examined for one page of buckets, whether or not they are buckets.
pub const BUCKETS_SCANNED_MAX: usize = 100_000;
/// Encoded bytes of a bucket's policy, tags, CORS rules or lifecycle rules.
pub const BUCKET_DOCUMENT_BYTES_MAX: usize = 256 * KIB;
/// Grants in the ACL of a bucket or an object, as in S3.
pub const ACL_GRANTS_MAX: usize = 100;

// ---- S3 objects ----

/// Tags of one version, as in S3.
pub const OBJECT_TAGS_MAX: usize = 10;
/// Bytes of a version's tags. S3 allows 384 characters for each, which take up to 4 bytes.
pub const OBJECT_TAGS_BYTES_MAX: usize = 15 * KIB;
/// Bytes of a version's stored headers, such as `Cache-Control`.
pub const OBJECT_HEADERS_BYTES_MAX: usize = 8 * KIB;
/// Bytes of a version's checksum.
pub const OBJECT_CHECKSUM_BYTES_MAX: usize = 32;

// ---- S3 multipart uploads ----

/// Open multipart uploads per tree.
pub const MULTIPART_UPLOADS_MAX: u32 = 100_000;
/// A multipart upload is aborted after this long without a new part.
pub const MULTIPART_IDLE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Encoded bytes of the policy condition values that are stored with an upload.
pub const MULTIPART_CONDITION_BYTES_MAX: usize = 32 * KIB;
/// Bytes of a part's checksum.
pub const MULTIPART_DIGEST_BYTES_MAX: usize = 32;
/// Parts that an object's entry lists itself. A longer list has its own row, which listings do not read.
pub const MULTIPART_INLINE_PARTS_MAX: usize = 4;
/// Parts in one page of a listing.
pub const MULTIPART_PAGE_MAX: usize = 1_000;

/// Rows and chunks that one page of the scan for files to encrypt examines.
pub const CONVERSION_LOOKUPS_MAX: usize = 256;
/// Chunks that such a page lists. A gateway encrypts them concurrently.
pub const CONVERSION_CHUNKS_MAX: usize = 64;
/// The page ends once its chunks have this size, so that one request stays short.
pub const CONVERSION_BYTES_MAX: u64 = 16 << 20;
/// Copies of one content that the scan examines.
pub const CONVERSION_COPIES_MAX: usize = 256;
/// Pending files and directories, or residues, in one reply to a gateway.
pub const CONVERSION_TASKS_MAX: usize = 64;
/// Rows of each kind that the encryption status counts.
pub const CONVERSION_BACKLOG_ROWS_MAX: usize = 1_000;

/// Entries and chunks that one page of a listing of lost files examines.
pub const LOST_FILES_LOOKUPS_MAX: usize = 1_024;
/// Chunks of a new file that its command checks while data is lost. It bounds the delay of other commands.
pub const PUBLISH_CHECK_CHUNKS_MAX: usize = 16_384;

/// Entries that one rename or share checks against the denials of a bucket's policy.
pub const DENIALS_CHECKED_MAX: usize = 1_000;
/// Steps of pattern matching in all these checks together. It bounds the delay of other tenants' commands.
pub const DENIAL_STEPS_MAX: usize = 4_000_000;
/// Steps of pattern matching that count as one more file of an import.
pub const DENIAL_STEPS_PER_FILE: usize = 4_000;
/// Buckets whose policies the status searches for a denial that does not bind the native API.
pub const BUCKETS_SEARCHED_MAX: usize = 200;
/// The encoded policy statements and ACL grants in one listing of all buckets.
pub const ACCESS_RULES_BYTES_MAX: usize = 1 << 20;

/// Public links of one user or key.
pub const PUBLIC_LINKS_PER_CREATOR_MAX: usize = 500;
/// Public links that one tenant creates, and those that all others create in one tree. Each creation reads them.
pub const PUBLIC_LINKS_PER_TENANT_MAX: usize = 5_000;
/// Public links in one page. Each takes a permission check.
pub const PUBLIC_LINKS_PAGE_MAX: usize = 100;
/// Characters in a public link's label.
pub const PUBLIC_LINK_LABEL_CHARS_MAX: usize = 100;
/// How long the name of a linked file may be vacant, as it is while an editor saves, before the link ends.
pub const LINKED_FILE_GRACE: Duration = Duration::from_secs(5);
/// The links of earlier releases that the upgrade examines. Any others are suspended.
pub const UPGRADED_LINKS_MAX: usize = 20_000;
/// The audit records that the upgrade searches for the creation of those links.
pub const UPGRADED_LINK_RECORDS_MAX: usize = 500_000;
/// The audit records that the upgrade searches for changes of link policies. All trees share them equally.
pub const UPGRADED_POLICY_RECORDS_MAX: usize = 200_000;
/// Lifetime of a presigned URL whose creator may not create public links. The console downloads through such URLs.
pub const RESTRICTED_PRESIGNED_TTL_MAX: Duration = Duration::from_secs(15 * 60);
/// How far a new URL's expiry may exceed the link policy, because it comes from a gateway's clock.
pub const LINK_CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// Maximum number of different sets of groups among a user's unexpired credentials.
pub const CREDENTIALS_PER_USER_MAX: usize = 1_000;
/// Number of a tree's latest directory renames that its trash and snapshots, and the links into it, can follow.
pub const DIRECTORY_MOVES_KEPT: u64 = 65_536;
/// Maximum number of renamed directories above a saved entry that are followed.
pub const DIRECTORY_MOVES_FOLLOWED_MAX: usize = 32;
/// Number of entries after which a page of a directory's snapshots ends. Also bounds the search for a renamed directory
/// among its siblings in one snapshot.
pub const SNAPSHOT_SEARCH_ENTRIES_MAX: usize = 10_000;
/// Maximum number of lookups with which a request follows the renames of linked directories. A rename takes one for each
/// directory in the path.
pub const LINK_RENAME_LOOKUPS_MAX: usize = 512;
/// Maximum number of stored weights that the status of the tiers lists.
pub const WEIGHTS_REPORTED_MAX: usize = 10_000;
/// How long a credential is kept after its last token has expired.
pub const CREDENTIAL_GRACE: Duration = Duration::from_secs(24 * 3600);
/// A step of a restore ends once the directories that it has checked for renames have this many segments in total.
pub const RESTORE_SEGMENTS_CHECKED_MAX: usize = 256;

/// The longest delete queue whose copies the status reads. A longer one is estimated from a sample of all copies.
pub const QUEUED_COPIES_READ_MAX: usize = 4_096;
/// A command that removes more audited entries gets one record, so that a recursive delete cannot empty the log.
pub const AUDITED_REMOVALS_LISTED_MAX: usize = 20;
/// Audited directories in one tree.
pub const AUDITED_DIRECTORIES_MAX: usize = 100;
/// The total length of the earlier paths that a history follows at once. Its cursor holds them.
pub const HISTORY_PATHS_BYTES_MAX: usize = 4_096;
/// Contents that one command counts when a quota changes to distinct bytes.
pub const DISTINCT_SCAN_CONTENTS_MAX: usize = 4_096;

/// How long the trash keeps what another tenant deletes through a link or in a shared namespace, whatever its period.
pub const FOREIGN_DELETE_KEPT: Duration = Duration::from_secs(24 * 3600);
/// The size of such files that a tree keeps, as a multiple of its hard quota. One `rm -r` cannot reach it.
pub const EXEMPT_QUOTAS_MAX: u64 = 4;
/// The locked files, and separately the handles, of one restricted principal in one tree. Each holder counts.
pub const LEASES_PER_PRINCIPAL_MAX: u64 = 65_536;
/// A viewer's open files that have left their paths can take one in this many parts of a hard quota.
pub const VIEWER_QUOTA_PARTS: u64 = 4;
/// The handles that a revocation examines. The others end when their renewal fails.
pub const REVOKED_HANDLES_SCANNED_MAX: usize = 2_000;
/// The principals or leases that one page of an access review examines.
pub const REVIEW_PAGE_MAX: usize = 200;
/// The work of one page of all grants while it searches for renamed entries, in small rows.
pub const GRANTS_PAGE_COST_MAX: usize = 100_000;

/// The text of a key's policy, as for a bucket's.
pub const KEY_POLICY_BYTES_MAX: usize = 20 * KIB;
/// How far an object's original time may be ahead, as for the time of a signature.
pub const ORIGINAL_TIME_LEAD_MAX: Duration = Duration::from_secs(15 * 60);
/// The depth of a directory with a quota. Each level costs the tenant's writes one lookup.
pub const QUOTA_DEPTH_MAX: u16 = 8;
/// The rows that one command reads for a quota's first count.
pub const QUOTA_SCAN_ROWS_MAX: u32 = 2_000;
/// The names of one tenant's deleted users and revoked keys. Beyond it, the oldest is dropped.
pub const FORMER_NAMES_MAX: u64 = AUDIT_PERMISSIONS_KEPT_MAX as u64;
/// The items that documents list in one tenant.
pub const DECLARATIONS_PER_TENANT_MAX: usize = 30_000;
/// The items in one command or one page of declarations.
pub const DECLARATIONS_BATCH_MAX: usize = 256;
/// The documents that are recorded for one item. Beyond it, the oldest is dropped.
pub const DOCUMENTS_PER_ITEM_MAX: usize = 16;
/// The fenced directories of one tree. Each of its writes reads all of them.
pub const MIRROR_FENCES_MAX: usize = 256;
/// The id, user, source and patterns of one fence together.
pub const MIRROR_FENCE_TEXT_BYTES_MAX: usize = 4 * KIB;
/// The patterns of all fences of one tree. Each of its writes parses them, while other tenants' commands wait.
pub const MIRROR_FENCE_PATTERNS_MAX: usize = 1_024;
/// The rows that one query reads to measure a bucket.
pub const SIZE_SCAN_ROWS_MAX: usize = 10_000;
/// The buckets in one page of summaries.
pub const BUCKET_SUMMARIES_MAX: usize = 200;
