//! IETF resumable uploads: draft-ietf-httpbis-resumable-upload-14, interop version 10.
//!
//! The HTTP/1 server supports only 100 as an interim response, so uploads are never announced with `104`. A
//! client starts with `Upload-Complete: ?0`, usually without a body. A request that sends the whole file is
//! handled as a plain PUT.

use std::sync::Arc;

use hay_client::filer::{Attributes, CameOfIt, FoundUpload, Upload};
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::limits::FILE_BYTES_MAX;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use hyper::body::Body;

use super::growing::{UPLOAD_LENGTH, UPLOAD_OFFSET, Wanted, bytes, check_offset, create, finish, take, text};
use super::table::{Operation, Parameter, Who, run};
use super::uploads::done;
use super::{Ask, put, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::ingest::digest::Digest;
use crate::ingest::write_condition;
use crate::limits::UPLOAD_LIFE;
use crate::meters::RouteLabel;
use crate::reply::{self, Refusal, Reply};
use crate::request::attributes::WrittenAttributes;
use crate::request::conditions::Conditions;
use crate::request::digest;
use crate::resumable::complete::Completed;
use crate::resumable::{Note, Ongoing};

const COMPLETE: HeaderName = HeaderName::from_static("upload-complete");
const LIMIT: HeaderName = HeaderName::from_static("upload-limit");
/// Media type of a body that continues an upload.
pub(super) const PARTIAL: &str = "application/partial-upload";
/// URL prefix of an upload.
const PLACE: &str = "/api/partial/";

const SAID: [Parameter; 1] =
    [Parameter::text("Upload-Complete", "`?1` if the file ends with this body, `?0` if more follows.")
        .required()];

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/files/{*path}", "beginPartialUpload", Who::Editor)
            .to(run!(call => begin(call.app, call.caller, call.names.0, call.ask)))
            .takes_bytes("application/octet-stream")
            .gives_nothing(201)
            .about("Starts a resumable upload. `Location` gives the URL at which it continues.")
            .headers(SAID)
            .headers([Parameter::text("Upload-Length", "File size in bytes, if known.")])
            .fails([
                ErrorCode::NotFound,
                ErrorCode::PreconditionFailed,
                ErrorCode::TooLarge,
                ErrorCode::QuotaExceeded,
            ])
            .label(RouteLabel::Put),
        Operation::options("/api/nfs/files/{*path}", "partialUploadOptions", Who::Anybody)
            .to(run!(call => options(call.app, call.caller)))
            .gives_nothing(204)
            .about("Returns the limits of resumable uploads in `Upload-Limit`."),
        Operation::get("/api/partial/{id}", "partialUploadOffset", Who::Editor)
            .to(run!(call => offset(call.app, call.caller, call.names.0)))
            .gives_nothing(204)
            .about("Returns an upload's current offset in `Upload-Offset`.")
            .fails([ErrorCode::NotFound]),
        Operation::patch("/api/partial/{id}", "appendPartialUpload", Who::Editor)
            .to(run!(call => append(call.app, call.caller, call.names.0, call.ask)))
            .takes_bytes(PARTIAL)
            .gives_nothing(204)
            .about(
                "Appends to an upload. With `Upload-Complete: ?1`, publishes the file and responds \
                like a PUT.",
            )
            .headers(SAID)
            .headers([Parameter::text("Upload-Offset", "Byte offset of the body in the file.").required()])
            .fails([ErrorCode::NotFound, ErrorCode::UploadConflict, ErrorCode::QuotaExceeded])
            .label(RouteLabel::Put),
        Operation::delete("/api/partial/{id}", "cancelPartialUpload", Who::Editor)
            .to(run!(call => cancel(call.app, call.caller, call.names.0)))
            .gives_nothing(204)
            .about("Aborts an upload.")
            .fails([ErrorCode::NotFound, ErrorCode::UploadConflict]),
    ]
}

/// Parses `Upload-Complete`. Any value other than `?0` and `?1` is ignored.
pub(super) fn completeness(headers: &HeaderMap) -> Option<bool> {
    match headers.get(COMPLETE)?.as_bytes().trim_ascii() {
        b"?1" => Some(true),
        b"?0" => Some(false),
        _ => None,
    }
}

