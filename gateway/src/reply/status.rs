//! JSON types of the cluster status. Values that are currently unknown are null.

use hay_client::filer::{FilerStatus, Garbage, Merging, Reconciling, Staging};
use hay_client::master::{ClusterStatus, NodeStatus};
use hay_common::ids::{ClusterId, NodeId, VolumeId};
use schemars::JsonSchema;
use serde::Serialize;

use super::cluster::MemberJson;
use super::tenant::UsageJson;

/// A role that is not ready, with the reason.
#[derive(Serialize, JsonSchema)]
pub(crate) struct NotReadyJson {
    pub(crate) role: String,
    pub(crate) reason: String,
}

/// An overview of the cluster.
#[derive(Serialize, JsonSchema)]
pub(crate) struct StatusJson {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) ready: bool,
    pub(crate) not_ready: Vec<NotReadyJson>,
    /// Some stored data is unreadable, although the cluster may be ready. `warnings` gives the causes.
    pub(crate) degraded: bool,
    pub(crate) warnings: Option<Vec<String>>,
    pub(crate) durability: Option<String>,
    /// The configured number of replicas.
    pub(crate) replicas: Option<u32>,
    pub(crate) masters: Option<Vec<MemberJson>>,
    pub(crate) filers: Option<Vec<MemberJson>>,
    pub(crate) nodes: Option<Vec<NodeJson>>,
    pub(crate) volumes: Option<VolumesJson>,
    pub(crate) master: Option<MasterStatusJson>,
    pub(crate) filer: Option<FilerStatusJson>,
    pub(crate) gateway: GatewayStatusJson,
}

/// The status of the gateway that served the request.
#[derive(Serialize, JsonSchema)]
pub(crate) struct GatewayStatusJson {
    pub(crate) version: &'static str,
    pub(crate) buffer_bytes: u64,
    pub(crate) buffer_peak_bytes: u64,
}

/// The status of the leading master.
#[derive(Serialize, JsonSchema)]
pub(crate) struct MasterStatusJson {
    raft_term: u64,
    raft_applied: u64,
    durability: String,
    problem: Option<String>,
}

impl From<&ClusterStatus> for MasterStatusJson {
    fn from(status: &ClusterStatus) -> Self {
        Self {
            raft_term: status.raft_term,
            raft_applied: status.raft_applied,
            durability: status.durability.clone(),
            problem: status.masters_problem.clone(),
        }
    }
}

/// Volume counts by state. `lacking_copies` counts under-replicated volumes.
#[derive(Serialize, JsonSchema)]
pub(crate) struct VolumesJson {
    writable: u32,
    sealed: u32,
    creating: u32,
    lacking_copies: Option<u32>,
    lacking_copies_first: Vec<VolumeId>,
}

impl From<&ClusterStatus> for VolumesJson {
    fn from(status: &ClusterStatus) -> Self {
        Self {
            writable: status.volumes_writable,
            sealed: status.volumes_sealed,
            creating: status.volumes_creating,
            lacking_copies: (!status.servers_unknown).then_some(status.volumes_lacking),
            lacking_copies_first: status.lacking.clone(),
        }
    }
}

/// A volume server.
#[derive(Serialize, JsonSchema)]
pub(crate) struct NodeJson {
    node: NodeId,
    address: String,
    rack: String,
    zone: String,
    tier: String,
    /// Whether the masters receive the server's heartbeats.
    alive: Option<bool>,
    /// Milliseconds since the last heartbeat, or null if unknown or there was none.
    last_heard_ms_ago: Option<u64>,
    free_bytes: Option<u64>,
    free_space_reserve_bytes: Option<u64>,
    total_bytes: Option<u64>,
    volumes: Option<u32>,
    /// Why no new volumes are placed on the server, or null if they can be.
    no_new_volumes: Option<String>,
}

impl NodeJson {
    pub(crate) fn of(node: &NodeStatus, cluster: &ClusterStatus) -> Self {
        // Only a leading master receives heartbeats.
        let known = !cluster.servers_unknown;
        Self {
            node: node.node,
            address: node.address.clone(),
            rack: node.rack.clone(),
            zone: node.zone.clone(),
            tier: node.tier.clone(),
            alive: known.then_some(node.alive),
            // `u64::MAX` means never.
            last_heard_ms_ago: Some(node.last_heard_ms_ago).filter(|ms| known && *ms != u64::MAX),
            free_bytes: known.then_some(node.free_bytes),
            free_space_reserve_bytes: known.then_some(node.reserve_bytes),
            total_bytes: known.then_some(node.total_bytes),
            volumes: known.then_some(node.volumes),
            no_new_volumes: node.no_new_volumes.clone(),
        }
    }
}

