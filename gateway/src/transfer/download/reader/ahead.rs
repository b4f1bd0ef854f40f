//! Reads that start before their turn, so that round trips and decoding overlap: the following parts of a
//! compressed or encrypted chunk, and the opening of the next chunk.
//!
//! An early read takes only spare memory, and is discarded when the download waits for memory, or its client slows
//! down. It makes one attempt. The [`Reader`] recovers from a failure when it reaches those bytes.
//!
//! Each read is a task. A future that nobody polls could keep a codec thread's permit, or block a fill of the cache.
//!
//! An early read starts only if a third of the read-ahead memory stays free, so early streams cannot fill a
//! connection's window. After a discard, no more start until the next chunk, which limits the repeated work. A
//! discarded part is read again, and so counts twice towards its heat.
//!
//! Early reads stay within the requested range, and within the page of the chunk list for which the filer has checked
//! access.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use hay_cluster_client::volume::Parts;
use hay_common::codec::Frames;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_common::model::Codec;
use tokio_util::task::AbortOnDropHandle;

use super::{Reader, read_stream};
use crate::limits::{DOWNLOAD_EARLY_PARTS_MAX, DOWNLOAD_EARLY_STREAM_BYTES, DOWNLOAD_EARLY_TABLE_BYTES};
use crate::memory::downloads::Reservation;
use crate::transfer::download::cache::CachedNeedle;
use crate::transfer::download::downloader::{Downloader, FileRef};
use crate::transfer::download::path::ReadPath;
use crate::transfer::download::plan::ChunkSlice;
use crate::transfer::download::producer::spawn_in_request;

/// What the tasks of one download share.
pub(crate) struct DownloadContext<C> {
    pub(crate) reads: Arc<ReadPath>,
    pub(crate) caller: C,
    pub(crate) source: FileRef,
}

impl<C: Downloader> DownloadContext<C> {
    pub(crate) fn reader(&self, range: ChunkSlice, weight: u32) -> Reader<'_, C> {
        Reader::new(&self.reads, &self.caller, &self.source, range).with_weight(weight)
    }
}

/// The early reads of one chunk.
#[derive(Default)]
pub(super) struct EarlyReads {
    /// Stays set, so that an opening that failed or was discarded is not repeated.
    has_begun_opening: bool,
    opening: Option<AbortOnDropHandle<Opened>>,
    /// Consecutive parts, beginning with the reader's next part or the one after it.
    parts: VecDeque<EarlyPart>,
}

struct EarlyPart {
    range: Range<u32>,
    task: AbortOnDropHandle<Result<Bytes, Failure>>,
    /// `None` once the download has taken it, to send the part.
    memory: Option<Reservation>,
}

/// The fields of a [`Reader`] that opening its chunk sets.
struct Opened {
    cached: Option<Weak<CachedNeedle>>,
    frames: Option<Frames>,
    stream: Option<Parts>,
    _memory: Reservation,
}

