//! Conversions of the status of a cluster, and of the members of its Raft groups.

use std::time::Duration;

use hay_common::cluster::{
    ClusterStatus, GroupMember, MemberScrub, MembersChange, MembersChanged, NodeStatus, ServerUsage,
    VolumeSurvival,
};
use hay_common::ids::{ClusterId, MemberId, NodeId, VolumeId};

use super::{ConvertError, WireId, required};
use crate::v1;

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

impl From<ClusterStatus> for v1::ClusterStatusReply {
    fn from(status: ClusterStatus) -> Self {
        Self {
            background_jobs: status.background_jobs.into_iter().map(Into::into).collect(),
            cluster: status.cluster.to_wire(),
            masters: status.masters.into_iter().map(Into::into).collect(),
            nodes: status.nodes.into_iter().map(Into::into).collect(),
            volumes_writable: status.volumes_writable,
            volumes_sealed: status.volumes_sealed,
            volumes_creating: status.volumes_creating,
            raft_term: status.raft_term,
            raft_applied: status.raft_applied,
            durability: status.durability,
            ready: status.not_ready.is_none(),
            not_ready_reason: status.not_ready.unwrap_or_default(),
            servers_unknown: status.servers_unknown,
            masters_problem: status.masters_problem.unwrap_or_default(),
            replicas: status.replicas,
            volumes_under_replicated: status.volumes_under_replicated,
            survey_provisional: status.survey_provisional,
            first_under_replicated: status.first_under_replicated.into_iter().map(|id| id.0).collect(),
            warnings: status.warnings,
            degraded: status.degraded,
            unmapped_data: status.unmapped_data,
            replicas_overridden: status.replicas_overridden,
            storage_full: status.storage_full.unwrap_or_default(),
            hung_disks: status.hung_disks,
            survival: status.survival.map(|VolumeSurvival { machines, exposed_volumes, risks }| {
                v1::VolumeSurvival { machines, exposed_volumes, risks }
            }),
            metadata_warnings: status.metadata_warnings,
            metadata_scrubbed_ms: status.metadata_scrubbed_ms,
        }
    }
}

impl TryFrom<v1::ClusterStatusReply> for ClusterStatus {
    type Error = ConvertError;

    fn try_from(status: v1::ClusterStatusReply) -> Result<Self, ConvertError> {
        Ok(Self {
            background_jobs: status.background_jobs.into_iter().map(Into::into).collect(),
            cluster: ClusterId::from_wire("cluster_status.cluster", &status.cluster)?,
            masters: status.masters.into_iter().map(Into::into).collect(),
            nodes: status.nodes.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            volumes_writable: status.volumes_writable,
            volumes_sealed: status.volumes_sealed,
            volumes_creating: status.volumes_creating,
            raft_term: status.raft_term,
            raft_applied: status.raft_applied,
            durability: status.durability,
            not_ready: (!status.ready).then_some(status.not_ready_reason),
            servers_unknown: status.servers_unknown,
            masters_problem: non_empty(status.masters_problem),
            replicas: status.replicas,
            volumes_under_replicated: status.volumes_under_replicated,
            survey_provisional: status.survey_provisional,
            first_under_replicated: status.first_under_replicated.into_iter().map(VolumeId).collect(),
            warnings: status.warnings,
            degraded: status.degraded,
            unmapped_data: status.unmapped_data,
            replicas_overridden: status.replicas_overridden,
            storage_full: non_empty(status.storage_full),
            hung_disks: status.hung_disks,
            survival: status.survival.map(|v1::VolumeSurvival { machines, exposed_volumes, risks }| {
                VolumeSurvival { machines, exposed_volumes, risks }
            }),
            metadata_warnings: status.metadata_warnings,
            metadata_scrubbed_ms: status.metadata_scrubbed_ms,
        })
    }
}

/// The value of `last_heard_ms_ago` for a server that has sent no heartbeat.
const NEVER_HEARD: u64 = u64::MAX;

impl From<NodeStatus> for v1::NodeStatus {
    fn from(node: NodeStatus) -> Self {
        Self {
            node: node.node.to_wire(),
            address: node.address,
            host: node.host,
            shards: node.shards,
            rack: node.rack,
            zone: node.zone,
            tier: node.tier,
            alive: node.alive,
            last_heard_ms_ago: node.last_heard_ms_ago.unwrap_or(NEVER_HEARD),
            free_bytes: node.free_bytes,
            free_space_reserve_bytes: node.reserve_bytes,
            total_bytes: node.total_bytes,
            volumes: node.volumes,
            no_new_volumes: node.no_new_volumes.unwrap_or_default(),
            usage: node.usage.map(|usage| v1::ServerUsage {
                used_bytes: usage.used_bytes,
                capacity_bytes: usage.capacity_bytes,
                promoted_bytes: usage.promoted_bytes,
                promoted_reserved_bytes: usage.promoted_reserved_bytes,
            }),
        }
    }
}

