//! Streams a download that is too large for one small buffer. A task reads ahead while the connection sends.
//!
//! How far it reads ahead depends on the client's [`Speed`], so that a slow client holds nothing that others need:
//!
//! | Client | Reads | Memory |
//! |---|---|---|
//! | fast | several parts ahead, and into the next chunk | the shared budget, for which it waits briefly |
//! | uncertain | one part, when the connection asks for it | the shared budget, if it is free |
//! | slow | one small piece, when the connection asks for it | its own |
//!
//! Each part (the data of one RPC message) is charged to the shared budget until the connection has written
//! it. A volume server accounts for a needle's memory only while the read stream is open, so the stream stays
//! open until its last part is written.
//!
//! The gateway measures how fast each client takes its response. `TCP_NOTSENT_LOWAT` keeps the kernel from hiding that
//! behind several MiB of buffer.
//!
//! Long reads from one volume server share flow-control windows of 4 MiB per stream and 32 MiB in total, which eight
//! stalled downloads could fill. The gateway therefore closes a stream when its consumer stalls, and before it waits
//! for memory.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ManifestId;
use hay_common::limits::{REFS_PER_ROW_MAX, RPC_BULK_PART_BYTES};
use hay_common::model::LocatedChunk;
use tokio::sync::Notify;
use tokio::sync::mpsc::{self, Permit};

use super::downloader::{Downloader, FileRef};
use super::path::ReadPath;
use super::plan::Plan;
use super::prefetch::PrefetchedPages;
use super::producer::{PartStream, StreamItem, spawn_producer};
use super::reader::{DownloadContext, Reader};
use crate::admission::Admission;
use crate::admission::pace::Speed;
use crate::identity::auth::Authenticated;
use crate::limits::{DOWNLOAD_PIECE_BYTES, DOWNLOAD_PREFETCH_BYTES};
use crate::memory::downloads::{PartMemory, attach_guard};

/// How long a client has to consume a part in transit memory, the short-term pool that is used when the
/// read-ahead pool is full. The remainder is dropped and read again later.
const TRANSIT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a fast download waits for memory, before it continues in small pieces.
const MEMORY_TIMEOUT: Duration = Duration::from_millis(200);
/// The number of small pieces after which it waits again.
const PIECES_BETWEEN_WAITS: u32 = 64;

/// The reader of a download's queue.
struct Consumer {
    sender: mpsc::Sender<StreamItem>,
    /// Notified when the consumer finds the queue empty.
    demand: Arc<Notify>,
    admission: Arc<Admission>,
    has_data: bool,
    /// Whether a consumer that counted as fast has stalled, and has not asked for more since.
    has_stalled: bool,
    /// Pieces to send before the download waits for memory again.
    pieces_until_wait: u32,
}

impl Consumer {
    /// Waits until the next part should be read, and returns the speed for which it should be sized.
    async fn ready(&mut self, reader: &mut Reader<'_, impl Downloader>) -> Speed {
        let mut speed = self.admission.read_speed();
        if speed == Speed::Fast {
            reader.wait_for_receiver(&self.sender, &mut self.has_stalled).await;
            speed = self.admission.read_speed();
        }
        if self.has_data && speed != Speed::Fast {
            reader.limit_parts(Some(RPC_BULK_PART_BYTES));
            self.demand.notified().await;
            // A notification can predate the last piece.
            while self.sender.capacity() < self.sender.max_capacity() {
                self.demand.notified().await;
            }
            self.has_stalled = false;
        }
        self.has_data = true;
        self.admission.read_speed()
    }
}

/// A download in progress.
pub(crate) struct Download<C = Authenticated> {
    pub(crate) reads: Arc<ReadPath>,
    pub(crate) caller: C,
    pub(crate) source: FileRef,
    pub(crate) plan: Plan,
}

