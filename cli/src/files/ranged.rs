//! Resumable downloads of large files. Ranges are fetched in parallel, skipping chunks that are already on
//! disk.
//!
//! Local data is checked against each chunk's hash. Rerunning a command therefore resumes it, and unchanged
//! chunks are reused even if the file was replaced. The file gets its final name once every chunk is
//! verified.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use hay_api::FileChunk;
use hay_command::Progress;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_common::manifest::RootBuilder;
use hay_common::model::Chunk;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, DOWNLOAD_QUEUE_PIECES, DownloadEvent, Fetched};
use hay_mount::attributes::FileAttributes;
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinError, JoinSet};

use super::download::{DownloadError, combine_results};
use super::local::{LocalRoot, PartFile};
use crate::limits::DOWNLOAD_VERSIONS_MAX;

/// Consecutive chunks are requested together, up to about this many bytes.
const SPAN_BYTES: u64 = 16 << 20;
/// Number of ranges of one file that are fetched concurrently.
const CONCURRENCY: usize = 4;
/// Limits the ranges in flight across all files.
static PERMITS: Semaphore = Semaphore::const_new(2 * CONCURRENCY);
const READ_BYTES: usize = 256 << 10;

/// Downloads a large file to `relative` below `root`, and verifies it before giving it its name.
///
/// # Errors
/// Downloaded data stays on disk after a failure, so that the download can be resumed.
pub async fn fetch(
    client: &Client,
    path: &RemotePath,
    root: LocalRoot,
    relative: String,
    attributes: FileAttributes,
    progress: &Progress,
) -> Result<Fetched, DownloadError> {
    let (random, local, name) = (client.random().clone(), root.clone(), relative.clone());
    let mut part = blocking(move || Ok(local.resume(&name, random.as_ref())?)).await?;
    part.protect(attributes)?;
    let mut versions_tried = 1;
    loop {
        let attempt_progress = progress.child();
        let file = part.handle()?;
        let is_new = file.metadata()?.len() == 0;
        let version = FileVersion::current(client, path, file, attempt_progress.clone()).await?;
        let expected = version.expected;
        let existing_file = root.open_existing(&relative).filter(|_| is_new);
        match version.download_missing(existing_file, &part).await {
            Ok(true) => {
                part.file().set_len(expected.size)?;
                return blocking(move || Ok(part.publish()?)).await.map(|()| expected);
            }
            Ok(false) => {
                root.mark_unsynced(&relative);
                return Ok(expected);
            }
            Err(DownloadError::Api(ApiError::Changed { .. })) if versions_tried < DOWNLOAD_VERSIONS_MAX => {
                versions_tried += 1
            }
            Err(error) => return Err(error),
        }
        attempt_progress.rewind();
    }
}

/// Whether a local file of the right size has every chunk of the version `expected` of a stored file.
pub async fn matches(
    client: &Client,
    path: &RemotePath,
    expected: Fetched,
    file: File,
) -> Result<bool, DownloadError> {
    let (client, path, progress) = (client.clone(), path.clone(), Progress::hidden());
    Arc::new(FileVersion { client, path, expected, file: file.try_clone()?, progress })
        .matches_file(file)
        .await
}

/// One version of a stored file, and the local file that it is downloaded into.
struct FileVersion {
    client: Client,
    path: RemotePath,
    expected: Fetched,
    file: File,
    progress: Progress,
}

impl FileVersion {
    /// Looks up the current version at `path`.
    async fn current(
        client: &Client,
        path: &RemotePath,
        file: File,
        progress: Progress,
    ) -> Result<Arc<Self>, DownloadError> {
        let stat = client.stat(path).await?;
        let etag = stat.etag.as_deref().and_then(|etag| etag.parse().ok());
        let (Some(etag), Some(size)) = (etag, stat.size) else {
            return Err(invalid_response(
                path,
                "the response has no size, or its ETag is not a content hash",
            ));
        };
        let expected = Fetched { etag, size };
        Ok(Arc::new(Self { client: client.clone(), path: path.clone(), expected, file, progress }))
    }

