//! Resumable uploads in numbered chunks, which may arrive in any order and in parallel.

use std::sync::Arc;
use std::time::Duration;

use hay_api as api;
use hay_cluster_client::filer::requests::{AllUploads, OwnUploads, UploadChunks};
use hay_cluster_client::filer::{
    Attributes, BeginUpload, Intent, NewIds, PutFile, Upload, UploadMode, UploadResult, UploadStatus,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, UploadId};
use hay_common::limits::{
    CHUNK_BYTES_MAX, FILE_BYTES_MAX, UPLOAD_PIECE_BYTES_MAX, UPLOAD_PIECE_BYTES_MIN, UPLOAD_TTL_MAX,
};
use hay_common::model::Chunk;
use http::{HeaderValue, StatusCode};

use super::call::Call;
use super::other_uploads::{self, OtherHandle};
use super::table::{HttpRequest, Operation, serve, serve_custom, serve_raw};
use super::tree;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::{UPLOAD_RANGES_MAX, UPLOAD_TTL_DEFAULT};
use crate::message::reply;
use crate::message::reply::entry::{entry_json, sent_etag_header, validators};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::attributes::metadata_pairs;
use crate::message::request::conditions::{Conditions, entity_tag};
use crate::message::request::path::TreePath;
use crate::message::request::{digest, invalid_argument};
use crate::meters::RouteLabel;
use crate::operations::complete::{Completed, has_stated_chunks};
use crate::operations::compose::StatedDigests;
use crate::operations::fingerprint::Fingerprint;
use crate::operations::resumable::ranges::received;
use crate::operations::resumable::{UploadHandle, UploadNote, begin};
use crate::operations::uploads::{self, Md5Source};

/// With the value `?1`, tells the client that stating the file's MD5 at completion spares the gateway that work.
/// A client that will do so sends `?0` with each chunk.
const WANT_MD5: &str = "x-haystore-want-md5";
/// With the value `?1`, marks an upload whose client chooses the chunk boundaries.
const STATED_CHUNKS: &str = "x-haystore-stated-chunks";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(BEGIN_UPLOAD, init(call, body)),
        serve_raw!(WRITE_CHUNK, |call| chunk(
            call.app,
            call.caller,
            call.params.0,
            call.params.1,
            call.request
        ))
        .label(RouteLabel::Put),
        serve_custom!(GET_UPLOAD, |call| show(call)),
        serve!(LIST_CHUNKS, chunks(call)),
        serve_custom!(COMPLETE_UPLOAD, |call| finish(call)),
        serve!(ABORT_UPLOAD, abort(call)),
        serve!(LIST_UPLOADS, list(call)),
    ]
}

/// Validates the chunk size and returns it in bytes.
fn chunk_size(params: &api::StartUploadRequest) -> Result<u32, Failure> {
    let bytes = params.chunk_size.unwrap_or(CHUNK_BYTES_MAX as u64);
    let allowed = UPLOAD_PIECE_BYTES_MIN as u64..=UPLOAD_PIECE_BYTES_MAX as u64;
    u32::try_from(bytes).ok().filter(|_| allowed.contains(&bytes)).ok_or_else(|| {
        invalid_argument(format!(
            "`chunk_size` must be between {UPLOAD_PIECE_BYTES_MIN} and {UPLOAD_PIECE_BYTES_MAX} bytes"
        ))
    })
}

fn expected_digest(params: &api::StartUploadRequest) -> Result<Option<[u8; 32]>, Failure> {
    let parsed = params.sha256.as_deref().map(str::parse::<ContentHash>).transpose();
    Ok(parsed.map_err(|_| invalid_argument("`sha256` must be 64 hexadecimal digits"))?.map(|hash| hash.0))
}

fn time_to_live(params: &api::StartUploadRequest) -> Result<Duration, Failure> {
    let ttl = params.ttl.map_or(UPLOAD_TTL_DEFAULT, Duration::from_secs);
    match ttl.is_zero() || ttl > UPLOAD_TTL_MAX {
        true => {
            Err(invalid_argument(format!("`ttl` must be between 1 and {} seconds", UPLOAD_TTL_MAX.as_secs())))
        }
        false => Ok(ttl),
    }
}

