//! Resumable downloads of large files. Ranges are fetched in parallel, skipping chunks that are already on
//! disk.
//!
//! Local data is checked against each chunk's hash. Rerunning a command therefore resumes it, and unchanged
//! chunks are reused even if the file was replaced. The file gets its final name once every chunk is
//! verified. Chunks that a local base file has at any offset are copied from there, and so are the
//! unchanged blocks of the other chunks.
//!
//! Progress is not recorded, because after a power failure a file can have its length without its data.
//!
//! The base can change meanwhile, so each copied chunk is checked against a CRC32C that was computed together with its
//! hash. A resumed download requests no block lists for the chunks in its partial file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use crc32c::crc32c;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, DOWNLOAD_QUEUE_PIECES, DownloadEvent, Fetched};
use hay_transfer_types::Progress;
use hay_transfer_types::attributes::FileAttributes;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::{JoinError, JoinSet};

use super::link::Link;
use super::patch::{self, Patches, Planner};
use crate::limits::DOWNLOAD_VERSIONS_MAX;
use crate::local::root::{LocalRoot, PartFile};
use crate::local::{source, sparse};
use crate::plan::matcher::PlacedChunk;
use crate::store::chunk_list::{ChunkList, LocalChunks, has_chunk};
use crate::store::download::{DownloadError, combine_results};

/// Consecutive chunks are requested together, up to about this many bytes.
const SPAN_BYTES: u64 = 16 << 20;
/// Number of ranges of one file that are fetched concurrently.
const CONCURRENCY: usize = 4;
/// Limits the ranges in flight across all files.
static PERMITS: Semaphore = Semaphore::const_new(2 * CONCURRENCY);

