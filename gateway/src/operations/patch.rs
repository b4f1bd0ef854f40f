//! Appends to a file or overwrites a byte range.
//!
//! The body is received before the file is resolved, so a slow body does not conflict with concurrent
//! changes.

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::filer::leases::WriteOptions;
use hay_cluster_client::filer::{
    Attributes, BeginResult, BeginUpload, ChunkRange, Condition, NewIds, Put, PutFile, Upload, UploadMode,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, UploadId};
use tokio_util::sync::CancellationToken;

use super::copy::Destination;
use super::put::PutParams;
use super::store::StoreError;
use super::uploads::append_body;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::{COMPOSED_CHUNK_BYTES_MIN, SMALL_BODY_BYTES_MAX};
use crate::memory::chunk::BufferedChunk;
use crate::operations::complete::ContentHashBuilder;
use crate::operations::compose::{
    Append, ByteSource, Segment, Target, build_file, retry_on_conflict, without_md5,
};
use crate::operations::resumable::{UploadHandle, begin};
use crate::tasks::run_detached;
use crate::transfer::ingest::body::ByteStream;
use crate::transfer::ingest::chunk::{Chunker, Start};
use crate::transfer::ingest::digest::{Digest, check_digest};
use crate::transfer::ingest::replay::{hash_body, stored_response};
use crate::transfer::ingest::store::hash_of;
use crate::transfer::ingest::write::{FileWrite, Policy};

/// Lifetime of the temporary upload that holds a large body, in case it is never aborted.
const TEMPORARY_UPLOAD_TTL: Duration = Duration::from_secs(24 * 3600);

/// The position in the file where the body is written. Its `Debug` text is part of stored fingerprints, so
/// the variants must not be renamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    /// At the end of the file.
    End,
    /// Over this inclusive byte range.
    At(u64, u64),
}

/// The received body: in memory if small, otherwise in a  temporary upload.
enum PatchBody {
    Small(BufferedChunk),
    Uploaded(UploadHandle, Box<Upload>),
}

