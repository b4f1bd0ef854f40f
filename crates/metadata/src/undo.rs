//! The trash, snapshots, and native access to versions (docs/design/contents.md).
//!
//! An *address* names an entry in one of them, and can replace a path in a read. It starts with a prefix that no
//! path can have, and ends with the entry's original path.

use std::fmt;

use hay_common::ids::{ContentHash, EntryId};
use hay_common::model::{ADDRESS_PREFIX, EntryInfo};
use serde::{Deserialize, Serialize};

use crate::caller::Idempotency;
use crate::permissions::GrantInfo;
use crate::s3::VersionId;

/// Where an earlier state of a path is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    Snapshot(String),
    /// An item in the trash, by its [`SavedItem::id`].
    Trash(u64),
    Version(VersionId),
    /// An open file. Only its holders can read it, and nothing can list or restore it.
    Handle(u64),
}

impl Source {
    /// The address of the entry that was at `path`.
    pub fn address(&self, path: &str) -> String {
        match self {
            Self::Snapshot(name) => format!("{ADDRESS_PREFIX}{name}/{path}"),
            Self::Trash(id) => format!("{ADDRESS_PREFIX}trash={id}/{path}"),
            Self::Handle(id) => format!("{ADDRESS_PREFIX}handle={id}/{path}"),
            Self::Version(id) => format!("{ADDRESS_PREFIX}version={id}/{path}"),
        }
    }

    /// Returns the source and the original path, if `text` is an address.
    pub fn split(text: &str) -> Option<(Self, &str)> {
        let (name, path) = text.strip_prefix(ADDRESS_PREFIX)?.split_once('/')?;
        let source = match name.split_once('=') {
            Some(("trash", id)) => Self::Trash(id.parse().ok()?),
            Some(("handle", id)) => Self::Handle(id.parse().ok()?),
            Some(("version", id)) => Self::Version(VersionId::parse(id)?),
            _ => Self::Snapshot(is_snapshot_name(name).then(|| name.to_owned())?),
        };
        Some((source, path))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(name) => write!(f, "snapshot {name:?}"),
            Self::Trash(id) => write!(f, "trash item {id}"),
            Self::Handle(id) => write!(f, "handle {id}"),
            Self::Version(id) => write!(f, "version {id}"),
        }
    }
}

/// What a read names: an entry of the tree, or an earlier state of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address<'a> {
    /// `None` for the tree itself.
    pub source: Option<Source>,
    pub original: OriginalPath<'a>,
}

impl<'a> Address<'a> {
    /// Text that is not a valid address is taken as a path.
    pub fn parse(text: &'a str) -> Self {
        match Source::split(text) {
            Some((source, path)) => Self { source: Some(source), original: OriginalPath(path) },
            None => Self { source: None, original: OriginalPath(text) },
        }
    }

    /// Whether `text` starts like an address, even if it is not a valid one.
    pub fn has_prefix(text: &str) -> bool {
        text.starts_with(ADDRESS_PREFIX)
    }

    /// The path, if this names the tree itself.
    pub fn in_tree(&self) -> Option<OriginalPath<'a>> {
        (self.source.is_none() && !Self::has_prefix(self.original.0)).then_some(self.original)
    }

    pub fn is_version(&self) -> bool {
        matches!(self.source, Some(Source::Version(_)))
    }
}

/// The path whose grants and denials govern an [`Address`]. Only [`Address::parse`] makes one, so a check that takes
/// it cannot be given an unresolved address. It is not validated: malformed text stays as it is, and names no entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OriginalPath<'a>(&'a str);

impl<'a> OriginalPath<'a> {
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Splits off the top-level directory, which S3 sees as a bucket.
    pub fn split_bucket(self) -> Option<(&'a str, &'a str)> {
        self.0.split_once('/')
    }
}

/// Whether a snapshot can have this name. S3 clients must accept it at the end of a bucket's name.
pub fn is_snapshot_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name.trim_matches(['.', '-']) == name
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-'))
}

/// Splits `BUCKET_SNAPSHOT`, under which S3 reads a snapshot. No bucket has an underscore in its name.
pub fn split_bucket(name: &str) -> (&str, Option<&str>) {
    match name.split_once('_') {
        Some((bucket, snapshot)) if is_snapshot_name(snapshot) => (bucket, Some(snapshot)),
        _ => (name, None),
    }
}

/// One step of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    pub op: UndoOp,
    /// The previous step's [`UndoProgress::resume`].
    pub resume: Option<u64>,
    /// Random. New entries get ids from the next 2^32 numbers.
    pub seed: u128,
    pub idempotency: Option<Idempotency>,
}

/// An operation on the trash or the snapshots of a tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoOp {
    /// Sets how long files that are deleted from now on are kept. `None` turns the trash off.
    SetTrash { keep_ms: Option<u64> },
    /// Removes one item, or else all items whose path starts with `prefix`.
    EmptyTrash { item: Option<u64>, prefix: String },
    /// Saves the directory at `path` as it is at the first step.
    CreateSnapshot { name: String, path: String },
    /// Deletes a snapshot, even an incomplete one.
    DeleteSnapshot { name: String },
    /// Puts entries back into the tree.
    Restore(Restore),
    /// Copies files within the tree in one step. Its ids, totals and scheduling are those of a restore.
    Copy(CopyFiles),
}

/// Copies all of these files, or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyFiles {
    /// Each source path or address, with its target.
    pub files: Vec<(String, String)>,
    /// Skips a file whose target exists.
    pub keeps_existing: bool,
    /// A source of up to this size must have an MD5, because a single copy would compute it.
    pub md5_bytes_max: Option<u64>,
}

