//! The record of a tree's directory renames, by which saved entries stay with their directory
//! (docs/design/contents.md).

use std::ops::Range;

use hay_common::ids::{EntryId, TenantId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// First state-machine version that keeps this record.
pub const SINCE: u8 = 18;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MovesRow {
    /// The number of the latest rename.
    pub last: u64,
    /// The last saved set that is older than the latest rename.
    pub last_set: u64,
    /// The last saved set that is older than a rename which is no longer recorded.
    pub forgotten_set: u64,
}

/// The latest rename of a directory. It outlasts the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRow {
    pub number: u64,
    /// The last saved set that is older.
    pub last_set: u64,
    /// The directory's new path.
    pub path: String,
    /// The ids of the directories in `path`, outermost first.
    pub directories: Vec<EntryId>,
}

/// Leads from the number of a rename to its directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveNumberRow(pub EntryId);

impl Row for MovesRow {
    const NAME: &'static str = "directory moves";
}

impl Row for MoveRow {
    const NAME: &'static str = "directory move";
}

impl Row for MoveNumberRow {
    const NAME: &'static str = "directory move number";
}

/// The key of a [`MovesRow`].
pub fn state(tenant: TenantId) -> Key {
    key(Family::DirectoryMove, &[tenant.as_bytes(), &[0]])
}

/// The key of a [`MoveRow`].
pub fn of_directory(tenant: TenantId, id: EntryId) -> Key {
    key(Family::DirectoryMove, &[tenant.as_bytes(), &[1], id.as_bytes()])
}

/// The key of a [`MoveNumberRow`].
pub fn numbered(tenant: TenantId, number: u64) -> Key {
    key(Family::DirectoryMove, &[tenant.as_bytes(), &[2], &number.to_be_bytes()])
}

pub fn all(tenant: TenantId) -> Range<Key> {
    under(key(Family::DirectoryMove, &[tenant.as_bytes()]))
}
