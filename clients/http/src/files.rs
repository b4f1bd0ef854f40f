//! Stores, removes, renames and inspects files and directories.

use std::collections::BTreeMap;

use bytes::Bytes;
use hay_api as api;
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_common::limits::CDC_CHUNK_BYTES_MIN;
use hay_common::model::EntryKind;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderMap, IF_NONE_MATCH, LAST_MODIFIED};
use percent_encoding::percent_decode_str;
use reqwest::RequestBuilder;

use super::bandwidth::ThrottledBody;
use super::body::PieceBody;
use super::client::{Client, IDEMPOTENCY_KEY, RESPONSE_TIMEOUT};
use super::error::ApiError;
use super::routes::route;
use super::stat::Stat;
use crate::limits::ERROR_BYTES_MAX;
use crate::remote::RemotePath;

const META_PREFIX: &str = "x-haystore-meta-";
const TYPE_HEADER: &str = "x-haystore-type";
const LINK_HEADER: &str = "x-haystore-link";
const REVOCABLE_HEADER: &str = "x-haystore-revocable";
/// Request header that asks for the ETag the body would have if stored in fixed 8 MiB chunks. The client can
/// compute that ETag itself, and so verify an upload that the server chunks differently.
const WANT_SENT_ETAG: &str = "x-haystore-want-sent-etag";
/// Response header with that ETag.
const SENT_ETAG: &str = "x-haystore-sent-etag";

/// The body of a PUT.
pub enum PutBody {
    /// An in-memory body, which can be sent again.
    Buffered(Bytes),
    /// A streamed body. Only its producer can retry.
    Streamed(PieceBody),
}

/// What is stored with a file besides its data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes {
    /// Without one, the server returns the file as `application/octet-stream`.
    pub content_type: Option<String>,
    /// User metadata, keyed by lower-case name.
    pub metadata: BTreeMap<String, String>,
}

impl Attributes {
    /// The values are passed as bytes, because a header made from a string must be ASCII.
    pub(super) fn add_to(&self, mut request: RequestBuilder) -> RequestBuilder {
        if let Some(content_type) = &self.content_type {
            request = request.header(CONTENT_TYPE, content_type.as_bytes());
        }
        for (name, value) in &self.metadata {
            request = request.header(format!("{META_PREFIX}{name}"), value.as_bytes());
        }
        request
    }
}

/// The result of storing a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The content hash that the server computed with the client's chunk boundaries, for verifying the
    /// upload. The stored file may be chunked differently and have another ETag.
    pub etag: Option<ContentHash>,
}

impl Stored {
    pub(super) fn from_headers(headers: &HeaderMap) -> Self {
        Self { etag: parse_etag_header(headers, SENT_ETAG).or_else(|| etag_of(headers)) }
    }
}

impl Client {
    /// Stores a file from memory, replacing any file at `path`. Missing parent directories are created.
    pub async fn put(&self, path: &RemotePath, bytes: Bytes) -> Result<Stored, ApiError> {
        let key = self.idempotency_key();
        self.with_retries(|| self.put_once(path, &key, None, PutBody::Buffered(bytes.clone()))).await
    }

    /// Makes one attempt to store a file. `key` is the idempotency key.
    ///
    /// # Errors
    /// Does not retry. Use [`ApiError::is_transient`] to decide whether to call again.
    pub async fn put_once(
        &self,
        path: &RemotePath,
        key: &str,
        attributes: Option<&Attributes>,
        body: PutBody,
    ) -> Result<Stored, ApiError> {
        let route = route(&api::WRITE_FILE).at(path.as_str());
        let mut request = self.request(&route).header(IDEMPOTENCY_KEY, key);
        if let Some(attributes) = attributes {
            request = attributes.add_to(request);
        }
        self.send_body(request, body).await
    }

    /// Makes one attempt to send a file's contents.
    pub(super) async fn send_body(
        &self,
        mut request: RequestBuilder,
        body: PutBody,
    ) -> Result<Stored, ApiError> {
        let is_empty = match &body {
            PutBody::Buffered(bytes) => bytes.is_empty(),
            PutBody::Streamed(pieces) => pieces.remaining() == Some(0),
        };
        if is_empty {
            // An empty body would otherwise be sent without a length, which the server cannot distinguish
            // from a missing one.
            request = request.header(CONTENT_LENGTH, "0");
        }
        let stall_timeout = self.stall_timeout();
        let response = match body {
            // The server may split a body of this size into content-defined chunks.
            PutBody::Buffered(bytes) if bytes.len() > CDC_CHUNK_BYTES_MIN => {
                self.send_buffered(request.header(WANT_SENT_ETAG, "?1"), bytes).await?
            }
            PutBody::Buffered(bytes) => self.send_buffered(request, bytes).await?,
            // A stream has no overall timeout, only a limit on stalls.
            PutBody::Streamed(pieces) => {
                let stall_detector = pieces.stall_detector();
                let request = request.header(WANT_SENT_ETAG, "?1");
                let body = match self.bandwidth() {
                    Some(bandwidth) => reqwest::Body::wrap(ThrottledBody::new(pieces, bandwidth.clone())),
                    None => reqwest::Body::wrap(pieces),
                };
                let (request, url) = self.with_url(request.body(body))?;
                tokio::select! {
                    sent = self.send(request) => sent?,
                    () = stall_detector.stalled(stall_timeout) => return Err(self.timeout_error(&url)),
                }
            }
        };
        Ok(Stored::from_headers(response.headers()))
    }

    /// Creates a directory. Succeeds if it already exists.
    pub async fn make_directory(&self, path: &RemotePath) -> Result<(), ApiError> {
        self.put_directory(path, false).await
    }

