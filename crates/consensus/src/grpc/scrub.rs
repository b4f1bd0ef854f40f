//! Serves the call that scrubs every member of a group.

use hay_common::error::Failure;
use hay_rpc::v1;

use crate::error::ReadError;
use crate::group::Group;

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
    Ok(v1::ScrubMembersReply { members: members.into_iter().map(Into::into).collect() })
}
