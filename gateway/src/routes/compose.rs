//! Server-side copy (a PUT that names a source) and concatenation.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{Attributes, Intent};
use hay_common::error::Failure;
use hay_common::ids::ContentHash;
use hay_common::limits::COMPOSED_PARTS_MAX;
use http::{HeaderMap, HeaderName};
use hyper::body::Body;

use super::call::Call;
use super::table::{HttpRequest, Operation, serve_custom};
use super::tree::{self, parse_lookup};
use super::write_reply::written_entry;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::CONCAT_JSON_BYTES_MAX;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::attributes::{metadata_pairs, parse_attributes};
use crate::message::request::conditions::{Conditions, unsatisfiable_if_match};
use crate::message::request::headers::header_text;
use crate::message::request::path::{TreePath, directory_has_no_content};
use crate::message::request::{idempotency, invalid_argument};
use crate::meters::RouteLabel;
use crate::operations::copy::{ByteRange, CopySource, Destination, Part, concatenate_files, copy_file};
use crate::operations::read::Lookup;
use crate::operations::resumable::UploadHandle;

/// Header with the source path of a copy.
pub(super) const SOURCE: HeaderName = HeaderName::from_static("x-haystore-copy-source");
const SOURCE_RANGE: HeaderName = HeaderName::from_static("x-haystore-copy-source-range");
const SOURCE_MATCH: HeaderName = HeaderName::from_static("x-haystore-copy-source-if-match");

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_custom!(JOIN_FILES, |call, _, body| concat(call, body))
            .json_up_to(CONCAT_JSON_BYTES_MAX)
            .label(RouteLabel::Put),
    ]
}

/// Parses the preconditions and idempotency key of a write to `path`.
pub(super) async fn parse_destination(
    app: &App,
    caller: Authenticated,
    path: &TreePath,
    headers: &HeaderMap,
) -> Result<Destination, Failure> {
    let conditions = Conditions::parse_for_write(headers)?;
    if conditions.is_unsatisfiable() {
        app.whoami(&caller).await?;
        return Err(unsatisfiable_if_match());
    }
    if path.is_directory() {
        return Err(directory_has_no_content());
    }
    Ok(Destination {
        caller,
        path: path.as_str().to_owned(),
        condition: conditions.to_write_condition(),
        idempotency_key: idempotency::key(headers)?,
    })
}

/// Parses `A-B` or `A-`.
pub(super) fn parse_byte_range(text: &str) -> Option<ByteRange> {
    let number = |text: &str| text.parse().ok().filter(|_| text.bytes().all(|b| b.is_ascii_digit()));
    let (first, last) = text.split_once('-')?;
    let first = number(first)?;
    let last = if last.is_empty() { None } else { Some(number(last)?) };
    last.is_none_or(|last| first <= last).then_some(ByteRange { first, last })
}

/// Parses `bytes=A-B` strictly, because a copy of the wrong bytes would go unnoticed.
fn parse_source_range(text: &str) -> Result<ByteRange, Failure> {
    let range = text.trim().strip_prefix("bytes=").and_then(parse_byte_range);
    range.ok_or_else(|| invalid_argument(format!("invalid range {text:?}: expected bytes=A-B or bytes=A-")))
}

pub(super) fn parse_etag(text: &str) -> Result<ContentHash, Failure> {
    let hash = text.trim().trim_matches('"').parse();
    hash.map_err(|_| {
        invalid_argument(format!("invalid ETag {text:?}: expected 64 hexadecimal digits in quotes"))
    })
}

