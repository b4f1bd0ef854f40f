//! Resumable uploads by the tus 1.0 protocol (<https://tus.io/protocols/resumable-upload>) and its
//! extensions.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hay_api::TUS_MEDIA_TYPE;
use hay_cluster_client::filer::{Intent, Upload, UploadResult, UploadStatus};
use hay_common::error::{ErrorCode, Failure};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use hyper::body::Body;

use super::table::{HttpRequest, Operation, RawCall, serve_raw};
use super::tree;
use super::write_reply::{UPLOAD_LENGTH, UPLOAD_OFFSET};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::attributes::parse_attributes;
use crate::message::request::conditions::{Conditions, http_date};
use crate::message::request::headers::{header_byte_count, header_text};
use crate::message::request::invalid_argument;
use crate::message::request::path::{TreePath, directory_has_no_content};
use crate::message::request::prefix::forwarded_prefix;
use crate::meters::RouteLabel;
use crate::operations::resumable::{UploadHandle, UploadNote};
use crate::operations::uploads::{self, UploadParams, append_body, check_offset, create, finish};
use crate::transfer::ingest::digest::Digest;

const TUS_RESUMABLE: HeaderName = HeaderName::from_static("tus-resumable");
const VERSION_HEADER: HeaderName = HeaderName::from_static("tus-version");
const DEFER_LENGTH: HeaderName = HeaderName::from_static("upload-defer-length");
const METADATA: HeaderName = HeaderName::from_static("upload-metadata");
const CONCAT: HeaderName = HeaderName::from_static("upload-concat");
const CHECKSUM: HeaderName = HeaderName::from_static("upload-checksum");
const EXPIRES: HeaderName = HeaderName::from_static("upload-expires");
const OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");

const VERSION: HeaderValue = HeaderValue::from_static("1.0.0");
const EXTENSIONS: &str =
    "creation,creation-with-upload,creation-defer-length,expiration,checksum,termination,concatenation";
/// The status that tus defines for a checksum mismatch.
const CHECKSUM_MISMATCH: u16 = 460;
/// Starts the `Upload-Concat` header of an upload that joins partial ones.
const FINAL_PREFIX: &str = "final;";
/// URL prefix of an upload.
const URL_PREFIX: &str = "/api/tus/";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_raw!(TUS_OPTIONS, |call| options(call.app, call.caller)).alias("/api/tus/"),
        serve_raw!(TUS_CREATE, |call| dispatch(call)).label(RouteLabel::Put),
        serve_raw!(TUS_OFFSET, |call| dispatch(call)),
        serve_raw!(TUS_APPEND, |call| dispatch(call)).label(RouteLabel::Put),
        serve_raw!(TUS_OVERRIDE, |call| dispatch(call)).label(RouteLabel::Put),
        serve_raw!(TUS_TERMINATE, |call| dispatch(call)),
    ]
}

async fn options(app: &Arc<App>, caller: Authenticated) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    let headers = reply.headers_mut();
    headers.insert(TUS_RESUMABLE, VERSION);
    headers.insert(VERSION_HEADER, VERSION);
    let extensions = match caller.narrowing() {
        Some(_) => EXTENSIONS.trim_end_matches(",concatenation"),
        None => EXTENSIONS,
    };
    headers.insert("tus-extension", HeaderValue::from_static(extensions));
    headers.insert("tus-max-size", HeaderValue::from(caller.file_bytes_max()));
    headers.insert("tus-checksum-algorithm", HeaderValue::from_static("sha1,sha256"));
    Ok(reply)
}

/// Dispatches a tus request, and adds the protocol's headers and status codes to the response.
async fn dispatch(call: RawCall<'_>) -> Result<Reply, HttpError> {
    let RawCall { app, caller, params: (name, _), request, .. } = call;
    let verified = app.whoami(&caller).await;
    verified.map_err(|failure| HttpError::from(failure).with_header(TUS_RESUMABLE, VERSION))?;
    let headers = &request.head.headers;
    if header_text(headers, &TUS_RESUMABLE)? != Some("1.0.0") {
        let http_error = HttpError::new(ErrorCode::PreconditionFailed, "send Tus-Resumable: 1.0.0");
        return Err(http_error.with_header(TUS_RESUMABLE, VERSION).with_header(VERSION_HEADER, VERSION));
    }
    let method = match header_text(headers, &OVERRIDE)? {
        Some(method) => {
            method.parse().map_err(|_| invalid_argument("X-HTTP-Method-Override is not a valid method"))?
        }
        None => request.head.method.clone(),
    };
    let result = match (method, name) {
        (Method::POST, "") => Box::pin(post(app, caller, request)).await,
        (Method::HEAD, name) => head(app, caller, name).await,
        (Method::PATCH, name) => Box::pin(patch(app, caller, name, request)).await,
        (Method::DELETE, name) => terminate(app, caller, name).await,
        _ => Err(invalid_argument("tus does not support this method on this URL").into()),
    };
    match result {
        Ok(mut reply) => {
            reply.headers_mut().insert(TUS_RESUMABLE, VERSION);
            Ok(reply)
        }
        Err(http_error) => {
            let status = StatusCode::from_u16(CHECKSUM_MISMATCH).ok();
            let status = status.filter(|_| http_error.code() == ErrorCode::DigestMismatch);
            let http_error = http_error.with_header(TUS_RESUMABLE, VERSION);
            Err(match status {
                Some(status) => http_error.with_status(status),
                None => http_error,
            })
        }
    }
}