impl<C: Downloader> Download<C> {
    /// Starts reading and waits for the first bytes, so that an immediate failure becomes an error response
    /// instead of an aborted body.
    ///
    /// # Errors
    /// Returns the error of the first read.
    pub(crate) async fn start(self) -> Result<PartStream, Failure> {
        let Self { reads, caller, source, plan } = self;
        let context = Arc::new(DownloadContext { reads, caller, source });
        // The extra slot is for the part being read.
        let depth = (DOWNLOAD_PREFETCH_BYTES / RPC_BULK_PART_BYTES).max(1) + 1;
        let demand = Arc::new(Notify::new());
        let run = |sender| {
            let (demand, admission) = (Arc::clone(&demand), Admission::current());
            let consumer = Consumer {
                sender,
                demand,
                admission,
                has_data: false,
                has_stalled: false,
                pieces_until_wait: 0,
            };
            context.run(plan, consumer)
        };
        let mut pieces = spawn_producer(depth, run).await?;
        Ok(Box::pin(stream::poll_fn(move |cx| {
            let poll = pieces.poll_next_unpin(cx);
            if poll.is_pending() {
                demand.notify_one();
            }
            poll
        })))
    }
}

impl<C: Downloader> DownloadContext<C> {
    async fn run(self: Arc<Self>, mut plan: Plan, mut consumer: Consumer) -> Result<(), Failure> {
        let mut prefetch = PrefetchedPages::default();
        let mut successor = None;
        loop {
            if let Some(number) = plan.missing() {
                plan.extend(self.fetch_chunks(number, &mut prefetch).await?);
            }
            let next = plan.next().map_err(|gap| Failure::new(ErrorCode::Corrupt, gap.to_string()))?;
            let Some(range) = next else { return Ok(()) };
            let weight = self.caller.read_weight(&self.reads).await;
            let mut reader = successor.unwrap_or_else(|| self.reader(range, weight));
            reader.set_successor(plan.peek().map(|range| self.reader(range, weight)));
            let is_connected = {
                let mut sending = pin!(self.send_chunk(&mut reader, &mut consumer));
                tokio::select! {
                    biased;
                    () = self.prefetch_page(&plan, &mut prefetch) => sending.await,
                    // Prefetching can wait: an unresponsive filer must not delay chunks that are already known.
                    sent = &mut sending => sent,
                }
            };
            if !is_connected? {
                return Ok(());
            }
            successor = reader.into_successor();
        }
    }

    async fn fetch_chunks(
        &self,
        number: u32,
        prefetch: &mut PrefetchedPages,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        let Some(manifest) = self.source.manifest else {
            return Err(Failure::new(ErrorCode::Corrupt, "the file's chunks do not cover its size"));
        };
        let chunks = match (self.page(manifest, number).await, prefetch.take(number)) {
            // The file was deleted or replaced during the download. A loss of access would give a different
            // error.
            (Err(failure), Some(prefetched))
                if failure.code == ErrorCode::NotFound
                    && prefetch.is_within_grace_period(self.reads.deps.clock.monotonic()) =>
            {
                prefetched
            }
            (page, _) => page?,
        };
        if chunks.first().is_none_or(|c| c.number != number) {
            return Err(Failure::new(
                ErrorCode::Corrupt,
                format!("the chunk list of the file ends before chunk {number}"),
            ));
        }
        Ok(chunks)
    }

