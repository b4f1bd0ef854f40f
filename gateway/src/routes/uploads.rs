//! Resumable uploads in numbered chunks, which may arrive in any order and in parallel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hay_client::filer::{
    Attributes, CameOfIt, FoundUpload, Idempotency, Intent, NewIds, NewUpload, PutFile, Upload,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, PrincipalId, UploadId};
use hay_common::limits::{
    CHUNK_BYTES_MAX, FILE_BYTES_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_MAX, UPLOAD_LIFE_MAX,
    UPLOAD_PIECE_BYTES_MAX, UPLOAD_PIECE_BYTES_MIN,
};
use hay_common::model::Chunk;
use http::StatusCode;
use hyper::body::Body;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::put::body_refused;
use super::table::{AFTER, LIMIT, Operation, Parameter, Who, run};
use super::{Ask, growing, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::ingest::body::BodyReader;
use crate::ingest::chunk::Chunker;
use crate::ingest::{apart, condition_print, write_condition};
use crate::limits::{UPLOAD_LIFE, UPLOAD_RANGES_MAX};
use crate::meters::RouteLabel;
use crate::reply::entry::{EntryJson, sent_tag, validators};
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::attributes::metadata_pairs;
use crate::request::conditions::{Conditions, entity_tag};
use crate::request::idempotency::Fingerprint;
use crate::request::path::TreePath;
use crate::request::query::Query;
use crate::request::{digest, idempotency, json};
use crate::resumable::complete::Completed;
use crate::resumable::ranges::received;
use crate::resumable::{Note, Ongoing, begin, piece};

const CONDITIONS: [Parameter; 2] = [
    Parameter::text(
        "If-Match",
        "A list of ETags, or `*`. The existing file must match when the upload completes.",
    ),
    Parameter::text("If-None-Match", "`*` prevents overwriting an existing file."),
];

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/upload/init", "beginUpload", Who::Editor)
            .to(run!(call => init(call.app, call.caller, call.ask)))
            .takes::<NewUploadJson>()
            .answers::<BegunJson>(201)
            .about("Starts an upload in numbered chunks, which may be sent in any order and in parallel.")
            .headers(CONDITIONS)
            .once()
            .fails([
                ErrorCode::NotFound,
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::PreconditionFailed,
                ErrorCode::TooLarge,
                ErrorCode::QuotaExceeded,
                ErrorCode::LinkRevoked,
                ErrorCode::LinkDangling,
                ErrorCode::StorageFull,
            ]),
        Operation::put("/api/nfs/upload/{id}/chunk/{number}", "writeChunk", Who::Editor)
            .to(run!(call => chunk(call.app, call.caller, call.names, call.ask)))
            .takes_bytes("application/octet-stream")
            .gives_nothing(204)
            .about("Stores one chunk of an upload. Numbers start at 0. Resending a chunk replaces it.")
            .headers([
                Parameter::text("X-Haystore-Sha256", "Hexadecimal SHA-256 that the chunk must have."),
                Parameter::text("Content-Digest", "SHA-256 of the chunk in the form `sha-256=:BASE64:`."),
            ])
            .fails([
                ErrorCode::NotFound,
                ErrorCode::UploadConflict,
                ErrorCode::DigestMismatch,
                ErrorCode::IncompleteBody,
                ErrorCode::TooSlow,
                ErrorCode::TooLarge,
                ErrorCode::QuotaExceeded,
                ErrorCode::StorageFull,
            ])
            .label(RouteLabel::Put),
        Operation::get("/api/nfs/upload/{id}", "getUpload", Who::Editor)
            .to(run!(call => show(call.app, call.caller, (call.names.0, call.query()))))
            .answers::<UploadJson>(200)
            .about("Returns an upload's progress and the chunks received.")
            .query([Parameter::text("after", "The previous response's `next`, to list further ranges.")])
            .fails([ErrorCode::NotFound]),
        Operation::get("/api/nfs/upload/{id}/chunks", "listChunks", Who::Editor)
            .to(run!(call => chunks(call.app, call.caller, (call.names.0, call.query()))))
            .answers::<ChunksPageJson>(200)
            .about("Lists the received chunks in order, with their SHA-256.")
            .query([AFTER, LIMIT])
            .fails([ErrorCode::NotFound, ErrorCode::UploadConflict]),
        Operation::post("/api/nfs/upload/{id}/complete", "completeUpload", Who::Editor)
            .to(run!(call => finish(call.app, call.caller, (call.names.0, call.query()))))
            .answers::<EntryJson>(200)
            .answers::<EntryJson>(201)
            .about("Completes an upload and publishes the file. A retry returns the same response.")
            .query([Parameter::text("etag", "The expected ETag. On a mismatch, the file is not published.")])
            .fails([
                ErrorCode::NotFound,
                ErrorCode::UploadIncomplete,
                ErrorCode::UploadConflict,
                ErrorCode::DigestMismatch,
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::PreconditionFailed,
                ErrorCode::QuotaExceeded,
                ErrorCode::IsLink,
                ErrorCode::StorageFull,
            ]),
        Operation::delete("/api/nfs/upload/{id}", "abortUpload", Who::Editor)
            .to(run!(call => abort(call.app, call.caller, call.names.0)))
            .gives_nothing(204)
            .about("Aborts an upload and discards its chunks.")
            .fails([ErrorCode::NotFound, ErrorCode::UploadConflict]),
        Operation::get("/api/nfs/uploads", "listUploads", Who::Anybody)
            .to(run!(call => list(call.app, call.caller, call.query())))
            .answers::<UploadsPageJson>(200)
            .about("Lists uploads in progress: the caller's own, or all uploads into a tree.")
            .query([
                Parameter::flag("all", "Lists all callers' uploads into the tree (managers only)."),
                Parameter::text("path", "Selects the tree that contains this path, such as `/tenant:NAME/`."),
                AFTER,
                LIMIT,
            ])
            .fails([ErrorCode::NotFound]),
    ]
}

