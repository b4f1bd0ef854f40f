//! Background jobs.

use hay_common::jobs::BackgroundJob;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The background jobs of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackgroundJobs {
    pub servers: Vec<ServerJobs>,
}

/// The background jobs of one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerJobs {
    /// `master`, `filer`, `volume` or `gateway`.
    pub role: String,
    /// Null for a master or filer if its group has no known leader, or if it has no address.
    pub address: Option<String>,
    /// Empty if `error` is set.
    pub jobs: Vec<BackgroundJob>,
    /// Why the server's jobs could not be read.
    pub error: Option<String>,
}
