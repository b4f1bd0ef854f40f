//! GET and HEAD of files.

use std::ops::Range;
use std::sync::Arc;

use hay_api::CIPHERTEXT;
use hay_cluster_client::filer::HintUse;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::{EntryInfo, EntryKind};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};

use super::table::{HttpRequest, Operation, serve_raw};
use super::tree::parse_lookup;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::multipart::Multipart;
use crate::message::reply;
use crate::message::reply::entry::{TYPE_HEADER, content_headers, file_headers, link_header};
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::message::request::conditions::{Conditions, PreconditionOutcome, if_range_matches};
use crate::message::request::query::Query;
use crate::message::request::range::{RangeRequest, Selection, Span, content_range};
use crate::meters::RouteLabel;
use crate::operations::read::{ChunkPage, FileData, FoundEntry, look_up, read_range, refuse_ciphertext};
use crate::transfer::download::producer::{forward, send, spawn_producer};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_raw!(READ_FILE, |call| read(call.app, call.caller, call.params.0, &call.request))
            .label(RouteLabel::Get),
        serve_raw!(STAT_FILE, |call| read(call.app, call.caller, call.params.0, &call.request))
            .label(RouteLabel::Head),
        serve_raw!(STREAM_FILE, |call| read(call.app, call.caller, call.params.0, &call.request))
            .label(RouteLabel::Get),
    ]
}

pub(super) async fn read(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: &HttpRequest,
) -> Result<Reply, HttpError> {
    let mut hints = HintUse::Accept;
    loop {
        match read_once(app, caller, raw_path, request, hints).await {
            // The hint was stale and the file has changed, so the response describes its new state.
            Err(error) if error.code() == ErrorCode::CopyGone && hints == HintUse::Accept => {
                hints = HintUse::Ignore;
            }
            result => return result,
        }
    }
}

async fn read_once(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: &HttpRequest,
    hints: HintUse,
) -> Result<Reply, HttpError> {
    let lookup = parse_lookup(app, caller, raw_path).await?;
    let headers = &request.head.headers;
    let conditions = Conditions::parse(headers)?;
    // `Range` applies only to GET (RFC 9110, section 14.2).
    let range = if request.is_head() { RangeRequest::default() } else { RangeRequest::parse(headers) };
    let page = match range.first() {
        _ if request.is_head() => ChunkPage::at(0).limit(0),
        None => ChunkPage::at(0),
        Some(Span::From(first, _)) => ChunkPage::at(first),
        Some(Span::Suffix(count)) => ChunkPage::suffix(count),
    };
    // Later parts of a multipart response are read after the status has been sent, too late to start again.
    let page = if range.has_several() { page } else { page.hints(hints) };
    let Some(file) = look_up(app, lookup, page).await? else {
        return directory_reply(request.is_head(), &conditions);
    };
    let entry = &file.entry;
    if entry.kind == EntryKind::Directory {
        let mut reply = directory_reply(request.is_head(), &conditions)?;
        link_header(entry, reply.headers_mut());
        return Ok(reply);
    }
    // HEAD shows nothing of the plaintext, and clients need it to replace or delete the file.
    if entry.is_ciphertext
        && !request.is_head()
        && !Query::parse_only(request.head.uri.query(), &[CIPHERTEXT])?.flag(CIPHERTEXT)
    {
        refuse_ciphertext(entry)?;
    }
    match conditions.evaluate_for_file(entry.content_hash, entry.modified_ms) {
        PreconditionOutcome::Failed => {
            return Err(Failure::new(
                ErrorCode::PreconditionFailed,
                "the file does not satisfy the precondition",
            )
            .into());
        }
        PreconditionOutcome::NotModified => {
            let mut reply = reply::empty(StatusCode::NOT_MODIFIED);
            file_headers(entry, reply.headers_mut());
            return Ok(reply);
        }
        PreconditionOutcome::Proceed => {}
    }
    let range_applies = !range.is_whole() && if_range_matches(headers, entry.content_hash, entry.modified_ms);
    let selection = if range_applies { range.select(entry.size) } else { Selection::Whole };
    let (status, part) = match selection {
        Selection::Whole => (StatusCode::OK, 0..entry.size),
        Selection::Part(part) => (StatusCode::PARTIAL_CONTENT, part),
        Selection::Parts(parts) => return Ok(Box::pin(multipart_reply(app, file, parts)).await?),
        Selection::Unsatisfiable => return Err(HttpError::range(entry.size)),
    };
    let mut reply = Response::new(ReplyBody::empty());
    *reply.status_mut() = status;
    add_file_headers(entry, part.end - part.start, &mut reply);
    if status == StatusCode::PARTIAL_CONTENT
        && let Ok(value) = HeaderValue::try_from(content_range(&part, entry.size))
    {
        reply.headers_mut().insert(CONTENT_RANGE, value);
    }
    *reply.body_mut() = match request.is_head() || part.is_empty() {
        true => ReplyBody::length_only(part.end - part.start),
        false => read_range(app, file, part).await?.into(),
    };
    Ok(reply)
}

