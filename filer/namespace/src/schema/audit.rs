//! Keys and values of the audit log. See [`super::keys`] and [`super::values`].

use std::ops::Range;

use hay_common::audit::{Chain, ChainedRecord, Head, Stream};
use hay_common::ids::TenantId;
use hay_metadata::audit::number_base;
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::Row;

/// The key of a chain's `AuditChainRow`.
pub fn audit_chain(chain: Chain) -> Key {
    key(Family::AuditChain, &[chain.tenant.as_bytes(), &[chain.stream as u8]])
}

/// All chains of one tenant.
pub fn audit_chains(tenant: TenantId) -> Range<Key> {
    under(key(Family::AuditChain, &[tenant.as_bytes()]))
}

/// The key of an audit record.
pub fn audit_record(chain: Chain, number: u64) -> Key {
    key(Family::AuditRecord, &[chain.tenant.as_bytes(), &[chain.stream as u8], &number.to_be_bytes()])
}

/// The number in a key of [`audit_record`].
pub fn audit_number(key: &[u8]) -> Option<u64> {
    key.get(1 + ID_BYTES + 1..)?.try_into().ok().map(u64::from_be_bytes)
}

/// The expiry index key of a chain, ordered by the time of its oldest record.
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

/// The two ends of a chain's retained records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditChainRow {
    /// The newest record.
    pub head: Head,
    /// The newest expired record, to which the oldest retained record links.
    pub dropped: Head,
    /// The time of the newest record, in ms. Timestamps never decrease along a chain.
    pub last_ms: u64,
    /// The time of the oldest retained record, as in the key of [`audit_expiry`].
    pub oldest_ms: u64,
}

impl AuditChainRow {
    /// An empty chain.
    pub fn new(chain: Chain) -> Self {
        let none = Head { number: number_base(chain), ..Head::empty_chain(chain) };
        Self { head: none, dropped: none, last_ms: 0, oldest_ms: 0 }
    }

    /// The number of retained records.
    pub fn retained(&self) -> u64 {
        self.head.number.saturating_sub(self.dropped.number)
    }
}

/// A stored audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// When the record was written, in ms. Its retention period starts then.
    pub ms: u64,
    /// The encoded record with its chain hashes.
    pub chained: ChainedRecord,
}

impl Row for AuditChainRow {
    const NAME: &'static str = "audit-chain";
}

impl Row for AuditRow {
    const NAME: &'static str = "audit-record";
}

/// A tree's audited directories, ordered by path. The row exists only while there is at least one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AuditedDirectoriesRow(pub Vec<super::policy::DirectoryPolicy<()>>);

impl Row for AuditedDirectoriesRow {
    const NAME: &'static str = "audited directories";
}
