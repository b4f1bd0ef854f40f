//! Downloads files and ranges. After a lost connection, the download resumes with a range request that is
//! conditional on the file's ETag.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use hay_api as api;
use hay_api::{FileChunk, FileChunkPage};
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use http::StatusCode;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, IF_MATCH, RANGE};
use reqwest::Response;
use tokio::sync::mpsc;

use super::client::Client;
use super::error::ApiError;
use super::files::etag_of;
use super::routes::{Route, route};
use crate::remote::RemotePath;

/// Capacity of the channel between the connection and the consumer. A piece is the result of one socket read.
pub const DOWNLOAD_QUEUE_PIECES: usize = 16;
/// A stream that delivers nothing for this long is considered broken.
pub(super) const STALL_MAX: Duration = Duration::from_secs(60);
/// Response header with the number of chunks, present if there are several.
const CHUNK_COUNT_HEADER: &str = "x-haystore-chunks";

/// A download that delivered the full length. The consumer must verify the bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetched {
    /// The expected content hash.
    pub etag: ContentHash,
    /// Size in bytes.
    pub size: u64,
}

/// A message from a download. `ChunkSizes`, if sent, precedes all `Bytes`.
#[derive(Debug)]
pub enum DownloadEvent {
    /// The chunk sizes of a multi-chunk file, needed to compute its content hash.
    ChunkSizes(Vec<u32>),
    /// The next bytes of the file.
    Bytes(Bytes),
}

struct Progress {
    etag: Option<ContentHash>,
    /// End offset of the requested data, once known.
    end: Option<u64>,
    /// File offset of the next byte.
    offset: u64,
    /// Whether a range was requested rather than the whole file.
    is_range_request: bool,
}

impl Progress {
    /// The `Range` header for the remaining bytes, or `None` for the whole file.
    fn range(&self) -> Option<String> {
        match (self.is_range_request, self.end) {
            (true, Some(end)) => Some(format!("bytes={}-{}", self.offset, end.saturating_sub(1))),
            _ => (self.offset > 0).then(|| format!("bytes={}-", self.offset)),
        }
    }
}

impl Client {
    /// Downloads a file, sending its data to the channel `pieces`.
    ///
    /// # Errors
    /// Returns `Changed` if the file was replaced between attempts, and `Cancelled` if the receiver was
    /// dropped.
    pub async fn fetch(
        &self,
        path: &RemotePath,
        pieces: &mpsc::Sender<DownloadEvent>,
    ) -> Result<Fetched, ApiError> {
        self.fetch_all(path, pieces, Progress { etag: None, end: None, offset: 0, is_range_request: false })
            .await
    }

    /// Downloads a non-empty range of a file whose content hash is `etag`.
    ///
    /// # Errors
    /// As [`Client::fetch`]. Also returns `Changed` if the hash does not match on the first attempt.
    pub async fn fetch_part(
        &self,
        path: &RemotePath,
        part: (ContentHash, Range<u64>),
        pieces: &mpsc::Sender<DownloadEvent>,
    ) -> Result<(), ApiError> {
        let (etag, part) = part;
        let progress =
            Progress { etag: Some(etag), end: Some(part.end), offset: part.start, is_range_request: true };
        self.fetch_all(path, pieces, progress).await.map(drop)
    }

    /// Reads a non-empty range of whichever version is current into memory. Returns that version's content hash, and
    /// the bytes, which the caller must verify.
    ///
    /// # Errors
    /// Returns `Changed` if the file ends before the range starts.
    pub async fn read_current_range(
        &self,
        path: &RemotePath,
        range: Range<u64>,
    ) -> Result<(Option<ContentHash>, Bytes), ApiError> {
        let route = self.read_route(path);
        let header = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
        let length = range.end.saturating_sub(range.start) as usize;
        self.with_retries(|| async {
            let request = self.request(&route).header(RANGE, &header);
            let mut response = match self.send_streaming(request).await {
                Err(error) if error.code() == Some(ErrorCode::RangeNotSatisfiable) => {
                    return Err(ApiError::Changed { path: path.display() });
                }
                other => other?,
            };
            let mut bytes = Vec::with_capacity(length.min(CHUNK_BYTES_MAX));
            while let Some(piece) = self.next_piece(&mut response).await? {
                if bytes.len() + piece.len() > length {
                    return Err(invalid_response(path, "the body is longer than the requested range"));
                }
                self.throttle_download(piece.len()).await;
                bytes.extend_from_slice(&piece);
            }
            Ok((etag_of(response.headers()), bytes.into()))
        })
        .await
    }