impl PatchBody {
    /// An upload gets the encryption of the file at `path`, or without one, that of the tree's strictest directory.
    async fn receive(
        app: &Arc<App>,
        caller: Authenticated,
        path: Option<&str>,
        mut body: Chunker<impl ByteStream>,
        digest: Option<[u8; 32]>,
    ) -> Result<Self, StoreError> {
        let length = body.declared_length();
        if length.is_some_and(|length| length <= SMALL_BODY_BYTES_MAX as u64) {
            let start = body.start().await.map_err(|error| StoreError::while_receiving(app, error.into()))?;
            let Start::Small(buffered) = start else {
                return Err(
                    Failure::new(ErrorCode::Internal, "the body is longer than its declared length").into()
                );
            };
            check_digest(digest, hash_of(&buffered).await?.0)?;
            app.meters.received_bytes.increment(buffered.data.len() as u64);
            return Ok(Self::Small(buffered));
        }
        let put = PutFile::new(
            path.unwrap_or_default().to_owned(),
            Attributes::default(),
            NewIds::generate(app.deps.random.as_ref()),
        );
        let id = UploadId::from_random(app.deps.random.u128());
        let command = BeginUpload {
            upload: id,
            file: put,
            size: length,
            mode: UploadMode::Sequential,
            // No data has this digest, so an upload that is left behind cannot replace the file.
            digest: path.map(|_| [0; 32]),
            client_metadata: String::new(),
            ttl_ms: TEMPORARY_UPLOAD_TTL.as_millis() as u64,
        };
        let handle = begin(app, caller, command).await?;
        let appended = async {
            let upload = handle.open(app).await?;
            append_body(app, handle, upload, body, digest.map(Digest::Sha256)).await?;
            Ok::<_, StoreError>(handle.open(app).await?)
        };
        match appended.await {
            Ok(upload) => Ok(Self::Uploaded(handle, Box::new(upload))),
            Err(error) => {
                abort_upload(app, &handle).await;
                Err(error)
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
            Self::Small(buffered) => hash_of(buffered).await,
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

/// Changes a file. Runs in a separate task, so that the change finishes and the temporary upload is aborted
/// even if the client disconnects.
pub(crate) async fn patch_file(
    app: &Arc<App>,
    mut destination: Destination,
    position: Position,
    mut body: Chunker<impl ByteStream>,
    sha256: Option<[u8; 32]>,
) -> Result<Put, StoreError> {
    let task_app = Arc::clone(app);
    let work = async move {
        let app = &task_app;
        // Check that the file may be changed before the body is read.
        let mut write = PutParams::new(app, destination.clone(), Attributes::default());
        let begun =
            write.begin(&app.writes, &app.deps.filer.session().await?, body.declared_length()).await?;
        destination.caller = *write.caller();
        if matches!(begun, BeginResult::Proceed { is_key_used: true, .. }) {
            // A retry gets the stored response, regardless of the file's current state and the quota.
            let hashed = Box::pin(hash_body(&mut body, sha256.map(Digest::Sha256))).await;
            let hashed = hashed.map_err(|failure| StoreError::while_receiving(app, failure))?;
            let target = target(app, &destination, write.path(), position, hashed.size, Some(hashed.hash))?;
            return Ok(stored_response(&app.writes, &target.caller, &target.put).await?);
        }
        let policy = match begun {
            BeginResult::Proceed { required_encryption, stage_bytes_max, .. } => {
                Policy { encryption: required_encryption.map(Box::new), stage_bytes_max }
            }
            BeginResult::Finished(_) => Policy::default(),
        };
        let data = Box::pin(PatchBody::receive(
            app,
            destination.caller,
            policy.encryption.is_some().then(|| write.path()),
            body,
            sha256,
        ))
        .await?;
        let put = Box::pin(apply_patch(app, &destination, write.path(), position, &data, &policy)).await;
        if let PatchBody::Uploaded(handle, _) = &data {
            abort_upload(app, handle).await;
        }
        Ok::<_, StoreError>(put?)
    };
    run_detached(&app.tasks, work).await?
}

pub(crate) fn check_length(length: u64, first: u64, last: u64) -> Result<(), Failure> {
    if length == last.saturating_sub(first).saturating_add(1) {
        return Ok(());
    }
    let message = format!("the body has {length} bytes, but Content-Range covers {first} to {last}");
    Err(Failure::new(ErrorCode::InvalidArgument, message))
}

/// Describes the file to write. `content` is the body's fingerprint, needed only for idempotent requests.
fn target(
    app: &App,
    destination: &Destination,
    path: &str,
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
    Ok(Target { put: PutFile { path: path.to_owned(), ..target.put }, ..target })
}

/// Writes a new version of the file that includes the received bytes.
async fn apply_patch(
    app: &Arc<App>,
    destination: &Destination,
    path: &str,
    position: Position,
    data: &PatchBody,
    policy: &Policy,
) -> Result<Put, Failure> {
    let content = match destination.idempotency_key {
        Some(_) => Some(data.content_hash(app).await?),
        None => None,
    };
    let target = target(app, destination, path, position, data.size(), content)?;
    let _permit = app.admission.request_permit().await?;
    let tree = app.tree_of(&target.caller).await?;
    let _file_lock = app.patch_locks.acquire((tree, path.to_owned())).await;
    Box::pin(retry_on_conflict(app, &target, || try_patch(app, &target, position, data, policy))).await
}

async fn try_patch(
    app: &Arc<App>,
    target: &Target,
    position: Position,
    data: &PatchBody,
    policy: &Policy,
) -> Result<Put, Failure> {
    let range = ChunkRange::default();
    let entry = match app.deps.filer.resolve(token(&target.caller), target.put.path.clone(), range).await {
        Ok(found) => found.entry,
        Err(absent) if absent.code == ErrorCode::NotFound && position == Position::End => {
            return Box::pin(create_for_append(app, target, data)).await;
        }
        Err(error) => return Err(error),
    };
    let (source, version) = ByteSource::file(target.caller, target.put.path.clone(), &entry)?;
    if !entry.is_irrevocable {
        let message = format!(
            "{:?} was imported from a revocable share, whose revocation would take this change away too; download \
             the file, change it, and upload all of it",
            target.put.path
        );
        return Err(Failure::new(ErrorCode::Forbidden, message));
    }
    let (start, end) = match position {
        Position::End => (entry.size, entry.size),
        Position::At(start, _) if start > entry.size => {
            let message =
                format!("the range starts beyond the end of the file, which has {} bytes", entry.size);
            return Err(Failure::new(ErrorCode::RangeNotSatisfiable, message));
        }
        Position::At(start, last) => (start, last.saturating_add(1)),
    };
    let segments_after = |head: Segment| -> Vec<Segment> {
        let segments = [head, data.segment(), source.slice(end, entry.size)];
        segments.into_iter().filter(|segment| !segment.is_empty()).collect()
    };
    let mut user_metadata = without_md5(entry.user_metadata.clone());
    // Without the time that a client stored, the file shows the time of this change.
    user_metadata.retain(|(name, _)| name != "mtime");
    let put = target
        .put
        .clone()
        .with_attributes(Attributes { content_type: entry.content_type.clone(), user_metadata });
    let caller = match target.caller.edit_options() {
        Some(options) => {
            target.caller.with_options(Some(WriteOptions { is_append: position == Position::End, ..options }))
        }
        None => target.caller,
    };
    let target = Target { caller, put };
    let versions = std::slice::from_ref(&version);
    if position == Position::End {
        let is_small = entry.size + data.size() <= COMPOSED_CHUNK_BYTES_MIN as u64;
        let append =
            Append { app, target: &target, policy, entry: &entry, source: &source, version: &version };
        let appended = match Box::pin(append.run(&data.segment())).await.transpose() {
            Some(appended) => appended,
            None => build_file(app, &target, &segments_after(source.extended()), versions).await,
        };
        match appended {
            // A file of one chunk needs no quota for the version that it replaces.
            Err(failure) if failure.code == ErrorCode::QuotaExceeded && is_small => {}
            result => return result,
        }
    }
    build_file(app, &target, &segments_after(source.slice(0, start)), versions).await
}

/// Creates the missing file for an append. If another request creates it first, `source_changed` triggers a
/// retry.
async fn create_for_append(app: &Arc<App>, target: &Target, data: &PatchBody) -> Result<Put, Failure> {
    let condition = Condition { if_none_match_any: true, ..target.put.condition.clone() };
    let must_exist = condition.if_match_any || !condition.if_match.is_empty();
    let put = PutFile { condition, ..target.put.clone() };
    match build_file(app, &Target { put, ..target.clone() }, &[data.segment()], &[]).await {
        Err(error) if error.code == ErrorCode::PreconditionFailed && !must_exist => {
            // A retry would not help if a lease or an anchor is what failed.
            let caller = token(&target.caller);
            if caller.options.is_some()
                && app
                    .deps
                    .filer
                    .resolve(caller, target.put.path.clone(), ChunkRange::default())
                    .await
                    .is_err()
            {
                return Err(error);
            }
            let message = "another request created the file concurrently; try again";
            Err(Failure::new(ErrorCode::SourceChanged, message))
        }
        result => result,
    }
}
