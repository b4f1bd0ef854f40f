//! Logic shared by tus and the IETF draft: sequential uploads in which each request states its offset.

use std::sync::Arc;

use hay_client::filer::{Attributes, BeginUpload, Condition, NewIds, PutFile, Upload, UploadMode};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::UploadId;
use hay_common::limits::CHUNK_BYTES_MAX;
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use hyper::body::Body;
use tokio_util::sync::CancellationToken;

use super::write_reply::receive_error;
use crate::app::App;
use crate::auth::Authenticated;
use crate::ingest::body::BodyReader;
use crate::ingest::chunk::Chunker;
use crate::ingest::digest::Digest;
use crate::limits::UPLOAD_TTL_DEFAULT;
use crate::reply::HttpError;
use crate::request::path::TreePath;
use crate::request::unread::RequestBody;
use crate::resumable::append::{Appended, append, append_atomically};
use crate::resumable::complete::{self, Completed, StatedDigests};
use crate::resumable::{UploadHandle, UploadNote, begin};
use crate::tasks::run_detached;

pub(super) const UPLOAD_OFFSET: HeaderName = HeaderName::from_static("upload-offset");
pub(super) const UPLOAD_LENGTH: HeaderName = HeaderName::from_static("upload-length");

/// The parameters of a new upload.
pub(super) struct UploadParams {
    /// `None` for a partial upload that will be concatenated with others.
    pub(super) path: Option<TreePath>,
    pub(super) condition: Condition,
    pub(super) attributes: Attributes,
    pub(super) size: Option<u64>,
    pub(super) digest: Option<[u8; 32]>,
    pub(super) note: UploadNote,
}

impl UploadParams {
    /// Returns the write that completing the upload performs.
    pub(super) fn put(&self, app: &App) -> PutFile {
        PutFile {
            condition: self.condition.clone(),
            ..PutFile::new(
                self.path.as_ref().map(|path| path.as_str().to_owned()).unwrap_or_default(),
                self.attributes.clone(),
                NewIds::generate(app.deps.random.as_ref()),
            )
        }
    }
}

/// Starts an upload.
pub(super) async fn create(
    app: &App,
    caller: Authenticated,
    params: UploadParams,
) -> Result<UploadHandle, Failure> {
    let command = BeginUpload {
        upload: UploadId::from_random(app.deps.random.u128()),
        file: params.put(app),
        size: params.size,
        mode: UploadMode::Sequential,
        digest: params.digest,
        client_metadata: params.note.to_text(),
        ttl_ms: UPLOAD_TTL_DEFAULT.as_millis() as u64,
    };
    begin(app, caller, command).await
}

/// Appends a request body to an upload and returns the new offset. A body with a digest is added atomically.
///
/// # Errors
/// Fails if receiving or storing the body fails. Without a digest, the bytes stored so far are kept.
pub(super) async fn append_body(
    app: &Arc<App>,
    handle: UploadHandle,
    upload: Upload,
    head: &Parts,
    body: RequestBody,
    digest: Option<Digest>,
) -> Result<u64, HttpError> {
    let length = body.size_hint().exact();
    let (received_bytes, size) = (upload.progress.bytes, upload.size.unwrap_or(u64::MAX));
    if length.is_some_and(|length| length > size.saturating_sub(received_bytes)) {
        let message = format!(
            "the body is too long: {received_bytes} of the upload's {size} bytes have already been received"
        );
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    }
    let reader = BodyReader::new(body, length, app.body_rules(head.version), app.deps.clock.clone());
    let chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
    let work = {
        let app = Arc::clone(app);
        async move {
            match digest {
                None => append(&app, &handle, &upload, chunker).await,
                Some(digest) => append_atomically(&app, &handle, &upload, digest, chunker).await,
            }
        }
    };
    let Appended { end, error } =
        run_detached(app, work).await?.map_err(|failure| receive_error(app, failure))?;
    match error {
        None => Ok(end),
        Some(failure) => {
            let end = match failure.code {
                // Another request advanced the upload, or an interrupted one was still being stored.
                ErrorCode::UploadConflict => handle.open(app).await?.progress.bytes,
                _ => end,
            };
            Err(receive_error(app, failure).with_header(UPLOAD_OFFSET, HeaderValue::from(end)))
        }
    }
}

/// Completes an upload and publishes its file.
///
/// # Errors
/// See [`complete::complete`].
pub(super) async fn finish(
    app: &Arc<App>,
    handle: UploadHandle,
    stated: Option<StatedDigests>,
) -> Result<Completed, Failure> {
    let disconnected = CancellationToken::new();
    let _cancel_on_drop = disconnected.clone().drop_guard();
    let work = {
        let app = Arc::clone(app);
        async move { complete::complete(&app, &handle, stated, &disconnected).await }
    };
    run_detached(app, work).await?
}

/// Checks that `offset` is the current end of the upload.
///
/// # Errors
/// Returns `upload_conflict` with the correct offset.
pub(super) fn check_offset(upload: &Upload, offset: u64) -> Result<(), HttpError> {
    let received_bytes = upload.progress.bytes;
    if offset == received_bytes {
        return Ok(());
    }
    let message = format!("the upload's offset is {received_bytes}, not {offset}");
    Err(HttpError::new(ErrorCode::UploadConflict, message)
        .with_header(UPLOAD_OFFSET, HeaderValue::from(received_bytes)))
}
