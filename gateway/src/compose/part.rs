//! Parts of files, read chunk by chunk.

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

/// A page of a list of chunks, and the most bytes that it tells of.
const PAGE: u32 = REFS_PER_ROW_MAX as u32;
const PAGE_BYTES: u64 = REFS_PER_ROW_MAX as u64 * CHUNK_BYTES_MAX as u64;

/// What bytes are taken from.
pub(crate) struct Origin {
    source: Source,
    /// Who reads it, in the tree where it stands.
    caller: Authenticated,
    size: u64,
    /// All that it holds, as another file of the same tree may hold it.
    content: Option<Content>,
}

/// Some of its bytes.
#[derive(Clone)]
pub(crate) struct Part {
    pub(super) of: Arc<Origin>,
    pub(super) start: u64,
    /// One past the last.
    pub(super) end: u64,
}

/// What a new file is made of, one behind the other.
#[derive(Clone)]
pub(crate) enum Piece {
    Part(Part),
    Bytes(Bytes),
}

/// What a file has for its content. `None`: it is no file.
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
    /// A file, and what the filer compares it with when the new one is made.
    ///
    /// # Errors
    /// `is_directory` for what holds no bytes.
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

    /// What has come of an upload.
    pub(crate) fn upload(at: &Ongoing, upload: &Upload) -> Arc<Self> {
        let (source, size) = (source_of(upload), upload.seen.bytes);
        Arc::new(Self { source, caller: at.caller, size, content: None })
    }

    /// `start..end` of it; nothing beyond its end.
    pub(crate) fn part(self: &Arc<Self>, start: u64, end: u64) -> Piece {
        let end = end.min(self.size);
        Piece::Part(Part { of: Arc::clone(self), start: start.min(end), end })
    }

    /// All of it.
    pub(crate) fn whole(self: &Arc<Self>) -> Piece {
        self.part(0, self.size)
    }

    /// Whether it stands in the tree that a caller means: then its chunks are that tree's.
    pub(super) async fn is_in_tree_of(&self, app: &App, caller: &Authenticated) -> Result<bool, Failure> {
        match (self.caller.tree(), caller.tree()) {
            (one, other) if one == other => Ok(true),
            // One is the caller's own, which may be named as well.
            (None, Some(named)) | (Some(named), None) => {
                Ok(app.whoami(caller).await?.principal.tenant == named)
            }
            _ => Ok(false),
        }
    }
}

impl Part {
    /// The content of what it is a part of, where it is all of that.
    pub(super) fn content(&self) -> Option<Content> {
        self.of.content.filter(|_| self.start == 0 && self.end == self.of.size)
    }

    /// What of a chunk belongs to it.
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

/// What is told where a file is not what it was: whoever makes something of it looks at it anew.
pub(super) fn changed(failure: Failure) -> Failure {
    match failure.code {
        ErrorCode::NotFound | ErrorCode::IsDirectory | ErrorCode::NotDirectory => {
            let text = "a file was changed while another was being made of it: try again";
            Failure::new(ErrorCode::SourceChanged, text)
        }
        _ => failure,
    }
}

/// The chunks of a part, in their order.
pub(super) struct Walk<'a> {
    app: &'a App,
    part: &'a Part,
    known: VecDeque<LocatedChunk>,
    /// The number of the first chunk that is not known yet, and where it begins.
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

    /// Learns some pages at once: so many there are surely.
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

/// Reads a part of a chunk to the end of a buffer, which has the memory for it: whoever holds a download's never waits for more.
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
