//! Uploads only the chunks and blocks of a large file that its base does not have (docs/design/contents.md).
//!
//! The changed ranges travel as one resumable upload. The upload declares a SHA-256 of zeros, so it cannot be completed
//! as a file. One request then publishes the file, and the client aborts the upload.
//!
//! An upload compares the blocks of all changed ranges before it sends any, and remembers up to 2^20 matching ranges. A
//! chunk with matches travels as a recipe, and whole if the gateway refuses that.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_api::DeltaRequest;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_common::manifest;
use hay_common::model::Chunk;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, Recipe};
use hay_transfer_types::Progress;

use super::base_blocks::BaseBlocks;
use super::chunked::{self, SplitFile, md5_of, resume_or_start};
use super::destination::{Destination, UploadError, blocking};
use super::sender::{Sender, UploadData};
use super::smaller;
use super::unchanged::Comparison;
use crate::limits::DELTA_REUSE_PERCENT_MIN;
use crate::local::source::{self, OpenFile, SourceError};
use crate::plan::delta::{CHUNK_BYTES, Extent, plan};
use crate::store::chunk_list::{ChunkList, LocalChunks};
use crate::store::download::DownloadError;
use crate::store::lost;

/// A local file, compared with a base.
pub struct Delta {
    base: Arc<ChunkList>,
    file: Arc<OpenFile>,
    extents: Vec<Extent>,
    is_identical: bool,
}

impl Delta {
    /// Returns `None` if `base` is missing, or cannot be read or reused.
    pub async fn find(
        client: &Client,
        base: &RemotePath,
        local: &Path,
        follow: bool,
        progress: &Progress,
    ) -> Result<Option<Arc<Self>>, UploadError> {
        let base = match ChunkList::fetch(client, base).await {
            Ok(base) if base.is_reusable => base,
            Err(DownloadError::Api(error @ ApiError::Connection { .. })) => return Err(error.into()),
            _ => return Ok(None),
        };
        let local = local.to_owned();
        let file = blocking(move || source::open_file(&local, follow)).await??;
        let found = base.find_in(client, file.handle().map_err(SourceError::Io)?, progress).await;
        let LocalChunks { matches, is_identical, .. } = found.map_err(SourceError::Io)?;
        let delta = Self {
            extents: plan(&base.chunks, &matches, file.len()),
            base,
            file: Arc::new(file),
            is_identical,
        };
        delta.check_unchanged()?;
        Ok(Some(Arc::new(delta)))
    }

    pub fn comparison(&self) -> Comparison {
        Comparison { stored: self.base.content, is_identical: self.is_identical }
    }

    /// Stores the file and returns its size, or `None` if it must be sent whole.
    pub async fn upload(
        self: &Arc<Self>,
        client: &Client,
        to: &Destination<'_>,
        progress: &Progress,
    ) -> Result<Option<u64>, UploadError> {
        let blocks = BaseBlocks::find(client, &self.base, &self.file, &self.extents, progress).await?;
        let reused_bytes = self.file.len() - self.changed_bytes();
        if reused_bytes + blocks.bytes() < self.file.len() / 100 * DELTA_REUSE_PERCENT_MIN {
            return Ok(None);
        }
        // Only sending its data heals a lost file. An address cannot be asked about, and the server refuses its lost chunks.
        let base = &self.base.path;
        if base.original() == base.as_str()
            && !lost::relative_paths(client, base).await.is_ok_and(|lost| lost.is_empty())
        {
            return Ok(None);
        }
        let progress = progress.child();
        progress.skip(reused_bytes);
        let stored = if reused_bytes == 0 {
            Box::pin(self.upload_recipes(client, blocks, to, &progress)).await
        } else {
            Box::pin(self.upload_changes(client, blocks, to, &progress)).await
        };
        match stored {
            Ok(Some(_)) => progress.confirm(),
            Ok(None) | Err(_) => progress.rewind(),
        }
        stored
    }

    /// Stores a file that keeps no chunk of the base. It is an ordinary upload, so it follows the directory's chunking.
    async fn upload_recipes(
        &self,
        client: &Client,
        blocks: BaseBlocks,
        to: &Destination<'_>,
        progress: &Progress,
    ) -> Result<Option<u64>, UploadError> {
        let chunk_bytes = smaller::first_chunk_bytes(client, self.file.len());
        let data = SplitFile::new(Arc::clone(&self.file), chunk_bytes).with_blocks(blocks);
        match chunked::upload(client, data, to, None, progress).await {
            Err(error) if error.may_spare_single_request() => Ok(None),
            sent => sent.map(Some),
        }
    }

