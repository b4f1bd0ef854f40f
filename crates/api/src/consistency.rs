//! Consistency checks between the volumes and the metadata.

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
    deprecated: u64,
}

impl From<OrphanCount> for OrphanFields {
    fn from(OrphanCount(count): OrphanCount) -> Self {
        Self { orphans: count, deprecated: count }
    }
}

impl From<OrphanFields> for OrphanCount {
    fn from(fields: OrphanFields) -> Self {
        // Older servers send only the deprecated field.
        Self(fields.deprecated)
    }
}

/// The result of checking a page of a volume's needles against the filer's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ComparedVolume")]
pub struct VolumeCheck {
    pub volume: VolumeId,
    pub needles: u64,
    #[serde(flatten)]
    pub orphans: OrphanCount,
    /// Total size of the orphans in bytes.
    #[serde(rename = "stray_bytes")]
    pub orphan_bytes: u64,
    /// Number of newer unreferenced needles, which may still gain a reference.
    #[serde(rename = "young")]
    pub recent: u64,
    pub removed: u64,
    pub problem: Option<String>,
    pub next: Option<String>,
}

/// An unreadable copy of a content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Unread")]
pub struct UnreadableCopy {
    pub hash: String,
    pub volume: VolumeId,
    /// Whether every replica reports the copy as missing or corrupt.
    pub lost: bool,
    pub problem: String,
}

/// The result of checking a page of contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TriedContents")]
pub struct ContentsCheck {
    pub copies: u64,
    #[serde(rename = "unread")]
    pub unreadable: Vec<UnreadableCopy>,
    pub next: Option<String>,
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
