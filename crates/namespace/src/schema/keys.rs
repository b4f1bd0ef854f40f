//! The keys of all metadata rows. `Family` lists the whole persistent schema.
//!
//! All rows share one key space. The first byte of a key is its family's ordinal, which never changes its
//! meaning. Numbers are big endian, ids are 16 bytes and hashes 32, so that rows sort in scan order. For
//! values, see [`super::values`]. The format is described in `docs/formats/metadata.md`.

use std::ops::Range;

use hay_common::backup::{BackupPart, KEY_PREFIX};
use hay_common::ids::{BackupId, ContentHash, CopyId, ManifestId, NeedleKey, TenantId, VolumeId};
use hay_metadata::caller::TokenHash;

pub use super::audit::{audit_chain, audit_chains, audit_expiry, audit_number, audit_record, chain_in};
pub use super::key_classes::*;
pub use super::sessions::*;

/// The kind of a row, stored as the first byte of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Family {
    // ---- the database itself ----
    /// → the format version of the database.
    Format = 0x01,
    /// → the consensus layer's state as of the last write. Opaque.
    Applied = 0x02,
    /// → log time in ms, and the state-machine version.
    LogTime = 0x03,
    /// → exact totals over all tenants.
    Counters = 0x04,
    /// → garbage collection counters.
    GcCounters = 0x05,
    /// {backup} → its start and expiry times.
    Backup = 0x06,
    /// → the backup from which the metadata was restored, if any.
    Restored = 0x07,
    /// → totals of the staged contents, and the next staging number.
    Staging = 0x08,
    /// → the start of the unprocessed part of the delete queue.
    QueueStart = 0x09,
    /// → the cursor of the scan that adds location hints: see [`super::hints`].
    HintScan = 0x0a,
    /// {family}{partition, if any} → where a job continues: see [`super::jobs`].
    JobCursor = 0x0b,

    // ---- tenants and principals ----
    /// {tenant} → its name.
    Tenant = 0x10,
    /// {name} → tenant id.
    TenantName = 0x11,
    /// {SHA-256 of a bearer token} → the token's principal.
    Token = 0x12,
    /// {tenant} → logical bytes, files, directories.
    Usage = 0x13,
    /// {tenant}{key name} → the key's token, principal and access.
    TenantKey = 0x14,
    /// {tenant} → name and deletion time of a tenant whose data is being removed.
    DeletedTenant = 0x15,
    /// {tenant} → its pending directory renames.
    PendingRenames = 0x16,
    /// {tenant} → the numbers of its newest and last expired changes.
    Feed = 0x17,
    /// {tenant}{principal} → a user or group: see [`super::principals`].
    Principal = 0x18,
    /// {tenant}{is a group}{name} → the principal.
    PrincipalName = 0x19,
    /// {access key id} → a secret of a key: see [`super::tenants`].
    AccessKey = 0x1a,
    /// {name} → a shared namespace: see [`super::shared_namespaces`].
    SharedNamespace = 0x1b,
    /// {shared namespace}{tenant} → a member or invitee.
    NamespaceMember = 0x1c,
    /// {tenant}{has joined}{shared namespace} → empty.
    Membership = 0x1d,
    /// {tenant}{user}{identity hash} → an OpenID Connect identity: see [`super::principals`].
    Identity = 0x1e,
    /// → the charging mode and the progress of its rounds: see [`super::charging`].
    Charging = 0x1f,

    // ---- paths, contents, references ----
    /// {tenant}{path} → entry. Directory paths end in a slash; the root's is empty. All ancestors exist.
    Entry = 0x20,
    /// {tenant}{hash} → reference count, size and the copy that the tenant uses.
    ContentRef = 0x21,
    /// {hash}{copy} → copy.
    Copy = 0x22,
    /// {copy}{tenant} → empty: the tenant's `ContentRef` row points to the copy.
    Holder = 0x23,
    /// {tenant}{manifest} → state, reference count, root hash, chunk count, size.
    Manifest = 0x24,
    /// {tenant}{manifest}{first chunk number} → start offset and at most 64 chunks.
    Refs = 0x25,
    /// {expiry ms}{tenant}{manifest} → empty: unpublished manifests, ordered by expiry.
    ManifestExpiry = 0x26,
    /// {log ms}{tenant}{manifest} → empty: manifests whose references are being dropped.
    DrainQueue = 0x27,
    /// {log ms}{hash}{copy} → empty: copies that have been unreferenced since that time.
    DeleteQueue = 0x28,
    /// {volume}{hash}{copy} → copies marked for deletion. They can gain no references.
    Marked = 0x29,
    /// {tenant}{number} → a change-feed record.
    Change = 0x2a,
    /// {ms}{tenant} → empty: tenants, ordered by the time of their oldest retained change.
    ChangeExpiry = 0x2b,
    /// {log ms}{volume}{hash}{copy} → copies marked for deletion that a backup may reference.
    Pinned = 0x2c,
    /// {number} → a staged copy with its data.
    Staged = 0x2d,
    /// {hash}{copy} → empty: copies that may duplicate another.
    MergeQueue = 0x2e,

    // ---- at-most-once commands ----
    /// {session} → expiry, highest sequence.
    Session = 0x30,
    /// {expiry ms}{session} → empty.
    SessionExpiry = 0x31,
    /// {session}{sequence} → the stored reply.
    Answer = 0x32,
    /// {principal}{Idempotency-Key} → fingerprint, expiry and the stored reply.
    Idempotency = 0x33,
    /// {expiry ms}{principal}{Idempotency-Key} → empty.
    IdempotencyExpiry = 0x34,

    // ---- the audit log ----
    /// {tenant}{stream} → a chain's head and its last expired record.
    AuditChain = 0x40,
    /// {tenant}{stream}{number} → a record.
    AuditRecord = 0x41,
    /// {ms}{tenant}{stream} → empty: chains, ordered by the time of their oldest retained record.
    AuditExpiry = 0x42,

    // ---- permissions: see [`super::grants`] ----
    /// {tenant}{object}{relation}{subject} → a relationship tuple.
    Grant = 0x50,
    /// {tenant of the subject}{tenant of the object}{subject}{relation}{object} → the expiry.
    GrantIndex = 0x51,
    /// {log ms}{prefix of a `Grant` key} → empty: tuples to remove at that time.
    GrantExpiry = 0x52,

    // ---- shares: see [`super::shares`] ----
    /// {tenant}{share} → what others may import, and on which conditions.
    Share = 0x60,
    /// {SHA-256 of a reference} → its share.
    ShareReference = 0x61,
    /// {share} → empty: the share is revoked, and files imported from it are unreadable.
    RevokedShare = 0x62,
    /// {tenant}{import} → the progress of a multi-commit import.
    Import = 0x63,

    // ---- daily usage and imported contents: see [`super::charging`] ----
    /// {start of day}{tenant} → the tenant's usage on that day.
    UsageDay = 0x74,
    /// {tenant}{side}{hash}{other tenant} → a content that one of the two imported from the other.
    SharedContent = 0x75,

    // ---- encrypted contents: see [`super::encryption`] ----
    /// {secret} → its owner, and the secret wrapped by a master key.
    DomainKey = 0x70,
    /// {needle key}{copy} → the content hash, which an encrypted needle's key does not reveal.
    EncryptedNeedle = 0x71,
    /// {tenant} → its secret and encryption policies. The all-zero id holds the cluster's secret.
    Encryption = 0x72,
    /// {tenant}{hash} → the keys that decrypt a content which another tenant encrypted.
    ImportedKey = 0x73,
    /// {secret}{tenant}{hash} → empty: the tenant depends on another's secret for this content.
    SecretDependency = 0x76,

    // ---- resumable uploads: see [`super::uploads`] ----
    /// {tenant}{principal}{upload} → an upload in progress. Its chunks are stored under `Refs`.
    Upload = 0x80,
    /// {expiry ms}{tenant}{principal}{upload} → empty.
    UploadExpiry = 0x81,
    /// {tenant}{principal}{upload} → the result of a completed upload.
    UploadDone = 0x82,

    // ---- refused uploads: see [`super::refused`] ----
    /// {tenant} → the bytes of its recently refused uploads.
    Refused = 0x84,

    // ---- chunking policies: see [`super::chunking`] ----
    /// {tenant} → the chunking policies of its tree.
    Chunking = 0x85,

    // ---- large files: see [`super::leaves`] ----
    /// {tenant}{manifest} → the progress of converting the manifest to shared leaves.
    LeafDedup = 0x83,

    // ---- the S3 API: see [`super::s3`] ----
    /// {tenant}{directory id} → the settings of a bucket that most requests need.
    Bucket = 0x90,
    /// {tenant}{directory id}{kind} → a bucket's policy, tags or CORS rules.
    BucketDocument = 0x91,
    /// {name} → the bucket that unsigned requests reach under this name.
    PublicName = 0x92,
    /// {tenant}{directory id} → a bucket's lifecycle rules.
    BucketLifecycle = 0x93,
    /// {tenant}{path}{NUL}{descending number} → a noncurrent version or a delete marker.
    History = 0x94,
    /// {tenant}{path} → the number of the history row that holds the version `null`.
    NullVersion = 0x95,
    /// {tenant}{directory id}{key}{NUL}{upload} → an open multipart upload.
    Multipart = 0x96,
    /// {tenant}{upload}{number} → a part.
    MultipartPart = 0x97,
    /// {log ms}{prefix of upload, result or part keys} → empty: rows to remove at that time.
    MultipartExpiry = 0x98,
    /// {tenant}{directory id}{key}{NUL}{upload} → the result of a completed multipart upload.
    MultipartResult = 0x99,
    /// {tenant} → the number of its open multipart uploads.
    MultipartCount = 0x9a,
    /// {tenant}{manifest} → the parts of the objects that use the manifest.
    PartList = 0x9b,
    /// → the operator's settings for all buckets. Absent in a new store.
    StoreSettings = 0x9f,

    // ---- known losses: see [`super::losses`] ----
    /// {volume} → what the volume has lost, or may have.
    VolumeLoss = 0xa0,

    // ---- the off-site copy: see [`super::offsite`] ----
    /// → the state of the shipper.
    Shipper = 0xa8,
    /// {epoch}{hash}{copy} → empty: copies to upload.
    ShipQueue = 0xa9,
    /// → the bucket from which the metadata was restored.
    OffsiteSource = 0xaa,
    /// {object}{offset} → a restored copy to store in a volume.
    FetchQueue = 0xab,

    // ---- the trash and snapshots: see [`super::saved`] ----
    /// {tenant} → the last set id, and the snapshots that are being created.
    SavedState = 0xb0,
    /// {tenant}{list}{descending id} → a trash item or snapshot.
    SavedSet = 0xb1,
    /// {tenant}{list}{snapshot name or directory id} → its set.
    SavedName = 0xb2,
    /// {tenant}{set}{original path} → entry.
    SavedEntry = 0xb3,
    /// {due ms}{tenant}{set} → background work on a set.
    SavedTask = 0xb4,
    /// {tenant}{bucket name} → the last set that existed when the bucket was deleted with its policy.
    DeletedPolicy = 0xb5,

    /// {tenant}{directory id} → its last rename in the change feed.
    LastRename = 0xb6,

    // ---- webhooks: see [`super::events`] ----
    /// {name} → a URL that can receive events.
    WebhookTarget = 0xb8,
    /// {tenant} → its event rules.
    EventRules = 0xb9,
    /// {target}{0}{tenant} → how far the tenant's feed has been delivered.
    WebhookCursor = 0xba,

    // ---- names that are used only once: see [`super::tenants`] ----
    /// {access key id} → the text of an imported id.
    ImportedAccessKey = 0xbe,
    /// {name} → a bucket that was created by configuration.
    InitialBucket = 0xbf,

    // ---- public links: see [`super::public_links`] ----
    /// {tenant}{link} → a link to the tenant's files, or one that it has created.
    PublicLink = 0xc0,
    /// {expiry ms}{tenant}{link} → empty.
    PublicLinkExpiry = 0xc1,

    // ---- open files: see [`super::leases`] ----
    /// {tenant}{kind}{file or handle}{principal}{holder} → a lease.
    Lease = 0xc4,
    /// {removal ms}{key of the lease} → empty.
    LeaseRemoval = 0xc5,
}

