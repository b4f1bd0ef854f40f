//! Serves the call that scrubs every member of a group.

use hay_common::error::Failure;
use hay_proto::v1;

use crate::error::ReadError;
use crate::group::Group;
use crate::group::member_scrub::{MemberScrub, ScrubProgress};

/// Starts or polls the scrub of all members.
///
/// # Errors
/// Returns `not_leader` if another member leads, because this member's list of members may be stale.
pub async fn scrub_members(
    group: &Group,
    request: v1::ScrubMembersRequest,
) -> Result<v1::ScrubMembersReply, Failure> {
    let status = group.status();
    if status.has_other_leader() || status.members.is_empty() {
        return Err(ReadError::NotLeader { group: group.name().to_owned(), leader: group.leader() }.into());
    }
    let members = match request.start && request.compact {
        true => group.compact_members().await,
        false => group.scrub_members(request.start).await,
    };
    Ok(v1::ScrubMembersReply { members: members.into_iter().map(encode).collect(), compact: request.compact })
}

fn encode(MemberScrub { address, progress, .. }: MemberScrub) -> v1::MemberScrub {
    let member = v1::MemberScrub { address, ..v1::MemberScrub::default() };
    match progress {
        ScrubProgress::Running => v1::MemberScrub { running: true, ..member },
        ScrubProgress::Unknown(reason) => v1::MemberScrub { error: Some(reason), ..member },
        ScrubProgress::Unsupported => {
            let reason = "it runs an older release, which cannot scrub metadata".to_owned();
            v1::MemberScrub { skipped: Some(reason), ..member }
        }
        ScrubProgress::Done(result) => v1::MemberScrub {
            bytes: result.bytes,
            repaired: result.repaired,
            damage: result.damage,
            error: result.error,
            ..member
        },
    }
}