    /// Downloads the missing chunks. Returns `false` without downloading if `existing_file`, which is already
    /// at the destination, is identical.
    async fn download_missing(
        self: &Arc<Self>,
        existing_file: Option<File>,
        part: &PartFile,
    ) -> Result<bool, DownloadError> {
        let size = self.expected.size;
        if let Some(existing_file) = existing_file
            .filter(|existing_file| existing_file.metadata().is_ok_and(|metadata| metadata.len() == size))
            && self.matches_file(existing_file).await?
        {
            self.progress.skip(size);
            return Ok(false);
        }
        part.check_destination()?;
        let (mut spans, mut running) = (Spans::new(self), JoinSet::new());
        let mut first_error = None;
        while first_error.is_none() {
            match spans.next().await {
                Ok(Some(span)) => drop(running.spawn(Arc::clone(self).fetch(span))),
                Ok(None) => break,
                Err(error) => first_error = Some(error),
            }
            while running.len() >= CONCURRENCY {
                first_error = first_error.or(task_error(running.join_next().await));
            }
        }
        // Wait for all tasks even after a failure, so that none writes to the file later.
        while !running.is_empty() {
            first_error = first_error.or(task_error(running.join_next().await));
        }
        first_error.map_or(Ok(true), Err)
    }

    /// Whether a local file contains this entire version.
    async fn matches_file(self: &Arc<Self>, existing_file: File) -> Result<bool, DownloadError> {
        let (mut spans, existing_file) = (Spans::new(self), Arc::new(existing_file));
        while let Some(span) = spans.next().await? {
            let existing_file = Arc::clone(&existing_file);
            if !blocking(move || Ok(span.count_present(&existing_file)? == span.chunks.len())).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Downloads a span, starting at its first missing chunk.
    async fn fetch(self: Arc<Self>, span: Span) -> Result<(), DownloadError> {
        // The semaphore is never closed, so this cannot fail.
        let _permit = PERMITS.acquire().await;
        let this = Arc::clone(&self);
        let span = blocking(move || {
            let count = span.count_present(&this.file)?;
            let (present_bytes, missing) = span.split(count);
            this.progress.skip(present_bytes);
            Ok(missing)
        })
        .await?;
        let range = span.range();
        if range.is_empty() {
            return Ok(());
        }
        let (pieces, receiver) = mpsc::channel(DOWNLOAD_QUEUE_PIECES);
        let this = Arc::clone(&self);
        let consumer = tokio::task::spawn_blocking(move || this.write_span(&span, receiver));
        let fetched = self.client.fetch_part(&self.path, (self.expected.etag, range), &pieces).await;
        drop(pieces);
        combine_results(consumer.await, fetched)
    }

    /// Writes a span as it arrives and verifies each chunk's hash. Blocks.
    fn write_span(
        &self,
        span: &Span,
        mut receiver: mpsc::Receiver<DownloadEvent>,
    ) -> Result<(), DownloadError> {
        let (mut offset, mut piece) = (span.start, Bytes::new());
        for chunk in &span.chunks {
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
                self.file.write_all_at(&data, offset)?;
                hasher.update(&data);
                self.progress.advance(data.len() as u64);
                offset += data.len() as u64;
            }
            compare(chunk.hash, ContentHash(hasher.finalize().into()))?;
        }
        Ok(())
    }
}

/// Consecutive chunks of a file.
struct Span {
    start: u64,
    chunks: Vec<Chunk>,
}

impl Span {
    fn range(&self) -> Range<u64> {
        self.start..self.start + total_bytes(&self.chunks)
    }