/// Bytes of an id in a key.
pub const ID_BYTES: usize = 16;
/// Bytes of a hash in a key.
pub const HASH_BYTES: usize = 32;

/// A key or a key prefix.
pub type Key = Vec<u8>;

pub(super) fn key(family: Family, parts: &[&[u8]]) -> Key {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|p| p.len()).sum::<usize>());
    key.push(family as u8);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

/// The format version row.
pub fn format() -> Key {
    key(Family::Format, &[])
}

/// The consensus layer's applied state.
pub fn applied() -> Key {
    key(Family::Applied, &[])
}

pub fn log_time() -> Key {
    key(Family::LogTime, &[])
}

pub fn counters() -> Key {
    key(Family::Counters, &[])
}

pub fn tenant(id: TenantId) -> Key {
    key(Family::Tenant, &[id.as_bytes()])
}

/// A tenant's name.
pub fn tenant_name(name: &str) -> Key {
    key(Family::TenantName, &[name.as_bytes()])
}

/// A token, by its hash.
pub fn token(hash: &TokenHash) -> Key {
    key(Family::Token, &[&hash.0])
}

/// A tenant's usage.
pub fn usage(tenant: TenantId) -> Key {
    key(Family::Usage, &[tenant.as_bytes()])
}

/// A tenant's named access key.
pub fn tenant_key(tenant: TenantId, name: &str) -> Key {
    key(Family::TenantKey, &[tenant.as_bytes(), name.as_bytes()])
}