    /// Sends the changed ranges, and publishes them together with the chunks of the base.
    async fn upload_changes(
        self: &Arc<Self>,
        client: &Client,
        blocks: BaseBlocks,
        to: &Destination<'_>,
        progress: &Progress,
    ) -> Result<Option<u64>, UploadError> {
        let changes = Arc::new(Changes { delta: Arc::clone(self), blocks });
        let mut upload = None;
        let prepared = self.send(client, &changes, to, &mut upload, progress).await;
        let is_prepared = prepared.is_ok();
        let sent = async { Ok(client.write_last_delta(&prepared?).await.map(drop)?) }.await;
        let is_resumable = match &sent {
            Err(UploadError::Api(ApiError::Connection { .. })) => true,
            // From the last request, such an error can also mean that the base is unreadable.
            Err(UploadError::Api(error)) => error.is_transient() && !is_prepared,
            _ => false,
        };
        if let Some(id) = upload.filter(|_| !is_resumable) {
            // If this fails, the upload expires.
            let _ = client.abort_upload(&id).await;
        }
        match sent {
            Ok(()) => Ok(Some(self.file.len())),
            // The base has changed or is damaged, or the quota has no space for the upload.
            Err(UploadError::Api(ApiError::Server { .. })) if !is_resumable => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends the changed bytes and returns the request that publishes the file. Sets `upload` once there is one.
    async fn send(
        self: &Arc<Self>,
        client: &Client,
        changes: &Arc<Changes>,
        to: &Destination<'_>,
        upload: &mut Option<String>,
        progress: &Progress,
    ) -> Result<DeltaRequest, UploadError> {
        let send_changes = async {
            if changes.size() == 0 {
                return Ok(Vec::new());
            }
            let begin = || client.begin_delta_upload(to.path, changes.size());
            let started = resume_or_start(client, changes, to.path, begin).await?;
            *upload = Some(started.id.clone());
            Sender::new(client, started, to.compression, progress).send_all(changes).await
        };
        let (sent, md5) = tokio::try_join!(send_changes, md5_of(&self.file, self.base.wants_md5))?;
        let this = Arc::clone(self);
        let etag = blocking(move || this.content_hash(&sent)).await??;
        self.check_unchanged()?;

        let mut request = DeltaRequest::default();
        request.path = to.path.absolute();
        request.base = self.base.path.absolute();
        request.base_etag = self.base.content.etag.to_string();
        request.upload.clone_from(upload);
        request.parts = self.extents.iter().map(|extent| extent.part).collect();
        request.etag = etag.to_string();
        request.md5 = md5.map(hex::encode);
        request.content_type.clone_from(&to.attributes.content_type);
        request.metadata.clone_from(&to.attributes.metadata);
        Ok(request)
    }

    /// Predicts the new file's ETag from the chunks of the base and of the upload. Blocks.
    fn content_hash(&self, sent: &[Chunk]) -> Result<ContentHash, SourceError> {
        let mut chunks = Vec::new();
        for extent @ Extent { part, .. } in &self.extents {
            if extent.is_remainder() {
                let data = self.file.read_at(extent.local_offset, part.length as usize)?;
                chunks.push(Chunk { hash: content_hash(&data), size: part.length as u32 });
            } else if extent.is_sent() {
                chunks.extend(
                    sent.iter()
                        .skip((part.offset / CHUNK_BYTES) as usize)
                        .take((part.length / CHUNK_BYTES) as usize),
                );
            } else {
                let first = self.base.chunks.partition_point(|placed| placed.offset < part.offset);
                let reused = self
                    .base
                    .chunks
                    .iter()
                    .skip(first)
                    .take_while(|placed| placed.offset < part.offset + part.length);
                chunks.extend(reused.map(|placed| placed.chunk));
            }
        }
        Ok(manifest::content_hash(&chunks))
    }

    fn changed_bytes(&self) -> u64 {
        self.extents.iter().filter(|extent| extent.is_sent()).map(|extent| extent.part.length).sum()
    }

    fn check_unchanged(&self) -> Result<(), SourceError> {
        if self.file.has_changed()? { Err(SourceError::Changed) } else { Ok(()) }
    }
}

/// The changed ranges of a file, as the data of an upload.
struct Changes {
    delta: Arc<Delta>,
    blocks: BaseBlocks,
}

impl UploadData for Changes {
    fn file(&self) -> &OpenFile {
        &self.delta.file
    }

    fn size(&self) -> u64 {
        self.delta.changed_bytes()
    }

    fn chunk_bytes(&self) -> u64 {
        CHUNK_BYTES
    }

    fn local_ranges(&self, chunk: Range<u64>) -> Vec<Range<u64>> {
        let mut ranges = Vec::new();
        // A chunk has either one full extent's bytes or remainders, which are in the file's order.
        for Extent { local_offset, part } in self.delta.extents.iter().filter(|extent| extent.is_sent()) {
            let start = chunk.start.max(part.offset);
            let end = chunk.end.min(part.offset + part.length);
            if start < end {
                ranges.push(local_offset + (start - part.offset)..local_offset + (end - part.offset));
            }
        }
        ranges
    }

    fn recipe(&self, local: &[Range<u64>], chunk: &Bytes, hash: ContentHash) -> Option<Recipe> {
        self.blocks.recipe(local, chunk, hash)
    }
}
