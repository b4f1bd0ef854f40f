//! The status of the cluster. Values that are currently unknown are null.

use hay_common::ids::{ClusterId, NodeId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::RaftMember;
use crate::consistency::OrphanCount;
use crate::tenants::TenantUsage;

/// Whether every role is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Readiness {
    pub ready: bool,
    /// A `[role, reason]` pair for each role that is not ready.
    pub not_ready: Vec<(String, String)>,
}

/// A role that is not ready, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotReady {
    pub role: String,
    pub reason: String,
}

/// An overview of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Status")]
pub struct ClusterStatus {
    pub cluster: Option<ClusterId>,
    pub ready: bool,
    pub not_ready: Vec<NotReady>,
    /// Some stored data is unreadable, although the cluster may be ready. `warnings` gives the causes.
    #[serde(default)]
    pub degraded: bool,
    pub warnings: Option<Vec<String>>,
    pub durability: Option<String>,
    /// The configured number of replicas.
    pub replicas: Option<u32>,
    pub masters: Option<Vec<RaftMember>>,
    pub filers: Option<Vec<RaftMember>>,
    pub nodes: Option<Vec<VolumeServer>>,
    pub volumes: Option<VolumeCounts>,
    pub master: Option<MasterStatus>,
    pub filer: Option<FilerStatus>,
    pub gateway: GatewayStatus,
}

/// The status of the gateway that served the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayStatus {
    pub version: String,
    pub buffer_bytes: u64,
    pub buffer_peak_bytes: u64,
}

/// The status of the leading master.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MasterStatus {
    pub raft_term: u64,
    pub raft_applied: u64,
    pub durability: String,
    pub problem: Option<String>,
}

/// Volume counts by state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Volumes")]
pub struct VolumeCounts {
    pub writable: u32,
    pub sealed: u32,
    pub creating: u32,
    /// Number of under-replicated volumes.
    #[serde(rename = "lacking_copies")]
    pub under_replicated: Option<u32>,
    /// The IDs of the first few under-replicated volumes.
    #[serde(rename = "lacking_copies_first")]
    pub under_replicated_sample: Vec<VolumeId>,
}

/// A volume server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Node")]
pub struct VolumeServer {
    pub node: NodeId,
    pub address: String,
    pub rack: String,
    pub zone: String,
    pub tier: String,
    /// Whether the masters receive the server's heartbeats.
    pub alive: Option<bool>,
    /// Milliseconds since the last heartbeat, or null if unknown or there was none.
    pub last_heard_ms_ago: Option<u64>,
    pub free_bytes: Option<u64>,
    pub free_space_reserve_bytes: Option<u64>,
    pub total_bytes: Option<u64>,
    pub volumes: Option<u32>,
    /// Why no new volumes are placed on the server, or null if they can be.
    pub no_new_volumes: Option<String>,
}

/// The status of the leading filer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilerStatus {
    pub raft_term: u64,
    pub raft_applied: u64,
    pub log_time_ms: u64,
    pub durability: String,
    pub path_index_mode: String,
    pub tenants: Vec<TenantUsage>,
    pub contents_owned: u64,
    pub references: u64,
    pub copies: u64,
    pub copy_bytes: u64,
    pub delete_queue: u64,
    pub manifests_unpublished: u64,
    pub manifests_draining: u64,
    pub sessions: u64,
    pub garbage: GcStatus,
    pub staging: StagingStatus,
    pub merger: MergerStatus,
    pub reconciler: ReconcilerStatus,
    pub problem: Option<String>,
}

/// Small contents that are staged in the filer and not yet in a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Staging")]
pub struct StagingStatus {
    /// Size threshold in bytes up to which new contents are staged.
    pub bytes_max: u32,
    pub contents: u64,
    pub bytes: u64,
    pub problem: Option<String>,
}

/// Garbage collection. Unreferenced copies wait for a grace period, are marked for deletion, and are then
/// deleted from all servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Garbage")]
pub struct GcStatus {
    /// The grace period in milliseconds.
    pub grace_ms: Option<u64>,
    /// How long the oldest unreferenced content has waited, in milliseconds.
    pub oldest_ms: Option<u64>,
    /// Number of copies marked for deletion.
    #[serde(rename = "condemned")]
    pub marked: u64,
    #[serde(rename = "condemned_bytes")]
    pub marked_bytes: u64,
    /// Number of copies deleted from all servers.
    #[serde(rename = "gone")]
    pub deleted: u64,
    #[serde(rename = "gone_bytes")]
    pub deleted_bytes: u64,
    /// Number of blocked deletions. `problem` gives the cause.
    #[serde(rename = "hindered")]
    pub blocked: u64,
    pub problem: Option<String>,
}

/// Background deduplication, which scans all copies and merges those that several tenants have of
/// one content. The figures reset when the leading filer restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Merger")]
pub struct MergerStatus {
    pub running: bool,
    /// Copies scanned in the current or the last pass.
    #[serde(rename = "looked")]
    pub scanned: u64,
    /// Number of duplicate copies merged.
    #[serde(rename = "joined")]
    pub merged: u64,
    #[serde(rename = "joined_bytes")]
    pub merged_bytes: u64,
    /// When the last pass ended, in Unix milliseconds.
    pub ended_ms: Option<u64>,
    pub problem: Option<String>,
}

/// Results of the consistency checks that `hay fsck --cluster` runs. The figures reset when the leading filer
/// restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Reconciler")]
pub struct ReconcilerStatus {
    pub needles: u64,
    #[serde(flatten)]
    pub orphans: OrphanCount,
    pub removed: u64,
    pub copies: u64,
    /// Copies that no volume server holds.
    pub lost: u64,
    /// When the last page was checked, in Unix milliseconds.
    pub last_ms: Option<u64>,
}
