//! Consistency checks between the volumes and the metadata.
//!
//! Names in `rename` attributes are released JSON and OpenAPI names, kept for compatibility.

pub use hay_common::cluster::MemberScrub;
use hay_common::ids::VolumeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A number of orphan needles. It is sent in two fields: `orphans`, and `strays` for older clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "OrphanFields", into = "OrphanFields")]
pub struct OrphanCount(pub u64);

#[derive(Serialize, Deserialize, JsonSchema)]
struct OrphanFields {
    /// Number of orphans: needles older than two days that no metadata references.
    #[serde(default)]
    orphans: u64,
    /// Deprecated name of `orphans`.
    #[serde(rename = "strays")]
    deprecated_orphans: u64,
}

impl From<OrphanCount> for OrphanFields {
    fn from(OrphanCount(count): OrphanCount) -> Self {
        Self { orphans: count, deprecated_orphans: count }
    }
}

impl From<OrphanFields> for OrphanCount {
    fn from(fields: OrphanFields) -> Self {
        // Older servers send only the deprecated field.
        Self(fields.deprecated_orphans)
    }
}

/// The result of checking a page of a volume's needles against the filer's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ComparedVolume")]
pub struct VolumeCheck {
    pub volume: VolumeId,
    /// Number of needles checked.
    pub needles: u64,
    #[serde(flatten)]
    pub orphans: OrphanCount,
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn orphans_are_read_from_older_servers_and_sent_under_both_names() {
        let old =
            json!({ "volume": 1, "needles": 9, "strays": 3, "stray_bytes": 30, "young": 0, "removed": 0 });
        let check: VolumeCheck = serde_json::from_value(old).unwrap();
        assert_eq!(check.orphans, OrphanCount(3));
        let sent = json!(check);
        assert_eq!((&sent["orphans"], &sent["strays"]), (&json!(3), &json!(3)));
    }
}
