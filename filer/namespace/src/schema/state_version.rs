//! The versions of the state machine.
//!
//! `STATE_VERSION` lists what each version adds. The versions below also change existing commands. A hexadecimal number
//! after "row", or in parentheses, is a row family.
//!
//! - 11: Native commands obey bucket denials (9f), and carry the client's address, its use of TLS and a new file's
//!   MD5 (`Detailed`). A change of only user metadata keeps the S3 state. S3 keys are escaped, and directories
//!   without markers come and go with their objects. Through a link, a caller changes only its own multipart
//!   uploads, and aborts are audited. Row 9f limits retention, and a revocable import cannot be locked. A policy
//!   can test a key's ARN, and a delete with `If-Match` needs `s3:GetObject`.
//! - 13: Commands write v2 of row 2a, and rows b6, 2e and 0b. A renewed grant or group membership keeps its
//!   creation time.
//! - 14: A directory with user metadata stays when S3 deletes its last key.
//! - 15: A new upload (80, 96) and a new part (97) count against the quota.
//! - 17: Native commands can carry write options (`WithOptions`). A file can be renamed within a bucket with
//!   versioning. Creating a directory sets attribute 14, and emptying the trash ends handles.
//! - 18: A sign-in writes rows c8 and c9, users can be disabled, and S3 requests can carry a session policy. Event
//!   rules get owners. Saved sets record directory ids and their actor, and a directory's rename writes rows b7 if
//!   the tree has a row b0. `Change::AuditDirectory` writes row 43. Overwrites, deletes and renames that affect
//!   such a directory write audit records, as do all restores in its tree, and a rename updates the row.
//!   `Op::RecordReads` accepts that tenant's own reads, and `Op::RecordLinkReads` records reads by the holders of
//!   presigned URLs and public links. Their changes have the actor `Link`, and `Op::ThroughLink` wraps their native
//!   commands.
//! - 20: `Change::SetQuotaCount` adds or removes the counter of distinct bytes in row 13. A content's first and
//!   last reference update it, and open uploads record their duplicates in rows 86. An upload in numbered chunks
//!   with no size and a SHA-256 of zeros has stated chunks: any may be short, and each counts as metadata. The feed
//!   cursors of new changes (row 2a v3) include their time, which reveals a history that was rolled back.
//!   `Change::ReplaceSecret` gives an imported key another secret under the same id, and writes row bd. New rows c0
//!   have version 2, and `Action::CreateProtectedLink` gives one a password. `Change::SetLinkPolicy` writes row c2,
//!   which limits new public links and presigned URLs.
//! - 21: The use of a directory's presigned URL or public link checks only the denials of its listing.
//! - 22: `Change::SetKeyDisabled` updates rows 12 and 14, and `Op::RecordKeyUses` rows 14. A client's changes (row
//!   2a) have its address. `Action::Review` binds public links, accepts links and ends leases. New public links are
//!   bound, and other tenants' links are read-only. Their deletes with `edit` create exempt sets. Restricted
//!   callers' leases count in rows c6 and end with their access. Audited directories have chains of their own.
//! - 23: A new copy in a fenced volume (row a1) is refused.
//! - 24: `Change::MakeKeyWithPolicy` writes rows ca, and `Change::SetDirectoryQuota` rows cc and cd.
//!   `Op::CountQuota` continues a first count, and every command updates the counters. An S3 write can state its
//!   version's time. An editor's redundant ACL is dropped. A public grant from a gateway without anonymous access
//!   succeeds without row 92. At a tenant's limits, a new key removes an expired one, and a sign-in removes idle
//!   users of rules.
//! - 25: `Action::ReplaceCopy` points a row 21 at a new, encrypted copy. It changes no entry and no usage.
//! - 26: `Action::AddCreditedReferences` leaves credited bytes out of an unpublished row 24, and out of row 13.
//!   Publishing takes the size from the last row 25. `Op::WithLabels` gives a native write's file stored headers,
//!   tags and S3 digests, and `UndoOp::Copy` takes them from each source. A change of a current file's tags, ACL or
//!   lock writes a row 2a. An overwrite with the same content hash adds a trash item if only one of the two files
//!   has a manifest.
//! - 28: A command with a new copy points row 21 at it even if the tenant's copy has no known fault, unless that
//!   would weaken the encryption. Staged bytes replace a copy in a volume, and a put whose bytes are not staged is
//!   refused unless the tenant's copy is. The replaced copy's row 28 names the tenant, and `Op::Reinstate` points
//!   row 21 back at it. An importer without a secret encrypts a replacement with that of its import.
//! - 29: A rename, a restore and the return of an old version write attribute 17. A delete in a shared namespace
//!   creates an exempt set. A policy in row 72 that encrypts outlasts its directory. A rename, a restore and an
//!   import write rows 77, replacing a copy with a better encrypted one row 78, and its collection rows 79.
//!   `Op::Conversion` replaces copies, and removes rows 77 and 79. A new grant or membership writes v2 of row 50,
//!   unless a sign-in makes it. `Action::MirrorFence` writes row ce. A client's command whose rows 2a a fence
//!   forbids is refused, and `Op::FromMirror` names its mirror's run. The activation turns each `hay-failover:`
//!   statement of a bucket policy (91) into a fence. A tree without row c2 has the creators 5. The activation gives
//!   them to a row with viewers and a lifetime, unless the audit log shows that viewers were chosen. Removing a
//!   member of a shared namespace removes its rows c0 there. Denials bind native commands whatever row 9f says, and
//!   policies take the unspecified address as unknown. A member whose credentials are all keys with policies, one
//!   of them imported, gets no other kind; removing such a key records that in row 18. A download link to a file
//!   gets a row c3. The activation binds existing links, and one that lacks its binding is suspended.
//! - 30: `Action::Append` and `Action::AppendStaged` copy the first rows of a file's manifest into a new one, and
//!   publish it. If that leaves the old manifest draining, they remove those rows from it instead of adding
//!   references. Completing an upload of 1,024 to 4,096 chunks also applies its `Op::DedupLeaf` steps.
//! - 31: A directory's rename writes rows e4, which links follow in S3 commands and acceptances.
//!   `Change::SetWeight` writes v11 of row 10. `Change::MakeUserWithKey` writes the rows and audit records of a new
//!   user and of its key. A snapshot's restore to the present path of a renamed directory is refused if other
//!   grants or settings apply there. `Action::NarrowToken` audits a narrow token, and `Op::Scoped` wraps its
//!   holder's commands. In the keys of their uploads, the principal is a UUID from the SHA-256 of the real one, the
//!   scope's digest of tree and path, and its access.

