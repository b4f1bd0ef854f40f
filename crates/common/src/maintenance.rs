//! Repair, drains, balancing and changes of the replica count, as operators see them. The HTTP API returns
//! these types as JSON.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::NodeId;
use crate::tiers::Job;

/// What `hay cluster adopt-volumes` takes over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdoptionMode {
    /// The volumes, replicas and shards that are missing from the map.
    Missing,
    /// The files that non-members hold under the ids of known volumes.
    Merge,
    /// What is readable in unused shards, and in stale files whose salvage has failed. They are then deleted.
    DeleteDamaged,
}

impl AdoptionMode {
    pub fn from_flags(merge: bool, delete_damaged: bool) -> Self {
        match (merge, delete_damaged) {
            (true, _) => Self::Merge,
            (false, true) => Self::DeleteDamaged,
            (false, false) => Self::Missing,
        }
    }
}

/// The drain of one volume server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Drain {
    pub dry_run: bool,
    pub node: NodeId,
    pub address: String,
    /// Whether the server gets no new volumes and gives up those that it holds.
    pub draining: bool,
    /// Volumes that the server still holds, including moved ones whose files it has not yet deleted.
    pub volumes: u32,
    pub bytes: u64,
    /// Why the drain cannot proceed.
    pub problem: Option<String>,
}

/// A period in which absent volume servers are not replaced, and nothing is balanced automatically.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MaintenanceWindow {
    /// Null if no window is open.
    pub remaining_ms: Option<u64>,
}

/// The moves that even out the servers of each tier and spread replicas over zones and racks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Balance {
    pub dry_run: bool,
    /// Whether balancing that an operator requested is in progress.
    pub active: bool,
    pub moves: Vec<Job>,
    /// Whether further moves were omitted.
    pub more: bool,
    /// Why balancing cannot proceed.
    pub problem: Option<String>,
}

/// A change of the replica count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaChange {
    pub dry_run: bool,
    /// The new count.
    pub replicas: u8,
    /// Number of volumes whose count changes.
    pub volumes: u32,
    /// Size of the replicas to add.
    pub copy_bytes: u64,
    /// Size of the replicas to delete.
    pub freed_bytes: u64,
}

/// The progress of the repair of under-replicated volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RepairProgress {
    /// Whether the masters start repairs by themselves.
    pub automatic: bool,
    /// Number of volumes being repaired.
    pub running: u32,
    /// Number of volumes whose repair has not started.
    pub waiting: u32,
    pub done_bytes: u64,
    pub remaining_bytes: u64,
    /// Time until the next repair that waits for an absent server starts.
    pub starts_in_ms: Option<u64>,
    /// Why repair holds back or cannot proceed.
    pub problem: Option<String>,
}

/// The work that changes where replicas are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MaintenanceStatus {
    pub repair: RepairProgress,
    pub window: MaintenanceWindow,
    /// The draining servers, including those that are already empty.
    pub drains: Vec<Drain>,
    /// Whether balancing that an operator requested is in progress.
    pub balancing: bool,
    /// Number of volumes with more replicas than their replica count.
    pub surplus_volumes: u32,
}
