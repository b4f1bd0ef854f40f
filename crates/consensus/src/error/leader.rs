//! The leader that "not leader" errors refer the caller to.

use hay_common::ids::MemberId;

/// The leader of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    pub member: MemberId,
    /// The leader's address, or empty if none is recorded.
    pub address: String,
}

impl Leader {
    pub(crate) fn of(id: Option<u64>, node: Option<&openraft::BasicNode>) -> Option<Self> {
        let address = node.map(|node| node.addr.clone()).unwrap_or_default();
        id.map(|id| Self { member: MemberId(id), address })
    }
}

/// Formats the leader as a suffix for "not leader" errors.
pub(super) fn leader_hint_suffix(leader: Option<&Leader>) -> String {
    match leader {
        None => String::new(),
        Some(Leader { member, address }) if address.is_empty() => format!("; the leader is member {member}"),
        Some(Leader { member, address }) => format!("; the leader is member {member} at {address}"),
    }
}
