//! The interface between a group and its replicated state machine.

use std::io;
use std::path::Path;
use std::sync::Arc;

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
    /// The stored state is damaged. This starts a rebuild, so it must not be used for an error that a rebuilt
    /// state would have too.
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
    /// The message, followed by those of the sources.
    pub(crate) fn describe(&self) -> String {
        describe_chain(self)
    }

    /// Whether the disk was full. Storage engines expose only the system's error text, so this matches on it.
    pub(crate) fn is_full(&self) -> bool {
        match self {
            Self::Io { source, .. } => is_full(source),
            Self::Engine(error) => error.to_string().contains("No space left on device"),
            Self::Corrupt(_) | Self::NewerVersion { .. } => false,
        }
    }
}

/// Joins the messages of an error and its sources.
pub(crate) fn describe_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Verifies snapshots. It is called on any thread, while the state machine works.
pub trait Verifier: Send + Sync + 'static {
    /// Reads every row of a directory that [`StateMachine::snapshot`] wrote on any member, checks the
    /// checksums and changes nothing. Passes the bytes that it reads to `pace`, which may sleep. If `pace`
    /// returns `false`, it returns at once, and the result is ignored.
    ///
    /// # Errors
    /// [`StateError::Corrupt`] if a file is damaged or missing.
    fn verify(&self, snapshot_dir: &Path, pace: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError>;
}

/// Returns the wall-clock time in a command, in ms since the Unix epoch, if it has one.
pub type CommandTime = fn(&[u8]) -> Option<u64>;

/// Rewrites a state's files without the data that has been deleted. It blocks, and is called on any thread while
/// the state machine works.
pub type Compactor = Box<dyn FnOnce() -> Result<(), StateError> + Send>;

/// The verifier of a state without checksums.
struct AcceptAll;

impl Verifier for AcceptAll {
    fn verify(&self, _: &Path, _: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
        Ok(())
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

    /// The verifier of this machine's snapshots.
    fn verifier(&self) -> Arc<dyn Verifier> {
        Arc::new(AcceptAll)
    }

    /// The default suits a state that every snapshot writes from scratch.
    fn compactor(&self) -> Compactor {
        Box::new(|| Ok(()))
    }

    /// Verifies as much of the stored state as a start has time for.
    ///
    /// # Errors
    /// [`StateError::Corrupt`], here or from [`applied`](Self::applied), makes the start rebuild the state.
    fn check(&self) -> Result<(), StateError> {
        Ok(())
    }

    /// Durably moves the state aside and leaves the machine empty. Called only at a start, once a replacement
    /// is verified.
    ///
    /// # Errors
    /// Any error fails the start.
    fn quarantine(&mut self) -> Result<(), StateError> {
        Err(StateError::Engine("this state machine cannot be rebuilt".into()))
    }

    /// Lasting findings for the status, such as quarantined files. Read at the start and at each scrub.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Dates the commands around a lost log entry in error messages.
    fn command_time(&self) -> CommandTime {
        |_| None
    }

    /// Whether a clean stop takes a snapshot, so that the end of the log is not the only copy of its entries.
    fn wants_final_snapshot(&self) -> bool {
        false
    }
}
