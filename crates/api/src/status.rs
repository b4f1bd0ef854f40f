//! The status of the cluster. Values that are currently unknown are null.

use std::collections::BTreeMap;

use hay_common::cluster::ServerUsage;
use hay_common::ids::{ClusterId, NodeId, VolumeId};
use hay_common::maintenance::MaintenanceStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backups::BackupStatus;
use crate::cluster::RaftMember;
use crate::health::Health;
use crate::losses::Losses;
use crate::offsite::OffsiteStatus;
use crate::space::SpaceUse;
use crate::tenants::TenantUsage;

/// Whether every server role (master, filer, volume server) is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Readiness {
    pub ready: bool,
    /// A `[role, reason]` pair for each role that is not ready.
    pub not_ready: Vec<(String, String)>,
}

/// A server role that is not ready, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotReady {
    pub role: String,
    pub reason: String,
}

/// What the failure of one machine would do to the store, given the present placement and voters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Survival {
    /// Whether all reads and writes would continue after the failure of any one machine.
    pub any_one_machine: bool,
    /// Whether all masters, filers and volume servers run on one machine. Otherwise `risks` are also warnings, or
    /// symptoms of the `outage`.
    pub single_machine: bool,
    /// What would be unreadable or unwritable, each with its remedy.
    pub risks: Vec<String>,
    /// Number of volumes that the failure of one machine would make unreadable.
    #[serde(default)]
    pub exposed_volumes: u32,
}

/// The machines that have a vote or data, and on which no master, filer or volume server answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Outage {
    /// Its entry in `health_reasons`, such as "machine 10.0.0.3 is down".
    pub reason: String,
    /// The host of each machine, with its port if several machines share the host.
    pub machines: Vec<String>,
    /// The addresses of their masters, filers and volume servers.
    pub addresses: Vec<String>,
    /// What the outage does to the store.
    pub effects: Vec<String>,
    pub next_step: String,
    /// What the other servers report about the outage. These lines are left out of `warnings`.
    pub symptoms: Vec<String>,
}

/// An overview of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Status")]
pub struct ClusterStatus {
    /// The overall state.
    pub health: Option<Health>,
    /// Why the cluster is not healthy, most severe first.
    #[serde(default)]
    pub health_reasons: Vec<String>,
    pub cluster: Option<ClusterId>,
    pub ready: bool,
    pub not_ready: Vec<NotReady>,
    /// Some stored data is unreadable, although the cluster may be ready. `warnings` gives the causes.
    /// `health` is then `critical`.
    #[serde(default)]
    pub degraded: bool,
    pub warnings: Option<Vec<String>>,
    pub durability: Option<String>,
    /// The configured number of replicas of each volume.
    pub replicas: Option<u32>,
    pub masters: Option<Vec<RaftMember>>,
    pub filers: Option<Vec<RaftMember>>,
    /// The volume servers.
    pub nodes: Option<Vec<VolumeServer>>,
    pub volumes: Option<VolumeCounts>,
    pub master: Option<MasterStatus>,
    pub filer: Option<FilerStatus>,
    pub gateway: GatewayStatus,
    /// The progress of repairs, drains and rebalancing.
    pub maintenance: Option<MaintenanceStatus>,
    pub backups: Option<BackupStatus>,
    /// The data that cannot be read. Null until all filers keep this record.
    pub losses: Option<Losses>,
    pub space: Option<SpaceUse>,
    /// Null if the store neither writes an off-site copy nor fetches from one, or the filers do not report it.
    pub offsite: Option<OffsiteStatus>,
    /// The use and capacity of each reporting volume server, by its `node`.
    #[serde(default)]
    pub server_usage: BTreeMap<String, ServerUsage>,
    /// Null while the leader of the masters or filers does not answer, or has not checked all volumes.
    #[serde(default)]
    pub survival: Option<Survival>,
    /// Null unless a whole machine is known to be down.
    #[serde(default)]
    pub outage: Option<Outage>,
}

/// The status of the gateway that served the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayStatus {
    pub version: String,
    /// Memory that the gateway's transfer buffers use now, in bytes.
    pub buffer_bytes: u64,
    /// The highest value of `buffer_bytes` since the gateway started.
    pub buffer_peak_bytes: u64,
}