impl TryFrom<v1::NodeStatus> for NodeStatus {
    type Error = ConvertError;

    fn try_from(node: v1::NodeStatus) -> Result<Self, ConvertError> {
        Ok(Self {
            node: NodeId::from_wire("node_status.node", &node.node)?,
            address: node.address,
            host: node.host,
            shards: node.shards,
            rack: node.rack,
            zone: node.zone,
            tier: node.tier,
            alive: node.alive,
            last_heard_ms_ago: Some(node.last_heard_ms_ago).filter(|ms| *ms != NEVER_HEARD),
            free_bytes: node.free_bytes,
            reserve_bytes: node.free_space_reserve_bytes,
            total_bytes: node.total_bytes,
            volumes: node.volumes,
            no_new_volumes: non_empty(node.no_new_volumes),
            usage: node.usage.map(|usage| ServerUsage {
                used_bytes: usage.used_bytes,
                capacity_bytes: usage.capacity_bytes,
                promoted_bytes: usage.promoted_bytes,
                promoted_reserved_bytes: usage.promoted_reserved_bytes,
            }),
        })
    }
}

impl From<GroupMember> for v1::MemberStatus {
    fn from(member: GroupMember) -> Self {
        let heard_ms_ago = member.last_heard_ms_ago();
        let GroupMember { id, address, leader, voter, lag, problem, .. } = member;
        Self { id: id.0, address, leader, voter, lag, heard_ms_ago, problem: problem.unwrap_or_default() }
    }
}

impl From<v1::MemberStatus> for GroupMember {
    fn from(member: v1::MemberStatus) -> Self {
        let v1::MemberStatus { id, address, leader, voter, lag, heard_ms_ago, problem } = member;
        let (since_last_contact, problem) = (heard_ms_ago.map(Duration::from_millis), non_empty(problem));
        Self { id: MemberId(id), address, leader, voter, lag, since_last_contact, problem }
    }
}

impl From<MembersChange> for v1::MembersChange {
    fn from(change: MembersChange) -> Self {
        match change {
            MembersChange::Add => Self::Add,
            MembersChange::Remove => Self::Remove,
            MembersChange::MoveLeader => Self::MoveLeader,
        }
    }
}

impl TryFrom<&v1::ChangeMembersRequest> for MembersChange {
    type Error = ConvertError;

    fn try_from(request: &v1::ChangeMembersRequest) -> Result<Self, ConvertError> {
        match request.change() {
            v1::MembersChange::Add => Ok(Self::Add),
            v1::MembersChange::Remove => Ok(Self::Remove),
            v1::MembersChange::MoveLeader => Ok(Self::MoveLeader),
            v1::MembersChange::Unspecified => {
                Err(ConvertError::UnknownName { field: "change_members.change" })
            }
        }
    }
}

impl From<MembersChanged> for v1::ChangeMembersReply {
    fn from(MembersChanged { member, voters_before, voters_after }: MembersChanged) -> Self {
        Self { member: Some(member.into()), voters_before, voters_after }
    }
}

impl TryFrom<v1::ChangeMembersReply> for MembersChanged {
    type Error = ConvertError;

    fn try_from(reply: v1::ChangeMembersReply) -> Result<Self, ConvertError> {
        let v1::ChangeMembersReply { member, voters_before, voters_after } = reply;
        Ok(Self {
            member: required("change_members_reply.member", member)?.into(),
            voters_before,
            voters_after,
        })
    }
}

impl From<MemberScrub> for v1::MemberScrub {
    fn from(scrub: MemberScrub) -> Self {
        let MemberScrub { address, running, bytes, repaired, damage, error, skipped: _ } = scrub;
        Self { address, running, bytes, repaired, damage, error }
    }
}

impl From<v1::MemberScrub> for MemberScrub {
    fn from(scrub: v1::MemberScrub) -> Self {
        let v1::MemberScrub { address, running, bytes, repaired, damage, error } = scrub;
        Self { address, running, bytes, repaired, damage, error, skipped: None }
    }
}
