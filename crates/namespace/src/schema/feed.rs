//! What is kept of changes, for those who follow a tenant's tree. See [`super::values`].

use hay_common::ids::{ContentHash, EntryId};
use serde::{Deserialize, Serialize};

use super::often::often;
use super::values::{Content, Row};

/// How many changes a tenant's tree has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FeedRow {
    /// The number of the newest one. The first had 1, and none is left out.
    pub last: u64,
    /// Those up to this one are not kept any more.
    pub gone: u64,
}

/// A change of a tenant's tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRow {
    /// When, in ms since 1970, on the clock of whoever proposed it, but never before the log time. It is kept from then on.
    pub ms: u64,
    /// What.
    pub change: TreeChange,
}

/// What changed. Whoever applies these to a tree has the tree as it was after each commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TreeChange {
    /// A file is there: a new one, or another content under the same id.
    Put {
        /// The entry.
        id: EntryId,
        /// Where.
        path: String,
        /// Whether nothing was there before.
        created: bool,
        /// Its content.
        file: FileSummary,
    },
    /// A directory is there.
    Made {
        /// The entry.
        id: EntryId,
        /// Where, with its slash.
        path: String,
    },
    /// A file is gone, or a directory with all that was below it.
    Removed {
        /// The entry.
        id: EntryId,
        /// Where it was.
        path: String,
    },
    /// A file, or a directory with all that is below it, has another name. What stood there is gone.
    Renamed {
        /// The entry.
        id: EntryId,
        /// The old name.
        from: String,
        /// The new one.
        path: String,
        /// Of a file, its content.
        file: Option<FileSummary>,
    },
    /// A link is there.
    Linked {
        /// The entry.
        id: EntryId,
        /// Where.
        path: String,
    },
    /// The mount of a shared namespace is there.
    Mounted {
        /// The entry.
        id: EntryId,
        /// Where.
        path: String,
    },
}

/// What is told of a file's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSummary {
    /// Its `content_hash`.
    pub hash: ContentHash,
    /// Its bytes.
    pub size: u64,
}

impl FileSummary {
    /// `None` for a directory or a link.
    pub fn of(content: &Content) -> Option<Self> {
        content.hash().map(|hash| Self { hash, size: content.size() })
    }
}

impl TreeChange {
    /// The entry that it is about.
    pub fn id(&self) -> EntryId {
        match self {
            Self::Put { id, .. }
            | Self::Made { id, .. }
            | Self::Removed { id, .. }
            | Self::Renamed { id, .. }
            | Self::Linked { id, .. }
            | Self::Mounted { id, .. } => *id,
        }
    }

    /// Whether it concerns paths that begin with `prefix`. What becomes of a directory concerns all that is below it.
    pub fn concerns(&self, prefix: &str) -> bool {
        let touches =
            |path: &str| path.starts_with(prefix) || (path.ends_with('/') && prefix.starts_with(path));
        match self {
            Self::Put { path, .. }
            | Self::Made { path, .. }
            | Self::Linked { path, .. }
            | Self::Mounted { path, .. } => path.starts_with(prefix),
            Self::Removed { path, .. } => touches(path),
            Self::Renamed { from, path, .. } => touches(from) || touches(path),
        }
    }
}

impl Row for FeedRow {
    const NAME: &'static str = "feed";
    often!(Feed);
}

impl Row for ChangeRow {
    const NAME: &'static str = "change";
}
