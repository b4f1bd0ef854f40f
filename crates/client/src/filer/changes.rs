//! What changed in a tree, for those who follow it.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, EntryId};

use super::{Caller, FilerClient};
use crate::grpc::changes as grpc;

/// From where on changes are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Since {
    /// Only what comes from now on.
    Now,
    /// The oldest that is kept.
    Oldest,
    /// What comes after a place that the filer has named.
    Cursor(Bytes),
}

/// Which changes are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    /// From where on.
    pub since: Since,
    /// Only what concerns paths that begin so.
    pub prefix: String,
    /// At most so many.
    pub limit: u32,
    /// Where there is none yet, how long the next one is waited for. The filer may answer sooner.
    pub wait: Duration,
}

/// What happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// A file or a directory is there that was not.
    Created,
    /// A file has another content.
    Replaced,
    /// A file is gone, or a directory with all that was below it.
    Removed,
    /// A file, or a directory with all that is below it, has another name.
    Renamed,
}

/// A change of a tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeChange {
    /// The place behind it.
    pub cursor: Bytes,
    /// When, in ms since 1970.
    pub ms: u64,
    /// What happened.
    pub kind: ChangeKind,
    /// To which entry.
    pub id: EntryId,
    /// Where it is, or was. A directory's ends in a slash.
    pub path: String,
    /// Where it was before it was renamed.
    pub from: Option<String>,
    /// Of a file that is there, its content hash and bytes.
    pub file: Option<(ContentHash, u64)>,
    /// Whether it is the mount of a shared namespace.
    pub is_mount: bool,
}

/// A page of changes, in the order of the commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesPage {
    /// Those that are wanted.
    pub changes: Vec<TreeChange>,
    /// Where to go on.
    pub next: Bytes,
    /// Whether there is more already.
    pub more: bool,
}

impl FilerClient {
    /// What changed in a tree since a moment.
    pub async fn changes(&self, caller: Caller, changes: Changes) -> Result<ChangesPage, Failure> {
        self.once_more(changes, |changes| grpc::changes(&self.0.filer, caller, changes)).await
    }
}
