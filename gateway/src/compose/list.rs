//! Builds the manifest of a composed file. Chunks that the tenant already has gain a reference. Other bytes
//! are buffered into new chunks and stored.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use hay_client::filer::{AddReferences, ChunkRef, Content, Discard, ManifestRef, Original, Put, Session};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::manifest::RootBuilder;
use hay_common::model::{Chunk, LocatedChunk};
use tokio::task::JoinHandle;

use super::Target;
use super::part::{Origin, Part, Piece, Walk, read_into};
use crate::app::{App, token};
use crate::download::plan::{Wanted, end_of};
use crate::ingest::chunk::FullChunk;
use crate::ingest::large::counted;
use crate::ingest::store::{Place as At, chunk_of, hash_of, own_or_append_at, relied_on};
use crate::ingest::{broke_off, spawn_apart};
use crate::limits::{COMPOSED_CHUNK_BYTES_MIN, COMPOSED_PAGES_AT_ONCE};
use crate::memory::buffer::ChunkBuffer;
use crate::resumable::stored::no_room;

/// Number of chunks referenced at once, in concurrent commands.
const RUN: usize = REFS_PER_ROW_MAX * COMPOSED_PAGES_AT_ONCE as usize;

/// Whether a source chunk is reused unchanged. A small chunk at a seam is merged with its neighbour, so that
/// repeated small appends do not fragment the file.
fn stays(size: u32, (is_whole, is_beside): (bool, bool)) -> bool {
    is_whole && (!is_beside || size as usize >= COMPOSED_CHUNK_BYTES_MIN)
}

/// A chunk's number and offset in the new file.
#[derive(Debug, Clone, Copy, Default)]
struct Place {
    number: u32,
    offset: u64,
}

/// Context for the filer commands that build the new file.
struct New {
    app: Arc<App>,
    target: Target,
    session: Arc<Session>,
    manifest: ManifestId,
    /// Whether the destination requires encryption, in which case not every existing copy can be reused.
    is_secret: bool,
    /// Bytes newly stored for this file.
    stored_bytes: AtomicU64,
}

pub(super) struct List {
    new: Arc<New>,
    /// Final size of the file in bytes.
    size: u64,
    root: RootBuilder,
    first: Option<Chunk>,
    /// Buffered bytes that do not form a chunk yet.
    open: Option<ChunkBuffer>,
    /// Reused chunks that still need references, and the position of the first.
    run: (Place, Vec<LocatedChunk>),
    /// The task that is storing the latest new chunk.
    storing: Option<JoinHandle<Result<(), Failure>>>,
}

impl List {
    pub(super) fn new(
        app: &Arc<App>,
        (target, session): (&Target, Arc<Session>),
        (size, is_secret): (u64, bool),
    ) -> Self {
        let manifest = ManifestId::from_random(app.deps.random.u128());
        let (app, target, stored_bytes) = (Arc::clone(app), target.clone(), AtomicU64::new(0));
        let new = New { app, target, session, manifest, is_secret, stored_bytes };
        Self {
            new: Arc::new(new),
            size,
            root: RootBuilder::new(),
            first: None,
            open: None,
            run: (Place::default(), Vec::new()),
            storing: None,
        }
    }

    /// Builds and publishes the file. The manifest is abandoned if it is not published.
    pub(super) async fn make(mut self, pieces: &[Piece], of: &[Original]) -> Result<Put, Failure> {
        let put = match self.fill(pieces).await {
            Ok(()) => self.publish(of).await,
            Err(failure) => Err(failure),
        };
        // Wait for any reference in flight before abandoning the manifest.
        let _ = self.settle().await;
        let New { app, target, session, manifest, stored_bytes, .. } = self.new.as_ref();
        let is_published = put.as_ref().is_ok_and(|put| put.entry.manifest == Some(*manifest));
        if self.first.is_some() && !is_published {
            let (filer, caller) = (&app.deps.filer, token(&target.caller));
            let mut abandoned = Err(());
            if let Err(refused) = &put {
                let stored_bytes = counted(refused, stored_bytes.load(Ordering::Relaxed));
                let discard = Discard { manifest: Some(*manifest), stored_bytes, chunks: Vec::new() };
                abandoned = filer.discard(caller, session, discard).await.map_err(drop);
            }
            if abandoned.is_err()
                && let Err(failure) = filer.abandon_manifest(caller, session, *manifest).await
            {
                // The manifest will expire anyway.
                tracing::debug!(code = %failure.code, "an unpublished manifest could not be given up");
            }
        }
        put
    }

