//! Small JSON request bodies.

use hay_common::error::ErrorCode;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;

use crate::limits::{BODY_RATE_WINDOW, DRAINED_BODY_BYTES_MAX, HTTP_JSON_BYTES_MAX};
use crate::message::reply::HttpError;
use crate::message::unread::RequestBody;

/// Reads and parses a JSON body. Authenticate the caller first, so that the gateway never waits for an
/// unauthenticated client.
///
/// # Errors
/// Returns `too_large`, `too_slow` or `incomplete_body`, or `invalid_argument` with the parse error.
pub(crate) async fn read<T: DeserializeOwned>(body: RequestBody) -> Result<T, HttpError> {
    read_up_to(body, HTTP_JSON_BYTES_MAX).await
}

/// Like [`read`], for a route with its own size limit.
pub(crate) async fn read_up_to<T: DeserializeOwned>(
    body: RequestBody,
    bytes_max: usize,
) -> Result<T, HttpError> {
    parse(&bytes_up_to(body, bytes_max).await?)
}

/// Parses a body that has been read.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HttpError> {
    serde_json::from_slice(bytes)
        .map_err(|error| HttpError::new(ErrorCode::InvalidArgument, format!("invalid JSON body: {error}")))
}

/// Reads a small body without parsing it.
///
/// # Errors
/// Returns `too_large`, `too_slow` or `incomplete_body`.
pub(crate) async fn bytes(body: RequestBody) -> Result<Vec<u8>, HttpError> {
    bytes_up_to(body, HTTP_JSON_BYTES_MAX).await
}

/// Like [`bytes`], for a route with its own size limit.
pub(crate) async fn bytes_up_to(body: RequestBody, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    let timed_out = |_| HttpError::new(ErrorCode::TooSlow, "timed out waiting for the end of the body");
    tokio::time::timeout(BODY_RATE_WINDOW, collect_limited(body, bytes_max)).await.map_err(timed_out)?
}

async fn collect_limited(mut body: RequestBody, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    let (mut bytes, mut length) = (Vec::new(), 0);
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|_| HttpError::new(ErrorCode::IncompleteBody, "the body ended early").closing())?;
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if length <= bytes_max {
            bytes.extend_from_slice(&data);
        } else if length > DRAINED_BODY_BYTES_MAX {
            // Up to this limit the excess is drained, so that a client that is still sending sees the
            // response instead of a reset.
            return Err(too_large(bytes_max).closing());
        }
    }
    if length > bytes_max { Err(too_large(bytes_max)) } else { Ok(bytes) }
}

fn too_large(bytes_max: usize) -> HttpError {
    HttpError::new(ErrorCode::TooLarge, format!("the JSON body exceeds the limit of {bytes_max} bytes"))
}
