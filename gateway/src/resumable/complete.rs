//! Completes an upload by publishing its data as a file.

use std::sync::Arc;

use hay_client::filer::{CameOfIt, FoundUpload, JoinUploads, Put, Upload, UploadSeen};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::manifest::{RootBuilder, content_hash};
use hay_common::model::Chunk;
use tokio_util::sync::CancellationToken;

use super::check::{check_whole, nobody_waits};
use super::cut::{Cut, has_no_room};
use super::ranges::why_incomplete;
use super::stored::{Target, give, last_chunk, no_room};
use super::{CHUNK, Note, Ongoing, is_complete, path_of};
use crate::app::{App, token};
use crate::ingest::chunk::FullChunk;
use crate::ingest::store::{Place, chunk_of, hash_of, own_or_append_at};
use crate::limits::UPLOAD_COMPLETED_AGAIN_MAX;

/// The file that an upload became.
pub(crate) struct Completed {
    pub(crate) put: Put,
    /// The content hash of the chunks as sent, if the file was rechunked.
    pub(crate) sent: Option<ContentHash>,
}

impl Completed {
    /// Rebuilds the result of an earlier completion from the upload's stored note.
    pub(crate) fn before(put: Put, note: &str) -> Self {
        Self { put, sent: Note::of(note).sent.parse().ok() }
    }
}

/// Publishes an upload's file. A retry returns the same result. `expected` is the required content hash of
/// the chunks as sent. `gone` is cancelled when the client disconnects.
///
/// # Errors
/// Returns `upload_incomplete` naming the missing data, `digest_mismatch`, or any error that a PUT of the
/// file would get. The upload is kept.
pub(crate) async fn complete(
    app: &Arc<App>,
    at: &Ongoing,
    expected: Option<ContentHash>,
    gone: &CancellationToken,
) -> Result<Completed, Failure> {
    for _ in 0..UPLOAD_COMPLETED_AGAIN_MAX {
        let upload = match at.find(app).await? {
            FoundUpload::Done(CameOfIt::Put(put), note) => {
                return as_expected(Completed::before(put, &note), expected);
            }
            FoundUpload::Done(CameOfIt::Joined(_), _) => return Err(is_complete()),
            FoundUpload::Open(upload) => upload,
        };
        if upload.size.is_some_and(|size| size != upload.seen.bytes) {
            return Err(why_incomplete(app, at, &upload).await?);
        }
        // The last chunk is still in pieces.
        if upload.piece_bytes.is_none() && u64::from(upload.seen.chunks) > upload.seen.bytes.div_ceil(CHUNK) {
            let joined = join_parts(app, at, &upload).await;
            if joined.is_err() && !has_changed(app, at, &upload).await? {
                joined?;
            }
            continue;
        }
        let mut list = List::default();
        let is_whole = list.add(app, at, &upload, gone).await;
        if !matches!(is_whole, Ok(true)) && has_changed(app, at, &upload).await? {
            continue;
        }
        if !is_whole? {
            return Err(why_incomplete(app, at, &upload).await?);
        }
        let (first, hash) = (list.first, list.content_hash());
        if let Some(expected) = expected.filter(|expected| *expected != hash) {
            let text = format!("what has come has content hash {hash}, and not {expected}: no file was made");
            return Err(Failure::new(ErrorCode::DigestMismatch, text));
        }
        if let Some(cut) = Cut::of(app, at, &upload).await? {
            let tree = app.tree_of(&at.caller).await?;
            let made = Box::pin(cut.make(app, at, &upload, hash));
            match app.checks.cut((tree, at.id), gone, made).await? {
                // Another request has rechunked the upload, or data arrived meanwhile.
                None => continue,
                Some(Err(failure))
                    if matches!(failure.code, ErrorCode::UploadConflict | ErrorCode::CopyGone) =>
                {
                    continue;
                }
                Some(Err(failure)) if has_no_room(&failure) => {}
                Some(made) => return made.map(|put| Completed { put, sent: Some(hash) }),
            }
        }
        if let Some(digest) = upload.digest {
            let check = Box::pin(check_whole(app, at, (&upload, first), digest));
            app.checks.run(at.id, gone, check).await?;
        }
        let completed = app.deps.filer.complete_upload(token(&at.caller), &upload, upload.seen, hash).await;
        match completed {
            // Data arrived meanwhile, so the upload may differ from what was verified.
            Err(failure) if failure.code == ErrorCode::UploadConflict => {}
            Err(failure) if failure.code == ErrorCode::CopyGone => {
                let text = "the stored bytes are damaged, or are to be encrypted by now: send them again";
                return Err(Failure::new(ErrorCode::UploadIncomplete, text));
            }
            // Another request may have completed it first, with different data.
            done => return as_expected(Completed { put: done?, sent: None }, expected),
        }
    }
    Err(Failure::new(
        ErrorCode::UploadConflict,
        "the upload is still being changed: complete it when all has come",
    ))
}