/// Restores a file or a directory. Entries leave the trash as they are restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub source: Source,
    /// The original path of the part to restore, or `None` for all of a snapshot or trash item.
    pub path: Option<String>,
    /// The target, or `None` for the original path.
    pub to: Option<String>,
    pub existing: Existing,
}

/// What a restore does if its target exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Existing {
    /// Fail with `already_exists`. Files that appear during the restore are kept.
    #[default]
    Refuse,
    /// Merge directories, and keep existing files.
    Keep,
    /// Merge directories, and overwrite existing files.
    Replace,
}

/// The size of a set of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Totals {
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
}

impl Totals {
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    pub fn minus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    fn combine(self, other: Self, op: fn(u64, u64) -> u64) -> Self {
        Self {
            files: op(self.files, other.files),
            directories: op(self.directories, other.directories),
            bytes: op(self.bytes, other.bytes),
        }
    }
}

/// The result of a step. The sum over all steps describes the operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UndoProgress {
    /// What was restored, saved or removed.
    pub totals: Totals,
    /// Entries that were not restored, because their path is taken or a bucket's policy denies it. A file whose
    /// data is lost never replaces another.
    pub skipped: u64,
    /// Set if another step must follow.
    pub resume: Option<u64>,
}

/// What a [`SavedQuery`] lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SavedList {
    Trash,
    Snapshots,
    /// Never listed for a caller.
    Handles,
}

/// Lists the trash items or snapshots that the caller may view, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedQuery {
    pub list: SavedList,
    /// Selects the items whose path starts with this, and the directories above it.
    pub prefix: String,
    /// The previous page's `next`.
    pub after: Option<u64>,
    /// 0 selects the default.
    pub limit: u32,
}

/// A page of trash items or snapshots. It can be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPage {
    pub items: Vec<SavedItem>,
    pub next: Option<u64>,
    /// The tree's setting, or `None` if its trash is off.
    pub trash_keep_ms: Option<u64>,
}

/// A trash item or a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedItem {
    /// Never reused within a tree.
    pub id: u64,
    pub kind: SavedKind,
    /// The original path.
    pub path: String,
    pub created_ms: u64,
    /// `None` for a snapshot.
    pub expires_ms: Option<u64>,
    /// What counts against the quota.
    pub totals: Totals,
    /// False while the snapshot is being created, or the recursive delete is unfinished.
    pub is_complete: bool,
    /// Whether the caller may take the item out of the trash. False for a snapshot.
    #[serde(default)]
    pub may_restore: bool,
}

/// Why entries were saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SavedKind {
    Deleted,
    Overwritten,
    /// A snapshot with this name.
    Snapshot(String),
    /// Clients have the file open.
    Held(HeldFile),
}

/// The version of a file that a handle keeps readable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldFile {
    pub entry: EntryId,
    pub etag: ContentHash,
    /// Set in a bucket with versioning, where the handle ends with this version.
    pub version: Option<VersionId>,
    /// When a renewal first found that the file had left its path.
    pub displaced_ms: Option<u64>,
}

/// Lists the snapshots that have a directory, or were taken below it, newest first. It follows renames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectorySnapshotsQuery {
    /// A present path, or an address, which selects only its own snapshot.
    pub directory: String,
    /// The previous page's `next`.
    pub after: Option<u64>,
    /// 0 selects the default.
    pub limit: u32,
}

/// A page of a directory's snapshots. It can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectorySnapshotsPage {
    pub snapshots: Vec<DirectorySnapshot>,
    pub next: Option<u64>,
}

/// A directory in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectorySnapshot {
    pub name: String,
    pub created_ms: u64,
    pub is_complete: bool,
    /// The directory's original path.
    pub path: String,
    /// The original path of the outermost directory around it that the caller may open.
    pub root: String,
    /// `path` after all renames since, if the caller may read there.
    pub present_path: Option<String>,
    /// Those of the whole snapshot, if the caller may open all of it.
    pub totals: Option<Totals>,
}

/// Lists the grants that the entries of a trash item had when they were deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerGrantsQuery {
    pub item: u64,
    /// The original path of a file or directory in the item.
    pub path: String,
    /// The previous page's `next`.
    pub from: String,
}

/// A page of former grants. It can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerGrantsPage {
    pub grants: Vec<GrantInfo>,
    /// Some entries had more grants than their delete could record.
    pub is_incomplete: bool,
    pub next: Option<String>,
}

/// Lists the versions of one file, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionsQuery {
    pub path: String,
    /// The previous page's `next`.
    pub after: Option<u64>,
    /// 0 selects the default.
    pub limit: u32,
}

/// Lists the files below a directory whose latest version is a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedQuery {
    pub directory: String,
    /// The previous page's `next`.
    pub after: Option<String>,
    /// 0 selects the default.
    pub limit: u32,
}

/// A page of deleted files. It can be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedPage {
    /// Paths in byte order, with their times of deletion in ms since the Unix epoch.
    pub files: Vec<(String, u64)>,
    pub next: Option<String>,
}

/// A page of a file's versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionsPage {
    pub versions: Vec<FileVersion>,
    pub next: Option<u64>,
}

/// A version or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileVersion {
    pub id: VersionId,
    pub is_latest: bool,
    pub is_delete_marker: bool,
    /// Whether it is the null version, and versioning is suspended.
    #[serde(default)]
    pub is_replaced_next: bool,
    /// Redacted as in a listing if the caller cannot read it.
    pub entry: EntryInfo,
}
