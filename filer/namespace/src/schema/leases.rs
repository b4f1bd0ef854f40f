//! The rows of locks and of the holders of handles.

use std::ops::Range;

use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_metadata::caller::TokenHash;
use hay_metadata::leases::LockRange;
use hay_metadata::undo::Totals;
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::{DecodeRowError, Row, decode_extended, encode_extended};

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
    /// Set if the principal is a restricted caller. The lease then counts in its [`HoldingsRow`].
    #[serde(skip)]
    pub grantee: Option<LeaseGrantee>,
}

/// The caller of a lease's last renewal, by which others can check that it still has access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrantee {
    pub home: TenantId,
    pub token: TokenHash,
}

/// What a restricted principal holds in one tree. The row exists only while it holds something.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldingsRow {
    pub locks: u64,
    pub handles: u64,
    /// The sum of its sets with [`super::saved::Accounting::Viewer`].
    pub displaced: Totals,
}

impl HoldingsRow {
    pub fn count_mut(&mut self, leased: Leased) -> &mut u64 {
        match leased {
            Leased::Locks(_) => &mut self.locks,
            Leased::Handle(_) => &mut self.handles,
        }
    }
}

impl Row for HoldingsRow {
    const NAME: &'static str = "holdings";
}

impl Row for LeaseRow {
    const NAME: &'static str = "lease";
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        encode_extended(self, self.grantee.is_some().then_some(self.grantee))
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        decode_extended(bytes).map(|(row, grantee)| Self { grantee, ..row })
    }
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

/// The parts of [`Leased::key`].
pub struct LeaseKey {
    pub tenant: TenantId,
    pub leased: Leased,
    pub principal: PrincipalId,
}

impl LeaseKey {
    pub fn parse(key: &[u8]) -> Option<Self> {
        let (tenant, rest) = key.get(1..)?.split_at_checked(ID_BYTES)?;
        let (rest, _holder) = rest.split_last_chunk::<8>()?;
        let (rest, principal) = rest.split_last_chunk::<ID_BYTES>()?;
        let leased = match rest {
            [0, entry @ ..] => Leased::Locks(EntryId::from_slice(entry)?),
            [1, id @ ..] => Leased::Handle(u64::from_be_bytes(id.try_into().ok()?)),
            _ => return None,
        };
        Some(Self {
            tenant: TenantId::from_slice(tenant)?,
            leased,
            principal: PrincipalId::from_slice(principal)?,
        })
    }
}

/// All leases in a tree.
pub fn leases(tenant: TenantId) -> Range<Key> {
    under(key(Family::Lease, &[tenant.as_bytes()]))
}

/// The key of a [`HoldingsRow`].
pub fn holdings(tenant: TenantId, principal: PrincipalId) -> Key {
    key(Family::Holdings, &[tenant.as_bytes(), principal.as_bytes()])
}

/// The key that queues the row `lease` for removal.
pub fn removal(removal_ms: u64, lease: &[u8]) -> Key {
    key(Family::LeaseRemoval, &[&removal_ms.to_be_bytes(), lease.get(1..).unwrap_or_default()])
}

/// The reverse of [`removal`].
pub fn lease_in(removal: &[u8]) -> Key {
    key(Family::Lease, &[removal.get(1 + size_of::<u64>()..).unwrap_or_default()])
}