/// Adds `Upload-Complete` to a response: `?1` if it is the final response for the file.
pub(super) fn marked(mut reply: Reply, is_complete: bool) -> Reply {
    reply.headers_mut().insert(COMPLETE, mark(is_complete));
    reply
}

fn mark(is_complete: bool) -> HeaderValue {
    HeaderValue::from_static(if is_complete { "?1" } else { "?0" })
}

/// Adds `Upload-Limit`. `left_ms` is the upload's remaining lifetime.
fn limit(reply: &mut Reply, left_ms: Option<u64>) {
    let age = left_ms.map(|ms| format!(", max-age={}", ms / 1000)).unwrap_or_default();
    if let Ok(limit) = HeaderValue::try_from(format!("max-size={FILE_BYTES_MAX}{age}")) {
        reply.headers_mut().insert(LIMIT, limit);
    }
}

fn bad(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

async fn options(app: &Arc<App>, caller: Authenticated) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    limit(&mut reply, Some(UPLOAD_LIFE.as_millis() as u64));
    Ok(reply)
}

async fn begin(app: &Arc<App>, caller: Authenticated, raw_path: &str, ask: Ask) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    match completeness(&ask.head.headers) {
        // The body is the whole file, so handle it as a PUT.
        Some(true) => put::put(app, caller, raw_path, ask).await,
        Some(false) => begin_partial(app, caller, raw_path, ask).await,
        None => {
            Err(bad("a POST begins a resumable upload: say Upload-Complete: ?0. A whole file is PUT").into())
        }
    }
}

/// Starts an upload. The body, usually empty, is only the first part of the file.
pub(super) async fn begin_partial(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    ask: Ask,
) -> Result<Reply, Refusal> {
    let Ask { head, body } = ask;
    let (path, caller) = tree::tree_path(app, caller, raw_path).await?;
    if path.is_directory() {
        return Err(bad("a path that ends in a slash names a directory, which has no bytes").into());
    }
    let attributes = WrittenAttributes::parse(&head.headers)?;
    let digest = digest::announced_of_first_part(&head.headers)?.map(Digest::Sha256);
    let wanted = Wanted {
        note: Note { path: path.front() + path.as_str(), ..Note::default() },
        path: Some(path),
        condition: write_condition(&Conditions::parse_for_write(&head.headers)?),
        attributes: Attributes {
            content_type: attributes.content_type,
            user_metadata: attributes.user_metadata,
        },
        size: bytes(&head.headers, &UPLOAD_LENGTH)?,
        digest: digest::announced_of_whole(&head.headers)?,
    };
    let at = create(app, caller, wanted).await?;
    let upload = at.open(app).await?;
    let mut reply = marked(reply::empty(StatusCode::CREATED), false);
    if let Ok(place) = HeaderValue::try_from(format!("{PLACE}{}", at.name())) {
        reply.headers_mut().insert(LOCATION, place);
    }
    limit(&mut reply, Some(upload.expires_ms.saturating_sub(app.deps.clock.wall_ms())));
    if !body.is_end_stream() {
        // Only this response gives the client the upload's URL, so report the offset reached instead of an
        // error.
        let end = match take(app, (at, upload), (&head, body), digest).await {
            Ok(end) => end,
            Err(_) => at.open(app).await?.seen.bytes,
        };
        reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
    }
    Ok(reply)
}

