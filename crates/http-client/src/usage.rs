//! Usage reports, charging modes and content references.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

/// Whether a report has its end, which in CSV is the row of totals. A proxy may have dropped the length.
fn is_complete(report: &[u8], format: &str) -> bool {
    if format != "csv" {
        return serde_json::from_slice::<serde::de::IgnoredAny>(report).is_ok();
    }
    let text = String::from_utf8_lossy(report);
    text.ends_with('\n') && text.lines().next_back().and_then(|row| row.split(',').nth(1)) == Some("total")
}

impl Client {
    /// Returns a tenant's raw usage report in `format`, `json` or `csv`. The server chooses defaults for
    /// omitted arguments.
    pub async fn usage_report(
        &self,
        tenant: Option<&str>,
        (from, to): (Option<&str>, Option<&str>),
        format: &str,
    ) -> Result<Vec<u8>, ApiError> {
        let said = [("tenant", tenant), ("from", from), ("to", to)];
        let said = said.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let said: String = said.map(|(name, value)| format!("&{name}={}", encode_query(value))).collect();
        let route = format!("{}/report?format={format}{said}", routes::USAGE);
        let report = self.bytes(&route).await?;
        if !is_complete(&report, format) {
            return Err(ApiError::Answer {
                what: route,
                cause: "the report is incomplete; try again".into(),
            });
        }
        Ok(report)
    }

    /// Returns the charging mode, after setting it if `mode` is given.
    pub async fn charging(&self, mode: Option<&str>) -> Result<Value, ApiError> {
        let route = format!("{}/charging", routes::USAGE);
        match mode {
            None => self.json(Method::GET, &route).await,
            Some(mode) => self.change(Method::PUT, &route, Some(&json!({ "charging": mode }))).await,
        }
    }

    /// Returns a page of the content hashes of a file.
    pub async fn contents_of(&self, path: &str, after: &str) -> Result<Value, ApiError> {
        let (path, after) = (encode_query(path), encode_query(after));
        self.json(Method::GET, &format!("{}/contents?path={path}&after={after}", routes::USAGE)).await
    }

    /// Returns the tenants that reference a content.
    pub async fn content(&self, hash: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}/{}", routes::CONTENTS, encode_query(hash))).await
    }

    /// Returns a page of the contents that a tenant imported, or with `to_others` that others imported from
    /// it. Empty strings select the caller's tenant, all hashes and the first page.
    pub async fn shared_contents(
        &self,
        tenant: &str,
        (to_others, hash): (bool, &str),
        after: &str,
    ) -> Result<Value, ApiError> {
        let (tenant, hash, after) = (encode_query(tenant), encode_query(hash), encode_query(after));
        let asked = format!("tenant={tenant}&to_others={to_others}&hash={hash}&after={after}");
        self.json(Method::GET, &format!("{}/contents?{asked}", routes::SHARES)).await
    }
}
