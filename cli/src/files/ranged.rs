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
use hay_command::Progress;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_common::manifest::RootBuilder;
use hay_common::model::Chunk;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, Coming, Fetched, FileChunk, PIECES_IN_FLIGHT};
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinError, JoinSet};

use super::download::{DownloadError, settle};
use super::local::{LocalRoot, PartFile};

/// Consecutive chunks are requested together, up to about this many bytes.
const SPAN_BYTES: u64 = 16 << 20;
/// Number of ranges of one file that are fetched concurrently.
const AT_ONCE: usize = 4;
/// Limits the ranges in flight across all files.
static PLACES: Semaphore = Semaphore::const_new(2 * AT_ONCE);
/// The download fails if the file keeps being replaced and this many versions were tried.
const VERSIONS_MAX: u32 = 5;
const READ_BYTES: usize = 256 << 10;

/// Downloads a large file to `relative` below `root`, and verifies it before giving it its name.
///
/// # Errors
/// Downloaded data stays on disk after a failure, so that the download can be resumed.
pub async fn fetch(
    client: &Client,
    path: &RemotePath,
    (root, relative): (LocalRoot, String),
    progress: &Progress,
) -> Result<Fetched, DownloadError> {
    let (random, here, place) = (client.random().clone(), root.clone(), relative.clone());
    let mut part = blocking(move || Ok(here.resume(&place, random.as_ref())?)).await?;
    let mut versions = 1;
    loop {
        let moved = progress.part();
        let file = part.handle()?;
        let is_new = file.metadata()?.len() == 0;
        let version = Version::now(client, path, file, moved.clone()).await?;
        let known = version.known;
        let there = root.existing(&relative).filter(|_| is_new);
        match version.come(there, &part).await {
            Ok(true) => {
                part.file().set_len(known.size)?;
                return blocking(move || Ok(part.publish()?)).await.map(|()| known);
            }
            Ok(false) => {
                root.found(&relative);
                return Ok(known);
            }
            Err(DownloadError::Api(ApiError::Changed { .. })) if versions < VERSIONS_MAX => versions += 1,
            Err(error) => return Err(error),
        }
        moved.take_back();
    }
}

/// One version of a stored file, and the local file that it is downloaded into.
struct Version {
    client: Client,
    path: RemotePath,
    known: Fetched,
    file: File,
    progress: Progress,
}

impl Version {
    /// Looks up the current version at `path`.
    async fn now(
        client: &Client,
        path: &RemotePath,
        file: File,
        progress: Progress,
    ) -> Result<Arc<Self>, DownloadError> {
        let stat = client.stat(path).await?;
        let etag = stat.etag.as_deref().and_then(|etag| etag.parse().ok());
        let (Some(etag), Some(size)) = (etag, stat.size) else {
            return Err(odd(path, "it has no size, or no ETag that is a content hash"));
        };
        let known = Fetched { etag, size };
        Ok(Arc::new(Self { client: client.clone(), path: path.clone(), known, file, progress }))
    }

    /// Downloads the missing chunks. Returns `false` without downloading if `there`, the file already at the
    /// destination, is identical.
    async fn come(self: &Arc<Self>, there: Option<File>, part: &PartFile) -> Result<bool, DownloadError> {
        let size = self.known.size;
        if let Some(there) = there.filter(|there| there.metadata().is_ok_and(|there| there.len() == size))
            && self.is_in(there).await?
        {
            self.progress.found(size);
            return Ok(false);
        }
        part.check_destination()?;
        let (mut spans, mut running) = (Spans::new(self), JoinSet::new());
        let mut failed = None;
        while failed.is_none() {
            match spans.next().await {
                Ok(Some(span)) => drop(running.spawn(Arc::clone(self).fetch(span))),
                Ok(None) => break,
                Err(error) => failed = Some(error),
            }
            while running.len() >= AT_ONCE {
                failed = failed.or(ended(running.join_next().await));
            }
        }
        // Wait for all tasks even after a failure, so that none writes to the file later.
        while !running.is_empty() {
            failed = failed.or(ended(running.join_next().await));
        }
        failed.map_or(Ok(true), Err)
    }

