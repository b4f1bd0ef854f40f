//! The change feed of a tree.

use std::fmt;

use hay_common::error::{CURSOR_EXPIRED, ErrorCode, Failure};
use hay_common::ids::{ContentHash, EntryId, PrincipalId};
use hay_common::limits::CHANGE_CURSOR_BYTES;
use serde::{Deserialize, Serialize};

/// A position in a feed, just after a change. Opaque to clients.
///
/// ```text
/// change number (8, big endian) │ SHA-256 of tenant, root id, incarnation, change number (first 8 bytes)
/// ```
///
/// The last three bytes are XORed with the low bytes of the change's time in ms, if that was known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangeCursor(pub [u8; CHANGE_CURSOR_BYTES]);

pub fn cursor_expired() -> Failure {
    changes_gone(CURSOR_EXPIRED)
}

pub fn foreign_cursor() -> Failure {
    changes_gone("the cursor does not belong to this tree's change feed")
}

fn changes_gone(reason: &str) -> Failure {
    let remedy = "get a new cursor by sending a request without one, list the tree again, then resume \
         from that cursor";
    Failure::new(ErrorCode::ChangesGone, format!("{reason}; {remedy}"))
}

/// Where a read of the feed starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Since {
    /// After the newest change.
    Now,
    /// At the oldest retained change.
    Oldest,
    /// After this cursor.
    Cursor(ChangeCursor),
}

/// Selects the changes to read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesQuery {
    pub since: Since,
    /// Only changes to paths with this prefix.
    pub prefix: String,
    /// Maximum number of changes. 0 selects the default.
    pub limit: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// `None` in the records of earlier releases.
    pub actor: Option<NamedActor>,
}

/// A page of changes, in commit order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    pub changes: Vec<FeedChange>,
    /// Cursor for the next page.
    pub next: ChangeCursor,
    /// Whether more changes are already available.
    pub more: bool,
    /// Set for a grantee, to the feed's retention period. The cursors and the page's end then reveal hidden
    /// changes, so the gateway must not pass them on.
    pub private_ttl_ms: Option<u64>,
    pub withheld: Withheld,
}

/// The innermost path at or below which bucket policies may have withheld changes from a reader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld(Option<String>);

impl Withheld {
    /// Widens the path until it also covers `path`.
    pub fn add(&mut self, path: &str) {
        let shared = match &self.0 {
            Some(known) if known != path => {
                let pairs = known.split_inclusive('/').zip(path.split_inclusive('/'));
                pairs.take_while(|(one, other)| one == other).map(|(name, _)| name).collect()
            }
            _ => path.to_owned(),
        };
        self.0 = Some(shared);
    }

    pub fn merge(&mut self, other: Self) {
        if let Some(path) = other.0 {
            self.add(&path);
        }
    }

    pub fn into_path(self) -> Option<String> {
        self.0
    }
}

impl From<Option<String>> for Withheld {
    fn from(path: Option<String>) -> Self {
        Self(path)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActorKind {
    /// A user or an access key.
    Principal,
    /// An unsigned S3 request.
    Anonymous,
    Lifecycle,
    /// Any other background job.
    System,
}

impl ActorKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Principal => "principal",
            Self::Anonymous => "anonymous",
            Self::Lifecycle => "lifecycle",
            Self::System => "system",
        }
    }
}

/// Who made a change. A field is `None` if the reader may not know it, or if its subject was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedActor {
    pub kind: ActorKind,
    pub tenant: Option<String>,
    pub principal: Option<PrincipalId>,
    /// `user:NAME` or `key:NAME`.
    pub name: Option<String>,
}

impl fmt::Display for NamedActor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { name: Some(name), .. } => f.write_str(name),
            Self { tenant: Some(tenant), .. } => write!(f, "tenant:{tenant}"),
            Self { principal: Some(id), .. } => write!(f, "{id}"),
            Self { kind: ActorKind::Principal, .. } => f.write_str("unknown"),
            Self { kind, .. } => f.write_str(kind.name()),
        }
    }
}

/// Selects the changes at and below a path, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryQuery {
    pub path: String,
    pub since_ms: u64,
    pub limit: usize,
    pub after: Option<HistoryCursor>,
}

/// Where a history continues. It reveals the number of hidden changes, so the gateway encrypts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCursor {
    /// The oldest change that has been examined.
    pub number: u64,
    /// Where the entries that came to the path were at that time.
    pub earlier_paths: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryChange {
    pub ms: u64,
    pub kind: ChangeKind,
    pub path: String,
    pub from: Option<String>,
    pub size: Option<u64>,
    pub actor: Option<NamedActor>,
}

/// A page of a history. It can be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    pub changes: Vec<HistoryChange>,
    pub next: Option<HistoryCursor>,
    pub retention_ms: u64,
}

impl ChangeKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Replaced => "replaced",
            Self::Removed => "removed",
            Self::Renamed => "renamed",
        }
    }
}
