//! Completes an upload by publishing its data as a file.

use std::sync::Arc;

use hay_cluster_client::filer::requests::UploadChunks;
use hay_cluster_client::filer::{ConcatPart, JoinUploads, Put, Upload, UploadResult, UploadStatus};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::manifest::{RootBuilder, content_hash};
use hay_common::model::Chunk;
use tokio_util::sync::CancellationToken;

use super::resumable::data::{Target, add_to_upload, buffer_failure, last_chunk, verify_upload_digest};
use super::resumable::ranges::incomplete_error;
use super::resumable::rechunk::{Rechunking, is_out_of_space};
use super::resumable::{FULL_CHUNK_BYTES, UploadHandle, UploadNote, already_complete, md5, path_of};
use crate::app::App;
use crate::app::rereads::client_disconnected;
use crate::identity::auth::token;
use crate::limits::{UPLOAD_COMPLETION_ATTEMPTS_MAX, UPLOAD_MD5_BYTES_MAX};
use crate::memory::chunk::BufferedChunk;
use crate::operations::compose::{ByteSource, StatedDigests, read_md5};
use crate::transfer::ingest::store::{chunk_of, hash_of, reuse_or_append};
use crate::transfer::ingest::uploader::Destination;

/// The file that an upload became.
pub(crate) struct Completed {
    pub(crate) put: Put,
    /// The content hash of the chunks as sent, if the file was rechunked.
    pub(crate) fixed_chunk_hash: Option<ContentHash>,
}

impl Completed {
    /// Rebuilds the result of an earlier completion from the upload's stored note.
    pub(crate) fn from_stored(put: Put, note: &str) -> Self {
        Self { put, fixed_chunk_hash: UploadNote::parse(note).fixed_chunk_hash.parse().ok() }
    }
}

