//! Usage reports, charging modes and content references.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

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
        self.bytes(&format!("{}/report?format={format}{said}", routes::USAGE)).await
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
