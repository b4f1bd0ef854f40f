//! The rows of locks and of the holders of handles (docs/design/open-files.md).

use std::ops::Range;

use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_metadata::leases::LockRange;
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// First state-machine version with leases, write options, and renames in buckets with versioning.
pub const SINCE: u8 = 17;

/// What a lease is held on.
#[derive(Debug, Clone, Copy)]
pub enum Leased {
    Locks(EntryId),
    Handle(u64),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRow {
    /// When the row is removed. A handle ends then.
    pub removal_ms: u64,
    /// From this time on, a conflicting request takes the locks away.
    pub expires_ms: u64,
    pub sequence: u64,
    pub ranges: Vec<LockRange>,
    /// Where the file was last found, or `None` if it had been removed before it was locked.
    pub path: Option<String>,
}

impl Row for LeaseRow {
    const NAME: &'static str = "lease";
}

impl Leased {
    fn prefix(self, tenant: TenantId) -> Key {
        match self {
            Self::Locks(entry) => key(Family::Lease, &[tenant.as_bytes(), &[0], entry.as_bytes()]),
            Self::Handle(id) => key(Family::Lease, &[tenant.as_bytes(), &[1], &id.to_be_bytes()]),
        }
    }

    pub fn key(self, tenant: TenantId, principal: PrincipalId, holder: u64) -> Key {
        [self.of_principal(tenant, principal).start.as_slice(), &holder.to_be_bytes()].concat()
    }

    pub fn of_principal(self, tenant: TenantId, principal: PrincipalId) -> Range<Key> {
        under([self.prefix(tenant).as_slice(), principal.as_bytes()].concat())
    }

    pub fn all(self, tenant: TenantId) -> Range<Key> {
        under(self.prefix(tenant))
    }
}

/// The key that queues the row `lease` for removal.
pub fn removal(removal_ms: u64, lease: &[u8]) -> Key {
    key(Family::LeaseRemoval, &[&removal_ms.to_be_bytes(), lease.get(1..).unwrap_or_default()])
}

/// The reverse of [`removal`].
pub fn lease_in(removal: &[u8]) -> Key {
    key(Family::Lease, &[removal.get(1 + size_of::<u64>()..).unwrap_or_default()])
}
