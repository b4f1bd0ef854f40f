//! The versions of the state machine.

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
pub const STATE_VERSION: u8 = 31;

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
