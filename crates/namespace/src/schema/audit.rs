//! What is kept of the audit log: keys and values. See [`super::keys`] and [`super::values`].

use std::ops::Range;

use hay_common::audit::{Chain, Head, Sealed, Stream};
use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::Row;

/// A chain of the audit log.
pub fn audit_chain(chain: Chain) -> Key {
    key(Family::AuditChain, &[chain.tenant.as_bytes(), &[chain.stream as u8]])
}

/// The chains of one tenant.
pub fn audit_chains(tenant: TenantId) -> Range<Key> {
    under(key(Family::AuditChain, &[tenant.as_bytes()]))
}

/// A record of the audit log.
pub fn audit_record(chain: Chain, number: u64) -> Key {
    key(Family::AuditRecord, &[chain.tenant.as_bytes(), &[chain.stream as u8], &number.to_be_bytes()])
}

/// The number in a key of [`audit_record`].
pub fn audit_number(key: &[u8]) -> Option<u64> {
    key.get(1 + ID_BYTES + 1..)?.try_into().ok().map(u64::from_be_bytes)
}

/// A chain, by the time of its oldest record.
pub fn audit_expiry(ms: u64, chain: Chain) -> Key {
    key(Family::AuditExpiry, &[&ms.to_be_bytes(), chain.tenant.as_bytes(), &[chain.stream as u8]])
}

/// The chain at the end of a key of [`audit_chain`] or [`audit_expiry`].
pub fn chain_in(key: &[u8]) -> Option<Chain> {
    let (rest, stream) = key.split_last_chunk::<1>()?;
    let (_, tenant) = rest.split_last_chunk::<ID_BYTES>()?;
    let [stream] = *stream;
    Some(Chain { tenant: TenantId::from_slice(tenant)?, stream: Stream::of(stream)? })
}

/// How far a chain goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditChainRow {
    /// Its last record.
    pub head: Head,
    /// The last record that is not kept any more. What comes after it is linked to it.
    pub dropped: Head,
    /// When the last record was written, in ms: none is older than the one before it.
    pub last_ms: u64,
    /// When the oldest one was that is kept; it stands so in the key of [`audit_expiry`].
    pub oldest_ms: u64,
}

impl AuditChainRow {
    /// Without records.
    pub fn new(chain: Chain) -> Self {
        let none = Head::of_none(chain);
        Self { head: none, dropped: none, last_ms: 0, oldest_ms: 0 }
    }

    /// How many records are kept.
    pub fn kept(&self) -> u64 {
        self.head.number.saturating_sub(self.dropped.number)
    }
}

/// A record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// When it was written, in ms. It is kept from then on.
    pub ms: u64,
    /// What is verified.
    pub sealed: Sealed,
}

impl Row for AuditChainRow {
    const NAME: &'static str = "audit-chain";
}

impl Row for AuditRow {
    const NAME: &'static str = "audit-record";
}
