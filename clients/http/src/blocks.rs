//! Transfers a chunk as a delta or compressed: block lists, reads of many ranges, and recipes.
//!
//! Each call returns `None` if the gateway declines the request, and the caller then transfers the whole chunk.

use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hay_api as api;
use hay_blocks::{
    BLOCK_LIST_BYTES_MAX, Block, COMPRESSION_HEADER, CUTTER_NAME, RANGE_BYTES_MAX, RANGES_MAX,
    RANGES_READ_BYTES_MAX, Sample, Step, WORK_HEADER, decode_blocks, decode_frames, encode_recipe,
    framed_bytes_max,
};
use hay_common::codec::Encoder;
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use reqwest::Response;

use super::client::Client;
use super::compression::Compression;
use super::config::is_local;
use super::error::ApiError;
use super::remote::RemotePath;
use super::routes::{RawRoute, route};

/// A chunk, described as ranges of a stored file and new bytes.
#[derive(Debug, Clone)]
pub struct Recipe {
    /// The path and ETag of the file that [`Step::Base`] refers to.
    pub base: Option<(RemotePath, ContentHash)>,
    /// The result of [`hay_blocks::simplify`].
    pub steps: Vec<Step>,
    /// The bytes of all [`Step::New`], in order.
    pub new_bytes: Bytes,
    /// The SHA-256 of the chunk.
    pub hash: ContentHash,
}

/// A result, and what it took to transfer it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Received<T> {
    /// The result.
    pub value: T,
    /// The size of the response bodies.
    pub wire_bytes: u64,
}

impl Client {
    /// Returns the blocks of a non-empty range of at most 8 MiB. Without `etag`, it reads the current version.
    ///
    /// # Errors
    /// Returns `precondition_failed` if the file has another ETag or cannot be a base.
    pub async fn blocks(
        &self,
        path: &RemotePath,
        etag: Option<ContentHash>,
        range: Range<u64>,
    ) -> Result<Option<Received<Vec<Block>>>, ApiError> {
        let length = range.end.saturating_sub(range.start);
        let route = route(&api::LIST_BLOCKS)
            .at(path.as_str())
            .query("cutter", CUTTER_NAME)
            .query("offset", range.start)
            .query("length", length)
            .optional("etag", etag);
        let attempt = || async {
            let response = self.send_streaming(self.request(&route)).await?;
            self.throttled_body(response, BLOCK_LIST_BYTES_MAX).await
        };
        let Some(list) = unless_declined(self.with_retries(attempt).await)? else { return Ok(None) };
        let value = decode_blocks(&list, length).map_err(|cause| invalid_response(&route, cause))?;
        Ok(Some(Received { value, wire_bytes: list.len() as u64 }))
    }

    /// Returns the bytes of `ranges`, joined in order, in as many requests as that takes. They are not verified.
    /// Without `etag`, each request reads the current version.
    ///
    /// # Errors
    /// Returns `precondition_failed` if the file has another ETag.
    pub async fn read_ranges(
        &self,
        path: &RemotePath,
        etag: Option<ContentHash>,
        ranges: &[Range<u64>],
        compression: &Compression,
    ) -> Result<Option<Received<Bytes>>, ApiError> {
        let mut request = api::RangesRequest::default();
        request.path = path.absolute();
        request.etag = etag.map(|etag| etag.to_string());
        let mut data = Vec::new();
        let mut wire_bytes = 0;
        for group in group_ranges(ranges) {
            request.ranges = group;
            request.compress = compression.is_on();
            let attempt = || self.read_ranges_once(&request, compression);
            let Some(received) = unless_declined(self.with_retries(attempt).await)? else {
                compression.record_declined();
                return Ok(None);
            };
            data.extend_from_slice(&received.value);
            wire_bytes += received.wire_bytes;
        }
        Ok(Some(Received { value: data.into(), wire_bytes }))
    }

    async fn read_ranges_once(
        &self,
        ranges: &api::RangesRequest,
        compression: &Compression,
    ) -> Result<Received<Vec<u8>>, ApiError> {
        let plain_bytes: u64 = ranges.ranges.iter().map(|range| range.length).sum();
        let route = route(&api::READ_RANGES).json(ranges);
        let started = compression.now();
        let response = self.send_buffered(self.request(&route), route.json.clone()).await?;
        let headers = response.headers().clone();
        let frames = self.throttled_body(response, framed_bytes_max(plain_bytes as usize)).await?;
        let wire_bytes = frames.len() as u64;
        if ranges.compress {
            let elapsed = compression.now().saturating_sub(started);
            let network_time = self.network_time(elapsed, &headers, wire_bytes);
            let compression_time = reported_time(&headers, COMPRESSION_HEADER);
            compression.record(Sample { plain_bytes, wire_bytes, compression_time, network_time });
        }
        let decoded = run_blocking(move || decode_frames(frames, plain_bytes as usize)).await?;
        let value = decoded.map_err(|cause| invalid_response(&route, cause))?;
        Ok(Received { value, wire_bytes })
    }

