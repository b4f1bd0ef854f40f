//! The status of a cluster and of its Raft groups, as the masters and filers report it to their clients.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, MemberId, NodeId, VolumeId};
use crate::jobs::BackgroundJob;

/// One volume server as the masters see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    pub node: NodeId,
    pub address: String,
    /// Its failure domain within the rack. Empty if unknown.
    pub host: String,
    pub rack: String,
    pub zone: String,
    pub tier: String,
    /// The server has sent a heartbeat recently.
    pub alive: bool,
    /// Time since its last heartbeat. `None` if there has been none in the leader's term.
    pub last_heard_ms_ago: Option<u64>,
    /// Free disk space, including the reserve.
    pub free_bytes: u64,
    /// Space that the server keeps free.
    pub reserve_bytes: u64,
    pub total_bytes: u64,
    /// Number of volumes on the server.
    pub volumes: u32,
    /// Number of shards of erasure-coded volumes on the server.
    pub shards: u32,
    /// Why the server gets no new volumes, if it is ineligible.
    pub no_new_volumes: Option<String>,
    /// `None` unless the server is reporting.
    pub usage: Option<ServerUsage>,
}

/// What a volume server adds to the totals of its tier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerUsage {
    /// Volumes, shards and promoted copies, or the volumes' objects in the bucket. A tier counts an object once,
    /// although all servers of its volume report it.
    pub used_bytes: u64,
    /// The directory's `max_size`, or the size of its disk. Null for a bucket, a retired directory and the
    /// indexes of coded volumes.
    pub capacity_bytes: Option<u64>,
    pub promoted_bytes: u64,
    /// The part of `max_size` that only promoted copies may use.
    pub promoted_reserved_bytes: u64,
}

/// The cluster's status, as one master reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    pub background_jobs: Vec<BackgroundJob>,
    pub cluster: ClusterId,
    pub masters: Vec<GroupMember>,
    /// The volume servers.
    pub nodes: Vec<NodeStatus>,
    pub volumes_writable: u32,
    pub volumes_sealed: u32,
    pub volumes_creating: u32,
    pub raft_term: u64,
    /// The last applied log index.
    pub raft_applied: u64,
    /// `sync` or `async`.
    pub durability: String,
    /// The reason why no write lease can be granted, if any.
    pub not_ready: Option<String>,
    /// The responding master is not the leader, so it knows only the identities of the volume servers.
    pub servers_unknown: bool,
    /// The problem that keeps the responding master from working, if any.
    pub masters_problem: Option<String>,
    /// Replica count of new volumes.
    pub replicas: u32,
    /// That count comes from `hay volume set-replicas --all`, and not from the settings.
    pub replicas_overridden: bool,
    /// Number of under-replicated or unreadable volumes.
    pub volumes_under_replicated: u32,
    /// The first few of their ids.
    pub first_under_replicated: Vec<VolumeId>,
    /// That number may be too low: the leader is still checking volumes, or awaits a server's report.
    pub survey_provisional: bool,
    /// Human-readable warnings for the operator.
    pub warnings: Vec<String>,
    /// Some stored data is unreadable. `warnings` gives the causes.
    pub degraded: bool,
    /// Volume servers hold needles in volumes that are not in the map.
    pub unmapped_data: bool,
    /// Why the volume servers refuse writes for lack of space, if they do.
    pub storage_full: Option<String>,
    /// Findings about the members' files, disks and links that do not keep it from working.
    pub metadata_warnings: Vec<String>,
    /// When the responding member last scrubbed its metadata, in ms since the Unix epoch.
    pub metadata_scrubbed_ms: Option<u64>,
    /// Describes each volume server whose disk does not respond.
    pub hung_disks: Vec<String>,
    /// `None` unless the responding master leads, and its release reports this.
    pub survival: Option<VolumeSurvival>,
}

/// What the failure of one machine would do to the volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeSurvival {
    /// Number of machines with volume servers.
    pub machines: u32,
    /// Number of volumes that would be unreadable.
    pub exposed_volumes: u32,
    /// What would be unreadable or unwritable, each with its remedy. Empty if any one machine may fail.
    pub risks: Vec<String>,
}

/// One member of a group of masters or filers, as the responding member sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    pub id: MemberId,
    /// The address at which other members reach it.
    pub address: String,
    pub leader: bool,
    /// False for a learner.
    pub voter: bool,
    /// How many log entries it is missing, as far as the leader knows. 0 for the leader itself.
    pub lag: Option<u64>,
    /// Time since it last answered. `None` if it has not answered since the responding member started.
    pub since_last_contact: Option<Duration>,
    /// The error of the last call to it, if that call failed.
    pub problem: Option<String>,
}

impl GroupMember {
    /// [`Self::since_last_contact`] in milliseconds.
    pub fn last_heard_ms_ago(&self) -> Option<u64> {
        self.since_last_contact.map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX))
    }
}

/// A membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembersChange {
    /// Promotes a learner to voter.
    Add,
    /// Removes the member from the group.
    Remove,
    /// Has another voter elected, if the member is the leader.
    MoveLeader,
}

/// The result of a membership change or its dry run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersChanged {
    /// The affected member's status before the change. After [`MembersChange::MoveLeader`], the leader.
    pub member: GroupMember,
    pub voters_before: u32,
    pub voters_after: u32,
}

/// The latest scrub of one master's or filer's metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberScrub {
    pub address: String,
    /// Whether the scrub is still running. Repeat the request with GET until it is not.
    pub running: bool,
    /// Bytes verified.
    pub bytes: u64,
    /// Damage that the scrub repaired.
    pub repaired: Vec<String>,
    /// Damage that remains. The server restarts itself if that can repair it.
    pub damage: Option<String>,
    /// Why the scrub could not be completed.
    pub error: Option<String>,
    /// Why the server was not scrubbed.
    pub skipped: Option<String>,
}
