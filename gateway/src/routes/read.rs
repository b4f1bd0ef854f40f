//! GET and HEAD of files.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hay_client::filer::{Resolve, Resolved};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{KIB, REFS_PER_ROW_MAX};
use hay_common::model::{EntryInfo, EntryKind, LocatedChunk};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};

use super::Ask;
use super::table::{Operation, Parameter, Who, run};
use super::tree::path_to_resolve;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::download::multipart::Multipart;
use crate::download::needle::{Source, read_whole};
use crate::download::plan::{Plan, end_of};
use crate::download::pump::Download;
use crate::download::relay::{pass, relay, send};
use crate::limits::DOWNLOAD_PIECE_BYTES;
use crate::memory::downloads::tied;
use crate::meters::RouteLabel;
use crate::reply::entry::{TYPE_HEADER, content_headers, file_headers, link_header};
use crate::reply::{self, Refusal, Reply, ReplyBody};
use crate::request::conditions::{Conditions, Verdict, if_range_holds};
use crate::request::path::TreePath;
use crate::request::range::{RangeAsk, Selection, Span, content_range};

/// Range and precondition headers of a read.
const CONDITIONS: [Parameter; 6] = [
    Parameter::text("Range", "`bytes=A-B`, `bytes=A-`, `bytes=-N`, or several comma-separated ranges."),
    Parameter::text(
        "If-Range",
        "An ETag or date. If it does not match, `Range` is ignored and the whole file is returned.",
    ),
    Parameter::text("If-Match", "A list of ETags, or `*`. Returns 412 unless the file matches."),
    Parameter::text("If-None-Match", "A list of ETags, or `*`. Returns 304 if the file matches."),
    Parameter::text("If-Modified-Since", "Returns 304 if the file has not been modified since this date."),
    Parameter::text("If-Unmodified-Since", "Returns 412 if the file has been modified since this date."),
];

pub(super) fn calls() -> Vec<Operation> {
    let reads = |operation: Operation| {
        operation.headers(CONDITIONS).fails([
            ErrorCode::IsDirectory,
            ErrorCode::NotDirectory,
            ErrorCode::ShareWithdrawn,
            ErrorCode::LinkRevoked,
            ErrorCode::LinkDangling,
            ErrorCode::PreconditionFailed,
            ErrorCode::RangeNotSatisfiable,
            ErrorCode::Corrupt,
        ])
    };
    vec![
        reads(
            Operation::get("/api/nfs/files/{*path}", "readFile", Who::Viewer)
                .to(run!(call => read(call.app, call.caller, call.names.0, &call.ask))),
        )
        .gives_bytes("application/octet-stream", [200, 206])
        .gives_bytes("multipart/byteranges", [206])
        .about("Reads a file, or byte ranges of it.")
        .label(RouteLabel::Get),
        reads(
            Operation::head("/api/nfs/files/{*path}", "statFile", Who::Viewer)
                .to(run!(call => read(call.app, call.caller, call.names.0, &call.ask))),
        )
        .gives_nothing(200)
        .about(
            "Returns the headers of a read without the body. `X-Haystore-Type` is `file` or \
             `directory`.",
        )
        .label(RouteLabel::Head),
        reads(
            Operation::get("/api/nfs/stream/{*path}", "streamFile", Who::Viewer)
                .to(run!(call => read(call.app, call.caller, call.names.0, &call.ask))),
        )
        .gives_bytes("application/octet-stream", [200, 206])
        .gives_bytes("multipart/byteranges", [206])
        .about("Reads a file. Equivalent to `readFile`.")
        .label(RouteLabel::Get),
    ]
}

/// Responses up to this size are not charged to the download memory budget.
const UNCOUNTED_BYTES_MAX: usize = 16 * KIB;

