//! Converts Raft group members and volumes to the API's types.

use hay_api as api;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_common::cluster::GroupMember;

pub(crate) fn raft_member_json(member: &GroupMember) -> api::RaftMember {
    api::RaftMember {
        id: member.id.to_string(),
        address: member.address.clone(),
        leader: member.leader,
        voter: member.voter,
        lag: member.lag,
        last_heard_ms_ago: member.last_heard_ms_ago(),
        problem: member.problem.clone(),
    }
}

fn replica_json(member: &VolumeMember) -> api::Replica {
    api::Replica {
        node: member.node,
        address: member.address.clone(),
        copying: member.filling,
        catching_up: member.completing,
        alive: member.alive,
        incomplete: member.incomplete,
        problem: member.problem.clone(),
        damaged: member.damaged,
        scrubbed_ms: member.scrubbed_ms,
        divergent: member.differs,
    }
}

pub(crate) fn volume_json(volume: &VolumeInfo) -> api::Volume {
    api::Volume {
        id: volume.id,
        epoch: volume.epoch,
        class: volume.class,
        state: volume.state,
        members: volume.members.iter().map(replica_json).collect(),
        size_bytes: volume.size_bytes.max(volume.offline_size_bytes),
        needles: volume.needles,
        garbage_bytes: volume.garbage_bytes,
        collection: volume.collection.clone(),
        tier: volume.tier.clone(),
        read_only_reason: volume.read_only_reason.clone(),
        coding: volume.coding.clone(),
    }
}