    /// Creates a directory that must not exist yet.
    ///
    /// # Errors
    /// Returns `is_directory` if the directory exists, or `not_directory` if a file has the path.
    pub async fn make_new_directory(&self, path: &RemotePath) -> Result<(), ApiError> {
        self.put_directory(path, true).await
    }

    async fn put_directory(&self, path: &RemotePath, must_be_new: bool) -> Result<(), ApiError> {
        let key = self.idempotency_key();
        let route = route(&api::WRITE_FILE).at(path.as_directory().as_str());
        self.with_retries(|| async {
            let mut request = self.request(&route).header(IDEMPOTENCY_KEY, &key);
            if must_be_new {
                request = request.header(IF_NONE_MATCH, "*");
            }
            self.send(request.header(CONTENT_LENGTH, "0").timeout(RESPONSE_TIMEOUT)).await.map(drop)
        })
        .await
    }

    /// Removes a file or directory, including its contents if `recursive`. Returns the number of removed
    /// entries if the server reports it.
    pub async fn remove(&self, path: &RemotePath, recursive: bool) -> Result<Option<u64>, ApiError> {
        let key = self.idempotency_key();
        let route = route(&api::REMOVE_FILE).at(path.as_str()).flag("recursive", recursive);
        let body = self
            .with_retries(|| async {
                let request = self.request(&route).header(IDEMPOTENCY_KEY, &key);
                // The server responds to a recursive delete only after removing everything.
                let stall_timeout = self.stall_timeout() * if recursive { 30 } else { 1 };
                self.body(self.send(request.timeout(stall_timeout)).await?, ERROR_BYTES_MAX).await
            })
            .await?;
        Ok(serde_json::from_slice::<api::RemoveResult>(&body).ok().map(|result| result.removed))
    }

    /// Removes a file or an empty directory. With `etag`, fails with `precondition_failed` if the file has
    /// other content.
    pub async fn remove_if_match(
        &self,
        path: &RemotePath,
        etag: Option<ContentHash>,
    ) -> Result<(), ApiError> {
        let key = self.idempotency_key();
        let route = route(&api::REMOVE_FILE).at(path.as_str());
        self.with_retries(|| async {
            let mut request = self.request(&route).header(IDEMPOTENCY_KEY, &key);
            if let Some(etag) = etag {
                request = request.header(http::header::IF_MATCH, format!("\"{etag}\""));
            }
            self.send(request.timeout(self.stall_timeout())).await.map(drop)
        })
        .await
    }

    /// Renames a file or directory. Returns whether an existing entry was replaced.
    pub async fn rename(&self, from: &RemotePath, to: &RemotePath, replace: bool) -> Result<bool, ApiError> {
        let request =
            api::RenameRequest { from: from.as_str().to_owned(), to: to.as_str().to_owned(), replace };
        Ok(self.mutate(route(&api::RENAME).json(&request)).await?.replaced)
    }

    /// Returns the metadata of a file or directory.
    pub async fn stat(&self, path: &RemotePath) -> Result<Stat, ApiError> {
        let route = route(&api::STAT_FILE).at(path.as_str());
        self.with_retries(|| async {
            match self.send(self.request(&route).timeout(RESPONSE_TIMEOUT)).await {
                // A HEAD response has no body that could name the cause.
                Err(error @ ApiError::Server { status: 503, .. }) => {
                    let cause = self.ready().await.err();
                    Err(cause.filter(|cause| cause.code() == error.code()).unwrap_or(error))
                }
                sent => Ok(stat_from_headers(path, sent?.headers())),
            }
        })
        .await
    }

    /// Replaces a `not_found` of [`Client::stat`], whose response has no body, by one with the server's message. That
    /// names an entry that differs only in its Unicode form.
    pub async fn explain_missing(&self, path: &RemotePath, error: ApiError) -> ApiError {
        if error.code() != Some(ErrorCode::NotFound) || path.as_str().is_ascii() {
            return error;
        }
        self.node(path).await.err().filter(|explained| explained.code() == error.code()).unwrap_or(error)
    }
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

/// Parses the content hash from the `ETag` header.
pub(super) fn etag_of(headers: &HeaderMap) -> Option<ContentHash> {
    parse_etag_header(headers, ETAG.as_str())
}

fn parse_etag_header(headers: &HeaderMap, name: &str) -> Option<ContentHash> {
    let quoted = text(headers, name)?;
    quoted.trim().strip_prefix('"')?.strip_suffix('"')?.parse().ok()
}

fn stat_from_headers(path: &RemotePath, headers: &HeaderMap) -> Stat {
    let is_directory = text(headers, TYPE_HEADER) == Some("directory");
    let metadata: BTreeMap<String, String> = headers
        .iter()
        .filter_map(|(name, value)| {
            let name = name.as_str().strip_prefix(META_PREFIX)?;
            Some((name.to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
        })
        .collect();
    Stat {
        path: path.absolute(),
        kind: if is_directory { EntryKind::Directory } else { EntryKind::File },
        size: text(headers, CONTENT_LENGTH.as_str()).and_then(|v| v.parse().ok()).filter(|_| !is_directory),
        etag: etag_of(headers).map(|hash| hash.to_string()),
        modified: text(headers, LAST_MODIFIED.as_str()).map(str::to_owned),
        content_type: text(headers, CONTENT_TYPE.as_str()).map(str::to_owned).filter(|_| !is_directory),
        metadata,
        link: text(headers, LINK_HEADER)
            .map(|link| percent_decode_str(link).decode_utf8_lossy().into_owned()),
        revocable: headers.contains_key(REVOCABLE_HEADER),
        chunks: None,
    }
}
