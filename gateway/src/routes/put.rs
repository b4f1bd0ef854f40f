//! PUT of files and directories.

use std::sync::Arc;

use hay_common::error::ErrorCode;
use hay_common::limits::FILE_BYTES_MAX;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, EXPECT, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, StatusCode, Version};
use hyper::body::Body;

use super::table::{HttpRequest, Operation, serve_raw};
use super::tree::open_for_write;
use super::write_reply::written_entry;
use super::{compose, ietf_start};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::entry::sent_etag_header;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::attributes::parse_attributes;
use crate::message::request::conditions::{Conditions, unsatisfiable_if_match};
use crate::message::request::path::{TreePath, directory_has_no_content};
use crate::message::request::{digest, idempotency};
use crate::meters::RouteLabel;
use crate::operations::copy::Destination;
use crate::operations::entries::make_directory;
use crate::operations::put::PutParams;
use crate::operations::store::{StoreOptions, store_file};

/// With the value `?1`, requests the "sent" ETag: the one that the body would have with fixed-size chunks,
/// which the client can compute itself.
const WANT_SENT_ETAG: &str = "x-haystore-want-sent-etag";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_raw!(WRITE_FILE, |call| put(call.app, call.caller, call.params.0, call.request))
            .label(RouteLabel::Put),
    ]
}

pub(super) async fn put(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    if request.head.headers.contains_key(&compose::SOURCE) {
        return Box::pin(compose::copy(app, caller, raw_path, request)).await;
    }
    match ietf_start::upload_complete(&request.head.headers) {
        None => store(app, caller, raw_path, request).await,
        Some(true) => {
            Ok(ietf_start::with_upload_complete(store(app, caller, raw_path, request).await?, true))
        }
        // A partial body must never be stored as the whole file.
        Some(false) => Box::pin(ietf_start::begin_partial(app, caller, raw_path, request)).await,
    }
}

async fn store(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let HttpRequest { head, body } = request;
    let length = body.size_hint().exact();
    let (path, caller, conditions) = validate(app, caller, raw_path, &head, length).await?;
    if path.is_directory() {
        return put_directory(app, &caller, path, &conditions, &head.headers, length).await;
    }
    let attributes = parse_attributes(&head.headers)?;
    let destination = Destination {
        caller,
        path: path.as_str().to_owned(),
        condition: conditions.to_write_condition(),
        idempotency_key: idempotency::key(&head.headers)?,
    };
    let options = StoreOptions {
        verify_first: head.headers.contains_key(EXPECT),
        sha256: digest::declared(&head.headers)?,
        wants_fixed_chunk_hash: head.headers.get(WANT_SENT_ETAG).is_some_and(|value| value == "?1"),
    };
    let params = PutParams::new(app, destination, attributes);
    let (put, digests) = store_file(app, params, app.writes.receive(body, head.version), options).await?;
    let mut reply = written_entry(put, &path);
    sent_etag_header(digests.fixed_chunk_hash, reply.headers_mut());
    Ok(reply)
}

/// Validates the path and headers before the body is read.
async fn validate(
    app: &App,
    caller: Authenticated,
    raw_path: &str,
    head: &Parts,
    length: Option<u64>,
) -> Result<(TreePath, Authenticated, Conditions), HttpError> {
    let (path, caller) = open_for_write(app, caller, raw_path).await?;
    let conditions = Conditions::parse_for_write(&head.headers)?;
    if head.headers.contains_key(CONTENT_RANGE) {
        // RFC 9110, section 14.4: a partial body must never be stored as the whole file.
        return Err(HttpError::new(
            ErrorCode::InvalidArgument,
            "Content-Range is not supported on PUT; send the whole file",
        ));
    }
    if !path.is_directory() {
        check_length(head, length)?;
    }
    if conditions.is_unsatisfiable() {
        app.whoami(&caller).await?;
        return Err(unsatisfiable_if_match().into());
    }
    Ok((path, caller, conditions))
}

/// Checks that a file's body has a recognisable end, and is not too large.
pub(super) fn check_length(head: &Parts, length: Option<u64>) -> Result<(), HttpError> {
    let is_framed = [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|h| head.headers.contains_key(h));
    if head.version < Version::HTTP_2 && !is_framed {
        // The client may intend the rest of the connection as the body, so do not store an empty file.
        let message =
            "the body length is missing; send Content-Length (even if it is 0) or Transfer-Encoding: chunked";
        let http_error = HttpError::new(ErrorCode::InvalidArgument, message);
        return Err(http_error.with_status(StatusCode::LENGTH_REQUIRED).closing());
    }
    if length.is_some_and(|l| l > FILE_BYTES_MAX) {
        return Err(HttpError::new(
            ErrorCode::TooLarge,
            format!("the file exceeds the limit of {FILE_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

async fn put_directory(
    app: &Arc<App>,
    caller: &Authenticated,
    path: TreePath,
    conditions: &Conditions,
    headers: &HeaderMap,
    length: Option<u64>,
) -> Result<Reply, HttpError> {
    let has_body = length.is_none_or(|l| l > 0);
    if has_body && (headers.contains_key(CONTENT_LENGTH) || length.is_none()) {
        return Err(HttpError::from(directory_has_no_content()).closing());
    }
    let condition = conditions.to_write_condition();
    if !conditions.is_empty() && !condition.if_none_match_any {
        let message = "a directory has no ETag; the only supported precondition is If-None-Match: *";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    }
    if path.is_root() {
        app.whoami(caller).await?;
        return Ok(reply::empty(StatusCode::OK));
    }
    let exist_ok = !condition.if_none_match_any;
    let put = make_directory(app, caller, path.as_str(), exist_ok, idempotency::key(headers)?).await?;
    Ok(written_entry(put, &path))
}
