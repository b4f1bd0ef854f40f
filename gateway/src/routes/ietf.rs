//! IETF resumable uploads: draft-ietf-httpbis-resumable-upload-14, interop version 10.
//!
//! The HTTP/1 server supports only 100 as an interim response, so uploads are never announced with `104`. A
//! client starts with `Upload-Complete: ?0`, usually without a body. A request that sends the whole file is
//! handled as a plain PUT.

use std::sync::Arc;

use hay_api::PARTIAL_UPLOAD_MEDIA_TYPE;
use hay_cluster_client::filer::{Upload, UploadResult, UploadStatus};
use hay_common::error::{ErrorCode, Remedy};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use hyper::body::Body;

use super::ietf_start::{
    COMPLETE, add_limits, begin_partial, complete_header_value, upload_complete, with_upload_complete,
};
use super::put;
use super::table::{HttpRequest, Operation, serve_raw};
use super::uploads::done;
use super::write_reply::{UPLOAD_LENGTH, UPLOAD_OFFSET};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::UPLOAD_TTL_DEFAULT;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::headers::{header_byte_count, header_text};
use crate::message::request::{digest, invalid_argument};
use crate::meters::RouteLabel;
use crate::operations::complete::Completed;
use crate::operations::resumable::{UploadHandle, UploadNote};
use crate::operations::uploads::{append_body, check_offset, finish};
use crate::transfer::ingest::digest::Digest;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_raw!(BEGIN_PARTIAL_UPLOAD, |call| begin(call.app, call.caller, call.params.0, call.request))
            .label(RouteLabel::Put),
        serve_raw!(PARTIAL_UPLOAD_OPTIONS, |call| options(call.app, call.caller)),
        serve_raw!(PARTIAL_UPLOAD_OFFSET, |call| offset(call.app, call.caller, call.params.0)),
        serve_raw!(APPEND_PARTIAL_UPLOAD, |call| append(call.app, call.caller, call.params.0, call.request))
            .label(RouteLabel::Put),
        serve_raw!(CANCEL_PARTIAL_UPLOAD, |call| cancel(call.app, call.caller, call.params.0)),
    ]
}

async fn options(app: &Arc<App>, caller: Authenticated) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    add_limits(&mut reply, Some(UPLOAD_TTL_DEFAULT.as_millis() as u64));
    Ok(reply)
}

async fn begin(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    match upload_complete(&request.head.headers) {
        // The body is the whole file, so handle it as a PUT.
        Some(true) => Box::pin(put::put(app, caller, raw_path, request)).await,
        Some(false) => Box::pin(begin_partial(app, caller, raw_path, request)).await,
        None => Err(invalid_argument(
            "POST starts a resumable upload and requires Upload-Complete: ?0; use PUT for a whole file",
        )
        .into()),
    }
}