    /// Calls `visit` for each chunk of a file whose content hash is `etag`.
    ///
    /// # Errors
    /// Returns `Changed` if the file now has a different hash.
    pub async fn chunks(
        &self,
        path: &RemotePath,
        etag: &str,
        mut visit: impl FnMut(FileChunk),
    ) -> Result<(), ApiError> {
        let mut after = None;
        loop {
            let page = self.chunks_page(path, etag, after).await?;
            page.chunks.into_iter().for_each(&mut visit);
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns one page of the chunks of a file whose content hash is `etag`.
    ///
    /// # Errors
    /// As [`Client::chunks`].
    pub async fn chunks_page(
        &self,
        path: &RemotePath,
        etag: &str,
        after: Option<u64>,
    ) -> Result<FileChunkPage, ApiError> {
        let page = self.base_chunks_page(path, after).await?;
        if page.etag.as_deref().map(|quoted| quoted.trim_matches('"')) != Some(etag) {
            return Err(ApiError::Changed { path: path.display() });
        }
        Ok(page)
    }

    /// Reads the next piece of a body that has no overall timeout.
    pub(super) async fn next_piece(&self, response: &mut Response) -> Result<Option<Bytes>, ApiError> {
        let next = tokio::time::timeout(STALL_MAX, response.chunk()).await;
        let next = next.map_err(|_| self.connection_error(response.url(), "the stream stalled".into()))?;
        next.map_err(|error| self.transport_error(response.url(), &error))
    }

    async fn fetch_all(
        &self,
        path: &RemotePath,
        pieces: &mpsc::Sender<DownloadEvent>,
        mut progress: Progress,
    ) -> Result<Fetched, ApiError> {
        let mut attempt = 0;
        loop {
            let start_offset = progress.offset;
            let error = match self.fetch_rest(path, pieces, &mut progress).await {
                Ok(fetched) => return Ok(fetched),
                // Nothing from the old version has been delivered yet, so start over with the new one.
                Err(ApiError::Changed { .. }) if progress.etag.is_none() && attempt == 0 => {
                    attempt = 1;
                    continue;
                }
                Err(error) => error,
            };
            // An attempt that made progress resets the retry count.
            attempt = if progress.offset > start_offset { 1 } else { attempt + 1 };
            if !self.back_off(&error, attempt).await {
                return Err(error);
            }
        }
    }

    async fn fetch_rest(
        &self,
        path: &RemotePath,
        pieces: &mpsc::Sender<DownloadEvent>,
        progress: &mut Progress,
    ) -> Result<Fetched, ApiError> {
        let mut request = self.request(&self.read_route(path));
        if let Some(etag) = progress.etag {
            request = request.header(IF_MATCH, format!("\"{etag}\""));
        }
        if let Some(range) = progress.range() {
            request = request.header(RANGE, range);
        }
        let mut response = match self.send_streaming(request).await {
            Err(error) if progress.etag.is_some() && error.code() == Some(ErrorCode::PreconditionFailed) => {
                return Err(ApiError::Changed { path: path.display() });
            }
            other => other?,
        };
        let url = response.url().clone();
        let (etag, end) = check_headers(path, &response, progress)?;
        if progress.etag.is_none() && response.headers().contains_key(CHUNK_COUNT_HEADER) {
            let mut sizes = Vec::new();
            self.chunks(path, &etag.to_string(), |chunk| sizes.push(chunk.size)).await?;
            pieces.send(DownloadEvent::ChunkSizes(sizes)).await.map_err(|_| ApiError::Cancelled)?;
        }
        progress.etag = Some(etag);
        progress.end = Some(end);
        while progress.offset < end {
            let piece = self.next_piece(&mut response).await?.ok_or_else(|| {
                self.connection_error(
                    &url,
                    format!("{} ended after {} of {end} bytes", path.display(), progress.offset),
                )
            })?;
            progress.offset += piece.len() as u64;
            if progress.offset > end {
                return Err(invalid_response(path, "the body is longer than Content-Length"));
            }
            self.throttle_download(piece.len()).await;
            pieces.send(DownloadEvent::Bytes(piece)).await.map_err(|_| ApiError::Cancelled)?;
        }
        // Read to the end of the body, so that the connection can be reused.
        let _ = response.chunk().await;
        Ok(Fetched { etag, size: end })
    }

    fn read_route(&self, path: &RemotePath) -> Route<(), api::Binary> {
        route(&api::READ_FILE).at(path.as_str()).flag("ciphertext", self.reads_ciphertext())
    }
}

fn invalid_response(path: &RemotePath, cause: &str) -> ApiError {
    ApiError::InvalidResponse { request: format!("GET {}", path.display()), cause: cause.to_owned() }
}

/// Validates the response headers. Returns the file's content hash and the offset at which the body ends.
fn check_headers(
    path: &RemotePath,
    response: &Response,
    progress: &Progress,
) -> Result<(ContentHash, u64), ApiError> {
    let headers = response.headers();
    let etag = etag_of(headers)
        .ok_or_else(|| invalid_response(path, "the ETag is missing or is not a content hash"))?;
    if progress.etag.is_some_and(|expected| expected != etag) {
        return Err(ApiError::Changed { path: path.display() });
    }
    let length: Option<u64> =
        headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok());
    let length = length.ok_or_else(|| invalid_response(path, "Content-Length is missing"))?;
    let is_range = progress.range().is_some();
    let expected = if is_range { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
    if response.status() != expected {
        return Err(invalid_response(path, &format!("status {} instead of {expected}", response.status())));
    }
    if is_range {
        let start = headers.get(CONTENT_RANGE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if !start.starts_with(&format!("bytes {}-", progress.offset)) {
            return Err(invalid_response(path, "Content-Range does not start at the requested offset"));
        }
    }
    let end = progress.offset.saturating_add(length);
    if progress.end.is_some_and(|expected| expected != end) {
        return Err(invalid_response(path, "the length changed although the ETag did not"));
    }
    Ok((etag, end))
}
