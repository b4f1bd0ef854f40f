//! Tiers and moves as operators see them. The HTTP API returns these types as JSON.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ErasureStatus, Tier};
use crate::ids::VolumeId;

/// Why a volume moves.
// The masters store this by position, so add variants only at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MoveReason {
    Operator,
    Misplaced,
    Pressure,
    Idle,
    Garbage,
    Popular,
    Drain,
    Placement,
    Balance,
}

impl MoveReason {
    pub const ALL: [Self; 9] = [
        Self::Operator,
        Self::Misplaced,
        Self::Pressure,
        Self::Idle,
        Self::Garbage,
        Self::Popular,
        Self::Drain,
        Self::Placement,
        Self::Balance,
    ];

    /// Whether releases without drains and balancing reject this reason.
    pub fn is_maintenance(self) -> bool {
        matches!(self, Self::Drain | Self::Placement | Self::Balance)
    }

    /// The nearest reason that every release accepts.
    pub fn compatible(self) -> Self {
        if self.is_maintenance() { Self::Misplaced } else { self }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Misplaced => "misplaced",
            Self::Pressure => "pressure",
            Self::Idle => "idle",
            Self::Garbage => "garbage",
            Self::Popular => "popular",
            Self::Drain => "drain",
            Self::Placement => "placement",
            Self::Balance => "balance",
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Operator => "requested by an operator",
            Self::Misplaced => "a replica is in a retired directory or another tier",
            Self::Pressure => "its directory is nearly full",
            Self::Idle => "it is rarely read",
            Self::Garbage => "much of its data in the bucket or in shards is garbage",
            Self::Popular => "it is read often",
            Self::Drain => "its server is being drained",
            Self::Placement => "its replicas share a host, rack or zone",
            Self::Balance => "its server is fuller than others in the tier",
        }
    }
}

// The JSON fields for `Job::reason`.
#[derive(Serialize, Deserialize, JsonSchema)]
struct ReasonFields {
    /// Like `exact_reason`, but `misplaced` for a drain, placement or balance move.
    reason: Option<MoveReason>,
    /// Null while old data is being released.
    exact_reason: Option<MoveReason>,
}

impl ReasonFields {
    fn write<S: Serializer>(reason: &Option<MoveReason>, serializer: S) -> Result<S::Ok, S::Error> {
        Self { reason: reason.map(MoveReason::compatible), exact_reason: *reason }.serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<MoveReason>, D::Error> {
        Self::deserialize(deserializer).map(|fields| fields.exact_reason)
    }
}

/// The stage that a move has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    Planned,
    Sealing,
    Waiting,
    Copying,
    Paused,
    Releasing,
    Cancelled,
}

impl JobState {
    pub const ALL: [Self; 7] = [
        Self::Planned,
        Self::Sealing,
        Self::Waiting,
        Self::Copying,
        Self::Paused,
        Self::Releasing,
        Self::Cancelled,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Sealing => "sealing",
            Self::Waiting => "waiting",
            Self::Copying => "copying",
            Self::Paused => "paused",
            Self::Releasing => "releasing",
            Self::Cancelled => "cancelled",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobAction {
    Pause,
    Resume,
    Cancel,
}

impl JobAction {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Cancel => "cancel",
        }
    }
}

/// The move of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    /// Null if the move is only planned.
    pub id: Option<u64>,
    pub volume: VolumeId,
    pub from: Tier,
    pub to: Tier,
    /// Whether the volume is erasure-coded before the move. Coded volumes count as warm.
    #[serde(default)]
    pub from_coded: bool,
    /// Whether it is erasure-coded after the move.
    #[serde(default)]
    pub to_coded: bool,
    /// The address of the server that receives the copy or releases its replica.
    pub server: Option<String>,
    #[serde(flatten, serialize_with = "ReasonFields::write", deserialize_with = "ReasonFields::read")]
    #[schemars(with = "ReasonFields")]
    pub reason: Option<MoveReason>,
    pub state: JobState,
    /// Bytes copied so far, over all replicas.
    pub done_bytes: u64,
    pub total_bytes: u64,
    /// What the job is waiting for, or why its last attempt failed.
    pub problem: Option<String>,
}

/// A list of moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobList {
    pub jobs: Vec<Job>,
    /// Whether further jobs were omitted.
    pub more: bool,
}

/// The totals of one tier.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TierUsage {
    pub tier: Tier,
    pub servers: u32,
    pub volumes: u32,
    /// Null for a bucket.
    pub capacity_bytes: Option<u64>,
    /// Includes all replicas and `promoted_bytes`.
    pub used_bytes: u64,
    pub promoted_bytes: u64,
    /// Reads that this tier served.
    pub reads: u64,
    /// Its share of all reads, from 0 to 1.
    pub read_share: f64,
}

/// The space that the tiers save, compared with keeping the replicas of all volumes in the hot tier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TierSavings {
    /// In the hot tier, after subtracting its promoted copies and shards.
    pub hot_bytes: u64,
    /// On the disks of all tiers together. A bucket is not a disk.
    pub disk_bytes: u64,
}

/// The status of all tiers. Counters run from each volume server's start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TierStatus {
    /// Whether data changes tier automatically.
    pub automatic: bool,
    pub tiers: Vec<TierUsage>,
    pub saved: TierSavings,
    /// Number of moves in progress.
    pub jobs: u32,
    pub moved_bytes: u64,
    pub bucket_requests: u64,
    pub problems: Vec<String>,
    /// Null if erasure coding is off and no volume is coded.
    pub erasure: Option<ErasureStatus>,
}