/// The status of the leading filer.
#[derive(Serialize, JsonSchema)]
pub(crate) struct FilerStatusJson {
    raft_term: u64,
    raft_applied: u64,
    log_time_ms: u64,
    durability: String,
    path_index_mode: String,
    tenants: Vec<UsageJson>,
    contents_owned: u64,
    references: u64,
    copies: u64,
    copy_bytes: u64,
    delete_queue: u64,
    manifests_unpublished: u64,
    manifests_draining: u64,
    sessions: u64,
    garbage: GarbageJson,
    staging: StagingJson,
    merger: MergerJson,
    reconciler: ReconcilerJson,
    problem: Option<String>,
}

impl From<&FilerStatus> for FilerStatusJson {
    fn from(filer: &FilerStatus) -> Self {
        Self {
            raft_term: filer.raft_term,
            raft_applied: filer.raft_applied,
            log_time_ms: filer.log_time_ms,
            durability: filer.durability.clone(),
            path_index_mode: filer.path_index_mode.clone(),
            tenants: filer.tenants.iter().map(UsageJson::from).collect(),
            contents_owned: filer.contents_owned,
            references: filer.references,
            copies: filer.copies,
            copy_bytes: filer.copy_bytes,
            delete_queue: filer.delete_queue,
            manifests_unpublished: filer.manifests_unpublished,
            manifests_draining: filer.manifests_draining,
            sessions: filer.sessions,
            garbage: GarbageJson::from(&filer.garbage),
            staging: StagingJson::from(&filer.staging),
            merger: MergerJson::from(&filer.merger),
            reconciler: ReconcilerJson::from(filer.reconciler),
            problem: filer.filers_problem.clone(),
        }
    }
}

/// Small contents that are staged in the filer and not yet in a volume.
#[derive(Serialize, JsonSchema)]
struct StagingJson {
    /// Size threshold in bytes up to which new contents are staged.
    bytes_max: u32,
    contents: u64,
    bytes: u64,
    problem: Option<String>,
}

impl From<&Staging> for StagingJson {
    fn from(staging: &Staging) -> Self {
        Self {
            bytes_max: staging.bytes_max,
            contents: staging.contents,
            bytes: staging.bytes,
            problem: said(&staging.problem),
        }
    }
}

/// Garbage collection. Unreferenced copies wait for a grace period, are marked for deletion (`condemned`),
/// and are then deleted from all servers (`gone`). `hindered` counts blocked deletions.
#[derive(Serialize, JsonSchema)]
struct GarbageJson {
    /// The grace period in milliseconds.
    grace_ms: Option<u64>,
    oldest_ms: Option<u64>,
    condemned: u64,
    condemned_bytes: u64,
    gone: u64,
    gone_bytes: u64,
    hindered: u64,
    problem: Option<String>,
}

impl From<&Garbage> for GarbageJson {
    fn from(garbage: &Garbage) -> Self {
        Self {
            grace_ms: garbage.grace_ms,
            oldest_ms: garbage.oldest_ms,
            condemned: garbage.condemned,
            condemned_bytes: garbage.condemned_bytes,
            gone: garbage.gone,
            gone_bytes: garbage.gone_bytes,
            hindered: garbage.hindered,
            problem: said(&garbage.problem),
        }
    }
}

/// Background deduplication, which scans all copies and merges (`joined`) those that several tenants have of
/// one content. The figures reset when the leading filer restarts.
#[derive(Serialize, JsonSchema)]
struct MergerJson {
    running: bool,
    /// Copies scanned in the current or the last pass.
    looked: u64,
    joined: u64,
    joined_bytes: u64,
    /// When the last pass ended, in Unix milliseconds.
    ended_ms: Option<u64>,
    problem: Option<String>,
}

impl From<&Merging> for MergerJson {
    fn from(merging: &Merging) -> Self {
        let Merging { running, looked, joined, joined_bytes, ended_ms, ref problem } = *merging;
        Self { running, looked, joined, joined_bytes, ended_ms, problem: said(problem) }
    }
}

/// Results of the consistency checks that `hay fsck --cluster` runs. The figures reset when the leading filer
/// restarts.
#[derive(Serialize, JsonSchema)]
struct ReconcilerJson {
    needles: u64,
    /// Orphan needles, which no metadata references.
    strays: u64,
    removed: u64,
    copies: u64,
    /// Copies that no volume server holds.
    lost: u64,
    /// When the last page was checked, in Unix milliseconds.
    last_ms: Option<u64>,
}

impl From<Reconciling> for ReconcilerJson {
    fn from(Reconciling { needles, strays, removed, copies, lost, last_ms }: Reconciling) -> Self {
        Self { needles, strays, removed, copies, lost, last_ms }
    }
}

fn said(problem: &str) -> Option<String> {
    (!problem.is_empty()).then(|| problem.to_owned())
}
