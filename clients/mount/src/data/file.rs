//! Reads an opened version of a file, and reads ahead of a sequential reader.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::hashing::content_hash;
use hay_http_client::api::FileChunk;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, FileVersion, Node};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::Data;
use super::limits::CHUNK_PAGES_MAX;
use super::pattern::{Fetch, Runs};
use super::source::{ChunkSource, as_changed, invalid_response};
use crate::limits::{CHUNK_BYTES, FETCHED_BYTES_MAX};

/// One version of a stored file.
pub struct StoredFile {
    data: Data,
    node: Node,
    /// The pages of the chunk list that were fetched last.
    pages: Mutex<Vec<Vec<FileChunk>>>,
    read_ahead: Mutex<ReadAhead>,
}

#[derive(Default)]
struct ReadAhead {
    runs: Runs,
    /// Dropping the file cancels these.
    tasks: JoinSet<()>,
}

impl StoredFile {
    pub(super) fn new(data: Data, FileVersion { node, chunks }: FileVersion) -> Arc<Self> {
        Arc::new(Self { data, node, pages: Mutex::new(vec![chunks]), read_ahead: Mutex::default() })
    }

    /// The file as it was opened.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Reads `length` bytes, or fewer at the end of the file. `path` is where the file is now.
    ///
    /// # Errors
    /// Returns `Changed` if the data is not cached and `path` no longer has this version.
    pub async fn read(&self, path: &RemotePath, offset: u64, length: usize) -> Result<Bytes, ApiError> {
        let end = offset.saturating_add(length as u64).min(self.node.size);
        if offset >= end {
            return Ok(Bytes::new());
        }
        let fetch = self.note_read(path, offset..end);
        let (mut joined, mut position) = (Vec::<u8>::new(), offset);
        while position < end {
            let chunk = self.chunk_at(path, position).await?;
            let mut bytes = chunk.read(position..end, fetch).await?;
            bytes.truncate((end - position) as usize);
            position += bytes.len() as u64;
            if position == end && joined.is_empty() {
                return Ok(bytes);
            }
            joined.extend_from_slice(&bytes);
        }
        Ok(joined.into())
    }

    /// Whether `longer` starts with this version. Reads only the chunks whose hashes differ, up to the first change.
    pub async fn is_prefix_of(
        &self,
        path: &RemotePath,
        longer: &Self,
        longer_path: &RemotePath,
    ) -> Result<bool, ApiError> {
        let mut offset = 0;
        while offset < self.node.size {
            let (hash, end) = match (self.chunk_at(path, offset).await, self.node.etag) {
                (Ok(chunk), _) => (chunk.hash, chunk.range.end),
                // The ETag of a single chunk is its hash.
                (Err(ApiError::Changed { .. }), Some(etag)) if self.node.size <= CHUNK_BYTES => {
                    (etag, self.node.size)
                }
                (Err(error), _) => return Err(error),
            };
            let theirs = longer.chunk_at(longer_path, offset).await?;
            let is_same_chunk = theirs.hash == hash && theirs.range == (offset..end);
            if !is_same_chunk
                && content_hash(&longer.read(longer_path, offset, (end - offset) as usize).await?) != hash
            {
                return Ok(false);
            }
            offset = end;
        }
        Ok(true)
    }

    /// Returns what a read should fetch, and starts to load the chunks ahead of a sequential reader.
    fn note_read(&self, path: &RemotePath, range: Range<u64>) -> Fetch {
        let ReadAhead { runs, tasks } = &mut *self.read_ahead.lock();
        let Some(run) = runs.add(&range) else { return Fetch::Blocks };
        while tasks.try_join_next().is_some() {}
        while run.fetch() == Fetch::Chunks
            && run.requested_end < run.horizon()
            && let Some(chunk) = self.known_chunk(path, run.requested_end.max(range.end))
            && let Ok(permit) = Arc::clone(&self.data.0.read_ahead).try_acquire_owned()
        {
            run.requested_end = chunk.range.end;
            tasks.spawn(async move {
                let _permit = permit;
                // The read that needs the chunk tries again, and reports the error.
                let _ = chunk.load().await;
            });
        }
        run.fetch()
    }

    fn known_chunk(&self, path: &RemotePath, offset: u64) -> Option<ChunkSource> {
        self.pages.lock().iter().find_map(|page| self.chunk_in(page, path, offset))
    }

    fn chunk_in(&self, page: &[FileChunk], path: &RemotePath, offset: u64) -> Option<ChunkSource> {
        let chunk = page.get(page.partition_point(|chunk| chunk.offset <= offset).checked_sub(1)?)?;
        let range = chunk.offset..chunk.offset.checked_add(u64::from(chunk.size))?;
        let (etag, hash) = (self.node.etag?, chunk.hash.parse().ok()?);
        range.contains(&offset).then(|| ChunkSource {
            data: self.data.clone(),
            path: path.clone(),
            etag,
            hash,
            range,
            is_small_file: self.node.size <= FETCHED_BYTES_MAX,
        })
    }

    /// Returns the chunk that holds a byte of the file.
    pub(super) async fn chunk_at(&self, path: &RemotePath, offset: u64) -> Result<ChunkSource, ApiError> {
        if let Some(chunk) = self.known_chunk(path, offset) {
            return Ok(chunk);
        }
        let etag = self.node.etag.map(|etag| etag.to_string()).unwrap_or_default();
        let page = Box::pin(self.data.0.client.chunks_page(path, &etag, Some(offset))).await;
        let page = page.map_err(|error| as_changed(error, path))?;
        // A small file that consists of a large one's manifest root has the same ETag.
        if page.size != self.node.size {
            return Err(ApiError::Changed { path: path.display() });
        }
        let chunk = self.chunk_in(&page.chunks, path, offset);
        let mut pages = self.pages.lock();
        pages.insert(0, page.chunks);
        pages.truncate(CHUNK_PAGES_MAX);
        chunk.ok_or_else(|| invalid_response(path, "the chunk list has a gap"))
    }
}