    /// Counts the leading chunks that `file` already has at the right offsets. Blocks.
    fn count_present(&self, file: &File) -> io::Result<usize> {
        let (mut offset, mut buffer) = (self.start, vec![0; READ_BYTES]);
        for (count, chunk) in self.chunks.iter().enumerate() {
            if !contains_chunk(file, offset, chunk, &mut buffer)? {
                return Ok(count);
            }
            offset += u64::from(chunk.size);
        }
        Ok(self.chunks.len())
    }

    /// Returns the size of the first `count` chunks, and the span of the remaining ones.
    fn split(mut self, count: usize) -> (u64, Self) {
        let remaining = self.chunks.split_off(count.min(self.chunks.len()));
        let bytes = total_bytes(&self.chunks);
        (bytes, Self { start: self.start + bytes, chunks: remaining })
    }
}

/// Pages through a file's chunk list and groups it into spans.
struct Spans<'v> {
    version: &'v FileVersion,
    page: std::vec::IntoIter<FileChunk>,
    /// Cursor for the next page, or `None` after the last page.
    next: Option<Option<u64>>,
    /// Offset of the next chunk in the file.
    offset: u64,
    /// Computes the content hash of a file with several chunks.
    root: RootBuilder,
    /// The content hash, if the file has only this chunk.
    first_chunk_hash: Option<ContentHash>,
}

impl<'v> Spans<'v> {
    fn new(version: &'v FileVersion) -> Self {
        let page = Vec::new().into_iter();
        Self { version, page, next: Some(None), offset: 0, root: RootBuilder::new(), first_chunk_hash: None }
    }

    /// Returns the next span. At the end, verifies the chunk list against the file's content hash and returns
    /// `None`.
    async fn next(&mut self) -> Result<Option<Span>, DownloadError> {
        let version = self.version;
        let FileVersion { client, path, expected, .. } = version;
        let (start, mut chunks) = (self.offset, Vec::new());
        while self.offset - start < SPAN_BYTES {
            if let Some(chunk) = self.page.next() {
                chunks.push(self.validate_chunk(&chunk)?);
                continue;
            }
            let Some(after) = self.next.filter(|_| chunks.is_empty()) else { break };
            let page = client.chunks_page(path, &expected.etag.to_string(), after).await?;
            if page.chunks.is_empty() && page.next.is_some() {
                return Err(invalid_response(path, "a page of the chunk list is empty"));
            }
            (self.page, self.next) = (page.chunks.into_iter(), page.next.map(Some));
        }
        if !chunks.is_empty() {
            return Ok(Some(Span { start, chunks }));
        }
        let root = std::mem::take(&mut self.root);
        let actual = if root.chunk_count() > 1 { root.finish() } else { self.first_chunk_hash };
        compare(expected.etag, actual.unwrap_or_else(|| content_hash(b"")))?;
        Ok(None)
    }

    fn validate_chunk(&mut self, file_chunk: &FileChunk) -> Result<Chunk, DownloadError> {
        let hash = file_chunk.hash.parse::<ContentHash>().ok().filter(|_| file_chunk.offset == self.offset);
        let hash = hash.ok_or_else(|| {
            invalid_response(&self.version.path, "the chunk list has an invalid hash or offset")
        })?;
        let chunk = Chunk { hash, size: file_chunk.size };
        self.offset += u64::from(file_chunk.size);
        self.root.push(chunk);
        self.first_chunk_hash.get_or_insert(hash);
        Ok(chunk)
    }
}

fn total_bytes(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// Whether `file` contains `chunk` at `offset`.
fn contains_chunk(file: &File, mut offset: u64, chunk: &Chunk, buffer: &mut [u8]) -> io::Result<bool> {
    let (mut hasher, mut remaining_bytes) = (Sha256::new(), chunk.size as usize);
    while remaining_bytes > 0 {
        let length = remaining_bytes.min(buffer.len());
        let count = match file.read_at(buffer.get_mut(..length).unwrap_or_default(), offset) {
            Ok(0) => return Ok(false),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        hasher.update(buffer.get(..count).unwrap_or_default());
        offset += count as u64;
        remaining_bytes -= count;
    }
    Ok(ContentHash(hasher.finalize().into()) == chunk.hash)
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
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into()))
}

