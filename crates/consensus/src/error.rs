//! Error types for the operations of a group.

mod between;

use std::io;
use std::path::PathBuf;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::MemberId;

use crate::machine::StateError;

pub use between::{MembersError, Refusal};

/// Why a group failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A disk operation failed.
    #[error("{what} {path}", path = path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The directory belongs to another cluster, group or member.
    #[error("{path} belongs to {found}, not to {wanted}: give this server the right directory", path = path.display())]
    Foreign {
        /// The identity file.
        path: PathBuf,
        /// The owner recorded in the file.
        found: String,
        /// The expected owner.
        wanted: String,
    },
    /// A newer release wrote the file.
    #[error("{path} has format {found}; this program knows formats up to {known}: use the newer program", path = path.display())]
    NewerVersion {
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// Stored data is inconsistent in a way that a crash cannot cause.
    #[error(
        "{path} is damaged: {what}. Nothing was changed. In a group of several, remove this member and let it join anew with an \
         empty directory: an older copy of this one would not know what it has acknowledged to the others. Where it is the only \
         member, restore the directory from a backup", path = path.display()
    )]
    Corrupt {
        path: PathBuf,
        /// What is wrong, and where.
        what: String,
    },
    /// The state machine could not be opened or brought up to date.
    #[error("the state machine of group {group}")]
    State {
        group: String,
        #[source]
        source: StateError,
    },
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// Raft failed to start.
    #[error("group {group} did not start: {what}")]
    Raft {
        group: String,
        /// The error message from openraft.
        what: String,
    },
}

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
fn who_leads(leader: Option<&Leader>) -> String {
    match leader {
        None => String::new(),
        Some(Leader { member, address }) if address.is_empty() => format!("; member {member} does"),
        Some(Leader { member, address }) => format!("; member {member} at {address} does"),
    }
}

/// Why a proposed command got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader. The command was not applied.
    #[error("this member does not lead group {group}{}", who_leads(leader.as_ref()))]
    NotLeader {
        group: String,
        /// The current leader, if known.
        leader: Option<Leader>,
    },
    /// Too many commands are queued. The command was not applied.
    #[error("group {0} has too many commands waiting")]
    Overloaded(String),
    /// The command exceeds the maximum size of a log record. It was not applied.
    #[error("a command of {bytes} bytes; at most {max} fit")]
    TooLarge {
        /// Size of the command.
        bytes: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// No quorum acknowledged the command in time, or this member lost leadership. The outcome is unknown:
    /// the command may still be committed.
    #[error("whether group {0} took the command is not known: no majority answered in time")]
    Unknown(String),
    /// The log's disk is full. The command was not applied.
    #[error("the disk that holds the log of group {0} is full: make room there; it goes on by itself")]
    Full(String),
    /// The group stopped. The outcome is unknown until the next start.
    #[error("group {group} has stopped: {why}")]
    Stopped {
        group: String,
        /// The reason for the stop.
        why: String,
    },
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        let code = match &error {
            ProposeError::NotLeader { .. } => ErrorCode::NotLeader,
            ProposeError::Overloaded(_) => ErrorCode::Overloaded,
            ProposeError::TooLarge { .. } => ErrorCode::TooLarge,
            ProposeError::Unknown(_) => ErrorCode::DeadlineExceeded,
            ProposeError::Full(_) => ErrorCode::StorageFull,
            ProposeError::Stopped { .. } => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}

/// Why a read could not be made linearizable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This member is not the leader.
    #[error("this member does not lead group {group}{}", who_leads(leader.as_ref()))]
    NotLeader {
        group: String,
        /// The current leader, if known.
        leader: Option<Leader>,
    },
    /// No quorum answered in time.
    #[error("group {0} has no majority that answers")]
    NoMajority(String),
    /// Too many reads are queued.
    #[error("group {0} has too many reads waiting")]
    Overloaded(String),
    /// The group stopped.
    #[error("group {group} has stopped: {why}")]
    Stopped {
        group: String,
        /// The reason for the stop.
        why: String,
    },
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let code = match &error {
            ReadError::NotLeader { .. } => ErrorCode::NotLeader,
            ReadError::NoMajority(_) | ReadError::Stopped { .. } => ErrorCode::Unavailable,
            ReadError::Overloaded(_) => ErrorCode::Overloaded,
        };
        Failure::new(code, error.to_string())
    }
}

/// A failure during shutdown. The group has stopped regardless.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("group {group} did not end cleanly: {what}")]
pub struct ShutdownError {
    pub group: String,
    pub what: String,
}
