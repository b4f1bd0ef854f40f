//! Server-side copy, append and concatenation.

use std::time::Duration;

use hay_api as api;
use hay_common::error::ErrorCode;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use http::header::{CONTENT_LENGTH, IF_NONE_MATCH};

use super::client::Client;
use super::error::ApiError;
use super::files::{Attributes, PutBody, Stored};
use super::routes::route;
use crate::remote::RemotePath;

const COPY_SOURCE_HEADER: &str = "x-haystore-copy-source";
/// Timeouts assume that the server reads source data at least this fast.
pub(super) const READ_BYTES_PER_SECOND_MIN: u64 = 8 << 20;

impl Client {
    /// Copies a file on the server, replacing any file at `to`. The file's size, `bytes`, sets the timeout.
    pub async fn copy(&self, from: &RemotePath, to: &RemotePath, bytes: u64) -> Result<Stored, ApiError> {
        self.put_copy(from, to, bytes, false).await
    }

    /// Like [`Client::copy`], but returns `None` if a file exists at `to`. The server checks that in the
    /// commit that creates the copy.
    pub async fn copy_if_absent(
        &self,
        from: &RemotePath,
        to: &RemotePath,
        bytes: u64,
    ) -> Result<Option<Stored>, ApiError> {
        match self.put_copy(from, to, bytes, true).await {
            Err(error) if error.code() == Some(ErrorCode::PreconditionFailed) => Ok(None),
            copied => copied.map(Some),
        }
    }

    async fn put_copy(
        &self,
        from: &RemotePath,
        to: &RemotePath,
        bytes: u64,
        must_be_new: bool,
    ) -> Result<Stored, ApiError> {
        let (key, source) = (self.idempotency_key(), format!("/{}", from.encoded()));
        let route = route(&api::WRITE_FILE).at(to.as_str());
        let read_time = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        self.with_retries(|| async {
            let mut request = self.request(&route).header("idempotency-key", &key);
            if must_be_new {
                request = request.header(IF_NONE_MATCH, "*");
            }
            let request = request.header(COPY_SOURCE_HEADER, &source).header(CONTENT_LENGTH, "0");
            Ok(Stored::from_headers(self.send_slow(request, read_time).await?.headers()))
        })
        .await
    }

    /// Replaces the attributes of a file, provided that it still has the hash in `content`, a hash and a size.
    pub async fn set_attributes(
        &self,
        path: &RemotePath,
        content: (ContentHash, u64),
        attributes: &Attributes,
    ) -> Result<api::Entry, ApiError> {
        let (etag, bytes) = content;
        // Unlike a copy, a concatenation inherits no attributes.
        let (path, if_match) = (path.as_str().to_owned(), Some(format!("\"{etag}\"")));
        let parts = vec![api::ConcatPart { path: Some(path.clone()), if_match, ..Default::default() }];
        let Attributes { content_type, metadata } = attributes.clone();
        let request = api::ConcatRequest { path, parts, content_type, metadata };
        let read_time = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        self.mutate(route(&api::JOIN_FILES).json(&request).taking(read_time)).await
    }

    /// Makes one attempt to append to a file, creating it if it does not exist.
    ///
    /// # Errors
    /// As [`Client::put_once`].
    pub async fn append_once(&self, path: &RemotePath, key: &str, body: PutBody) -> Result<Stored, ApiError> {
        let route = route(&api::CHANGE_FILE).at(path.as_str()).query("append", true);
        let mut request = self.request(&route).header("idempotency-key", key);
        if let PutBody::Buffered(bytes) = &body {
            let digest = ContentHash(Sha256::digest(bytes));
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
    ) -> Result<api::Entry, ApiError> {
        let part = |part: &RemotePath| api::ConcatPart {
            path: Some(part.as_str().to_owned()),
            ..Default::default()
        };
        let request = api::ConcatRequest {
            path: to.as_str().to_owned(),
            parts: parts.iter().map(part).collect(),
            content_type: None,
            metadata: Default::default(),
        };
        let read_time = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        self.mutate(route(&api::JOIN_FILES).json(&request).taking(read_time)).await
    }
}
