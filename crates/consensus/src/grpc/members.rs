//! gRPC conversions for member status and membership changes.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_proto::rpc::to_status;
use hay_proto::v1;
use tonic::Status;

use crate::by_name::{MembersChange, MembersChanged};
use crate::status::{GroupMember, GroupStatus};

/// Decodes the requested membership change.
///
/// # Errors
/// Returns `invalid_argument` if the kind of change is unknown.
pub fn wanted_change(request: &v1::ChangeMembersRequest) -> Result<MembersChange, Status> {
    match request.change() {
        v1::MembersChange::Add => Ok(MembersChange::Add),
        v1::MembersChange::Remove => Ok(MembersChange::Remove),
        v1::MembersChange::Unspecified => {
            let text = "change_members.change is not known here: is the caller newer?";
            Err(to_status(Failure::new(ErrorCode::InvalidArgument, text)))
        }
    }
}

/// Encodes the result of a membership change.
pub fn changed_out(changed: MembersChanged) -> v1::ChangeMembersReply {
    let count = |voters: usize| u32::try_from(voters).unwrap_or(u32::MAX);
    v1::ChangeMembersReply {
        voters_before: count(changed.voters_before),
        voters_after: count(changed.voters_after),
        member: Some(member_out(changed.member, changed.led)),
    }
}

/// Encodes the status of all members of a group.
pub fn members_out(status: GroupStatus) -> Vec<v1::MemberStatus> {
    let leader = status.leader;
    let out = |member: GroupMember| {
        let leads = leader == Some(member.id);
        member_out(member, leads)
    };
    status.members.into_iter().map(out).collect()
}

fn member_out(member: GroupMember, leader: bool) -> v1::MemberStatus {
    let ms = |ago: Duration| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
    v1::MemberStatus {
        id: member.id.0,
        address: member.address,
        leader,
        voter: member.voter,
        lag: member.lag,
        heard_ms_ago: member.heard_ago.map(ms),
        problem: member.problem.unwrap_or_default(),
    }
}