/// The highest state-machine version that this program supports.
///
/// Filers of one group must produce identical rows. A release that changes a command's behaviour therefore
/// raises this number, and uses the new behaviour only if the active version (`Context::version`) allows it.
/// The active version is raised once all filers support it (docs/design/metadata.md).
///
/// Version 2 adds the audit log ([`crate::audit::SINCE`]), permissions ([`PERMISSIONS_SINCE`]) and
/// shares ([`crate::shares::SINCE`]).
///
/// Version 3 adds auditing of cross-tenant access ([`crate::audit::CROSS_TENANT_SINCE`]), links
/// ([`crate::links::SINCE`]), and users, groups and key rotation
/// ([`crate::principals::SINCE`]).
///
/// Version 4 adds:
/// - shared namespaces ([`crate::shared_namespaces::SINCE`]);
/// - OpenID Connect identities ([`crate::principals::identities::SINCE`]);
/// - resumable uploads, and garbage collection of refused commands' copies ([`crate::uploads::SINCE`]);
/// - usage metering ([`crate::charging::SINCE`]);
/// - batched audit records of reads ([`crate::audit::READS_SINCE`]);
/// - upload deduplication across tenants ([`crate::cross_tenant::SINCE`]);
/// - encryption at rest ([`crate::encryption::SINCE`]);
/// - shared manifest leaves ([`crate::leaves::SINCE`]);
/// - server-side copies ([`crate::compose::SINCE`]);
/// - content-defined chunking ([`crate::chunking::SINCE`]).
///
/// Version 5 adds:
/// - a separate audit stream for cross-tenant writes ([`crate::audit::CROSS_TENANT_WRITES_SINCE`]);
/// - auditing of an inactive mount's removal in the caller's own log
///   ([`crate::audit::INACTIVE_MOUNTS_SINCE`]);
/// - recursive deletes that never continue in another directory of the same name ([`crate::delete::SINCE`]);
/// - a limit on the rows read to find a caller's groups and their grants;
/// - a limit on a tenant's bytes that every engine can represent.
///
/// Version 6 adds:
/// - mount paths that an invitation reserves ([`crate::access::invitation::RESERVED_SINCE`]);
/// - denials in the log of the tree's owner ([`crate::audit::OWNER_DENIALS_SINCE`]);
/// - the shares through which a content was imported ([`crate::contents::imports::SOURCES_SINCE`]).
///
/// Version 7 adds location hints ([`crate::hints::SINCE`]).
///
/// Version 8 adds the S3 API ([`crate::s3::SINCE`]).
///
/// Version 9 adds the audit records of presigned URLs ([`crate::presigned::SINCE`]).
///
/// Version 10 adds:
/// - the record of losses ([`crate::losses::SINCE`]);
/// - timestamps that follow the clock after a long downtime ([`crate::command::context::LONG_LEAD_SINCE`]).
///
/// Version 11 changes the rules that S3 and the native API share ([`crate::s3::AGREEMENT_SINCE`]).
///
/// Version 12 adds the off-site copy ([`crate::offsite::SINCE`]), the trash and snapshots ([`crate::undo::SINCE`]).
///
/// Version 13 adds actors in the change feed, event rules, imported keys and identities that are mapped by rule.
///
/// Version 14 adds updates of user metadata ([`crate::user_metadata::SINCE`]). A native write keeps SSE-S3.
///
/// Version 15 adds rate limits ([`crate::tenants::rate_limits::SINCE`]), and counts open uploads against the quota
/// ([`crate::contents::open_uploads::SINCE`]).
///
/// Version 16 adds former grants in the trash ([`super::saved::SAFE_RESTORE_SINCE`]).
///
/// Version 17 adds locks, handles and write options ([`super::leases::SINCE`]).
///
/// Version 18 adds groups per token, disabled users and session policies ([`super::credentials::SINCE`]), owners of
/// event rules ([`super::events::OWNERS_SINCE`]), and saved sets that follow renames ([`super::moves::SINCE`]).
///
/// Version 19 copies many files in one command ([`crate::undo::COPY_SINCE`]).
///
/// Version 20 adds quotas on distinct bytes ([`DISTINCT_QUOTA_SINCE`]), and uploads whose pieces keep their stated
/// sizes ([`STATED_CHUNKS_SINCE`]). Its feed cursors depend on the time of their change.
/// It also replaces the secrets of imported keys.
/// An administrator can change the settings of any tenant's buckets ([`ADMINISTERED_BUCKETS_SINCE`]).
/// It also adds the passwords and policies of public links ([`super::public_links::TERMS_SINCE`]).
///
/// Version 21 keeps a directory's URL usable if a file in it is denied ([`crate::presigned::OMISSIONS_SINCE`]).
///
/// Version 22 adds the rules of [`SAFEGUARDS_SINCE`].
///
/// Version 23 refuses new copies in a wholly abandoned volume ([`crate::fences::SINCE`]).
///
/// Version 24 adds the quotas of directories ([`super::directory_quotas::SINCE`]), the policies of keys
/// ([`super::key_policies::SINCE`]), and the rules of [`MIGRATION_SINCE`] and [`DISPLACEMENT_SINCE`].
///
/// Version 25 encrypts existing files in place ([`crate::conversion::SINCE`]).
///
/// Version 26 credits a delta for the chunks that already count against the quota ([`CREDIT_SINCE`]).
/// Native copies keep the labels of their sources ([`crate::labels::SINCE`]). It adds the rule of [`SAME_KIND_SINCE`].
///
/// Version 27 adds public links that accept uploads into a directory ([`FOLDER_UPLOADS_SINCE`]).
///
/// Version 28 keeps the bytes of a duplicate upload instead of an unverified copy ([`crate::reuse::SINCE`]), and
/// records whether the cluster key is saved ([`crate::offsite::SAVED_KEY_SINCE`]).
///
/// Version 29 adds the arrival times of moved entries, the fences of mirror targets, and a trash for deletes in a shared
/// namespace. It binds links to files, gives grants a start, records what each applied document lists, keeps the names of
/// removed actors, and queues moved files for encryption. It also narrows the default link policy and enforces every denial.
/// It copies batches within other trees than the caller's own ([`crate::undo::FOREIGN_COPY_SINCE`]).
///
/// Version 30 adds the commands of [`APPEND_SINCE`].
///
/// Version 31 adds the rules of [`SERVICE_SINCE`].
///
/// Version 32 stores the replica count for a restore ([`crate::offsite::REPLICA_COUNT_SINCE`]).
pub const STATE_VERSION: u8 = 32;

