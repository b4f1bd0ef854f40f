//! Reads the audit log.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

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

impl AuditFilter {
    fn query(&self, after: Option<&str>) -> String {
        let (since, until) = (self.since.map(|ms| ms.to_string()), self.until.map(|ms| ms.to_string()));
        let limit = self.limit.map(|limit| limit.to_string());
        let parameters = [
            ("tenant", self.tenant.as_deref()),
            ("principal", self.principal.as_deref()),
            ("since_ms", since.as_deref()),
            ("until_ms", until.as_deref()),
            ("path", self.path.as_deref()),
            ("order", (self.order != api::AuditOrder::Chain).then(|| self.order.as_str())),
            ("limit", limit.as_deref()),
            ("after", after),
        ];
        let given = parameters.into_iter().filter_map(|(name, value)| Some((name, value?)));
        given.map(|(name, value)| format!("&{name}={}", encode_query(value))).collect()
    }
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
        self.json(Method::GET, &format!("{}?proof={proof}{}", routes::AUDIT, filter.query(after))).await
    }
}