/// Publishes an upload's file. A retry returns the same result. `disconnected` is cancelled when the client
/// disconnects.
///
/// # Errors
/// Returns `upload_incomplete` naming the missing data, `digest_mismatch`, or any error that a PUT of the
/// file would get. The upload is kept.
pub(crate) async fn complete(
    app: &Arc<App>,
    handle: &UploadHandle,
    stated: Option<StatedDigests>,
    disconnected: &CancellationToken,
) -> Result<Completed, Failure> {
    let (expected, stated_md5) = (stated.map(|stated| stated.hash), stated.and_then(|stated| stated.md5));
    for _ in 0..UPLOAD_COMPLETION_ATTEMPTS_MAX {
        let upload = match handle.find(app).await? {
            UploadStatus::Done { result: UploadResult::Put(put), client_metadata: note, .. } => {
                return check_expected_hash(Completed::from_stored(put, &note), expected);
            }
            UploadStatus::Done { result: UploadResult::Joined(_), .. } => return Err(already_complete()),
            UploadStatus::Open(upload) => upload,
        };
        if upload.size.is_some_and(|size| size != upload.progress.bytes) {
            return Err(incomplete_error(app, handle, &upload).await?);
        }
        // The last chunk is still in fragments, one for each request that appended to it.
        if upload.piece_bytes.is_none()
            && u64::from(upload.progress.chunks) > upload.progress.bytes.div_ceil(FULL_CHUNK_BYTES)
        {
            let merged = merge_last_chunk(app, handle, &upload).await;
            if merged.is_err() && !has_changed(app, handle, &upload).await? {
                merged?;
            }
            continue;
        }
        let mut hash_builder = ContentHashBuilder::default();
        let is_gapless = hash_builder.add(app, handle, &upload, disconnected).await;
        if !matches!(is_gapless, Ok(true)) && has_changed(app, handle, &upload).await? {
            continue;
        }
        if !is_gapless? {
            return Err(incomplete_error(app, handle, &upload).await?);
        }
        let (first, hash) = (hash_builder.first, hash_builder.content_hash());
        if let Some(expected) = expected.filter(|expected| *expected != hash) {
            let message = format!(
                "the uploaded data has content hash {hash}, but {expected} was expected; no file was created"
            );
            return Err(Failure::new(ErrorCode::DigestMismatch, message));
        }
        let keeps_chunks = expected.is_some() && has_stated_chunks(&upload);
        if !keeps_chunks && let Some(rechunking) = Rechunking::prepare(app, handle, &upload).await? {
            let tree = app.tree_of(&handle.caller).await?;
            let rechunked = Box::pin(rechunking.run(app, handle, &upload, hash));
            match app.rereads.rechunk(tree, handle.id, disconnected, rechunked).await? {
                // Another request has rechunked the upload, or data arrived meanwhile.
                None => continue,
                Some(Err(failure))
                    if matches!(failure.code, ErrorCode::UploadConflict | ErrorCode::CopyGone) =>
                {
                    continue;
                }
                Some(Err(failure)) if is_out_of_space(&failure) => {}
                Some(rechunked) => {
                    return rechunked.map(|put| Completed { put, fixed_chunk_hash: Some(hash) });
                }
            }
        }
        if let Some(digest) = upload.digest.filter(|_| !keeps_chunks) {
            let check = Box::pin(verify_upload_digest(app, handle, &upload, first, digest));
            app.rereads.verify_digest(handle.id, disconnected, check).await?;
        }
        let commit =
            |md5| app.deps.filer.complete_upload(token(&handle.caller), &upload, upload.progress, hash, md5);
        let completed = if stated_md5.is_some() || !app.config.computes_md5 {
            commit(stated_md5).await
        } else {
            let reread = Box::pin(async {
                let data = [ByteSource::upload(handle, &upload).whole()];
                let md5 = match md5::finish(app, handle, &upload, hash).await {
                    Some(md5) => Some(md5),
                    None => read_md5(app, &data, UPLOAD_MD5_BYTES_MAX).await?,
                };
                Ok::<_, Failure>(commit(md5).await)
            });
            match app.rereads.run(handle.id, disconnected, reread).await? {
                None => continue,
                Some(Err(_)) if has_changed(app, handle, &upload).await? => continue,
                Some(completed) => completed?,
            }
        };
        match completed {
            // Data arrived meanwhile, so the upload may differ from what was verified.
            Err(failure) if failure.code == ErrorCode::UploadConflict => {}
            Err(failure) if failure.code == ErrorCode::CopyGone => {
                let message = "the uploaded data is damaged, or the destination now requires encryption; upload it again";
                return Err(Failure::new(ErrorCode::UploadIncomplete, message));
            }
            // Another request may have completed it first, with different data.
            done => return check_expected_hash(Completed { put: done?, fixed_chunk_hash: None }, expected),
        }
    }
    Err(Failure::new(
        ErrorCode::UploadConflict,
        "the upload is still receiving data; complete it after all data has been sent",
    ))
}

/// Whether the client has chosen the upload's chunk boundaries. Its digest is then only a mark.
pub(crate) fn has_stated_chunks(upload: &Upload) -> bool {
    upload.piece_bytes.is_some() && upload.size.is_none() && upload.digest == Some([0; 32])
}

/// Whether another request has changed or completed the upload since it was read.
async fn has_changed(app: &App, handle: &UploadHandle, upload: &Upload) -> Result<bool, Failure> {
    Ok(match handle.find(app).await? {
        UploadStatus::Open(current) => current.progress != upload.progress,
        UploadStatus::Done { .. } => true,
    })
}

/// Checks that a completed upload has the expected content hash.
fn check_expected_hash(completed: Completed, expected: Option<ContentHash>) -> Result<Completed, Failure> {
    let hash = completed.fixed_chunk_hash.or(completed.put.entry.content_hash);
    match expected.filter(|expected| hash != Some(*expected)) {
        None => Ok(completed),
        Some(expected) => {
            let message =
                format!("the upload is already complete, and its file does not have content hash {expected}");
            Err(Failure::new(ErrorCode::DigestMismatch, message))
        }
    }
}

/// Computes a file's content hash from the chunks of one or more uploads.
#[derive(Default)]
pub(crate) struct ContentHashBuilder {
    root: RootBuilder,
    first: Option<Chunk>,
}

