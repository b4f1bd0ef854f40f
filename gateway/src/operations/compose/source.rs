//! Byte ranges of source files, read chunk by chunk.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use hay_cluster_client::filer::{ManifestQuery, NewContent, SourceFile, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::model::{EntryInfo, LocatedChunk, Md5};

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::COMPOSE_PAGE_CONCURRENCY;
use crate::memory::buffer::ChunkBuffer;
use crate::operations::resumable::data::{buffer_failure, next_part, source_of};
use crate::operations::resumable::{FULL_CHUNK_BYTES, UploadHandle};
use crate::transfer::download::downloader::FileRef;
use crate::transfer::download::plan::{ChunkSlice, end_of};
use crate::transfer::download::reader::Reader;

/// Number of chunks in a manifest page. `PAGE_BYTES` is the most data that a page can cover.
const PAGE_CHUNKS: u32 = REFS_PER_ROW_MAX as u32;
const PAGE_BYTES: u64 = REFS_PER_ROW_MAX as u64 * CHUNK_BYTES_MAX as u64;

/// A source of bytes: a file or an upload.
pub(crate) struct ByteSource {
    file: FileRef,
    /// The caller that reads the source, switched to the source's tree.
    caller: Authenticated,
    pub(crate) size: u64,
    /// The whole content, in a form that another file in the same tree can share.
    content: Option<NewContent>,
    md5: Option<Md5>,
    /// For an upload, the size of its pieces. Each piece starts a chunk.
    piece_bytes: Option<u64>,
    /// If set, the source starts with this chunk of an upload, and each chunk directly follows the one before.
    first_chunk: Option<u32>,
}

/// A byte range of a source.
#[derive(Clone)]
pub(crate) struct SourceRange {
    pub(super) source: Arc<ByteSource>,
    pub(super) start: u64,
    /// Exclusive.
    pub(super) end: u64,
    /// The range is a whole file, to which the other segments are appended.
    pub(super) is_extended: bool,
}

/// One of the consecutive segments that make up a new file.
#[derive(Clone)]
pub(crate) enum Segment {
    SourceRange(SourceRange),
    Bytes(Bytes),
    Zeros(u64),
}

/// Yields `length` zero bytes, without allocating them.
pub(super) fn zeros(length: u64) -> impl Iterator<Item = Bytes> {
    static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
    let (whole, size) = (Bytes::from_static(&ZEROS), ZEROS.len() as u64);
    (0..length).step_by(ZEROS.len()).map(move |start| whole.slice(..(length - start).min(size) as usize))
}

