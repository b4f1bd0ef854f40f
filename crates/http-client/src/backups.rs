//! Metadata backups.

use http::Method;
use serde_json::Value;

use super::client::Client;
use super::error::ApiError;
use super::routes::BACKUPS;
use crate::remote::encode_query;

impl Client {
    /// Lists the retained backups.
    pub async fn backups(&self) -> Result<Value, ApiError> {
        self.json(Method::GET, BACKUPS).await
    }

    /// Starts a backup that is kept for `keep_s` seconds. Repeating the call with the same `id` starts no
    /// second one.
    pub async fn begin_backup(&self, id: &str, keep_s: u64) -> Result<(), ApiError> {
        let route = format!("{BACKUPS}?id={}&keep={keep_s}", encode_query(id));
        self.json::<Value>(Method::POST, &route).await.map(drop)
    }

    /// Releases a backup, so that it no longer protects contents from garbage collection.
    pub async fn release_backup(&self, id: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &format!("{BACKUPS}/{}", encode_query(id)), None).await.map(drop)
    }

    /// Stores one part of a backup in a volume, and returns the volume and the part's size. `None` stores the
    /// manifest, which must come last.
    pub async fn store_backup_part(&self, id: &str, part: Option<u64>) -> Result<Value, ApiError> {
        let part = part.map(|part| format!("?part={part}")).unwrap_or_default();
        self.json(Method::POST, &format!("{BACKUPS}/{}/volumes{part}", encode_query(id))).await
    }

    /// Downloads a piece of a backup, starting at byte offset `from`. The result is empty at the end.
    pub async fn backup_rows(&self, id: &str, from: u64) -> Result<Vec<u8>, ApiError> {
        self.bytes(&format!("{BACKUPS}/{}/rows?from={from}", encode_query(id))).await
    }
}
