//! How contents are kept at rest, and how they are cut.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::{RemotePath, encode_query};

impl Client {
    /// How contents are kept that come to a path.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn encryption(&self, path: &RemotePath) -> Result<Value, ApiError> {
        let route = format!("{}?path={}", routes::ENCRYPTION, encode_query(path.as_str()));
        self.json(Method::GET, &route).await
    }

    /// Says how they are kept in a directory; without `encryption`: as above it.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn set_encryption(
        &self,
        path: &RemotePath,
        encryption: Option<&str>,
    ) -> Result<Value, ApiError> {
        let wanted = json!({ "path": format!("/{}", path.as_str()), "encryption": encryption });
        self.change(Method::PUT, routes::ENCRYPTION, Some(&wanted)).await
    }

    /// How files are cut that come to a path.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn chunking(&self, path: &RemotePath) -> Result<Value, ApiError> {
        let route = format!("{}?path={}", routes::CHUNKING, encode_query(path.as_str()));
        self.json(Method::GET, &route).await
    }

    /// Says how they are cut in a directory; without `chunking`: as above it.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn set_chunking(&self, path: &RemotePath, chunking: Option<&str>) -> Result<Value, ApiError> {
        let wanted = json!({ "path": format!("/{}", path.as_str()), "chunking": chunking });
        self.change(Method::PUT, routes::CHUNKING, Some(&wanted)).await
    }

    /// How contents are kept in the cluster, and which master keys are needed.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn encryption_status(&self) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}/status", routes::ENCRYPTION)).await
    }

    /// Has all open with the newest master key.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn rotate_master_key(&self) -> Result<Value, ApiError> {
        self.change(Method::POST, &format!("{}/rotate", routes::ENCRYPTION), None).await
    }
}