/// The status of the leading master.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MasterStatus {
    pub raft_term: u64,
    /// Index of the last Raft log entry applied.
    pub raft_applied: u64,
    pub durability: String,
    pub problem: Option<String>,
    /// When this server last scrubbed its metadata, in Unix milliseconds.
    pub scrubbed_ms: Option<u64>,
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
    /// The machine or disk that the server fails with. Empty if unknown.
    #[serde(default)]
    pub host: String,
    pub rack: String,
    pub zone: String,
    /// `coded` for a server that holds the indexes of erasure-coded volumes.
    pub tier: String,
    /// Whether the masters receive the server's heartbeats.
    pub alive: Option<bool>,
    /// Milliseconds since the last heartbeat, or null if unknown or there was none.
    pub last_heard_ms_ago: Option<u64>,
    /// The free part of `total_bytes`.
    pub free_bytes: Option<u64>,
    /// Disk space that the server keeps free, in bytes.
    pub free_space_reserve_bytes: Option<u64>,
    /// The local space for volume files, without a bucket or the part of `max_size` for promoted copies. The
    /// server's capacity is in `server_usage`.
    pub total_bytes: Option<u64>,
    pub volumes: Option<u32>,
    /// Number of shards of erasure-coded volumes.
    pub shards: Option<u32>,
    /// Why no new volumes are placed on the server, or null if they can be.
    pub no_new_volumes: Option<String>,
    /// The entry in `--peers` of the server's machine, if that also has a voting master or filer. A drain does not
    /// move the votes; `hay cluster remove-machine` does.
    #[serde(default)]
    pub voting_machine: Option<String>,
}

/// The status of the leading filer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilerStatus {
    pub raft_term: u64,
    /// Index of the last Raft log entry applied.
    pub raft_applied: u64,
    /// The filers' replicated clock, in milliseconds.
    pub log_time_ms: u64,
    pub durability: String,
    /// The engine that stores the metadata, as selected by `--path-index-mode`.
    pub path_index_mode: String,
    // Both types have the same name in the schema, which can define it only once.
    #[schemars(with = "Vec<crate::tenants::TenantUsage>")]
    pub tenants: Vec<TenantUsage>,
    /// Number of contents (deduplicated chunks), counted once for each tenant that has them.
    pub contents_owned: u64,
    /// Total number of references to contents.
    pub references: u64,
    /// Number of stored copies of contents, not counting the replicas of volumes.
    pub copies: u64,
    /// Total size of the stored copies in bytes.
    pub copy_bytes: u64,
    /// Number of unreferenced contents that await garbage collection.
    pub delete_queue: u64,
    /// Number of manifests (chunk lists of large files) that are still being written.
    pub manifests_unpublished: u64,
    /// Number of deleted manifests whose references to chunks are still being released.
    pub manifests_draining: u64,
    /// Number of client sessions, with which the filer applies each retried command only once.
    pub sessions: u64,
    /// The status of garbage collection.
    pub garbage: GcStatus,
    pub staging: StagingStatus,
    pub merger: MergerStatus,
    pub reconciler: ReconcilerStatus,
    pub problem: Option<String>,
    /// When this server last scrubbed its metadata, in Unix milliseconds.
    pub scrubbed_ms: Option<u64>,
}

/// Small contents that are staged: held in the filer's metadata until they are moved to a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Staging")]
pub struct StagingStatus {
    /// Size threshold in bytes up to which new contents are staged.
    pub bytes_max: u32,
    /// Number of staged contents.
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
    /// Total size of the copies marked for deletion, in bytes.
    #[serde(rename = "condemned_bytes")]
    pub marked_bytes: u64,
    /// Number of copies deleted from all servers.
    #[serde(rename = "gone")]
    pub deleted: u64,
    /// Total size of the deleted copies, in bytes.
    #[serde(rename = "gone_bytes")]
    pub deleted_bytes: u64,
    /// Number of blocked deletions. `problem` gives the cause.
    #[serde(rename = "hindered")]
    pub blocked: u64,
    pub problem: Option<String>,
}

/// Background deduplication across tenants. It examines new copies and merges those with identical
/// content. The figures reset when the leading filer restarts.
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
    /// Total size of the merged duplicates, in bytes.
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
    /// Number of needles checked.
    pub needles: u64,
    /// Number of orphans: needles older than two days that no metadata references.
    #[serde(default)]
    pub orphans: u64,
    /// Number of orphans deleted.
    pub removed: u64,
    /// Number of stored copies checked for readability.
    pub copies: u64,
    /// Number of copies that no volume server holds.
    pub lost: u64,
    /// When a check last ran, in Unix milliseconds.
    pub last_ms: Option<u64>,
}
