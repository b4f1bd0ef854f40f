//! Queries of the audit log.

use bytes::Bytes;
use hay_common::audit::Part;
use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, TenantId};

use super::{Caller, FilerClient};
use crate::grpc::audit as grpc;

/// A query for audit records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Audit {
    /// If `None`, the caller's tenant, or for an administrator all tenants and the cluster.
    pub tenant: Option<TenantId>,
    /// `next` of the previous page. Empty for the first page.
    pub after: Bytes,
    /// Maximum page size.
    pub limit: u32,
    /// Selects only this principal's actions.
    pub principal: Option<PrincipalId>,
    /// Start of the time range, in ms since the Unix epoch.
    pub since_ms: u64,
    /// End of the time range.
    pub until_ms: Option<u64>,
    /// Selects only actions on objects whose name has this prefix.
    pub prefix: String,
}

/// A page of audit records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditPage {
    /// The records, grouped by chain.
    pub parts: Vec<Part>,
    /// Cursor for the next page. Empty after the last.
    pub next: Bytes,
}

impl FilerClient {
    /// Reads a page of the audit log.
    pub async fn audit(&self, caller: Caller, wanted: Audit) -> Result<AuditPage, Failure> {
        self.once_more(wanted, |wanted| grpc::audit(&self.0.filer, caller, wanted)).await
    }
}