    async fn page(&self, manifest: ManifestId, number: u32) -> Result<Vec<LocatedChunk>, Failure> {
        let count = u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX);
        self.caller.read_manifest(&self.reads, manifest, number, count).await
    }

    /// Prefetches one manifest page, if there is one and the budget allows. Errors are ignored until the page
    /// is needed.
    async fn prefetch_page(&self, plan: &Plan, prefetch: &mut PrefetchedPages) {
        let (Some(manifest), Some(number)) = (self.source.manifest, prefetch.next_to_fetch(plan)) else {
            return;
        };
        let Some(permit) = self.reads.downloads.try_reserve_chunks(REFS_PER_ROW_MAX) else { return };
        if let Ok(chunks) = self.page(manifest, number).await
            && chunks.first().is_some_and(|c| c.number == number)
        {
            prefetch.push(chunks, permit);
        }
    }

    /// Sends one chunk range. Returns false if the client has disconnected.
    async fn send_chunk(
        self: &Arc<Self>,
        reader: &mut Reader<'_, C>,
        consumer: &mut Consumer,
    ) -> Result<bool, Failure> {
        reader.finish_opening().await;
        while reader.remaining() > 0 {
            // Wait for the client before reserving memory, so that a stalled client holds none.
            let speed = consumer.ready(reader).await;
            let memory = self.reserve(reader, speed, consumer).await;
            if speed == Speed::Fast && matches!(memory, Some(PartMemory::ReadAhead(_))) {
                reader.read_ahead(self);
            }
            let sender = &consumer.sender;
            let Ok(slot) = sender.reserve().await else { return Ok(false) };
            let Some(part) = reader.next().await? else { break };
            match memory {
                None => {
                    let piece = self.reads.downloads.count_piece(part.len());
                    slot.send(Ok(attach_guard(part, piece)));
                }
                Some(PartMemory::ReadAhead(mut reservation)) => {
                    reservation.shrink(part.len());
                    let read_stream = if reader.remaining() == 0 { reader.take_stream() } else { None };
                    slot.send(Ok(attach_guard(part, (reservation, read_stream))));
                }
                Some(PartMemory::Transit(reservation)) => {
                    let Some(sent) = self.send_copied(&part, slot, sender).await else { return Ok(false) };
                    reader.rewind(part.len() - sent);
                    drop(reservation);
                }
            }
        }
        Ok(true)
    }

    /// Reserves memory for the next part, and sizes the reader's part accordingly. Without a reservation, the part
    /// is one small piece.
    async fn reserve(
        &self,
        reader: &mut Reader<'_, C>,
        speed: Speed,
        consumer: &mut Consumer,
    ) -> Option<PartMemory> {
        if let Some(reservation) = reader.take_early_memory() {
            return Some(PartMemory::ReadAhead(reservation));
        }
        let downloads = &self.reads.downloads;
        let mut memory = None;
        if speed == Speed::Fast && consumer.pieces_until_wait == 0 {
            memory = tokio::time::timeout(MEMORY_TIMEOUT, reader.reserve()).await.ok();
            consumer.pieces_until_wait = if memory.is_some() { 0 } else { PIECES_BETWEEN_WAITS };
        } else if speed != Speed::Slow || (downloads.is_plentiful() && reader.is_cold().await) {
            // Spare memory saves even a slow client many requests to a bucket.
            memory = downloads.try_read_ahead(reader.memory_needed()).map(PartMemory::ReadAhead);
            consumer.pieces_until_wait = consumer.pieces_until_wait.saturating_sub(1);
        }
        reader.limit_parts(match memory {
            None => Some(DOWNLOAD_PIECE_BYTES),
            // Streams share a connection, which a few stalled ones would block.
            Some(_) if speed != Speed::Fast => Some(RPC_BULK_PART_BYTES),
            Some(_) => None,
        });
        memory
    }

    /// Sends as much of a part as the client consumes within [`TRANSIT_TIMEOUT`]. Pieces are copied, because
    /// a slice would keep the whole part in memory. Returns the number of bytes sent, or `None` if the client
    /// has disconnected.
    async fn send_copied(
        &self,
        part: &Bytes,
        slot: Permit<'_, StreamItem>,
        sender: &mpsc::Sender<StreamItem>,
    ) -> Option<usize> {
        let mut deadline = pin!(tokio::time::sleep(TRANSIT_TIMEOUT));
        let (mut slot, mut rest) = (slot, part.clone());
        loop {
            let piece = rest.split_to(rest.len().min(DOWNLOAD_PIECE_BYTES));
            let reservation = self.reads.downloads.count_piece(piece.len());
            slot.send(Ok(attach_guard(Bytes::copy_from_slice(&piece), reservation)));
            if rest.is_empty() {
                return Some(part.len());
            }
            slot = tokio::select! {
                biased;
                next = sender.reserve() => next.ok()?,
                () = &mut deadline => return Some(part.len() - rest.len()),
            };
        }
    }
}
