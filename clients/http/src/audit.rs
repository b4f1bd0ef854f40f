//! Reads the audit log.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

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
    /// The order of the records.
    pub order: api::AuditOrder,
    /// The maximum number of records in a page.
    pub limit: Option<usize>,
}

impl Client {
    /// Returns the page of the audit log after the cursor `after`. `proof` adds the data needed to verify the
    /// records.
    pub async fn audit(
        &self,
        filter: &AuditFilter,
        proof: bool,
        after: Option<&str>,
    ) -> Result<api::AuditPage, ApiError> {
        let order = (filter.order != api::AuditOrder::Chain).then(|| filter.order.as_str());
        let route = route(&api::LIST_AUDIT)
            .query("proof", proof)
            .optional("tenant", filter.tenant.as_ref())
            .optional("principal", filter.principal.as_ref())
            .optional("since_ms", filter.since)
            .optional("until_ms", filter.until)
            .optional("path", filter.path.as_ref())
            .optional("order", order)
            .optional("limit", filter.limit)
            .optional("after", after);
        self.call(route).await
    }
}
