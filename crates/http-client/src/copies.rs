//! Server-side copy, append and concatenation.

use std::time::Duration;

use hay_common::ids::ContentHash;
use http::Method;
use http::header::CONTENT_LENGTH;
use sha2::{Digest, Sha256};

use super::client::{Client, PutBody, Stored};
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

const SOURCE: &str = "x-haystore-copy-source";
/// Timeouts assume that the server reads source data at least this fast.
pub(super) const READ_BYTES_PER_SECOND_MIN: u64 = 8 << 20;

impl Client {
    /// Copies a file on the server, replacing any file at `to`. The file's size, `bytes`, sets the timeout.
    pub async fn copy(&self, from: &RemotePath, to: &RemotePath, bytes: u64) -> Result<Stored, ApiError> {
        let (key, source) = (self.idempotency_key(), format!("/{}", from.encoded()));
        let (route, reading) = (routes::file(to), Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN));
        self.with_retries(|| async {
            let request = self.request(Method::PUT, &route).header("idempotency-key", &key);
            let request = request.header(SOURCE, &source).header(CONTENT_LENGTH, "0");
            Ok(Stored::of(self.send_and_wait(request, reading).await?.headers()))
        })
        .await
    }

    /// Makes one attempt to append to a file, creating it if it does not exist.
    ///
    /// # Errors
    /// As [`Client::put_once`].
    pub async fn append_once(&self, path: &RemotePath, key: &str, body: PutBody) -> Result<Stored, ApiError> {
        let route = format!("{}?append=true", routes::file(path));
        let mut request = self.request(Method::PATCH, &route).header("idempotency-key", key);
        if let PutBody::Whole(bytes) = &body {
            let digest = ContentHash(Sha256::digest(bytes).into());
            request = request.header("x-haystore-sha256", digest.to_string());
        }
        self.send_body(request, body).await
    }

    /// Concatenates files on the server and returns the new entry. Their total size, `bytes`, sets the
    /// timeout.
    pub async fn concat(
        &self,
        to: &RemotePath,
        parts: &[RemotePath],
        bytes: u64,
    ) -> Result<serde_json::Value, ApiError> {
        let parts: Vec<_> = parts.iter().map(|part| serde_json::json!({ "path": part.as_str() })).collect();
        let wanted = serde_json::json!({ "path": to.as_str(), "parts": parts });
        let reading = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        self.change_and_wait(Method::POST, routes::CONCAT, Some(&wanted), reading).await
    }
}
