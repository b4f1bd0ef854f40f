//! The calls that masters and filers have in common as members of a Raft group.

use hay_common::cluster::{MemberScrub, MembersChange};
use hay_common::error::{ErrorCode, Failure};
use hay_proto::rpc::to_failure;
use hay_proto::v1;
use tonic::{Code, Response, Status};

pub(crate) fn change(name: &str, change: MembersChange, dry_run: bool) -> v1::ChangeMembersRequest {
    v1::ChangeMembersRequest {
        member: name.to_owned(),
        change: v1::MembersChange::from(change).into(),
        dry_run,
    }
}

/// Decodes the reply to a scrub. A server that lacks the call yields `precondition_failed`.
pub(crate) fn scrubs(
    reply: Result<Response<v1::ScrubMembersReply>, Status>,
) -> Result<Vec<MemberScrub>, Failure> {
    let reply = reply.map_err(|status| match status.code() {
        Code::Unimplemented => Failure::new(ErrorCode::PreconditionFailed, to_failure(&status).message),
        _ => to_failure(&status),
    })?;
    Ok(reply.into_inner().members.into_iter().map(Into::into).collect())
}