    async fn fill(&mut self, pieces: &[Piece]) -> Result<(), Failure> {
        for (nth, piece) in pieces.iter().enumerate() {
            match piece {
                Piece::Part(part) => self.take_part(part, nth + 1 == pieces.len()).await?,
                Piece::Bytes(bytes) => self.take_bytes(bytes.clone()).await?,
            }
        }
        Ok(())
    }

    async fn take_part(&mut self, part: &Part, is_last: bool) -> Result<(), Failure> {
        let new = Arc::clone(&self.new);
        // A file that fits one small chunk needs no manifest.
        let may_stay = self.size > COMPOSED_CHUNK_BYTES_MIN as u64
            && part.of.is_in_tree_of(&new.app, &new.target.caller).await?;
        let mut walk = Walk::begin(&new.app, part).await?;
        while let Some(located) = walk.next().await? {
            let ends_it = end_of(&located) >= part.end;
            let wanted = part.within(located);
            let size = wanted.located.chunk.size;
            let is_beside = self.open.is_some() || (ends_it && !is_last);
            if may_stay && stays(size, (wanted.end - wanted.start == size, is_beside)) {
                self.keep(&part.of, wanted.located).await?;
            } else {
                self.count_run(&part.of).await?;
                self.copy(&part.of, wanted).await?;
            }
        }
        self.count_run(&part.of).await
    }

    /// Appends an existing chunk to the manifest.
    async fn keep(&mut self, of: &Origin, located: LocatedChunk) -> Result<(), Failure> {
        if let Some(open) = self.open.take() {
            self.store(open).await?;
        }
        let place = self.place(located.chunk)?;
        let (begins, run) = &mut self.run;
        if run.is_empty() {
            *begins = place;
        }
        run.push(located);
        if run.len() == RUN { self.count_run(of).await } else { Ok(()) }
    }

    /// Adds references to all pending chunks. Each batch states its position, so batches may commit in any
    /// order.
    async fn count_run(&mut self, of: &Origin) -> Result<(), Failure> {
        let (mut place, run) = std::mem::take(&mut self.run);
        let new = &self.new;
        let mut batches = Vec::new();
        for batch in run.chunks(REFS_PER_ROW_MAX) {
            batches.push(new.count(of, batch, place));
            place.number += batch.len() as u32;
            place.offset += batch.iter().map(|located| u64::from(located.chunk.size)).sum::<u64>();
        }
        // Wait for all batches, even if one fails.
        join_all(batches).await.into_iter().collect()
    }

    /// Copies bytes from a chunk that is not reused.
    async fn copy(&mut self, of: &Origin, wanted: Wanted) -> Result<(), Failure> {
        let Wanted { located, mut start, end } = wanted;
        while start < end {
            let mut open = self.opened().await?;
            let room = u32::try_from(CHUNK_BYTES_MAX.saturating_sub(open.len())).unwrap_or(u32::MAX);
            let until = end.min(start.saturating_add(room));
            let part = Wanted { located: located.clone(), start, end: until };
            read_into(&self.new.app, of, part, &mut open).await?;
            self.go_on(open).await?;
            start = until;
        }
        Ok(())
    }

