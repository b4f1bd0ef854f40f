//! Reads the change feed.

use http::Method;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

/// One change, kept as raw JSON to preserve fields that newer servers add.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Change(pub Map<String, Value>);

impl Change {
    /// Returns a string field, or an empty string if it is missing.
    pub fn text(&self, field: &str) -> &str {
        self.0.get(field).and_then(Value::as_str).unwrap_or_default()
    }
}

/// One page of the change feed.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Changes {
    /// The changes, in commit order.
    pub changes: Vec<Change>,
    /// Cursor for the next request.
    pub next: String,
}

impl Client {
    /// Returns the changes after the cursor `after`, waiting up to `wait_s` seconds if there are none.
    ///
    /// # Errors
    /// Does not retry. Use [`ApiError::is_transient`] to decide whether to call again.
    pub async fn changes(
        &self,
        prefix: &RemotePath,
        after: Option<&str>,
        wait_s: u64,
    ) -> Result<Changes, ApiError> {
        self.json_once(Method::GET, &routes::changes(prefix, after, wait_s)).await
    }
}
