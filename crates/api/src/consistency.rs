//! Consistency checks between the volumes and the metadata.

pub use hay_common::cluster::MemberScrub;
use hay_common::ids::VolumeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The result of checking a page of a volume's needles against the filer's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ComparedVolume")]
pub struct VolumeCheck {
    pub volume: VolumeId,
    /// Number of needles checked.
    pub needles: u64,
    /// Number of orphans: needles older than two days that no metadata references.
    #[serde(default)]
    pub orphans: u64,
    /// Total size of the orphans in bytes.
    #[serde(rename = "stray_bytes")]
    pub orphan_bytes: u64,
    /// Number of unreferenced needles that are too recent to count as orphans, because they may still gain a
    /// reference.
    #[serde(rename = "young")]
    pub recent: u64,
    /// Number of orphans deleted.
    pub removed: u64,
    pub problem: Option<String>,
    /// Pass this as `from` to check the next page. Null on the last page.
    pub next: Option<String>,
}

/// A stored copy of a content (the data of one chunk) that could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Unread")]
pub struct UnreadableCopy {
    /// The SHA-256 of the content.
    pub hash: String,
    pub volume: VolumeId,
    /// Whether every replica reports the copy as missing or corrupt.
    pub lost: bool,
    pub problem: String,
}

/// The result of checking that a page of referenced contents is readable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TriedContents")]
pub struct ContentsCheck {
    /// Number of stored copies checked.
    pub copies: u64,
    /// The copies that could not be read.
    #[serde(rename = "unread")]
    pub unreadable: Vec<UnreadableCopy>,
    pub next: Option<String>,
}

/// The latest metadata scrub of each master or filer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MetadataScrub {
    /// Empty if the filers keep their metadata in PostgreSQL.
    pub members: Vec<MemberScrub>,
}
