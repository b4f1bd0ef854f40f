//! Error types for the operations of a group.

mod leader;
mod peer;

use std::io;
use std::path::{Path, PathBuf};

use hay_common::error::{ErrorCode, Failure};

use crate::machine::StateError;

pub use leader::Leader;
use leader::leader_hint_suffix;
pub(crate) use peer::Malformed;
pub use peer::{MembersError, Rejection};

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
    #[error("{path} belongs to {found}, not to {expected}; start this server with its own directory and cluster key", path = path.display())]
    Foreign {
        /// The identity file.
        path: PathBuf,
        /// The owner recorded in the file.
        found: String,
        /// The expected owner.
        expected: String,
    },
    /// A newer release wrote the file.
    #[error("{path} has format {found}, but this release supports formats up to {known}; upgrade this server", path = path.display())]
    NewerVersion {
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// Stored data is inconsistent in a way that a crash cannot cause.
    #[error(
        "{path} is corrupt: {what}. Nothing was changed. If the group has other members, start this one with \
         their addresses in --peers, and it rejoins them; do not restore an older copy, which would lack entries \
         that it has acknowledged. If it is the only member, run `hay fsck` on its data directory to see what \
         can be saved, or restore a backup", path = path.display()
    )]
    Corrupt {
        path: PathBuf,
        /// What is wrong, and where.
        what: String,
    },
    /// The state machine could not be opened or brought up to date.
    #[error("cannot load the state machine of group {group}")]
    State {
        group: String,
        #[source]
        source: StateError,
    },
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// Raft failed to start.
    #[error("group {group} failed to start: {what}")]
    Raft {
        group: String,
        /// The error message from openraft.
        what: String,
    },
}

impl StartError {
    /// Whether the member's files are damaged beyond local repair.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::State { source: StateError::Corrupt(_), .. })
    }

    /// Describes such damage, without advice.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Corrupt { path, what } => Some(format!("{} is corrupt: {what}", path.display())),
            Self::State { source: StateError::Corrupt(what), .. } => {
                Some(format!("the state is corrupt: {what}"))
            }
            _ => None,
        }
    }
}

pub(crate) fn io_failed(what: &'static str, path: &Path) -> impl Fn(io::Error) -> StartError + Copy {
    move |source| StartError::Io { what, path: path.to_owned(), source }
}

pub(crate) fn raft_failed(group: &str, what: &impl ToString) -> StartError {
    StartError::Raft { group: group.to_owned(), what: what.to_string() }
}

/// Why a proposed command got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader. The command was not applied.
    #[error("this member is not the leader of group {group}{}", leader_hint_suffix(leader.as_ref()))]
    NotLeader {
        group: String,
        /// The current leader, if known.
        leader: Option<Leader>,
    },
    /// Too many commands are queued. The command was not applied.
    #[error("group {0} has too many queued commands; try again later")]
    Overloaded(String),
    /// The command exceeds the maximum size of a log record. It was not applied.
    #[error("the command has {bytes} bytes; the limit is {max}")]
    TooLarge {
        /// Size of the command.
        bytes: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// No quorum acknowledged the command in time, or this member lost leadership. The outcome is unknown:
    /// the command may still be committed.
    #[error("no quorum of group {0} responded in time; the command may or may not have been applied")]
    Unknown(String),
    /// The log's disk is full. The command was not applied.
    #[error("the disk that holds the log of group {0} is full; writes resume when space is freed")]
    Full(String),
    /// The group stopped. The outcome is unknown until the next start.
    #[error("group {group} has stopped: {reason}")]
    Stopped {
        group: String,
        /// The reason for the stop.
        reason: String,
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
    #[error("this member is not the leader of group {group}{}", leader_hint_suffix(leader.as_ref()))]
    NotLeader {
        group: String,
        /// The current leader, if known.
        leader: Option<Leader>,
    },
    /// No quorum answered in time.
    #[error("group {0} has no quorum")]
    NoQuorum(String),
    /// Too many reads are queued.
    #[error("group {0} has too many queued reads; try again later")]
    Overloaded(String),
    /// The group stopped.
    #[error("group {group} has stopped: {reason}")]
    Stopped {
        group: String,
        /// The reason for the stop.
        reason: String,
    },
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let code = match &error {
            ReadError::NotLeader { .. } => ErrorCode::NotLeader,
            ReadError::NoQuorum(_) | ReadError::Stopped { .. } => ErrorCode::Unavailable,
            ReadError::Overloaded(_) => ErrorCode::Overloaded,
        };
        Failure::new(code, error.to_string())
    }
}

/// A failure during shutdown. The group has stopped regardless.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("group {group} did not shut down cleanly: {what}")]
pub struct ShutdownError {
    pub group: String,
    pub what: String,
}
