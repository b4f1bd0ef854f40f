//! The change feed of a tree.

use hay_common::ids::{ContentHash, EntryId};
use hay_common::limits::CHANGE_CURSOR_BYTES;

/// A position in a feed, just after a change. Opaque to clients.
///
/// ```text
/// change number (8, big endian) │ SHA-256 of tenant, root id, incarnation, change number (first 8 bytes)
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ChangeCursor(pub [u8; CHANGE_CURSOR_BYTES]);

/// Where a read of the feed starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// After the newest change.
    Now,
    /// At the oldest retained change.
    Oldest,
    /// After this cursor.
    Cursor(ChangeCursor),
}

/// Selects the changes to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesQuery {
    pub since: Since,
    /// Only changes to paths with this prefix.
    pub prefix: String,
    /// Maximum number of changes. 0 selects the default.
    pub limit: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// A file or directory was created.
    Created,
    /// A file's content was replaced.
    Replaced,
    /// A file, or a directory and everything below it, was removed.
    Removed,
    /// A file, or a directory and everything below it, was renamed.
    Renamed,
}

/// One record of the change feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedChange {
    /// Cursor for resuming after this change.
    pub cursor: ChangeCursor,
    /// Time of the change, in ms since the Unix epoch.
    pub ms: u64,
    pub kind: ChangeKind,
    pub id: EntryId,
    /// The entry's path, or its last path if it was removed. A directory's path ends in a slash.
    pub path: String,
    /// For a rename, the old path.
    pub from: Option<String>,
    /// Content hash and size, for a file that exists after the change.
    pub file: Option<(ContentHash, u64)>,
    /// Whether the entry is the mount of a shared namespace.
    pub is_mount: bool,
}

/// A page of changes, in commit order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedPage {
    pub changes: Vec<FeedChange>,
    /// Cursor for the next page.
    pub next: ChangeCursor,
    /// Whether more changes are already available.
    pub more: bool,
}
