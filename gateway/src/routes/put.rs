//! PUT of files and directories.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hay_client::filer::{Begun, Idempotency, MakeDirectory, NewIds, Put};
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_BYTES_MAX};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, EXPECT, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, StatusCode, Version};
use hyper::body::Body;

use super::table::{Operation, Parameter, Who, run};
use super::tree::tree_path;
use super::{Ask, compose, partial};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::compose::keep_place;
use crate::ingest::again::{first_answer, hash_all};
use crate::ingest::behind::behind;
use crate::ingest::body::BodyReader;
use crate::ingest::chunk::{Chunker, Start};
use crate::ingest::cutter::cutter;
use crate::ingest::digest::Digest;
use crate::ingest::finish::put_known;
use crate::ingest::large::LargeUpload;
use crate::ingest::{PutAsk, apart, write_condition};
use crate::limits::{CUT_FILE_BYTES_MAX, SMALL_BODY_BYTES_MAX};
use crate::meters::RouteLabel;
use crate::reply::entry::{EntryJson, sent_tag, validators};
use crate::reply::{self, Refusal, Reply};
use crate::request::attributes::WrittenAttributes;
use crate::request::conditions::Conditions;
use crate::request::idempotency::Fingerprint;
use crate::request::path::TreePath;
use crate::request::unread::RequestBody;
use crate::request::{digest, idempotency};

/// With the value `?1`, requests the ETag that the body would have with fixed-size chunks.
const WANT_SENT_TAG: &str = "x-haystore-want-sent-etag";

const HEADERS: [Parameter; 8] = [
    Parameter::text("Content-Type", "Stored with the file and returned when it is read."),
    Parameter::text("If-Match", "A list of ETags, or `*`. The existing file must match."),
    Parameter::text("If-None-Match", "`*` prevents overwriting an existing file."),
    Parameter::text("X-Haystore-Sha256", "Hexadecimal SHA-256 of the body. A mismatch is rejected."),
    Parameter::text("Content-Digest", "SHA-256 of the body in the form `sha-256=:BASE64:`."),
    Parameter::text("Repr-Digest", "SHA-256 of the file in the form `sha-256=:BASE64:`."),
    Parameter::text(
        "X-Haystore-Want-Sent-ETag",
        "With `?1` and content-defined chunking, the response has `X-Haystore-Sent-ETag`: the ETag the \
         file would have with 8 MiB chunks.",
    ),
    Parameter::text(
        "X-Haystore-Meta-NAME",
        "User metadata, with a NAME that the client chooses. At most 64 pairs and 8 KiB.",
    ),
];

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::put("/api/nfs/files/{*path}", "writeFile", Who::Editor)
            .to(run!(call => put(call.app, call.caller, call.names.0, call.ask)))
            .takes_bytes("application/octet-stream")
            .answers::<EntryJson>(200)
            .answers::<EntryJson>(201)
            .about(
                "Creates or replaces a file. A path with a trailing slash creates a directory and takes \
                 no body.",
            )
            .headers(HEADERS)
            .headers(compose::COPY_HEADERS)
            .once()
            .fails([
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::AlreadyExists,
                ErrorCode::PreconditionFailed,
                ErrorCode::NotFound,
                ErrorCode::RangeNotSatisfiable,
                ErrorCode::SourceChanged,
                ErrorCode::DigestMismatch,
                ErrorCode::IncompleteBody,
                ErrorCode::TooSlow,
                ErrorCode::TooLarge,
                ErrorCode::QuotaExceeded,
                ErrorCode::LinkRevoked,
                ErrorCode::LinkDangling,
                ErrorCode::StorageFull,
            ])
            .label(RouteLabel::Put),
    ]
}

/// How long to wait for a small body before verifying the token.
const UNKNOWN_PATIENCE: Duration = Duration::from_millis(100);

pub(super) async fn put(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    ask: Ask,
) -> Result<Reply, Refusal> {
    if ask.head.headers.contains_key(&compose::SOURCE) {
        return Box::pin(compose::copy(app, caller, raw_path, ask)).await;
    }
    match partial::completeness(&ask.head.headers) {
        None => store(app, caller, raw_path, ask).await,
        Some(true) => Ok(partial::marked(store(app, caller, raw_path, ask).await?, true)),
        // A partial body must never be stored as the whole file.
        Some(false) => Box::pin(partial::begin_partial(app, caller, raw_path, ask)).await,
    }
}

