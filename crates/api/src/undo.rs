//! The trash, snapshots and versions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The start of an *address*: a read-only path into a snapshot, a trash item or a version. It continues with
/// `NAME/`, `trash=ID/` or `version=ID/`, and ends with the original path. No tenant has an empty name, so no
/// ordinary path starts like this.
pub const ADDRESS_PREFIX: &str = hay_common::model::ADDRESS_PREFIX;

/// The size of a set of entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EntryTotals {
    pub files: u64,
    pub directories: u64,
    /// Total size of the files.
    pub bytes: u64,
}

impl std::ops::AddAssign for EntryTotals {
    fn add_assign(&mut self, other: Self) {
        self.files = self.files.saturating_add(other.files);
        self.directories = self.directories.saturating_add(other.directories);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// A deleted or overwritten file, or everything that one recursive delete removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrashItem {
    pub id: u64,
    /// The original path. A directory's ends in a slash.
    pub path: String,
    /// The path under which the item can be read and restored.
    pub address: String,
    /// Whether the file was overwritten rather than deleted.
    pub overwritten: bool,
    /// When it entered the trash.
    pub trashed: Timestamp,
    pub expires: Timestamp,
    #[serde(flatten)]
    pub totals: EntryTotals,
    /// Who deleted or overwrote it. Null for the items of earlier releases.
    pub actor: Option<crate::ChangeActor>,
    /// Whether the caller is an editor where the item came from, as a restore requires. Bucket policies are not
    /// considered.
    #[serde(default)]
    pub may_restore: bool,
}

/// A page of the trash, newest first. It can be empty although more pages follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrashPage {
    pub items: Vec<TrashItem>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
    /// For how many seconds new items are kept. 0 if the trash is off.
    pub period_s: u64,
}

/// Sets how long deleted and overwritten files are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetTrashRequest {
    /// Seconds, or text such as `"30d"`. 0 turns the trash off.
    #[serde(deserialize_with = "hay_common::units::json::seconds")]
    #[schemars(required)]
    pub period_s: Option<u64>,
}

/// A read-only state of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    pub name: String,
    /// The directory's path when the snapshot was created.
    pub path: String,
    /// The path under which the snapshot can be read and restored.
    pub address: String,
    pub created: Timestamp,
    /// False while the snapshot is being created, and cannot be read yet.
    pub complete: bool,
    #[serde(flatten)]
    pub totals: EntryTotals,
}

/// A page of snapshots, newest first. It can be empty although more pages follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotPage {
    pub snapshots: Vec<Snapshot>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A directory in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectorySnapshot {
    /// The snapshot's name.
    pub name: String,
    pub created: Timestamp,
    /// False while the snapshot is being created, and cannot be read yet.
    pub complete: bool,
    /// The address of the requested directory, or of the snapshot's own if that is below it.
    pub address: String,
    /// The address of the outermost directory around it that the caller may open.
    pub root_address: String,
    /// Where the directory at `address` belongs after all renames since. Null if the caller may not read there.
    pub present_path: Option<String>,
    /// The size of the whole snapshot. Null if the caller may open only a part of it.
    pub totals: Option<EntryTotals>,
}

/// A page of a directory's snapshots, newest first. It can be empty although more pages follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectorySnapshotPage {
    pub snapshots: Vec<DirectorySnapshot>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// Creates a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateSnapshotRequest {
    /// Up to 63 lower-case letters, digits, dots and hyphens. Unique in the tenant or shared namespace.
    pub name: String,
    /// A directory.
    pub path: String,
}

/// A version of a file in a versioned bucket, or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileVersion {
    /// The version ID, as in S3.
    pub id: String,
    /// The path under which the version can be read and restored. Null for a delete marker.
    pub address: Option<String>,
    pub latest: bool,
    /// Whether the file's next write or delete replaces this version, because versioning is suspended.
    #[serde(default)]
    pub replaced_next: bool,
    pub size: u64,
    pub modified: Timestamp,
}

/// A page of a file's versions, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileVersionPage {
    pub versions: Vec<FileVersion>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// What a restore does if its target exists. `refuse` fails with `already_exists`. `keep` and `replace` merge
/// directories, and keep or overwrite the existing files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnExisting {
    #[default]
    Refuse,
    Keep,
    Replace,
}

/// Restores a file or directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The `address` of a trash item, snapshot or version, or a path below it.
    pub from: String,
    /// A path in the same tenant or shared namespace. Default: the original path.
    pub to: Option<String>,
    #[serde(default)]
    pub existing: OnExisting,
}

/// The entries that a request restored, saved in a snapshot, or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UndoResult {
    #[serde(flatten)]
    pub totals: EntryTotals,
    /// Entries that were not restored, because their path is taken or a bucket's policy denies it. A file whose
    /// data is lost never replaces another.
    pub skipped: u64,
    /// Repeat the request with this as `step` to continue. Null when the operation is complete.
    pub next: Option<String>,
}

/// A page of the grants that ended when their entries were deleted. It can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FormerGrantPage {
    /// The grants that have not expired, with the original paths.
    pub permissions: Vec<crate::Grant>,
    /// Some entries had more grants than their delete could record.
    pub incomplete: bool,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A file whose latest version is a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedFile {
    pub path: String,
    pub deleted: Timestamp,
}

/// A page of deleted files. It can be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedFilePage {
    pub files: Vec<DeletedFile>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}
