//! Backups of the metadata.

use http::Method;
use serde_json::Value;

use super::client::Client;
use super::error::ApiError;
use super::routes::BACKUPS;
use crate::remote::encode_query;

impl Client {
    /// The backups that are kept.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn backups(&self) -> Result<Value, ApiError> {
        self.json(Method::GET, BACKUPS).await
    }

    /// Begins a backup under a new id, once.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn begin_backup(&self, id: &str, keep_s: u64) -> Result<(), ApiError> {
        let route = format!("{BACKUPS}?id={}&keep={keep_s}", encode_query(id));
        self.json::<Value>(Method::POST, &route).await.map(drop)
    }

    /// Has nothing more kept for a backup.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn release_backup(&self, id: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &format!("{BACKUPS}/{}", encode_query(id)), None).await.map(drop)
    }

    /// Has a part of a backup stored in a volume; without a number what the backup is, which comes last. Gives its volume and bytes.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn store_backup_part(&self, id: &str, part: Option<u64>) -> Result<Value, ApiError> {
        let part = part.map(|part| format!("?part={part}")).unwrap_or_default();
        self.json(Method::POST, &format!("{BACKUPS}/{}/volumes{part}", encode_query(id))).await
    }

    /// A piece of a backup from a byte on; empty behind its end.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn backup_rows(&self, id: &str, from: u64) -> Result<Vec<u8>, ApiError> {
        self.bytes(&format!("{BACKUPS}/{}/rows?from={from}", encode_query(id))).await
    }
}