    /// Uploads a chunk of at most 8 MiB as a recipe, and returns the bytes sent. Sending it again is harmless.
    ///
    /// # Errors
    /// Returns `precondition_failed` if the base has another ETag or cannot be a base, and `digest_mismatch` if the
    /// recipe gives other bytes.
    pub async fn send_recipe(
        &self,
        id: &str,
        number: usize,
        recipe: &Recipe,
        compression: &Compression,
    ) -> Result<Option<u64>, ApiError> {
        let (body, compression_time) = encode(recipe, compression).await?;
        let wire_bytes = body.len() as u64;
        let mut route = route(&api::WRITE_RECIPE).at(id).at(number);
        if let Some((path, etag)) = &recipe.base {
            route = route.query("base", path.absolute()).query("base_etag", etag);
        }
        let attempt = || async {
            let request = self.request(&route).header("x-haystore-sha256", recipe.hash.to_string());
            let request = request.header(CONTENT_TYPE, "application/x-haystore-recipe");
            let started = compression.now();
            let response = self.send_buffered(request, body.clone()).await?;
            Ok(self.network_time(compression.now().saturating_sub(started), response.headers(), wire_bytes))
        };
        let sent = match self.with_retries(attempt).await {
            // A proxy may close the connection on a body that exceeds its limit.
            Err(ApiError::Connection { reached: true, .. }) => None,
            sent => unless_declined(sent)?,
        };
        let Some(network_time) = sent else {
            compression.record_declined();
            return Ok(None);
        };
        if let Some(compression_time) = compression_time {
            let plain_bytes = recipe.new_bytes.len() as u64;
            compression.record(Sample { plain_bytes, wire_bytes, compression_time, network_time });
        }
        Ok(Some(wire_bytes))
    }

    /// Like [`Client::send_chunk`], but compresses the chunk if that gains time. Returns the bytes sent.
    pub async fn send_chunk_compressed(
        &self,
        id: &str,
        number: usize,
        chunk: (Bytes, ContentHash),
        compression: &Compression,
    ) -> Result<u64, ApiError> {
        let (bytes, hash) = chunk;
        let length = bytes.len();
        let trial = compression.begin_trial();
        // Only a tunnel makes loopback slow, so there one chunk at a time is risked until compression has gained.
        let is_loopback = is_local(self.server()) && self.bandwidth().is_none();
        let may_try = trial.is_some() || !is_loopback || compression.has_gained();
        let may_compress = may_try && compression.is_on() && length <= RANGE_BYTES_MAX;
        if may_compress && Encoder::default().is_promising(&bytes) {
            let steps = vec![Step::New { length: length as u32 }];
            let recipe = Recipe { base: None, steps, new_bytes: bytes.clone(), hash };
            if let Some(wire_bytes) = self.send_recipe(id, number, &recipe, compression).await? {
                return Ok(wire_bytes);
            }
        }
        drop(trial);
        self.send_chunk(id, number, (bytes, hash)).await?;
        Ok(length as u64)
    }

    /// Reads a response at the rate limit. It stops once the body exceeds `bytes_max`, which its parser then refuses.
    async fn throttled_body(&self, mut response: Response, bytes_max: usize) -> Result<BytesMut, ApiError> {
        let mut body = BytesMut::new();
        while body.len() <= bytes_max
            && let Some(piece) = self.next_piece(&mut response).await?
        {
            self.throttle_download(piece.len()).await;
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }

    /// The part of a request's duration that depends on its size. A burst within the rate limit does not shorten it.
    fn network_time(&self, elapsed: Duration, headers: &HeaderMap, wire_bytes: u64) -> Duration {
        let at_limit = self.bandwidth().map(|bandwidth| bandwidth.time_for(wire_bytes)).unwrap_or_default();
        elapsed.saturating_sub(reported_time(headers, WORK_HEADER)).max(at_limit)
    }
}

/// Returns a recipe's body and, if it is compressed, the time that this took.
async fn encode(recipe: &Recipe, compression: &Compression) -> Result<(Bytes, Option<Duration>), ApiError> {
    let recipe = recipe.clone();
    let compression = compression.clone();
    run_blocking(move || {
        let mut encoder = Encoder::default();
        let compresses = compression.is_on() && encoder.is_promising(&recipe.new_bytes);
        let started = compression.now();
        let body = encode_recipe(&recipe.steps, &recipe.new_bytes, compresses.then_some(&mut encoder));
        (body.into(), compresses.then(|| compression.now().saturating_sub(started)))
    })
    .await
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| ApiError::Cancelled)
}

/// Returns `None` for the errors after which the whole chunk can still be transferred. The other route reports the
/// file if it is missing. A gateway may also lack memory, or find the work too large for the tenant's rate limit.
fn unless_declined<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    let is_declined = |error: &ApiError| {
        error.is_proxy_not_found()
            || matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::Overloaded | ErrorCode::TooLarge))
    };
    match result {
        Err(error) if is_declined(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn reported_time(headers: &HeaderMap, name: &str) -> Duration {
    let micros = headers.get(name).and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_micros(micros.unwrap_or(0))
}

fn invalid_response(route: &RawRoute, cause: hay_blocks::Malformed) -> ApiError {
    ApiError::InvalidResponse { request: route.to_string(), cause: cause.to_string() }
}

/// Divides ranges among requests, in order.
fn group_ranges(ranges: &[Range<u64>]) -> Vec<Vec<api::FileRange>> {
    let mut groups = Vec::new();
    let mut group = Vec::new();
    let mut free_bytes = RANGES_READ_BYTES_MAX as u64;
    for range in ranges {
        let mut offset = range.start;
        while offset < range.end {
            let length = free_bytes.min(range.end - offset);
            group.push(api::FileRange { offset, length });
            offset += length;
            free_bytes -= length;
            if free_bytes == 0 || group.len() == RANGES_MAX {
                groups.push(std::mem::take(&mut group));
                free_bytes = RANGES_READ_BYTES_MAX as u64;
            }
        }
    }
    groups.extend(Some(group).filter(|group| !group.is_empty()));
    groups
}
