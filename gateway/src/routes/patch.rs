//! `PATCH` of a file: appends to it or overwrites a byte range.
//!
//! An append needs `?append=true`, so that a proxy that drops `Content-Range` cannot turn an overwrite into one.

use hay_api as api;
use hay_common::error::Failure;
use http::header::{CONTENT_RANGE, CONTENT_TYPE};
use http::request::Parts;
use hyper::body::Body;

use super::compose::{parse_byte_range, parse_destination};
use super::table::{HttpRequest, Operation, RawCall, serve_raw};
use super::write_reply::{UPLOAD_OFFSET, written_entry};
use super::{ietf_start, tree};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::headers::header_text;
use crate::message::request::query::Query;
use crate::message::request::{digest, invalid_argument};
use crate::meters::RouteLabel;
use crate::operations::copy::ByteRange;
use crate::operations::patch::{Position, check_length, patch_file};

pub(super) fn operations() -> Vec<Operation> {
    vec![serve_raw!(CHANGE_FILE, |call| patch(call)).label(RouteLabel::Put)]
}

fn parse_position(head: &Parts, query: &Query) -> Result<Position, Failure> {
    let is_append = query.flag(api::APPEND);
    let usage = "specify either ?append=true or Content-Range: bytes A-B/*";
    match (is_append, header_text(&head.headers, &CONTENT_RANGE)?) {
        (true, None) => Ok(Position::End),
        (false, Some(value)) => {
            let span = value.strip_prefix("bytes ").and_then(|value| value.trim().strip_suffix("/*"));
            match span.and_then(parse_byte_range) {
                Some(ByteRange { first, last: Some(last) }) => Ok(Position::At(first, last)),
                _ => Err(invalid_argument(format!("invalid Content-Range {value:?}; {usage}"))),
            }
        }
        _ => Err(invalid_argument(usage)),
    }
}

/// Appends to a file or overwrites a byte range.
async fn patch(call: RawCall<'_>) -> Result<Reply, HttpError> {
    let RawCall { app, caller, params: (raw_path, _), query, request: HttpRequest { head, body } } = call;
    let headers = &head.headers;
    let is_resumable = headers.contains_key(&UPLOAD_OFFSET) || ietf_start::upload_complete(headers).is_some();
    if is_resumable || header_text(headers, &CONTENT_TYPE)? == Some(api::PARTIAL_UPLOAD_MEDIA_TYPE) {
        let message = "send the rest of a resumable upload to the Location returned when it started, not to the file's URL";
        return Err(invalid_argument(message).into());
    }
    let position = parse_position(&head, &query)?;
    if let (Position::At(first, last), Some(length)) = (position, body.size_hint().exact()) {
        check_length(length, first, last)?;
    }
    let (requested_path, caller) = tree::open_for_write(app, caller, raw_path).await?;
    let destination = parse_destination(app, caller, &requested_path, headers).await?;
    let sha256 = digest::declared_for_part(headers)?;
    let put = patch_file(app, destination, position, app.writes.receive(body, head.version), sha256).await?;
    Ok(written_entry(put, &requested_path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_position_is_required() {
        let position = |uri: &str, range: Option<&str>| {
            let mut request = http::Request::patch(uri);
            if let Some(range) = range {
                request = request.header(CONTENT_RANGE, range);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            let query = Query::for_endpoint(&api::CHANGE_FILE.definition, head.uri.query()).ok()?;
            parse_position(&head, &query).ok()
        };
        assert_eq!(position("/f?append=true", None), Some(Position::End));
        assert_eq!(position("/f", Some("bytes 3-6/*")), Some(Position::At(3, 6)));
        for (uri, range) in [
            ("/f", None),
            ("/f?append=true", Some("bytes 3-6/*")),
            ("/f?append=false", None),
            ("/f", Some("bytes 3-6/9")),
            ("/f", Some("bytes 3-/*")),
            ("/f", Some("bytes */*")),
            ("/f", Some("bytes=3-6")),
        ] {
            assert_eq!(position(uri, range), None, "{uri} {range:?}");
        }
        assert!(check_length(4, 3, 6).is_ok() && check_length(3, 3, 6).is_err());
        assert!(check_length(0, 0, u64::MAX).is_err());
    }
}
