//! The rows that name deleted users and revoked keys in the audit log.

use std::ops::Range;

use hay_common::ids::{PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::Row;

/// First state-machine version that keeps these names.
pub const SINCE: u8 = 29;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerNameRow {
    /// `user:NAME` or `key:NAME`.
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovalRow {
    pub principal: PrincipalId,
    pub removed_ms: u64,
}

impl Row for FormerNameRow {
    const NAME: &'static str = "former name";
}

impl Row for RemovalRow {
    const NAME: &'static str = "removal of a principal";
}

pub fn former_name(tenant: TenantId, principal: PrincipalId) -> Key {
    key(Family::FormerName, &[tenant.as_bytes(), principal.as_bytes()])
}

pub fn removal(tenant: TenantId, number: u64) -> Key {
    key(Family::FormerNameOrder, &[tenant.as_bytes(), &number.to_be_bytes()])
}

pub fn removals(tenant: TenantId) -> Range<Key> {
    under(key(Family::FormerNameOrder, &[tenant.as_bytes()]))
}

pub fn expiry(removed_ms: u64, tenant: TenantId, number: u64) -> Key {
    key(Family::FormerNameExpiry, &[&removed_ms.to_be_bytes(), tenant.as_bytes(), &number.to_be_bytes()])
}

/// The tenant and number at the end of a key of [`removal`] or [`expiry`].
pub fn removal_in(key: &[u8]) -> Option<(TenantId, u64)> {
    let (rest, number) = key.split_last_chunk::<8>()?;
    let (_, tenant) = rest.split_last_chunk::<ID_BYTES>()?;
    Some((TenantId::from_slice(tenant)?, u64::from_be_bytes(*number)))
}
