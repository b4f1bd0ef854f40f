//! Leaves that large files have in common: keys and values. See [`super::keys`] and [`super::values`].
//!
//! The list of a file's chunks is a tree ([`hay_common::manifest`]). Its full leaves stand in manifests of their own, whose ids follow from
//! their hashes, and the file has one row for each. So whoever has the hash of a leaf finds it, and no row says where it is.

use hay_common::ids::{ContentHash, ManifestId, TenantId};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Version};

use super::keys::{Family, ID_BYTES, Key, key, manifest_in, tenant_in};
use super::values::{DecodeRowError, RefsRow, Row, decode_current};

/// The manifest in which a leaf stands. No file has such an id: those are random.
pub fn leaf_id(leaf: &ContentHash) -> ManifestId {
    let front = leaf.0.first_chunk().copied().unwrap_or_default();
    ManifestId(Builder::from_custom_bytes(front).into_uuid())
}

/// Whether it is that of a leaf.
pub fn is_leaf(id: ManifestId) -> bool {
    id.0.get_version() == Some(Version::Custom)
}

/// A large file whose list is still to be folded.
pub fn folding(tenant: TenantId, manifest: ManifestId) -> Key {
    key(Family::Folding, &[tenant.as_bytes(), manifest.as_bytes()])
}

/// The tenant and the manifest in a key of [`folding`].
pub fn folded_next(key: &[u8]) -> Option<(TenantId, ManifestId)> {
    let tenant = key.get(..1 + ID_BYTES)?;
    Some((tenant_in(tenant)?, manifest_in(key)?))
}

/// How far the list of a large file is folded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoldingRow {
    /// The number of the chunk with which it goes on.
    pub next: u32,
}

/// What stands in a row of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Chunks.
    Chunks(RefsRow),
    /// A leaf.
    Leaf(LeafRow),
}

/// All chunks of a leaf, in the place of their own rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafRow {
    /// Where the first of them begins in the file, in bytes.
    pub offset: u64,
    /// The manifest in which they stand. It counts this row.
    pub leaf: ManifestId,
    /// How many they are.
    pub chunks: u32,
    /// Their bytes.
    pub bytes: u64,
}

impl Row for FoldingRow {
    const NAME: &'static str = "folding";
}

impl Row for LeafRow {
    const NAME: &'static str = RefsRow::NAME;
    const VERSION: u8 = 2;
}

impl Row for Part {
    const NAME: &'static str = RefsRow::NAME;
    const VERSION: u8 = LeafRow::VERSION;

    /// Rows of chunks are as ever.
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