impl ContentHashBuilder {
    /// Adds an upload's chunks, and returns whether they cover it without gaps. Stops between pages if the
    /// client has disconnected.
    pub(crate) async fn add(
        &mut self,
        app: &App,
        handle: &UploadHandle,
        upload: &Upload,
        disconnected: &CancellationToken,
    ) -> Result<bool, Failure> {
        let (mut number, mut offset) = (0, 0);
        let fetch_page = |from| {
            app.deps
                .filer
                .call(token(&handle.caller), UploadChunks { upload: handle.id, from, with_chunks: true })
        };
        let mut page = fetch_page(0).await?;
        loop {
            for run in &page.runs {
                if (run.first, run.offset) != (number, offset) {
                    return Ok(false);
                }
                (number, offset) = (number + run.chunks, offset + run.bytes);
            }
            self.first = self.first.or(page.chunks.first().copied());
            let Some(next) = page.next else {
                self.push(page.chunks).await?;
                return Ok((number, offset) == (upload.progress.chunks, upload.progress.bytes));
            };
            if disconnected.is_cancelled() {
                return Err(client_disconnected());
            }
            // Fetch the next page while hashing this one.
            (page, ()) = tokio::try_join!(fetch_page(next), self.push(page.chunks))?;
        }
    }

    /// Adds chunks to the hash tree on the blocking pool, since a page has many thousands.
    async fn push(&mut self, chunks: Vec<Chunk>) -> Result<(), Failure> {
        let mut root = std::mem::take(&mut self.root);
        let pushed = tokio::task::spawn_blocking(move || {
            chunks.into_iter().for_each(|chunk| root.push(chunk));
            root
        });
        let task_failed = |_| Failure::new(ErrorCode::Internal, "the task that hashes the chunk list failed");
        self.root = pushed.await.map_err(task_failed)?;
        Ok(())
    }

    /// Returns the file's content hash: that of its only chunk, or else the root hash.
    pub(crate) fn content_hash(self) -> ContentHash {
        match (self.first, self.root.chunk_count()) {
            (Some(only), 1) => only.hash,
            _ => self.root.finish().unwrap_or_else(|| content_hash(&[])),
        }
    }
}

/// Merges the fragments of the last chunk into one chunk.
async fn merge_last_chunk(app: &App, handle: &UploadHandle, upload: &Upload) -> Result<(), Failure> {
    let buffer = last_chunk(app, &handle.caller, upload).await?;
    let (data, allocation) = buffer.finish().await.map_err(buffer_failure)?;
    let mut buffered = BufferedChunk::new(data.into(), Some(allocation), None);
    let session = app.deps.filer.session().await?;
    let chunk = chunk_of(hash_of(&buffered).await?, &buffered.data)?;
    // The chunk replaces bytes that already count against the quota.
    let destination = Destination::adding(path_of(upload), 0);
    let reference = reuse_or_append(&app.writes, &handle.caller, chunk, destination, &mut buffered).await?;
    let received_bytes = upload.progress.bytes;
    let target = Target {
        upload: handle.id,
        offset: received_bytes - received_bytes % FULL_CHUNK_BYTES,
        expected_size: Some(received_bytes),
    };
    add_to_upload(&app.writes, &handle.caller, &session, target, reference, &mut buffered).await
}

/// Concatenates fully received uploads into one file.
///
/// # Errors
/// See [`complete`].
pub(crate) async fn join(
    app: &App,
    parts: &[UploadHandle],
    join: JoinUploads,
    disconnected: &CancellationToken,
) -> Result<Put, Failure> {
    let Some(first) = parts.first() else {
        return Err(Failure::new(ErrorCode::InvalidArgument, "a concatenation needs at least one part"));
    };
    let mut hash_builder = ContentHashBuilder::default();
    let mut concat_parts: Vec<ConcatPart> = Vec::with_capacity(parts.len());
    let mut data = Vec::with_capacity(parts.len());
    for part in parts {
        let upload = part.open(app).await?;
        if upload.size != Some(upload.progress.bytes) {
            return Err(incomplete_error(app, part, &upload).await?);
        }
        if !hash_builder.add(app, part, &upload, disconnected).await? {
            return Err(Failure::new(ErrorCode::UploadConflict, "a part is still receiving data"));
        }
        concat_parts.push(ConcatPart { upload: part.id, progress: upload.progress });
        data.push(ByteSource::upload(part, &upload).whole());
    }
    let join = JoinUploads { parts: concat_parts, root: hash_builder.content_hash(), ..join };
    let md5 = read_md5(app, &data, UPLOAD_MD5_BYTES_MAX).await?;
    app.deps.filer.join_uploads(token(&first.caller), join, md5).await
}