async fn init(call: Call<'_>, params: api::StartUploadRequest) -> Result<api::StartedUpload, HttpError> {
    let Call { app, caller, .. } = call;
    let conditions = Conditions::parse_for_write(&call.head.headers)?;
    if conditions.is_unsatisfiable() {
        return Err(HttpError::new(ErrorCode::PreconditionFailed, "If-Match contains no valid ETag"));
    }
    let (piece_bytes, digest) = (chunk_size(&params)?, expected_digest(&params)?);
    let (ttl, user_metadata) = (time_to_live(&params)?, metadata_pairs(&params.metadata)?);
    if params.total_size.is_some_and(|size| size > FILE_BYTES_MAX) {
        return Err(HttpError::new(
            ErrorCode::TooLarge,
            format!("`total_size` exceeds the limit of {FILE_BYTES_MAX} bytes per file"),
        ));
    }
    let (path, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&params.path)?, Intent::Write).await?;
    if path.is_directory() {
        return Err(
            invalid_argument("cannot upload to a directory; remove the trailing slash from `path`").into()
        );
    }
    let condition = conditions.to_write_condition();
    let fingerprint = Fingerprint::new("begin upload").in_tree(caller.tree()).with(path.as_str().as_bytes());
    let options = format!(
        "{:?} {piece_bytes} {digest:?} {:?} {user_metadata:?}",
        params.total_size, params.content_type
    );
    let fingerprint = fingerprint.with(options.as_bytes()).with_condition(&condition).finish();
    let random = app.deps.random.as_ref();
    let command = BeginUpload {
        upload: UploadId::from_random(random.u128()),
        file: PutFile {
            condition,
            idempotency: call.idempotency(fingerprint),
            ..PutFile::new(
                path.as_str().to_owned(),
                Attributes { content_type: params.content_type, user_metadata },
                NewIds::generate(random),
            )
        },
        size: params.total_size,
        mode: UploadMode::Pieces { bytes: piece_bytes },
        digest,
        client_metadata: UploadNote { path: path.tree_prefix() + path.as_str(), ..UploadNote::default() }
            .to_text(),
        ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
    };
    let started = begin(app, caller, command).await?;
    let chunk_count = params.total_size.map(|size| size.div_ceil(u64::from(piece_bytes)));
    Ok(api::StartedUpload { upload_id: started.name(), chunk_count })
}

