//! Files larger than a small body: permission first, then chunks as they arrive, several in flight, references in
//! the order of the file, one commit at the end. Whatever breaks off, nothing becomes visible, and what was
//! referenced already is given up.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use hay_client::filer::{AddReferences, ChunkRef, Content, Discard, ManifestRef, Put, Session};
use hay_client::writer::REPEATS;
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::{FILE_BYTES_MAX, FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::manifest::RootBuilder;
use hay_common::model::Chunk;
use http_body::Body;
use sha2::{Digest as _, Sha256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::PutAsk;
use super::chunk::{Chunker, FullChunk};
use super::digest::{Digest, WholeDigest};
use super::finish::commit;
use super::store::{Place, append, chunk_of, hash_of, own_or_append_at};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::UPLOAD_CHUNKS_IN_FLIGHT;

/// A received chunk and its place among those in flight.
pub(crate) struct Arrived {
    pub(crate) chunk: FullChunk,
    _place: OwnedSemaphorePermit,
}

/// A chunk that is in a volume, or owned already. Its bytes stay until its reference is committed: until then the
/// copy that it relies on may go.
pub(crate) struct Stored {
    pub(crate) reference: ChunkRef,
    pub(crate) arrived: Arrived,
}

/// What the storing half has when the body is over.
pub(crate) struct Outcome {
    root: RootBuilder,
    /// The only chunk of a body that needs no manifest.
    pub(crate) single: Option<Stored>,
    first: Option<Chunk>,
    /// Chunks that the manifest holds.
    pub(crate) referenced: u32,
    /// Bytes that were stored for these.
    pub(crate) stored_bytes: u64,
    /// What [`Digest::Wanted`] gave.
    sent: Option<ContentHash>,
}

impl Outcome {
    /// The content of the file that has these chunks, and its hash. `manifest`: that which holds them.
    ///
    /// # Errors
    /// `internal` for what no file is.
    pub(crate) fn content(&mut self, manifest: ManifestId) -> Result<(ContentHash, Content), Failure> {
        let only = match (&self.single, self.referenced, self.first) {
            (Some(single), ..) => Some(single.reference),
            // Nobody had announced that the first full chunk would be the only one. The manifest, given up after this,
            // holds its reference until the file has one of its own.
            (None, 1, Some(chunk)) => Some(ChunkRef { chunk, new_copy: None }),
            _ => None,
        };
        if let Some(only) = only {
            return Ok((only.chunk.hash, Content::Chunk(only)));
        }
        if self.referenced == 0 {
            return Ok((ContentHash(Sha256::digest([]).into()), Content::Empty));
        }
        let root = std::mem::take(&mut self.root);
        let (count, size) = (root.chunk_count(), root.size());
        let root_hash = root.finish().ok_or_else(|| internal("a manifest without a root"))?;
        let chunk_count = u32::try_from(count).map_err(|_| internal("more chunks than a file may have"))?;
        Ok((root_hash, Content::Manifest(ManifestRef { id: manifest, root_hash, chunk_count, size })))
    }
}

/// Chunks on their way into volumes, in the order of the file.
type Storing<'s> = FuturesOrdered<BoxFuture<'s, Result<Stored, Failure>>>;

/// References on their way into the manifest. Gives the bytes that were stored for them.
type Adding<'s> = Option<BoxFuture<'s, Result<u64, Failure>>>;

/// One body on its way into volumes.
pub(crate) struct Gathering {
    pub(crate) app: Arc<App>,
    pub(crate) caller: Authenticated,
    pub(crate) session: Arc<Session>,
    /// Bytes that the client announced, if it did.
    pub(crate) announced: Option<u64>,
    /// What is known of them before they come.
    pub(crate) digest: Option<Digest>,
    /// So many bytes in front are not the client's.
    pub(crate) before: usize,
    /// The most that are taken, with those.
    pub(crate) most: u64,
    /// Where their file is to stand, if that is known.
    pub(crate) path: Option<String>,
    /// Whether they are a file by themselves: then one of a single chunk takes the place of the one that is there.
    pub(crate) is_put: bool,
}

/// One upload.
pub(crate) struct LargeUpload {
    pub(crate) gathering: Gathering,
    pub(crate) ask: PutAsk,
}

impl Gathering {
    /// Receives and stores the body. What does not fit one chunk is held by the manifest, which nothing has yet. To be run in a task of its
    /// own: a client that goes away must not leave a half-done manifest behind.
    ///
    /// # Errors
    /// What the body, the volumes or the filer say. The manifest is given up then.
    pub(crate) async fn run<B>(
        &self,
        manifest: ManifestId,
        chunker: &mut Chunker<B>,
    ) -> Result<Outcome, Failure>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let (sender, receiver) = mpsc::channel(1);
        let failed = CancellationToken::new();
        let receive = async {
            let received = self.receive(chunker, sender, &failed).await;
            // What the storing half still has to do, and giving up the manifest, may take long.
            chunker.forget_open();
            received
        };
        let store = async {
            let (mut storing, mut waiting, mut listed) = (FuturesOrdered::new(), Vec::new(), 0);
            let mut adding = None;
            let going = (&mut storing, &mut waiting, &mut adding, &mut listed);
            let outcome = self.store(manifest, receiver, going).await;
            let mut left: Vec<ChunkRef> = Vec::new();
            if outcome.is_err() {
                failed.cancel();
                left.extend(waiting.drain(..).map(|stored| stored.reference));
                // What is on its way to a volume arrives there, and the filer hears of what is on its way to it.
                let stored = async {
                    while let Some(stored) = storing.next().await {
                        left.extend(stored.ok().map(|stored| stored.reference));
                    }
                };
                let added = async {
                    match adding.take() {
                        Some(adding) => adding.await.unwrap_or_default(),
                        None => 0,
                    }
                };
                listed += tokio::join!(stored, added).1;
            }
            (outcome, listed, left)
        };
        // Both are awaited even when one fails: a reference in flight has an answer before the manifest is given up.
        let (received, (stored, listed, mut left)) = tokio::join!(receive, store);
        let referenced = stored.as_ref().map_or(1, |o| o.referenced);
        let failure = match (received, stored) {
            (Ok(sent), Ok(outcome)) => return Ok(Outcome { sent, stored_bytes: listed, ..outcome }),
            (Err(failure), Ok(outcome)) => {
                left.extend(outcome.single.map(|single| single.reference));
                failure
            }
            (Err(failure), Err(_)) | (Ok(_), Err(failure)) => failure,
        };
        self.discard((referenced > 0).then_some((manifest, listed)), left).await;
        Err(failure)
    }

    async fn receive<B>(
        &self,
        chunker: &mut Chunker<B>,
        sender: mpsc::Sender<Arrived>,
        failed: &CancellationToken,
    ) -> Result<Option<ContentHash>, Failure>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let places = Arc::new(Semaphore::new(UPLOAD_CHUNKS_IN_FLIGHT));
        let mut digest = self.digest.map(WholeDigest::new);
        let (mut received, mut before) = (0, self.before);
        loop {
            let next = tokio::select! {
                biased;
                () = failed.cancelled() => return Ok(None),
                next = chunker.next() => next?,
            };
            let Some(chunk) = next else { break };
            received += chunk.data.len() as u64;
            if received > self.most {
                let text = format!("no more than {} bytes are taken here", self.most - self.before as u64);
                return Err(Failure::new(ErrorCode::TooLarge, text));
            }
            let own = chunk.data.slice(before.min(chunk.data.len())..);
            before -= chunk.data.len() - own.len();
            self.app.meters.received_bytes.increment(own.len() as u64);
            if let Some(digest) = &mut digest {
                digest.update(own).await?;
            }
            let place = tokio::select! {
                () = failed.cancelled() => return Ok(None),
                place = Arc::clone(&places).acquire_owned() => place,
            };
            let place = place.map_err(|_| internal("the upload is over"))?;
            if sender.send(Arrived { chunk, _place: place }).await.is_err() {
                // The storing half has failed and says why.
                return Ok(None);
            }
        }
        match digest {
            Some(digest) => digest.check().await,
            None => Ok(None),
        }
    }

    /// Takes chunks until there are no more. One command adds references at a time; what is stored meanwhile is
    /// gathered for the next, never waited for: a chunk that waits holds memory.
    async fn store<'s>(
        &'s self,
        manifest: ManifestId,
        mut receiver: mpsc::Receiver<Arrived>,
        (storing, waiting, adding, listed): (&mut Storing<'s>, &mut Vec<Stored>, &mut Adding<'s>, &mut u64),
    ) -> Result<Outcome, Failure> {
        let (mut root, mut is_first) = (RootBuilder::new(), true);
        let (mut open, mut referenced, mut offset) = (true, 0u32, 0u64);
        let mut first = None;
        loop {
            if adding.is_none() && self.takes_manifest(waiting, root.chunk_count()) {
                let rest = waiting.split_off(waiting.len().min(REFS_PER_ROW_MAX));
                let batch = std::mem::replace(waiting, rest);
                let bytes: u64 = batch.iter().map(|s| u64::from(s.reference.chunk.size)).sum();
                let count = u32::try_from(batch.len()).map_err(|_| internal("a batch without end"))?;
                *adding = Some(Box::pin(self.add(manifest, referenced, offset, batch)));
                referenced += count;
                offset += bytes;
            }
            tokio::select! {
                added = async { match adding.as_mut() { Some(a) => a.await, None => std::future::pending().await } },
                    if adding.is_some() =>
                {
                    *adding = None;
                    *listed += added?;
                }
                Some(stored) = storing.next(), if !storing.is_empty() => {
                    let stored = stored?;
                    root.push(stored.reference.chunk);
                    first.get_or_insert(stored.reference.chunk);
                    if root.chunk_count() > u64::from(FILE_CHUNKS_MAX) {
                        return Err(Failure::new(ErrorCode::TooLarge, format!("a file may have {FILE_CHUNKS_MAX} chunks")));
                    }
                    waiting.push(stored);
                }
                arrived = receiver.recv(), if open => match arrived {
                    Some(arrived) => {
                        storing.push_back(Box::pin(self.store_one(arrived, is_first)));
                        is_first = false;
                    }
                    None => open = false,
                },
                else => break,
            }
        }
        Ok(Outcome { root, single: waiting.pop(), first, referenced, stored_bytes: *listed, sent: None })
    }

    /// Whether what waits is to be referenced by a manifest now. A file of one chunk needs none; but a first chunk that
    /// waited until a second is there would hold the memory that the second needs, and enough of them stopped each
    /// other for ever. So one that others may come behind waits only where the client has announced that it is the only one.
    fn takes_manifest(&self, waiting: &[Stored], chunks: u64) -> bool {
        let Some(first) = waiting.first() else { return false };
        chunks > 1 || !self.is_alone(first.arrived.chunk.is_cut, &first.reference.chunk)
    }

    /// Whether the first chunk is known to be the only one.
    fn is_alone(&self, is_cut: bool, first: &Chunk) -> bool {
        !is_cut || self.announced == Some(first.size.into())
    }

    async fn store_one(&self, mut arrived: Arrived, is_first: bool) -> Result<Stored, Failure> {
        let data = &arrived.chunk.data;
        let chunk = chunk_of(hash_of(data).await?, data)?;
        let path = self.path.as_deref();
        let place = match is_first && self.is_alone(arrived.chunk.is_cut, &chunk) {
            false => Place::beside(path, chunk.size.into()),
            true if self.is_put => Place::whole(path, &chunk),
            // Of what takes the place of a part of an upload only the filer knows how much that has.
            true => Place::beside(path, 0),
        };
        let reference = own_or_append_at(&self.app, &self.caller, (chunk, place), &mut arrived.chunk).await?;
        Ok(Stored { reference, arrived })
    }

    /// Adds the references of a batch, and gives the bytes that were stored for them. Where a copy is gone, those that relied on one of the
    /// tenant's are appended anew.
    async fn add(
        &self,
        manifest: ManifestId,
        first_number: u32,
        first_offset: u64,
        mut batch: Vec<Stored>,
    ) -> Result<u64, Failure> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let chunks = batch.iter().map(|s| s.reference).collect();
            let references = AddReferences { manifest, first_number, first_offset, chunks };
            let added =
                self.app.deps.filer.add_references(token(&self.caller), &self.session, references).await;
            match added {
                Err(failure) if failure.code == ErrorCode::CopyGone => {
                    let Some(pause) = REPEATS.pause(attempt, self.app.deps.random.as_ref()) else {
                        return Err(failure);
                    };
                    tokio::time::sleep(pause).await;
                    // The first time only what was found; if that was not it, everything.
                    for stored in batch.iter_mut().filter(|s| attempt > 1 || s.reference.new_copy.is_none()) {
                        let full = &mut stored.arrived.chunk;
                        stored.reference = append(&self.app, stored.reference.chunk, full).await?;
                    }
                }
                done => return done.map(|()| stored_for(&batch)),
            }
        }
    }

    /// Tells the filer what was stored for an upload that comes to nothing: the list that it had already, with the bytes that were stored for that, and chunks
    /// that are in none. It has those copies collected that it knows of, and no others.
    pub(crate) async fn discard(&self, listed: Option<(ManifestId, u64)>, mut chunks: Vec<ChunkRef>) {
        chunks.retain(|reference| reference.new_copy.is_some());
        if chunks.is_empty() && listed.is_none() {
            return;
        }
        let (manifest, stored_bytes) = listed.unzip();
        let discard = Discard { manifest, stored_bytes: stored_bytes.unwrap_or_default(), chunks };
        let discarded = self.app.deps.filer.discard(token(&self.caller), &self.session, discard).await;
        if let (Err(_), Some(manifest)) = (discarded, manifest) {
            // Filers of the release before this one know only that.
            self.abandon(manifest).await;
        }
    }

    /// Gives the manifest of an upload up that has no file, or whose file has no need of it: also where an earlier request under the same key had
    /// done it, or another gateway was faster.
    pub(crate) async fn give_up(&self, manifest: ManifestId, outcome: &Outcome, put: &Result<Put, Failure>) {
        if outcome.referenced == 0 {
            return;
        }
        match put {
            Ok(put) if put.entry.manifest == Some(manifest) => {}
            Ok(_) => self.abandon(manifest).await,
            Err(refused) => {
                let bytes = counted(refused, outcome.stored_bytes);
                self.discard(Some((manifest, bytes)), Vec::new()).await;
            }
        }
    }

    /// Gives the manifest up.
    async fn abandon(&self, manifest: ManifestId) {
        let abandoned =
            self.app.deps.filer.abandon_manifest(token(&self.caller), &self.session, manifest).await;
        if let Err(failure) = abandoned {
            // It expires by itself.
            tracing::debug!(code = %failure.code, "an unpublished manifest could not be given up");
        }
    }
}

