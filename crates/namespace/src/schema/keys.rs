//! The keys of every row that the filer keeps: the whole persisted schema, on one screen.
//!
//! One column family; the first byte of a key is the ordinal of its family below, and never changes its meaning.
//! Numbers stand big endian, ids as their 16 bytes, hashes as 32, so that rows sort as they are read. Values: see
//! [`super::values`]. The format is described in `docs/formats/metadata.md`.

use std::ops::Range;

use hay_common::backup::{BackupPart, MARK};
use hay_common::ids::{BackupId, ContentHash, CopyId, ManifestId, NeedleKey, TenantId, VolumeId};

pub use super::audit::{audit_chain, audit_chains, audit_expiry, audit_number, audit_record, chain_in};
pub use super::sessions::{
    answer, answers, expiring_idempotency, expiring_session, idempotency, idempotency_expiry, session,
    session_expiry, session_in,
};
use crate::command::TokenHash;

/// The first byte of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Family {
    // ---- the database itself ----
    /// → the format version of the database.
    Format = 0x01,
    /// → what the consensus recorded with the last write. Opaque.
    Applied = 0x02,
    /// → log time, in ms.
    LogTime = 0x03,
    /// → sums over all tenants, exact.
    Counters = 0x04,
    /// → what is being collected, and what was.
    Collected = 0x05,
    /// {backup} → since when it is kept, and until when.
    Backup = 0x06,
    /// → from which backup these metadata came back, where they did.
    Restored = 0x07,
    /// → how much is staged, and the next number for one.
    Staging = 0x08,
    /// → where the delete queue begins.
    QueueBegin = 0x09,

    // ---- who ----
    /// {tenant} → its name.
    Tenant = 0x10,
    /// {name} → tenant id.
    TenantName = 0x11,
    /// {SHA-256 of a bearer token} → the principal behind it.
    Token = 0x12,
    /// {tenant} → logical bytes, files, directories.
    Usage = 0x13,
    /// {tenant}{name of a key} → the token behind it, its principal, what it may do.
    TenantKey = 0x14,
    /// {tenant} → its name, and since when it is deleted: what it had is being removed.
    DeletedTenant = 0x15,
    /// {tenant} → its large directories that have a new name, and whose rows are still being carried over to it.
    Moves = 0x16,
    /// {tenant} → how many changes its tree has had, and how many of them are not kept any more.
    Feed = 0x17,
    /// {tenant}{principal} → a user, or a group of users: see [`super::people`].
    Principal = 0x18,
    /// {tenant}{whether it is a group}{name} → the principal.
    PrincipalName = 0x19,
    /// {access key id} → a secret of a key: see [`super::tenants`].
    AccessKey = 0x1a,
    /// {name} → a shared namespace: see [`super::spaces`].
    Space = 0x1b,
    /// {shared namespace}{tenant} → a member, or who is asked to be one.
    SpaceMember = 0x1c,
    /// {tenant}{whether it has joined}{shared namespace} → nothing.
    Membership = 0x1d,
    /// {tenant}{user}{what stands for the hash of a token} → what an issuer of tokens calls the user: see [`super::people`].
    Identity = 0x1e,
    /// → how tenants are charged, and how far it is known what that comes to: see [`super::charging`].
    Charging = 0x1f,

    // ---- paths, contents, references ----
    /// {tenant}{path bytes} → entry. A directory's path ends in a slash, the root's is empty; every ancestor of a row exists.
    Entry = 0x20,
    /// {tenant}{hash} → references, size and the copy that the tenant uses.
    Own = 0x21,
    /// {hash}{copy} → copy.
    Copy = 0x22,
    /// {copy}{tenant} → nothing: the tenant's own row points to the copy.
    Holder = 0x23,
    /// {tenant}{manifest} → state, entries that count on it, root, chunk count, size.
    Manifest = 0x24,
    /// {tenant}{manifest}{first chunk number} → start offset and at most 64 chunks.
    Refs = 0x25,
    /// {expiry ms}{tenant}{manifest} → nothing: unpublished manifests in the order of their expiry.
    ManifestExpiry = 0x26,
    /// {log ms}{tenant}{manifest} → nothing: manifests whose references are being dropped.
    DrainQueue = 0x27,
    /// {log ms}{hash}{copy} → nothing: copies that no tenant points to, since then.
    DeleteQueue = 0x28,
    /// {volume}{hash}{copy} → condemned copies: nothing can point to them any more, and their needles are being deleted.
    Condemned = 0x29,
    /// {tenant}{number} → a change of the tenant's tree.
    Change = 0x2a,
    /// {ms}{tenant} → nothing: tenants by the time of the oldest change that is kept.
    ChangeExpiry = 0x2b,
    /// {log ms}{volume}{hash}{copy} → copies that were condemned while a backup was kept that may refer to them.
    Pinned = 0x2c,
    /// {number} → a copy that is in no volume yet, with its data.
    Staged = 0x2d,

    // ---- commands applied once ----
    /// {session} → expiry, highest sequence.
    Session = 0x30,
    /// {expiry ms}{session} → nothing.
    SessionExpiry = 0x31,
    /// {session}{sequence} → the answer that was given.
    Answer = 0x32,
    /// {principal}{Idempotency-Key} → fingerprint, expiry, the answer that was given.
    Idempotency = 0x33,
    /// {expiry ms}{principal}{Idempotency-Key} → nothing.
    IdempotencyExpiry = 0x34,

    // ---- the audit log ----
    /// {tenant}{stream} → where a chain ends, and what of it is not kept any more.
    AuditChain = 0x40,
    /// {tenant}{stream}{number} → a record.
    AuditRecord = 0x41,
    /// {ms}{tenant}{stream} → nothing: chains by the time of the oldest record that is kept.
    AuditExpiry = 0x42,

    // ---- permissions: see [`super::grants`] ----
    /// {tenant}{object}{relation}{subject} → a relationship tuple.
    Grant = 0x50,
    /// {tenant of the subject}{tenant of the object}{subject}{relation}{object} → until when.
    Held = 0x51,
    /// {log ms}{front of a key of `Grant`} → nothing: tuples that go then.
    GrantEnds = 0x52,

    // ---- what tenants share: see [`super::shares`] ----
    /// {tenant}{share} → what others may import, and on which conditions.
    Share = 0x60,
    /// {SHA-256 of a reference} → the share behind it.
    ShareReference = 0x61,
    /// {share} → nothing: what was imported by it can't be read any more.
    Withdrawn = 0x62,
    /// {tenant}{import} → an import of several commits, and how far it is.
    Import = 0x63,

    // ---- what tenants used, and what they have from each other: see [`super::charging`] ----
    /// {when a day began}{tenant} → what the tenant used on that day.
    UsageDay = 0x74,
    /// {tenant}{side}{hash}{other tenant} → a content that one of the two has from the other by a share.
    SharedContent = 0x75,

    // ---- encrypted contents: see [`super::encryption`] ----
    /// {secret} → whose it is, and itself as a master key wraps it.
    DomainKey = 0x70,
    /// {needle key}{copy} → the content: keys of encrypted needles say nothing of it.
    SealedNeedle = 0x71,
    /// {tenant} → its secret, and what is said of directories of its tree. All zero: the cluster's secret.
    Encryption = 0x72,
    /// {tenant}{hash} → with which secret it reads what another has encrypted.
    Opener = 0x73,
    /// {secret}{tenant}{hash} → nothing: the tenant reads the content with the secret of another.
    Borrowed = 0x76,

    // ---- uploads that take several requests: see [`super::uploads`] ----
    /// {tenant}{principal}{upload} → what is to become of it. What has come stands under `Refs`.
    Upload = 0x80,
    /// {expiry ms}{tenant}{principal}{upload} → nothing.
    UploadExpiry = 0x81,
    /// {tenant}{principal}{upload} → what came of it.
    UploadDone = 0x82,

    // ---- what came with uploads that were refused: see [`super::refused`] ----
    /// {tenant} → how many bytes did of late.
    Refused = 0x84,

    // ---- how files are cut into chunks: see [`super::chunking`] ----
    /// {tenant} → what is said of directories of its tree.
    Chunking = 0x85,

    // ---- large files: see [`super::leaves`] ----
    /// {tenant}{manifest} → how far its list is folded: what large files have in common they then have once.
    Folding = 0x83,
}

