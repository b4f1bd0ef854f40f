//! Byte ranges of source files, read chunk by chunk.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use hay_client::filer::{ChunkRef, NewContent, SourceFile, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHUNK_BYTES_MAX, REFS_PER_ROW_MAX};
use hay_common::model::{Chunk, EntryInfo, LocatedChunk};

use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::download::plan::{ChunkSlice, end_of};
use crate::download::reader::{FileRef, Reader};
use crate::limits::COMPOSE_PAGE_CONCURRENCY;
use crate::memory::buffer::ChunkBuffer;
use crate::resumable::UploadHandle;
use crate::resumable::data::{buffer_failure, next_part, source_of};

/// Number of chunks in a manifest page. `PAGE_BYTES` is the most data that a page can cover.
const PAGE_CHUNKS: u32 = REFS_PER_ROW_MAX as u32;
const PAGE_BYTES: u64 = REFS_PER_ROW_MAX as u64 * CHUNK_BYTES_MAX as u64;

/// A source of bytes: a file or an upload.
pub(crate) struct Origin {
    source: FileRef,
    /// The reader, switched to the source's tree.
    caller: Authenticated,
    size: u64,
    /// The whole content, in a form that another file in the same tree can share.
    content: Option<NewContent>,
}

/// A byte range of a source.
#[derive(Clone)]
pub(crate) struct Part {
    pub(super) origin: Arc<Origin>,
    pub(super) start: u64,
    /// Exclusive.
    pub(super) end: u64,
}

/// One of the consecutive pieces of a new file.
#[derive(Clone)]
pub(crate) enum Piece {
    Part(Part),
    Bytes(Bytes),
}

/// Returns a file's content, or `None` if the entry is not a file.
fn content_of(entry: &EntryInfo) -> Option<NewContent> {
    let root_hash = entry.content_hash?;
    Some(match entry.manifest {
        Some(id) => {
            NewContent::Manifest { id, root: root_hash, chunk_count: entry.chunk_count, size: entry.size }
        }
        None if entry.size == 0 => NewContent::Empty,
        None => {
            let chunk = Chunk { hash: root_hash, size: u32::try_from(entry.size).ok()? };
            NewContent::Chunk(ChunkRef { chunk, new_copy: None })
        }
    })
}

impl Origin {
    /// Uses a file as a source. Also returns the version that the filer checks when it commits the new file.
    ///
    /// # Errors
    /// Returns `is_directory` if the entry has no content.
    pub(crate) fn file(
        caller: Authenticated,
        path: String,
        entry: &EntryInfo,
    ) -> Result<(Arc<Self>, SourceFile), Failure> {
        let Some(hash) = entry.content_hash else {
            return Err(Failure::new(ErrorCode::IsDirectory, format!("{path:?} is not a file")));
        };
        let modified_ms = entry.modified_ms;
        let original =
            SourceFile { tree: caller.tree(), path: path.clone(), entry: entry.id, hash, modified_ms };
        let source = FileRef { path, content_hash: Some(hash), manifest: entry.manifest };
        Ok((Arc::new(Self { source, caller, size: entry.size, content: content_of(entry) }), original))
    }

    /// Uses the received data of an upload as a source.
    pub(crate) fn upload(position: &UploadHandle, upload: &Upload) -> Arc<Self> {
        let (source, size) = (source_of(upload), upload.progress.bytes);
        Arc::new(Self { source, caller: position.caller, size, content: None })
    }

    /// Returns the range `start..end`, clamped to the source's size.
    pub(crate) fn part(self: &Arc<Self>, start: u64, end: u64) -> Piece {
        let end = end.min(self.size);
        Piece::Part(Part { origin: Arc::clone(self), start: start.min(end), end })
    }

    /// Returns the whole source as a piece.
    pub(crate) fn whole(self: &Arc<Self>) -> Piece {
        self.part(0, self.size)
    }

    /// Whether the source is in the tree that `caller` operates on, so that its chunks can be shared.
    pub(super) async fn is_in_tree_of(&self, app: &App, caller: &Authenticated) -> Result<bool, Failure> {
        match (self.caller.tree(), caller.tree()) {
            (one, other) if one == other => Ok(true),
            // One side is the caller's own tree, which the other may name explicitly.
            (None, Some(named)) | (Some(named), None) => {
                Ok(app.whoami(caller).await?.principal.tenant == named)
            }
            _ => Ok(false),
        }
    }
}

impl Part {
    /// Returns the source's content if this range covers all of it.
    pub(super) fn content(&self) -> Option<NewContent> {
        self.origin.content.filter(|_| self.start == 0 && self.end == self.origin.size)
    }

    /// Returns the overlap of a chunk with this range.
    pub(super) fn within(&self, located: LocatedChunk) -> ChunkSlice {
        let relative =
            |position: u64| u32::try_from(position.saturating_sub(located.offset)).unwrap_or(u32::MAX);
        let (start, end) = (relative(self.start), relative(self.end.min(end_of(&located))));
        ChunkSlice { located, start, end }
    }
}

