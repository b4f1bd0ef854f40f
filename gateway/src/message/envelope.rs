//! Rejects request bodies that wrap a file in a form or a content coding, because the gateway would store the
//! wrapper as part of the file.

use hay_common::error::ErrorCode;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::message::reply::HttpError;

/// Checks the headers of a request whose body is file data.
///
/// # Errors
/// Returns 415 for a multipart form or a content coding.
pub(crate) fn check(headers: &HeaderMap) -> Result<(), HttpError> {
    let is_form = |value: &HeaderValue| {
        let media = value.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
        media.trim_ascii().eq_ignore_ascii_case(b"multipart/form-data")
    };
    let is_coding = |value: &HeaderValue| !value.as_bytes().eq_ignore_ascii_case(b"identity");
    let message = if headers.get_all(CONTENT_TYPE).iter().any(is_form) {
        "the body is a form (multipart/form-data), whose envelope would be stored with the file; send only the \
         file's bytes, as `curl -T FILE` does"
    } else if headers.get_all(CONTENT_ENCODING).iter().any(is_coding) {
        "Content-Encoding is not supported; send the bytes that readers should get"
    } else {
        return Ok(());
    };
    Err(HttpError::new(ErrorCode::InvalidArgument, message).with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE))
}
