//! The quotas of directories. See [`crate::contents::directory_quota`].
//!
//! A key names the top-level directory by its id, because that is all that a multipart upload's row knows of it.

use std::ops::Range;

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::buckets::DirectoryQuota;
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// First state-machine version with these rows.
pub const SINCE: u8 = 24;

/// The key of a [`QuotaRow`]. `below` is empty for the top-level directory itself.
pub fn quota(tenant: TenantId, top: EntryId, below: &[u8]) -> Key {
    key(Family::DirectoryQuota, &[tenant.as_bytes(), top.as_bytes(), below])
}

pub fn quotas(tenant: TenantId) -> Range<Key> {
    under(key(Family::DirectoryQuota, &[tenant.as_bytes()]))
}

/// The tenant's quotas whose first count is incomplete.
pub fn scans(tenant: TenantId) -> Range<Key> {
    under(key(Family::QuotaScan, &[tenant.as_bytes()]))
}

/// Moves a key to another family with the same layout: `DirectoryQuota`, `QuotaScan` or `Multipart`.
pub fn in_family(family: Family, row_key: &[u8]) -> Key {
    key(family, &[row_key.get(1..).unwrap_or_default()])
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaRow {
    /// The directory, which cannot be renamed while it has this row.
    pub path: String,
    pub limit_bytes: u64,
    /// The bytes of the directory's rows before `next`.
    pub bytes: u64,
    /// The stored key at which the first count continues, or `None` once it is complete.
    pub next: Option<Key>,
}

impl QuotaRow {
    /// Whether the first count has passed the row with this stored key.
    pub fn covers(&self, row_key: &[u8]) -> bool {
        self.next.as_deref().is_none_or(|next| row_key < next)
    }

    pub fn report(&self) -> DirectoryQuota {
        DirectoryQuota {
            limit_bytes: self.limit_bytes,
            used_bytes: self.next.is_none().then_some(self.bytes),
        }
    }
}

impl Row for QuotaRow {
    const NAME: &'static str = "directory-quota";
}
