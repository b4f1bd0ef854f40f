//! Keys and values of shared manifest leaves. See [`super::keys`] and [`super::values`].
//!
//! A file's chunk list is a hash tree ([`hay_common::manifest`]). Each full leaf is stored as a manifest of
//! its own, and the file has one row that points to it. A leaf's id is derived from its hash, so no index is
//! needed to find it.
//!
//! The id is the first 16 bytes of the hash, as a version 8 UUID. Instead of the entries that use it, a leaf's row
//! (24) counts the family 25 rows that refer to it.

use hay_common::ids::{ContentHash, ManifestId, TenantId};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Version};

use super::keys::{Family, ID_BYTES, Key, key, manifest_in, tenant_in};
use super::values::{DecodeRowError, RefsRow, Row, decode_current};

/// The manifest id of a leaf. It has a different UUID version from the random ids of files' manifests.
pub fn leaf_id(leaf: &ContentHash) -> ManifestId {
    let prefix = leaf.0.first_chunk().copied().unwrap_or_default();
    ManifestId(Builder::from_custom_bytes(prefix).into_uuid())
}

/// Whether a manifest id belongs to a shared leaf.
pub fn is_leaf(id: ManifestId) -> bool {
    id.0.get_version() == Some(Version::Custom)
}

/// The key that queues a large file's manifest for leaf deduplication.
pub fn leaf_dedup(tenant: TenantId, manifest: ManifestId) -> Key {
    key(Family::LeafDedup, &[tenant.as_bytes(), manifest.as_bytes()])
}

/// The tenant and the manifest in a key of [`leaf_dedup`].
pub fn parse_leaf_dedup(key: &[u8]) -> Option<(TenantId, ManifestId)> {
    let tenant = key.get(..1 + ID_BYTES)?;
    Some((tenant_in(tenant)?, manifest_in(key)?))
}

/// The progress of converting a manifest to shared leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafDedupRow {
    /// The number of the next chunk to convert.
    pub next: u32,
}

/// One row of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// A run of chunks.
    Chunks(RefsRow),
    /// A pointer to a shared leaf.
    Leaf(LeafRow),
}

/// A pointer to a shared leaf, which replaces the rows of its chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafRow {
    /// The byte offset of the leaf's first chunk in the file.
    pub offset: u64,
    /// The leaf's manifest. This row is one of its references.
    pub leaf: ManifestId,
    /// Number of chunks in the leaf.
    pub chunks: u32,
    /// Total size of those chunks.
    pub bytes: u64,
}

impl Row for LeafDedupRow {
    const NAME: &'static str = "leaf-dedup";
}

impl Row for LeafRow {
    const NAME: &'static str = RefsRow::NAME;
    const VERSION: u8 = 2;
}

impl Row for Part {
    const NAME: &'static str = RefsRow::NAME;
    const VERSION: u8 = LeafRow::VERSION;

    /// Rows of chunks keep their original encoding.
    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Chunks(row) => row.encode(),
            Self::Leaf(row) => row.encode(),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.first() {
            Some(&RefsRow::VERSION) => RefsRow::decode(bytes).map(Self::Chunks),
            _ => decode_current(bytes).map(Self::Leaf),
        }
    }
}