/// Whether another request has changed or completed the upload since it was read.
async fn has_changed(app: &App, at: &Ongoing, upload: &Upload) -> Result<bool, Failure> {
    Ok(match at.find(app).await? {
        FoundUpload::Open(now) => now.seen != upload.seen,
        FoundUpload::Done(..) => true,
    })
}

/// Checks that a completed upload has the expected content hash.
fn as_expected(done: Completed, expected: Option<ContentHash>) -> Result<Completed, Failure> {
    let hash = done.sent.or(done.put.entry.content_hash);
    match expected.filter(|expected| hash != Some(*expected)) {
        None => Ok(done),
        Some(expected) => {
            let text =
                format!("the upload was completed already, and its file has not content hash {expected}");
            Err(Failure::new(ErrorCode::DigestMismatch, text))
        }
    }
}

/// Computes a file's content hash from the chunks of one or more uploads.
#[derive(Default)]
pub(crate) struct List {
    root: RootBuilder,
    first: Option<Chunk>,
}

impl List {
    /// Adds an upload's chunks, and returns whether they cover it without gaps. Stops between pages if the
    /// client has disconnected.
    pub(crate) async fn add(
        &mut self,
        app: &App,
        at: &Ongoing,
        upload: &Upload,
        gone: &CancellationToken,
    ) -> Result<bool, Failure> {
        let (mut number, mut offset) = (0, 0);
        let told = |from| app.deps.filer.upload_chunks(token(&at.caller), at.id, from, true);
        let mut page = told(0).await?;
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
                return Ok((number, offset) == (upload.seen.chunks, upload.seen.bytes));
            };
            if gone.is_cancelled() {
                return Err(nobody_waits());
            }
            // Fetch the next page while hashing this one.
            (page, ()) = tokio::try_join!(told(next), self.push(page.chunks))?;
        }
    }

    /// Adds chunks to the hash tree on the blocking pool, since a page has many thousands.
    async fn push(&mut self, chunks: Vec<Chunk>) -> Result<(), Failure> {
        let mut root = std::mem::take(&mut self.root);
        let pushed = tokio::task::spawn_blocking(move || {
            chunks.into_iter().for_each(|chunk| root.push(chunk));
            root
        });
        let lost = |_| Failure::new(ErrorCode::Internal, "hashing the list of chunks did not end");
        self.root = pushed.await.map_err(lost)?;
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

/// Merges the pieces of the last chunk into one chunk.
async fn join_parts(app: &App, at: &Ongoing, upload: &Upload) -> Result<(), Failure> {
    let buffer = last_chunk(app, &at.caller, upload).await?;
    let (data, share) = buffer.whole().await.map_err(no_room)?;
    let mut full = FullChunk::new(data.into(), Some(share), None);
    let session = app.deps.filer.session().await?;
    let chunk = chunk_of(hash_of(&full.data).await?, &full.data)?;
    // The chunk replaces bytes that already count against the quota.
    let place = Place::beside(path_of(upload), 0);
    let reference = own_or_append_at(app, &at.caller, (chunk, place), &mut full).await?;
    let had = upload.seen.bytes;
    let target = Target { upload: at.id, offset: had - had % CHUNK, behind: Some(had) };
    give(app, (&at.caller, &session), target, (reference, &mut full)).await
}

/// Concatenates fully received uploads into one file.
///
/// # Errors
/// See [`complete`].
pub(crate) async fn join(
    app: &App,
    parts: &[Ongoing],
    join: JoinUploads,
    gone: &CancellationToken,
) -> Result<Put, Failure> {
    let Some(first) = parts.first() else {
        return Err(Failure::new(ErrorCode::InvalidArgument, "a file is made of one part at least"));
    };
    let mut list = List::default();
    let mut seen: Vec<(_, UploadSeen)> = Vec::with_capacity(parts.len());
    for part in parts {
        let upload = part.open(app).await?;
        if upload.size != Some(upload.seen.bytes) {
            return Err(why_incomplete(app, part, &upload).await?);
        }
        if !list.add(app, part, &upload, gone).await? {
            return Err(Failure::new(ErrorCode::UploadConflict, "a part is still being changed"));
        }
        seen.push((part.id, upload.seen));
    }
    let join = JoinUploads { parts: seen, root_hash: list.content_hash(), ..join };
    app.deps.filer.join_uploads(token(&first.caller), join).await
}