/// Builds a multipart response. Each range is read after the previous one has been sent.
async fn multipart_reply(app: &Arc<App>, file: FoundEntry, parts: Vec<Range<u64>>) -> Result<Reply, Failure> {
    let mut reply = Response::new(ReplyBody::empty());
    *reply.status_mut() = StatusCode::PARTIAL_CONTENT;
    add_file_headers(&file.entry, 0, &mut reply);
    let headers = reply.headers_mut();
    let content_type = headers.remove(CONTENT_TYPE).unwrap_or(HeaderValue::from_static(""));
    let multipart = Multipart::new(content_type, file.entry.size, app.deps.random.as_ref());
    let length = multipart.length(&parts);
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    if let Ok(value) = HeaderValue::try_from(multipart.media_type()) {
        headers.insert(CONTENT_TYPE, value);
    }
    let app = Arc::clone(app);
    let stream = spawn_producer(1, |sender| async move {
        for part in parts {
            let head = multipart.head(&part);
            let body = ReplyBody::from(Box::pin(read_range(&app, file.clone(), part)).await?);
            send(&sender, head).await?;
            forward(&sender, body, Some).await?;
        }
        send(&sender, multipart.end()).await
    });
    *reply.body_mut() = ReplyBody::sized(length, stream.await?);
    Ok(reply)
}

/// Responds to a read of a directory. GET fails regardless of preconditions, which apply only to otherwise
/// successful requests (RFC 9110, 13.2.1).
fn directory_reply(is_head: bool, conditions: &Conditions) -> Result<Reply, HttpError> {
    if !is_head {
        let message = "the path is a directory; list it with GET /api/nfs/list/{path}";
        return Err(HttpError::new(ErrorCode::IsDirectory, message));
    }
    let status = match conditions.evaluate_for_directory() {
        PreconditionOutcome::Proceed => StatusCode::OK,
        PreconditionOutcome::NotModified => StatusCode::NOT_MODIFIED,
        PreconditionOutcome::Failed => {
            let message = "If-Match cannot match a directory, which has no ETag";
            return Err(HttpError::new(ErrorCode::PreconditionFailed, message));
        }
    };
    let mut reply = reply::empty(status);
    reply.headers_mut().insert(TYPE_HEADER, HeaderValue::from_static("directory"));
    Ok(reply)
}

impl From<FileData> for ReplyBody {
    fn from(data: FileData) -> Self {
        match data {
            FileData::Buffered(bytes) => Self::full(bytes),
            FileData::Streamed { length, stream } => Self::sized(length, stream),
        }
    }
}

fn add_file_headers(entry: &EntryInfo, length: u64, reply: &mut Reply) {
    let headers = reply.headers_mut();
    file_headers(entry, headers);
    content_headers(entry, headers);
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
}
