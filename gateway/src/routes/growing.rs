//! Logic shared by tus and the IETF draft: sequential uploads in which each request states its offset.

use std::sync::Arc;

use hay_client::filer::{Attributes, Condition, NewIds, NewUpload, PutFile, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper::body::Body;
use tokio_util::sync::CancellationToken;

use super::put::body_refused;
use crate::app::App;
use crate::auth::Authenticated;
use crate::ingest::apart;
use crate::ingest::body::BodyReader;
use crate::ingest::chunk::Chunker;
use crate::ingest::digest::Digest;
use crate::limits::UPLOAD_LIFE;
use crate::reply::Refusal;
use crate::request::path::TreePath;
use crate::request::unread::RequestBody;
use crate::resumable::append::{Appended, append, append_whole};
use crate::resumable::complete::{self, Completed};
use crate::resumable::{Note, Ongoing, begin};

pub(super) const UPLOAD_OFFSET: HeaderName = HeaderName::from_static("upload-offset");
pub(super) const UPLOAD_LENGTH: HeaderName = HeaderName::from_static("upload-length");

/// Returns the single value of a header as text.
///
/// # Errors
/// Returns `invalid_argument` if the header is repeated or not ASCII.
pub(super) fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Result<Option<&'h str>, Failure> {
    let mut values = headers.get_all(name).iter();
    let bad = |why| Failure::new(ErrorCode::InvalidArgument, format!("{name} {why}"));
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => value.to_str().map(|text| Some(text.trim())).map_err(|_| bad("is not ASCII")),
        (Some(_), Some(_)) => Err(bad("stands more than once")),
    }
}

/// Returns the single value of a header as a byte count.
///
/// # Errors
/// Returns `invalid_argument` if it is not a decimal number.
pub(super) fn bytes(headers: &HeaderMap, name: &HeaderName) -> Result<Option<u64>, Failure> {
    let number = |text: &str| match text.parse() {
        Ok(number) if text.bytes().all(|digit| digit.is_ascii_digit()) => Ok(number),
        _ => Err(Failure::new(ErrorCode::InvalidArgument, format!("{name} takes a number of bytes"))),
    };
    text(headers, name)?.map(number).transpose()
}

/// The parameters of a new upload.
pub(super) struct Wanted {
    /// `None` for a partial upload that will be concatenated with others.
    pub(super) path: Option<TreePath>,
    pub(super) condition: Condition,
    pub(super) attributes: Attributes,
    pub(super) size: Option<u64>,
    pub(super) digest: Option<[u8; 32]>,
    pub(super) note: Note,
}

impl Wanted {
    /// Returns the write that completing the upload performs.
    pub(super) fn put(&self, app: &App) -> PutFile {
        PutFile {
            path: self.path.as_ref().map(|path| path.as_str().to_owned()).unwrap_or_default(),
            condition: self.condition.clone(),
            attributes: self.attributes.clone(),
            ids: NewIds::draw(app.deps.random.as_ref()),
            idempotency: None,
        }
    }
}

/// Starts an upload.
pub(super) async fn create(app: &App, caller: Authenticated, wanted: Wanted) -> Result<Ongoing, Failure> {
    let new = NewUpload {
        id: UploadId::from_random(app.deps.random.u128()),
        put: wanted.put(app),
        size: wanted.size,
        piece_bytes: None,
        digest: wanted.digest,
        note: wanted.note.to_text(),
        life: UPLOAD_LIFE,
    };
    begin(app, caller, new).await
}

/// Appends a request body to an upload and returns the new offset. A body with a digest is added atomically.
///
/// # Errors
/// Fails if receiving or storing the body fails. Without a digest, the bytes stored so far are kept.
pub(super) async fn take(
    app: &Arc<App>,
    (at, upload): (Ongoing, Upload),
    (head, body): (&Parts, RequestBody),
    digest: Option<Digest>,
) -> Result<u64, Refusal> {
    let length = body.size_hint().exact();
    let (had, size) = (upload.seen.bytes, upload.size.unwrap_or(u64::MAX));
    if length.is_some_and(|length| length > size.saturating_sub(had)) {
        let text = format!("the upload has {size} bytes, of which {had} have come: these are too many");
        return Err(Refusal::new(ErrorCode::InvalidArgument, text));
    }
    let reader = BodyReader::new(body, length, app.body_rules(head.version), app.deps.clock.clone());
    let chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
    let work = {
        let app = Arc::clone(app);
        async move {
            match digest {
                None => append(&app, &at, &upload, chunker).await,
                Some(digest) => append_whole(&app, &at, &upload, digest, chunker).await,
            }
        }
    };
    let Appended { end, fault } = apart(app, work).await?.map_err(|failure| body_refused(app, failure))?;
    match fault {
        None => Ok(end),
        Some(failure) => {
            let end = match failure.code {
                // Another request advanced the upload, or an interrupted one was still being stored.
                ErrorCode::UploadConflict => at.open(app).await?.seen.bytes,
                _ => end,
            };
            Err(body_refused(app, failure).with_header(UPLOAD_OFFSET, HeaderValue::from(end)))
        }
    }
}

/// Completes an upload and publishes its file.
///
/// # Errors
/// See [`complete::complete`].
pub(super) async fn finish(
    app: &Arc<App>,
    at: Ongoing,
    expected: Option<ContentHash>,
) -> Result<Completed, Failure> {
    let gone = CancellationToken::new();
    let _while_it_is_awaited = gone.clone().drop_guard();
    let work = {
        let app = Arc::clone(app);
        async move { complete::complete(&app, &at, expected, &gone).await }
    };
    apart(app, work).await?
}

/// Checks that `offset` is the current end of the upload.
///
/// # Errors
/// Returns `upload_conflict` with the correct offset.
pub(super) fn check_offset(upload: &Upload, offset: u64) -> Result<(), Refusal> {
    let had = upload.seen.bytes;
    if offset == had {
        return Ok(());
    }
    let text = format!("the upload goes on at byte {had}, not at {offset}");
    Err(Refusal::new(ErrorCode::UploadConflict, text).with_header(UPLOAD_OFFSET, HeaderValue::from(had)))
}
