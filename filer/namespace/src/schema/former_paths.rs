//! A tree's directory renames by their old paths, through which links find their targets (docs/design/tenants.md).

use std::ops::Range;

use hay_common::hashing::content_hash;
use hay_common::ids::{ContentHash, TenantId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// The number of a tree's latest directory rename.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LastNumberRow(pub u64);

/// One rename of a directory. It outlasts the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenameRow {
    pub number: u64,
    pub new_path: String,
}

/// Leads from the number of a rename to its [`RenameRow`], by the [`path_hash`] of the old path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberRow(pub ContentHash);

impl Row for LastNumberRow {
    const NAME: &'static str = "last former path";
}

impl Row for RenameRow {
    const NAME: &'static str = "former path";
}

impl Row for NumberRow {
    const NAME: &'static str = "former path number";
}

pub fn path_hash(path: &str) -> ContentHash {
    content_hash(path.as_bytes())
}

/// The key of a [`LastNumberRow`].
pub fn last_number(tenant: TenantId) -> Key {
    key(Family::FormerPath, &[tenant.as_bytes(), &[0]])
}

/// The key of a [`RenameRow`].
pub fn rename(tenant: TenantId, old_path: &ContentHash, number: u64) -> Key {
    key(Family::FormerPath, &[tenant.as_bytes(), &[1], &old_path.0, &number.to_be_bytes()])
}

/// The key of a [`NumberRow`].
pub fn numbered(tenant: TenantId, number: u64) -> Key {
    key(Family::FormerPath, &[tenant.as_bytes(), &[2], &number.to_be_bytes()])
}

pub fn all(tenant: TenantId) -> Range<Key> {
    under(key(Family::FormerPath, &[tenant.as_bytes()]))
}