/// Downloads a large file to `relative` below `root`, and verifies it before giving it its name. Without a readable
/// `base`, the base is the file that it replaces.
///
/// # Errors
/// Downloaded data stays on disk after a failure, so that the download can be resumed.
pub async fn fetch(
    link: &Link,
    path: &RemotePath,
    root: LocalRoot,
    relative: String,
    base: Option<&Path>,
    attributes: FileAttributes,
    progress: &Progress,
) -> Result<Fetched, DownloadError> {
    let (random, local, name) = (link.client.random().clone(), root.clone(), relative.clone());
    let mut part = blocking(move || Ok(local.resume(&name, random.as_ref())?)).await?;
    part.protect(attributes)?;
    let mut versions_tried = 1;
    loop {
        let attempt_progress = progress.child();
        match fetch_version(link, path, &part, root.open_existing(&relative), base, &attempt_progress).await {
            Ok(Outcome::Assembled(expected)) => {
                part.file().set_len(expected.size)?;
                blocking(move || Ok(part.publish()?)).await?;
                attempt_progress.confirm();
                return Ok(expected);
            }
            Ok(Outcome::Identical(expected)) => {
                root.mark_unsynced(&relative);
                attempt_progress.skip(expected.size);
                attempt_progress.confirm();
                return Ok(expected);
            }
            Err(error @ DownloadError::Api(ApiError::Changed { .. })) => {
                attempt_progress.rewind();
                if versions_tried == DOWNLOAD_VERSIONS_MAX {
                    return Err(error);
                }
                versions_tried += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

enum Outcome {
    /// The partial file has every chunk.
    Assembled(Fetched),
    /// The destination already has this content.
    Identical(Fetched),
}

/// Makes one attempt with the file's current version. `existing` is the file at the destination.
async fn fetch_version(
    link: &Link,
    path: &RemotePath,
    part: &PartFile,
    existing: Option<File>,
    base: Option<&Path>,
    progress: &Progress,
) -> Result<Outcome, DownloadError> {
    let file = part.handle()?;
    let resumed_bytes = file.metadata()?.len();
    let list = ChunkList::fetch(&link.client, path).await?;
    // A partial file is used up, so that it does not stay behind.
    let may_skip = resumed_bytes == 0;
    let base_file = match base {
        None => existing,
        Some(base) => {
            if let Some(existing) = &existing
                && may_skip
                && list.equals(existing.try_clone()?).await?
            {
                return Ok(Outcome::Identical(list.content));
            }
            source::open_regular(base, true).ok().or(existing)
        }
    };
    let local = match base_file {
        Some(base_file) => Some(Arc::new(list.find_in(&link.client, base_file, progress).await?)),
        None => None,
    };
    if may_skip && base.is_none() && local.as_ref().is_some_and(|local| local.is_identical) {
        return Ok(Outcome::Identical(list.content));
    }
    part.check_destination()?;
    let version = Arc::new(FileVersion {
        link: link.clone(),
        list,
        file,
        resumed_bytes,
        base: local,
        progress: progress.clone(),
    });
    version.assemble().await.map(|()| Outcome::Assembled(version.list.content))
}

/// One version of a stored file, and the local file that it is downloaded into.
struct FileVersion {
    link: Link,
    list: Arc<ChunkList>,
    file: File,
    /// The length that `file` had before this attempt.
    resumed_bytes: u64,
    base: Option<Arc<LocalChunks>>,
    progress: Progress,
}

impl FileVersion {
    async fn assemble(self: &Arc<Self>) -> Result<(), DownloadError> {
        let mut running = JoinSet::new();
        let mut first_error = self.start_spans(&mut running).await.err();
        // Wait for all tasks even after a failure, so that none writes to the file later.
        while !running.is_empty() {
            first_error = first_error.or(task_error(running.join_next().await));
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Plans each span while the earlier ones are filled.
    async fn start_spans(
        self: &Arc<Self>,
        running: &mut JoinSet<Result<(), DownloadError>>,
    ) -> Result<(), DownloadError> {
        let mut planner = self.base.as_ref().map(|base| Planner::new(&self.link, &self.list, base));
        for span in self.list.chunks.chunk_by(|one, next| one.offset / SPAN_BYTES == next.offset / SPAN_BYTES)
        {
            // The semaphore is never closed, so this cannot fail.
            let permit = PERMITS.acquire().await.ok();
            let (span, patches) = match &mut planner {
                Some(planner) => {
                    // Chunks that an earlier attempt has written need no block lists.
                    let (this, span) = (Arc::clone(self), span.to_vec());
                    let span = blocking(move || Ok(this.skip_resumed(span))).await?;
                    let patches = planner.plan(&span).await?;
                    (span, Some(patches))
                }
                None => (span.to_vec(), None),
            };
            running.spawn(Arc::clone(self).fill(span, patches, permit));
            if running.len() >= CONCURRENCY
                && let Some(error) = task_error(running.join_next().await)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Puts chunks into the file, and downloads what is not on this machine. Only a file with a base has `patches`.
    async fn fill(
        self: Arc<Self>,
        span: Vec<PlacedChunk>,
        patches: Option<Patches>,
        _permit: Option<SemaphorePermit<'static>>,
    ) -> Result<(), DownloadError> {
        let missing = match self.base.as_ref().zip(patches) {
            Some((base, patches)) => self.take_from_base(base, span, patches).await?,
            None => {
                let this = Arc::clone(&self);
                blocking(move || Ok(this.skip_resumed(span))).await?
            }
        };
        let runs: Vec<_> =
            missing.chunk_by(|one, next| one.end() == next.offset).map(<[_]>::to_vec).collect();
        for run in runs {
            let Some((first, last)) = run.first().zip(run.last()) else { continue };
            let range = first.offset..last.end();
            let (pieces, receiver) = mpsc::channel(DOWNLOAD_QUEUE_PIECES);
            let this = Arc::clone(&self);
            let consumer = tokio::task::spawn_blocking(move || this.write_span(&run, receiver));
            let fetched = self.link.read(&self.list, range, &pieces, &self.progress).await;
            drop(pieces);
            combine_results(consumer.await, fetched)?;
        }
        Ok(())
    }

    /// Returns the chunks that no earlier attempt has written. Blocks.
    fn skip_resumed(&self, mut span: Vec<PlacedChunk>) -> Vec<PlacedChunk> {
        span.retain(|placed| {
            let is_written = placed.end() <= self.resumed_bytes && has_chunk(&self.file, placed);
            if is_written {
                self.progress.skip(placed.size());
            }
            !is_written
        });
        span
    }

    /// Writes the chunks that the base has entirely or in part, and returns the others.
    async fn take_from_base(
        self: &Arc<Self>,
        base: &Arc<LocalChunks>,
        span: Vec<PlacedChunk>,
        mut patches: Patches,
    ) -> Result<Vec<PlacedChunk>, DownloadError> {
        let mut missing = Vec::new();
        for placed in span {
            let this = Arc::clone(self);
            if let Some(steps) = patches.remove(&placed.offset) {
                match patch::apply(&self.link, &self.list, base, placed, steps, &self.progress).await? {
                    Some(data) => blocking(move || Ok(this.write_at(&data, placed.offset)?)).await?,
                    None => missing.push(placed),
                }
            } else if blocking(move || Ok(this.copy_from_base(&placed)?)).await? {
                self.progress.skip(placed.size());
            } else {
                missing.push(placed);
            }
        }
        Ok(missing)
    }

    /// Returns `false` unless the base has the chunk, and has not changed there since it was hashed. Blocks.
    fn copy_from_base(&self, placed: &PlacedChunk) -> io::Result<bool> {
        let Some(base) = &self.base else { return Ok(false) };
        let Some(found) = base.matches.get(&placed.offset) else { return Ok(false) };
        let mut data = vec![0; placed.chunk.size as usize];
        if base.file.read_exact_at(&mut data, found.offset).is_err() || crc32c(&data) != found.checksum {
            return Ok(false);
        }
        self.write_at(&data, placed.offset).map(|()| true)
    }

    /// An attempt writes each range once. Blocks.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        sparse::write_at(&self.file, data, offset, self.resumed_bytes)
    }

    /// Writes a span as it arrives and verifies each chunk's hash. Blocks.
    fn write_span(
        &self,
        span: &[PlacedChunk],
        mut receiver: mpsc::Receiver<DownloadEvent>,
    ) -> Result<(), DownloadError> {
        let mut piece = Bytes::new();
        for &PlacedChunk { mut offset, chunk } in span {
            let (mut hasher, end) = (Sha256::new(), offset + u64::from(chunk.size));
            while offset < end {
                if piece.is_empty() {
                    match receiver.blocking_recv() {
                        Some(DownloadEvent::Bytes(next)) => piece = next,
                        Some(DownloadEvent::ChunkSizes(_)) => {}
                        None => return Err(ApiError::Cancelled.into()),
                    }
                }
                let remaining_bytes = usize::try_from(end - offset).unwrap_or(usize::MAX);
                let data = piece.split_to(piece.len().min(remaining_bytes));
                self.write_at(&data, offset)?;
                hasher.update(&data);
                self.progress.advance(data.len() as u64);
                offset += data.len() as u64;
            }
            compare(chunk.hash, ContentHash(hasher.finalize()))?;
        }
        Ok(())
    }
}

fn compare(expected: ContentHash, actual: ContentHash) -> Result<(), DownloadError> {
    if actual == expected { Ok(()) } else { Err(DownloadError::HashMismatch { expected, actual }) }
}

/// Returns a task's error, if it failed.
fn task_error(task: Option<Result<Result<(), DownloadError>, JoinError>>) -> Option<DownloadError> {
    task?.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into())).err()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DownloadError> + Send + 'static,
) -> Result<T, DownloadError> {
    let result = hay_blocking::on_thread(work).await;
    result.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into()))
}

#[cfg(test)]
mod tests;
