//! Storage tiers: their names, the policy that moves data between them, and the status that operators see.
//! See docs/design/volumes.md.

mod erasure;
mod heat;
mod object;
mod reports;
mod shards;
mod status;

use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use erasure::{Erasure, ErasureStatus, ParseErasureError, Scheme, ShardStatus, VolumeCoding};
pub use heat::Heat;
pub use object::{ObjectName, ParseObjectNameError};
pub use reports::{
    BucketUse, Cleanup, CleanupKind, DiskReport, FailedDisk, HeatSettings, MoveOptions, SalvageSource,
    ServerTiering, VolumeTiering,
};
pub use shards::{IndexSource, ShardCommand, ShardId, ShardReport, StripeId, StripeLayout, StripeSummary};
pub use status::{Job, JobAction, JobList, JobState, MoveReason, TierSavings, TierStatus, TierUsage};

/// The start of the [`ServerTiering::bucket_problem`] of a server whose bucket works but lacks all its objects.
/// Masters recognise the problem by this text, so it must not change.
pub const EMPTY_BUCKET_PROBLEM: &str = "the bucket has no object of any cold volume";

/// The tier label of a volume server that keeps its data in a bucket. The label `cold`, in contrast, means
/// an ordinary disk in the cold tier.
pub const BUCKET_LABEL: &str = "cold-bucket";

/// The tier label of a volume server that keeps the indexes of erasure-coded volumes.
pub const CODED_LABEL: &str = "warm-coded";

/// The destination of a move that codes a volume.
pub const CODED_TARGET: &str = "coded";

/// Whether the volumes with this tier label hold only stubs, which point to a bucket or to shards.
pub fn holds_stubs(label: &str) -> bool {
    label == BUCKET_LABEL || label == CODED_LABEL
}

/// The destination of a move that compacts a cold or coded volume. The masters choose a faster tier.
pub const COMPACTION_TARGET: &str = "compacted";

/// A storage tier. Faster tiers sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Tier {
    Hot,
    Warm,
    Cold,
}

impl Tier {
    pub const ALL: [Self; 3] = [Self::Hot, Self::Warm, Self::Cold];

    pub fn name(self) -> &'static str {
        match self {
            Self::Hot => "hot",
            Self::Warm => "warm",
            Self::Cold => "cold",
        }
    }

    /// The tier of a volume server or volume with this label.
    pub fn from_label(label: &str) -> Option<Self> {
        match label {
            BUCKET_LABEL => Some(Self::Cold),
            CODED_LABEL => Some(Self::Warm),
            name => Self::ALL.into_iter().find(|tier| tier.name() == name),
        }
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// What became of a request to *pin* a needle: to keep a promoted copy of it for a given time. Better outcomes sort
/// first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PinOutcome {
    Pinned,
    /// The server has no cache, or no space for further pinned copies.
    NoSpace,
    Unreadable,
    /// The call's time was used up. Ask again.
    Pending,
}

/// The thresholds of automatic tiering. docs/operations/tiers.md describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TieringPolicy {
    /// Reads after which a content is copied to the hot tier. 0 disables this.
    pub promote_reads: u32,
    /// Interval at which the read counts of contents are halved.
    pub promote_window: Duration,
    /// Idle time after which a volume leaves the hot tier.
    pub warm_after: Duration,
    /// Idle time after which a volume moves to the cold tier.
    pub cold_after: Duration,
    pub erasure: Erasure,
    /// Idle time after which a volume is coded, if not `warm_after`.
    pub erasure_after: Option<Duration>,
    /// A volume with fewer reads per GiB per day counts as idle.
    pub demote_below: u64,
    /// A volume with more reads per GiB per day moves to a faster tier.
    pub promote_above: u64,
    /// A directory that is fuller than this demotes its least-read volumes.
    pub pressure_percent: u64,
    /// That demotion stops once the directory is no fuller than this.
    pub relief_percent: u64,
    pub check_every: Duration,
    pub move_bytes_per_s: u64,
}

impl Default for TieringPolicy {
    fn default() -> Self {
        Self {
            promote_reads: 2,
            promote_window: Duration::from_hours(1),
            warm_after: Duration::from_hours(7 * 24),
            cold_after: Duration::from_hours(30 * 24),
            erasure: Erasure::Off,
            erasure_after: None,
            demote_below: 1,
            promote_above: 1_000,
            pressure_percent: 85,
            relief_percent: 70,
            check_every: Duration::from_mins(1),
            move_bytes_per_s: 64 << 20,
        }
    }
}

impl TieringPolicy {
    /// The part of the policy that volume servers apply.
    pub fn heat_settings(&self) -> HeatSettings {
        let Self { promote_reads, promote_window, check_every, move_bytes_per_s, .. } = *self;
        HeatSettings { promote_reads, promote_window, check_every, move_bytes_per_s }
    }
}
