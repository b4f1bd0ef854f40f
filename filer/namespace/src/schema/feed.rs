//! Values of the change feed. See [`super::values`].

use std::net::IpAddr;

use hay_common::ids::{ContentHash, EntryId, PrincipalId, TenantId};
use hay_metadata::feed::ChangeKind;
use hay_metadata::s3::{ETag, VersionId};
use serde::{Deserialize, Serialize};

use super::events::{EventState, QuotaCrossing};
use super::hot_rows::hot_row;
use super::keys::{Family, Key, key};
use super::s3::objects::etag_of;
use super::values::{Content, DecodeRowError, EntryRow, Row, decode_current, decode_fields, encode_fields};

/// The range of change numbers in a tenant's feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FeedRow {
    /// The number of the newest change. Numbers start at 1 and have no gaps.
    pub last: u64,
    /// Changes up to this number have expired.
    pub expired: u64,
    #[serde(skip)]
    pub linked: LinkedUntil,
    #[serde(skip)]
    pub events: EventState,
}

/// Until when the tree's changes can concern a [linked file](crate::tree::linked_files). Every change reads the
/// [`FeedRow`] anyway, so other writes cost no lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkedUntil {
    /// The last expiry of a link to a file.
    pub expiry_ms: u64,
    /// The last time at which a file that has left its path can return.
    pub return_ms: u64,
}

/// A change record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRow {
    /// The proposer's clock, in ms since the Unix epoch, but never before log time. The retention period
    /// starts then.
    pub ms: u64,
    pub change: TreeChange,
    /// `None` before [`crate::feed::ACTORS_SINCE`], and then so is `event`.
    pub actor: Option<Actor>,
    /// Set if the change creates or deletes an S3 object or version.
    pub event: Option<ObjectEvent>,
    /// Whether the change's cursor depends on `ms`. Earlier changes keep the cursors that clients have stored.
    #[serde(skip)]
    pub has_timed_cursor: bool,
    /// The address of the client that made the change. Only webhooks show it. A row that has it has a timed cursor.
    #[serde(skip)]
    pub client_address: Option<IpAddr>,
}

/// Who made a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Actor {
    /// A background job other than lifecycle expiry.
    System,
    Lifecycle,
    /// An unsigned S3 request.
    Anonymous,
    /// A user or key of the tree's tenant.
    Local(PrincipalId),
    Foreign(TenantId, PrincipalId),
    /// The holder of this principal's presigned URL or public link.
    Link(TenantId, PrincipalId),
}

/// A change in the terms of S3's event notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectEvent {
    pub operation: ObjectOperation,
    /// The version or delete marker that was created or deleted.
    pub version: Option<VersionId>,
    /// Set for a new object.
    pub etag: Option<ETag>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectOperation {
    Put,
    Post,
    /// Also a file's rename, import or restore.
    Copy,
    CompleteMultipartUpload,
    Delete,
    DeleteMarkerCreated,
}

impl ObjectEvent {
    pub fn created(operation: ObjectOperation, entry: &EntryRow) -> Self {
        Self { operation, version: entry.version.map(VersionId::Id), etag: Some(etag_of(entry)) }
    }

    pub fn deleted(version: Option<VersionId>) -> Self {
        Self { operation: ObjectOperation::Delete, version, etag: None }
    }

    pub fn marker_created(marker: VersionId) -> Self {
        Self { operation: ObjectOperation::DeleteMarkerCreated, version: Some(marker), etag: None }
    }
}

/// The change that moved a directory to its path. The row expires with that change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRenameRow {
    pub number: u64,
}