/// All access keys of a tenant, ordered by name.
pub fn tenant_keys(tenant: TenantId) -> Range<Key> {
    under(key(Family::TenantKey, &[tenant.as_bytes()]))
}

/// The name in a key of [`tenant_key`].
pub fn tenant_key_name(key: &[u8]) -> &[u8] {
    key.get(1 + ID_BYTES..).unwrap_or_default()
}

pub fn deleted_tenant(id: TenantId) -> Key {
    key(Family::DeletedTenant, &[id.as_bytes()])
}

/// A tenant's pending renames.
pub fn pending_renames(tenant: TenantId) -> Key {
    key(Family::PendingRenames, &[tenant.as_bytes()])
}

/// A tenant's `FeedRow`.
pub fn feed(tenant: TenantId) -> Key {
    key(Family::Feed, &[tenant.as_bytes()])
}

/// A change-feed record.
pub fn change(tenant: TenantId, number: u64) -> Key {
    key(Family::Change, &[tenant.as_bytes(), &number.to_be_bytes()])
}

/// The number in a key of [`change`].
pub fn change_number(key: &[u8]) -> Option<u64> {
    key.get(1 + ID_BYTES..)?.try_into().ok().map(u64::from_be_bytes)
}

/// The expiry index key of a feed, ordered by the time of its oldest change.
pub fn change_expiry(ms: u64, tenant: TenantId) -> Key {
    key(Family::ChangeExpiry, &[&ms.to_be_bytes(), tenant.as_bytes()])
}

