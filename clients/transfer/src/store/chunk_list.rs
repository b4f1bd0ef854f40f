//! The chunks of a stored file, and their comparison with a local file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use futures::future::try_join_all;
use hay_api::{FileChunk, FileChunkPage};
use hay_common::ids::ContentHash;
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_CHUNKS_MAX};
use hay_common::manifest;
use hay_common::model::Chunk;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Attributes, Client, DownloadEvent, Fetched};
use hay_transfer_types::Progress;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::download::{DownloadError, check_hash};
use crate::limits::ANCHOR_BYTES;
use crate::local::disk::disk_task;
use crate::plan::matcher::{Matches, PlacedChunk, Sides, compare_at, find_chunks};

/// One version of a stored file.
pub struct ChunkList {
    pub path: RemotePath,
    pub content: Fetched,
    pub chunks: Vec<PlacedChunk>,
    /// Whether the server accepts the file as the base of an upload.
    pub is_reusable: bool,
    pub wants_md5: bool,
    pub md5: Option<String>,
    pub attributes: Attributes,
}

impl ChunkList {
    /// Fetches the chunks of the current version, and verifies them against its content hash.
    ///
    /// The version is that of the last page, so an append between two pages does no harm.
    pub async fn fetch(client: &Client, path: &RemotePath) -> Result<Arc<Self>, DownloadError> {
        let mut last = client.base_chunks_page(path, None).await?;
        let first_etag = last.etag.clone();
        let mut listed = Vec::new();
        let mut has_changed = false;
        while last.next.is_some() {
            if last.chunks.is_empty() || listed.len() > FILE_CHUNKS_MAX as usize {
                return Err(invalid(path, "the chunk list does not end").into());
            }
            listed.append(&mut last.chunks);
            last = client.base_chunks_page(path, last.next).await?;
            has_changed |= last.etag != first_etag;
        }
        listed.append(&mut last.chunks);
        match Self::verify(path, &listed, last) {
            Err(_) if has_changed => Err(ApiError::Changed { path: path.display() }.into()),
            verified => verified.map(Arc::new),
        }
    }

    fn verify(path: &RemotePath, listed: &[FileChunk], last: FileChunkPage) -> Result<Self, DownloadError> {
        let etag = last.etag.and_then(|etag| etag.trim_matches('"').parse::<ContentHash>().ok());
        let etag = etag.ok_or_else(|| invalid(path, "the ETag is missing or is not a content hash"))?;
        let mut chunks = Vec::new();
        let mut size = 0;
        for listed in listed {
            let is_valid = listed.offset == size && (1..=CHUNK_BYTES_MAX).contains(&(listed.size as usize));
            let hash = listed.hash.parse().ok().filter(|_| is_valid);
            let hash =
                hash.ok_or_else(|| invalid(path, "the chunk list has an invalid hash, size or offset"))?;
            chunks.push(PlacedChunk { offset: size, chunk: Chunk { hash, size: listed.size } });
            size += u64::from(listed.size);
        }
        let hashes: Vec<Chunk> = chunks.iter().map(|placed| placed.chunk).collect();
        Ok(Self {
            path: path.clone(),
            content: check_hash(Fetched { etag, size }, manifest::content_hash(&hashes))?,
            chunks,
            is_reusable: last.reusable,
            wants_md5: last.wants_md5,
            md5: last.md5,
            attributes: Attributes {
                content_type: last.content_type,
                metadata: last.metadata.unwrap_or_default(),
            },
        })
    }

    /// Whether `file` has this content. Stops at the first difference.
    pub async fn equals(self: &Arc<Self>, file: File) -> io::Result<bool> {
        if file.metadata()?.len() != self.content.size {
            return Ok(false);
        }
        let list = Arc::clone(self);
        disk_task(move || list.chunks.iter().all(|placed| has_chunk(&file, placed))).await
    }

    /// Finds the chunks in `file`. Finds none if either side cannot be read.
    pub async fn find_in(
        self: &Arc<Self>,
        client: &Client,
        file: File,
        progress: &Progress,
    ) -> io::Result<LocalChunks> {
        let size = file.metadata()?.len();
        let list = Arc::clone(self);
        let mut sides =
            Files { client: client.clone(), list: Arc::clone(self), file, progress: progress.child() };
        disk_task(move || {
            let matches = find_chunks(&list.chunks, size, &mut sides).unwrap_or_default();
            sides.progress.rewind();
            let in_place = matches.iter().filter(|(stored, found)| **stored == found.offset).count();
            LocalChunks {
                file: sides.file,
                size,
                matches,
                is_identical: size == list.content.size && in_place == list.chunks.len(),
            }
        })
        .await
    }
}

fn invalid(path: &RemotePath, cause: &str) -> ApiError {
    ApiError::InvalidResponse { request: path.display(), cause: cause.to_owned() }
}

/// Whether `file` has a readable chunk at its stored offset. Blocks.
pub fn has_chunk(file: &File, placed: &PlacedChunk) -> bool {
    let found = compare_at(&placed.chunk, placed.offset, |offset, buffer| file.read_exact_at(buffer, offset));
    matches!(found, Ok(Some(_)))
}

/// The chunks of a stored file that a local file has.
pub struct LocalChunks {
    pub file: File,
    /// The length of `file` when it was searched.
    pub size: u64,
    pub matches: Matches,
    pub is_identical: bool,
}

/// The matcher's I/O, for a blocking thread.
struct Files {
    client: Client,
    list: Arc<ChunkList>,
    file: File,
    progress: Progress,
}

impl Files {
    async fn read_anchor(&self, range: Range<u64>) -> Result<Vec<u8>, ApiError> {
        // The queue holds an anchor even if it arrives byte by byte.
        let (sender, mut pieces) = mpsc::channel(ANCHOR_BYTES as usize);
        self.client.fetch_part(&self.list.path, (self.list.content.etag, range), &sender).await?;
        let mut anchor = Vec::new();
        while let Ok(DownloadEvent::Bytes(piece)) = pieces.try_recv() {
            anchor.extend_from_slice(&piece);
        }
        Ok(anchor)
    }
}

impl Sides for Files {
    fn read_local(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn read_stored(&mut self, ranges: &[Range<u64>]) -> io::Result<Vec<Vec<u8>>> {
        let reads = try_join_all(ranges.iter().map(|range| self.read_anchor(range.clone())));
        Handle::current().block_on(reads).map_err(io::Error::other)
    }

    fn matched(&mut self, bytes: u64) {
        self.progress.skip(bytes);
    }
}
