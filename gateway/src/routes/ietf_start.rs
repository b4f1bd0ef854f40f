//! The start of an IETF resumable upload, which is a PUT or a POST, and the draft's headers.

use std::sync::Arc;

use hay_common::limits::FILE_BYTES_MAX;
use http::header::LOCATION;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use hyper::body::Body;

use super::table::HttpRequest;
use super::tree;
use super::write_reply::{UPLOAD_LENGTH, UPLOAD_OFFSET};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::attributes::parse_attributes;
use crate::message::request::conditions::Conditions;
use crate::message::request::digest;
use crate::message::request::headers::header_byte_count;
use crate::message::request::path::directory_has_no_content;
use crate::message::request::prefix::forwarded_prefix;
use crate::operations::resumable::UploadNote;
use crate::operations::uploads::{UploadParams, append_body, create};
use crate::transfer::ingest::digest::Digest;

pub(super) const COMPLETE: HeaderName = HeaderName::from_static("upload-complete");
const LIMIT: HeaderName = HeaderName::from_static("upload-limit");
/// URL prefix of an upload.
const URL_PREFIX: &str = "/api/partial/";

/// Parses `Upload-Complete`. Any value other than `?0` and `?1` is ignored.
pub(super) fn upload_complete(headers: &HeaderMap) -> Option<bool> {
    match headers.get(COMPLETE)?.as_bytes().trim_ascii() {
        b"?1" => Some(true),
        b"?0" => Some(false),
        _ => None,
    }
}

/// Adds `Upload-Complete` to a response: `?1` if it is the final response for the file.
pub(super) fn with_upload_complete(mut reply: Reply, is_complete: bool) -> Reply {
    reply.headers_mut().insert(COMPLETE, complete_header_value(is_complete));
    reply
}

pub(super) fn complete_header_value(is_complete: bool) -> HeaderValue {
    HeaderValue::from_static(if is_complete { "?1" } else { "?0" })
}

/// Adds `Upload-Limit`. `ttl_ms` is the upload's remaining lifetime.
pub(super) fn add_limits(reply: &mut Reply, ttl_ms: Option<u64>) {
    let age = ttl_ms.map(|ms| format!(", max-age={}", ms / 1000)).unwrap_or_default();
    if let Ok(value) = HeaderValue::try_from(format!("max-size={FILE_BYTES_MAX}{age}")) {
        reply.headers_mut().insert(LIMIT, value);
    }
}

/// Starts an upload. The body, usually empty, is only the first part of the file.
pub(super) async fn begin_partial(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let HttpRequest { head, body } = request;
    let (path, caller) = tree::open_for_write(app, caller, raw_path).await?;
    if path.is_directory() {
        return Err(directory_has_no_content().into());
    }
    let prefix = forwarded_prefix(&head.headers)?;
    let attributes = parse_attributes(&head.headers)?;
    let digest = digest::declared_for_first_part(&head.headers)?.map(Digest::Sha256);
    let params = UploadParams {
        note: UploadNote { path: path.tree_prefix() + path.as_str(), ..UploadNote::default() },
        path: path.into_string(),
        condition: Conditions::parse_for_write(&head.headers)?.to_write_condition(),
        attributes,
        size: header_byte_count(&head.headers, &UPLOAD_LENGTH)?,
        digest: digest::declared_for_file(&head.headers)?,
    };
    let handle = create(app, caller, params).await?;
    let upload = handle.open(app).await?;
    let mut reply = with_upload_complete(reply::empty(StatusCode::CREATED), false);
    if let Ok(location) = HeaderValue::try_from(format!("{prefix}{URL_PREFIX}{}", handle.name())) {
        reply.headers_mut().insert(LOCATION, location);
    }
    add_limits(&mut reply, Some(upload.expires_ms.saturating_sub(app.deps.clock.wall_ms())));
    if !body.is_end_stream() {
        // Only this response gives the client the upload's URL, so report the offset reached instead of an
        // error.
        let end =
            match Box::pin(append_body(app, handle, upload, app.writes.receive(body, head.version), digest))
                .await
            {
                Ok(end) => end,
                Err(_) => handle.open(app).await?.progress.bytes,
            };
        reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_complete_accepts_only_booleans() {
        for (value, expected) in
            [("?1", Some(true)), (" ?0 ", Some(false)), ("1", None), ("true", None), ("?2", None), ("", None)]
        {
            let headers = HeaderMap::from_iter([(COMPLETE, HeaderValue::from_static(value))]);
            assert_eq!(upload_complete(&headers), expected, "{value:?}");
        }
        assert_eq!(upload_complete(&HeaderMap::new()), None);
    }
}
