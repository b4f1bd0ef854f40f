//! Responses: bodies, errors, and conversions to the JSON types of `hay-api`.

pub(crate) mod body;
pub(crate) mod cluster;
pub(crate) mod entry;
pub(crate) mod error;
pub(crate) mod losses;
pub(crate) mod machines;
pub(crate) mod outage;
pub(crate) mod status;
pub(crate) mod survival;
pub(crate) mod tenant;

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use serde::Serialize;

pub(crate) use body::ReplyBody;
pub(crate) use error::HttpError;

/// Initial buffer size. Most responses other than listings are smaller.
const JSON_CAPACITY_BYTES: usize = 512;

/// A handler's response.
pub(crate) type Reply = Response<ReplyBody>;

/// Builds a response without a body.
pub(crate) fn empty(status: StatusCode) -> Reply {
    let mut reply = Response::new(ReplyBody::empty());
    *reply.status_mut() = status;
    reply
}

/// Builds a JSON response that caches must not store.
pub(crate) fn json<T: Serialize>(status: StatusCode, value: &T) -> Reply {
    let mut bytes = Vec::with_capacity(JSON_CAPACITY_BYTES);
    if serde_json::to_writer(&mut bytes, value).is_err() {
        return empty(StatusCode::INTERNAL_SERVER_ERROR);
    }
    let mut reply = Response::new(ReplyBody::full(Bytes::from(bytes)));
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}

/// Builds a text response.
pub(crate) fn text(status: StatusCode, content_type: &'static str, text: String) -> Reply {
    let mut reply = Response::new(ReplyBody::full(Bytes::from(text)));
    *reply.status_mut() = status;
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply
}
