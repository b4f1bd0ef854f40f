//! Loads the blocks of one chunk from the cache or the server.

use std::ops::Range;

use bytes::Bytes;
use hay_common::error::ErrorCode;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, DOWNLOAD_QUEUE_PIECES, DownloadEvent};
use tokio::sync::mpsc;

use super::Data;
use super::disk::BlockId;
use super::limits::{BLOCK_BYTES, PIECE_BYTES};
use super::pattern::Fetch;

/// A chunk, and the file through which the server provides it.
pub(super) struct ChunkSource {
    pub data: Data,
    pub path: RemotePath,
    pub etag: ContentHash,
    pub hash: ContentHash,
    /// The chunk's place in the file.
    pub range: Range<u64>,
    pub is_small_file: bool,
}

impl ChunkSource {
    fn size(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// The place in the chunk of the blocks or pieces with these indexes.
    fn span(&self, indexes: Range<u64>, unit_bytes: u64) -> Range<u64> {
        indexes.start * unit_bytes..self.size().min(indexes.end * unit_bytes)
    }

    fn length(&self, index: u64, unit_bytes: u64) -> u64 {
        unit_bytes.min(self.size() - index * unit_bytes)
    }

    fn blocks(&self) -> Range<u64> {
        0..self.size().div_ceil(BLOCK_BYTES)
    }

    /// Brings the whole chunk into the cache.
    pub async fn load(self) -> Result<(), ApiError> {
        for index in self.blocks() {
            self.block(index, self.blocks()).await?;
        }
        Ok(())
    }

    /// Returns the bytes from the start of `wanted`, a range of the file, to the end of their block or piece.
    pub async fn read(&self, wanted: Range<u64>, fetch: Fetch) -> Result<Bytes, ApiError> {
        let start = wanted.start - self.range.start;
        let end = self.size().min(wanted.end - self.range.start);
        let index = start / BLOCK_BYTES;
        let block = match fetch {
            Fetch::Chunks => self.block(index, self.blocks()).await?,
            // A small file is always cached whole, because no handle keeps it readable.
            Fetch::Pieces if !self.is_small_file => {
                let id = BlockId { chunk: self.hash, index };
                match self.data.0.cache.get(id, self.length(index, BLOCK_BYTES)).await {
                    Some(block) => block,
                    None => return self.read_piece(start..end).await,
                }
            }
            Fetch::Blocks | Fetch::Pieces => self.block(index, index..index + 1).await?,
        };
        Ok(block.slice((start % BLOCK_BYTES) as usize..))
    }

    /// Returns one block. If it is not cached, one request fetches all of `fetched`.
    async fn block(&self, index: u64, fetched: Range<u64>) -> Result<Bytes, ApiError> {
        let cache = &self.data.0.cache;
        let id = |index| BlockId { chunk: self.hash, index };
        let length = self.length(index, BLOCK_BYTES);
        if let Some(bytes) = cache.in_memory(id(index), length) {
            return Ok(bytes);
        }
        let _loading = match self.data.0.chunk_locks.get(usize::from(self.hash.0[0])) {
            Some(lock) => Some(lock.lock().await),
            None => None,
        };
        if let Some(bytes) = cache.get(id(index), length).await {
            return Ok(bytes);
        }
        let blocks = self.fetch(fetched.clone(), BLOCK_BYTES).await?;
        self.keep(fetched.map(id).zip(blocks).collect(), id(index)).await
    }

    /// Like [`Self::read`], for a range of the chunk. If its first piece is not cached, one request fetches all.
    async fn read_piece(&self, wanted: Range<u64>) -> Result<Bytes, ApiError> {
        let id = |index| BlockId::piece(self.hash, index);
        let first = wanted.start / PIECE_BYTES;
        let piece = match self.data.0.cache.get(id(first), self.length(first, PIECE_BYTES)).await {
            Some(piece) => piece,
            None => {
                let fetched = first..wanted.end.div_ceil(PIECE_BYTES);
                let pieces = self.fetch(fetched.clone(), PIECE_BYTES).await?;
                self.keep(fetched.map(id).zip(pieces).collect(), id(first)).await?
            }
        };
        Ok(piece.slice((wanted.start % PIECE_BYTES) as usize..))
    }

    /// Caches what was fetched, and returns the `wanted` part.
    async fn keep(&self, fetched: Vec<(BlockId, Bytes)>, wanted: BlockId) -> Result<Bytes, ApiError> {
        let found = fetched.iter().find(|(id, _)| *id == wanted).map(|(_, bytes)| bytes.clone());
        self.data.0.cache.insert(fetched).await;
        found.ok_or_else(|| invalid_response(&self.path, "the data is incomplete"))
    }

    /// Fetches blocks or pieces in one request, and verifies the hash if they are the whole chunk.
    async fn fetch(&self, indexes: Range<u64>, unit_bytes: u64) -> Result<Vec<Bytes>, ApiError> {
        let (sender, mut events) = mpsc::channel(DOWNLOAD_QUEUE_PIECES);
        let span = self.span(indexes.clone(), unit_bytes);
        let part = (self.etag, self.range.start + span.start..self.range.start + span.end);
        let download = async move { self.data.0.client.fetch_part(&self.path, part, &sender).await };
        let mut units = Vec::new();
        let split = async {
            let mut unit = Vec::<u8>::new();
            let mut index = indexes.start;
            while let Some(DownloadEvent::Bytes(mut received)) = events.recv().await {
                // Each unit has its own allocation, so that evicting it frees memory.
                while !received.is_empty() && index < indexes.end {
                    let missing = self.length(index, unit_bytes) as usize - unit.len();
                    let taken = missing.min(received.len());
                    unit.reserve_exact(missing);
                    unit.extend_from_slice(&received.split_to(taken));
                    if taken == missing {
                        units.push(Bytes::from(std::mem::take(&mut unit)));
                        index += 1;
                    }
                }
            }
        };
        let (downloaded, ()) = tokio::join!(Box::pin(download), split);
        downloaded.map_err(|error| as_changed(error, &self.path))?;
        if span == (0..self.size()) && hash(units.clone()).await != Some(self.hash) {
            return Err(invalid_response(&self.path, "the data does not match its hash"));
        }
        Ok(units)
    }
}

/// Hashes on another thread, so that other downloads and the kernel's reads continue meanwhile.
async fn hash(parts: Vec<Bytes>) -> Option<ContentHash> {
    let hashing = tokio::task::spawn_blocking(move || {
        let mut hasher = Sha256::new();
        for part in parts {
            hasher.update(part);
        }
        ContentHash(hasher.finalize())
    });
    hashing.await.ok()
}

/// Reports an open file that is no longer at its path like one that was replaced.
pub(super) fn as_changed(error: ApiError, path: &RemotePath) -> ApiError {
    match error.code() {
        Some(ErrorCode::NotFound | ErrorCode::IsDirectory | ErrorCode::NotDirectory) => {
            ApiError::Changed { path: path.display() }
        }
        _ => error,
    }
}

pub(super) fn invalid_response(path: &RemotePath, cause: &str) -> ApiError {
    ApiError::InvalidResponse { request: format!("GET {}", path.display()), cause: cause.to_owned() }
}