/// Bytes of an id in a key.
pub const ID_BYTES: usize = 16;
/// Bytes of a hash in a key.
pub const HASH_BYTES: usize = 32;

/// A key, or the front of one.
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

/// What the consensus recorded.
pub fn applied() -> Key {
    key(Family::Applied, &[])
}

/// The log time.
pub fn log_time() -> Key {
    key(Family::LogTime, &[])
}

/// The counters.
pub fn counters() -> Key {
    key(Family::Counters, &[])
}

/// A tenant.
pub fn tenant(id: TenantId) -> Key {
    key(Family::Tenant, &[id.as_bytes()])
}

/// A tenant's name.
pub fn tenant_name(name: &str) -> Key {
    key(Family::TenantName, &[name.as_bytes()])
}

/// A token.
pub fn token(hash: &TokenHash) -> Key {
    key(Family::Token, &[&hash.0])
}

/// A tenant's usage.
pub fn usage(tenant: TenantId) -> Key {
    key(Family::Usage, &[tenant.as_bytes()])
}

/// A key of a tenant.
pub fn tenant_key(tenant: TenantId, name: &str) -> Key {
    key(Family::TenantKey, &[tenant.as_bytes(), name.as_bytes()])
}

/// All keys of a tenant, in the order of their names.
pub fn tenant_keys(tenant: TenantId) -> Range<Key> {
    under(key(Family::TenantKey, &[tenant.as_bytes()]))
}

