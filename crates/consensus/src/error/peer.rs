//! Errors for messages between members and for membership changes.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, MemberId};

use super::leader::{Leader, leader_hint_suffix};

/// The bytes are not a valid message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode the message")]
pub(crate) struct Malformed;

/// Why a message from another member was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The message is from another cluster.
    #[error("the message is for cluster {theirs}, but this server belongs to cluster {ours}")]
    WrongCluster { ours: ClusterId, theirs: ClusterId },
    /// The message is for another group.
    #[error("the message is for group {theirs}, but this is group {ours}")]
    WrongGroup { ours: String, theirs: String },
    /// The message is for another member. Either the previous member at this address is gone, or the sender
    /// has the wrong address.
    #[error(
        "the message is for member {intended}, but this is member {actual}; a member that loses its directory \
         gets a new id"
    )]
    WrongMember {
        /// The intended receiver.
        intended: MemberId,
        /// This member.
        actual: MemberId,
    },
    /// The sender has this member's id.
    #[error(
        "two servers have member id {0}, so one directory is a copy of the other; restart one server with \
         an empty directory"
    )]
    DuplicateMember(MemberId),
    /// This member does not belong to a group yet.
    #[error("this member has not joined a group yet")]
    NotBootstrapped,
    /// This member belongs to a group with the same name but a different group id.
    #[error(
        "this member has a different group id: it belongs to a separately bootstrapped group, and the \
         two must not be merged"
    )]
    WrongGroupId,
    /// This member already belongs to a group.
    #[error("this member already belongs to a group")]
    AlreadyInGroup,
    /// This member has given up corrupt files, and may only return to its former group.
    #[error(
        "this member is rejoining its former group; to bootstrap a new one, start it with an empty directory"
    )]
    Rejoining,
    /// This member could not commit an entry for a member that wants to rejoin.
    #[error("{0}")]
    Unconfirmed(String),
    /// The message cannot be decoded.
    #[error("cannot decode the message; check that both servers run compatible releases")]
    Malformed,
    /// Another snapshot is already being received.
    #[error("another snapshot is being received; try again later")]
    Busy,
    /// This member is still processing earlier messages.
    #[error("this member is still processing earlier messages; check whether its disk is slow or full")]
    Backlogged,
    /// The bootstrap initiator's peer list differs from this member's.
    #[error(
        "peer lists differ: this member has {ours}, the initiator has {theirs}; give all members the same \
         --peers"
    )]
    PeerListMismatch {
        /// This member's peer list.
        ours: String,
        /// The initiator's peer list.
        theirs: String,
    },
    /// The requested membership change was rejected.
    #[error(transparent)]
    Members(#[from] MembersError),
    /// A disk write failed.
    #[error("cannot write {0}")]
    Disk(String),
    /// The group has stopped.
    #[error("the group has stopped: {0}")]
    Stopped(String),
}

impl From<Malformed> for Rejection {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl From<Rejection> for Failure {
    fn from(error: Rejection) -> Self {
        let code = match &error {
            Rejection::WrongCluster { .. }
            | Rejection::WrongGroup { .. }
            | Rejection::WrongMember { .. }
            | Rejection::DuplicateMember(_)
            | Rejection::NotBootstrapped
            | Rejection::WrongGroupId
            | Rejection::AlreadyInGroup
            | Rejection::Rejoining
            | Rejection::Unconfirmed(_)
            | Rejection::PeerListMismatch { .. } => ErrorCode::PreconditionFailed,
            Rejection::Malformed => ErrorCode::InvalidArgument,
            Rejection::Busy | Rejection::Backlogged => ErrorCode::Overloaded,
            Rejection::Members(error) => return error.clone().into(),
            Rejection::Disk(_) | Rejection::Stopped(_) => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// This member is not the leader.
    #[error("this member is not the leader of group {group}{}", leader_hint_suffix(leader.as_ref()))]
    NotLeader {
        group: String,
        /// The current leader, if known.
        leader: Option<Leader>,
    },
    /// There is no such member.
    #[error("group {group} has no member {member}")]
    Unknown { group: String, member: MemberId },
    /// The member is already a voter.
    #[error("member {0} is already a voter")]
    Voter(MemberId),
    /// The learner must catch up before it can be promoted.
    #[error("member {member} {}", lag.map_or("has not responded yet".to_owned(), |lag| format!("is {lag} entries behind; wait until it has caught up")))]
    Lagging {
        member: MemberId,
        /// Number of entries that it is missing, if known.
        lag: Option<u64>,
    },
    /// The change would remove the last voter.
    #[error("member {0} is the only voter and cannot be removed")]
    LastVoter(MemberId),
    /// Too few of the remaining voters are reachable to form a quorum.
    #[error(
        "only {reachable} of the {voters} remaining voters are reachable, which is not a quorum; restart the \
         others first"
    )]
    NoQuorum {
        /// Number of voters after the change.
        voters: usize,
        /// How many of those voters are reachable.
        reachable: usize,
    },
    /// The other voters are no quorum, even if all of them work.
    #[error("moving the leader needs at least three voters, and the group has {0}; add voters first")]
    TooFewVoters(usize),
    /// The leadership cannot move.
    #[error(
        "only {able} of the other voters are reachable and have a fast disk, and a new leader needs a quorum of \
         {quorum}; `hay cluster status` names the absent and slow ones"
    )]
    NoSuccessor { able: usize, quorum: usize },
    /// The leader stood down, and then resumed.
    #[error(
        "no other voter took over, so the leader has resumed; `hay cluster status` shows faulty links and disks"
    )]
    NotTakenOver,
    /// The group has reached its member limit.
    #[error("the group has reached its limit of {0} members; remove lost members first")]
    TooMany(usize),
    /// Another membership change is in progress.
    #[error("another membership change is in progress; try again later")]
    InProgress,
    /// The address is invalid.
    #[error("{0:?} is not an address of the form HOST:PORT")]
    Address(String),
    /// The change timed out, and its outcome is unknown.
    #[error("no quorum responded in time; the membership may or may not have changed")]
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
            | MembersError::Lagging { .. }
            | MembersError::LastVoter(_)
            | MembersError::NoQuorum { .. }
            | MembersError::TooFewVoters(_)
            | MembersError::NoSuccessor { .. }
            | MembersError::NotTakenOver
            | MembersError::TooMany(_) => ErrorCode::PreconditionFailed,
            MembersError::Address(_) => ErrorCode::InvalidArgument,
            MembersError::InProgress => ErrorCode::Overloaded,
            MembersError::TimedOut => ErrorCode::DeadlineExceeded,
            MembersError::Stopped(_) => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}