impl LargeUpload {
    /// `announced`: bytes that the client announced, if it did.
    pub(crate) fn new(
        app: Arc<App>,
        caller: Authenticated,
        ask: PutAsk,
        session: Arc<Session>,
        announced: Option<u64>,
    ) -> Self {
        let (digest, before, most) = (ask.digest.map(Digest::Sha256), 0, FILE_BYTES_MAX);
        let (path, is_put) = (Some(ask.place()), true);
        let gathering = Gathering { app, caller, session, announced, digest, before, most, path, is_put };
        Self { gathering, ask }
    }

    /// Receives and stores the body, then makes the file visible. To be run in a task of its own, as [`Gathering::run`]. Gives what
    /// [`Digest::Wanted`] gave, too.
    ///
    /// # Errors
    /// What the body, the volumes or the filer say.
    pub(crate) async fn run<B>(self, chunker: &mut Chunker<B>) -> Result<(Put, Option<ContentHash>), Failure>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let manifest = ManifestId::from_random(self.gathering.app.deps.random.u128());
        let mut outcome = self.gathering.run(manifest, chunker).await?;
        let put = self.publish(manifest, &mut outcome).await;
        self.gathering.give_up(manifest, &outcome, &put).await;
        Ok((put?, outcome.sent))
    }

    async fn publish(&self, manifest: ManifestId, outcome: &mut Outcome) -> Result<Put, Failure> {
        let Gathering { app, caller, session, .. } = &self.gathering;
        if let Some(single) = outcome.single.take() {
            // Stored already, so the tenant may be found to own it; the copy just appended is named in the command.
            return self.publish_single(single).await;
        }
        let (hash, content) = outcome.content(manifest)?;
        app.deps.filer.put(token(caller), &session.ticket(), self.ask.command(hash), content).await
    }

    async fn publish_single(&self, mut single: Stored) -> Result<Put, Failure> {
        let (chunk, full) = (single.reference.chunk, &mut single.arrived.chunk);
        let Gathering { app, caller, session, .. } = &self.gathering;
        commit(app, caller, &self.ask, chunk, full, session.ticket(), Some(single.reference)).await
    }
}

/// How many of these `bytes` count as refused: those of a request that was at fault. Others come again, or may have been taken.
pub(crate) fn counted(refused: &Failure, bytes: u64) -> u64 {
    if refused.code.remedy() == Remedy::FixRequest { bytes } else { 0 }
}

/// Bytes that were stored for chunks, and not found among what the tenant had.
fn stored_for(chunks: &[Stored]) -> u64 {
    let copies = chunks.iter().filter_map(|stored| stored.reference.new_copy);
    copies.map(|copy| u64::from(copy.stored_bytes)).sum()
}

fn internal(why: &str) -> Failure {
    Failure::new(ErrorCode::Internal, why)
}
