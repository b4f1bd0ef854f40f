//! Stores a file of which only the changed chunks are sent. The others come from a stored file, the *base*.

use std::time::Duration;

use hay_api as api;
use hay_common::ids::ContentHash;
use hay_common::limits::{CHUNK_BYTES_MAX, LIST_PAGE_MAX};

use super::client::Client;
use super::copies::READ_BYTES_PER_SECOND_MIN;
use super::error::ApiError;
use super::remote::RemotePath;
use super::routes::{Route, route};

/// No data has this hash, so an upload's fragments cannot replace the file by a completion.
const UNREACHABLE_HASH: ContentHash = ContentHash([0; 32]);

impl Client {
    /// Returns one page of the chunks of a file's current version, and whether it can be a base.
    pub async fn base_chunks_page(
        &self,
        path: &RemotePath,
        after: Option<u64>,
    ) -> Result<api::FileChunkPage, ApiError> {
        let page = route(&api::LIST_FILE_CHUNKS).at(path.as_str()).query("limit", LIST_PAGE_MAX);
        self.call(page.optional("after", after).flag("ciphertext", self.reads_ciphertext())).await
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
        self.call_once(route(&api::WRITE_DELTA).json(&body).expecting()).await
    }

    /// Publishes a file that consists of ranges of a base and of an upload.
    pub async fn write_delta(&self, request: &api::DeltaRequest) -> Result<api::Entry, ApiError> {
        self.mutate(delta_route(request)).await
    }

    /// Like [`Client::write_delta`], but the server may abort the upload, so that its chunks never count twice against a
    /// quota. The caller must still abort it, and accept `not_found`.
    pub async fn write_last_delta(&self, request: &api::DeltaRequest) -> Result<api::Entry, ApiError> {
        self.mutate(delta_route(request).query("last_use", true)).await
    }
}

fn delta_route(request: &api::DeltaRequest) -> Route<(), api::Entry> {
    let bytes = request.parts.iter().map(|part| part.length).fold(0, u64::saturating_add);
    route(&api::WRITE_DELTA).json(request).taking(Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN))
}
