//! Checks the limits and framing of a request's headers.

use hay_common::error::ErrorCode;
use http::header::{HOST, TRANSFER_ENCODING};
use http::{HeaderMap, Request, StatusCode, Version};

use super::reply::HttpError;
use crate::limits::{HTTP_HEADER_BYTES_MAX, HTTP_HEADERS_MAX};

/// Checks the limits and framing of a request's headers.
pub(crate) fn check_head<B>(request: &Request<B>) -> Result<(), HttpError> {
    check_headers(request.headers()).and_then(|()| check_message(request))
}

fn check_headers(headers: &HeaderMap) -> Result<(), HttpError> {
    let bytes: usize = headers.iter().map(|(n, v)| n.as_str().len() + v.len() + 4).sum();
    if headers.len() <= HTTP_HEADERS_MAX && bytes <= HTTP_HEADER_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the request exceeds the limit of {HTTP_HEADERS_MAX} headers or {HTTP_HEADER_BYTES_MAX} header bytes"
    );
    Err(HttpError::new(ErrorCode::TooLarge, message)
        .with_status(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
        .closing())
}

/// Rejects what hyper accepts but HTTP/1.1 forbids: a missing or repeated `Host` (RFC 9112, section 3.2).
/// Also rejects unsupported transfer codings.
fn check_message<B>(request: &Request<B>) -> Result<(), HttpError> {
    let headers = request.headers();
    let hosts = headers.get_all(HOST).iter().count();
    if hosts > 1 || (hosts == 0 && request.version() == Version::HTTP_11) {
        let message = "HTTP/1.1 requires exactly one Host header";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message).closing());
    }
    if headers.get_all(TRANSFER_ENCODING).iter().any(|v| !v.as_bytes().eq_ignore_ascii_case(b"chunked")) {
        let message = "only the chunked transfer coding is supported";
        let refusal = HttpError::new(ErrorCode::InvalidArgument, message);
        return Err(refusal.with_status(StatusCode::NOT_IMPLEMENTED).closing());
    }
    Ok(())
}
