//! The audit log.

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

/// Some records of one chain.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct AuditChain {
    /// Whose it is; `None`: the cluster's own.
    pub tenant: Option<TenantId>,
    /// What it is about.
    pub stream: Stream,
    /// The last record that is not kept any more, as `NUMBER:HASH`.
    pub dropped: String,
    /// The last record.
    pub head: String,
    /// How many of the page's records are of it.
    pub records: usize,
    /// Whether no more come after them.
    pub end: bool,
}

/// A page of the log.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct AuditPage {
    /// Those of the first chain, then those of the next.
    pub records: Vec<Value>,
    /// In the same order.
    pub chains: Vec<AuditChain>,
    /// Where to go on.
    pub next: Option<String>,
}

impl Client {
    /// A page of the audit log after a place; with `proof` all that it takes to verify it.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn audit(
        &self,
        wanted: &AuditFilter,
        proof: bool,
        after: Option<&str>,
    ) -> Result<AuditPage, ApiError> {
        self.json(Method::GET, &routes::audit(wanted, proof, after)).await
    }
}
