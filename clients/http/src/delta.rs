//! Stores a file of which only the changed chunks are sent. The others come from a stored file, the *base*.

use std::time::Duration;

use hay_api as api;
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use http::Method;
use http::header::CONTENT_TYPE;

use super::client::{Client, RESPONSE_TIMEOUT, json_body};
use super::copies::READ_BYTES_PER_SECOND_MIN;
use super::error::ApiError;
use super::remote::RemotePath;
use super::routes;

/// No data has this hash, so an upload's fragments cannot replace the file by a completion.
const UNREACHABLE_HASH: ContentHash = ContentHash([0; 32]);

impl Client {
    /// Returns one page of the chunks of a file's current version, and whether it can be a base.
    pub async fn base_chunks_page(
        &self,
        path: &RemotePath,
        after: Option<u64>,
    ) -> Result<api::FileChunkPage, ApiError> {
        self.json(Method::GET, &self.read_route(routes::chunks(path, after))).await
    }

    /// Starts an upload of a file's changed bytes in 8 MiB chunks, and returns its id.
    pub async fn begin_delta_upload(&self, path: &RemotePath, bytes: u64) -> Result<String, ApiError> {
        let request = api::StartUploadRequest {
            path: path.as_str().to_owned(),
            total_size: Some(bytes),
            chunk_size: Some(CHUNK_BYTES_MAX as u64),
            sha256: Some(UNREACHABLE_HASH.to_string()),
            ..Default::default()
        };
        self.begin(&request).await
    }

    /// Starts an upload for [`api::DeltaSource::Chunks`], and returns its id. Each chunk may have any size up to 8 MiB.
    /// The upload expires after `ttl` without data.
    pub async fn begin_chunks_upload(&self, path: &RemotePath, ttl: Duration) -> Result<String, ApiError> {
        let request = api::StartUploadRequest {
            path: path.as_str().to_owned(),
            chunk_size: Some(CHUNK_BYTES_MAX as u64),
            sha256: Some(UNREACHABLE_HASH.to_string()),
            ttl: Some(ttl.as_secs()),
            ..Default::default()
        };
        self.begin(&request).await
    }

    /// Checks that the quotas allow a delta, before its data is sent. Does not retry.
    pub async fn check_delta(&self, request: &api::DeltaRequest) -> Result<(), ApiError> {
        let mut body = request.clone();
        body.dry_run = true;
        let request = self.request(Method::POST, routes::DELTA).header(CONTENT_TYPE, "application/json");
        self.send(request.body(json_body(&body)).timeout(RESPONSE_TIMEOUT)).await.map(drop)
    }

    /// Publishes a file that consists of ranges of a base and of an upload.
    pub async fn write_delta(&self, request: &api::DeltaRequest) -> Result<api::Entry, ApiError> {
        self.send_delta(routes::DELTA, request).await
    }

    /// Like [`Client::write_delta`], but the server may abort the upload, so that its chunks never count twice against a
    /// quota. The caller must still abort it, and accept `not_found`.
    pub async fn write_last_delta(&self, request: &api::DeltaRequest) -> Result<api::Entry, ApiError> {
        self.send_delta(&format!("{}?last_use=true", routes::DELTA), request).await
    }

    async fn send_delta(&self, route: &str, request: &api::DeltaRequest) -> Result<api::Entry, ApiError> {
        let bytes = request.parts.iter().map(|part| part.length).fold(0, u64::saturating_add);
        let read_time = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        self.send_mutation(Method::POST, route, json_body(request), read_time).await
    }
}
