//! Membership of a Raft group (masters or filers), as its leader reports it.

use hay_common::ids::MemberId;

/// One member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    pub id: MemberId,
    pub address: String,
    pub leader: bool,
    /// False for a learner.
    pub voter: bool,
    /// Number of log entries by which the member lags, if the leader knows.
    pub lag: Option<u64>,
    /// Time since the member last replied to the leader.
    pub heard_ms_ago: Option<u64>,
    /// The last error in contacting the member, if it has not replied since.
    pub problem: Option<String>,
}

/// A membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembersChange {
    /// Promotes a learner to voter.
    Add,
    /// Removes the member from the group.
    Remove,
}

/// The result of a membership change or its dry run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersChanged {
    /// The affected member's status before the change.
    pub member: GroupMember,
    pub voters_before: u32,
    pub voters_after: u32,
}