    async fn take_bytes(&mut self, mut bytes: Bytes) -> Result<(), Failure> {
        while !bytes.is_empty() {
            let mut open = self.opened().await?;
            open.take(&mut bytes, CHUNK_BYTES_MAX, None).await.map_err(no_room)?;
            self.go_on(open).await?;
        }
        Ok(())
    }

    /// Returns the buffer for the next bytes. Its memory is reserved in full before anything is read.
    async fn opened(&mut self) -> Result<ChunkBuffer, Failure> {
        if let Some(open) = self.open.take() {
            return Ok(open);
        }
        let mut open = ChunkBuffer::new(&self.new.app.uploads);
        let left = self.size.saturating_sub(self.root.size());
        open.reserve(left.min(CHUNK_BYTES_MAX as u64) as usize).await.map_err(no_room)?;
        Ok(open)
    }

    async fn go_on(&mut self, open: ChunkBuffer) -> Result<(), Failure> {
        if open.len() >= CHUNK_BYTES_MAX {
            return self.store(open).await;
        }
        self.open = Some(open);
        Ok(())
    }

    /// Stores a buffer as a chunk in the background, while the following data is read.
    async fn store(&mut self, open: ChunkBuffer) -> Result<(), Failure> {
        self.settle().await?;
        let (chunk, full) = sealed(open).await?;
        let (new, place) = (Arc::clone(&self.new), self.place(chunk)?);
        let work = async move { new.store(place, chunk, full).await };
        self.storing = Some(spawn_apart(&self.new.app, work));
        Ok(())
    }

    async fn settle(&mut self) -> Result<(), Failure> {
        match self.storing.take() {
            Some(task) => task.await.map_err(|_| broke_off())?,
            None => Ok(()),
        }
    }

    /// Assigns a chunk the next position in the file.
    fn place(&mut self, chunk: Chunk) -> Result<Place, Failure> {
        let number = u32::try_from(self.root.chunk_count()).unwrap_or(u32::MAX);
        if number >= FILE_CHUNKS_MAX {
            return Err(Failure::new(
                ErrorCode::TooLarge,
                format!("a file may have {FILE_CHUNKS_MAX} chunks"),
            ));
        }
        let place = Place { number, offset: self.root.size() };
        self.root.push(chunk);
        self.first.get_or_insert(chunk);
        Ok(place)
    }

    async fn publish(&mut self, of: &[Original]) -> Result<Put, Failure> {
        let open = self.open.take();
        let Some(first) = self.first else {
            return self.new.publish_small(open, of).await;
        };
        if let Some(open) = open {
            self.store(open).await?;
        }
        self.settle().await?;
        let root = std::mem::take(&mut self.root);
        let (count, size) = (root.chunk_count(), root.size());
        let content = match (count, root.finish()) {
            // The manifest holds the reference until the file has its own, and is abandoned afterwards.
            (1, _) => Content::Chunk(ChunkRef { chunk: first, new_copy: None }),
            (count, Some(root_hash)) => Content::Manifest(ManifestRef {
                id: self.new.manifest,
                root_hash,
                chunk_count: u32::try_from(count).unwrap_or(u32::MAX),
                size,
            }),
            (_, None) => return Err(Failure::new(ErrorCode::Internal, "a list of chunks without a root")),
        };
        self.new.appear(content, of).await
    }
}

/// Hashes a buffer and turns it into a chunk ready to be stored.
async fn sealed(open: ChunkBuffer) -> Result<(Chunk, FullChunk), Failure> {
    let (data, share) = open.whole().await.map_err(no_room)?;
    let full = FullChunk::new(data.into(), Some(share), None);
    Ok((chunk_of(hash_of(&full.data).await?, &full.data)?, full))
}

impl New {
    async fn add(&self, place: Place, chunks: Vec<ChunkRef>) -> Result<(), Failure> {
        let Place { number: first_number, offset: first_offset } = place;
        let add = AddReferences { manifest: self.manifest, first_number, first_offset, chunks };
        self.app.deps.filer.add_references(token(&self.target.caller), &self.session, add).await
    }

