//! The status of background jobs, as services report it and `hay job list` shows it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a background job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackgroundJobState {
    /// Working.
    Busy,
    /// Has more work, but pauses to leave capacity to requests.
    Throttled,
    /// Has no work.
    Idle,
    /// Runs on another server, usually the leader.
    Standby,
    /// The last run failed and will be retried.
    Failed,
    /// A state that only a newer release knows.
    #[serde(other)]
    Unknown,
}

impl BackgroundJobState {
    const KNOWN: [Self; 5] = [Self::Busy, Self::Throttled, Self::Idle, Self::Standby, Self::Failed];

    pub fn name(self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::Throttled => "throttled",
            Self::Idle => "idle",
            Self::Standby => "standby",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }

    pub fn from_name(name: &str) -> Self {
        Self::KNOWN.into_iter().find(|state| state.name() == name).unwrap_or(Self::Unknown)
    }
}

/// The status of one background job since its server started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackgroundJob {
    pub name: String,
    pub state: BackgroundJobState,
    /// What the job is working on, if it reports that.
    pub detail: Option<String>,
    /// The number of finished runs, including failed ones.
    pub runs: u64,
    pub failures: u64,
    /// When a run last succeeded, in milliseconds since the Unix epoch.
    pub last_success_ms: Option<u64>,
    /// Why the last run failed. A successful run clears it.
    pub error: Option<String>,
}
