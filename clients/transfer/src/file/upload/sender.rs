//! Sends the chunks of an upload in parallel: as recipes, compressed, or as they are.
//!
//! An upload skips chunks whose samples do not compress. To a loopback address without `--bandwidth`, it compresses one
//! chunk at a time until compression has proved to save time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use hay_common::model::Chunk;
use hay_http_client::{ApiError, Client, Compression, Recipe};
use hay_transfer_types::Progress;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::destination::{UploadError, blocking};
use super::smaller::Bodies;
use crate::local::source::{OpenFile, SourceError};

/// Number of chunks of one file that are read or sent concurrently.
const CONCURRENCY: usize = 4;
/// Limits the chunks in flight across all files, since each holds 8 MiB of memory.
pub static PERMITS: Semaphore = Semaphore::const_new(2 * CONCURRENCY);

/// The data of an upload: ranges of a local file, end to end.
pub trait UploadData: Send + Sync + 'static {
    fn file(&self) -> &OpenFile;

    fn size(&self) -> u64;

    fn chunk_bytes(&self) -> u64;

    /// Where the file has the bytes of one chunk of the upload, in order.
    fn local_ranges(&self, chunk: Range<u64>) -> Vec<Range<u64>>;

    /// Describes the chunk that consists of the `local` ranges, if a base has some of it.
    fn recipe(&self, local: &[Range<u64>], chunk: &Bytes, hash: ContentHash) -> Option<Recipe>;
}

/// A chunk that is ready to be sent.
pub struct LocalChunk {
    bytes: Bytes,
    pub hash: ContentHash,
    recipe: Option<Recipe>,
}

pub async fn read_chunk(data: &Arc<impl UploadData>, number: usize) -> Result<LocalChunk, UploadError> {
    let data = Arc::clone(data);
    let read = move || {
        let start = number as u64 * data.chunk_bytes();
        let local = data.local_ranges(start..data.size().clamp(start, start + data.chunk_bytes()));
        let bytes = data.file().read_unchanged(&local)?;
        let hash = ContentHash(Sha256::digest(&bytes));
        let recipe = data.recipe(&local, &bytes, hash);
        Ok::<_, SourceError>(LocalChunk { bytes, hash, recipe })
    };
    Ok(blocking(read).await??)
}

/// An upload on the server.
pub struct Started {
    pub id: String,
    /// The hashes of the chunks that an earlier attempt has sent, by number.
    pub received: BTreeMap<usize, String>,
}

/// Sends the chunks of one upload.
pub struct Sender {
    client: Client,
    pub upload: Started,
    compression: Compression,
    progress: Progress,
    has_shrunk_a_chunk: AtomicBool,
}

impl Sender {
    pub fn new(
        client: &Client,
        upload: Started,
        compression: &Compression,
        progress: &Progress,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            upload,
            compression: compression.clone(),
            progress: progress.clone(),
            has_shrunk_a_chunk: AtomicBool::new(false),
        })
    }

    pub fn bodies(&self) -> Bodies {
        if self.has_shrunk_a_chunk.load(Ordering::Relaxed) { Bodies::Shrunk } else { Bodies::Full }
    }

    /// Sends the chunks that the upload is missing, and returns all of its chunks.
    pub async fn send_all(self: &Arc<Self>, data: &Arc<impl UploadData>) -> Result<Vec<Chunk>, UploadError> {
        let count = usize::try_from(data.size().div_ceil(data.chunk_bytes())).unwrap_or(usize::MAX);
        let mut chunks: Vec<Option<Chunk>> = vec![None; count];
        let mut in_flight = JoinSet::new();
        let mut numbers = 0..count;
        loop {
            while in_flight.len() < CONCURRENCY
                && let Some(number) = numbers.next()
            {
                let sender = Arc::clone(self);
                let data = Arc::clone(data);
                in_flight
                    .spawn(async move { Ok::<_, UploadError>((number, sender.send(&data, number).await?)) });
            }
            let Some(sent) = in_flight.join_next().await else { break };
            let (number, chunk) = sent.map_err(|error| SourceError::Io(std::io::Error::other(error)))??;
            if let Some(slot) = chunks.get_mut(number) {
                *slot = Some(chunk);
            }
        }
        Ok(chunks.into_iter().flatten().collect())
    }

    /// Reads a chunk and sends it, unless the server already has it.
    async fn send(&self, data: &Arc<impl UploadData>, number: usize) -> Result<Chunk, UploadError> {
        // The semaphore is never closed, so this cannot fail.
        let _permit = PERMITS.acquire().await;
        let LocalChunk { bytes, hash, recipe } = read_chunk(data, number).await?;
        let size = bytes.len() as u64;
        if self.upload.received.get(&number) == Some(&hash.to_string()) {
            self.progress.skip(size);
        } else if let Some(recipe) = recipe
            && let Some(wire_bytes) = self.send_recipe(number, &recipe).await?
        {
            self.count(size, recipe.new_bytes.len() as u64, wire_bytes);
        } else {
            let id = &self.upload.id;
            let wire_bytes =
                self.client.send_chunk_compressed(id, number, (bytes, hash), &self.compression).await?;
            self.count(size, size, wire_bytes);
        }
        Ok(Chunk { hash, size: size as u32 })
    }

    /// Returns the bytes sent, or `None` if the chunk must be sent whole.
    async fn send_recipe(&self, number: usize, recipe: &Recipe) -> Result<Option<u64>, ApiError> {
        match self.client.send_recipe(&self.upload.id, number, recipe, &self.compression).await {
            // The base has changed or is unreadable, or the recipe gave other bytes. Any other cause will recur.
            Err(error @ ApiError::Server { .. }) if !error.may_be_proxy_limit() => Ok(None),
            sent => sent,
        }
    }

    /// Counts a chunk of `size` bytes, whose `new_bytes` took `wire_bytes` on the network.
    fn count(&self, size: u64, new_bytes: u64, wire_bytes: u64) {
        self.progress.skip(size - new_bytes);
        self.progress.advance(new_bytes);
        self.progress.note_compression(new_bytes.saturating_sub(wire_bytes));
        self.has_shrunk_a_chunk.fetch_or(wire_bytes < size, Ordering::Relaxed);
    }
}
