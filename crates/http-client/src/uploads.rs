//! Uploads in chunks, which go on where they were interrupted.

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

/// An upload that is under way.
#[derive(Debug, Clone, Deserialize)]
pub struct Ongoing {
    /// What names it.
    pub upload_id: String,
    /// Where its file is to stand.
    pub path: String,
    /// Bytes of the whole, where that is known.
    pub total_size: Option<u64>,
    /// Bytes of a chunk; without them it does not come in numbered ones.
    pub chunk_size: Option<u64>,
    /// Bytes that have come.
    pub received_bytes: u64,
}

/// A chunk that has come.
#[derive(Debug, Clone, Deserialize)]
pub struct ChunkHash {
    /// From 0 on.
    pub number: usize,
    /// Of its bytes.
    pub sha256: String,
}

#[derive(Deserialize)]
struct ChunksPage {
    chunks: Vec<ChunkHash>,
    next: Option<u32>,
}

impl Client {
    /// Begins an upload. Gives its id.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn begin_upload(
        &self,
        path: &RemotePath,
        (size, chunk): (u64, u64),
        content_type: Option<&str>,
    ) -> Result<String, ApiError> {
        let wanted = json!({
            "path": path.as_str(), "total_size": size, "chunk_size": chunk, "content_type": content_type,
        });
        let begun = self.change(Method::POST, routes::BEGIN_UPLOAD, Some(&wanted)).await?;
        match begun.get("upload_id").and_then(Value::as_str) {
            Some(id) => Ok(id.to_owned()),
            None => Err(ApiError::Answer { what: routes::BEGIN_UPLOAD.into(), cause: "it has no id".into() }),
        }
    }

    /// A page of the uploads that are under way into the tree in which a path lies, the caller's or all, as it came.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn uploads(&self, path: &str, all: bool, after: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &routes::uploads(path, all, after)).await
    }

    /// One of them.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn upload(&self, id: &str) -> Result<Ongoing, ApiError> {
        self.json(Method::GET, &routes::upload(id)).await
    }

    /// The hashes of the chunks that have come, by their numbers.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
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

    /// Sends a chunk. One that comes again does no harm.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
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

    /// Makes the file of an upload appear, whose chunks are to have this content hash, and so many bytes: the server may have to read them for it. Asked again it
    /// gives the same answer.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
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

    /// Gives an upload up.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn abort_upload(&self, id: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::upload(id), None).await.map(drop)
    }
}
