//! The calls that masters and filers have in common as members of a Raft group.

use hay_common::cluster::{MemberScrub, MembersChange};
use hay_common::error::Failure;
use hay_rpc::v1;
use tonic::{Response, Status};

pub(crate) fn change(name: &str, change: MembersChange, dry_run: bool) -> v1::ChangeMembersRequest {
    v1::ChangeMembersRequest {
        member: name.to_owned(),
        change: v1::MembersChange::from(change).into(),
        dry_run,
    }
}

/// Decodes the reply to a scrub.
pub(crate) fn scrubs(
    reply: Result<Response<v1::ScrubMembersReply>, Status>,
) -> Result<Vec<MemberScrub>, Failure> {
    Ok(super::into_reply(reply)?.members.into_iter().map(Into::into).collect())
}