    /// Whether a local file contains this entire version.
    async fn is_in(self: &Arc<Self>, there: File) -> Result<bool, DownloadError> {
        let (mut spans, there) = (Spans::new(self), Arc::new(there));
        while let Some(span) = spans.next().await? {
            let there = Arc::clone(&there);
            if !blocking(move || Ok(span.count_in(&there)? == span.chunks.len())).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Downloads a span, starting at its first missing chunk.
    async fn fetch(self: Arc<Self>, span: Span) -> Result<(), DownloadError> {
        // The semaphore is never closed, so this cannot fail.
        let _place = PLACES.acquire().await;
        let this = Arc::clone(&self);
        let span = blocking(move || {
            let count = span.count_in(&this.file)?;
            let (here, missing) = span.split(count);
            this.progress.found(here);
            Ok(missing)
        })
        .await?;
        let range = span.range();
        if range.is_empty() {
            return Ok(());
        }
        let (pieces, coming) = mpsc::channel(PIECES_IN_FLIGHT);
        let this = Arc::clone(&self);
        let taker = tokio::task::spawn_blocking(move || this.take(&span, coming));
        let fetched = self.client.fetch_part(&self.path, (self.known.etag, range), &pieces).await;
        drop(pieces);
        settle(taker.await, fetched)
    }

    /// Writes a span as it arrives and verifies each chunk's hash. Blocks.
    fn take(&self, span: &Span, mut coming: mpsc::Receiver<Coming>) -> Result<(), DownloadError> {
        let (mut at, mut piece) = (span.start, Bytes::new());
        for chunk in &span.chunks {
            let (mut hasher, end) = (Sha256::new(), at + u64::from(chunk.size));
            while at < end {
                if piece.is_empty() {
                    match coming.blocking_recv() {
                        Some(Coming::Bytes(next)) => piece = next,
                        Some(Coming::Cut(_)) => {}
                        None => return Err(ApiError::Cancelled.into()),
                    }
                }
                let left = usize::try_from(end - at).unwrap_or(usize::MAX);
                let now = piece.split_to(piece.len().min(left));
                self.file.write_all_at(&now, at)?;
                hasher.update(&now);
                self.progress.advance(now.len() as u64);
                at += now.len() as u64;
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
        self.start..self.start + bytes_of(&self.chunks)
    }

    /// Counts the leading chunks that `file` already has at the right offsets. Blocks.
    fn count_in(&self, file: &File) -> io::Result<usize> {
        let (mut at, mut buffer) = (self.start, vec![0; READ_BYTES]);
        for (count, chunk) in self.chunks.iter().enumerate() {
            if !holds(file, at, chunk, &mut buffer)? {
                return Ok(count);
            }
            at += u64::from(chunk.size);
        }
        Ok(self.chunks.len())
    }

    /// Returns the size of the first `count` chunks, and the span of the remaining ones.
    fn split(mut self, count: usize) -> (u64, Self) {
        let behind = self.chunks.split_off(count.min(self.chunks.len()));
        let bytes = bytes_of(&self.chunks);
        (bytes, Self { start: self.start + bytes, chunks: behind })
    }
}

/// Pages through a file's chunk list and groups it into spans.
struct Spans<'v> {
    version: &'v Version,
    page: std::vec::IntoIter<FileChunk>,
    /// Cursor for the next page, or `None` after the last page.
    next: Option<Option<u64>>,
    at: u64,
    root: RootBuilder,
    first: Option<ContentHash>,
}

impl<'v> Spans<'v> {
    fn new(version: &'v Version) -> Self {
        let page = Vec::new().into_iter();
        Self { version, page, next: Some(None), at: 0, root: RootBuilder::new(), first: None }
    }

    /// Returns the next span. At the end, verifies the chunk list against the file's content hash and returns
    /// `None`.
    async fn next(&mut self) -> Result<Option<Span>, DownloadError> {
        let version = self.version;
        let Version { client, path, known, .. } = version;
        let (start, mut chunks) = (self.at, Vec::new());
        while self.at - start < SPAN_BYTES {
            if let Some(chunk) = self.page.next() {
                chunks.push(self.checked(&chunk)?);
                continue;
            }
            let Some(after) = self.next.filter(|_| chunks.is_empty()) else { break };
            let page = client.chunks_page(path, &known.etag.to_string(), after).await?;
            if page.chunks.is_empty() && page.next.is_some() {
                return Err(odd(path, "a page of its chunks is empty"));
            }
            (self.page, self.next) = (page.chunks.into_iter(), page.next.map(Some));
        }
        if !chunks.is_empty() {
            return Ok(Some(Span { start, chunks }));
        }
        let root = std::mem::take(&mut self.root);
        let got = if root.chunk_count() > 1 { root.finish() } else { self.first };
        compare(known.etag, got.unwrap_or_else(|| content_hash(b"")))?;
        Ok(None)
    }

    fn checked(&mut self, listed: &FileChunk) -> Result<Chunk, DownloadError> {
        let hash = listed.hash.parse::<ContentHash>().ok().filter(|_| listed.offset == self.at);
        let hash = hash.ok_or_else(|| odd(&self.version.path, "the list of its chunks makes no sense"))?;
        let chunk = Chunk { hash, size: listed.size };
        self.at += u64::from(listed.size);
        self.root.push(chunk);
        self.first.get_or_insert(hash);
        Ok(chunk)
    }
}

fn bytes_of(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// Whether `file` contains `chunk` at offset `at`.
fn holds(file: &File, mut at: u64, chunk: &Chunk, buffer: &mut [u8]) -> io::Result<bool> {
    let (mut hasher, mut left) = (Sha256::new(), chunk.size as usize);
    while left > 0 {
        let most = left.min(buffer.len());
        let count = match file.read_at(buffer.get_mut(..most).unwrap_or_default(), at) {
            Ok(0) => return Ok(false),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        hasher.update(buffer.get(..count).unwrap_or_default());
        at += count as u64;
        left -= count;
    }
    Ok(ContentHash(hasher.finalize().into()) == chunk.hash)
}

fn compare(expected: ContentHash, got: ContentHash) -> Result<(), DownloadError> {
    if got == expected { Ok(()) } else { Err(DownloadError::Damaged { expected, got }) }
}

/// Returns a task's error, if it failed.
fn ended(task: Option<Result<Result<(), DownloadError>, JoinError>>) -> Option<DownloadError> {
    task?.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into())).err()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DownloadError> + Send + 'static,
) -> Result<T, DownloadError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into()))
}

