//! Transfers within chunks: block lists, reads of many ranges, and chunks that are uploaded as recipes.
//!
//! A request names the cutter's parameters, so a gateway with other ones refuses it instead of returning blocks that
//! never match.
//!
//! Block lists and recipes read the base as a download does, with its access checks and audit records. They do not
//! promote cold data, and refuse a revocable import and an SSE-C object.
//!
//! A small request can make the gateway read and write 8 MiB, so the tenant's rate limits count plain bytes, and at
//! least 8 KiB for each range. The gateway declines work that would take over 5 s at the limit, and the client
//! transfers the whole chunk.
//!
//! The gateway builds a response of ranges in memory, which is why it is limited to 2 MiB. If it compressed while it
//! sent, the client could not tell the two times apart.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_api as api;
use hay_api::{BLOCKS_MEDIA_TYPE, FRAMES_MEDIA_TYPE};
use hay_blocks::{
    COMPRESSION_HEADER, CUTTER_NAME, RANGES_MAX, RANGES_READ_BYTES_MAX, WORK_HEADER, encode_blocks,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::FILE_BYTES_MAX;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body;

use super::compose::parse_etag;
use super::table::{HttpRequest, Operation, RawCall, serve_raw};
use super::tree;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply::entry::sandbox;
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::message::request::{digest, invalid_argument};
use crate::message::{json, reply};
use crate::meters::RouteLabel;
use crate::operations::ranges::{NamedFile, list_blocks, read_framed};
use crate::operations::recipe::RecipeChunk;
use crate::operations::resumable::UploadHandle;
use crate::transfer::ingest::body::BodyReader;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_raw!(LIST_BLOCKS, |call| blocks(call.app, call.caller, call.params.0, &call.query))
            .label(RouteLabel::Get),
        serve_raw!(READ_RANGES, |call| ranges(call.app, call.caller, call.request)).label(RouteLabel::Get),
        serve_raw!(WRITE_RECIPE, |call| recipe(call)).label(RouteLabel::Put),
    ]
}

async fn blocks(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    query: &Query,
) -> Result<Reply, HttpError> {
    let lookup = tree::parse_lookup(app, caller, raw_path).await?;
    if query.text(api::CUTTER) != CUTTER_NAME {
        return Err(invalid_argument(format!("`cutter` must be `{CUTTER_NAME}`")).into());
    }
    let offset = query.number(api::OFFSET) as u64;
    let length = query.number(api::LENGTH) as u64;
    let range = parse_range(api::FileRange { offset, length })?;
    let file = NamedFile { lookup, etag: query.optional(api::FILE_ETAG).map(parse_etag).transpose()? };
    let blocks = Box::pin(list_blocks(app, file, range)).await?;
    Ok(binary_reply(BLOCKS_MEDIA_TYPE, encode_blocks(&blocks).into()))
}

async fn ranges(app: &Arc<App>, caller: Authenticated, request: HttpRequest) -> Result<Reply, HttpError> {
    let started = app.deps.clock.monotonic();
    app.whoami(&caller).await?;
    let body: api::RangesRequest = json::read(request.body).await?;
    let ranges = parse_ranges(&body.ranges)?;
    let lookup = tree::lookup(app, caller, TreePath::parse_unencoded(&body.path)?).await?;
    let file = NamedFile { lookup, etag: body.etag.as_deref().map(parse_etag).transpose()? };
    let framed = Box::pin(read_framed(app, file, &ranges, body.compress)).await?;
    let mut reply = binary_reply(FRAMES_MEDIA_TYPE, framed.frames);
    report_time(&mut reply, WORK_HEADER, app.deps.clock.monotonic().saturating_sub(started));
    report_time(&mut reply, COMPRESSION_HEADER, framed.compression_time);
    Ok(reply)
}

async fn recipe(call: RawCall<'_>) -> Result<Reply, HttpError> {
    let RawCall { app, caller, params: (name, number), query, request: HttpRequest { head, body } } = call;
    let started = app.deps.clock.monotonic();
    let upload = UploadHandle::authenticate_and_parse(app, caller, name).await?;
    let number =
        number.parse().map_err(|_| invalid_argument(format!("{number:?} is not a valid chunk number")))?;
    let sha256 = digest::declared(&head.headers)?.ok_or_else(|| {
        invalid_argument("a recipe needs the SHA-256 of its chunk; send `X-Haystore-Sha256`")
    })?;
    let base = parse_base(app, caller, &query).await?;
    let length = body.size_hint().exact();
    let body = BodyReader::new(body, length, app.writes.body_rules(head.version), app.deps.clock.clone());
    let waited = Box::pin(RecipeChunk { upload, number, sha256, base }.store(app, body)).await?;
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    report_time(&mut reply, WORK_HEADER, app.deps.clock.monotonic().saturating_sub(started + waited));
    Ok(reply)
}

async fn parse_base(app: &App, caller: Authenticated, query: &Query) -> Result<Option<NamedFile>, Failure> {
    let Some(path) = query.optional(api::BASE) else { return Ok(None) };
    let etag = parse_etag(query.text(api::BASE_ETAG))?;
    let lookup = tree::lookup(app, caller, TreePath::parse_unencoded(path)?).await?;
    Ok(Some(NamedFile { lookup, etag: Some(etag) }))
}

fn parse_range(api::FileRange { offset, length }: api::FileRange) -> Result<Range<u64>, Failure> {
    match offset.checked_add(length) {
        Some(end) if length > 0 && end <= FILE_BYTES_MAX => Ok(offset..end),
        _ => Err(invalid_argument(format!(
            "a range needs a `length` of at least 1, and must end within {FILE_BYTES_MAX} bytes"
        ))),
    }
}

fn parse_ranges(listed: &[api::FileRange]) -> Result<Vec<Range<u64>>, Failure> {
    if listed.is_empty() {
        return Err(invalid_argument("`ranges` is empty; name at least one"));
    }
    let bytes = listed.iter().map(|range| range.length).fold(0, u64::saturating_add);
    if listed.len() > RANGES_MAX || bytes > RANGES_READ_BYTES_MAX as u64 {
        let message = format!(
            "one request reads at most {RANGES_MAX} ranges and {RANGES_READ_BYTES_MAX} bytes; send several"
        );
        return Err(Failure::new(ErrorCode::TooLarge, message));
    }
    listed.iter().copied().map(parse_range).collect()
}

fn binary_reply(media_type: &'static str, body: Bytes) -> Reply {
    let mut reply = Response::new(ReplyBody::full(body));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    sandbox(reply.headers_mut());
    reply
}

/// Lets the client separate the network's time from the gateway's, and so find whether compression gains time.
fn report_time(reply: &mut Reply, header: &'static str, time: Duration) {
    reply.headers_mut().insert(header, HeaderValue::from(time.as_micros() as u64));
}
