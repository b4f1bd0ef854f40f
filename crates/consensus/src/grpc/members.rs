//! gRPC conversions for member status and membership changes.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_proto::rpc::to_status;
use hay_proto::v1;
use tonic::Status;

use crate::group::change_members::{MembersChange, MembersChanged};
use crate::group::status::{GroupMember, GroupStatus};

/// Decodes the requested membership change.
///
/// # Errors
/// Returns `invalid_argument` if the kind of change is unknown.
pub fn decode_members_change(request: &v1::ChangeMembersRequest) -> Result<MembersChange, Status> {
    match request.change() {
        v1::MembersChange::Add => Ok(MembersChange::Add),
        v1::MembersChange::Remove => Ok(MembersChange::Remove),
        v1::MembersChange::Unspecified => {
            let text = "unknown value of change_members.change; the caller may run a newer release";
            Err(to_status(Failure::new(ErrorCode::InvalidArgument, text)))
        }
    }
}

/// Encodes the result of a membership change.
pub fn encode_members_changed(changed: MembersChanged) -> v1::ChangeMembersReply {
    let count = |voters: usize| u32::try_from(voters).unwrap_or(u32::MAX);
    v1::ChangeMembersReply {
        voters_before: count(changed.voters_before),
        voters_after: count(changed.voters_after),
        member: Some(encode_member(changed.member, changed.was_leader)),
    }
}

/// Encodes the status of all members of a group.
pub fn encode_members(status: GroupStatus) -> Vec<v1::MemberStatus> {
    let leader = status.leader;
    let encode = |member: GroupMember| {
        let is_leader = leader == Some(member.id);
        encode_member(member, is_leader)
    };
    status.members.into_iter().map(encode).collect()
}

fn encode_member(member: GroupMember, leader: bool) -> v1::MemberStatus {
    let ms = |ago: Duration| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
    v1::MemberStatus {
        id: member.id.0,
        address: member.address,
        leader,
        voter: member.voter,
        lag: member.lag,
        // Milliseconds since the last contact.
        heard_ms_ago: member.since_last_contact.map(ms),
        problem: member.problem.unwrap_or_default(),
    }
}
