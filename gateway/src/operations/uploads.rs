//! Resumable uploads. Those of tus and the IETF draft are sequential: each request states its offset.

use std::sync::Arc;

use hay_cluster_client::filer::{
    Attributes, BeginUpload, Condition, JoinUploads, NewIds, PutFile, Upload, UploadMode, UploadResult,
    UploadStatus,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, UploadId};
use tokio_util::sync::CancellationToken;

use super::store::StoreError;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::UPLOAD_TTL_DEFAULT;
use crate::operations::complete;
use crate::operations::complete::Completed;
use crate::operations::compose::StatedDigests;
use crate::operations::resumable::append::{Appended, append, append_atomically};
use crate::operations::resumable::{UploadHandle, UploadNote, begin, md5, piece};
use crate::tasks::run_detached;
use crate::transfer::ingest::body::ByteStream;
use crate::transfer::ingest::chunk::Chunker;
use crate::transfer::ingest::digest::Digest;

/// The parameters of a new upload.
pub(crate) struct UploadParams {
    /// Empty for a partial upload that will be concatenated with others.
    pub(crate) path: String,
    pub(crate) condition: Condition,
    pub(crate) attributes: Attributes,
    pub(crate) size: Option<u64>,
    pub(crate) digest: Option<[u8; 32]>,
    pub(crate) note: UploadNote,
}

impl UploadParams {
    /// Returns the write that completing the upload performs.
    fn put(&self, app: &App) -> PutFile {
        let ids = NewIds::generate(app.deps.random.as_ref());
        PutFile {
            condition: self.condition.clone(),
            ..PutFile::new(self.path.clone(), self.attributes.clone(), ids)
        }
    }
}

/// Starts an upload.
pub(crate) async fn create(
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
pub(crate) async fn append_body(
    app: &Arc<App>,
    handle: UploadHandle,
    upload: Upload,
    body: Chunker<impl ByteStream>,
    digest: Option<Digest>,
) -> Result<u64, StoreError> {
    let length = body.declared_length();
    let (received_bytes, size) = (upload.progress.bytes, upload.size.unwrap_or(u64::MAX));
    if length.is_some_and(|length| length > size.saturating_sub(received_bytes)) {
        let message = format!(
            "the body is too long: {received_bytes} of the upload's {size} bytes have already been received"
        );
        return Err(Failure::new(ErrorCode::InvalidArgument, message).into());
    }
    let task_app = Arc::clone(app);
    let work = async move {
        match digest {
            None => append(&task_app, &handle, &upload, body).await,
            Some(digest) => append_atomically(&task_app, &handle, &upload, digest, body).await,
        }
    };
    let while_receiving = |failure| StoreError::while_receiving(app, failure);
    let Appended { end, error } = run_detached(&app.tasks, work).await?.map_err(while_receiving)?;
    let Some(failure) = error else { return Ok(end) };
    let end = match failure.code {
        // Another request advanced the upload, or an interrupted one was still being stored.
        ErrorCode::UploadConflict => handle.open(app).await?.progress.bytes,
        _ => end,
    };
    Err(StoreError { upload_offset: Some(end), ..while_receiving(failure) })
}

/// Who computes the MD5 of an upload in pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Md5Source {
    /// The gateway, as the pieces arrive.
    Gateway,
    /// The client, which will state it. If it does not, completion rereads the data.
    Client,
}

/// Adds or replaces a piece.
pub(crate) async fn store_piece(
    app: &Arc<App>,
    handle: UploadHandle,
    number: u64,
    body: Chunker<impl ByteStream>,
    sha256: Option<[u8; 32]>,
    md5_source: Md5Source,
) -> Result<(), StoreError> {
    let upload = handle.open(app).await?;
    let (offset, max_bytes) = piece::piece_bounds(&upload, number)?;
    if let Some(length) = body.declared_length() {
        piece::check_length(&upload, length, max_bytes)?;
    }
    let task_app = Arc::clone(app);
    let work = async move {
        let only_chunk = piece::store(&task_app, &handle, &upload, offset, max_bytes, sha256, body).await?;
        if md5_source == Md5Source::Gateway {
            md5::advance(&task_app, &handle, &upload, offset..offset + max_bytes, only_chunk);
        }
        Ok::<_, Failure>(())
    };
    run_detached(&app.tasks, work).await?.map_err(|failure| StoreError::while_receiving(app, failure))
}

/// Completes an upload and publishes its file.
///
/// # Errors
/// See [`complete::complete`].
pub(crate) async fn finish(
    app: &Arc<App>,
    handle: UploadHandle,
    stated: Option<StatedDigests>,
) -> Result<Completed, Failure> {
    let disconnected = CancellationToken::new();
    let _cancel_on_drop = disconnected.clone().drop_guard();
    let task_app = Arc::clone(app);
    run_detached(
        &app.tasks,
        async move { complete::complete(&task_app, &handle, stated, &disconnected).await },
    )
    .await?
}

/// Concatenates partial uploads into a file, and returns the completed upload of that file.
pub(crate) async fn join(
    app: &Arc<App>,
    caller: Authenticated,
    parts: Vec<UploadHandle>,
    params: &UploadParams,
) -> Result<UploadHandle, Failure> {
    // Detect a retry whose first response was lost. Reusing the parts for a different file is rejected below.
    if let Some(first) = parts.first()
        && let UploadStatus::Done { result: UploadResult::Joined(id), .. } = first.find(app).await?
    {
        let joined = UploadHandle { id, caller, started_by: None };
        if let UploadStatus::Done { client_metadata: note, .. } = joined.find(app).await?
            && UploadNote::parse(&note) == params.note
        {
            return Ok(joined);
        }
    }
    let id = UploadId::from_random(app.deps.random.u128());
    let join = JoinUploads {
        upload: id,
        file: params.put(app),
        client_metadata: params.note.to_text(),
        parts: Vec::new(),
        root: ContentHash([0; 32]),
    };
    let disconnected = CancellationToken::new();
    let _cancel_on_drop = disconnected.clone().drop_guard();
    let task_app = Arc::clone(app);
    run_detached(&app.tasks, async move { complete::join(&task_app, &parts, join, &disconnected).await })
        .await??;
    Ok(UploadHandle { id, caller, started_by: None })
}

/// Checks that `offset` is the current end of the upload.
///
/// # Errors
/// Returns `upload_conflict` with the correct offset.
pub(crate) fn check_offset(upload: &Upload, offset: u64) -> Result<(), StoreError> {
    let received_bytes = upload.progress.bytes;
    if offset == received_bytes {
        return Ok(());
    }
    let message = format!("the upload's offset is {received_bytes}, not {offset}");
    Err(StoreError {
        upload_offset: Some(received_bytes),
        ..Failure::new(ErrorCode::UploadConflict, message).into()
    })
}