async fn store(app: &Arc<App>, caller: Authenticated, raw_path: &str, ask: Ask) -> Result<Reply, Refusal> {
    let Ask { head, body } = ask;
    let length = body.size_hint().exact();
    let (path, caller, conditions) = check(app, caller, raw_path, &head, length).await?;
    if path.is_directory() {
        return make_directory(app, &caller, path, &conditions, &head.headers, length).await;
    }
    let ask = put_ask(app, &path, &caller, &conditions, &head.headers)?;
    let wants_tag = head.headers.get(WANT_SENT_TAG).is_some_and(|value| value == "?1");
    let rules = app.body_rules(head.version);
    let reader = BodyReader::new(body, length, rules, app.deps.clock.clone());
    let mut chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
    let maybe_small = length.is_none_or(|l| l <= SMALL_BODY_BYTES_MAX as u64);
    let start = match maybe_small {
        true => first_bytes(app, &caller, &mut chunker, head.headers.contains_key(EXPECT)).await,
        false => Ok(Start::Large),
    };
    let start = match start {
        Ok(start) => start,
        Err(refused) if matches!(refused.code, ErrorCode::Unauthenticated | ErrorCode::Forbidden) => {
            return Err(refused.into());
        }
        Err(failure) => return Err(Refusal::from(failure).closing()),
    };
    if let Start::Small(chunk) = start {
        let place = keep_place(app, &caller).await?;
        app.meters.received_bytes.increment(chunk.data.len() as u64);
        return Ok(done(put_known(app, caller, ask, chunk, place).await?, &path));
    }
    let (put, sent) = Box::pin(put_large(app, caller, ask, chunker, (length, wants_tag))).await?;
    let mut reply = done(put, &path);
    sent_tag(sent, reply.headers_mut());
    Ok(reply)
}

/// Reads a body that may be small. A body that has already arrived, as is usual, needs no extra filer call.
/// The token is verified before a longer wait or a `100 Continue`.
async fn first_bytes(
    app: &App,
    caller: &Authenticated,
    chunker: &mut Chunker<RequestBody>,
    waits_for_us: bool,
) -> Result<Start, Failure> {
    let mut start = pin!(chunker.start());
    if waits_for_us {
        app.whoami(caller).await?;
        return Ok(start.await?);
    }
    if let Ok(start) = tokio::time::timeout(UNKNOWN_PATIENCE, &mut start).await {
        return Ok(start?);
    }
    // Poll both, because a buffer that is not polled cannot be spilled when other uploads need its memory.
    let mut known = pin!(app.whoami(caller));
    tokio::select! {
        biased;
        known = &mut known => {
            known?;
            Ok(start.await?)
        }
        start = &mut start => {
            known.await?;
            Ok(start?)
        }
    }
}

/// Validates the path and headers before the body is read.
async fn check(
    app: &App,
    caller: Authenticated,
    raw_path: &str,
    head: &Parts,
    length: Option<u64>,
) -> Result<(TreePath, Authenticated, Conditions), Refusal> {
    let (path, caller) = tree_path(app, caller, raw_path).await?;
    let conditions = Conditions::parse_for_write(&head.headers)?;
    if head.headers.contains_key(CONTENT_RANGE) {
        // RFC 9110, section 14.4: a partial body must never be stored as the whole file.
        return Err(Refusal::new(
            ErrorCode::InvalidArgument,
            "Content-Range is not supported: send the whole file",
        ));
    }
    let is_framed = [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|h| head.headers.contains_key(h));
    if head.version < Version::HTTP_2 && !is_framed && !path.is_directory() {
        // The client may intend the rest of the connection as the body, so do not store an empty file.
        let hint = "say how long the body is: Content-Length, 0 too, or Transfer-Encoding: chunked";
        let refusal = Refusal::new(ErrorCode::InvalidArgument, hint);
        return Err(refusal.with_status(StatusCode::LENGTH_REQUIRED).closing());
    }
    if length.is_some_and(|l| l > FILE_BYTES_MAX) {
        return Err(Refusal::new(ErrorCode::TooLarge, format!("a file may have {FILE_BYTES_MAX} bytes")));
    }
    if conditions.can_never_hold() {
        app.whoami(&caller).await?;
        return Err(Refusal::new(
            ErrorCode::PreconditionFailed,
            "If-Match names no ETag that a file can have",
        ));
    }
    Ok((path, caller, conditions))
}

fn put_ask(
    app: &App,
    path: &TreePath,
    caller: &Authenticated,
    conditions: &Conditions,
    headers: &HeaderMap,
) -> Result<PutAsk, Failure> {
    Ok(PutAsk {
        path: path.as_str().to_owned(),
        behind: None,
        tree: caller.tree(),
        condition: write_condition(conditions),
        attributes: WrittenAttributes::parse(headers)?,
        idempotency_key: idempotency::key(headers)?,
        digest: digest::announced(headers)?,
        ids: NewIds::draw(app.deps.random.as_ref()),
    })
}