/// The parameters of a new upload.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewUploadJson {
    path: String,
    total_size: Option<u64>,
    chunk_size: Option<u64>,
    /// Hexadecimal SHA-256 of the whole file.
    sha256: Option<String>,
    content_type: Option<String>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
    /// Seconds for which the upload is kept after it last received data.
    ttl: Option<u64>,
}

/// A newly started upload.
#[derive(Debug, Serialize, JsonSchema)]
struct BegunJson {
    upload_id: String,
    chunk_count: Option<u64>,
}

/// The state of an upload.
#[derive(Debug, Serialize, JsonSchema)]
struct UploadJson {
    upload_id: String,
    path: String,
    complete: bool,
    /// The file's ETag, once the upload is complete.
    etag: Option<String>,
    total_size: Option<u64>,
    chunk_size: Option<u64>,
    chunk_count: Option<u64>,
    received_bytes: u64,
    /// The received chunks, as inclusive ranges of chunk numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    received: Option<Vec<(u64, u64)>>,
    /// Present if there may be more ranges. Pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u32>,
    begun: Option<Moment>,
    /// The principal that started the upload.
    begun_by: Option<PrincipalId>,
    expires_at: Option<Moment>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct UploadsPageJson {
    uploads: Vec<UploadJson>,
    next: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ChunkJson {
    number: u64,
    size: u64,
    sha256: String,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ChunksPageJson {
    chunks: Vec<ChunkJson>,
    next: Option<u32>,
}

fn bad(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

impl NewUploadJson {
    /// Validates the chunk size and returns it in bytes.
    fn piece_bytes(&self) -> Result<u32, Failure> {
        let bytes = self.chunk_size.unwrap_or(CHUNK_BYTES_MAX as u64);
        let known = UPLOAD_PIECE_BYTES_MIN as u64..=UPLOAD_PIECE_BYTES_MAX as u64;
        u32::try_from(bytes).ok().filter(|_| known.contains(&bytes)).ok_or_else(|| {
            bad(format!(
                "`chunk_size` is between {UPLOAD_PIECE_BYTES_MIN} and {UPLOAD_PIECE_BYTES_MAX} bytes"
            ))
        })
    }

    fn digest(&self) -> Result<Option<[u8; 32]>, Failure> {
        let parsed = self.sha256.as_deref().map(str::parse::<ContentHash>).transpose();
        Ok(parsed.map_err(|_| bad("`sha256` takes 64 hexadecimal digits"))?.map(|hash| hash.0))
    }

    fn life(&self) -> Result<Duration, Failure> {
        let life = self.ttl.map_or(UPLOAD_LIFE, Duration::from_secs);
        match life.is_zero() || life > UPLOAD_LIFE_MAX {
            true => Err(bad(format!("`ttl` is between 1 and {} seconds", UPLOAD_LIFE_MAX.as_secs()))),
            false => Ok(life),
        }
    }
}

async fn init(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let (headers, once) = (&ask.head.headers, idempotency::key(&ask.head.headers)?);
    let conditions = Conditions::parse_for_write(headers)?;
    if conditions.can_never_hold() {
        return Err(Refusal::new(
            ErrorCode::PreconditionFailed,
            "If-Match names no ETag that a file can have",
        ));
    }
    let wanted: NewUploadJson = json::read(ask.body).await?;
    let (piece_bytes, digest) = (wanted.piece_bytes()?, wanted.digest()?);
    let (life, user_metadata) = (wanted.life()?, metadata_pairs(&wanted.metadata)?);
    if wanted.total_size.is_some_and(|size| size > FILE_BYTES_MAX) {
        return Err(Refusal::new(ErrorCode::TooLarge, format!("a file may have {FILE_BYTES_MAX} bytes")));
    }
    let (path, caller) = tree::open_for(app, caller, TreePath::of_json(&wanted.path)?, Intent::Write).await?;
    if path.is_directory() {
        return Err(bad("a path that ends in a slash names a directory, which has no bytes").into());
    }
    let condition = write_condition(&conditions);
    let print = Fingerprint::of("begin upload").in_tree(caller.tree()).with(path.as_str().as_bytes());
    let said = format!(
        "{:?} {piece_bytes} {digest:?} {:?} {user_metadata:?}",
        wanted.total_size, wanted.content_type
    );
    let fingerprint = condition_print(print.with(said.as_bytes()), &condition).finish();
    let random = app.deps.random.as_ref();
    let new = NewUpload {
        id: UploadId::from_random(random.u128()),
        put: PutFile {
            path: path.as_str().to_owned(),
            condition,
            attributes: Attributes { content_type: wanted.content_type, user_metadata },
            ids: NewIds::draw(random),
            idempotency: once.map(|key| Idempotency { key, fingerprint }),
        },
        size: wanted.total_size,
        piece_bytes: Some(piece_bytes),
        digest,
        note: Note { path: path.front() + path.as_str(), ..Note::default() }.to_text(),
        life,
    };
    let begun = begin(app, caller, new).await?;
    let chunk_count = wanted.total_size.map(|size| size.div_ceil(u64::from(piece_bytes)));
    Ok(reply::json(StatusCode::CREATED, &BegunJson { upload_id: begun.name(), chunk_count }))
}

async fn chunk(
    app: &Arc<App>,
    caller: Authenticated,
    (name, number): (&str, &str),
    ask: Ask,
) -> Result<Reply, Refusal> {
    let Ask { head, body } = ask;
    let at = Ongoing::named(app, caller, name).await?;
    let number: u64 = number.parse().map_err(|_| bad(format!("{number:?} is no number of a chunk")))?;
    let digest = digest::announced(&head.headers)?;
    let upload = at.open(app).await?;
    let (offset, most) = piece::place_of(&upload, number)?;
    let length = body.size_hint().exact();
    if let Some(length) = length {
        piece::check_length(&upload, (length, most))?;
    }
    let reader = BodyReader::new(body, length, app.body_rules(head.version), app.deps.clock.clone());
    let chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
    let work = {
        let app = Arc::clone(app);
        async move { piece::take(&app, (&at, &upload), (offset, most), digest, chunker).await }
    };
    apart(app, work).await?.map_err(|failure| body_refused(app, failure))?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Describes an upload in progress, without its received ranges.
fn told(at: &Ongoing, upload: &Upload) -> UploadJson {
    UploadJson {
        upload_id: at.name(),
        path: Note::of(&upload.note).path,
        complete: false,
        etag: None,
        total_size: upload.size,
        chunk_size: upload.piece_bytes.map(u64::from),
        chunk_count: upload.size.zip(upload.piece_bytes).map(|(size, piece)| size.div_ceil(u64::from(piece))),
        received_bytes: upload.seen.bytes,
        received: None,
        next: None,
        begun: Some(Moment::of(upload.begun_ms)),
        begun_by: Some(upload.begun_by),
        expires_at: Some(Moment::of(upload.expires_ms)),
    }
}

async fn show(
    app: &Arc<App>,
    caller: Authenticated,
    (name, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    let at = Ongoing::named(app, caller, name).await?;
    let from = Query::parse(query)?.number("after", u32::MAX as usize)?;
    let shown = match at.find(app).await? {
        FoundUpload::Open(upload) => {
            let from = u32::try_from(from).unwrap_or(u32::MAX);
            let (ranges, next) = match upload.piece_bytes {
                Some(_) => received(app, &at, &upload, from, UPLOAD_RANGES_MAX).await?,
                None => (Vec::new(), None),
            };
            let received = upload.piece_bytes.map(|_| ranges);
            UploadJson { received, next, ..told(&at, &upload) }
        }
        FoundUpload::Done(came_of_it, note) => {
            let put = match came_of_it {
                CameOfIt::Put(put) => Some(put.entry),
                CameOfIt::Joined(_) => None,
            };
            let size = put.as_ref().map(|entry| entry.size);
            UploadJson {
                upload_id: at.name(),
                path: Note::of(&note).path,
                complete: true,
                etag: put.and_then(|entry| entry.content_hash).map(entity_tag),
                total_size: size,
                chunk_size: None,
                chunk_count: None,
                received_bytes: size.unwrap_or_default(),
                received: None,
                next: None,
                begun: None,
                begun_by: None,
                expires_at: None,
            }
        }
    };
    Ok(reply::json(StatusCode::OK, &shown))
}

async fn chunks(
    app: &Arc<App>,
    caller: Authenticated,
    (name, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    let (at, query) = (Ongoing::named(app, caller, name).await?, Query::parse(query)?);
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let from = u32::try_from(query.number("after", u32::MAX as usize)?).unwrap_or(u32::MAX);
    let upload = at.open(app).await?;
    let Some(piece_bytes) = upload.piece_bytes.map(u64::from).filter(|b| *b <= CHUNK_BYTES_MAX as u64) else {
        let text = format!("only chunks of up to {CHUNK_BYTES_MAX} bytes have a SHA-256 that is known");
        return Err(Refusal::new(ErrorCode::UploadConflict, text));
    };
    let page = app.deps.filer.upload_chunks(token(&at.caller), at.id, from, true).await?;
    let places = page.runs.iter().flat_map(|run| {
        (0..run.chunks).map(move |nth| (run.first + nth, run.offset / piece_bytes + u64::from(nth)))
    });
    let mut found = places.zip(page.chunks).peekable();
    let json = |((_, number), chunk): (_, Chunk)| ChunkJson {
        number,
        size: u64::from(chunk.size),
        sha256: chunk.hash.to_string(),
    };
    let chunks = found.by_ref().take(limit).map(json).collect();
    let next = found.peek().map(|((place, _), _)| *place).or(page.next);
    Ok(reply::json(StatusCode::OK, &ChunksPageJson { chunks, next }))
}

/// Builds the response for a completed upload. The entry has the path that the client requested.
pub(super) fn done(Completed { put, sent }: Completed, path: String) -> Reply {
    let status = if put.created { StatusCode::CREATED } else { StatusCode::OK };
    let (hash, modified_ms, mut entry) = (put.entry.content_hash, put.entry.modified_ms, put.entry);
    if !path.is_empty() {
        entry.path = path;
    }
    let mut reply = reply::json(status, &EntryJson::from(entry));
    validators(hash, modified_ms, reply.headers_mut());
    sent_tag(sent, reply.headers_mut());
    reply
}

async fn finish(
    app: &Arc<App>,
    caller: Authenticated,
    (name, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    let at = Ongoing::named(app, caller, name).await?;
    let query = Query::parse(query)?;
    let expected = query.text("etag").map(|etag| etag.trim_matches('"').parse::<ContentHash>()).transpose();
    let expected = expected.map_err(|_| bad("`etag` takes 64 hexadecimal digits"))?;
    let note = match at.find(app).await? {
        FoundUpload::Open(upload) => upload.note,
        FoundUpload::Done(_, note) => note,
    };
    Ok(done(growing::finish(app, at, expected).await?, Note::of(&note).path))
}

async fn abort(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, Refusal> {
    let at = Ongoing::named(app, caller, name).await?;
    at.abort(app).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn list(app: &Arc<App>, caller: Authenticated, query: Option<&str>) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let limit = u32::try_from(query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?).unwrap_or(u32::MAX);
    let after = query.text("after").filter(|after| !after.is_empty());
    let after = after.map(|after| Ongoing::parse(caller, after)).transpose();
    let not_next = || bad("`after` takes `next` of an earlier answer");
    let (after, all) = (after.map_err(|_| not_next())?, query.flag("all")?);
    let caller = match query.text("path") {
        Some(path) => tree::open(app, caller, TreePath::of_json(path)?).await?.1,
        None => caller,
    };
    let (uploads, more) = if all {
        let after =
            after.map(|last| last.begun_by.map(|by| (by, last.id)).ok_or_else(not_next)).transpose()?;
        app.deps.filer.all_uploads(token(&caller), after, limit).await?
    } else {
        app.deps.filer.uploads(token(&caller), after.map(|last| last.id), limit).await?
    };
    let at = |upload: &Upload| Ongoing { id: upload.id, caller, begun_by: all.then_some(upload.begun_by) };
    let next = uploads.last().filter(|_| more).map(|last| at(last).name());
    let uploads = uploads.iter().map(|upload| told(&at(upload), upload)).collect();
    Ok(reply::json(StatusCode::OK, &UploadsPageJson { uploads, next }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example request and response from the requirements.
    #[test]
    fn the_calls_of_the_requirements_are_understood() {
        let init = r#"{"path": "/files/large-video.mp4", "total_size": 5368709120, "chunk_size": 8388608}"#;
        let init: NewUploadJson = serde_json::from_str(init).unwrap();
        assert_eq!((init.piece_bytes(), init.total_size), (Ok(8 << 20), Some(5 << 30)));
        assert_eq!(TreePath::of_json(&init.path).unwrap().as_str(), "files/large-video.mp4");
        let begun = BegunJson { upload_id: "abc123".into(), chunk_count: Some(640) };
        let expected = r#"{"upload_id":"abc123","chunk_count":640}"#;
        assert_eq!(serde_json::to_string(&begun).unwrap(), expected);
    }

    #[test]
    fn what_an_upload_can_not_be_is_refused() {
        let wanted = |more: &str| {
            let wanted: NewUploadJson = serde_json::from_str(&format!(r#"{{"path":"a"{more}}}"#)).unwrap();
            let all = wanted
                .piece_bytes()
                .and(wanted.digest())
                .and(wanted.life())
                .and(metadata_pairs(&wanted.metadata));
            all.map(drop).map_err(|failure| failure.code)
        };
        for good in [
            "",
            r#","chunk_size":262144,"ttl":1"#,
            r#","chunk_size":67108864"#,
            r#","metadata":{"A":"1","b":"2"}"#,
        ] {
            assert_eq!(wanted(good), Ok(()), "{good}");
        }
        for bad in [
            r#","chunk_size":0"#,
            r#","chunk_size":262143"#,
            r#","chunk_size":67108865"#,
            r#","chunk_size":18446744073709551615"#,
            r#","sha256":"ab""#,
            r#","ttl":0"#,
            r#","ttl":18446744073709551615"#,
            r#","metadata":{"A":"1","a":"2"}"#,
        ] {
            assert_eq!(wanted(bad), Err(ErrorCode::InvalidArgument), "{bad}");
        }
        for bad in [
            r#"{"path":"a","total_size":-1}"#,
            r#"{"path":"a","total_size":1e30}"#,
            r#"{"path":"a","x":1}"#,
            "{}",
        ] {
            assert!(serde_json::from_str::<NewUploadJson>(bad).is_err(), "{bad}");
        }
    }
}
