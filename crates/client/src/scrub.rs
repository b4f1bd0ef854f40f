//! The scrub of the metadata on every master or filer.

use hay_common::error::{ErrorCode, Failure};
use hay_proto::rpc::to_failure;
use hay_proto::v1;
use tonic::{Code, Response, Status};

/// The latest scrub of one member's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberScrub {
    pub address: String,
    pub running: bool,
    /// Bytes verified.
    pub bytes: u64,
    /// Damage that the scrub repaired.
    pub repaired: Vec<String>,
    /// Damage that remains.
    pub damage: Option<String>,
    /// Why the scrub could not be completed.
    pub error: Option<String>,
    /// Set if the member runs a release that cannot scrub.
    pub skipped: Option<String>,
}

/// Decodes a reply. A server that lacks the call yields `precondition_failed`.
pub(crate) fn decode(
    reply: Result<Response<v1::ScrubMembersReply>, Status>,
) -> Result<Vec<MemberScrub>, Failure> {
    let reply = reply.map_err(|status| match status.code() {
        Code::Unimplemented => Failure::new(ErrorCode::PreconditionFailed, to_failure(&status).message),
        _ => to_failure(&status),
    })?;
    let member = |v1::MemberScrub { address, running, bytes, repaired, damage, error, skipped }| {
        MemberScrub { address, running, bytes, repaired, damage, error, skipped }
    };
    Ok(reply.into_inner().members.into_iter().map(member).collect())
}
