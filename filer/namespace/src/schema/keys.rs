//! The keys of all metadata rows. `Family` lists the whole persistent schema.
//!
//! All rows share one key space. The first byte of a key is its family's ordinal, which never changes its
//! meaning. Numbers are big endian, ids are 16 bytes and hashes 32, so that rows sort in scan order. For
//! values, see [`super::values`]. The format is described in `docs/formats/metadata.md`.
//!
//! The time in a delete-queue key is when the copy lost its last holder. If the copy was uploaded for a rejected
//! command whose retry may still succeed, it is when that command's session ends.

use std::ops::Range;

use hay_common::backup::{BackupPart, KEY_PREFIX};
use hay_common::ids::{BackupId, ContentHash, CopyId, ManifestId, NeedleKey, TenantId, VolumeId};
use hay_metadata::caller::TokenHash;

pub use super::audit::{audit_chain, audit_chains, audit_expiry, audit_number, audit_record, chain_in};
pub use super::family::Family;
pub use super::key_classes::*;
pub use super::sessions::*;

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

/// The key of a tree's audited directories.
pub fn audited_directories(tenant: TenantId) -> Key {
    key(Family::AuditedDirectories, &[tenant.as_bytes()])
}