async fn offset(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, HttpError> {
    let handle = UploadHandle::authenticate_and_parse(app, caller, name).await?;
    let (is_complete, offset, size, ttl_ms) = match handle.find(app).await? {
        UploadStatus::Open(upload) => {
            let ttl_ms = upload.expires_ms.saturating_sub(app.deps.clock.wall_ms());
            (false, upload.progress.bytes, upload.size, Some(ttl_ms))
        }
        UploadStatus::Done { result: UploadResult::Put(put), .. } => {
            (true, put.entry.size, Some(put.entry.size), None)
        }
        UploadStatus::Done { result: UploadResult::Joined(_), .. } => {
            return Err(HttpError::new(
                ErrorCode::NotFound,
                "the upload no longer exists: it was concatenated into a file",
            ));
        }
    };
    let mut reply = with_upload_complete(reply::empty(StatusCode::NO_CONTENT), is_complete);
    add_limits(&mut reply, ttl_ms);
    let headers = reply.headers_mut();
    headers.insert(UPLOAD_OFFSET, HeaderValue::from(offset));
    if let Some(size) = size {
        headers.insert(UPLOAD_LENGTH, HeaderValue::from(size));
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(reply)
}

async fn append(
    app: &Arc<App>,
    caller: Authenticated,
    name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    // By default, an error concerns the upload and is not the final response for the file.
    Box::pin(append_to(app, UploadHandle::authenticate_and_parse(app, caller, name).await?, request))
        .await
        .map_err(|http_error| match http_error.has_header(&COMPLETE) {
            true => http_error,
            false => http_error.with_header(COMPLETE, complete_header_value(false)),
        })
}

async fn append_to(app: &Arc<App>, handle: UploadHandle, request: HttpRequest) -> Result<Reply, HttpError> {
    let HttpRequest { head, body } = request;
    if header_text(&head.headers, &CONTENT_TYPE)? != Some(PARTIAL_UPLOAD_MEDIA_TYPE) {
        let http_error = HttpError::new(
            ErrorCode::InvalidArgument,
            format!("Content-Type must be {PARTIAL_UPLOAD_MEDIA_TYPE}"),
        );
        return Err(http_error.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    let offset = header_byte_count(&head.headers, &UPLOAD_OFFSET)?
        .ok_or_else(|| invalid_argument("Upload-Offset is missing"))?;
    let is_last =
        upload_complete(&head.headers).ok_or_else(|| invalid_argument("Upload-Complete must be ?0 or ?1"))?;
    let upload = match handle.find(app).await? {
        UploadStatus::Open(upload) => upload,
        // A retry of the final request, whose response was lost.
        UploadStatus::Done { result: UploadResult::Put(put), client_metadata: note, .. }
            if is_last && put.entry.size == offset && body.is_end_stream() =>
        {
            return Ok(with_upload_complete(
                done(Completed::from_stored(put, &note), UploadNote::parse(&note).path),
                true,
            ));
        }
        UploadStatus::Done { .. } => {
            let message = "the upload is already complete";
            return Err(HttpError::new(ErrorCode::UploadConflict, message));
        }
    };
    check_offset(&upload, offset)?;
    let upload =
        record_size(app, &handle, upload, &head.headers, body.size_hint().exact().filter(|_| is_last))
            .await?;
    let path = UploadNote::parse(&upload.client_metadata).path;
    let is_empty = body.is_end_stream();
    let digest = match is_empty {
        true => None,
        false => digest::declared_for_part(&head.headers)?.map(Digest::Sha256),
    };
    let end = match is_empty {
        true => offset,
        false => {
            Box::pin(append_body(app, handle, upload, app.writes.receive(body, head.version), digest)).await?
        }
    };
    if !is_last {
        let mut reply = with_upload_complete(reply::empty(StatusCode::NO_CONTENT), false);
        reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
        return Ok(reply);
    }
    match finish(app, handle, None).await {
        Ok(completed) => Ok(with_upload_complete(done(completed, path), true)),
        // Only an error that requires a different request is final. Others can be retried.
        Err(failure) => {
            let is_final = failure.code.remedy() == Remedy::FixRequest;
            Err(HttpError::from(failure).with_header(COMPLETE, complete_header_value(is_final)))
        }
    }
}

/// Records the total size if the request gives it, either in `Upload-Length` or by being the last.
async fn record_size(
    app: &App,
    handle: &UploadHandle,
    upload: Upload,
    headers: &HeaderMap,
    final_body_bytes: Option<u64>,
) -> Result<Upload, HttpError> {
    let implied_size = final_body_bytes.map(|length| upload.progress.bytes.saturating_add(length));
    let declared = header_byte_count(headers, &UPLOAD_LENGTH)?;
    let sizes = [upload.size, declared, implied_size].into_iter().flatten();
    let Some(size) = sizes.clone().next() else { return Ok(upload) };
    if sizes.into_iter().any(|other| other != size) {
        return Err(invalid_argument("the declared lengths of the upload are inconsistent").into());
    }
    if upload.size.is_none() {
        app.deps.filer.set_upload_size(token(&handle.caller), handle.id, size).await?;
    }
    Ok(Upload { size: Some(size), ..upload })
}

async fn cancel(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, HttpError> {
    let handle = UploadHandle::authenticate_and_parse(app, caller, name).await?;
    handle.abort(app).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
