//! Computes an upload's MD5 while its data arrives, so that completion need not read it again.
//!
//! The result is used only if the chunks that were hashed have the content hash of the file. A replaced piece or a
//! lost state therefore costs a reread, and cannot give a wrong MD5. A gateway hashes only what it has stored
//! itself, or each of several gateways would read the whole upload.
//!
//! A gateway hashes each chunk after replying, once it has stored all earlier chunks itself. A chunk that comes early,
//! compressed or encrypted is read back at its turn, so none waits in memory.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::filer::Upload;
use hay_common::error::Failure;
use hay_common::ids::ContentHash;
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::manifest::content_hash;
use hay_common::model::{Chunk, Codec, Md5};

use super::data::{next_part, reader, source_of};
use super::{FULL_CHUNK_BYTES, UploadHandle, manifest_of, path_of};
use crate::admission::current_owner;
use crate::app::App;
use crate::app::md5_cache::HashedChunks;
use crate::limits::UPLOAD_MD5_BYTES_MAX;
use crate::memory::chunk::BufferedChunk;
use crate::memory::uploads::MemoryGuard;
use crate::tasks::spawn_detached;
use crate::transfer::download::downloader::Downloader;
use crate::transfer::ingest::md5::FileMd5;

/// A stored chunk whose bytes are still in memory.
pub(crate) struct PlainChunk {
    chunk: Chunk,
    data: Bytes,
    _memory: Option<Arc<MemoryGuard>>,
}

impl PlainChunk {
    /// Returns `None` if compression or encryption has replaced the bytes.
    pub(super) fn of(chunk: Chunk, buffered: &BufferedChunk) -> Option<Self> {
        let is_plain = buffered.codec == Codec::PLAIN;
        is_plain.then(|| Self { chunk, data: buffered.data.clone(), _memory: buffered.memory_guard() })
    }
}

/// Notes that `stored` was added to an upload, and hashes in the background what now follows the hashed chunks.
/// `first` is the chunk at the start of `stored`.
pub(crate) fn advance(
    app: &Arc<App>,
    handle: &UploadHandle,
    upload: &Upload,
    stored: Range<u64>,
    first: Option<PlainChunk>,
) {
    let stored = without_fragments(upload, stored);
    let is_too_large = upload.size.unwrap_or(stored.end) > UPLOAD_MD5_BYTES_MAX;
    if !app.config.computes_md5 || path_of(upload).is_none() || stored.is_empty() || is_too_large {
        return;
    }
    let running = Arc::clone(app.md5_cache.uploads.lock().get_or_insert(upload.id, Arc::default));
    running.arrivals.lock().add(stored.clone());
    // A chunk never waits in memory for its turn. The task that is running will read it.
    let Ok(mut hashed) = Arc::clone(&running.hashed).try_lock_owned() else { return };
    if hashed.size_bytes >= running.arrivals.lock().end() {
        return;
    }
    // Without a permit, a later request or the completion catches up.
    let Ok(permit) = app.md5_cache.tasks.try_take(current_owner(), 1) else { return };
    let first = first.filter(|_| stored.start == hashed.size_bytes);
    let (task_app, handle, upload) = (Arc::clone(app), *handle, upload.clone());
    spawn_detached(&app.tasks, async move {
        let _permit = permit;
        if let Some(plain) = first {
            let mut md5 = resume(&task_app, &hashed);
            md5.update(&plain.data).await?;
            push(&mut hashed, plain.chunk, md5).await?;
        }
        // After a failure, the next request or the completion tries again.
        read_on(&task_app, &handle, &upload, &mut hashed, || running.arrivals.lock().end()).await
    });
}

/// Returns the MD5 of a fully received upload whose content hash is `hash`, reading only what is not hashed yet.
/// Returns `None` if the caller must read all of it, which also reports any error.
pub(crate) async fn finish(
    app: &App,
    handle: &UploadHandle,
    upload: &Upload,
    hash: ContentHash,
) -> Option<Md5> {
    let running = app.md5_cache.uploads.lock().pop(&upload.id)?;
    let mut hashed = running.hashed.lock().await;
    let size_bytes = upload.progress.bytes;
    if hashed.chunks.is_empty() || size_bytes > UPLOAD_MD5_BYTES_MAX {
        return None;
    }
    Box::pin(read_on(app, handle, upload, &mut hashed, || size_bytes)).await.ok()?;
    // The count tells a list of chunks from one chunk that holds its manifest.
    let is_current =
        hashed.chunks.len() == upload.progress.chunks as usize && content_hash(&hashed.chunks) == hash;
    hashed.state.as_ref().filter(|_| is_current)?.digest()
}

/// Leaves out the partial chunk of a sequential upload, which a later request will replace.
fn without_fragments(upload: &Upload, stored: Range<u64>) -> Range<u64> {
    if upload.piece_bytes.is_some() || upload.size == Some(stored.end) {
        return stored;
    }
    stored.start..stored.end - stored.end % FULL_CHUNK_BYTES
}

/// Reads and hashes the chunks that follow the hashed ones, up to the offset `end`, which may grow meanwhile.
/// Stops at a gap, and at shutdown.
async fn read_on(
    app: &App,
    handle: &UploadHandle,
    upload: &Upload,
    hashed: &mut HashedChunks,
    end: impl Fn() -> u64,
) -> Result<(), Failure> {
    let source = source_of(upload);
    while hashed.size_bytes < end() {
        // Fragments that lie beyond this end may be replaced before their turn.
        let listed_end = end();
        let first_number = hashed.chunks.len() as u32;
        let page = handle.caller.read_manifest(
            &app.reads,
            manifest_of(upload),
            first_number,
            REFS_PER_ROW_MAX as u32,
        );
        let page = page.await?;
        if page.first().is_none_or(|first| first.offset != hashed.size_bytes) {
            return Ok(());
        }
        for located in page.into_iter().take_while(|located| located.offset < listed_end) {
            if located.offset != hashed.size_bytes || app.is_stopping() {
                return Ok(());
            }
            let chunk = located.chunk;
            let mut md5 = resume(app, hashed);
            let mut reader = reader(app, &handle.caller, &source, located);
            while let Some(part) = next_part(&mut reader).await? {
                md5.update(&part).await?;
            }
            push(hashed, chunk, md5).await?;
        }
    }
    Ok(())
}

/// Continues on a copy of the state, so that a failure within a chunk leaves `hashed` as it was.
fn resume(app: &App, hashed: &HashedChunks) -> FileMd5 {
    hashed.state.clone().map_or_else(|| FileMd5::new(&app.writes), FileMd5::resume)
}

/// Records that `md5` has consumed `chunk`.
async fn push(hashed: &mut HashedChunks, chunk: Chunk, md5: FileMd5) -> Result<(), Failure> {
    hashed.state = md5.pause().await?;
    hashed.chunks.push(chunk);
    hashed.size_bytes += u64::from(chunk.size);
    Ok(())
}
