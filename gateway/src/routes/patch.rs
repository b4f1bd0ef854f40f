//! `PATCH` of a file: appends to it or overwrites a byte range.
//!
//! The body is received before the file is resolved, so a slow body does not conflict with concurrent
//! changes.

use std::sync::Arc;
use std::time::Duration;

use hay_client::filer::{
    Attributes, BeginResult, BeginUpload, ChunkRange, Condition, Idempotency, NewIds, Put, PutFile, Upload,
    UploadMode,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;
use http::header::{CONTENT_RANGE, CONTENT_TYPE};
use http::request::Parts;
use hyper::body::Body;
use tokio_util::sync::CancellationToken;

use super::compose::{invalid_argument, parse_byte_range, parse_destination, with_write_responses};
use super::sequential::{UPLOAD_OFFSET, append_body};
use super::table::{AccessLevel, HttpRequest, Operation, Parameter, handler};
use super::write_reply::{receive_error, written_entry};
use super::{ietf_start, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::compose::{ByteSource, Segment, Target, build_file, retry_on_conflict, without_md5};
use crate::ingest::body::BodyReader;
use crate::ingest::chunk::{BufferedChunk, Chunker, Start};
use crate::ingest::digest::{Digest, check_digest};
use crate::ingest::links::follow_link;
use crate::ingest::replay::{hash_body, stored_response};
use crate::ingest::store::hash_of;
use crate::limits::SMALL_BODY_BYTES_MAX;
use crate::operations::copy::{ByteRange, Destination};
use crate::reply::{HttpError, Reply};
use crate::request::digest;
use crate::request::headers::header_text;
use crate::request::query::Query;
use crate::request::unread::RequestBody;
use crate::resumable::complete::ContentHashBuilder;
use crate::resumable::{UploadHandle, begin};
use crate::tasks::run_detached;

/// Lifetime of the temporary upload that holds a large body, in case it is never aborted.
const TEMPORARY_UPLOAD_TTL: Duration = Duration::from_secs(24 * 3600);

pub(super) fn operations() -> Vec<Operation> {
    vec![
        with_write_responses(
            Operation::patch("/api/nfs/files/{*path}", "changeFile", AccessLevel::Editor)
                .handler(handler!(call => patch(call.app, call.caller, call.params.0, call.request)))
                .binary_body("application/octet-stream"),
        )
        .summary("Appends the body to a file, or overwrites the byte range given by `Content-Range`.")
        .query([Parameter::flag("append", "Appends the body, creating the file if necessary.")])
        .headers([
            Parameter::text(
                "Content-Range",
                "`bytes A-B/*`: the range to overwrite. It may extend the file but must not leave a gap.",
            ),
            Parameter::text("X-Haystore-Sha256", "Hexadecimal SHA-256 of the body. A mismatch is rejected."),
            Parameter::text("Content-Digest", "SHA-256 of the body in the form `sha-256=:BASE64:`."),
        ])
        .errors([ErrorCode::DigestMismatch, ErrorCode::IncompleteBody, ErrorCode::TooSlow]),
    ]
}

/// The position in the file where the body is written. Its `Debug` text is part of stored fingerprints, so
/// the variants must not be renamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    /// At the end of the file.
    End,
    /// Over this inclusive byte range.
    At(u64, u64),
}

impl Position {
    fn parse(head: &Parts) -> Result<Self, Failure> {
        let is_append = Query::parse(head.uri.query())?.flag("append")?;
        let usage = "specify either ?append=true or Content-Range: bytes A-B/*";
        match (is_append, header_text(&head.headers, &CONTENT_RANGE)?) {
            (true, None) => Ok(Self::End),
            (false, Some(value)) => {
                let span = value.strip_prefix("bytes ").and_then(|value| value.trim().strip_suffix("/*"));
                match span.and_then(parse_byte_range) {
                    Some(ByteRange { first, last: Some(last) }) => Ok(Self::At(first, last)),
                    _ => Err(invalid_argument(format!("invalid Content-Range {value:?}; {usage}"))),
                }
            }
            _ => Err(invalid_argument(usage)),
        }
    }
}

/// The received body: in memory if small, otherwise in a temporary upload without a path.
enum PatchBody {
    Small(BufferedChunk),
    Uploaded(UploadHandle, Upload),
}

impl PatchBody {
    async fn receive(
        app: &Arc<App>,
        caller: Authenticated,
        head: &Parts,
        body: RequestBody,
    ) -> Result<Self, HttpError> {
        let (length, digest) = (body.size_hint().exact(), digest::declared_for_part(&head.headers)?);
        if length.is_some_and(|length| length <= SMALL_BODY_BYTES_MAX as u64) {
            let reader = BodyReader::new(body, length, app.body_rules(head.version), app.deps.clock.clone());
            let mut chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
            let Start::Small(buffered) =
                chunker.start().await.map_err(|error| receive_error(app, error.into()))?
            else {
                return Err(HttpError::new(
                    ErrorCode::Internal,
                    "the body is longer than its declared length",
                ));
            };
            check_digest(digest, hash_of(&buffered.data).await?.0)?;
            app.meters.received_bytes.increment(buffered.data.len() as u64);
            return Ok(Self::Small(buffered));
        }
        let put =
            PutFile::new(String::new(), Attributes::default(), NewIds::generate(app.deps.random.as_ref()));
        let id = UploadId::from_random(app.deps.random.u128());
        let command = BeginUpload {
            upload: id,
            file: put,
            size: length,
            mode: UploadMode::Sequential,
            digest: None,
            client_metadata: String::new(),
            ttl_ms: TEMPORARY_UPLOAD_TTL.as_millis() as u64,
        };
        let handle = begin(app, caller, command).await?;
        let appended = async {
            let upload = handle.open(app).await?;
            append_body(app, handle, upload, head, body, digest.map(Digest::Sha256)).await?;
            Ok::<_, HttpError>(handle.open(app).await?)
        };
        match appended.await {
            Ok(upload) => Ok(Self::Uploaded(handle, upload)),
            Err(http_error) => {
                abort_upload(app, &handle).await;
                Err(http_error)
            }
        }
    }

    fn segment(&self) -> Segment {
        match self {
            Self::Small(buffered) => Segment::Bytes(buffered.data.clone()),
            Self::Uploaded(handle, upload) => ByteSource::upload(handle, upload).whole(),
        }
    }

    fn size(&self) -> u64 {
        match self {
            Self::Small(buffered) => buffered.data.len() as u64,
            Self::Uploaded(_, upload) => upload.progress.bytes,
        }
    }

    /// Returns the body's fingerprint, which identifies an idempotent retry.
    async fn content_hash(&self, app: &App) -> Result<ContentHash, Failure> {
        match self {
            Self::Small(buffered) => hash_of(&buffered.data).await,
            Self::Uploaded(handle, upload) => {
                let mut hash_builder = ContentHashBuilder::default();
                hash_builder.add(app, handle, upload, &CancellationToken::new()).await?;
                Ok(hash_builder.content_hash())
            }
        }
    }
}

/// Aborts a temporary upload. Failures are only logged.
async fn abort_upload(app: &App, handle: &UploadHandle) {
    if let Err(failure) = handle.abort(app).await {
        // The upload will expire anyway.
        tracing::debug!(code = %failure.code, "cannot abort temporary upload of PATCH body");
    }
}

/// Appends to a file or overwrites a byte range.
async fn patch(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let HttpRequest { head, body } = request;
    let headers = &head.headers;
    let is_resumable = headers.contains_key(&UPLOAD_OFFSET) || ietf_start::upload_complete(headers).is_some();
    if is_resumable || header_text(headers, &CONTENT_TYPE)? == Some(ietf_start::APPEND_MEDIA_TYPE) {
        let message = "send the rest of a resumable upload to the Location returned when it started, not to the file's URL";
        return Err(invalid_argument(message).into());
    }
    let position = Position::parse(&head)?;
    let length = body.size_hint().exact();
    if let (Position::At(first, last), Some(length)) = (position, length) {
        check_length(length, first, last)?;
    }
    let (requested_path, caller) = tree::open_for_write(app, caller, raw_path).await?;
    let mut destination = parse_destination(app, caller, &requested_path, headers).await?;
    let task_app = Arc::clone(app);
    // Run in a separate task, so that the change finishes and the upload is aborted even if the client
    // disconnects.
    let work = async move {
        let app = &task_app;
        let (resolved_path, is_key_used) = check_access(app, &mut destination, length).await?;
        if is_key_used {
            return Box::pin(replay(app, (&destination, &resolved_path), position, &head, body)).await;
        }
        let data = Box::pin(PatchBody::receive(app, destination.caller, &head, body)).await?;
        let put = Box::pin(apply_patch(app, &destination, &resolved_path, position, &data)).await;
        if let PatchBody::Uploaded(handle, _) = &data {
            abort_upload(app, handle).await;
        }
        Ok::<_, HttpError>(put?)
    };
    Ok(written_entry(run_detached(app, work).await??, &requested_path))
}

fn check_length(length: u64, first: u64, last: u64) -> Result<(), Failure> {
    match length == last.saturating_sub(first).saturating_add(1) {
        true => Ok(()),
        false => Err(invalid_argument(format!(
            "the body has {length} bytes, but Content-Range covers {first} to {last}"
        ))),
    }
}

/// Checks that the file may be changed, before the body is read. Returns its path with links resolved, and
/// whether a request with the same `Idempotency-Key` was already answered.
async fn check_access(
    app: &App,
    destination: &mut Destination,
    length: Option<u64>,
) -> Result<(String, bool), Failure> {
    // With an `Idempotency-Key`, preconditions are checked only at commit, as for a PUT.
    let condition = if destination.idempotency_key.is_some() {
        Condition::default()
    } else {
        destination.condition.clone()
    };
    let put = PutFile {
        condition,
        idempotency: destination.idempotency_key.as_deref().map(Idempotency::without_fingerprint),
        ..PutFile::new(
            destination.path.clone(),
            Attributes::default(),
            NewIds::generate(app.deps.random.as_ref()),
        )
    };
    match begin_patch(app, &destination.caller, &put, length).await {
        Ok(is_key_used) => Ok((put.path, is_key_used)),
        Err(error) => {
            let (path, target_caller) = follow_link(app, &destination.caller, &put.path, error).await?;
            let is_key_used =
                begin_patch(app, &target_caller, &PutFile { path: path.clone(), ..put }, length).await?;
            destination.caller = target_caller;
            Ok((path, is_key_used))
        }
    }
}

async fn begin_patch(
    app: &App,
    caller: &Authenticated,
    put: &PutFile,
    length: Option<u64>,
) -> Result<bool, Failure> {
    let session = app.deps.filer.session().await?;
    let outcome = app.deps.filer.begin(token(caller), &session.ticket(), put, None, length).await?;
    Ok(matches!(outcome, BeginResult::Proceed { is_key_used: true, .. }))
}

/// Returns the stored response to an idempotent retry, regardless of the file's current state and the quota.
async fn replay(
    app: &App,
    resolved: (&Destination, &String),
    position: Position,
    head: &Parts,
    body: RequestBody,
) -> Result<Put, HttpError> {
    let (length, digest) = (body.size_hint().exact(), digest::declared_for_part(&head.headers)?);
    let reader = BodyReader::new(body, length, app.body_rules(head.version), app.deps.clock.clone());
    let mut chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
    let hashed = hash_body(&mut chunker, digest.map(Digest::Sha256)).await;
    let hashed = hashed.map_err(|failure| receive_error(app, failure))?;
    let target = target(app, resolved, position, hashed.size, Some(hashed.hash))?;
    Ok(stored_response(app, &target.caller, &target.put).await?)
}

/// Describes the file to write. `content` is the body's fingerprint, needed only for idempotent requests.
fn target(
    app: &App,
    (destination, path): (&Destination, &String),
    position: Position,
    size: u64,
    content: Option<ContentHash>,
) -> Result<Target, Failure> {
    if let Position::At(first, last) = position {
        check_length(size, first, last)?;
    }
    let fingerprint = destination.fingerprint("PATCH").with(format!("{position:?}").as_bytes());
    let fingerprint = match content {
        Some(content) => fingerprint.with(&content.0),
        None => fingerprint,
    };
    let target = destination.target(app, Attributes::default(), fingerprint);
    Ok(Target { put: PutFile { path: path.clone(), ..target.put }, ..target })
}

/// Writes a new version of the file that includes the received bytes.
async fn apply_patch(
    app: &Arc<App>,
    destination: &Destination,
    path: &String,
    position: Position,
    data: &PatchBody,
) -> Result<Put, Failure> {
    let content = match destination.idempotency_key {
        Some(_) => Some(data.content_hash(app).await?),
        None => None,
    };
    let target = target(app, (destination, path), position, data.size(), content)?;
    let _permit = app.acquire_request_permit(&target.caller).await?;
    let tree = app.tree_of(&target.caller).await?;
    let _file_lock = app.patch_locks.acquire((tree, path.clone())).await;
    retry_on_conflict(app, &target, || try_patch(app, &target, position, data)).await
}

async fn try_patch(
    app: &Arc<App>,
    target: &Target,
    position: Position,
    data: &PatchBody,
) -> Result<Put, Failure> {
    let range = ChunkRange::default();
    let entry = match app.deps.filer.resolve(token(&target.caller), target.put.path.clone(), range).await {
        Ok(found) => found.entry,
        Err(absent) if absent.code == ErrorCode::NotFound && position == Position::End => {
            return create_for_append(app, target, data).await;
        }
        Err(error) => return Err(error),
    };
    let (source, version) = ByteSource::file(target.caller, target.put.path.clone(), &entry)?;
    let (start, end) = match position {
        Position::End => (entry.size, entry.size),
        Position::At(start, _) if start > entry.size => {
            let message =
                format!("the range starts beyond the end of the file, which has {} bytes", entry.size);
            return Err(Failure::new(ErrorCode::RangeNotSatisfiable, message));
        }
        Position::At(start, last) => (start, last.saturating_add(1)),
    };
    let segments = [source.slice(0, start), data.segment(), source.slice(end, entry.size)];
    let segments: Vec<Segment> = segments.into_iter().filter(|segment| !segment.is_empty()).collect();
    let attributes =
        Attributes { content_type: entry.content_type, user_metadata: without_md5(entry.user_metadata) };
    let put = target.put.clone().with_attributes(attributes);
    build_file(app, &Target { put, ..target.clone() }, &segments, &[version]).await
}

/// Creates the missing file for an append. If another request creates it first, `source_changed` triggers a
/// retry.
async fn create_for_append(app: &Arc<App>, target: &Target, data: &PatchBody) -> Result<Put, Failure> {
    let condition = Condition { if_none_match_any: true, ..target.put.condition.clone() };
    let must_exist = condition.if_match_any || !condition.if_match.is_empty();
    let put = PutFile { condition, ..target.put.clone() };
    match build_file(app, &Target { put, ..target.clone() }, &[data.segment()], &[]).await {
        Err(error) if error.code == ErrorCode::PreconditionFailed && !must_exist => {
            let message = "another request created the file concurrently; try again";
            Err(Failure::new(ErrorCode::SourceChanged, message))
        }
        result => result,
    }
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
            Position::parse(&request.body(()).unwrap().into_parts().0).ok()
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
