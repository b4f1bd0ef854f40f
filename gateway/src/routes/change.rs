//! `PATCH` of a file: appends to it or overwrites a byte range.
//!
//! The body is received before the file is resolved, so a slow body does not conflict with concurrent
//! changes.

use std::sync::Arc;
use std::time::Duration;

use hay_client::filer::{
    Attributes, Begun, Condition, Idempotency, NewIds, NewUpload, Put, PutFile, Resolve, Upload,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;
use http::header::{CONTENT_RANGE, CONTENT_TYPE};
use http::request::Parts;
use hyper::body::Body;
use tokio_util::sync::CancellationToken;

use super::compose::{Span, Wanted, bad, writes};
use super::growing::{UPLOAD_OFFSET, take, text};
use super::put::{body_refused, done};
use super::table::{Operation, Parameter, Who, run};
use super::{Ask, partial, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::compose::{Origin, Piece, Target, keep_place, make, settle};
use crate::ingest::again::{first_answer, hash_all};
use crate::ingest::apart;
use crate::ingest::behind::behind;
use crate::ingest::body::BodyReader;
use crate::ingest::chunk::{Chunker, FullChunk, Start};
use crate::ingest::digest::Digest;
use crate::ingest::finish::check_digest;
use crate::ingest::store::hash_of;
use crate::limits::SMALL_BODY_BYTES_MAX;
use crate::reply::{Refusal, Reply};
use crate::request::digest;
use crate::request::query::Query;
use crate::request::unread::RequestBody;
use crate::resumable::complete::List;
use crate::resumable::{Ongoing, begin};

/// Lifetime of the temporary upload that holds a large body, in case it is never aborted.
const BODY_LIFE: Duration = Duration::from_secs(24 * 3600);

pub(super) fn calls() -> Vec<Operation> {
    vec![
        writes(
            Operation::patch("/api/nfs/files/{*path}", "changeFile", Who::Editor)
                .to(run!(call => change(call.app, call.caller, call.names.0, call.ask)))
                .takes_bytes("application/octet-stream"),
        )
        .about("Appends the body to a file, or overwrites the byte range given by `Content-Range`.")
        .query([Parameter::flag("append", "Appends the body, creating the file if necessary.")])
        .headers([
            Parameter::text(
                "Content-Range",
                "`bytes A-B/*`: the range to overwrite. It may extend the file but must not leave a gap.",
            ),
            Parameter::text("X-Haystore-Sha256", "Hexadecimal SHA-256 of the body. A mismatch is rejected."),
            Parameter::text("Content-Digest", "SHA-256 of the body in the form `sha-256=:BASE64:`."),
        ])
        .fails([ErrorCode::DigestMismatch, ErrorCode::IncompleteBody, ErrorCode::TooSlow]),
    ]
}

/// The position in the file where the body is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// At the end of the file.
    End,
    /// Over this inclusive byte range.
    At(u64, u64),
}

impl Place {
    fn of(head: &Parts) -> Result<Self, Failure> {
        let is_append = Query::parse(head.uri.query())?.flag("append")?;
        let how = "say where the body goes: ?append=true, or Content-Range: bytes A-B/*";
        match (is_append, text(&head.headers, &CONTENT_RANGE)?) {
            (true, None) => Ok(Self::End),
            (false, Some(said)) => {
                let span = said.strip_prefix("bytes ").and_then(|said| said.trim().strip_suffix("/*"));
                match span.and_then(Span::parse) {
                    Some(Span { first, last: Some(last) }) => Ok(Self::At(first, last)),
                    _ => Err(bad(format!("Content-Range {said:?} can't be used: {how}"))),
                }
            }
            _ => Err(bad(how)),
        }
    }
}

/// The received body: in memory if small, otherwise in a temporary upload without a path.
enum Fresh {
    Small(FullChunk),
    Taken(Ongoing, Upload),
}

impl Fresh {
    async fn receive(
        app: &Arc<App>,
        caller: Authenticated,
        (head, body): (&Parts, RequestBody),
    ) -> Result<Self, Refusal> {
        let (length, digest) = (body.size_hint().exact(), digest::announced_of_part(&head.headers)?);
        if length.is_some_and(|length| length <= SMALL_BODY_BYTES_MAX as u64) {
            let reader = BodyReader::new(body, length, app.body_rules(head.version), app.deps.clock.clone());
            let mut chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
            let Start::Small(full) =
                chunker.start().await.map_err(|fault| body_refused(app, fault.into()))?
            else {
                return Err(Refusal::new(ErrorCode::Internal, "a body is longer than it was announced"));
            };
            check_digest(digest, hash_of(&full.data).await?.0)?;
            app.meters.received_bytes.increment(full.data.len() as u64);
            return Ok(Self::Small(full));
        }
        let put = PutFile {
            path: String::new(),
            condition: Condition::default(),
            attributes: Attributes::default(),
            ids: NewIds::draw(app.deps.random.as_ref()),
            idempotency: None,
        };
        let id = UploadId::from_random(app.deps.random.u128());
        let new = NewUpload {
            id,
            put,
            size: length,
            piece_bytes: None,
            digest: None,
            note: String::new(),
            life: BODY_LIFE,
        };
        let at = begin(app, caller, new).await?;
        let taken = async {
            let upload = at.open(app).await?;
            take(app, (at, upload), (head, body), digest.map(Digest::Sha256)).await?;
            Ok::<_, Refusal>(at.open(app).await?)
        };
        match taken.await {
            Ok(upload) => Ok(Self::Taken(at, upload)),
            Err(refusal) => {
                give_up(app, &at).await;
                Err(refusal)
            }
        }
    }

    fn piece(&self) -> Piece {
        match self {
            Self::Small(full) => Piece::Bytes(full.data.clone()),
            Self::Taken(at, upload) => Origin::upload(at, upload).whole(),
        }
    }

    fn size(&self) -> u64 {
        match self {
            Self::Small(full) => full.data.len() as u64,
            Self::Taken(_, upload) => upload.seen.bytes,
        }
    }

    /// Returns the body's fingerprint, which identifies an idempotent retry.
    async fn print(&self, app: &App) -> Result<ContentHash, Failure> {
        match self {
            Self::Small(full) => hash_of(&full.data).await,
            Self::Taken(at, upload) => {
                let mut list = List::default();
                list.add(app, at, upload, &CancellationToken::new()).await?;
                Ok(list.content_hash())
            }
        }
    }
}

/// Aborts a temporary upload. Failures are only logged.
async fn give_up(app: &App, at: &Ongoing) {
    if let Err(failure) = at.abort(app).await {
        // The upload will expire anyway.
        tracing::debug!(code = %failure.code, "the body of a change could not be given up");
    }
}

/// Appends to a file or overwrites a byte range.
async fn change(app: &Arc<App>, caller: Authenticated, raw_path: &str, ask: Ask) -> Result<Reply, Refusal> {
    let Ask { head, body } = ask;
    let headers = &head.headers;
    let is_of_upload = headers.contains_key(&UPLOAD_OFFSET) || partial::completeness(headers).is_some();
    if is_of_upload || text(headers, &CONTENT_TYPE)? == Some(partial::PARTIAL) {
        let text =
            "an upload goes on at the Location that its beginning was answered with, and not at its file";
        return Err(bad(text).into());
    }
    let place = Place::of(&head)?;
    let length = body.size_hint().exact();
    if let (Place::At(first, last), Some(length)) = (place, length) {
        check_length(length, (first, last))?;
    }
    let mut wanted = Wanted::of(app, tree::tree_path(app, caller, raw_path).await?, headers).await?;
    let asked = wanted.path.clone();
    let shared = Arc::clone(app);
    // Run in a separate task, so that the change finishes and the upload is aborted even if the client
    // disconnects.
    let work = async move {
        let app = &shared;
        let (at, was_asked) = open(app, &mut wanted, length).await?;
        if was_asked {
            return Box::pin(answer_again(app, (&wanted, &at), place, (&head, body))).await;
        }
        let fresh = Box::pin(Fresh::receive(app, wanted.caller, (&head, body))).await?;
        let put = Box::pin(put_in_place(app, (&wanted, &at), place, &fresh)).await;
        if let Fresh::Taken(at, _) = &fresh {
            give_up(app, at).await;
        }
        Ok::<_, Refusal>(put?)
    };
    Ok(done(apart(app, work).await??, &asked))
}

fn check_length(length: u64, (first, last): (u64, u64)) -> Result<(), Failure> {
    match length == last.saturating_sub(first).saturating_add(1) {
        true => Ok(()),
        false => Err(bad(format!("the body has {length} bytes, and Content-Range names {first} to {last}"))),
    }
}

/// Checks that the file may be changed, before the body is read. Returns its path with links resolved, and
/// whether a request with the same `Idempotency-Key` was already answered.
async fn open(app: &App, wanted: &mut Wanted, length: Option<u64>) -> Result<(String, bool), Failure> {
    // With an `Idempotency-Key`, preconditions are checked only at commit, as for a PUT.
    let condition = if wanted.once.is_some() { Condition::default() } else { wanted.condition.clone() };
    let put = PutFile {
        path: wanted.path.as_str().to_owned(),
        condition,
        attributes: Attributes::default(),
        ids: NewIds::draw(app.deps.random.as_ref()),
        idempotency: wanted.once.as_deref().map(Idempotency::open),
    };
    match may_change(app, &wanted.caller, &put, length).await {
        Ok(was_asked) => Ok((put.path, was_asked)),
        Err(refused) => {
            let (path, there) = behind(app, &wanted.caller, &put.path, refused).await?;
            let was_asked = may_change(app, &there, &PutFile { path: path.clone(), ..put }, length).await?;
            wanted.caller = there;
            Ok((path, was_asked))
        }
    }
}

async fn may_change(
    app: &App,
    caller: &Authenticated,
    put: &PutFile,
    length: Option<u64>,
) -> Result<bool, Failure> {
    let session = app.deps.filer.session().await?;
    let begun = app.deps.filer.begin(token(caller), &session.ticket(), put, None, length).await?;
    Ok(matches!(begun, Begun::Proceed { was_asked: true, .. }))
}

/// Returns the stored response to an idempotent retry, regardless of the file's current state and the quota.
async fn answer_again(
    app: &App,
    at: (&Wanted, &String),
    place: Place,
    (head, body): (&Parts, RequestBody),
) -> Result<Put, Refusal> {
    let (length, digest) = (body.size_hint().exact(), digest::announced_of_part(&head.headers)?);
    let reader = BodyReader::new(body, length, app.body_rules(head.version), app.deps.clock.clone());
    let mut chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
    let hashed = hash_all(&mut chunker, digest.map(Digest::Sha256)).await;
    let hashed = hashed.map_err(|failure| body_refused(app, failure))?;
    let target = target(app, at, (place, hashed.size), Some(hashed.hash))?;
    Ok(first_answer(app, &target.caller, &target.put).await?)
}

/// Describes the file to write. `content` is the body's fingerprint, needed only for idempotent requests.
fn target(
    app: &App,
    (wanted, path): (&Wanted, &String),
    (place, size): (Place, u64),
    content: Option<ContentHash>,
) -> Result<Target, Failure> {
    if let Place::At(first, last) = place {
        check_length(size, (first, last))?;
    }
    let print = wanted.print("PATCH").with(format!("{place:?}").as_bytes());
    let print = match content {
        Some(content) => print.with(&content.0),
        None => print,
    };
    let target = wanted.target(app, Attributes::default(), print);
    Ok(Target { put: PutFile { path: path.clone(), ..target.put }, ..target })
}

/// Writes a new version of the file that includes the received bytes.
async fn put_in_place(
    app: &Arc<App>,
    (wanted, path): (&Wanted, &String),
    place: Place,
    fresh: &Fresh,
) -> Result<Put, Failure> {
    let content = match wanted.once {
        Some(_) => Some(fresh.print(app).await?),
        None => None,
    };
    let target = target(app, (wanted, path), (place, fresh.size()), content)?;
    let _place = keep_place(app, &target.caller).await?;
    let tree = app.tree_of(&target.caller).await?;
    let _turn = app.changing.take((tree, path.clone())).await;
    settle(app, &target, || change_once(app, &target, place, fresh)).await
}

async fn change_once(app: &Arc<App>, target: &Target, place: Place, fresh: &Fresh) -> Result<Put, Failure> {
    let look = Resolve { path: target.put.path.clone(), offset: 0, chunks: 0, suffix: None };
    let entry = match app.deps.filer.resolve(token(&target.caller), look).await {
        Ok(found) => found.entry,
        Err(absent) if absent.code == ErrorCode::NotFound && place == Place::End => {
            return make_new(app, target, fresh).await;
        }
        Err(refused) => return Err(refused),
    };
    let (there, original) = Origin::file(target.caller, target.put.path.clone(), &entry)?;
    let (first, next) = match place {
        Place::End => (entry.size, entry.size),
        Place::At(first, _) if first > entry.size => {
            let text =
                format!("the file has {} bytes: what is put in it begins there at the latest", entry.size);
            return Err(Failure::new(ErrorCode::RangeNotSatisfiable, text));
        }
        Place::At(first, last) => (first, last.saturating_add(1)),
    };
    let pieces = [there.part(0, first), fresh.piece(), there.part(next, entry.size)];
    let pieces: Vec<Piece> = pieces.into_iter().filter(|piece| !piece.is_empty()).collect();
    let attributes = Attributes { content_type: entry.content_type, user_metadata: entry.user_metadata };
    let put = PutFile { attributes, ..target.put.clone() };
    make(app, &Target { put, ..target.clone() }, &pieces, &[original]).await
}

/// Creates the missing file for an append. If another request creates it first, `source_changed` triggers a
/// retry.
async fn make_new(app: &Arc<App>, target: &Target, fresh: &Fresh) -> Result<Put, Failure> {
    let condition = Condition { if_none_match_any: true, ..target.put.condition.clone() };
    let must_exist = condition.if_match_any || !condition.if_match.is_empty();
    let put = PutFile { condition, ..target.put.clone() };
    match make(app, &Target { put, ..target.clone() }, &[fresh.piece()], &[]).await {
        Err(refused) if refused.code == ErrorCode::PreconditionFailed && !must_exist => {
            let text = "others make the file at the same time: try again";
            Err(Failure::new(ErrorCode::SourceChanged, text))
        }
        made => made,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_a_body_goes_is_said_once() {
        let place = |uri: &str, range: Option<&str>| {
            let mut request = http::Request::patch(uri);
            if let Some(range) = range {
                request = request.header(CONTENT_RANGE, range);
            }
            Place::of(&request.body(()).unwrap().into_parts().0).ok()
        };
        assert_eq!(place("/f?append=true", None), Some(Place::End));
        assert_eq!(place("/f", Some("bytes 3-6/*")), Some(Place::At(3, 6)));
        for (uri, range) in [
            ("/f", None),
            ("/f?append=true", Some("bytes 3-6/*")),
            ("/f?append=false", None),
            ("/f", Some("bytes 3-6/9")),
            ("/f", Some("bytes 3-/*")),
            ("/f", Some("bytes */*")),
            ("/f", Some("bytes=3-6")),
        ] {
            assert_eq!(place(uri, range), None, "{uri} {range:?}");
        }
        assert!(check_length(4, (3, 6)).is_ok() && check_length(3, (3, 6)).is_err());
        assert!(check_length(0, (0, u64::MAX)).is_err());
    }
}
