//! Who sends requests now, and who has changed a path.

use hay_common::ids::TenantId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ChangeActor, Timestamp};

/// The recent requests of a tenant or a caller. Requests are counted when they end, and bytes as they flow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ActivityRow {
    /// Null for requests that were not authenticated.
    pub tenant: Option<TenantId>,
    pub tenant_name: Option<String>,
    /// `user:NAME`, `key:NAME`, `link of` either, or `anonymous`. Null in a tenant's row.
    pub caller: Option<String>,
    pub requests: u64,
    /// Invalid, denied and abandoned requests, and those for missing files.
    pub client_errors: u64,
    pub server_errors: u64,
    /// Requests that a limit refused or delayed.
    pub throttled: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// In microseconds, without long polls and without the time spent waiting for the client.
    pub latency_mean_us: u64,
    pub latency_max_us: u64,
}

/// The busiest tenants and callers of all gateways, busiest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Activity {
    /// The figures cover this many seconds.
    pub window_s: u64,
    /// The number of gateways that served these requests.
    pub gateways: u32,
    pub tenants: Vec<ActivityRow>,
    pub callers: Vec<ActivityRow>,
}

/// A change to a path, to an entry below it, or to a directory above it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryChange {
    pub time: Timestamp,
    /// `created`, `replaced`, `removed` or `renamed`.
    pub change: String,
    /// The changed entry's path at that time. A directory's ends in a slash.
    pub path: String,
    /// The path before a rename.
    pub from: Option<String>,
    pub size: Option<u64>,
    pub actor: Option<ChangeActor>,
}

/// A page of a path's history, newest first. It can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HistoryPage {
    pub changes: Vec<HistoryChange>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
    /// Changes are kept for this many seconds.
    pub retention_s: u64,
}