/// The tenant in a key of [`change_expiry`].
pub fn expiring_changes(key: &[u8]) -> Option<TenantId> {
    TenantId::from_slice(key.get(1 + 8..)?)
}

/// The tenant in a key of [`tenant`], [`deleted_tenant`], [`pending_renames`] or [`feed`].
pub fn tenant_in(key: &[u8]) -> Option<TenantId> {
    TenantId::from_slice(key.get(1..)?)
}

/// All manifests of a tenant.
pub fn manifests(tenant: TenantId) -> Range<Key> {
    under(key(Family::Manifest, &[tenant.as_bytes()]))
}

/// The manifest in a key of [`manifest`].
pub fn manifest_in(key: &[u8]) -> Option<ManifestId> {
    ManifestId::from_slice(key.get(1 + ID_BYTES..)?)
}

/// An entry, or a prefix of entries. A directory's key is a prefix of its descendants' keys.
pub fn entry(tenant: TenantId, path: &[u8]) -> Key {
    key(Family::Entry, &[tenant.as_bytes(), path])
}

/// The path in an entry's key.
pub fn entry_path(key: &[u8]) -> &[u8] {
    key.get(1 + ID_BYTES..).unwrap_or_default()
}

/// A tenant's references to a content.
pub fn content_ref(tenant: TenantId, hash: &ContentHash) -> Key {
    key(Family::ContentRef, &[tenant.as_bytes(), &hash.0])
}