impl<C: Downloader> Reader<'_, C> {
    /// Sets the reader of the next chunk, which [`Self::read_ahead`] may start.
    pub(crate) fn set_successor(&mut self, successor: Option<Self>) {
        self.successor = successor.map(Box::new);
    }

    pub(crate) fn into_successor(self) -> Option<Self> {
        self.successor.map(|successor| *successor)
    }

    /// Starts the reads that follow the next part, as far as memory is spare.
    pub(crate) fn read_ahead(&mut self, context: &Arc<DownloadContext<C>>) {
        if self.fetch_by_part || self.replica_index > 0 {
            return;
        }
        let free_slots = match self.early_part_end(self.range.start) {
            Some(end) => self.start_parts(context, end, DOWNLOAD_EARLY_PARTS_MAX),
            None => 0,
        };
        // A stream can hold a volume server's memory, so it must not overtake a read that is needed first.
        let is_stream_ending =
            self.stream.is_some() && self.remaining() as usize <= DOWNLOAD_EARLY_STREAM_BYTES;
        let Some(successor) = &mut self.successor else { return };
        if successor.range.located.copy.codec != Codec::PLAIN {
            successor.start_opening(context, DOWNLOAD_EARLY_TABLE_BYTES);
            successor.poll_opening();
            successor.start_parts(context, successor.range.start, free_slots);
        } else if is_stream_ending {
            // The first part is taken out of the window when the stream opens.
            let unread_bytes =
                (DOWNLOAD_EARLY_STREAM_BYTES + RPC_BULK_PART_BYTES).min(successor.remaining() as usize);
            successor.start_opening(context, unread_bytes);
        }
    }

    /// Keeps up to `slots` parts started from offset `from`. Returns the slots that are left for the next chunk.
    fn start_parts(&mut self, context: &Arc<DownloadContext<C>>, from: u32, slots: usize) -> usize {
        let started = self.early.parts.iter().filter(|part| part.range.start >= from).count();
        for slot in started..slots {
            let start = self.early.parts.back().map_or(from, |part| part.range.end);
            if start >= self.range.end {
                return slots - slot;
            }
            let Some(part) = self.start_part(context, start) else { break };
            self.early.parts.push_back(part);
        }
        0
    }

    fn start_part(&self, context: &Arc<DownloadContext<C>>, start: u32) -> Option<EarlyPart> {
        let end = self.early_part_end(start)?;
        let memory = self.reads.downloads.try_spare(self.memory_needed().min(RPC_BULK_PART_BYTES))?;
        let context = Arc::clone(context);
        let range = ChunkSlice { located: self.range.located.clone(), start, end };
        let weight = self.weight;
        let cached = self.cached.clone();
        let frames = self.frames.clone();
        let task = spawn_in_request(async move {
            let mut reader = Reader { cached, frames, ..context.reader(range, weight) };
            reader.try_whole().await
        });
        Some(EarlyPart { range: start..end, task, memory: Some(memory) })
    }

    /// Returns the end of the part at `start`, or `None` if the chunk is plain or not yet open.
    fn early_part_end(&self, start: u32) -> Option<u32> {
        let codec = self.range.located.copy.codec;
        // If each part asked the cache, one download would count as repeated reads.
        if codec == Codec::PLAIN || self.cached.is_none() {
            return None;
        }
        if codec.inner() == Codec::PLAIN {
            return Some(self.encrypted_part_end(start));
        }
        let part = self.frames.as_ref()?.part(start..self.range.end, self.part_bytes() as usize);
        Some(part.content.end)
    }

    /// Takes the memory of the next part, if that part was started early.
    pub(crate) fn take_early_memory(&mut self) -> Option<Reservation> {
        self.early.parts.front_mut()?.memory.take()
    }

    /// Waits for the next part, if it was started early.
    pub(super) async fn take_early_part(&mut self) -> Option<Result<Bytes, Failure>> {
        if self.early.parts.front()?.range.start != self.range.start {
            return None;
        }
        let part = self.early.parts.pop_front()?;
        let task_failed = |_| Err(Failure::new(ErrorCode::Internal, "the task that reads a chunk failed"));
        Some(part.task.await.unwrap_or_else(task_failed))
    }

    fn start_opening(&mut self, context: &Arc<DownloadContext<C>>, memory_bytes: usize) {
        if self.early.has_begun_opening {
            return;
        }
        let Some(memory) = self.reads.downloads.try_spare(memory_bytes) else { return };
        let context = Arc::clone(context);
        let range = self.range.clone();
        let weight = self.weight;
        self.early.has_begun_opening = true;
        self.early.opening = Some(spawn_in_request(async move {
            let mut reader = context.reader(range, weight);
            if let Err(failure) = reader.open().await {
                tracing::debug!(code = %failure.code, "cannot open chunk early");
            }
            Opened { cached: reader.cached, frames: reader.frames, stream: reader.stream, _memory: memory }
        }));
    }

    /// Asks the read cache, and then reads the frame table of a compressed chunk or opens the stream of a plain one.
    async fn open(&mut self) -> Result<(), Failure> {
        let range = self.needle_range(self.range.start..self.range.end)?;
        let is_cached = self.cached_needle().await.is_some();
        let codec = self.range.located.copy.codec;
        if codec.inner() == Codec::ZSTD {
            self.frames = Some(self.read_frames().await?);
        } else if codec == Codec::PLAIN && !is_cached {
            self.stream = Some(read_stream(self.reads, self.volumes(), range).await?);
        }
        Ok(())
    }

    /// Waits for the chunk's early opening, if there is one. This must precede the first read.
    pub(crate) async fn finish_opening(&mut self) {
        let Some(task) = &mut self.early.opening else { return };
        let opened = task.await.ok();
        self.early.opening = None;
        if let Some(opened) = opened {
            self.cached = opened.cached;
            self.frames = opened.frames;
            self.stream = opened.stream;
        }
    }

    fn poll_opening(&mut self) {
        self.finish_opening().now_or_never();
    }

    /// Whether a stream or an early read is open, for this chunk or the next.
    pub(super) fn has_open_reads(&self) -> bool {
        self.stream.is_some()
            || self.early.opening.is_some()
            || !self.early.parts.is_empty()
            || self.successor.as_ref().is_some_and(|successor| successor.has_open_reads())
    }

    /// Closes the streams and discards the early reads, of this chunk and the next.
    pub(super) fn close_reads(&mut self) {
        self.poll_opening();
        if self.early.opening.take().is_some() {
            // Its task may have asked the cache, which would take a second question for a repeated read.
            self.cached = Some(Weak::new());
        }
        self.early.parts.clear();
        if self.stream.take().is_some() {
            // The volume server has already counted the whole range for tiering.
            self.weight = 0;
        }
        if let Some(successor) = &mut self.successor {
            successor.close_reads();
        }
    }
}
