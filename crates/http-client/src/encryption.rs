//! Encryption and chunking policies.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::{RemotePath, encode_query};

impl Client {
    /// Returns the encryption policy that applies to a path.
    pub async fn encryption(&self, path: &RemotePath) -> Result<Value, ApiError> {
        let route = format!("{}?path={}", routes::ENCRYPTION, encode_query(path.as_str()));
        self.json(Method::GET, &route).await
    }

    /// Sets a directory's encryption policy. `None` inherits the parent's.
    pub async fn set_encryption(
        &self,
        path: &RemotePath,
        encryption: Option<&str>,
    ) -> Result<Value, ApiError> {
        let wanted = json!({ "path": format!("/{}", path.as_str()), "encryption": encryption });
        self.change(Method::PUT, routes::ENCRYPTION, Some(&wanted)).await
    }

    /// Returns the chunking policy that applies to a path.
    pub async fn chunking(&self, path: &RemotePath) -> Result<Value, ApiError> {
        let route = format!("{}?path={}", routes::CHUNKING, encode_query(path.as_str()));
        self.json(Method::GET, &route).await
    }

    /// Sets a directory's chunking policy. `None` inherits the parent's.
    pub async fn set_chunking(&self, path: &RemotePath, chunking: Option<&str>) -> Result<Value, ApiError> {
        let wanted = json!({ "path": format!("/{}", path.as_str()), "chunking": chunking });
        self.change(Method::PUT, routes::CHUNKING, Some(&wanted)).await
    }

    /// Returns the cluster's encryption policies and the master keys still in use.
    pub async fn encryption_status(&self) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}/status", routes::ENCRYPTION)).await
    }

    /// Rewraps all encryption secrets with the newest master key.
    pub async fn rotate_master_key(&self) -> Result<Value, ApiError> {
        self.change(Method::POST, &format!("{}/rotate", routes::ENCRYPTION), None).await
    }
}