/// A copy of a content.
pub fn copy(hash: &ContentHash, id: CopyId) -> Key {
    key(Family::Copy, &[&hash.0, id.as_bytes()])
}

/// All copies of a content.
pub fn copies(hash: &ContentHash) -> Range<Key> {
    under(key(Family::Copy, &[&hash.0]))
}

/// All copies of the contents whose hash begins with this needle key.
pub fn copies_of_key(needle: NeedleKey) -> Range<Key> {
    under(key(Family::Copy, &[&needle.0.to_be_bytes()]))
}

/// The parts of one backup, or of all. May include ordinary contents whose hash has the same prefix.
pub fn backup_parts(backup: Option<BackupPart>) -> Range<Key> {
    match backup {
        Some(part) => under(key(Family::Copy, &[&part.prefix()])),
        None => under(key(Family::Copy, &[&KEY_PREFIX])),
    }
}

/// The content and the copy in a key of [`copy`].
pub fn copy_in(key: &[u8]) -> Option<(ContentHash, CopyId)> {
    hashed_copy(key.get(1..)?)
}

/// The marker that a tenant references a copy.
pub fn copy_tenant(copy: CopyId, tenant: TenantId) -> Key {
    key(Family::Holder, &[copy.as_bytes(), tenant.as_bytes()])
}

/// All tenants that reference a copy.
pub fn holders(copy: CopyId) -> Range<Key> {
    under(key(Family::Holder, &[copy.as_bytes()]))
}

/// The tenant in a key of [`copy_tenant`].
pub fn holder_tenant(key: &[u8]) -> Option<TenantId> {
    TenantId::from_slice(key.get(1 + ID_BYTES..)?)
}

pub fn manifest(tenant: TenantId, id: ManifestId) -> Key {
    key(Family::Manifest, &[tenant.as_bytes(), id.as_bytes()])
}

/// The manifest row that starts at chunk number `first`.
pub fn refs(tenant: TenantId, id: ManifestId, first: u32) -> Key {
    key(Family::Refs, &[tenant.as_bytes(), id.as_bytes(), &first.to_be_bytes()])
}

/// All chunks of a manifest.
pub fn all_refs(tenant: TenantId, id: ManifestId) -> Range<Key> {
    under(key(Family::Refs, &[tenant.as_bytes(), id.as_bytes()]))
}

/// The first chunk number in a key of [`refs`].
pub fn refs_first(key: &[u8]) -> Option<u32> {
    key.get(1 + 2 * ID_BYTES..)?.try_into().ok().map(u32::from_be_bytes)
}

/// An unpublished manifest, by its expiry.
pub fn manifest_expiry(expires_ms: u64, tenant: TenantId, id: ManifestId) -> Key {
    key(Family::ManifestExpiry, &[&expires_ms.to_be_bytes(), tenant.as_bytes(), id.as_bytes()])
}

/// A manifest whose references are being dropped.
pub fn drain_queue(since_ms: u64, tenant: TenantId, id: ManifestId) -> Key {
    key(Family::DrainQueue, &[&since_ms.to_be_bytes(), tenant.as_bytes(), id.as_bytes()])
}

/// The tenant and the manifest in a key of [`manifest_expiry`] or [`drain_queue`].
pub fn timed_manifest(key: &[u8]) -> Option<(TenantId, ManifestId)> {
    let ids = key.get(1 + 8..)?;
    let (tenant, manifest) = ids.split_at_checked(ID_BYTES)?;
    Some((TenantId::from_slice(tenant)?, ManifestId::from_slice(manifest)?))
}

/// An unreferenced copy in the delete queue.
pub fn delete_queue(since_ms: u64, hash: &ContentHash, copy: CopyId) -> Key {
    key(Family::DeleteQueue, &[&since_ms.to_be_bytes(), &hash.0, copy.as_bytes()])
}

/// The start of the unprocessed part of the delete queue.
pub fn queue_start() -> Key {
    key(Family::QueueStart, &[])
}