async fn put_large(
    app: &Arc<App>,
    mut caller: Authenticated,
    mut ask: PutAsk,
    mut chunker: Chunker<RequestBody>,
    (length, wants_tag): (Option<u64>, bool),
) -> Result<(Put, Option<ContentHash>), Refusal> {
    let opened = async {
        let session = app.deps.filer.session().await?;
        let ticket = session.ticket();
        let begun = app.deps.filer.begin(token(&caller), &ticket, &ask.opening(), None, length).await;
        let begun = match begun {
            Err(refused) if refused.code == ErrorCode::IsLink => {
                let (place, there) = behind(app, &caller, &ask.path, refused).await?;
                (ask.behind, caller) = (Some(place), there);
                app.deps.filer.begin(token(&caller), &ticket, &ask.opening(), None, length).await?
            }
            begun => begun?,
        };
        Ok::<_, Failure>((session, begun))
    };
    let (session, is_by_content, was_asked) = match opened.await {
        Ok((session, Begun::Proceed { seal, chunking, was_asked, .. })) => {
            if let Some(seal) = &seal {
                // Fail before reading the body if the encryption key is unavailable.
                app.secrets.open(&seal.key).await?;
            }
            let is_by_content =
                chunking == Chunking::Content && length.is_none_or(|length| length <= CUT_FILE_BYTES_MAX);
            if is_by_content {
                chunker.cut_by(cutter(app, seal.as_ref()).await?);
            }
            (session, is_by_content, was_asked)
        }
        Ok((_, Begun::Finished(_))) => {
            return Err(Refusal::new(ErrorCode::Internal, "a put was finished before its content was known"));
        }
        Err(failure) => return Err(failure.into()),
    };
    if was_asked {
        let wants_tag = (is_by_content && wants_tag).then_some(Digest::Wanted);
        let digest = ask.digest.map(Digest::Sha256).or(wants_tag);
        let hashed = hash_all(&mut chunker, digest).await.map_err(|failure| body_refused(app, failure))?;
        let put = first_answer(app, &caller, &ask.command(hashed.hash)).await?;
        return Ok((put, hashed.sent));
    }
    let mut upload = LargeUpload::new(Arc::clone(app), caller, ask, session, length);
    if is_by_content && wants_tag {
        upload.gathering.digest.get_or_insert(Digest::Wanted);
    }
    // Run in a separate task, so that chunk references are released even if the client disconnects.
    let work = async move {
        let put = upload.run(&mut chunker).await;
        // Hand back the unread part of the body before responding.
        drop(chunker);
        put
    };
    apart(app, work).await?.map_err(|failure| body_refused(app, failure))
}

/// Builds the error response for a body that was not stored. Closes the connection during shutdown or if the
/// body was interrupted, since more of it may still arrive.
pub(super) fn body_refused(app: &App, failure: Failure) -> Refusal {
    let broke_off = matches!(failure.code, ErrorCode::TooSlow | ErrorCode::IncompleteBody);
    match broke_off || app.is_stopping() {
        true => Refusal::from(failure).closing(),
        false => failure.into(),
    }
}

async fn make_directory(
    app: &Arc<App>,
    caller: &Authenticated,
    path: TreePath,
    conditions: &Conditions,
    headers: &HeaderMap,
    length: Option<u64>,
) -> Result<Reply, Refusal> {
    let has_body = length.is_none_or(|l| l > 0);
    if has_body && (headers.contains_key(CONTENT_LENGTH) || length.is_none()) {
        let hint = "a path that ends in a slash names a directory, which has no bytes";
        return Err(Refusal::new(ErrorCode::InvalidArgument, hint).closing());
    }
    let condition = write_condition(conditions);
    if !conditions.is_empty() && !condition.if_none_match_any {
        let hint = "a directory has no ETag: only If-None-Match: * can be asked of it";
        return Err(Refusal::new(ErrorCode::InvalidArgument, hint));
    }
    if path.is_root() {
        app.whoami(caller).await?;
        return Ok(reply::empty(StatusCode::OK));
    }
    let print = Fingerprint::of("MKDIR")
        .in_tree(caller.tree())
        .with(path.as_str().as_bytes())
        .with(&[u8::from(condition.if_none_match_any)])
        .finish();
    let make = MakeDirectory {
        path: path.as_str().to_owned(),
        ids: NewIds::draw(app.deps.random.as_ref()),
        exist_ok: !condition.if_none_match_any,
        idempotency: idempotency::key(headers)?.map(|key| Idempotency { key, fingerprint: print }),
    };
    let made = match app.deps.filer.make_directory(token(caller), make.clone()).await {
        Err(refused) if refused.code == ErrorCode::IsLink => {
            let (place, there) = behind(app, caller, path.as_str(), refused).await?;
            app.deps.filer.make_directory(token(&there), MakeDirectory { path: place, ..make }).await?
        }
        made => made?,
    };
    Ok(done(made, &path))
}

/// Builds the success response. The entry has the requested path, even if a link was followed.
pub(super) fn done(mut put: Put, path: &TreePath) -> Reply {
    if put.entry.path != path.as_str() {
        path.as_str().clone_into(&mut put.entry.path);
    }
    let status = if put.created { StatusCode::CREATED } else { StatusCode::OK };
    let (hash, modified_ms) = (put.entry.content_hash, put.entry.modified_ms);
    let mut reply = reply::json(status, &EntryJson::from(put.entry).below(&path.front()));
    validators(hash, modified_ms, reply.headers_mut());
    reply
}
