//! Volumes, and the operations that repair, adopt, scrub and compact them.

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::{Tier, VolumeCoding};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A volume's replica on one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VolumeCopy")]
pub struct Replica {
    pub node: NodeId,
    pub address: String,
    /// Whether the volume is still being copied to this server. Until then, it does not count as a replica.
    #[serde(rename = "filling")]
    pub copying: bool,
    /// Whether the replica is being repaired in place, by fetching the needles that it is missing.
    #[serde(rename = "completing")]
    pub catching_up: bool,
    /// Whether the masters receive the server's heartbeats.
    pub alive: bool,
    /// Whether the replica may be missing needles.
    pub incomplete: bool,
    /// What is wrong with the replica. Empty if it is healthy.
    pub problem: String,
    /// Number of unreadable needles in this replica.
    pub damaged: u32,
    /// Time of the last full scrub in Unix milliseconds, or 0 if there was none.
    pub scrubbed_ms: u64,
    /// Whether the replica holds different needles than the volume's largest replica.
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
    /// The volume's replicas. Those of an erasure-coded volume hold only its index.
    pub members: Vec<Replica>,
    /// The last known size. 0 if no server has reported the volume to the leading master.
    pub size_bytes: u64,
    pub needles: u64,
    /// Bytes of deleted needles, which compaction would reclaim.
    pub garbage_bytes: u64,
    /// The named set of volumes that this one belongs to. Empty by default.
    pub collection: String,
    pub tier: String,
    pub read_only_reason: Option<String>,
    /// Null unless the volume is erasure-coded. Its tier is then `warm`.
    pub coding: Option<VolumeCoding>,
}

/// A page of volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VolumesPage")]
pub struct VolumePage {
    pub volumes: Vec<Volume>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<VolumeId>,
    /// Version of the masters' volume map.
    pub version: u64,
}

/// One step of a repair: a replica or shard that is created, or an existing one that is repaired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RepairStep {
    /// The volume server that holds or receives the replica.
    pub target: NodeId,
    pub address: String,
    /// The server whose replica this one replaces.
    pub replaces: Option<NodeId>,
    /// Whether the target's existing replica is repaired in place. It stays readable meanwhile.
    pub in_place: bool,
    /// Whether the step was already running before this request.
    pub running: bool,
    pub problem: String,
}

/// A cancelled step of an earlier repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RepairCancelled")]
pub struct CancelledRepairStep {
    /// The volume server that the step was writing to.
    pub target: NodeId,
    pub address: String,
    pub reason: String,
    /// Whether the target server keeps its replica of the volume. If false, the replica is abandoned.
    #[serde(rename = "stays")]
    pub keeps_replica: bool,
}

/// The plan for restoring a volume's replica count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Repair")]
pub struct RepairPlan {
    pub volume: VolumeId,
    pub dry_run: bool,
    /// Number of replicas that are known to be intact and complete.
    #[serde(rename = "whole")]
    pub intact_replicas: u32,
    /// Number of replicas that the volume should have.
    #[serde(rename = "wanted")]
    pub target_replicas: u32,
    /// True if no replica is known to be complete: every one may be missing needles.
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

/// A volume that was skipped during adoption, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeftVolume")]
pub struct SkippedVolume {
    pub volume: VolumeId,
    pub reason: String,
}

/// The result of adopting volumes: registering with the masters those that only the volume servers know.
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
    /// Number of registered volumes that are under-replicated.
    #[serde(rename = "lacking")]
    pub under_replicated: u32,
    /// Number of volumes that were skipped and remain unregistered.
    #[serde(rename = "left")]
    pub skipped: u32,
    /// The first few skipped volumes, each with its reason.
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
    /// Bytes processed so far.
    pub done_bytes: u64,
    /// Total bytes to process.
    #[serde(rename = "of_bytes")]
    pub total_bytes: u64,
    /// When the job ended, in Unix milliseconds.
    pub ended_ms: Option<u64>,
    /// A human-readable summary of the outcome.
    pub result: String,
    /// Number of damaged needles found, including repaired ones.
    pub damaged: u64,
}

/// The status of a scrub or compaction on one volume server.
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

/// The status of a scrub or compaction on every replica of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Chore")]
pub struct VolumeMaintenance {
    pub volume: VolumeId,
    pub servers: Vec<ReplicaMaintenance>,
}

/// The bytes of a file that a read would get from each tier. Data that is cached in the hot tier, or still
/// held in the filer's metadata, counts as hot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TierBytes {
    pub hot: u64,
    pub warm: u64,
    pub cold: u64,
}

/// The tiers that a read of a file would touch now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileTier {
    pub path: String,
    /// The coldest tier that a read would touch. An empty file is hot.
    pub tier: Tier,
    pub bytes: TierBytes,
    /// The volumes that hold the file's chunks, up to the first 256.
    pub volumes: Vec<VolumeId>,
}