    /// Adds references to another file's chunks. A chunk whose copy is unreliable or lacks the required
    /// encryption is stored again.
    async fn count(&self, of: &Origin, batch: &[LocatedChunk], place: Place) -> Result<(), Failure> {
        let counted = |located: &LocatedChunk| ChunkRef { chunk: located.chunk, new_copy: None };
        let mut fit = if self.is_secret { self.fit(batch).await? } else { vec![true; batch.len()] };
        if fit.iter().all(|fits| *fits) {
            match self.add(place, batch.iter().map(counted).collect()).await {
                Err(gone) if gone.code == ErrorCode::CopyGone => fit = self.fit(batch).await?,
                added => return added,
            }
        }
        let mut place = place;
        for (located, fits) in batch.iter().zip(fit) {
            let size = located.chunk.size;
            if fits {
                self.add(place, vec![counted(located)]).await?;
            } else {
                let mut open = ChunkBuffer::new(&self.app.uploads);
                open.reserve(size as usize).await.map_err(no_room)?;
                let all = Wanted { located: located.clone(), start: 0, end: size };
                read_into(&self.app, of, all, &mut open).await?;
                let (chunk, full) = sealed(open).await?;
                self.store(place, chunk, full).await?;
            }
            place = Place { number: place.number + 1, offset: place.offset + u64::from(size) };
        }
        Ok(())
    }

    /// Returns, for each chunk, whether the tenant has a copy that is usable at the destination.
    async fn fit(&self, batch: &[LocatedChunk]) -> Result<Vec<bool>, Failure> {
        let hashes: Vec<ContentHash> = batch.iter().map(|located| located.chunk.hash).collect();
        let Target { caller, put } = &self.target;
        Ok(self.app.deps.filer.find_own(token(caller), &hashes, (Some(&put.path), None)).await?.owned)
    }

    async fn store(&self, place: Place, chunk: Chunk, mut full: FullChunk) -> Result<(), Failure> {
        let Target { caller, put } = &self.target;
        let at = At::beside(Some(&put.path), chunk.size.into());
        let reference = own_or_append_at(&self.app, caller, (chunk, at), &mut full).await?;
        let new_bytes = reference.new_copy.map_or(0, |copy| copy.stored_bytes.into());
        relied_on(&self.app, (reference, &mut full), |reference| self.add(place, vec![reference])).await?;
        self.stored_bytes.fetch_add(new_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Publishes an empty or single-chunk file, which needs no manifest.
    async fn publish_small(&self, open: Option<ChunkBuffer>, of: &[Original]) -> Result<Put, Failure> {
        let Some(open) = open else { return self.appear(Content::Empty, of).await };
        let (chunk, mut full) = sealed(open).await?;
        let Target { caller, put } = &self.target;
        let at = At::whole(Some(&put.path), &chunk);
        let reference = own_or_append_at(&self.app, caller, (chunk, at), &mut full).await?;
        let appear = |reference| self.appear(Content::Chunk(reference), of);
        relied_on(&self.app, (reference, &mut full), appear).await
    }

    async fn appear(&self, content: Content, of: &[Original]) -> Result<Put, Failure> {
        let Target { caller, put } = &self.target;
        let put = (put.clone(), content);
        self.app.deps.filer.compose(token(caller), &self.session.ticket(), put, of.to_vec()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_chunks_beside_others_bytes_are_stored_anew() {
        let (small, large) = (COMPOSED_CHUNK_BYTES_MIN as u32 - 1, COMPOSED_CHUNK_BYTES_MIN as u32);
        for (size, is_whole, is_beside, expected) in [
            (large, true, true, true),
            (small, true, true, false),
            (small, true, false, true),
            (large, false, false, false),
            (large, false, true, false),
        ] {
            assert_eq!(stays(size, (is_whole, is_beside)), expected, "{size} {is_whole} {is_beside}");
        }
    }
}