/// The time in the key of a time-ordered family, in ms.
pub fn time_in(key: &[u8]) -> Option<u64> {
    key.get(1..)?.first_chunk().map(|ms| u64::from_be_bytes(*ms))
}

/// The content and the copy in a key of [`delete_queue`].
pub fn queued_copy(key: &[u8]) -> Option<(ContentHash, CopyId)> {
    hashed_copy(key.get(1 + 8..)?)
}

fn hashed_copy(key: &[u8]) -> Option<(ContentHash, CopyId)> {
    let (hash, copy) = key.split_at_checked(HASH_BYTES)?;
    Some((ContentHash::from_slice(hash)?, CopyId::from_slice(copy)?))
}

/// The garbage collection counters.
pub fn gc_counters() -> Key {
    key(Family::GcCounters, &[])
}

/// A copy that is marked for deletion.
pub fn marked(volume: VolumeId, hash: &ContentHash, copy: CopyId) -> Key {
    key(Family::Marked, &[&volume.0.to_be_bytes(), &hash.0, copy.as_bytes()])
}

/// The parts of a key of [`marked`].
pub fn parse_marked(key: &[u8]) -> Option<(VolumeId, ContentHash, CopyId)> {
    let (volume, rest) = key.get(1..)?.split_first_chunk()?;
    let (hash, copy) = hashed_copy(rest)?;
    Some((VolumeId(u32::from_be_bytes(*volume)), hash, copy))
}

/// All copies in one volume that are marked for deletion.
pub fn marked_in(volume: VolumeId) -> Range<Key> {
    under(key(Family::Marked, &[&volume.0.to_be_bytes()]))
}

/// A copy that is marked for deletion, but that a backup may reference.
pub fn pinned(since_ms: u64, volume: VolumeId, hash: &ContentHash, copy: CopyId) -> Key {
    let (since, volume) = (since_ms.to_be_bytes(), volume.0.to_be_bytes());
    key(Family::Pinned, &[&since, &volume, &hash.0, copy.as_bytes()])
}

/// Converts a key of [`pinned`] to the corresponding key of [`marked`].
pub fn unpinned(pinned: &[u8]) -> Option<Key> {
    pinned.get(1 + 8..).map(|rest| key(Family::Marked, &[rest]))
}

pub fn backup(id: BackupId) -> Key {
    key(Family::Backup, &[id.as_bytes()])
}

/// The backup in a key of [`backup`].
pub fn backup_in(key: &[u8]) -> Option<BackupId> {
    BackupId::from_slice(key.get(1..)?)
}

/// The record of a restore from backup.
pub fn restored() -> Key {
    key(Family::Restored, &[])
}

/// The totals of the staged contents.
pub fn staging() -> Key {
    key(Family::Staging, &[])
}

/// A staged copy.
pub fn staged(number: u64) -> Key {
    key(Family::Staged, &[&number.to_be_bytes()])
}

/// The number in a key of [`staged`].
pub fn staged_number(key: &[u8]) -> Option<u64> {
    key.get(1..)?.try_into().ok().map(u64::from_be_bytes)
}

/// All rows of a family.
pub fn all(family: Family) -> Range<Key> {
    under(key(family, &[]))
}

/// The rows of a time-ordered family up to and including `until_ms`.
pub fn until(family: Family, until_ms: u64) -> Range<Key> {
    key(family, &[])..key(family, &[&until_ms.saturating_add(1).to_be_bytes()])
}

/// The lower bound of a time-ordered family's rows at or after `ms`.
pub fn since(family: Family, ms: u64) -> Key {
    key(family, &[&ms.to_be_bytes()])
}

/// All keys that begin with `prefix`.
pub fn under(prefix: Key) -> Range<Key> {
    let mut end = prefix.clone();
    // No family byte is 0xff, so some byte can always be incremented.
    while let Some(last) = end.last_mut() {
        if let Some(next) = last.checked_add(1) {
            *last = next;
            break;
        }
        end.pop();
    }
    prefix..end
}

/// Whether a key is that of a directory.
pub fn is_directory(key: &[u8]) -> bool {
    key.first() == Some(&(Family::Entry as u8)) && (key.len() == 1 + ID_BYTES || key.last() == Some(&b'/'))
}