/// Parses `Upload-Metadata` into key-value pairs.
fn metadata(text: &str) -> Result<Vec<(String, String)>, Failure> {
    let pair = |pair: &str| {
        let (name, value) = pair.trim().split_once(' ').unwrap_or((pair.trim(), ""));
        let value = STANDARD.decode(value.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        match value {
            Some(value) if !name.is_empty() => Ok((name.to_owned(), value)),
            _ => Err(invalid_argument(
                "Upload-Metadata must be a comma-separated list of keys, each followed by a space and Base64-encoded UTF-8",
            )),
        }
    };
    text.split(',').filter(|pair| !pair.trim().is_empty()).map(pair).collect()
}

/// Parses the parameters of a new upload from the request headers.
async fn parse_new_upload(
    app: &App,
    caller: Authenticated,
    headers: &HeaderMap,
) -> Result<(UploadParams, Authenticated), HttpError> {
    let metadata_header = header_text(headers, &METADATA)?.unwrap_or_default();
    let pairs = metadata(metadata_header)?;
    let find = |names: &[&str]| {
        names
            .iter()
            .find_map(|name| pairs.iter().find(|(key, value)| key == name && !value.is_empty()))
            .map(|(_, value)| value.as_str())
    };
    let concat = header_text(headers, &CONCAT)?.unwrap_or_default();
    let conditions = Conditions::parse_for_write(headers)?;
    let size = match (header_byte_count(headers, &UPLOAD_LENGTH)?, header_text(headers, &DEFER_LENGTH)?) {
        (Some(size), None) => Some(size),
        (None, Some("1")) => None,
        (None, None) if concat.starts_with("final") => None,
        _ => return Err(invalid_argument("send either Upload-Length or Upload-Defer-Length: 1").into()),
    };
    let mut attributes = parse_attributes(headers)?;
    attributes.content_type = find(&["filetype", "type", "contentType"]).map(str::to_owned);
    let (path, caller) = match find(&["path", "filename", "name"]) {
        _ if concat == "partial" => (None, caller),
        Some(path) => {
            let (path, caller) =
                tree::open_for(app, caller, TreePath::parse_unencoded(path)?, Intent::Write).await?;
            if path.is_directory() {
                return Err(directory_has_no_content().into());
            }
            (Some(path), caller)
        }
        None => {
            return Err(invalid_argument(
                "Upload-Metadata must give the destination as `filename` or `path`",
            )
            .into());
        }
    };
    let requested_path = path.as_ref().map(|path| path.tree_prefix() + path.as_str()).unwrap_or_default();
    let params = UploadParams {
        path: path.map(TreePath::into_string).unwrap_or_default(),
        condition: conditions.to_write_condition(),
        attributes,
        size,
        digest: None,
        note: UploadNote {
            path: requested_path,
            metadata: metadata_header.to_owned(),
            concat: concat.to_owned(),
            ..UploadNote::default()
        },
    };
    Ok((params, caller))
}

fn created(prefix: &str, handle: &UploadHandle, expires_ms: Option<u64>) -> Reply {
    let mut reply = reply::empty(StatusCode::CREATED);
    let location = format!("{prefix}{URL_PREFIX}{}", handle.name());
    if let Ok(location) = HeaderValue::try_from(location) {
        reply.headers_mut().insert(LOCATION, location);
    }
    add_expiry(&mut reply, expires_ms);
    reply
}

fn add_expiry(reply: &mut Reply, expires_ms: Option<u64>) {
    if let Some(when) = expires_ms.and_then(|ms| HeaderValue::try_from(http_date(ms)).ok()) {
        reply.headers_mut().insert(EXPIRES, when);
    }
}

async fn post(app: &Arc<App>, caller: Authenticated, request: HttpRequest) -> Result<Reply, HttpError> {
    let HttpRequest { head, body } = request;
    let prefix = forwarded_prefix(&head.headers)?;
    let (params, target_caller) = parse_new_upload(app, caller, &head.headers).await?;
    if let Some(parts) = params.note.concat.strip_prefix(FINAL_PREFIX) {
        return Box::pin(join(app, caller, target_caller, parts, &params, prefix)).await;
    }
    if !matches!(params.note.concat.as_str(), "" | "partial") {
        return Err(invalid_argument(
            "Upload-Concat must be `partial`, or `final;` followed by the URLs of the parts",
        )
        .into());
    }
    let handle = create(app, target_caller, params).await?;
    let upload = handle.open(app).await?;
    let expires_ms = upload.expires_ms;
    let has_body = header_text(&head.headers, &CONTENT_TYPE)? == Some(TUS_MEDIA_TYPE);
    let mut reply = created(prefix, &handle, Some(expires_ms));
    let is_complete = if has_body {
        let digest = checksum(&head.headers)?;
        // Only this response gives the client the upload's URL, so report the offset reached instead of an
        // error.
        let end = match Box::pin(append_body(
            app,
            handle,
            upload.clone(),
            app.writes.receive(body, head.version),
            digest,
        ))
        .await
        {
            Ok(end) => end,
            Err(error) if error.failure.code == ErrorCode::DigestMismatch => {
                handle.abort(app).await?;
                return Err(error.into());
            }
            Err(_) => handle.open(app).await?.progress.bytes,
        };
        reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
        upload.size == Some(end)
    } else {
        upload.size == Some(0)
    };
    if is_complete && !upload.path.is_empty() {
        finish(app, handle, None).await?;
    }
    Ok(reply)
}

/// Concatenates partial uploads into a file.
async fn join(
    app: &Arc<App>,
    caller: Authenticated,
    target_caller: Authenticated,
    urls: &str,
    params: &UploadParams,
    prefix: &str,
) -> Result<Reply, HttpError> {
    if caller.tree() != target_caller.tree() {
        return Err(invalid_argument(
            "partial uploads can be concatenated only into their own tenant's tree",
        )
        .into());
    }
    let name = |url: &str| url.trim_end_matches('/').rsplit('/').next().unwrap_or(url).to_owned();
    let parts = urls.split_whitespace().map(|url| UploadHandle::parse(caller, &name(url)));
    let parts: Vec<UploadHandle> = parts.collect::<Result<_, _>>()?;
    Ok(created(prefix, &uploads::join(app, caller, parts, params).await?, None))
}

async fn head(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, HttpError> {
    let handle = UploadHandle::parse(caller, name)?;
    let mut found = handle.find(app).await?;
    // A client that sees the full offset assumes that the file exists, so publish it first.
    if let UploadStatus::Open(upload) = &found
        && upload.size == Some(upload.progress.bytes)
        && !upload.path.is_empty()
    {
        finish(app, handle, None).await?;
        found = handle.find(app).await?;
    }
    let (offset, size, note, expires_ms) = match found {
        UploadStatus::Open(upload) => {
            (upload.progress.bytes, upload.size, upload.client_metadata, Some(upload.expires_ms))
        }
        UploadStatus::Done { result: UploadResult::Put(put), client_metadata: note, .. } => {
            (put.entry.size, Some(put.entry.size), note, None)
        }
        UploadStatus::Done { result: UploadResult::Joined(_), .. } => {
            return Err(HttpError::new(
                ErrorCode::NotFound,
                "the upload no longer exists: it was concatenated into a file",
            ));
        }
    };
    let mut reply = reply::empty(StatusCode::OK);
    add_expiry(&mut reply, expires_ms);
    let headers = reply.headers_mut();
    headers.insert(UPLOAD_OFFSET, HeaderValue::from(offset));
    match size {
        Some(size) => headers.insert(UPLOAD_LENGTH, HeaderValue::from(size)),
        None => headers.insert(DEFER_LENGTH, HeaderValue::from_static("1")),
    };
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let note = UploadNote::parse(&note);
    for (name, value) in [(METADATA, note.metadata), (CONCAT, note.concat)] {
        if let Some(value) = HeaderValue::try_from(value).ok().filter(|value| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
    Ok(reply)
}

/// Parses `Upload-Checksum`.
fn checksum(headers: &HeaderMap) -> Result<Option<Digest>, Failure> {
    let Some(declared) = header_text(headers, &CHECKSUM)? else { return Ok(None) };
    let (algorithm, digest) = declared.split_once(' ').unwrap_or((declared, ""));
    let digest = STANDARD.decode(digest.trim()).unwrap_or_default();
    let digest = match algorithm {
        "sha1" => digest.try_into().ok().map(Digest::Sha1),
        "sha256" => digest.try_into().ok().map(Digest::Sha256),
        _ => None,
    };
    digest.map(Some).ok_or_else(|| {
        invalid_argument("Upload-Checksum must be `sha1` or `sha256`, followed by the Base64 digest")
    })
}

async fn patch(
    app: &Arc<App>,
    caller: Authenticated,
    name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let HttpRequest { head, body } = request;
    let handle = UploadHandle::parse(caller, name)?;
    if header_text(&head.headers, &CONTENT_TYPE)? != Some(TUS_MEDIA_TYPE) {
        let http_error =
            HttpError::new(ErrorCode::InvalidArgument, format!("Content-Type must be {TUS_MEDIA_TYPE}"));
        return Err(http_error.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    let offset = header_byte_count(&head.headers, &UPLOAD_OFFSET)?
        .ok_or_else(|| invalid_argument("Upload-Offset is missing"))?;
    let (size, digest) = (header_byte_count(&head.headers, &UPLOAD_LENGTH)?, checksum(&head.headers)?);
    let mut upload = match handle.find(app).await? {
        UploadStatus::Open(upload) => upload,
        UploadStatus::Done { client_metadata: note, .. }
            if UploadNote::parse(&note).concat.starts_with(FINAL_PREFIX) =>
        {
            let text = "a concatenated upload cannot be changed; start a new upload";
            return Err(HttpError::new(ErrorCode::Forbidden, text));
        }
        // A retry of the final request, whose response was lost.
        UploadStatus::Done { result: UploadResult::Put(put), .. }
            if put.entry.size == offset && body.is_end_stream() =>
        {
            return Ok(offset_reply(offset, None));
        }
        UploadStatus::Done { .. } => {
            return Err(HttpError::new(ErrorCode::UploadConflict, "the upload is already complete"));
        }
    };
    check_offset(&upload, offset)?;
    if let Some(size) = size {
        app.deps.filer.set_upload_size(token(&handle.caller), handle.id, size).await?;
        upload = Upload { size: Some(size), ..upload };
    }
    let (path, size, expires_ms) = (upload.path.clone(), upload.size, upload.expires_ms);
    let end =
        Box::pin(append_body(app, handle, upload, app.writes.receive(body, head.version), digest)).await?;
    if size == Some(end) && !path.is_empty() {
        finish(app, handle, None).await?;
        return Ok(offset_reply(end, None));
    }
    Ok(offset_reply(end, Some(expires_ms)))
}

fn offset_reply(end: u64, expires_ms: Option<u64>) -> Reply {
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
    add_expiry(&mut reply, expires_ms);
    reply
}

async fn terminate(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, HttpError> {
    let handle = UploadHandle::parse(caller, name)?;
    match handle.abort(app).await {
        // The upload has finished. Its file stays, because it may have replaced another, or be in use.
        Err(failure) if failure.code == ErrorCode::UploadConflict => {
            app.deps.filer.forget_upload(token(&handle.caller), handle.id).await?;
        }
        aborted => aborted?,
    }
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_header_is_parsed() {
        let pairs = |text| {
            metadata(text).map(|pairs| pairs.into_iter().map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>())
        };
        assert_eq!(
            pairs("filename d29ybGQ=,is_confidential").unwrap(),
            ["filename=world", "is_confidential="]
        );
        assert_eq!(pairs("").unwrap(), [""; 0]);
        for bad in ["filename d29y bGQ=", "filename ?", " d29ybGQ= x", "a /w=="] {
            assert!(pairs(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn checksum_header_is_parsed() {
        let read = |text: &str| {
            let headers = HeaderMap::from_iter([(CHECKSUM, HeaderValue::from_str(text).unwrap())]);
            checksum(&headers)
        };
        assert!(matches!(read("sha1 Kq5sNclPz7QV2+lfQIuc6R7oRu0="), Ok(Some(Digest::Sha1(_)))));
        assert!(matches!(
            read("sha256 ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0="),
            Ok(Some(Digest::Sha256(_)))
        ));
        for bad in [
            "sha1",
            "sha1 ",
            "md5 CY9rzUYh03PK3k6DJie09g==",
            "sha1 ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
        assert_eq!(checksum(&HeaderMap::new()).unwrap(), None);
    }
}
