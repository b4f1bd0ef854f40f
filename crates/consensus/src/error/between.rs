//! Errors for messages between members and for membership changes.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, MemberId};

use crate::wire::Malformed;

use super::{Leader, who_leads};

/// Why a message from another member was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The message is from another cluster.
    #[error("this server belongs to cluster {ours}, the message to cluster {theirs}")]
    OtherCluster { ours: ClusterId, theirs: ClusterId },
    /// The message is for another group.
    #[error("this is group {ours}, the message is for group {theirs}")]
    OtherGroup { ours: String, theirs: String },
    /// The message is for another member. Either the previous member at this address is gone, or the sender
    /// has the wrong address.
    #[error(
        "the message is for member {meant}; here is member {here}: a member that lost its directory has a new id"
    )]
    OtherMember {
        /// The intended receiver.
        meant: MemberId,
        /// This member.
        here: MemberId,
    },
    /// The sender has this member's id.
    #[error(
        "two servers are member {0}: one of them has a copy of the other's directory. Stop it, and give it an empty one"
    )]
    SameMember(MemberId),
    /// This member does not belong to a group yet.
    #[error("this member belongs to no group yet")]
    NotFormed,
    /// This member belongs to a group with the same name but a different formation id.
    #[error("this member belongs to another formation of the group: the two must never be joined")]
    OtherFormation,
    /// This member already belongs to a group.
    #[error("this member belongs to a group already")]
    Initialised,
    /// The message cannot be decoded.
    #[error("the message can't be read: is the other server of another version?")]
    Malformed,
    /// Another snapshot is already being received.
    #[error("another snapshot is arriving; try again later")]
    Busy,
    /// This member is still processing earlier messages.
    #[error("this member still works on what it was sent before: is its disk slow or full?")]
    Behind,
    /// The bootstrap initiator's peer list differs from this member's.
    #[error(
        "this member was given {ours} as its peers, the one that forms the group {theirs}: give all the same list"
    )]
    OtherList {
        /// This member's peer list.
        ours: String,
        /// The initiator's peer list.
        theirs: String,
    },
    /// The requested membership change was rejected.
    #[error(transparent)]
    Members(#[from] MembersError),
    /// A disk write failed.
    #[error("can't write {0}")]
    Disk(String),
    /// The group has stopped.
    #[error("the group has stopped: {0}")]
    Stopped(String),
}

impl From<Malformed> for Refusal {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl From<Refusal> for Failure {
    fn from(error: Refusal) -> Self {
        let code = match &error {
            Refusal::OtherCluster { .. }
            | Refusal::OtherGroup { .. }
            | Refusal::OtherMember { .. }
            | Refusal::SameMember(_)
            | Refusal::NotFormed
            | Refusal::OtherFormation
            | Refusal::Initialised
            | Refusal::OtherList { .. } => ErrorCode::PreconditionFailed,
            Refusal::Malformed => ErrorCode::InvalidArgument,
            Refusal::Busy | Refusal::Behind => ErrorCode::Overloaded,
            Refusal::Members(error) => return error.clone().into(),
            Refusal::Disk(_) | Refusal::Stopped(_) => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// This member is not the leader.
    #[error("this member does not lead group {group}{}", who_leads(leader.as_ref()))]
    NotLeader {
        group: String,
        /// The current leader, if known.
        leader: Option<Leader>,
    },
    /// There is no such member.
    #[error("group {group} has no member {member}")]
    Unknown { group: String, member: MemberId },
    /// The member is already a voter.
    #[error("member {0} is a voter already")]
    Voter(MemberId),
    /// The learner must catch up before it can be promoted.
    #[error("member {member} {}", lag.map_or("has not been reached yet".to_owned(), |lag| format!("lacks {lag} entries: wait until it has caught up")))]
    Behind {
        member: MemberId,
        /// Number of entries that it is missing, if known.
        lag: Option<u64>,
    },
    /// The change would remove the last voter.
    #[error("member {0} is the only voter: a group without one can never decide anything again")]
    LastVoter(MemberId),
    /// Too few of the remaining voters are reachable to form a quorum.
    #[error(
        "of the {voters} voters that would be left only {reached} are reached: bring the others back first"
    )]
    NoMajority {
        /// Number of voters after the change.
        voters: usize,
        /// How many of those voters are reachable.
        reached: usize,
    },
    /// The group has reached its member limit.
    #[error("the group has {0} members already: remove those that are gone first")]
    TooMany(usize),
    /// Another membership change is in progress.
    #[error("another change of the members is under way")]
    InProgress,
    /// The address is invalid.
    #[error("{0:?} is not an address of the form HOST:PORT")]
    Address(String),
    /// The change timed out, and its outcome is unknown.
    #[error("whether the members were changed is not known: no majority answered in time")]
    TimedOut,
    /// The group stopped.
    #[error("the group has stopped: {0}")]
    Stopped(String),
}

impl From<MembersError> for Failure {
    fn from(error: MembersError) -> Self {
        let code = match &error {
            MembersError::NotLeader { .. } => ErrorCode::NotLeader,
            MembersError::Unknown { .. } => ErrorCode::NotFound,
            MembersError::Voter(_)
            | MembersError::Behind { .. }
            | MembersError::LastVoter(_)
            | MembersError::NoMajority { .. }
            | MembersError::TooMany(_) => ErrorCode::PreconditionFailed,
            MembersError::Address(_) => ErrorCode::InvalidArgument,
            MembersError::InProgress => ErrorCode::Overloaded,
            MembersError::TimedOut => ErrorCode::DeadlineExceeded,
            MembersError::Stopped(_) => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}
