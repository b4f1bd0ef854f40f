//! The members of a replicated group (masters, filers), as its leader tells of them.

use hay_common::ids::MemberId;

/// One member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// Which.
    pub id: MemberId,
    /// Where it answers.
    pub address: String,
    /// It leads.
    pub leader: bool,
    /// It votes.
    pub voter: bool,
    /// Entries of the log that it lacks, where the leader knows.
    pub lag: Option<u64>,
    /// How long ago it answered the leader, in milliseconds.
    pub heard_ms_ago: Option<u64>,
    /// Why it did not, if it has not since.
    pub problem: Option<String>,
}

/// What to do with a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembersChange {
    /// One that follows gets a vote.
    Add,
    /// It belongs to the group no more.
    Remove,
}

/// What was done to the members, or would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersChanged {
    /// Whom it was about, as it was before.
    pub member: GroupMember,
    /// Members with a vote before.
    pub voters_before: u32,
    /// … and after.
    pub voters_after: u32,
}