async fn chunk(
    app: &Arc<App>,
    caller: Authenticated,
    name: &str,
    number: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let HttpRequest { head, body } = request;
    let handle = UploadHandle::authenticate_and_parse(app, caller, name).await?;
    let number: u64 =
        number.parse().map_err(|_| invalid_argument(format!("{number:?} is not a valid chunk number")))?;
    let digest = digest::declared(&head.headers)?;
    let md5_source = match head.headers.get(WANT_MD5) {
        Some(value) if value == "?0" => Md5Source::Client,
        _ => Md5Source::Gateway,
    };
    let body = app.writes.receive(body, head.version);
    uploads::store_piece(app, handle, number, body, digest, md5_source).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Describes an upload in progress, without its received ranges.
fn upload_json(handle: &UploadHandle, upload: &Upload) -> api::Upload {
    api::Upload {
        upload_id: handle.name(),
        kind: api::UploadKind::Resumable,
        path: UploadNote::parse(&upload.client_metadata).path,
        complete: false,
        etag: None,
        total_size: upload.size,
        chunk_size: upload.piece_bytes.map(u64::from),
        chunk_count: upload.size.zip(upload.piece_bytes).map(|(size, piece)| size.div_ceil(u64::from(piece))),
        received_bytes: upload.progress.bytes,
        received: None,
        next: None,
        started_at: Some(api::Timestamp::from_unix_ms(upload.started_ms)),
        started_by: Some(upload.started_by),
        expires_at: Some(api::Timestamp::from_unix_ms(upload.expires_ms)),
    }
}

async fn show(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let handle = UploadHandle::authenticate_and_parse(app, caller, call.name).await?;
    let from = call.query.number(api::AFTER);
    let status = handle.find(app).await?;
    let is_stated = matches!(&status, UploadStatus::Open(upload) if has_stated_chunks(upload));
    let body = match status {
        UploadStatus::Open(upload) => {
            let from = u32::try_from(from).unwrap_or(u32::MAX);
            let (ranges, next) = match upload.piece_bytes {
                Some(_) => received(app, &handle, &upload, from, UPLOAD_RANGES_MAX).await?,
                None => (Vec::new(), None),
            };
            let received = upload.piece_bytes.map(|_| ranges);
            api::Upload { received, next, ..upload_json(&handle, &upload) }
        }
        UploadStatus::Done { result, client_metadata, .. } => {
            let put = match result {
                UploadResult::Put(put) => Some(put.entry),
                UploadResult::Joined(_) => None,
            };
            let size = put.as_ref().map(|entry| entry.size);
            api::Upload {
                upload_id: handle.name(),
                kind: api::UploadKind::Resumable,
                path: UploadNote::parse(&client_metadata).path,
                complete: true,
                etag: put.and_then(|entry| entry.content_hash).map(entity_tag),
                total_size: size,
                chunk_size: None,
                chunk_count: None,
                received_bytes: size.unwrap_or_default(),
                received: None,
                next: None,
                started_at: None,
                started_by: None,
                expires_at: None,
            }
        }
    };
    let mut reply = reply::json(StatusCode::OK, &body);
    if is_stated {
        reply.headers_mut().insert(STATED_CHUNKS, HeaderValue::from_static("?1"));
    }
    if app.config.computes_md5 {
        reply.headers_mut().insert(WANT_MD5, HeaderValue::from_static("?1"));
    }
    Ok(reply)
}

async fn chunks(call: Call<'_>) -> Result<api::UploadChunkPage, HttpError> {
    let Call { app, caller, .. } = call;
    let handle = UploadHandle::authenticate_and_parse(app, caller, call.name).await?;
    let limit = call.query.number(api::LIMIT);
    let from = u32::try_from(call.query.number(api::AFTER)).unwrap_or(u32::MAX);
    let upload = handle.open(app).await?;
    let Some(piece_bytes) = upload.piece_bytes.map(u64::from).filter(|b| *b <= CHUNK_BYTES_MAX as u64) else {
        let text =
            format!("chunk hashes are available only if `chunk_size` is at most {CHUNK_BYTES_MAX} bytes");
        return Err(HttpError::new(ErrorCode::UploadConflict, text));
    };
    let query = UploadChunks { upload: handle.id, from, with_chunks: true };
    let page = app.deps.filer.call(token(&handle.caller), query).await?;
    let positions = page.runs.iter().flat_map(|run| {
        (0..run.chunks).map(move |nth| (run.first + nth, run.offset / piece_bytes + u64::from(nth)))
    });
    let mut found = positions.zip(page.chunks).peekable();
    let json = |((_, number), chunk): (_, Chunk)| api::UploadChunk {
        number,
        size: u64::from(chunk.size),
        sha256: chunk.hash.to_string(),
    };
    let chunks = found.by_ref().take(limit).map(json).collect();
    let next = found.peek().map(|((position, _), _)| *position).or(page.next);
    Ok(api::UploadChunkPage { chunks, next })
}

/// Builds the response for a completed upload. The entry has the path that the client requested.
pub(super) fn done(Completed { put, fixed_chunk_hash }: Completed, path: String) -> Reply {
    let status = if put.created { StatusCode::CREATED } else { StatusCode::OK };
    let (hash, modified_ms, mut entry) = (put.entry.content_hash, put.entry.modified_ms, put.entry);
    if !path.is_empty() {
        entry.path = path;
    }
    let mut reply = reply::json(status, &entry_json(entry, ""));
    validators(hash, modified_ms, reply.headers_mut());
    sent_etag_header(fixed_chunk_hash, reply.headers_mut());
    reply
}

async fn finish(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let handle = UploadHandle::authenticate_and_parse(app, caller, call.name).await?;
    let etag = call.query.optional(api::EXPECTED_ETAG);
    let expected = etag.map(|etag| etag.trim_matches('"').parse::<ContentHash>()).transpose();
    let expected = expected.map_err(|_| invalid_argument("`etag` must be 64 hexadecimal digits"))?;
    let md5 = call.query.optional(api::MD5).map(<[u8; 16] as hex::FromHex>::from_hex).transpose();
    let md5 = md5.map_err(|_| invalid_argument("`md5` must be 32 hexadecimal digits"))?;
    if md5.is_some() && expected.is_none() {
        return Err(invalid_argument("`md5` requires `etag`, which ties it to the uploaded data").into());
    }
    // The gateway does not verify a stated MD5, so it computes that of a narrow token's file itself.
    let md5 = md5.filter(|_| caller.narrowing().is_none());
    let stated = expected.map(|hash| StatedDigests { hash, md5 });
    let client_metadata = match handle.find(app).await? {
        UploadStatus::Open(upload) => upload.client_metadata,
        UploadStatus::Done { client_metadata, .. } => client_metadata,
    };
    Ok(done(uploads::finish(app, handle, stated).await?, UploadNote::parse(&client_metadata).path))
}

async fn abort(call: Call<'_>) -> Result<(), HttpError> {
    if let Some(other) = OtherHandle::parse(call.caller, call.name) {
        return Ok(other.abort(call.app).await?);
    }
    let handle = UploadHandle::authenticate_and_parse(call.app, call.caller, call.name).await?;
    handle.abort(call.app).await?;
    Ok(())
}

async fn list(call: Call<'_>) -> Result<api::UploadPage, HttpError> {
    let Call { app, caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let after = call.query.non_empty(api::AFTER);
    let all = call.query.flag(api::ALL_CALLERS);
    let last_other = after.filter(|_| all).and_then(|after| OtherHandle::parse(caller, after));
    let after =
        after.filter(|_| last_other.is_none()).map(|after| UploadHandle::parse(caller, after)).transpose();
    let invalid_cursor = || invalid_argument("`after` must be the `next` of the previous page");
    let after = after.map_err(|_| invalid_cursor())?;
    let (tree_prefix, caller) = match call.query.optional(api::PATH) {
        Some(path) => {
            let (path, caller) = tree::open(app, caller, TreePath::parse_unencoded(path)?).await?;
            (path.tree_prefix(), caller)
        }
        None => (String::new(), caller),
    };
    if let Some(last) = last_other {
        return Ok(
            other_uploads::continue_page(app, caller, &tree_prefix, Vec::new(), Some(last.id), limit).await?
        );
    }
    let (uploads, has_more) = if all {
        let after = after
            .map(|last| last.started_by.map(|by| (by, last.id)).ok_or_else(invalid_cursor))
            .transpose()?;
        let query = AllUploads { after, limit };
        app.deps.filer.call(token(&caller), query).await?
    } else {
        let query = OwnUploads { after: after.map(|last| last.id), limit };
        app.deps.filer.call(token(&caller), query).await?
    };
    let handle = |upload: &Upload| UploadHandle {
        id: upload.id,
        caller,
        started_by: all.then_some(upload.started_by),
    };
    let next = uploads.last().filter(|_| has_more).map(|last| handle(last).name());
    let uploads = uploads.iter().map(|upload| upload_json(&handle(upload), upload)).collect();
    if all && !has_more {
        return Ok(other_uploads::continue_page(app, caller, &tree_prefix, uploads, None, limit).await?);
    }
    Ok(api::UploadPage { uploads, next })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example request and response from the requirements.
    #[test]
    fn requirements_examples_parse() {
        let init = r#"{"path": "/files/large-video.mp4", "total_size": 5368709120, "chunk_size": 8388608}"#;
        let init: api::StartUploadRequest = serde_json::from_str(init).unwrap();
        assert_eq!((chunk_size(&init), init.total_size), (Ok(8 << 20), Some(5 << 30)));
        assert_eq!(TreePath::parse_unencoded(&init.path).unwrap().as_str(), "files/large-video.mp4");
        let started = api::StartedUpload { upload_id: "abc123".into(), chunk_count: Some(640) };
        let expected = r#"{"upload_id":"abc123","chunk_count":640}"#;
        assert_eq!(serde_json::to_string(&started).unwrap(), expected);
    }

    #[test]
    fn invalid_upload_options_are_rejected() {
        let params = |extra_fields: &str| {
            let params: api::StartUploadRequest =
                serde_json::from_str(&format!(r#"{{"path":"a"{extra_fields}}}"#)).unwrap();
            let all = chunk_size(&params)
                .and(expected_digest(&params))
                .and(time_to_live(&params))
                .and(metadata_pairs(&params.metadata));
            all.map(drop).map_err(|failure| failure.code)
        };
        for good in [
            "",
            r#","chunk_size":262144,"ttl":1"#,
            r#","chunk_size":67108864"#,
            r#","metadata":{"A":"1","b":"2"}"#,
        ] {
            assert_eq!(params(good), Ok(()), "{good}");
        }
        for invalid in [
            r#","chunk_size":0"#,
            r#","chunk_size":262143"#,
            r#","chunk_size":67108865"#,
            r#","chunk_size":18446744073709551615"#,
            r#","sha256":"ab""#,
            r#","ttl":0"#,
            r#","ttl":18446744073709551615"#,
            r#","metadata":{"A":"1","a":"2"}"#,
        ] {
            assert_eq!(params(invalid), Err(ErrorCode::InvalidArgument), "{invalid}");
        }
        for invalid in [
            r#"{"path":"a","total_size":-1}"#,
            r#"{"path":"a","total_size":1e30}"#,
            r#"{"path":"a","x":1}"#,
            "{}",
        ] {
            assert!(serde_json::from_str::<api::StartUploadRequest>(invalid).is_err(), "{invalid}");
        }
    }
}
