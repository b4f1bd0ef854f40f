//! Wire conversions for Raft group membership.

use hay_common::ids::MemberId;
use hay_proto::convert::{ConvertError, required};
use hay_proto::v1;

use crate::members::{GroupMember, MembersChange, MembersChanged};

pub(crate) fn member(member: v1::MemberStatus) -> GroupMember {
    GroupMember {
        id: MemberId(member.id),
        address: member.address,
        leader: member.leader,
        voter: member.voter,
        lag: member.lag,
        heard_ms_ago: member.heard_ms_ago,
        problem: (!member.problem.is_empty()).then_some(member.problem),
    }
}

pub(crate) fn change(name: &str, change: MembersChange, dry_run: bool) -> v1::ChangeMembersRequest {
    let change = match change {
        MembersChange::Add => v1::MembersChange::Add,
        MembersChange::Remove => v1::MembersChange::Remove,
    };
    v1::ChangeMembersRequest { member: name.to_owned(), change: change.into(), dry_run }
}

pub(crate) fn changed(reply: v1::ChangeMembersReply) -> Result<MembersChanged, ConvertError> {
    Ok(MembersChanged {
        member: member(required("change_members_reply.member", reply.member)?),
        voters_before: reply.voters_before,
        voters_after: reply.voters_after,
    })
}
