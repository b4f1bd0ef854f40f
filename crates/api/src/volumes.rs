//! Volumes, and the operations that repair, adopt, scrub and compact them.

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::Tier;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A volume's replica on one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VolumeCopy")]
pub struct Replica {
    pub node: NodeId,
    pub address: String,
    /// Whether the initial copy is still running. Until it ends, this is not a replica.
    #[serde(rename = "filling")]
    pub copying: bool,
    /// Whether the replica is fetching missing needles.
    #[serde(rename = "completing")]
    pub catching_up: bool,
    /// Whether the masters receive the server's heartbeats.
    pub alive: bool,
    /// Whether the replica may be missing needles.
    pub incomplete: bool,
    pub problem: String,
    /// Number of unreadable needles in this replica.
    pub damaged: u32,
    /// Time of the last full scrub in Unix milliseconds, or 0 if there was none.
    pub scrubbed_ms: u64,
    /// Whether the replica diverges from the largest one.
    #[serde(rename = "differs")]
    pub divergent: bool,
}

/// A volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Volume {
    pub id: VolumeId,
    pub epoch: Epoch,
    pub class: SizeClass,
    pub state: VolumeState,
    pub members: Vec<Replica>,
    pub size_bytes: u64,
    pub needles: u64,
    pub garbage_bytes: u64,
    pub collection: String,
    pub tier: String,
    pub read_only_reason: Option<String>,
}

/// A page of volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VolumesPage")]
pub struct VolumePage {
    pub volumes: Vec<Volume>,
    pub next: Option<VolumeId>,
    /// Version of the masters' volume map.
    pub version: u64,
}

/// A replica that is being created, completed or rewritten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RepairStep {
    pub target: NodeId,
    pub address: String,
    /// The server whose replica this one replaces.
    pub replaces: Option<NodeId>,
    /// Whether the target's existing replica is repaired in place. It stays readable meanwhile.
    pub in_place: bool,
    pub running: bool,
    pub problem: String,
}

/// A cancelled step of an earlier repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RepairCancelled")]
pub struct CancelledRepairStep {
    pub target: NodeId,
    pub address: String,
    pub reason: String,
    /// Whether the target remains a replica.
    #[serde(rename = "stays")]
    pub keeps_replica: bool,
}

/// The plan for restoring a volume's replica count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Repair")]
pub struct RepairPlan {
    pub volume: VolumeId,
    pub dry_run: bool,
    /// Number of intact replicas.
    #[serde(rename = "whole")]
    pub intact_replicas: u32,
    /// Number of replicas that the volume should have.
    #[serde(rename = "wanted")]
    pub target_replicas: u32,
    /// Whether all existing replicas may be missing needles.
    #[serde(rename = "unsure")]
    pub all_incomplete: bool,
    pub cancelled: Vec<CancelledRepairStep>,
    pub steps: Vec<RepairStep>,
}

/// Newly created volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MadeVolumes")]
pub struct CreatedVolumes {
    pub volumes: Vec<Volume>,
}

/// A skipped volume, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeftVolume")]
pub struct SkippedVolume {
    pub volume: VolumeId,
    pub reason: String,
}

/// The result of registering volumes with the masters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Adopted")]
pub struct AdoptionResult {
    pub dry_run: bool,
    /// Number of volumes registered.
    pub volumes: u32,
    /// The IDs of the first few registered volumes.
    #[serde(rename = "first")]
    pub sample: Vec<VolumeId>,
    pub needles: u64,
    pub size_bytes: u64,
    /// Number of under-replicated volumes among them.
    #[serde(rename = "lacking")]
    pub under_replicated: u32,
    /// Number of volumes skipped.
    #[serde(rename = "left")]
    pub skipped: u32,
    /// The first few skipped volumes.
    #[serde(rename = "left_first")]
    pub skipped_sample: Vec<SkippedVolume>,
    /// Whether more unregistered volumes remain.
    pub more: bool,
    /// Number of volume servers that responded.
    pub servers: u32,
    /// Addresses of the volume servers that did not respond.
    #[serde(rename = "silent")]
    pub unresponsive: Vec<String>,
}

/// The state of a scrub or compaction on one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceState {
    /// The job was not requested since the server started.
    Unknown,
    Waiting,
    Running,
    Done,
    Failed,
}

/// Progress of a scrub or compaction on one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MaintenanceProgress {
    pub done_bytes: u64,
    #[serde(rename = "of_bytes")]
    pub total_bytes: u64,
    pub ended_ms: Option<u64>,
    pub result: String,
    /// Number of damaged needles found, including repaired ones.
    pub damaged: u64,
}

/// The status of a background job on one volume server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ServerChore")]
pub struct ReplicaMaintenance {
    pub node: NodeId,
    pub address: String,
    /// `waiting`, `running`, `done`, `failed`, or `unknown` if the job was not requested since the server
    /// started. Null if the server reported no status; see `problem`.
    #[schemars(with = "Option<String>")]
    pub state: Option<MaintenanceState>,
    #[serde(flatten)]
    pub progress: Option<MaintenanceProgress>,
    /// Why the server rejected the job or did not respond.
    pub problem: Option<String>,
}

/// The status of a background job (scrub or compaction) on a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Chore")]
pub struct VolumeMaintenance {
    pub volume: VolumeId,
    pub servers: Vec<ReplicaMaintenance>,
}

/// The bytes of a file that a read would get from each tier. Promoted copies and staged contents are hot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TierBytes {
    pub hot: u64,
    pub warm: u64,
    pub cold: u64,
}

/// The tiers that a read of a file would touch now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileTier {
    pub path: String,
    /// The coldest of them. An empty file is hot.
    pub tier: Tier,
    pub bytes: TierBytes,
    /// The volumes that hold the file's chunks, up to the first 256.
    pub volumes: Vec<VolumeId>,
}
