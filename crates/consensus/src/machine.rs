//! The interface between a group and its replicated state machine.

use std::io;
use std::path::Path;

use bytes::Bytes;
use hay_common::disk::is_full;

/// A position in the log. Within one history, positions are ordered by index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The entry's index. Index 0 is the first membership entry.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
}

/// A state machine failure. Any error stops the group, because the state may have diverged. The exception is
/// a snapshot operation on a full disk, which is retried.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// A disk operation failed.
    #[error("{what}")]
    Io {
        /// The operation that failed, including the path.
        what: String,
        #[source]
        source: io::Error,
    },
    /// The stored state is inconsistent.
    #[error("{0}")]
    Corrupt(String),
    /// A newer release wrote the stored state.
    #[error(
        "{what} has format {found}, but this release supports formats up to {known}; upgrade this server"
    )]
    NewerVersion {
        /// The data that was read, including the path.
        what: String,
        /// Its format version.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// The underlying storage engine failed.
    #[error("the storage engine failed")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl StateError {
    /// Whether the disk was full. Storage engines expose only the system's error text, so this matches on it.
    pub(crate) fn is_full(&self) -> bool {
        match self {
            Self::Io { source, .. } => is_full(source),
            Self::Engine(error) => error.to_string().contains("No space left on device"),
            Self::Corrupt(_) | Self::NewerVersion { .. } => false,
        }
    }
}

/// A deterministic state machine driven by a replicated log. One thread of its group owns it, so calls are
/// never concurrent.
pub trait StateMachine: Send + 'static {
    /// Returns the `applied` value of the last [`apply`](Self::apply) or [`install`](Self::install) that the
    /// state still reflects, or `None` for a new machine. Later entries are replayed.
    fn applied(&self) -> Result<Option<Bytes>, StateError>;

    /// Applies the commands of one or more log entries and stores `applied`, all in one atomic write.
    /// `applied` is opaque and is returned later by [`applied`](Self::applied). It must be stored even if
    /// `commands` is empty.
    ///
    /// Returns one reply per command, in order. The write need not be durable until
    /// [`snapshot`](Self::snapshot), because the log is.
    ///
    /// # Errors
    /// Any error stops the group. A rejected command must be reported in its reply instead.
    fn apply(&mut self, commands: Vec<Bytes>, applied: Bytes) -> Result<Vec<Bytes>, StateError>;

    /// Called after the replies have been sent, for deferred work that callers should not wait for. The
    /// machine must also work if this is never called.
    fn after_apply(&mut self) {}

    /// Makes all applied changes durable and writes a self-contained copy into the empty directory `dir`. The
    /// files and the directory must be synced. The log is purged only below such a snapshot.
    ///
    /// # Errors
    /// Any error except a full disk stops the group. After a full disk, the call is repeated later with an
    /// empty directory.
    fn snapshot(&mut self, dir: &Path) -> Result<(), StateError>;

    /// Durably replaces the state with the copy in `dir`, which must not be modified. `applied` is as in
    /// [`apply`](Self::apply).
    ///
    /// # Errors
    /// Any error except a full disk stops the group. After a full disk the call is repeated, so a failed
    /// attempt must leave intact what the retry needs.
    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError>;
}
