//! Byte ranges of source files, read chunk by chunk.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use hay_client::filer::{ChunkRef, Content, ManifestRef, Original, Resolve, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHUNK_BYTES_MAX, REFS_PER_ROW_MAX};
use hay_common::model::{Chunk, EntryInfo, LocatedChunk};

use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::download::needle::{Reader, Source};
use crate::download::plan::{Wanted, end_of};
use crate::limits::COMPOSED_PAGES_AT_ONCE;
use crate::memory::buffer::ChunkBuffer;
use crate::resumable::Ongoing;
use crate::resumable::stored::{next_part, no_room, source_of};

/// Number of chunks in a manifest page. `PAGE_BYTES` is the most data that a page can cover.
const PAGE: u32 = REFS_PER_ROW_MAX as u32;
const PAGE_BYTES: u64 = REFS_PER_ROW_MAX as u64 * CHUNK_BYTES_MAX as u64;

/// A source of bytes: a file or an upload.
pub(crate) struct Origin {
    source: Source,
    /// The reader, switched to the source's tree.
    caller: Authenticated,
    size: u64,
    /// The whole content, in a form that another file in the same tree can share.
    content: Option<Content>,
}

/// A byte range of a source.
#[derive(Clone)]
pub(crate) struct Part {
    pub(super) of: Arc<Origin>,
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
fn content_of(entry: &EntryInfo) -> Option<Content> {
    let root_hash = entry.content_hash?;
    Some(match entry.manifest {
        Some(id) => {
            Content::Manifest(ManifestRef { id, root_hash, chunk_count: entry.chunk_count, size: entry.size })
        }
        None if entry.size == 0 => Content::Empty,
        None => {
            let chunk = Chunk { hash: root_hash, size: u32::try_from(entry.size).ok()? };
            Content::Chunk(ChunkRef { chunk, new_copy: None })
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
    ) -> Result<(Arc<Self>, Original), Failure> {
        let Some(hash) = entry.content_hash else {
            return Err(Failure::new(ErrorCode::IsDirectory, format!("{path:?} is no file")));
        };
        let modified_ms = entry.modified_ms;
        let original =
            Original { tree: caller.tree(), path: path.clone(), entry: entry.id, hash, modified_ms };
        let source = Source { path, content_hash: Some(hash), manifest: entry.manifest };
        Ok((Arc::new(Self { source, caller, size: entry.size, content: content_of(entry) }), original))
    }

    /// Uses the received data of an upload as a source.
    pub(crate) fn upload(at: &Ongoing, upload: &Upload) -> Arc<Self> {
        let (source, size) = (source_of(upload), upload.seen.bytes);
        Arc::new(Self { source, caller: at.caller, size, content: None })
    }

    /// Returns the range `start..end`, clamped to the source's size.
    pub(crate) fn part(self: &Arc<Self>, start: u64, end: u64) -> Piece {
        let end = end.min(self.size);
        Piece::Part(Part { of: Arc::clone(self), start: start.min(end), end })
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
    pub(super) fn content(&self) -> Option<Content> {
        self.of.content.filter(|_| self.start == 0 && self.end == self.of.size)
    }

    /// Returns the overlap of a chunk with this range.
    pub(super) fn within(&self, located: LocatedChunk) -> Wanted {
        let inside = |at: u64| u32::try_from(at.saturating_sub(located.offset)).unwrap_or(u32::MAX);
        let (start, end) = (inside(self.start), inside(self.end.min(end_of(&located))));
        Wanted { located, start, end }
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
pub(super) fn changed(failure: Failure) -> Failure {
    match failure.code {
        ErrorCode::NotFound | ErrorCode::IsDirectory | ErrorCode::NotDirectory => {
            let text = "a file was changed while another was being made of it: try again";
            Failure::new(ErrorCode::SourceChanged, text)
        }
        _ => failure,
    }
}

/// Iterates over the chunks of a range, in order.
pub(super) struct Walk<'a> {
    app: &'a App,
    part: &'a Part,
    known: VecDeque<LocatedChunk>,
    /// Number of the first chunk not fetched yet. `at` is its offset.
    next: Option<u32>,
    at: u64,
}

impl<'a> Walk<'a> {
    pub(super) async fn begin(app: &'a App, part: &'a Part) -> Result<Self, Failure> {
        let mut walk = Self { app, part, known: VecDeque::new(), next: None, at: part.start };
        let Source { path, content_hash, manifest } = &part.of.source;
        if part.start == 0 && manifest.is_some() {
            walk.next = Some(0);
        } else if part.start < part.end {
            let ask = Resolve { path: path.clone(), offset: part.start, chunks: PAGE, suffix: None };
            let found = app.deps.filer.resolve(token(&part.of.caller), ask).await.map_err(changed)?;
            if found.entry.content_hash != *content_hash {
                return Err(changed(Failure::new(ErrorCode::NotFound, "")));
            }
            walk.learn(found.chunks)?;
        }
        Ok(walk)
    }

    pub(super) async fn next(&mut self) -> Result<Option<LocatedChunk>, Failure> {
        if self.known.is_empty() && self.at < self.part.end {
            self.look_ahead().await?;
        }
        Ok(self.known.pop_front())
    }

    /// Fetches several manifest pages concurrently, but only as many as the range is certain to span.
    async fn look_ahead(&mut self) -> Result<(), Failure> {
        let (Some(manifest), Some(next)) = (self.part.of.source.manifest, self.next) else {
            return Err(gap(self.at));
        };
        let pages = (self.part.end - self.at).div_ceil(PAGE_BYTES).min(COMPOSED_PAGES_AT_ONCE);
        let caller = token(&self.part.of.caller);
        let page = |nth: u64| {
            let first = next.saturating_add(PAGE.saturating_mul(nth as u32));
            self.app.deps.filer.read_manifest(caller, manifest, first, PAGE)
        };
        let before = self.at;
        for page in try_join_all((0..pages).map(page)).await.map_err(changed)? {
            self.learn(page)?;
        }
        if self.at == before { Err(gap(before)) } else { Ok(()) }
    }

    fn learn(&mut self, chunks: Vec<LocatedChunk>) -> Result<(), Failure> {
        for located in chunks {
            let follows = self.next.is_none_or(|next| next == located.number);
            if !follows || located.offset > self.at || end_of(&located) <= self.at {
                return Err(gap(self.at));
            }
            if located.offset >= self.part.end {
                break;
            }
            (self.next, self.at) = (located.number.checked_add(1), end_of(&located));
            self.known.push_back(located);
        }
        Ok(())
    }
}

fn gap(at: u64) -> Failure {
    Failure::new(ErrorCode::Corrupt, format!("the chunk list of a file has a hole at byte {at}"))
}

/// Appends part of a chunk to a buffer. The buffer's memory must already be reserved, because a task that
/// holds download memory must never wait for more.
pub(super) async fn read_into(
    app: &App,
    of: &Origin,
    wanted: Wanted,
    into: &mut ChunkBuffer,
) -> Result<(), Failure> {
    let full = into.len() + wanted.end.saturating_sub(wanted.start) as usize;
    let mut reader = Reader::new(app, &of.caller, &of.source, wanted);
    while let Some(mut bytes) = next_part(app, &mut reader).await? {
        into.take(&mut bytes, full, None).await.map_err(no_room)?;
    }
    match into.len() == full {
        true => Ok(()),
        false => Err(Failure::new(ErrorCode::Corrupt, "a chunk has fewer bytes than its file says")),
    }
}