/// The name in a key of [`tenant_key`].
pub fn tenant_key_name(key: &[u8]) -> &[u8] {
    key.get(1 + ID_BYTES..).unwrap_or_default()
}

/// A tenant that was deleted.
pub fn deleted_tenant(id: TenantId) -> Key {
    key(Family::DeletedTenant, &[id.as_bytes()])
}

/// The moves of a tenant's directories.
pub fn moves(tenant: TenantId) -> Key {
    key(Family::Moves, &[tenant.as_bytes()])
}

/// How many changes a tenant's tree has had.
pub fn feed(tenant: TenantId) -> Key {
    key(Family::Feed, &[tenant.as_bytes()])
}

/// A change of a tenant's tree.
pub fn change(tenant: TenantId, number: u64) -> Key {
    key(Family::Change, &[tenant.as_bytes(), &number.to_be_bytes()])
}

/// The number in a key of [`change`].
pub fn change_number(key: &[u8]) -> Option<u64> {
    key.get(1 + ID_BYTES..)?.try_into().ok().map(u64::from_be_bytes)
}

/// A tenant, by the time of its oldest change.
pub fn change_expiry(ms: u64, tenant: TenantId) -> Key {
    key(Family::ChangeExpiry, &[&ms.to_be_bytes(), tenant.as_bytes()])
}

/// The tenant in a key of [`change_expiry`].
pub fn expiring_changes(key: &[u8]) -> Option<TenantId> {
    TenantId::from_slice(key.get(1 + 8..)?)
}

/// The tenant in a key of [`tenant`], [`deleted_tenant`], [`moves`] or [`feed`].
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

/// A path, or the front of one: paths below a directory begin with the directory's.
pub fn entry(tenant: TenantId, path: &[u8]) -> Key {
    key(Family::Entry, &[tenant.as_bytes(), path])
}

