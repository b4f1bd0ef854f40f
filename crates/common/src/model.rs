//! Domain types shared by several services. Each service converts wire types to these at its boundary.

mod codec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::encryption::KeyMaterial;
use crate::ids::{ContentHash, Cookie, CopyId, EntryId, Epoch, ManifestId, PrincipalId, TenantId, VolumeId};
use crate::offsite::Placement;
use crate::staged::StagedData;

pub use codec::Codec;

/// The durability of an acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// `fdatasync` before every acknowledgement. The default.
    #[default]
    Sync,
    /// Written but not synced, so a power loss may lose the last few seconds. The status reports this mode.
    Async,
}

/// Where a copy's bytes are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Location {
    /// In a volume, as the needle with this cookie.
    Volume { volume: VolumeId, cookie: Cookie },
    /// In the metadata itself, until a background job moves it to a volume.
    Staged {
        /// The Raft group that holds it. Currently always 0.
        group: u32,
        /// Its sequence number among all contents ever staged in that group.
        number: u64,
    },
    /// In the off-site bucket from which the store was restored, until a background job moves it to a volume.
    Offsite(Placement),
}

/// The lifecycle state of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// May be referenced.
    Live,
    /// Marked for deletion; must not be referenced.
    PendingDeletion,
    /// A read found it corrupt. It may be the only copy, so it is kept for repair, but it gains no new
    /// references: the next write of the content stores a new copy.
    Damaged,
    /// Like `Damaged`, but found by the filer, which makes the copy live again if it becomes readable.
    Unreadable,
    /// Like `Unreadable`, and an operator has accepted the loss. Reads fail without trying.
    Abandoned,
}

/// The metadata's record of one stored instance of a content, normally a needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    pub id: CopyId,
    pub location: Location,
    pub codec: Codec,
    /// Size of the needle's data, after encoding.
    pub stored_bytes: u32,
    pub state: CopyState,
}

/// One chunk of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// SHA-256 of its bytes.
    pub hash: ContentHash,
    /// Size in bytes, at most [`crate::limits::CHUNK_BYTES_MAX`].
    pub size: u32,
}

/// A chunk and a copy that holds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocatedChunk {
    /// Zero-based index of the chunk in the file.
    pub number: u32,
    /// Byte offset of the chunk in the file.
    pub offset: u64,
    pub chunk: Chunk,
    /// A live copy.
    pub copy: Copy,
    /// The copy's data, if it is still staged in the metadata.
    pub staged: Option<StagedData>,
    /// The key material, if the copy is encrypted.
    pub key_material: Option<Box<KeyMaterial>>,
}

/// The type of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EntryKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A link to an entry in another tenant's tree.
    Symlink,
    /// The mount point of a namespace that several tenants share.
    Mount,
}

/// The target of a link: a path in a tenant's tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTarget {
    /// The tenant that owns the tree.
    pub tenant: TenantId,
    pub tenant_name: String,
    /// The path within that tree.
    pub path: String,
}

/// The MD5 of a file's bytes, which S3 clients use to compare files.
pub type Md5 = [u8; 16];

/// The attributes of an entry that are visible to callers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryInfo {
    /// A 128-bit id that is never reused.
    pub id: EntryId,
    /// The path within the tenant's tree, without a leading slash. A directory's path ends in a slash.
    pub path: String,
    pub kind: EntryKind,
    /// File size in bytes; 0 for a directory or a link.
    pub size: u64,
    /// The hash of the file's bytes or of its manifest root; `None` for a directory or a link.
    pub content_hash: Option<ContentHash>,
    /// Unix time in milliseconds.
    pub modified_ms: u64,
    /// As supplied by the writer.
    pub content_type: Option<String>,
    /// As supplied by the writer, with lower-case names and sorted by name.
    pub user_metadata: Vec<(String, String)>,
    /// The manifest, if the file has more than one chunk.
    pub manifest: Option<ManifestId>,
    pub chunk_count: u32,
    /// For a link, its target, if the caller may see it. For an entry reached through a link, its real
    /// location.
    pub link: Option<Box<LinkTarget>>,
    pub md5: Option<Md5>,
    /// Whether the stored bytes are encrypted with an S3 client's own key (SSE-C).
    pub is_ciphertext: bool,
    /// Whether the file is known not to come from a revocable share.
    pub is_irrevocable: bool,
}

/// The caller that the filer identified from a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Principal {
    pub id: PrincipalId,
    /// The tenant whose tree the caller's paths refer to.
    pub tenant: TenantId,
    /// Whether the caller is a cluster administrator.
    pub administrator: bool,
}

/// The size of the contents that a volume holds. Small and large contents never share a volume, because a
/// growing file syncs more slowly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SizeClass {
    /// Contents up to [`crate::limits::SMALL_CONTENT_BYTES_MAX`], written into preallocated space.
    Small,
    /// Larger chunks, which extend the file.
    Large,
}

/// Whether a volume accepts appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    /// Allocated by the masters, but not yet created on its servers.
    Creating,
    /// Accepts appends that carry its epoch.
    Writable,
    /// Accepts no appends.
    Sealed,
}

/// One volume of a write lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeasedVolume {
    pub volume: VolumeId,
    /// The epoch that appends must carry.
    pub epoch: Epoch,
    /// The size class of contents that it accepts.
    pub class: SizeClass,
    /// Addresses of the replicas, primary first.
    pub replicas: Vec<String>,
}

/// An order-independent digest of a volume server's volumes. A master uses it to check that its view of the
/// server is current.
pub fn volumes_digest(volumes: impl IntoIterator<Item = (VolumeId, Epoch, VolumeState)>) -> u64 {
    volumes.into_iter().fold(0, |sum, (volume, epoch, state)| {
        let state = match state {
            VolumeState::Creating => 1,
            VolumeState::Writable => 2,
            VolumeState::Sealed => 3,
        };
        // A sum of well-mixed values is order-independent, and unlike with XOR, equal values do not cancel
        // out.
        let mixed = mix(mix(mix(u64::from(volume.0)) ^ epoch.0) ^ state);
        sum.wrapping_add(mixed)
    })
}

/// The finaliser of SplitMix64.
fn mix(n: u64) -> u64 {
    let n = n.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ (n >> 31)
}

/// The start of the address of an entry in a snapshot, a trash item or a version.
pub const ADDRESS_PREFIX: &str = "tenant:/@";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_ignores_order_and_covers_every_field() {
        let volumes =
            [(1, 1, VolumeState::Writable), (2, 1, VolumeState::Sealed), (3, 9, VolumeState::Writable)]
                .map(|(id, epoch, state)| (VolumeId(id), Epoch(epoch), state));
        let digest = volumes_digest(volumes);
        assert_eq!(digest, volumes_digest(volumes.into_iter().rev()));
        for n in 0..3 {
            let mut other = volumes;
            other[n].1.0 += 1;
            assert_ne!(digest, volumes_digest(other));
            let mut other = volumes;
            other[n].2 = VolumeState::Creating;
            assert_ne!(digest, volumes_digest(other));
            let mut other = volumes;
            other[n].0.0 += 7;
            assert_ne!(digest, volumes_digest(other));
        }
    }
}