impl Piece {
    pub(crate) fn is_empty(&self) -> bool {
        self.size() == 0
    }

    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Part(part) => part.end - part.start,
            Self::Bytes(bytes) => bytes.len() as u64,
        }
    }
}

/// Maps errors caused by a changed source to `source_changed`, which makes the operation start over.
pub(super) fn as_source_changed(failure: Failure) -> Failure {
    match failure.code {
        ErrorCode::NotFound | ErrorCode::IsDirectory | ErrorCode::NotDirectory => {
            let message = "a source file changed during the operation; try again";
            Failure::new(ErrorCode::SourceChanged, message)
        }
        _ => failure,
    }
}

/// Iterates over the chunks of a range, in order.
pub(super) struct ChunkIterator<'a> {
    app: &'a App,
    part: &'a Part,
    fetched: VecDeque<LocatedChunk>,
    /// Number of the first chunk not fetched yet. `position` is its offset.
    next: Option<u32>,
    position: u64,
}

impl<'a> ChunkIterator<'a> {
    pub(super) async fn begin(app: &'a App, part: &'a Part) -> Result<Self, Failure> {
        let mut chunk_iter = Self { app, part, fetched: VecDeque::new(), next: None, position: part.start };
        let FileRef { path, content_hash, manifest } = &part.origin.source;
        if part.start == 0 && manifest.is_some() {
            chunk_iter.next = Some(0);
        } else if part.start < part.end {
            let range =
                hay_client::filer::ChunkRange { offset: part.start, suffix: None, count: PAGE_CHUNKS };
            let found = app
                .deps
                .filer
                .resolve(token(&part.origin.caller), path.clone(), range)
                .await
                .map_err(as_source_changed)?;
            if found.entry.content_hash != *content_hash {
                return Err(as_source_changed(Failure::new(ErrorCode::NotFound, "")));
            }
            chunk_iter.extend(found.chunks)?;
        }
        Ok(chunk_iter)
    }

    pub(super) async fn next(&mut self) -> Result<Option<LocatedChunk>, Failure> {
        if self.fetched.is_empty() && self.position < self.part.end {
            self.fetch_pages().await?;
        }
        Ok(self.fetched.pop_front())
    }

    /// Fetches several manifest pages concurrently, but only as many as the range is certain to span.
    async fn fetch_pages(&mut self) -> Result<(), Failure> {
        let (Some(manifest), Some(next)) = (self.part.origin.source.manifest, self.next) else {
            return Err(gap(self.position));
        };
        let pages = (self.part.end - self.position).div_ceil(PAGE_BYTES).min(COMPOSE_PAGE_CONCURRENCY);
        let caller = token(&self.part.origin.caller);
        let page = |index: u64| {
            let first = next.saturating_add(PAGE_CHUNKS.saturating_mul(index as u32));
            self.app.deps.filer.read_manifest(caller, manifest, first, PAGE_CHUNKS)
        };
        let before = self.position;
        for page in try_join_all((0..pages).map(page)).await.map_err(as_source_changed)? {
            self.extend(page)?;
        }
        if self.position == before { Err(gap(before)) } else { Ok(()) }
    }

    fn extend(&mut self, chunks: Vec<LocatedChunk>) -> Result<(), Failure> {
        for located in chunks {
            let follows = self.next.is_none_or(|next| next == located.number);
            if !follows || located.offset > self.position || end_of(&located) <= self.position {
                return Err(gap(self.position));
            }
            if located.offset >= self.part.end {
                break;
            }
            (self.next, self.position) = (located.number.checked_add(1), end_of(&located));
            self.fetched.push_back(located);
        }
        Ok(())
    }
}

fn gap(position: u64) -> Failure {
    Failure::new(
        ErrorCode::Corrupt,
        format!("the chunk list of the source file has a gap at byte {position}"),
    )
}

/// Appends part of a chunk to a buffer. The buffer's memory must already be reserved, because a task that
/// holds download memory must never wait for more.
pub(super) async fn read_into(
    app: &App,
    origin: &Origin,
    range: ChunkSlice,
    buffer: &mut ChunkBuffer,
) -> Result<(), Failure> {
    let expected_length = buffer.len() + range.end.saturating_sub(range.start) as usize;
    let mut reader = Reader::new(app, &origin.caller, &origin.source, range);
    while let Some(mut bytes) = next_part(app, &mut reader).await? {
        buffer.take(&mut bytes, expected_length, None).await.map_err(buffer_failure)?;
    }
    match buffer.len() == expected_length {
        true => Ok(()),
        false => {
            Err(Failure::new(ErrorCode::Corrupt, "a chunk is shorter than its file's chunk list states"))
        }
    }
}