async fn offset(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, Refusal> {
    let at = Ongoing::named(app, caller, name).await?;
    let (is_complete, offset, size, left_ms) = match at.find(app).await? {
        FoundUpload::Open(upload) => {
            let left_ms = upload.expires_ms.saturating_sub(app.deps.clock.wall_ms());
            (false, upload.seen.bytes, upload.size, Some(left_ms))
        }
        FoundUpload::Done(CameOfIt::Put(put), _) => (true, put.entry.size, Some(put.entry.size), None),
        FoundUpload::Done(CameOfIt::Joined(_), _) => {
            return Err(Refusal::new(ErrorCode::NotFound, "the upload went into a file, and is no more"));
        }
    };
    let mut reply = marked(reply::empty(StatusCode::NO_CONTENT), is_complete);
    limit(&mut reply, left_ms);
    let headers = reply.headers_mut();
    headers.insert(UPLOAD_OFFSET, HeaderValue::from(offset));
    if let Some(size) = size {
        headers.insert(UPLOAD_LENGTH, HeaderValue::from(size));
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(reply)
}

async fn append(app: &Arc<App>, caller: Authenticated, name: &str, ask: Ask) -> Result<Reply, Refusal> {
    // By default, an error concerns the upload and is not the final response for the file.
    append_to(app, Ongoing::named(app, caller, name).await?, ask).await.map_err(|refusal| {
        match refusal.has_header(&COMPLETE) {
            true => refusal,
            false => refusal.with_header(COMPLETE, mark(false)),
        }
    })
}

async fn append_to(app: &Arc<App>, at: Ongoing, ask: Ask) -> Result<Reply, Refusal> {
    let Ask { head, body } = ask;
    if text(&head.headers, &CONTENT_TYPE)? != Some(PARTIAL) {
        let refusal = Refusal::new(ErrorCode::InvalidArgument, format!("the Content-Type is {PARTIAL}"));
        return Err(refusal.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    let offset = bytes(&head.headers, &UPLOAD_OFFSET)?.ok_or_else(|| bad("Upload-Offset is missing"))?;
    let is_last = completeness(&head.headers).ok_or_else(|| bad("Upload-Complete is missing: ?0 or ?1"))?;
    let upload = match at.find(app).await? {
        FoundUpload::Open(upload) => upload,
        // A retry of the final request, whose response was lost.
        FoundUpload::Done(CameOfIt::Put(put), note)
            if is_last && put.entry.size == offset && body.is_end_stream() =>
        {
            return Ok(marked(done(Completed::before(put, &note), Note::of(&note).path), true));
        }
        FoundUpload::Done(..) => {
            let text = "the upload is complete: it takes nothing more";
            return Err(Refusal::new(ErrorCode::UploadConflict, text));
        }
    };
    check_offset(&upload, offset)?;
    let upload =
        sized(app, &at, upload, (&head.headers, body.size_hint().exact().filter(|_| is_last))).await?;
    let path = Note::of(&upload.note).path;
    let is_empty = body.is_end_stream();
    let digest = match is_empty {
        true => None,
        false => digest::announced_of_part(&head.headers)?.map(Digest::Sha256),
    };
    let end = match is_empty {
        true => offset,
        false => take(app, (at, upload), (&head, body), digest).await?,
    };
    if !is_last {
        let mut reply = marked(reply::empty(StatusCode::NO_CONTENT), false);
        reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
        return Ok(reply);
    }
    match finish(app, at, None).await {
        Ok(completed) => Ok(marked(done(completed, path), true)),
        // Only an error that requires a different request is final. Others can be retried.
        Err(failure) => {
            let is_about_file = failure.code.remedy() == Remedy::FixRequest;
            Err(Refusal::from(failure).with_header(COMPLETE, mark(is_about_file)))
        }
    }
}

/// Records the total size if the request gives it, either in `Upload-Length` or by being the last.
async fn sized(
    app: &App,
    at: &Ongoing,
    upload: Upload,
    (headers, last): (&HeaderMap, Option<u64>),
) -> Result<Upload, Refusal> {
    let ends = last.map(|length| upload.seen.bytes.saturating_add(length));
    let said = bytes(headers, &UPLOAD_LENGTH)?;
    let known = [upload.size, said, ends].into_iter().flatten();
    let Some(size) = known.clone().next() else { return Ok(upload) };
    if known.into_iter().any(|other| other != size) {
        return Err(bad("the lengths that were said of the upload differ").into());
    }
    if upload.size.is_none() {
        app.deps.filer.set_upload_size(token(&at.caller), at.id, size).await?;
    }
    Ok(Upload { size: Some(size), ..upload })
}

async fn cancel(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, Refusal> {
    let at = Ongoing::named(app, caller, name).await?;
    at.abort(app).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_values_say_whether_an_upload_is_complete() {
        for (value, expected) in
            [("?1", Some(true)), (" ?0 ", Some(false)), ("1", None), ("true", None), ("?2", None), ("", None)]
        {
            let headers = HeaderMap::from_iter([(COMPLETE, HeaderValue::from_static(value))]);
            assert_eq!(completeness(&headers), expected, "{value:?}");
        }
        assert_eq!(completeness(&HeaderMap::new()), None);
    }
}
