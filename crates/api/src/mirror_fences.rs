//! The fence of a mirror's target.
//!
//! Other writers may create the parent directories of paths that are not fenced.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a fenced directory is in a mirror or a failover, and so who may write it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FenceRole {
    /// A target that is read-only while it is compared with its source.
    Protecting,
    /// A target that only the mirror writes.
    Protected,
    /// A target that is read-only while a promotion takes its snapshot.
    Promoting,
    /// A target that every writer except a mirror may write.
    Promoted,
    /// A promoted target that is read-only while a return copies its last changes.
    Returning,
    /// A source that is read-only.
    Demoted,
    /// A source that only a return writes.
    Restoring,
}

/// What an owner decides about a fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FenceSettings {
    pub role: FenceRole,
    /// Any text. A failover names its snapshots after it.
    pub id: String,
    /// A user of the caller's tenant who may claim the fence as an editor. Owners always may.
    pub user: Option<String>,
    /// Names the mirrored directory. A claim must state the same text. If it is null, the first claim sets it.
    pub source: Option<String>,
    /// If there are any, only the paths that match one of these patterns are fenced.
    #[serde(default)]
    pub include: Vec<String>,
    /// The paths that match one of these patterns are not fenced.
    #[serde(default)]
    pub exclude: Vec<String>,
}

/// Limits who may write a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fence {
    pub settings: FenceSettings,
    /// Changes whenever the fence is set to other settings.
    pub revision: u64,
    /// The run of a mirror that has last claimed this revision.
    pub run: Option<u64>,
}

/// Whether a directory has a fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FenceStatus {
    pub fence: Option<Fence>,
}

/// Sets, changes or releases a directory's fence. Any change ends the claim of its mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["fence"]))]
pub struct SetFenceRequest {
    /// Null releases the directory.
    // Without this, serde takes an omitted field for null.
    #[serde(deserialize_with = "Option::deserialize")]
    pub fence: Option<FenceSettings>,
    /// The request fails unless the fence has this revision. 0 stands for no fence.
    pub if_revision: Option<u64>,
}

/// Makes one run of a mirror the only writer of a fenced directory, in place of any earlier run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClaimFenceRequest {
    /// The request fails unless the fence has this revision.
    pub revision: u64,
    /// Names the mirrored directory.
    pub source: String,
    /// A random number, which the mirror's writes state in `X-Haystore-Write: mirror=RUN`.
    pub run: u64,
}
