//! What openraft is told of the types that a group uses.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::snapshot::SnapshotDir;

openraft::declare_raft_types!(
    /// One entry carries a batch of commands and is answered by a batch of replies.
    pub(crate) Types:
        D = Batch,
        R = Replies,
        SnapshotData = SnapshotDir,
);

pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type Membership = openraft::StoredMembership<u64, openraft::BasicNode>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, openraft::BasicNode>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type Raft = openraft::Raft<Types>;

/// The commands of one log entry, in order.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Batch(#[serde(with = "byte_strings")] pub(crate) Vec<Bytes>, #[serde(skip)] pub(crate) Tie);

impl Batch {
    pub(crate) fn new(commands: Vec<Bytes>) -> Self {
        Self(commands, Tie::default())
    }
}

/// What ties an entry to its proposer, where that is in this process.
///
/// - Whether it reached a log. The library gives one answer where nothing was done and where an entry was written and then
///   replaced; only the former may be called undone, for another member may still hold it.
/// - The replies, as soon as there are any. The library passes them on too, but not while it waits for a sync, and the next
///   one has mostly begun by then (docs/design/metadata.md).
#[derive(Clone, Default)]
pub(crate) struct Tie(Option<Arc<Ends>>);

struct Ends {
    appended: AtomicBool,
    replies: Mutex<Option<oneshot::Sender<Vec<Bytes>>>>,
}

impl Tie {
    /// A new one, and where the replies come.
    pub(crate) fn new() -> (Self, oneshot::Receiver<Vec<Bytes>>) {
        let (replies, given) = oneshot::channel();
        let ends = Ends { appended: AtomicBool::new(false), replies: Mutex::new(Some(replies)) };
        (Self(Some(Arc::new(ends))), given)
    }

    pub(crate) fn note_appended(&self) {
        if let Some(ends) = &self.0 {
            ends.appended.store(true, Ordering::Release);
        }
    }

    pub(crate) fn is_appended(&self) -> bool {
        self.0.as_ref().is_some_and(|ends| ends.appended.load(Ordering::Acquire))
    }

    /// Gives the replies to an entry that was applied. What nobody takes here is left for the library.
    pub(crate) fn reply(&self, replies: Vec<Bytes>) -> Replies {
        let proposer = self.0.as_ref().and_then(|ends| ends.replies.lock().take());
        Replies(match proposer {
            Some(proposer) => proposer.send(replies).err().unwrap_or_default(),
            None => replies,
        })
    }
}

/// No part of what the batch is.
impl PartialEq for Tie {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Tie {}

/// One reply for each command of the entry; none for entries that carry no commands, or whose proposer has them already.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Replies(#[serde(with = "byte_strings")] pub(crate) Vec<Bytes>);

/// openraft wants its types to be serialisable. The log has an encoding of its own ([`crate::log`]).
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

// Commands may hold what must not stand in a log line: only their number is shown.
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
