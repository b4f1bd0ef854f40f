//! Queries of the audit log. Its records form hash chains, one for each tenant and stream.

use std::collections::BTreeMap;

use hay_common::audit::{Chain, ChainPage, Stream};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

/// The direction of a listing that merges the chains by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeOrder {
    OldestFirst,
    NewestFirst,
}

/// Selects audit records. Without filters, all records are returned, so that the chains can be verified.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AuditQuery {
    /// The tenant whose log is read. `None` means the caller's own, or for an administrator the logs of all
    /// tenants and the cluster.
    pub tenant: Option<TenantId>,
    /// Cursor: start after this record number of this chain.
    pub after: Option<(Chain, u64)>,
    /// `None` lists one chain after another.
    pub order: Option<TimeOrder>,
    /// In time order, the time of the record `after`.
    pub after_ms: u64,
    /// Only actions of this principal.
    pub principal: Option<PrincipalId>,
    /// Only records at or after this time, in ms since the Unix epoch.
    pub since_ms: u64,
    /// Only records at or before this time.
    pub until_ms: Option<u64>,
    /// Only actions on objects whose name has this prefix.
    pub prefix: String,
    /// Maximum number of records. 0 selects the default.
    pub limit: usize,
}

/// A page of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditPage {
    /// The matching records, grouped by chain. In time order, a chain can have several parts.
    pub parts: Vec<ChainPage>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<(Chain, u64)>,
    /// The time of the record `next`, or 0 on the last page. `None` if the page is in chain order.
    pub next_ms: Option<u64>,
    pub names: AuditNames,
}

/// The names that the caller may know, of the ids in a page.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AuditNames {
    /// Tenants and shared namespaces.
    pub tenants: BTreeMap<TenantId, String>,
    /// Actors, as `user:NAME` or `key:NAME`.
    pub principals: BTreeMap<PrincipalId, String>,
}

/// Length of an encoded cursor: tenant, stream and record number.
const CURSOR_BYTES: usize = 16 + 1 + 8;

/// Encodes a position in the audit log as an opaque cursor, which is empty for `None`.
pub fn encode_audit_cursor(position: Option<(Chain, u64)>) -> Vec<u8> {
    let Some((chain, number)) = position else { return Vec::new() };
    [chain.tenant.as_bytes().as_slice(), &[chain.stream as u8], &number.to_be_bytes()].concat()
}

/// Decodes the output of [`encode_audit_cursor`].
///
/// # Errors
/// Returns `invalid_argument` if the cursor is malformed.
pub fn decode_audit_cursor(cursor: &[u8]) -> Result<Option<(Chain, u64)>, Failure> {
    if cursor.is_empty() {
        return Ok(None);
    }
    let decode = || {
        let cursor: &[u8; CURSOR_BYTES] = cursor.try_into().ok()?;
        let (tenant, rest) = cursor.split_first_chunk::<16>()?;
        let (stream, number) = rest.split_first()?;
        let chain = Chain { tenant: TenantId::from_slice(tenant)?, stream: Stream::of(*stream)? };
        Some((chain, u64::from_be_bytes(number.try_into().ok()?)))
    };
    let text = "invalid audit log cursor; pass `next` from the previous page";
    decode().map(Some).ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, text))
}

/// The bits that turn a tenant's id, which is a UUID of version 4, into one of version 8.
const VERSION_FLIP: u128 = 0xc << 76;

/// The id under which the records of a tenant's audited directories are chained, so that they evict no others.
pub fn directory_log(tenant: TenantId) -> TenantId {
    TenantId::from_slice(&(tenant.0.as_u128() ^ VERSION_FLIP).to_be_bytes()).unwrap_or(tenant)
}

/// The tenant to which a chain belongs.
pub fn chain_owner(chain: Chain) -> TenantId {
    if chain.tenant.0.get_version_num() == 8 { directory_log(chain.tenant) } else { chain.tenant }
}

/// The number before a chain's first record. A tenant, a stream and a number together identify one record.
pub fn number_base(chain: Chain) -> u64 {
    if chain_owner(chain) == chain.tenant { 0 } else { 1_000_000_000_000 }
}
