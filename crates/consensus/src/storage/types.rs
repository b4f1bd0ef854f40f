//! The openraft type configuration and the payload types of a group.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::runtime::PatientRuntime;
use super::snapshot::SnapshotDir;
pub(crate) use super::snapshot::SnapshotMeta;

openraft::declare_raft_types!(
    /// Each entry carries a batch of commands and produces a batch of replies.
    pub(crate) Types:
        D = Batch,
        R = Replies,
        SnapshotData = SnapshotDir,
        AsyncRuntime = PatientRuntime,
);

pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type Membership = openraft::StoredMembership<u64, openraft::BasicNode>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type Raft = openraft::Raft<Types>;

/// The commands of one log entry, in order.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Batch(
    #[serde(with = "byte_strings")] pub(crate) Vec<Bytes>,
    #[serde(skip)] pub(crate) ProposerLink,
);

impl Batch {
    pub(crate) fn new(commands: Vec<Bytes>) -> Self {
        Self(commands, ProposerLink::default())
    }
}

/// Links an entry to its proposer, if that is in this process. It has two uses:
///
/// - It records whether the entry was appended to the log. openraft returns the same error for an entry that
///   was never written and for one that was overwritten. Only the first is a definite failure, because
///   another member may still hold the second.
/// - It delivers the replies as soon as they exist. openraft also delivers them, but not while it waits for a
///   sync, and the next sync has usually started by then (docs/design/metadata.md).
#[derive(Clone, Default)]
pub(crate) struct ProposerLink(Option<Arc<LinkState>>);

struct LinkState {
    appended: AtomicBool,
    replies: Mutex<Option<oneshot::Sender<Vec<Bytes>>>>,
}

impl ProposerLink {
    /// Creates a link and the receiver for its replies.
    pub(crate) fn new() -> (Self, oneshot::Receiver<Vec<Bytes>>) {
        let (replies, receiver) = oneshot::channel();
        let state = LinkState { appended: AtomicBool::new(false), replies: Mutex::new(Some(replies)) };
        (Self(Some(Arc::new(state))), receiver)
    }

    pub(crate) fn mark_appended(&self) {
        if let Some(state) = &self.0 {
            state.appended.store(true, Ordering::Release);
        }
    }

    pub(crate) fn is_appended(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.appended.load(Ordering::Acquire))
    }

    /// Sends an applied entry's replies to its proposer. If no proposer is waiting, returns them for openraft
    /// instead.
    pub(crate) fn reply(&self, replies: Vec<Bytes>) -> Replies {
        let proposer = self.0.as_ref().and_then(|state| state.replies.lock().take());
        Replies(match proposer {
            Some(proposer) => proposer.send(replies).err().unwrap_or_default(),
            None => replies,
        })
    }
}

/// Always equal, because the link is not part of a batch's value.
impl PartialEq for ProposerLink {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ProposerLink {}

/// One reply per command of the entry. Empty if the entry has no commands or its proposer already has the
/// replies.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Replies(#[serde(with = "byte_strings")] pub(crate) Vec<Bytes>);

/// Apply progress, published to tasks that wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyProgress {
    At(Option<LogId>),
    /// The state machine failed and will make no more progress.
    Failed,
}

/// Serde support for byte strings, because openraft requires serialisable types. The log uses its own
/// encoding ([`crate::storage::log`]).
mod byte_strings {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(strings: &[Bytes], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(strings.iter().map(AsRef::<[u8]>::as_ref))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Bytes>, D::Error> {
        let strings = Vec::<Vec<u8>>::deserialize(deserializer)?;
        Ok(strings.into_iter().map(Bytes::from).collect())
    }
}

// Commands may contain sensitive data, so only their count is shown.
impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.0.len())
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl fmt::Debug for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} replies", self.0.len())
    }
}
