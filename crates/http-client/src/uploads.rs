//! Resumable uploads, sent in numbered chunks.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::ContentHash;
use http::Method;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use serde::Deserialize;
use serde_json::{Value, json};

use super::client::{Client, Stored};
use super::copies::READ_BYTES_PER_SECOND_MIN;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

/// An unfinished upload.
#[derive(Debug, Clone, Deserialize)]
pub struct Ongoing {
    /// The upload's id.
    pub upload_id: String,
    /// The destination path.
    pub path: String,
    /// Total size in bytes, if known.
    pub total_size: Option<u64>,
    /// Chunk size in bytes, or `None` if the upload does not use numbered chunks.
    pub chunk_size: Option<u64>,
    /// Bytes received so far.
    pub received_bytes: u64,
}

/// A chunk that the server has received.
#[derive(Debug, Clone, Deserialize)]
pub struct ChunkHash {
    /// The chunk's zero-based number.
    pub number: usize,
    /// SHA-256 of the chunk.
    pub sha256: String,
}

#[derive(Deserialize)]
struct ChunksPage {
    chunks: Vec<ChunkHash>,
    next: Option<u32>,
}

impl Client {
    /// Starts an upload of `size` bytes in chunks of `chunk` bytes, and returns its id.
    pub async fn begin_upload(
        &self,
        path: &RemotePath,
        (size, chunk): (u64, u64),
        content_type: Option<&str>,
    ) -> Result<String, ApiError> {
        let wanted = json!({
            "path": path.as_str(), "total_size": size, "chunk_size": chunk, "content_type": content_type,
        });
        self.begin(&wanted).await
    }

    /// Starts an upload of unknown size in 8 MiB chunks, and returns its id. It expires after `ttl` without
    /// data.
    pub async fn begin_stream_upload(
        &self,
        path: &RemotePath,
        ttl: Duration,
        content_type: Option<&str>,
    ) -> Result<String, ApiError> {
        self.begin(&json!({ "path": path.as_str(), "ttl": ttl.as_secs(), "content_type": content_type }))
            .await
    }

    async fn begin(&self, wanted: &Value) -> Result<String, ApiError> {
        let begun = self.change(Method::POST, routes::BEGIN_UPLOAD, Some(wanted)).await?;
        match begun.get("upload_id").and_then(Value::as_str) {
            Some(id) => Ok(id.to_owned()),
            None => Err(ApiError::Answer { what: routes::BEGIN_UPLOAD.into(), cause: "it has no id".into() }),
        }
    }

    /// Returns a page of the unfinished uploads in the tree that contains `path`: the caller's, or `all`.
    pub async fn uploads(&self, path: &str, all: bool, after: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &routes::uploads(path, all, after)).await
    }

    /// Returns one unfinished upload.
    pub async fn upload(&self, id: &str) -> Result<Ongoing, ApiError> {
        self.json(Method::GET, &routes::upload(id)).await
    }

    /// Returns the hashes of the received chunks, keyed by chunk number.
    pub async fn chunks_of_upload(&self, id: &str) -> Result<BTreeMap<usize, String>, ApiError> {
        let (mut all, mut after) = (BTreeMap::new(), String::new());
        loop {
            let route = format!("{}/chunks?limit=10000{after}", routes::upload(id));
            let page: ChunksPage = self.json(Method::GET, &route).await?;
            all.extend(page.chunks.into_iter().map(|chunk| (chunk.number, chunk.sha256)));
            match page.next {
                Some(next) => after = format!("&after={next}"),
                None => return Ok(all),
            }
        }
    }

    /// Uploads one chunk. Sending it again is harmless.
    pub async fn send_chunk(
        &self,
        id: &str,
        number: usize,
        (bytes, hash): (Bytes, ContentHash),
    ) -> Result<(), ApiError> {
        let route = routes::upload_chunk(id, number);
        self.with_retries(|| async {
            let request = self.request(Method::PUT, &route).header("x-haystore-sha256", hash.to_string());
            let request = request.header(CONTENT_TYPE, "application/octet-stream");
            self.send_whole(request, bytes.clone()).await.map(drop)
        })
        .await
    }

    /// Completes an upload and makes the file visible, provided that its chunks have the content hash `hash`.
    /// The file's size, `bytes`, sets the timeout, since the server may have to read it. Idempotent.
    pub async fn complete_upload(
        &self,
        id: &str,
        (hash, bytes): (ContentHash, u64),
    ) -> Result<Stored, ApiError> {
        let route = format!("{}/complete?etag={hash}", routes::upload(id));
        let reading = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        self.with_retries(|| async {
            let request = self.request(Method::POST, &route).header(CONTENT_LENGTH, "0");
            Ok(Stored::of(self.send_and_wait(request, reading).await?.headers()))
        })
        .await
    }

    /// Aborts an upload.
    pub async fn abort_upload(&self, id: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::upload(id), None).await.map(drop)
    }
}