pub(super) async fn read(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    ask: &Ask,
) -> Result<Reply, Refusal> {
    let at = path_to_resolve(app, caller, raw_path).await?;
    let headers = &ask.head.headers;
    let conditions = Conditions::parse(headers)?;
    // `Range` applies only to GET (RFC 9110, section 14.2).
    let range = if ask.is_head() { RangeAsk::default() } else { RangeAsk::of(headers) };
    let found = find(app, at, |path| wanted(path, range.first(), ask.is_head())).await?;
    let Some(Standing { entry, chunks, path, caller }) = found else {
        return directory(ask.is_head(), &conditions);
    };
    if entry.kind == EntryKind::Directory {
        let mut reply = directory(ask.is_head(), &conditions)?;
        link_header(&entry, reply.headers_mut());
        return Ok(reply);
    }
    match conditions.judge_read(entry.content_hash, entry.modified_ms) {
        Verdict::Failed => {
            return Err(Failure::new(
                ErrorCode::PreconditionFailed,
                "the condition on the file does not hold",
            )
            .into());
        }
        Verdict::NotModified => {
            let mut reply = reply::empty(StatusCode::NOT_MODIFIED);
            file_headers(&entry, reply.headers_mut());
            return Ok(reply);
        }
        Verdict::Proceed => {}
    }
    let range_counts = !range.is_whole() && if_range_holds(headers, entry.content_hash, entry.modified_ms);
    let selection = if range_counts { range.select(entry.size) } else { Selection::Whole };
    let (status, part) = match selection {
        Selection::Whole => (StatusCode::OK, 0..entry.size),
        Selection::Part(part) => (StatusCode::PARTIAL_CONTENT, part),
        Selection::Parts(parts) => {
            return Ok(several(app, &caller, (path, entry, chunks), parts).await?);
        }
        Selection::Unsatisfiable => return Err(Refusal::range(entry.size)),
    };
    let mut reply = Response::new(ReplyBody::empty());
    *reply.status_mut() = status;
    describe(&entry, part.end - part.start, &mut reply);
    if status == StatusCode::PARTIAL_CONTENT
        && let Ok(value) = HeaderValue::try_from(content_range(&part, entry.size))
    {
        reply.headers_mut().insert(CONTENT_RANGE, value);
    }
    *reply.body_mut() = match ask.is_head() || part.is_empty() {
        true => ReplyBody::announced(part.end - part.start),
        // The resolved chunks start at the first requested range, which may not be where the response starts.
        false => content(app, &caller, path, entry, from_there(chunks, part.start), part).await?,
    };
    Ok(reply)
}

/// Builds a multipart response. Each range is read after the previous one has been sent.
async fn several(
    app: &Arc<App>,
    caller: &Authenticated,
    (path, entry, chunks): (String, EntryInfo, Vec<LocatedChunk>),
    parts: Vec<Range<u64>>,
) -> Result<Reply, Failure> {
    let mut reply = Response::new(ReplyBody::empty());
    *reply.status_mut() = StatusCode::PARTIAL_CONTENT;
    describe(&entry, 0, &mut reply);
    let headers = reply.headers_mut();
    let content_type = headers.remove(CONTENT_TYPE).unwrap_or(HeaderValue::from_static(""));
    let multipart = Multipart::new(content_type, entry.size, app.deps.random.as_ref());
    let length = multipart.length(&parts);
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    if let Ok(value) = HeaderValue::try_from(multipart.media_type()) {
        headers.insert(CONTENT_TYPE, value);
    }
    let (app, caller) = (Arc::clone(app), *caller);
    let stream = relay(1, |sender| async move {
        for part in parts {
            let (path, entry, head) = (path.clone(), entry.clone(), multipart.head(&part));
            let known = from_there(chunks.clone(), part.start);
            let body = Box::pin(content(&app, &caller, path, entry, known, part)).await?;
            send(&sender, head).await?;
            pass(&sender, body, Some).await?;
        }
        send(&sender, multipart.end()).await
    });
    *reply.body_mut() = ReplyBody::parts(length, stream.await?);
    Ok(reply)
}

/// Returns the known chunks starting with the one that contains `start`, or none if that chunk is not known.
fn from_there(mut chunks: Vec<LocatedChunk>, start: u64) -> Vec<LocatedChunk> {
    chunks.retain(|chunk| end_of(chunk) > start);
    let is_there = chunks.first().is_some_and(|chunk| chunk.offset <= start);
    if is_there { chunks } else { Vec::new() }
}

/// A resolved entry with the requested chunks.
pub(super) struct Standing {
    pub(super) entry: EntryInfo,
    pub(super) chunks: Vec<LocatedChunk>,
    /// The path and caller for further filer calls. They differ from the request's if a link was followed.
    pub(super) path: String,
    pub(super) caller: Authenticated,
}

/// Resolves a path. Returns `None` for a directory for which no entry is returned.
///
/// # Errors
/// Returns the filer's error, or `not_directory` for a file path with a trailing slash.
pub(super) async fn find(
    app: &App,
    (path, caller, tenant): (TreePath, Authenticated, String),
    wanted: impl FnOnce(&str) -> Resolve,
) -> Result<Option<Standing>, Failure> {
    if path.is_root() {
        app.whoami(&caller).await?;
        return Ok(None);
    }
    let resolved = app.deps.filer.resolve_of(token(&caller), &tenant, wanted(path.as_str())).await;
    let (Resolved { entry, chunks }, tree) = match resolved {
        // A directory named without its trailing slash.
        Err(failure) if failure.code == ErrorCode::IsDirectory => return Ok(None),
        resolved => resolved?,
    };
    if path.is_directory() && entry.kind != EntryKind::Directory {
        let text = "the path ends in a slash, but a file is there";
        return Err(Failure::new(ErrorCode::NotDirectory, text));
    }
    // Later calls name the tree by ID, and each checks access again.
    let caller = tree.map_or(caller, |tree| caller.in_tree(tree));
    let (path, caller) = match &entry.link {
        Some(link) => (link.path.clone(), caller.in_tree(link.tenant)),
        None => (path.as_str().to_owned(), caller),
    };
    Ok(Some(Standing { entry, chunks, path, caller }))
}