fn invalid_response(path: &RemotePath, cause: &str) -> DownloadError {
    ApiError::InvalidResponse { request: path.display(), cause: cause.to_owned() }.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::manifest;
    use hay_http_client::mock::{Step, response, start_mock};
    use serde_json::json;

    const CHUNKS: [&[u8]; 3] = [b"hello, ", b"wide ", b"world"];

    fn chunks(parts: &[&[u8]]) -> Vec<Chunk> {
        parts.iter().map(|bytes| Chunk { hash: content_hash(bytes), size: bytes.len() as u32 }).collect()
    }

    fn head_response(parts: &[&[u8]]) -> Step {
        let etag = format!("etag: \"{}\"\r\n", manifest::content_hash(&chunks(parts)));
        // A HEAD response has the length but no body.
        let mut bytes = response("200 OK", &etag, &parts.concat());
        bytes.truncate(bytes.len() - parts.concat().len());
        Step::Respond(bytes)
    }

    fn chunk_list_response(parts: &[&[u8]]) -> Step {
        let mut offset = 0;
        let entries = chunks(parts).into_iter().map(|chunk| {
            offset += chunk.size;
            json!({ "hash": chunk.hash.to_string(), "offset": offset - chunk.size, "size": chunk.size })
        });
        let etag = format!("\"{}\"", manifest::content_hash(&chunks(parts)));
        let page = json!({ "etag": etag, "size": 0, "chunks": entries.collect::<Vec<_>>(), "next": null });
        Step::Respond(response("200 OK", "", page.to_string().as_bytes()))
    }

    /// A response with the bytes from offset `from` onwards, cut short by `missing_bytes`.
    fn range_response(parts: &[&[u8]], from: usize, missing_bytes: usize) -> Step {
        let complete = parts.concat();
        let etag = manifest::content_hash(&chunks(parts));
        let range = format!(
            "etag: \"{etag}\"\r\ncontent-range: bytes {from}-{}/{}\r\n",
            complete.len() - 1,
            complete.len()
        );
        let mut bytes = response("206 Partial Content", &range, &complete[from..]);
        bytes.truncate(bytes.len() - missing_bytes);
        Step::Respond(bytes)
    }

    /// Downloads from a scripted server into `dir`. Returns the result and the requested ranges.
    async fn fetch_from_script(
        dir: &std::path::Path,
        script: Vec<Step>,
    ) -> (Result<Fetched, DownloadError>, Vec<String>) {
        let (client, log) = start_mock(script).await;
        let (path, root) = (RemotePath::parse("/x").unwrap(), LocalRoot::open(dir).unwrap());
        let fetched =
            fetch(&client, &path, root, "x".to_owned(), FileAttributes::default(), &Progress::hidden()).await;
        let log = log.lock();
        (fetched, log.iter().filter_map(|request| request.header("range")).map(str::to_owned).collect())
    }

    #[tokio::test]
    async fn valid_chunks_are_kept_and_wrong_ones_refetched() {
        let dir = tempfile::tempdir().unwrap();
        let (part, complete) = (dir.path().join(".x.hay-part"), dir.path().join("x"));
        std::fs::write(&part, b"hello, wild").unwrap();
        let script = vec![
            head_response(&CHUNKS),
            chunk_list_response(&CHUNKS),
            range_response(&CHUNKS, 7, 4),
            range_response(&CHUNKS, 13, 0),
        ];
        let (fetched, ranges) = fetch_from_script(dir.path(), script).await;
        assert_eq!(fetched.unwrap().size, 17);
        assert_eq!(
            ranges,
            ["bytes=7-16", "bytes=13-16"],
            "the download also resumes after a lost connection"
        );
        assert_eq!(std::fs::read(&complete).unwrap(), CHUNKS.concat());
        assert!(!part.exists());
    }

    #[tokio::test]
    async fn identical_file_is_not_downloaded() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("x"), CHUNKS.concat()).unwrap();
        let (fetched, ranges) =
            fetch_from_script(dir.path(), vec![head_response(&CHUNKS), chunk_list_response(&CHUNKS)]).await;
        assert_eq!((fetched.unwrap().size, ranges.len()), (17, 0));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn directory_of_identical_file_is_synced() {
        let dir = tempfile::tempdir().unwrap();
        let parent = dir.path().join("a");
        std::fs::create_dir(&parent).unwrap();
        std::fs::write(parent.join("x"), CHUNKS.concat()).unwrap();
        let (client, _) = start_mock(vec![head_response(&CHUNKS), chunk_list_response(&CHUNKS)]).await;
        let (path, root) = (RemotePath::parse("/x").unwrap(), LocalRoot::open(dir.path()).unwrap());
        fetch(&client, &path, root.clone(), "a/x".to_owned(), FileAttributes::default(), &Progress::hidden())
            .await
            .unwrap();
        // Replace the directory with a file: the resulting error proves that it is synced.
        std::fs::remove_dir_all(&parent).unwrap();
        std::fs::write(&parent, "").unwrap();
        assert!(root.sync_directories().is_err());
    }

    #[tokio::test]
    async fn replaced_file_downloads_new_version() {
        let dir = tempfile::tempdir().unwrap();
        let new: [&[u8]; 2] = [b"hello, ", b"you"];
        let changed = response(
            "412 Precondition Failed",
            "",
            br#"{"error":{"code":"precondition_failed","message":"m"}}"#,
        );
        let script = vec![
            head_response(&CHUNKS),
            chunk_list_response(&CHUNKS),
            range_response(&CHUNKS, 0, 2),
            Step::Respond(changed),
            head_response(&new),
            chunk_list_response(&new),
            range_response(&new, 7, 0),
        ];
        let (fetched, ranges) = fetch_from_script(dir.path(), script).await;
        assert_eq!(fetched.unwrap().size, 10);
        assert_eq!(ranges, ["bytes=0-16", "bytes=15-16", "bytes=7-9"], "unchanged chunks are reused");
        assert_eq!(std::fs::read(dir.path().join("x")).unwrap(), b"hello, you");
    }

    #[tokio::test]
    async fn corrupt_data_or_chunk_list_is_not_published() {
        let dir = tempfile::tempdir().unwrap();
        let wrong: [&[u8]; 3] = [b"hello, ", b"wild ", b"world"];
        let mut bytes = range_response(&CHUNKS, 0, 0);
        if let Step::Respond(bytes) = &mut bytes {
            *bytes.last_mut().unwrap() ^= 1;
        }
        let (damaged, _) =
            fetch_from_script(dir.path(), vec![head_response(&CHUNKS), chunk_list_response(&CHUNKS), bytes])
                .await;
        assert!(matches!(damaged, Err(DownloadError::HashMismatch { .. })), "{damaged:?}");
        // A chunk list with this file's ETag but another file's chunks.
        let Step::Respond(list) = chunk_list_response(&wrong) else { panic!("expected a response") };
        let tag = |parts: &[&[u8]]| manifest::content_hash(&chunks(parts)).to_string();
        let list = String::from_utf8(list).unwrap().replace(&tag(&wrong), &tag(&CHUNKS));
        std::fs::write(dir.path().join(".x.hay-part"), wrong.concat()).unwrap();
        let (damaged, _) =
            fetch_from_script(dir.path(), vec![head_response(&CHUNKS), Step::Respond(list.into_bytes())])
                .await;
        assert!(matches!(damaged, Err(DownloadError::HashMismatch { .. })), "{damaged:?}");
        assert!(!dir.path().join("x").exists());
    }
}