impl ByteSource {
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
        let version =
            SourceFile { tree: caller.tree(), path: path.clone(), entry: entry.id, hash, modified_ms };
        let file = FileRef { path, content_hash: Some(hash), manifest: entry.manifest, is_hinted: false };
        Ok((
            Arc::new(Self {
                file,
                caller,
                size: entry.size,
                content: NewContent::of_file(entry),
                md5: entry.md5,
                piece_bytes: None,
                first_chunk: None,
            }),
            version,
        ))
    }

    /// Uses the received data of an upload as a source.
    pub(crate) fn upload(handle: &UploadHandle, upload: &Upload) -> Arc<Self> {
        let (file, size) = (source_of(upload), upload.progress.bytes);
        let piece_bytes = Some(upload.piece_bytes.map_or(FULL_CHUNK_BYTES, u64::from));
        Arc::new(Self {
            file,
            caller: handle.caller,
            size,
            content: None,
            md5: None,
            piece_bytes,
            first_chunk: None,
        })
    }

    pub(super) fn is_upload(&self) -> bool {
        self.piece_bytes.is_some()
    }

    /// Joins the pieces of an upload from `number` on, whatever their sizes. A range of the result must start at 0.
    pub(crate) fn starting_at_piece(&self, number: u64) -> Result<Arc<Self>, Failure> {
        if number >= u64::from(FILE_CHUNKS_MAX)
            || self.piece_bytes.is_none_or(|bytes| bytes > FULL_CHUNK_BYTES)
        {
            let message = format!(
                "a part of `chunks` needs an `offset` below {FILE_CHUNKS_MAX}, and an upload whose `chunk_size` is at \
                 most {FULL_CHUNK_BYTES}"
            );
            return Err(Failure::new(ErrorCode::InvalidArgument, message));
        }
        Ok(Arc::new(Self { file: self.file.clone(), first_chunk: Some(number as u32), ..*self }))
    }

    /// Returns the range `start..end`, clamped to the source's size.
    pub(crate) fn slice(self: &Arc<Self>, start: u64, end: u64) -> Segment {
        let end = end.min(self.size);
        Segment::SourceRange(SourceRange {
            source: Arc::clone(self),
            start: start.min(end),
            end,
            is_extended: false,
        })
    }

    /// Returns the whole source as the first segment of an append.
    pub(crate) fn extended(self: &Arc<Self>) -> Segment {
        Segment::SourceRange(SourceRange {
            source: Arc::clone(self),
            start: 0,
            end: self.size,
            is_extended: true,
        })
    }

    /// Returns the whole source as a segment.
    pub(crate) fn whole(self: &Arc<Self>) -> Segment {
        self.slice(0, self.size)
    }

    /// Whether the source is in a snapshot or the trash, or is a version.
    pub(super) fn is_address(&self) -> bool {
        self.file.path.starts_with(hay_api::ADDRESS_PREFIX)
    }

    /// Whether the source is in the tree that `caller` operates on, so that its chunks can be shared.
    pub(crate) async fn is_in_tree_of(&self, app: &App, caller: &Authenticated) -> Result<bool, Failure> {
        match (self.caller.tree(), caller.tree()) {
            (one, other) if one == other => Ok(true),
            // One side is the caller's own tree, which the other may name explicitly.
            (None, Some(explicit_tree)) | (Some(explicit_tree), None) => {
                Ok(app.whoami(caller).await?.principal.tenant == explicit_tree)
            }
            _ => Ok(false),
        }
    }
}

impl SourceRange {
    /// Returns the source's content if this range covers all of it.
    pub(super) fn content(&self) -> Option<NewContent> {
        self.source.content.filter(|_| self.start == 0 && self.end == self.source.size)
    }

    /// Returns the source's MD5 if this range covers all of it.
    pub(super) fn md5(&self) -> Option<Md5> {
        self.content().and(self.source.md5)
    }

    /// Returns a reader for the overlap of a chunk with this range.
    pub(super) fn reader<'a>(&'a self, app: &'a App, located: LocatedChunk) -> Reader<'a> {
        Reader::new(&app.reads, &self.source.caller, &self.source.file, self.within(located))
    }

    /// Returns the overlap of a chunk with this range.
    pub(super) fn within(&self, located: LocatedChunk) -> ChunkSlice {
        let relative =
            |position: u64| u32::try_from(position.saturating_sub(located.offset)).unwrap_or(u32::MAX);
        let (start, end) = (relative(self.start), relative(self.end.min(end_of(&located))));
        ChunkSlice { located, start, end }
    }
}

impl Segment {
    pub(crate) fn is_empty(&self) -> bool {
        self.size() == 0
    }