fn odd(path: &RemotePath, cause: &str) -> DownloadError {
    ApiError::Answer { what: path.shown(), cause: cause.to_owned() }.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::manifest;
    use hay_http_client::scripted::{Act, answer, play};
    use serde_json::json;

    const CHUNKS: [&[u8]; 3] = [b"hello, ", b"wide ", b"world"];

    fn chunks(of: &[&[u8]]) -> Vec<Chunk> {
        of.iter().map(|bytes| Chunk { hash: content_hash(bytes), size: bytes.len() as u32 }).collect()
    }

    fn head(of: &[&[u8]]) -> Act {
        let etag = format!("etag: \"{}\"\r\n", manifest::content_hash(&chunks(of)));
        // A HEAD response has the length but no body.
        let mut bytes = answer("200 OK", &etag, &of.concat());
        bytes.truncate(bytes.len() - of.concat().len());
        Act::Answer(bytes)
    }

    fn list(of: &[&[u8]]) -> Act {
        let mut at = 0;
        let listed = chunks(of).into_iter().map(|chunk| {
            at += chunk.size;
            json!({ "hash": chunk.hash.to_string(), "offset": at - chunk.size, "size": chunk.size })
        });
        let etag = format!("\"{}\"", manifest::content_hash(&chunks(of)));
        let page = json!({ "etag": etag, "chunks": listed.collect::<Vec<_>>(), "next": null });
        Act::Answer(answer("200 OK", "", page.to_string().as_bytes()))
    }

    fn rest(of: &[&[u8]], from: usize, cut: usize) -> Act {
        let whole = of.concat();
        let etag = manifest::content_hash(&chunks(of));
        let range = format!(
            "etag: \"{etag}\"\r\ncontent-range: bytes {from}-{}/{}\r\n",
            whole.len() - 1,
            whole.len()
        );
        let mut bytes = answer("206 Partial Content", &range, &whole[from..]);
        bytes.truncate(bytes.len() - cut);
        Act::Answer(bytes)
    }

    /// Downloads from a scripted server into `dir`. Returns the result and the requested ranges.
    async fn fetched(
        dir: &std::path::Path,
        script: Vec<Act>,
    ) -> (Result<Fetched, DownloadError>, Vec<String>) {
        let (client, log) = play(script).await;
        let (path, root) = (RemotePath::parse("/x").unwrap(), LocalRoot::open(dir).unwrap());
        let fetched = fetch(&client, &path, (root, "x".to_owned()), &Progress::hidden()).await;
        let log = log.lock();
        (fetched, log.iter().filter_map(|asked| asked.header("range")).map(str::to_owned).collect())
    }

    #[tokio::test]
    async fn what_has_come_is_kept_and_what_is_wrong_comes_again() {
        let dir = tempfile::tempdir().unwrap();
        let (part, whole) = (dir.path().join(".x.hay-part"), dir.path().join("x"));
        std::fs::write(&part, b"hello, wild").unwrap();
        let script = vec![head(&CHUNKS), list(&CHUNKS), rest(&CHUNKS, 7, 4), rest(&CHUNKS, 13, 0)];
        let (fetched, ranges) = fetched(dir.path(), script).await;
        assert_eq!(fetched.unwrap().size, 17);
        assert_eq!(ranges, ["bytes=7-16", "bytes=13-16"], "it goes on after a lost connection, too");
        assert_eq!(std::fs::read(&whole).unwrap(), CHUNKS.concat());
        assert!(!part.exists());
    }

    #[tokio::test]
    async fn a_file_that_is_there_is_not_fetched_again() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("x"), CHUNKS.concat()).unwrap();
        let (fetched, ranges) = fetched(dir.path(), vec![head(&CHUNKS), list(&CHUNKS)]).await;
        assert_eq!((fetched.unwrap().size, ranges.len()), (17, 0));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn a_file_that_is_there_is_made_to_last() {
        let dir = tempfile::tempdir().unwrap();
        let above = dir.path().join("a");
        std::fs::create_dir(&above).unwrap();
        std::fs::write(above.join("x"), CHUNKS.concat()).unwrap();
        let (client, _) = play(vec![head(&CHUNKS), list(&CHUNKS)]).await;
        let (path, root) = (RemotePath::parse("/x").unwrap(), LocalRoot::open(dir.path()).unwrap());
        let place = (root.clone(), "a/x".to_owned());
        fetch(&client, &path, place, &Progress::hidden()).await.unwrap();
        // Replace the directory with a file: the resulting error proves that it is synced.
        std::fs::remove_dir_all(&above).unwrap();
        std::fs::write(&above, "").unwrap();
        assert!(root.sync_names().is_err());
    }

    #[tokio::test]
    async fn of_a_file_that_is_replaced_meanwhile_comes_the_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let new: [&[u8]; 2] = [b"hello, ", b"you"];
        let changed = answer(
            "412 Precondition Failed",
            "",
            br#"{"error":{"code":"precondition_failed","message":"m"}}"#,
        );
        let script = vec![
            head(&CHUNKS),
            list(&CHUNKS),
            rest(&CHUNKS, 0, 2),
            Act::Answer(changed),
            head(&new),
            list(&new),
            rest(&new, 7, 0),
        ];
        let (fetched, ranges) = fetched(dir.path(), script).await;
        assert_eq!(fetched.unwrap().size, 10);
        assert_eq!(ranges, ["bytes=0-16", "bytes=15-16", "bytes=7-9"], "what is the same stays");
        assert_eq!(std::fs::read(dir.path().join("x")).unwrap(), b"hello, you");
    }

    #[tokio::test]
    async fn neither_a_wrong_byte_nor_a_wrong_list_becomes_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let wrong: [&[u8]; 3] = [b"hello, ", b"wild ", b"world"];
        let mut bytes = rest(&CHUNKS, 0, 0);
        if let Act::Answer(bytes) = &mut bytes {
            *bytes.last_mut().unwrap() ^= 1;
        }
        let (damaged, _) = fetched(dir.path(), vec![head(&CHUNKS), list(&CHUNKS), bytes]).await;
        assert!(matches!(damaged, Err(DownloadError::Damaged { .. })), "{damaged:?}");
        // A chunk list with this file's ETag but another file's chunks.
        let Act::Answer(list) = list(&wrong) else { panic!("it is an answer") };
        let tag = |of: &[&[u8]]| manifest::content_hash(&chunks(of)).to_string();
        let list = String::from_utf8(list).unwrap().replace(&tag(&wrong), &tag(&CHUNKS));
        std::fs::write(dir.path().join(".x.hay-part"), wrong.concat()).unwrap();
        let (damaged, _) = fetched(dir.path(), vec![head(&CHUNKS), Act::Answer(list.into_bytes())]).await;
        assert!(matches!(damaged, Err(DownloadError::Damaged { .. })), "{damaged:?}");
        assert!(!dir.path().join("x").exists());
    }
}