/// The key of a [`LastRenameRow`].
pub fn last_rename(tenant: TenantId, directory: EntryId) -> Key {
    key(Family::LastRename, &[tenant.as_bytes(), directory.as_bytes()])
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
    /// Only carries a [`ChangeRow::event`]: for a version, a folder marker, or a file whose directory has the
    /// record of the removal.
    ObjectOnly { id: EntryId, path: String },
    /// A directory's user metadata changed.
    DirectoryUpdated { id: EntryId, path: String },
    /// The tree's usage has crossed a limit. Only webhooks report it, and it concerns no entry.
    Quota(QuotaCrossing),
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
            | Self::DirectoryUpdated { id, .. }
            | Self::Removed { id, .. }
            | Self::Renamed { id, .. }
            | Self::Linked { id, .. }
            | Self::ObjectOnly { id, .. }
            | Self::Mounted { id, .. } => *id,
            Self::Quota(_) => EntryId::from_random(0),
        }
    }

    /// The entry's path, or its last path if it was removed.
    pub fn path(&self) -> &str {
        match self {
            Self::Put { path, .. }
            | Self::DirectoryCreated { path, .. }
            | Self::DirectoryUpdated { path, .. }
            | Self::Removed { path, .. }
            | Self::Renamed { path, .. }
            | Self::Linked { path, .. }
            | Self::ObjectOnly { path, .. }
            | Self::Mounted { path, .. } => path,
            Self::Quota(_) => "",
        }
    }

    /// What readers of the feed are told, if anything.
    pub fn kind(&self) -> Option<ChangeKind> {
        Some(match self {
            Self::Put { created: true, .. }
            | Self::DirectoryCreated { .. }
            | Self::Linked { .. }
            | Self::Mounted { .. } => ChangeKind::Created,
            Self::Put { .. } | Self::DirectoryUpdated { .. } => ChangeKind::Replaced,
            Self::Removed { .. } => ChangeKind::Removed,
            Self::Renamed { .. } => ChangeKind::Renamed,
            Self::ObjectOnly { .. } | Self::Quota(_) => return None,
        })
    }

    /// The path before a rename.
    pub fn old_path(&self) -> Option<&str> {
        if let Self::Renamed { from, .. } = self { Some(from) } else { None }
    }

    /// The content of a file that exists after the change.
    pub fn file(&self) -> Option<FileSummary> {
        match self {
            Self::Put { file, .. } => Some(*file),
            Self::Renamed { file, .. } => *file,
            _ => None,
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
            | Self::DirectoryUpdated { path, .. }
            | Self::Linked { path, .. }
            | Self::Mounted { path, .. } => path.starts_with(prefix),
            Self::ObjectOnly { .. } | Self::Quota(_) => false,
            Self::Removed { path, .. } => touches(path),
            Self::Renamed { from, path, .. } => touches(from) || touches(path),
        }
    }
}

impl Row for FeedRow {
    const NAME: &'static str = "feed";
    const VERSION: u8 = 3;
    hot_row!(Feed);

    fn encode(&self) -> Vec<u8> {
        if self.events != EventState::default() {
            encode_fields(3, &(self, self.linked, self.events), 0)
        } else if self.linked != LinkedUntil::default() {
            encode_fields(2, &(self, self.linked), 0)
        } else {
            encode_fields(1, self, 0)
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes {
            [1, rest @ ..] => decode_fields(Self::NAME, rest),
            [2, rest @ ..] => decode_fields(Self::NAME, rest).map(|(row, linked)| Self { linked, ..row }),
            [3, rest @ ..] => {
                decode_fields(Self::NAME, rest).map(|(row, linked, events)| Self { linked, events, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

impl Row for ChangeRow {
    const NAME: &'static str = "change";
    const VERSION: u8 = 4;

    fn encode(&self) -> Vec<u8> {
        match (self.actor, self.client_address) {
            (None, _) => encode_fields(1, &(self.ms, &self.change), 0),
            (Some(_), None) => encode_fields(if self.has_timed_cursor { 3 } else { 2 }, self, 0),
            (Some(_), Some(address)) => encode_fields(4, &(self, address), 0),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let row: Self = match bytes {
            [1, rest @ ..] => {
                let (ms, change) = decode_fields(Self::NAME, rest)?;
                return Ok(Self {
                    ms,
                    change,
                    actor: None,
                    event: None,
                    has_timed_cursor: false,
                    client_address: None,
                });
            }
            [2, rest @ ..] => decode_fields(Self::NAME, rest)?,
            [3, rest @ ..] => Self { has_timed_cursor: true, ..decode_fields(Self::NAME, rest)? },
            [4, rest @ ..] => {
                let (row, address) = decode_fields(Self::NAME, rest)?;
                Self { has_timed_cursor: true, client_address: Some(address), ..row }
            }
            _ => decode_current(bytes)?,
        };
        if row.actor.is_some() { Ok(row) } else { Err(DecodeRowError::Damaged { row: Self::NAME }) }
    }
}

impl Row for LastRenameRow {
    const NAME: &'static str = "last-rename";
}