/// First state-machine version with narrow tokens, provisioners, metered traffic, event rules for all tenants, uploads that
/// borrow quota, and links that follow a renamed directory. It checks the audience of a snapshot's restore to a renamed directory.
pub const SERVICE_SINCE: u8 = 31;
/// First state-machine version that appends to a file in one command, and that shares the leaves of a resumable upload
/// when it completes.
pub const APPEND_SINCE: u8 = 30;
/// First state-machine version in which a public upload link can have the path of a directory.
pub const FOLDER_UPLOADS_SINCE: u8 = 27;
/// First state-machine version in which an unpublished manifest can have chunks that do not count against the quota.
pub const CREDIT_SINCE: u8 = 26;
/// First state-machine version in which the trash keeps a replaced file whose successor has the same hash, if only one
/// of them has a manifest.
pub const SAME_KIND_SINCE: u8 = 26;
/// First state-machine version in which expired keys and idle users of rules give way to new ones at a tenant's limits.
pub const DISPLACEMENT_SINCE: u8 = 24;

/// First state-machine version that stores an object's original time, accepts an editor's redundant ACL, and needs
/// a bucket's public name only for gateways that serve unsigned requests.
pub const MIGRATION_SINCE: u8 = 24;
/// First state-machine version with public links that are bound to a directory, links that await acceptance, a trash
/// for deletes through links, limits on a principal's leases, disabled keys, and the time of a key's last use.
pub const SAFEGUARDS_SINCE: u8 = 22;
/// First state-machine version with permissions.
pub const PERMISSIONS_SINCE: u8 = 2;
/// First state-machine version in which a quota can count distinct bytes.
pub const DISTINCT_QUOTA_SINCE: u8 = 20;
/// First state-machine version with uploads whose pieces keep their stated sizes.
pub const STATED_CHUNKS_SINCE: u8 = 20;
/// First state-machine version in which an administrator can change the settings of another tenant's bucket.
pub const ADMINISTERED_BUCKETS_SINCE: u8 = 20;
