//! Resumable uploads, sent in numbered chunks.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hay_api as api;
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};

use super::client::{Client, RESPONSE_TIMEOUT};
use super::copies::READ_BYTES_PER_SECOND_MIN;
use super::error::ApiError;
use super::files::{Attributes, Stored};
use super::routes::route;
use crate::remote::RemotePath;

const WANT_MD5: &str = "x-haystore-want-md5";

impl Client {
    /// Starts an upload and returns its id. `sizes` are those of the file and of a chunk, in bytes.
    pub async fn begin_upload(
        &self,
        path: &RemotePath,
        sizes: (u64, u64),
        attributes: Option<&Attributes>,
    ) -> Result<String, ApiError> {
        let (size, chunk_size) = sizes;
        let Attributes { content_type, metadata } = attributes.cloned().unwrap_or_default();
        let request = api::StartUploadRequest {
            path: path.as_str().to_owned(),
            total_size: Some(size),
            chunk_size: Some(chunk_size),
            content_type,
            metadata,
            ..Default::default()
        };
        self.begin(&request).await
    }

    /// Starts an upload of unknown size in 8 MiB chunks, and returns its id. It expires after `ttl` without
    /// data.
    pub async fn begin_stream_upload(
        &self,
        path: &RemotePath,
        ttl: Duration,
        attributes: Option<&Attributes>,
    ) -> Result<String, ApiError> {
        self.begin_stream_upload_in(path, CHUNK_BYTES_MAX as u64, ttl, attributes).await
    }

    /// Like [`Client::begin_stream_upload`], with chunks of `chunk_bytes`.
    pub async fn begin_stream_upload_in(
        &self,
        path: &RemotePath,
        chunk_bytes: u64,
        ttl: Duration,
        attributes: Option<&Attributes>,
    ) -> Result<String, ApiError> {
        let Attributes { content_type, metadata } = attributes.cloned().unwrap_or_default();
        let request = api::StartUploadRequest {
            path: path.as_str().to_owned(),
            chunk_size: Some(chunk_bytes),
            ttl: Some(ttl.as_secs()),
            content_type,
            metadata,
            ..Default::default()
        };
        self.begin(&request).await
    }

    pub(super) async fn begin(&self, request: &api::StartUploadRequest) -> Result<String, ApiError> {
        Ok(self.mutate(route(&api::BEGIN_UPLOAD).json(request)).await?.upload_id)
    }

    /// Returns a page of the caller's unfinished uploads to the tenant or namespace that contains `path`.
    /// With `all`, includes those of other callers.
    pub async fn uploads(&self, path: &str, all: bool, after: &str) -> Result<api::UploadPage, ApiError> {
        self.call(route(&api::LIST_UPLOADS).query("path", path).query("all", all).query("after", after)).await
    }

    /// Returns one unfinished upload.
    pub async fn upload(&self, id: &str) -> Result<api::Upload, ApiError> {
        self.call(route(&api::GET_UPLOAD).at(id)).await
    }

    /// Whether the gateway wants the MD5 of an upload's file. See [`Client::complete_upload_with_md5`].
    pub async fn wants_md5(&self, id: &str) -> Result<bool, ApiError> {
        self.status_has_header(id, WANT_MD5).await
    }

    /// Whether an open upload is of the kind that [`Client::begin_chunks_upload`] starts.
    pub async fn has_stated_chunks(&self, id: &str) -> Result<bool, ApiError> {
        self.status_has_header(id, "x-haystore-stated-chunks").await
    }

    async fn status_has_header(&self, id: &str, name: &str) -> Result<bool, ApiError> {
        let route = route(&api::GET_UPLOAD).at(id);
        let send = || self.send(self.request(&route).timeout(RESPONSE_TIMEOUT));
        let response = self.with_retries(send).await?;
        Ok(response.headers().contains_key(name))
    }

    /// Returns the hashes of the received chunks, keyed by chunk number.
    pub async fn received_chunks(&self, id: &str) -> Result<BTreeMap<usize, String>, ApiError> {
        let (mut all, mut after) = (BTreeMap::new(), None);
        loop {
            let chunks = route(&api::LIST_CHUNKS).at(id).query("limit", 10_000);
            let page = self.call(chunks.optional("after", after)).await?;
            all.extend(page.chunks.into_iter().map(|chunk| (chunk.number as usize, chunk.sha256)));
            after = page.next;
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Uploads one chunk. Sending it again is harmless. The caller should state the MD5 at completion, or the gateway
    /// must read the file for it.
    pub async fn send_chunk(
        &self,
        id: &str,
        number: usize,
        chunk: (Bytes, ContentHash),
    ) -> Result<(), ApiError> {
        let (bytes, hash) = chunk;
        let route = route(&api::WRITE_CHUNK).at(id).at(number);
        self.with_retries(|| async {
            let request = self.request(&route).header("x-haystore-sha256", hash.to_string());
            let request = request.header(CONTENT_TYPE, "application/octet-stream").header(WANT_MD5, "?0");
            self.send_buffered(request, bytes.clone()).await.map(drop)
        })
        .await
    }

    /// Completes an upload and makes the file visible, provided that its chunks have the content hash `hash`.
    /// The size in `content` sets the timeout, since the server may have to read it. Idempotent.
    pub async fn complete_upload(&self, id: &str, content: (ContentHash, u64)) -> Result<Stored, ApiError> {
        let (hash, bytes) = content;
        self.complete_upload_with_md5(id, hash, bytes, None).await
    }

    /// Like [`Client::complete_upload`], and states the file's MD5, which S3 reports as its ETag.
    pub async fn complete_upload_with_md5(
        &self,
        id: &str,
        hash: ContentHash,
        bytes: u64,
        md5: Option<[u8; 16]>,
    ) -> Result<Stored, ApiError> {
        let md5 = md5.map(|md5| format!("{:032x}", u128::from_be_bytes(md5)));
        let route = route(&api::COMPLETE_UPLOAD).at(id).query("etag", hash).optional("md5", md5);
        let read_time = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        self.with_retries(|| async {
            let request = self.request(&route).header(CONTENT_LENGTH, "0");
            Ok(Stored::from_headers(self.send_slow(request, read_time).await?.headers()))
        })
        .await
    }

    /// Aborts an upload.
    pub async fn abort_upload(&self, id: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::ABORT_UPLOAD).at(id)).await
    }
}