/// Builds a request for the entry and the chunks at the start of the range, read in one snapshot.
pub(super) fn wanted(path: &str, range: Option<Span>, is_head: bool) -> Resolve {
    let (offset, suffix) = match range {
        None => (0, None),
        Some(Span::From(first, _)) => (first, None),
        Some(Span::Suffix(count)) => (0, Some(count)),
    };
    let chunks = if is_head { 0 } else { u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX) };
    Resolve { path: path.to_owned(), offset, chunks, suffix }
}

/// Responds to a read of a directory. GET fails regardless of preconditions, which apply only to otherwise
/// successful requests (RFC 9110, 13.2.1).
fn directory(is_head: bool, conditions: &Conditions) -> Result<Reply, Refusal> {
    if !is_head {
        let hint = "a directory is there: GET /api/nfs/list/{path} lists it";
        return Err(Refusal::new(ErrorCode::IsDirectory, hint));
    }
    let status = match conditions.judge_bare() {
        Verdict::Proceed => StatusCode::OK,
        Verdict::NotModified => StatusCode::NOT_MODIFIED,
        Verdict::Failed => {
            let hint = "a directory has no ETag: If-Match can't hold";
            return Err(Refusal::new(ErrorCode::PreconditionFailed, hint));
        }
    };
    let mut reply = reply::empty(status);
    reply.headers_mut().insert(TYPE_HEADER, HeaderValue::from_static("directory"));
    Ok(reply)
}

fn describe(entry: &EntryInfo, length: u64, reply: &mut Reply) {
    let headers = reply.headers_mut();
    file_headers(entry, headers);
    content_headers(entry, headers);
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
}

/// Opens a non-empty byte range of a resolved file. `known` holds the chunks already resolved from `start`
/// on.
pub(super) async fn content(
    app: &Arc<App>,
    caller: &Authenticated,
    path: String,
    entry: EntryInfo,
    known: Vec<LocatedChunk>,
    Range { start, end }: Range<u64>,
) -> Result<ReplyBody, Failure> {
    let length = end - start;
    let source = Source { path, content_hash: entry.content_hash, manifest: entry.manifest };
    let known = match known.is_empty() {
        false => known,
        true => first_chunks(app, caller, &source, start).await?,
    };
    app.meters.sent_bytes.increment(length);
    let mut plan = Plan::new(start, end, known);
    // With very small chunks, the filer may not have listed all of them. Only a `Download` fetches the rest.
    if length <= DOWNLOAD_PIECE_BYTES as u64 && plan.unknown().is_none() {
        return short(app, caller, &source, &mut plan, length).await.map(ReplyBody::whole);
    }
    let download = Download { app: Arc::clone(app), caller: *caller, source, plan };
    Ok(ReplyBody::parts(length, download.start().await?))
}

/// Fetches the chunks from `start` on, and checks that the file has not been replaced.
async fn first_chunks(
    app: &App,
    caller: &Authenticated,
    source: &Source,
    start: u64,
) -> Result<Vec<LocatedChunk>, Failure> {
    let range = Span::From(start, None);
    let resolved = app.deps.filer.resolve(token(caller), wanted(&source.path, Some(range), false)).await?;
    if resolved.entry.content_hash != source.content_hash {
        return Err(replaced());
    }
    Ok(resolved.chunks)
}

/// The error for a file that was replaced during a read.
pub(super) fn replaced() -> Failure {
    Failure::new(ErrorCode::Unavailable, "the file was replaced while it was read: read it again")
}

/// Reads a short range into memory. All its chunks must be known. This usually takes one read, or two across
/// a chunk boundary.
async fn short(
    app: &App,
    caller: &Authenticated,
    source: &Source,
    plan: &mut Plan,
    length: u64,
) -> Result<Bytes, Failure> {
    let corrupt = || Failure::new(ErrorCode::Corrupt, "the file has fewer chunks than bytes");
    let mut all = Vec::new();
    let bytes = loop {
        let wanted = plan.next().map_err(|hole| Failure::new(ErrorCode::Corrupt, hole.to_string()))?;
        let bytes = read_whole(app, caller, source, wanted.ok_or_else(corrupt)?).await?;
        match (plan.is_done(), all.is_empty()) {
            (true, true) => break bytes,
            (true, false) => {
                all.extend_from_slice(&bytes);
                break Bytes::from(all);
            }
            (false, _) => all.extend_from_slice(&bytes),
        }
    };
    if bytes.len() as u64 != length {
        return Err(corrupt());
    }
    if bytes.len() <= UNCOUNTED_BYTES_MAX {
        return Ok(bytes);
    }
    let room = app.downloads.minimum(bytes.len());
    Ok(tied(bytes, room))
}
