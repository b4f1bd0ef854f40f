//! Moves chunks from the source into an upload on the target, as recipes where the base has some of their bytes.

use std::ops::{AddAssign, Range};
use std::slice;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hay_blocks::Step;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_http_client::{ApiError, Recipe};

use super::blocks::BlockSearch;
use super::stores::{Attempt, CopyError};
use super::upload::Upload;
use crate::limits::COPY_CHUNKS_IN_FLIGHT;
use crate::local::disk::disk_task;
use crate::plan::matcher::PlacedChunk;
use crate::plan::parts::Plan;
use crate::store::chunk_list::ChunkList;
use crate::store::download::DownloadError;

/// The data that the target has received.
#[derive(Clone, Copy, Default)]
pub(super) struct Sent {
    pub plain_bytes: u64,
    /// After compression.
    pub wire_bytes: u64,
}

impl AddAssign for Sent {
    fn add_assign(&mut self, other: Self) {
        self.plain_bytes += other.plain_bytes;
        self.wire_bytes += other.wire_bytes;
    }
}

#[derive(Clone, Copy)]
pub(super) struct Fill<'a> {
    pub attempt: Attempt<'a>,
    pub upload: &'a Upload,
    pub source: &'a ChunkList,
    pub base: Option<&'a ChunkList>,
}

impl Fill<'_> {
    /// Sends those of the plan's missing chunks that the upload lacks.
    pub async fn run(self, plan: Plan) -> Result<Sent, CopyError> {
        let Plan { missing, run_ends, .. } = plan;
        let (received, unsent): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|(number, placed)| self.upload.has(*number, placed));
        self.attempt.progress.skip(received.iter().map(|(_, placed)| placed.size()).sum());
        let search =
            self.base.and_then(|base| BlockSearch::new(self.attempt.stores, self.source, base, run_ends));
        // The search follows the file's order, while earlier chunks are in transit.
        let searched = stream::unfold((search, unsent.into_iter()), |(mut search, mut unsent)| async move {
            let (number, placed) = unsent.next()?;
            let steps = match &mut search {
                Some(search) => search.steps(placed).await,
                None => None,
            };
            Some(((number, placed, steps), (search, unsent)))
        });
        let sends = searched.map(move |(number, placed, steps)| self.send(number, placed, steps));
        let mut sends = sends.buffer_unordered(COPY_CHUNKS_IN_FLIGHT).boxed();
        let mut total = Sent::default();
        while let Some(sent) = sends.try_next().await? {
            total += sent;
        }
        Ok(total)
    }

    async fn send(
        self,
        number: usize,
        placed: PlacedChunk,
        steps: Option<Vec<Step>>,
    ) -> Result<Sent, CopyError> {
        let Attempt { stores, progress, .. } = self.attempt;
        let _permit = stores.chunks.acquire().await;
        let sent = match self.send_recipe(number, placed, steps).await? {
            Some(sent) => sent,
            None => self.send_whole(number, placed).await?,
        };
        progress.skip(placed.size().saturating_sub(sent.plain_bytes));
        progress.advance(sent.plain_bytes);
        Ok(sent)
    }

    /// Returns `None` if the chunk must be sent whole: a gateway declines, or the source or the base has changed.
    async fn send_recipe(
        &self,
        number: usize,
        placed: PlacedChunk,
        steps: Option<Vec<Step>>,
    ) -> Result<Option<Sent>, CopyError> {
        let Some((steps, base)) = steps.zip(self.base) else { return Ok(None) };
        let ranges = hay_blocks::new_ranges(&steps, placed.offset);
        let Some(new_bytes) = self.read_ranges(&ranges).await.map_err(CopyError::of_source)? else {
            return Ok(None);
        };
        let plain_bytes = new_bytes.len() as u64;
        let base = Some((base.path.clone(), base.content.etag));
        let recipe = Recipe { base, steps, new_bytes, hash: placed.chunk.hash };
        let target = &self.attempt.stores.target;
        let sent = target.client.send_recipe(&self.upload.id, number, &recipe, &target.compression).await;
        let wire_bytes = unless_refused(sent).map_err(CopyError::of_target)?;
        Ok(wire_bytes.map(|wire_bytes| Sent { plain_bytes, wire_bytes: wire_bytes.min(plain_bytes) }))
    }

    async fn send_whole(&self, number: usize, placed: PlacedChunk) -> Result<Sent, CopyError> {
        let bytes = self.read_chunk(placed).await.map_err(CopyError::of_source)?;
        let target = &self.attempt.stores.target;
        let chunk = (bytes, placed.chunk.hash);
        let sent =
            target.client.send_chunk_compressed(&self.upload.id, number, chunk, &target.compression).await;
        let wire_bytes = sent.map_err(CopyError::of_target)?;
        Ok(Sent { plain_bytes: placed.size(), wire_bytes: wire_bytes.min(placed.size()) })
    }

    /// Reads from the current version. The bytes are not verified.
    async fn read_ranges(&self, ranges: &[Range<u64>]) -> Result<Option<Bytes>, ApiError> {
        let source = &self.attempt.stores.source;
        let read = source.client.read_ranges(&self.source.path, None, ranges, &source.compression).await;
        Ok(unless_refused(read)?.map(|received| received.value))
    }

    /// Accepts the chunk from any version that has it in this place, so that appends do not interrupt a copy.
    async fn read_chunk(&self, placed: PlacedChunk) -> Result<Bytes, DownloadError> {
        let source = &self.attempt.stores.source;
        let range = placed.offset..placed.end();
        if source.compression.is_on()
            && let Some(bytes) = self.read_ranges(slice::from_ref(&range)).await?
            && hash(&bytes).await? == placed.chunk.hash
        {
            return Ok(bytes);
        }
        // Only this response has the ETag, which tells a changed file from damage.
        let (etag, bytes) = source.client.read_current_range(&self.source.path, range).await?;
        let actual = hash(&bytes).await?;
        if actual == placed.chunk.hash {
            Ok(bytes)
        } else if etag == Some(self.source.content.etag) {
            Err(DownloadError::HashMismatch { expected: placed.chunk.hash, actual })
        } else {
            Err(ApiError::Changed { path: self.source.path.display() }.into())
        }
    }
}

async fn hash(bytes: &Bytes) -> std::io::Result<ContentHash> {
    let bytes = bytes.clone();
    disk_task(move || content_hash(&bytes)).await
}

/// The plain request that follows a refusal either succeeds or gives the better error. An outage has had its retries.
fn unless_refused<T>(result: Result<Option<T>, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(error) if !error.is_transient() => Ok(None),
        result => result,
    }
}
