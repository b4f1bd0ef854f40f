//! The tiers of a directory's files, and their promotion.

use hay_common::ids::VolumeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TierBytes;

/// Where the bytes of one page of a directory's files lie. Add the pages up. Bytes count for each file that has them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectoryTiers {
    /// The files that end in this page.
    pub files: u64,
    pub bytes: TierBytes,
    /// Bytes that are known to be lost, or whose share has been revoked.
    pub unreadable_bytes: u64,
    /// The volumes that hold the page's chunks, up to the first 256.
    pub volumes: Vec<VolumeId>,
    /// The next page's `after`. Null on the last page.
    pub next: Option<String>,
}

/// What became of the bytes of one page of a directory's files. Add the pages up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectoryPromotion {
    /// The files that end in this page.
    pub files: u64,
    /// Bytes of which every live replica now keeps a promoted copy.
    pub promoted_bytes: u64,
    /// Bytes that are in hot volumes or in the metadata. They get no copy.
    pub already_hot_bytes: u64,
    /// Bytes for which a replica has no space in its cache.
    pub no_space_bytes: u64,
    /// Bytes that a replica could not read, or whose share has been revoked.
    pub unreadable_bytes: u64,
    /// The next page's `after`. Null on the last page.
    pub next: Option<String>,
}
