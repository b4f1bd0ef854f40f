//! Reads the audit log.

use hay_common::audit::Stream;
use hay_common::ids::TenantId;
use http::Method;
use serde::Deserialize;
use serde_json::Value;

use super::client::Client;
use super::error::ApiError;
use super::routes;

/// Selects records of the audit log. A field that is `None` matches every record.
#[derive(Debug, Clone, Default)]
pub struct AuditFilter {
    /// A tenant's name, or `cluster` for the cluster's own records.
    pub tenant: Option<String>,
    /// The id of the principal that acted.
    pub principal: Option<String>,
    /// The earliest time, in milliseconds since the Unix epoch.
    pub since: Option<u64>,
    /// The latest time, in milliseconds since the Unix epoch.
    pub until: Option<u64>,
    /// A prefix of the object's path or name.
    pub path: Option<String>,
}

/// Describes the records of one hash chain within a page.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct AuditChain {
    /// The chain's tenant, or `None` for the cluster's own chains.
    pub tenant: Option<TenantId>,
    /// The category of records in the chain.
    pub stream: Stream,
    /// The last expired record, as `NUMBER:HASH`.
    pub dropped: String,
    /// The newest record, as `NUMBER:HASH`.
    pub head: String,
    /// Number of this chain's records in the page.
    pub records: usize,
    /// Whether the chain ends in this page.
    pub end: bool,
}

/// One page of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct AuditPage {
    /// The records, grouped by chain.
    pub records: Vec<Value>,
    /// The chains, in the same order as `records`.
    pub chains: Vec<AuditChain>,
    /// Cursor for the next page, if there is one.
    pub next: Option<String>,
}

impl Client {
    /// Returns the page of the audit log after the cursor `after`. `proof` adds the data needed to verify the
    /// records.
    pub async fn audit(
        &self,
        wanted: &AuditFilter,
        proof: bool,
        after: Option<&str>,
    ) -> Result<AuditPage, ApiError> {
        self.json(Method::GET, &routes::audit(wanted, proof, after)).await
    }
}