/// The path in an entry's key.
pub fn entry_path(key: &[u8]) -> &[u8] {
    key.get(1 + ID_BYTES..).unwrap_or_default()
}

/// What a tenant has of a content.
pub fn own(tenant: TenantId, hash: &ContentHash) -> Key {
    key(Family::Own, &[tenant.as_bytes(), &hash.0])
}

/// A copy of a content.
pub fn copy(hash: &ContentHash, id: CopyId) -> Key {
    key(Family::Copy, &[&hash.0, id.as_bytes()])
}

/// All copies of a content.
pub fn copies(hash: &ContentHash) -> Range<Key> {
    under(key(Family::Copy, &[&hash.0]))
}

/// All copies of the contents whose needles have that key.
pub fn copies_of_key(needle: NeedleKey) -> Range<Key> {
    under(key(Family::Copy, &[&needle.0.to_be_bytes()]))
}

/// The copies that are parts of backups, of the same one as a part or of all. Contents whose names begin so may be among them.
pub fn backup_parts(of: Option<BackupPart>) -> Range<Key> {
    match of {
        Some(part) => under(key(Family::Copy, &[&part.prefix()])),
        None => under(key(Family::Copy, &[&MARK])),
    }
}

/// The content and the copy in a key of [`copy`].
pub fn copy_in(key: &[u8]) -> Option<(ContentHash, CopyId)> {
    hashed_copy(key.get(1..)?)
}

/// That a tenant points to a copy.
pub fn holder(copy: CopyId, tenant: TenantId) -> Key {
    key(Family::Holder, &[copy.as_bytes(), tenant.as_bytes()])
}

/// All that point to a copy.
pub fn holders(copy: CopyId) -> Range<Key> {
    under(key(Family::Holder, &[copy.as_bytes()]))
}

/// The tenant in a key of [`holder`].
pub fn holding_tenant(key: &[u8]) -> Option<TenantId> {
    TenantId::from_slice(key.get(1 + ID_BYTES..)?)
}

/// A manifest.
pub fn manifest(tenant: TenantId, id: ManifestId) -> Key {
    key(Family::Manifest, &[tenant.as_bytes(), id.as_bytes()])
}

/// Chunks of a manifest.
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

/// A copy that nobody points to.
pub fn delete_queue(since_ms: u64, hash: &ContentHash, copy: CopyId) -> Key {
    key(Family::DeleteQueue, &[&since_ms.to_be_bytes(), &hash.0, copy.as_bytes()])
}

/// Where the delete queue begins.
pub fn queue_begin() -> Key {
    key(Family::QueueBegin, &[])
}