    pub(super) fn size(&self) -> u64 {
        match self {
            Self::SourceRange(source_range) => source_range.end - source_range.start,
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Zeros(length) => *length,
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
    source_range: &'a SourceRange,
    fetched: VecDeque<LocatedChunk>,
    /// Number of the first chunk not fetched yet. `position` is its offset.
    next: Option<u32>,
    position: u64,
}

impl<'a> ChunkIterator<'a> {
    pub(super) async fn begin(app: &'a App, source_range: &'a SourceRange) -> Result<Self, Failure> {
        let mut chunk_iter =
            Self { app, source_range, fetched: VecDeque::new(), next: None, position: source_range.start };
        let FileRef { path, content_hash, manifest, .. } = &source_range.source.file;
        if source_range.start == 0 && manifest.is_some() {
            chunk_iter.next = Some(source_range.source.first_chunk.unwrap_or(0));
        } else if let Some(piece_bytes) = source_range.source.piece_bytes {
            // An upload has no path to look up, so start with the piece that holds the first byte.
            let piece = source_range.start / piece_bytes;
            chunk_iter.next = u32::try_from(piece * piece_bytes.div_ceil(FULL_CHUNK_BYTES)).ok();
            chunk_iter.position = piece * piece_bytes;
        } else if source_range.start < source_range.end {
            let range = hay_cluster_client::filer::ChunkRange {
                offset: source_range.start,
                count: PAGE_CHUNKS,
                ..Default::default()
            };
            let found = app
                .deps
                .filer
                .resolve(token(&source_range.source.caller), path.clone(), range)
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
        while self.fetched.is_empty() && self.position < self.source_range.end {
            self.fetch_pages().await?;
        }
        Ok(self.fetched.pop_front())
    }

    /// Fetches several manifest pages concurrently, but only as many as the range is certain to span.
    async fn fetch_pages(&mut self) -> Result<(), Failure> {
        let (Some(manifest), Some(next)) = (self.source_range.source.file.manifest, self.next) else {
            return Err(self.gap());
        };
        let pages =
            (self.source_range.end - self.position).div_ceil(PAGE_BYTES).min(COMPOSE_PAGE_CONCURRENCY);
        let caller = token(&self.source_range.source.caller);
        let page = |index: u64| {
            let first = next.saturating_add(PAGE_CHUNKS.saturating_mul(index as u32));
            let query = ManifestQuery { manifest, first_number: first, count: PAGE_CHUNKS };
            self.app.deps.filer.call(caller, query)
        };
        let start_position = self.position;
        for page in try_join_all((0..pages).map(page)).await.map_err(as_source_changed)? {
            self.extend(page)?;
        }
        if self.position == start_position { Err(self.gap()) } else { Ok(()) }
    }

    fn extend(&mut self, chunks: Vec<LocatedChunk>) -> Result<(), Failure> {
        for mut located in chunks {
            if self.position >= self.source_range.end {
                break;
            }
            if self.source_range.source.first_chunk.is_some() {
                located.offset = self.position;
            }
            let follows = self.next.is_none_or(|next| next == located.number);
            if !follows || located.offset > self.position || end_of(&located) <= self.position {
                return Err(self.gap());
            }
            (self.next, self.position) = (located.number.checked_add(1), end_of(&located));
            if self.position > self.source_range.start {
                self.fetched.push_back(located);
            }
        }
        Ok(())
    }

    fn gap(&self) -> Failure {
        if self.source_range.source.piece_bytes.is_some() {
            let number = self.next.unwrap_or_default();
            let message =
                format!("chunk {number} of the upload is missing or follows a gap; send its chunks first");
            return Failure::new(ErrorCode::UploadConflict, message);
        }
        let message = format!("the chunk list of the source file has a gap at byte {}", self.position);
        Failure::new(ErrorCode::Corrupt, message)
    }
}

/// Appends part of a chunk to a buffer. The buffer's memory must already be reserved, because a task that
/// holds download memory must never wait for more.
pub(super) async fn read_into(
    app: &App,
    source: &ByteSource,
    chunk_slice: ChunkSlice,
    buffer: &mut ChunkBuffer,
) -> Result<(), Failure> {
    let expected_length = buffer.len() + chunk_slice.end.saturating_sub(chunk_slice.start) as usize;
    let mut reader = Reader::new(&app.reads, &source.caller, &source.file, chunk_slice);
    while let Some(mut bytes) = next_part(&mut reader).await? {
        buffer.fill_from(&mut bytes, expected_length, None).await.map_err(buffer_failure)?;
    }
    match buffer.len() == expected_length {
        true => Ok(()),
        false => {
            Err(Failure::new(ErrorCode::Corrupt, "a chunk is shorter than its file's chunk list states"))
        }
    }
}
