//! JSON types for Raft group members and volumes.

use hay_client::master::{VolumeInfo, VolumeMember};
use hay_client::members::GroupMember;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use schemars::JsonSchema;
use serde::Serialize;

/// A member of the masters' or the filers' Raft group.
#[derive(Serialize, JsonSchema)]
pub(crate) struct MemberJson {
    /// The member's ID. It is a string because many JSON parsers keep only 53 bits of a number.
    id: String,
    address: String,
    leader: bool,
    voter: bool,
    /// Number of log entries by which the member is behind.
    lag: Option<u64>,
    last_heard_ms_ago: Option<u64>,
    problem: Option<String>,
}

impl From<&GroupMember> for MemberJson {
    fn from(member: &GroupMember) -> Self {
        Self {
            id: member.id.to_string(),
            address: member.address.clone(),
            leader: member.leader,
            voter: member.voter,
            lag: member.lag,
            last_heard_ms_ago: member.heard_ms_ago,
            problem: member.problem.clone(),
        }
    }
}

/// A volume's replica on one server.
#[derive(Serialize, JsonSchema)]
struct VolumeCopyJson {
    node: NodeId,
    address: String,
    /// Whether the initial copy is still running. Until it ends, this is not a replica.
    filling: bool,
    /// Whether the replica is fetching missing needles.
    completing: bool,
    /// Whether the masters receive the server's heartbeats.
    alive: bool,
    /// Whether the replica may be missing needles.
    incomplete: bool,
    problem: String,
    /// Number of unreadable needles in this replica.
    damaged: u32,
    /// Time of the last full scrub in Unix milliseconds, or 0 if there was none.
    scrubbed_ms: u64,
    /// Whether the replica diverges from the largest one.
    differs: bool,
}

impl From<&VolumeMember> for VolumeCopyJson {
    fn from(member: &VolumeMember) -> Self {
        Self {
            node: member.node,
            address: member.address.clone(),
            filling: member.filling,
            completing: member.completing,
            alive: member.alive,
            incomplete: member.incomplete,
            problem: member.problem.clone(),
            damaged: member.damaged,
            scrubbed_ms: member.scrubbed_ms,
            differs: member.differs,
        }
    }
}

/// A volume.
#[derive(Serialize, JsonSchema)]
pub(crate) struct VolumeJson {
    id: VolumeId,
    epoch: Epoch,
    class: SizeClass,
    state: VolumeState,
    members: Vec<VolumeCopyJson>,
    size_bytes: u64,
    needles: u64,
    garbage_bytes: u64,
    collection: String,
    tier: String,
    read_only_reason: Option<String>,
}

impl From<&VolumeInfo> for VolumeJson {
    fn from(volume: &VolumeInfo) -> Self {
        Self {
            id: volume.id,
            epoch: volume.epoch,
            class: volume.class,
            state: volume.state,
            members: volume.members.iter().map(VolumeCopyJson::from).collect(),
            size_bytes: volume.size_bytes,
            needles: volume.needles,
            garbage_bytes: volume.garbage_bytes,
            collection: volume.collection.clone(),
            tier: volume.tier.clone(),
            read_only_reason: volume.read_only_reason.clone(),
        }
    }
}