/// Handles a PUT that names a source file.
pub(super) async fn copy(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let headers = &request.head.headers;
    if !request.body.is_end_stream() {
        return Err(HttpError::from(invalid_argument(
            "a copy must not have a body; send either a body or X-Haystore-Copy-Source",
        ))
        .closing());
    }
    let attributes = parse_attributes(headers)?;
    let from = header_text(headers, &SOURCE)?.unwrap_or_default();
    let (range, if_match) = (header_text(headers, &SOURCE_RANGE)?, header_text(headers, &SOURCE_MATCH)?);
    let (path, writer) = tree::open_for_write(app, caller, raw_path).await?;
    let destination = parse_destination(app, writer, &path, headers).await?;
    let mut fingerprint = destination.fingerprint("COPY");
    for value in [Some(from), range, if_match] {
        fingerprint =
            fingerprint.with(&[u8::from(value.is_some())]).with(value.unwrap_or_default().as_bytes());
    }
    let fingerprint = fingerprint.with_attributes(&attributes);
    let target = destination.target(app, attributes, fingerprint);
    let source = CopySource {
        file: parse_lookup(app, caller, from.strip_prefix('/').unwrap_or(from)).await?,
        range: range.map(parse_source_range).transpose()?,
        if_match: if_match.map(parse_etag).transpose()?,
    };
    Ok(written_entry(Box::pin(copy_file(app, source, target)).await?, &path))
}

/// Concatenates several files into one.
async fn concat(call: Call<'_>, body: api::ConcatRequest) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let headers = &call.head.headers;
    let api::ConcatRequest { path, parts, content_type, metadata } = body;
    if !(1..=COMPOSED_PARTS_MAX).contains(&parts.len()) {
        return Err(invalid_argument(format!("`parts` must list 1 to {COMPOSED_PARTS_MAX} sources")).into());
    }
    let (path, writer) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&path)?, Intent::Write).await?;
    let destination = parse_destination(app, writer, &path, headers).await?;
    let attributes = Attributes { content_type, user_metadata: metadata_pairs(&metadata)? };
    let mut fingerprint = destination.fingerprint("CONCAT");
    let mut sources = Vec::with_capacity(parts.len());
    for part in &parts {
        let selectors = format!("{:?} {:?}", part.range, part.if_match);
        // No path contains a NUL.
        let name = part.path.clone().unwrap_or_else(|| format!("\0{:?} {:?}", part.upload, part.zeros));
        fingerprint = fingerprint.with(name.as_bytes()).with(selectors.as_bytes());
        sources.push(parse_part(app, caller, part).await?);
    }
    let fingerprint = fingerprint.with_attributes(&attributes);
    let target = destination.target(app, attributes, fingerprint);
    Ok(written_entry(Box::pin(concatenate_files(app, sources, target)).await?, &path))
}

async fn parse_part(app: &App, caller: Authenticated, part: &api::ConcatPart) -> Result<Part, Failure> {
    let range = part.range.as_deref().map(parse_source_range).transpose()?;
    let if_match = part.if_match.as_deref().map(parse_etag).transpose()?;
    match (&part.path, &part.upload, part.zeros) {
        (Some(path), None, None) => {
            let (path, reader) = tree::open(app, caller, TreePath::parse_unencoded(path)?).await?;
            Ok(Part::File(CopySource { file: Lookup::new(path.into_string(), reader), range, if_match }))
        }
        (None, Some(name), None) if if_match.is_none() => {
            Ok(Part::Upload(UploadHandle::parse(caller, name)?, range))
        }
        (None, None, Some(length)) if range.is_none() && if_match.is_none() => Ok(Part::Zeros(length)),
        _ => Err(invalid_argument(
            "a part must have one of `path`, `upload` and `zeros`; `if_match` applies only to `path`, and \
             `range` does not apply to `zeros`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_ranges_are_parsed_strictly() {
        let span = |first, last| Some(ByteRange { first, last });
        for (text, expected) in [
            ("bytes=0-0", span(0, Some(0))),
            ("bytes=5-", span(5, None)),
            (" bytes=5-9 ", span(5, Some(9))),
            ("bytes=9-5", None),
            ("bytes=-5", None),
            ("bytes=+1-5", None),
            ("bytes=0-1,4-5", None),
            ("0-5", None),
            ("", None),
        ] {
            assert_eq!(parse_source_range(text).ok(), expected, "{text:?}");
        }
    }
}
