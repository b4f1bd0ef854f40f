//! Values of the change feed. See [`super::values`].

use hay_common::ids::{ContentHash, EntryId};
use serde::{Deserialize, Serialize};

use super::hot_rows::hot_row;
use super::values::{Content, Row};

/// The range of change numbers in a tenant's feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FeedRow {
    /// The number of the newest change. Numbers start at 1 and have no gaps.
    pub last: u64,
    /// Changes up to this number have expired.
    pub expired: u64,
}

/// A change record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRow {
    /// The proposer's clock, in ms since the Unix epoch, but never before log time. The retention period
    /// starts then.
    pub ms: u64,
    pub change: TreeChange,
}

/// A change to a tree. Applying these in order reproduces the tree after each commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TreeChange {
    /// A file was created, or its content was replaced under the same id.
    Put {
        id: EntryId,
        path: String,
        /// Whether the file is new.
        created: bool,
        file: FileSummary,
    },
    /// A directory was created.
    DirectoryCreated {
        id: EntryId,
        /// Includes the trailing slash.
        path: String,
    },
    /// A file was removed, or a directory with everything below it.
    Removed { id: EntryId, path: String },
    /// A file, or a directory with everything below it, was renamed. Any previous entry at the new path is
    /// gone.
    Renamed {
        id: EntryId,
        /// The old path.
        from: String,
        /// The new path.
        path: String,
        /// The content, if the entry is a file.
        file: Option<FileSummary>,
    },
    /// A link was created.
    Linked { id: EntryId, path: String },
    /// A shared namespace was mounted.
    Mounted { id: EntryId, path: String },
}

/// The summary of a file's content in a change record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSummary {
    /// The file's `content_hash`.
    pub hash: ContentHash,
    /// Size in bytes.
    pub size: u64,
}

impl FileSummary {
    /// `None` for a directory or a link.
    pub fn of(content: &Content) -> Option<Self> {
        content.hash().map(|hash| Self { hash, size: content.size() })
    }
}

impl TreeChange {
    /// The id of the changed entry.
    pub fn id(&self) -> EntryId {
        match self {
            Self::Put { id, .. }
            | Self::DirectoryCreated { id, .. }
            | Self::Removed { id, .. }
            | Self::Renamed { id, .. }
            | Self::Linked { id, .. }
            | Self::Mounted { id, .. } => *id,
        }
    }

    /// Whether the change affects paths that begin with `prefix`. Removing or renaming a directory affects
    /// all its descendants.
    pub fn affects(&self, prefix: &str) -> bool {
        let touches =
            |path: &str| path.starts_with(prefix) || (path.ends_with('/') && prefix.starts_with(path));
        match self {
            Self::Put { path, .. }
            | Self::DirectoryCreated { path, .. }
            | Self::Linked { path, .. }
            | Self::Mounted { path, .. } => path.starts_with(prefix),
            Self::Removed { path, .. } => touches(path),
            Self::Renamed { from, path, .. } => touches(from) || touches(path),
        }
    }
}

impl Row for FeedRow {
    const NAME: &'static str = "feed";
    hot_row!(Feed);
}

impl Row for ChangeRow {
    const NAME: &'static str = "change";
}
