//! What changed in a tree.

use http::Method;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

/// A change as the server tells it, with all that a later one may say of it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Change(pub Map<String, Value>);

impl Change {
    /// The text of a field; empty where there is none.
    pub fn text(&self, field: &str) -> &str {
        self.0.get(field).and_then(Value::as_str).unwrap_or_default()
    }
}

/// A page of changes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Changes {
    /// In the order in which they took effect.
    pub changes: Vec<Change>,
    /// Where to go on.
    pub next: String,
}

impl Client {
    /// What changed after a cursor, asked once. Whoever has seen all waits for the next change, up to `wait_s` seconds.
    ///
    /// # Errors
    /// What the server or the connection says; [`ApiError::is_transient`] tells whether to go on.
    pub async fn changes(
        &self,
        prefix: &RemotePath,
        after: Option<&str>,
        wait_s: u64,
    ) -> Result<Changes, ApiError> {
        self.json_once(Method::GET, &routes::changes(prefix, after, wait_s)).await
    }
}
