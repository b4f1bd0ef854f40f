//! What tenants have used and pay, and who has which content.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// What a tenant has used, as the server writes it: JSON or a table with commas (`format`). What is not said the server chooses.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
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

    /// How tenants are charged, after it was said where there is a `mode`.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn charging(&self, mode: Option<&str>) -> Result<Value, ApiError> {
        let route = format!("{}/charging", routes::USAGE);
        match mode {
            None => self.json(Method::GET, &route).await,
            Some(mode) => self.change(Method::PUT, &route, Some(&json!({ "charging": mode }))).await,
        }
    }

    /// The hashes of a page of a file's contents.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn contents_of(&self, path: &str, after: &str) -> Result<Value, ApiError> {
        let (path, after) = (encode_query(path), encode_query(after));
        self.json(Method::GET, &format!("{}/contents?path={path}&after={after}", routes::USAGE)).await
    }

    /// Who refers to a content.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn content(&self, hash: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}/{}", routes::CONTENTS, encode_query(hash))).await
    }

    /// A page of the contents that a tenant has from others by shares, or with `to_others` those that others have from it. Empty: the caller's own
    /// tenant, all contents, the first page.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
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
