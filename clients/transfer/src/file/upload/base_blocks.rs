//! Finds the blocks that a local file's changed ranges share with a base, and describes chunks as recipes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hay_blocks::{Block, Step, cut, new_ranges, simplify};
use hay_common::ids::ContentHash;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, Recipe};
use hay_transfer_types::Progress;

use super::destination::{UploadError, blocking};
use super::sender::PERMITS;
use crate::limits::{BLOCK_LISTS_IN_FLIGHT_MAX, BLOCK_SEARCH_BYTES_MIN};
use crate::local::source::{OpenFile, SourceError};
use crate::plan::blocks::{BlockMatcher, split};
use crate::plan::delta::{Extent, unused_chunks};
use crate::plan::shared_ranges::SharedRanges;
use crate::store::chunk_list::ChunkList;

/// The blocks of a local file that a stored file has.
pub struct BaseBlocks {
    path: RemotePath,
    etag: ContentHash,
    shared: SharedRanges,
}

impl BaseBlocks {
    /// Compares the `extents` that would be sent. If the server refuses a block list, the search ends there.
    pub async fn find(
        client: &Client,
        base: &ChunkList,
        file: &Arc<OpenFile>,
        extents: &[Extent],
        progress: &Progress,
    ) -> Result<Self, UploadError> {
        let mut found =
            Self { path: base.path.clone(), etag: base.content.etag, shared: SharedRanges::default() };
        let matcher = BlockMatcher::new(unused_chunks(&base.chunks, extents));
        let progress = progress.child();
        let searched = found.search(client, matcher, file, extents, &progress).await;
        progress.rewind();
        match searched {
            Ok(()) | Err(UploadError::Api(ApiError::Server { .. } | ApiError::InvalidResponse { .. })) => {
                Ok(found)
            }
            Err(error) => Err(error),
        }
    }

    async fn search(
        &mut self,
        client: &Client,
        mut matcher: BlockMatcher,
        file: &Arc<OpenFile>,
        extents: &[Extent],
        progress: &Progress,
    ) -> Result<(), UploadError> {
        for extent in extents {
            if !extent.is_sent() {
                matcher.align(extent.local().end, extent.part.offset + extent.part.length);
                progress.skip(extent.part.length);
                continue;
            }
            for range in split(extent.local()) {
                let length = range.end - range.start;
                if matcher.has_stopped() || self.shared.is_full() || length < BLOCK_SEARCH_BYTES_MIN {
                    break;
                }
                let segments = matcher.advance(range.clone());
                let lists = stream::iter(segments.clone())
                    .map(|segment| self.list(client, segment))
                    .buffered(BLOCK_LISTS_IN_FLIGHT_MAX)
                    .try_collect::<Vec<_>>();
                let (lists, blocks) = tokio::try_join!(lists, cut_local(file, range.clone()))?;
                for (segment, list) in segments.iter().zip(&lists) {
                    matcher.insert(segment.start, list);
                }
                self.shared.add(range.start, &matcher.compare(range.start, &blocks));
                progress.skip(length);
            }
        }
        Ok(())
    }

    /// The list is empty if the gateway declines it.
    async fn list(&self, client: &Client, segment: Range<u64>) -> Result<Vec<Block>, UploadError> {
        let listed = client.blocks(&self.path, Some(self.etag), segment).await?;
        Ok(listed.map(|listed| listed.value).unwrap_or_default())
    }

    pub fn bytes(&self) -> u64 {
        self.shared.bytes()
    }

    /// Describes a chunk that consists of the `local` ranges. Returns `None` if the base has none of it.
    pub fn recipe(&self, local: &[Range<u64>], chunk: &Bytes, hash: ContentHash) -> Option<Recipe> {
        let steps = simplify(local.iter().flat_map(|range| self.shared.steps(range)));
        if !steps.iter().any(|step| matches!(step, Step::Base { .. })) {
            return None;
        }
        let mut new_bytes = Vec::new();
        for range in new_ranges(&steps, 0) {
            new_bytes.extend_from_slice(chunk.get(range.start as usize..range.end as usize)?);
        }
        Some(Recipe { base: Some((self.path.clone(), self.etag)), steps, new_bytes: new_bytes.into(), hash })
    }
}

async fn cut_local(file: &Arc<OpenFile>, range: Range<u64>) -> Result<Vec<Block>, UploadError> {
    let file = Arc::clone(file);
    let read =
        move || Ok::<_, SourceError>(cut(&file.read_at(range.start, (range.end - range.start) as usize)?));
    let _permit = PERMITS.acquire().await;
    Ok(blocking(read).await??)
}