/// The time in the key of a family that is ordered by it, in ms.
pub fn timed(key: &[u8]) -> Option<u64> {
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

/// What is being collected.
pub fn collected() -> Key {
    key(Family::Collected, &[])
}

/// A copy that is being removed.
pub fn condemned(volume: VolumeId, hash: &ContentHash, copy: CopyId) -> Key {
    key(Family::Condemned, &[&volume.0.to_be_bytes(), &hash.0, copy.as_bytes()])
}

/// The parts of a key of [`condemned`].
pub fn condemned_copy(key: &[u8]) -> Option<(VolumeId, ContentHash, CopyId)> {
    let (volume, rest) = key.get(1..)?.split_first_chunk()?;
    let (hash, copy) = hashed_copy(rest)?;
    Some((VolumeId(u32::from_be_bytes(*volume)), hash, copy))
}

/// All that are being removed from one volume.
pub fn condemned_in(volume: VolumeId) -> Range<Key> {
    under(key(Family::Condemned, &[&volume.0.to_be_bytes()]))
}

/// A condemned copy that a backup may refer to.
pub fn pinned(since_ms: u64, volume: VolumeId, hash: &ContentHash, copy: CopyId) -> Key {
    let (since, volume) = (since_ms.to_be_bytes(), volume.0.to_be_bytes());
    key(Family::Pinned, &[&since, &volume, &hash.0, copy.as_bytes()])
}

/// The key of [`condemned`] that a key of [`pinned`] stands for.
pub fn unpinned(pinned: &[u8]) -> Option<Key> {
    pinned.get(1 + 8..).map(|rest| key(Family::Condemned, &[rest]))
}

/// A backup.
pub fn backup(id: BackupId) -> Key {
    key(Family::Backup, &[id.as_bytes()])
}

/// The backup in a key of [`backup`].
pub fn backup_in(key: &[u8]) -> Option<BackupId> {
    BackupId::from_slice(key.get(1..)?)
}

/// Where these metadata came from.
pub fn restored() -> Key {
    key(Family::Restored, &[])
}

/// How much is staged.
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

/// Rows of a family that is ordered by time, up to and with `until_ms`.
pub fn until(family: Family, until_ms: u64) -> Range<Key> {
    key(family, &[])..key(family, &[&until_ms.saturating_add(1).to_be_bytes()])
}

/// Before all rows of a family that is ordered by time which are of `ms` or later.
pub fn since(family: Family, ms: u64) -> Key {
    key(family, &[&ms.to_be_bytes()])
}

/// All keys that begin with `prefix`.
pub fn under(prefix: Key) -> Range<Key> {
    let mut end = prefix.clone();
    // No key begins with 0xff: the family byte always leaves room.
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

/// Whether rows of this key are read by most queries and changed by few commands: worth a place in the readers' own
/// memory.
pub fn is_known(key: &[u8]) -> bool {
    match key {
        [first, ..] if *first == Family::Entry as u8 => is_directory(key),
        [first, ..] => {
            const KNOWN: [Family; 6] = [
                Family::Token,
                Family::Tenant,
                Family::Principal,
                Family::LogTime,
                Family::Encryption,
                Family::DomainKey,
            ];
            KNOWN.iter().any(|family| *family as u8 == *first)
        }
        [] => false,
    }
}

/// Whether a key is that of a tuple of permissions, by either order.
pub fn is_tuple(key: &[u8]) -> bool {
    key.first().is_some_and(|first| [Family::Grant as u8, Family::Held as u8].contains(first))
}

/// Whether a key is looked for again and again where it has no row, too: that of a tuple, or of a tenant's name.
pub fn is_often_missing(key: &[u8]) -> bool {
    is_tuple(key) || key.first() == Some(&(Family::TenantName as u8))
}

/// Whether a range holds what one subject has in the tree of one tenant, or a part of that: what each check looks at.
pub fn names_a_subject(range: &Range<Key>) -> bool {
    range.start.first() == Some(&(Family::Held as u8)) && range.start.len() > 1 + 2 * ID_BYTES
}

/// The family of a key, or of the front of one, whose rows wait for their time and are taken from its beginning.
pub fn queue(key: &[u8]) -> Option<u8> {
    const QUEUES: [Family; 8] = [
        Family::ManifestExpiry,
        Family::DrainQueue,
        Family::DeleteQueue,
        Family::ChangeExpiry,
        Family::Pinned,
        Family::SessionExpiry,
        Family::IdempotencyExpiry,
        Family::UploadExpiry,
    ];
    key.first().copied().filter(|first| QUEUES.iter().any(|family| *family as u8 == *first))
}

/// Whether rows of this key are few, and read by most commands: worth a place in the writer's own memory.
pub fn is_hot(key: &[u8]) -> bool {
    match key {
        [first, ..] if *first == Family::Entry as u8 => is_directory(key),
        [first, ..] => {
            const HOT: [Family; 10] = [
                Family::LogTime,
                Family::Counters,
                Family::Staging,
                Family::Token,
                Family::Tenant,
                Family::Usage,
                Family::Feed,
                Family::Session,
                Family::Encryption,
                Family::DomainKey,
            ];
            HOT.iter().any(|family| *family as u8 == *first)
        }
        [] => false,
    }
}
