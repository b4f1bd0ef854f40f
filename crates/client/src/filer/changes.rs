//! The change feed of a tree.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, EntryId};

use super::{Caller, FilerClient};
use crate::grpc::changes as grpc;

/// Where to start reading changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Since {
    /// Only new changes.
    Now,
    /// The oldest retained change.
    Oldest,
    /// After a cursor that the filer returned.
    Cursor(Bytes),
}

/// A query for changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    pub since: Since,
    /// Selects only changes to paths with this prefix.
    pub prefix: String,
    /// Maximum page size.
    pub limit: u32,
    /// Maximum time to wait if there are no changes yet. The filer may reply sooner.
    pub wait: Duration,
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
pub struct TreeChange {
    /// Cursor for resuming after this change.
    pub cursor: Bytes,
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
pub struct ChangesPage {
    pub changes: Vec<TreeChange>,
    /// Cursor for the next page.
    pub next: Bytes,
    /// Whether more changes are already available.
    pub more: bool,
}

impl FilerClient {
    /// Reads a page of a tree's change feed.
    pub async fn changes(&self, caller: Caller, changes: Changes) -> Result<ChangesPage, Failure> {
        self.once_more(changes, |changes| grpc::changes(&self.0.filer, caller, changes)).await
    }
}
