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
use super::limits::BLOCK_BYTES;

/// A chunk, and the file through which the server provides it.
pub(super) struct ChunkSource {
    pub data: Data,
    pub path: RemotePath,
    pub etag: ContentHash,
    pub hash: ContentHash,
    /// The chunk's place in the file.
    pub range: Range<u64>,
}

impl ChunkSource {
    fn blocks(&self) -> Range<u64> {
        0..(self.range.end - self.range.start).div_ceil(BLOCK_BYTES)
    }

    /// The file offset at which a block starts, or the end of the chunk.
    fn offset(&self, index: u64) -> u64 {
        (self.range.start + index * BLOCK_BYTES).min(self.range.end)
    }

    fn length(&self, index: u64) -> u64 {
        self.offset(index + 1) - self.offset(index)
    }

    /// Brings the whole chunk into the cache.
    pub async fn load(self) -> Result<(), ApiError> {
        for index in self.blocks() {
            self.block(index, true).await?;
        }
        Ok(())
    }

    /// Returns one block. If it is not cached, a sequential reader fetches the whole chunk.
    pub async fn block(&self, index: u64, is_sequential: bool) -> Result<Bytes, ApiError> {
        let (cache, id) = (&self.data.0.cache, BlockId { chunk: self.hash, index });
        if let Some(bytes) = cache.in_memory(id, self.length(index)) {
            return Ok(bytes);
        }
        let _loading = match self.data.0.chunk_locks.get(usize::from(self.hash.0[0])) {
            Some(lock) => Some(lock.lock().await),
            None => None,
        };
        if let Some(bytes) = cache.get(id, self.length(index)).await {
            return Ok(bytes);
        }
        let blocks = self.fetch(if is_sequential { self.blocks() } else { index..index + 1 }).await?;
        let wanted = blocks.iter().find(|(fetched, _)| *fetched == id).map(|(_, bytes)| bytes.clone());
        cache.insert(blocks).await;
        wanted.ok_or_else(|| invalid_response(&self.path, "the data is incomplete"))
    }

    /// Fetches blocks in one request, and verifies the hash if they are the whole chunk.
    async fn fetch(&self, indexes: Range<u64>) -> Result<Vec<(BlockId, Bytes)>, ApiError> {
        let (sender, mut pieces) = mpsc::channel(DOWNLOAD_QUEUE_PIECES);
        let part = (self.etag, self.offset(indexes.start)..self.offset(indexes.end));
        let download = async move { self.data.0.client.fetch_part(&self.path, part, &sender).await };
        let mut hasher = (indexes == self.blocks()).then(Sha256::new);
        let (mut blocks, mut block, mut index) = (Vec::new(), Vec::<u8>::new(), indexes.start);
        let split = async {
            while let Some(DownloadEvent::Bytes(mut piece)) = pieces.recv().await {
                if let Some(hasher) = &mut hasher {
                    hasher.update(&piece);
                }
                // Each block has its own allocation, so that evicting it frees memory.
                while !piece.is_empty() && index < indexes.end {
                    let missing = self.length(index) as usize - block.len();
                    let taken = missing.min(piece.len());
                    block.reserve_exact(missing);
                    block.extend_from_slice(&piece.split_to(taken));
                    if taken == missing {
                        blocks.push((
                            BlockId { chunk: self.hash, index },
                            Bytes::from(std::mem::take(&mut block)),
                        ));
                        index += 1;
                    }
                }
            }
        };
        let (downloaded, ()) = tokio::join!(Box::pin(download), split);
        downloaded.map_err(|error| as_changed(error, &self.path))?;
        if hasher.is_some_and(|hasher| ContentHash(hasher.finalize()) != self.hash) {
            return Err(invalid_response(&self.path, "the data does not match its hash"));
        }
        Ok(blocks)
    }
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
