//! The read path: one index lookup, one disk read, and verification of the checksums, key and cookie.
//!
//! The index returns candidate records. There is almost always exactly one, and it is the right needle. For a
//! small range of a large needle, only the block checksums and the requested blocks are read.
//!
//! `io_uring` is not used, because containers forbid it and it needs unsafe code. With `mmap`, a disk error would
//! kill the process, and page faults would block request threads.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};
use hay_common::disk::read_exact_at;
use hay_common::ids::{Cookie, NeedleKey};
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_needle::{
    BLOCK_BYTES, Candidates, NeedleError, NeedleHeader, NeedlePrefix, PREFIX_BYTES_MAX, Slot, prefix_len,
};

use super::error::ReadError;
use super::index::NeedleIndex;
use super::rules::{Rule, is_disabled};
use super::span::Span;
use super::volume::Volume;
use crate::limits::READ_PART_BYTES;

/// A needle's verified data, or a range of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Needle {
    /// The codec given at the append.
    pub codec: u8,
    /// The length of the needle's whole data.
    pub length: u32,
    /// The requested range.
    pub data: Bytes,
}

impl Span {
    /// Resolves the span for a needle of `length` bytes. Callers know the needle's length, so a range beyond
    /// it is an error instead of a short read.
    pub(crate) fn within(self, length: u32) -> Result<Range<usize>, ReadError> {
        let (start, end) = match self {
            Self::From(start) => (start, Some(length)),
            Self::Exact(start, bytes) => (start, start.checked_add(bytes)),
        };
        match end {
            Some(end) if start <= end && end <= length => Ok(start as usize..end as usize),
            _ => Err(ReadError::OutOfRange { span: self, length }),
        }
    }
}

/// Larger records are read on a blocking thread even if cached. This covers one part of a stream, whose length the
/// index may overestimate. Copying and checksumming a part takes less time than sending it.
const INLINE_BYTES_MAX: usize = 3 * RPC_BULK_PART_BYTES / 2;
/// The largest read that polls the page cache repeatedly. Each poll copies the bytes that have arrived so
/// far.
const POLL_BYTES_MAX: usize = 16 << 10;
/// Maximum polls per read, however many reads are waiting. Polling keeps a thread busy, and other services
/// may share the cores.
const POLLS_MAX: u32 = 200;

/// Records up to this size are read into a thread-local buffer, so that only their data needs an allocation.
const SCRATCH_BYTES: usize = 8 << 10;

thread_local! {
    static SCRATCH: RefCell<[u8; SCRATCH_BYTES]> = const { RefCell::new([0; SCRATCH_BYTES]) };
}

/// The index's candidates for a needle, before any record is read.
pub struct Located {
    pub(super) volume: Arc<Volume>,
    pub(super) key: NeedleKey,
    pub(super) cookie: Cookie,
    slots: Candidates,
    length_max: u32,
    /// The end of the volume's records at the time of the lookup. Reads sized by the length bound are clamped
    /// to it.
    pub(super) end: u64,
}

/// A function that reads bytes at a file offset. It returns the length read, which is short only at the end
/// of the records, or `None` if it would block.
pub(super) type ReadFn<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<Option<usize>>;

/// The result of reading one candidate slot.
pub(super) enum Found<T> {
    Needle(T),
    /// Another needle whose name has the same hash.
    DifferentNeedle,
    /// The read would block.
    WouldBlock,
}

impl Found<Needle> {
    fn new(NeedleHeader { codec, length, .. }: NeedleHeader, data: Bytes) -> Self {
        Self::Needle(Needle { codec, length, data })
    }
}

impl Volume {
    /// Returns the candidates from an in-memory index and the end of the records. Returns `None` if the index
    /// is on disk.
    pub(super) fn in_memory_candidates(&self, key: NeedleKey, cookie: Cookie) -> Option<(Candidates, u64)> {
        let name = self.seeds.name(key, cookie);
        let content = self.content.read();
        match &content.index {
            NeedleIndex::Memory(index) => Some((index.candidates(name), content.end)),
            NeedleIndex::Disk(_) => None,
        }
    }

    /// Looks a needle up in an on-disk index.
    pub(super) async fn locate(
        self: Arc<Self>,
        key: NeedleKey,
        cookie: Cookie,
    ) -> Result<Located, ReadError> {
        let (shared_volume, volume) = (self.clone(), self.id);
        let lookup = move || {
            let failed = |source| ReadError::Io { volume, offset: 0, source };
            let slots = shared_volume.slots(key, cookie).map_err(failed)?;
            Ok((slots, shared_volume.content.read().end))
        };
        let (slots, end) = self.blocking(lookup).await?;
        Located::new(self, key, cookie, slots, end)
    }

    fn absent(&self) -> ReadError {
        match self.state.load().incomplete {
            true => ReadError::Lost(self.id),
            false => ReadError::Absent(self.id),
        }
    }

    fn io_failure(&self, slot: Slot, error: io::Error) -> ReadError {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => self.corrupt(slot, "the file ends inside the record".to_owned()),
            _ => ReadError::Io { volume: self.id, offset: slot.offset, source: error },
        }
    }

    pub(super) fn corrupt(&self, slot: Slot, reason: String) -> ReadError {
        ReadError::Corrupt { volume: self.id, offset: slot.offset, reason }
    }

    /// Reads `len` bytes from offset `from` of the record, or fewer at the end of the volume's records.
    pub(super) fn fetch(
        &self,
        slot: Slot,
        from: usize,
        len: usize,
        read_fn: ReadFn<'_>,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        let mut bytes = vec![0; len];
        let read = self.fetch_into(slot, from, &mut bytes, read_fn)?.map(|read| read.len());
        Ok(read.map(|len| {
            bytes.truncate(len);
            bytes
        }))
    }

    /// Like `fetch`, into an existing buffer.
    fn fetch_into<'a>(
        &self,
        slot: Slot,
        from: usize,
        bytes: &'a mut [u8],
        read_fn: ReadFn<'_>,
    ) -> Result<Option<&'a [u8]>, ReadError> {
        let read = read_fn(bytes, slot.offset + from as u64).map_err(|error| self.io_failure(slot, error))?;
        Ok(read.map(|read| bytes.get(..read).unwrap_or_default()))
    }

    /// Decodes the header and checksums of the record at `slot`. Returns `None` if it belongs to another
    /// needle.
    pub(super) fn prefix<'a>(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        bytes: &'a [u8],
    ) -> Result<Option<NeedlePrefix<'a>>, ReadError> {
        let name = match is_disabled(Rule::NameCompared) {
            true => self.name_at(slot).ok().flatten().unwrap_or(name),
            false => name,
        };
        match NeedlePrefix::decode(bytes, self.seeds, slot.offset, name.0, name.1) {
            Ok(prefix) => Ok(Some(prefix)),
            Err(NeedleError::DifferentNeedle) => Ok(None),
            Err(error) => Err(self.corrupt(slot, error.to_string())),
        }
    }

    fn get(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        span: Span,
        read_fn: ReadFn<'_>,
    ) -> Result<Found<Needle>, ReadError> {
        if !span.reads_whole_record(slot.length_max) {
            return self.get_blocks(slot, name, span, read_fn);
        }
        let len = prefix_len(slot.length_max) + slot.length_max as usize;
        if len > SCRATCH_BYTES {
            let Some(bytes) = self.fetch(slot, 0, len, read_fn)? else { return Ok(Found::WouldBlock) };
            let found = self.verify_record(slot, name, span, &bytes)?;
            return Ok(found
                .map_or(Found::DifferentNeedle, |(needle, range)| Found::new(needle, part(bytes, range))));
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let target = scratch.get_mut(..len).unwrap_or_default();
            let Some(bytes) = self.fetch_into(slot, 0, target, read_fn)? else {
                return Ok(Found::WouldBlock);
            };
            let found = self.verify_record(slot, name, span, bytes)?;
            let copied = |range| Bytes::copy_from_slice(bytes.get(range).unwrap_or_default());
            Ok(found.map_or(Found::DifferentNeedle, |(needle, range)| Found::new(needle, copied(range))))
        })
    }

    /// Verifies a whole record and returns the position of `span` within `bytes`. Returns `None` if it
    /// belongs to another needle.
    fn verify_record(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        span: Span,
        bytes: &[u8],
    ) -> Result<Option<(NeedleHeader, Range<usize>)>, ReadError> {
        let Some(prefix) = self.prefix(slot, name, bytes)? else { return Ok(None) };
        let length = prefix.needle.length;
        let range = span.within(length)?;
        if !is_disabled(Rule::ChecksumCompared) {
            prefix.data(bytes).map_err(|error| self.corrupt(slot, error.to_string()))?;
        }
        let start = prefix_len(length);
        Ok(Some((prefix.needle, start + range.start..start + range.end)))
    }

    /// Reads a small range of a large needle.
    fn get_blocks(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        span: Span,
        read_fn: ReadFn<'_>,
    ) -> Result<Found<Needle>, ReadError> {
        let Some(bytes) = self.fetch(slot, 0, PREFIX_BYTES_MAX, read_fn)? else {
            return Ok(Found::WouldBlock);
        };
        let Some(prefix) = self.prefix(slot, name, &bytes)? else { return Ok(Found::DifferentNeedle) };
        let range = span.within(prefix.needle.length)?;
        let data = self.blocks(slot, &prefix, range, read_fn)?;
        Ok(data.map_or(Found::WouldBlock, |data| Found::new(prefix.needle, data)))
    }

    /// Reads and verifies the blocks that contain `range`, and returns that range.
    pub(super) fn blocks(
        &self,
        slot: Slot,
        prefix: &NeedlePrefix<'_>,
        range: Range<usize>,
        read_fn: ReadFn<'_>,
    ) -> Result<Option<Bytes>, ReadError> {
        let length = prefix.needle.length;
        let first = range.start / BLOCK_BYTES;
        let start = first * BLOCK_BYTES;
        let end = range.end.next_multiple_of(BLOCK_BYTES).min(length as usize);
        let buffers = &self.shared.buffers;
        // Only full-size parts use pooled buffers. Others are allocated exactly, to match the budget reserved
        // for them.
        let is_part = end - start == READ_PART_BYTES;
        let mut buffer = if is_part { buffers.filled() } else { vec![0; end - start] };
        let target = buffer.get_mut(..end - start).unwrap_or_default();
        let Some(bytes) = self.fetch_into(slot, prefix_len(length) + start, target, read_fn)? else {
            buffers.give(buffer);
            return Ok(None);
        };
        let is_intact = prefix.checksums.verify(first, bytes) || is_disabled(Rule::BlockChecksumCompared);
        if bytes.len() != end - start || !is_intact {
            return Err(self.corrupt(slot, NeedleError::Data.to_string()));
        }
        let range = range.start - start..range.end - start;
        Ok(Some(if is_part { buffers.lend(buffer, range) } else { part(buffer, range) }))
    }

    /// A non-blocking [`ReadFn`] for records that end at `end`.
    pub(super) fn cached(&self, bytes: &mut [u8], at: u64, end: u64) -> io::Result<Option<usize>> {
        let bytes = clamp_to_end(bytes, at, end);
        let len = bytes.len();
        // The kernel may return only the cached part, which counts as a miss.
        let read = self.data.try_read_cached(bytes, at)?;
        Ok(read.filter(|read| *read == len || is_disabled(Rule::PartialCacheHitIgnored)))
    }

    /// A blocking [`ReadFn`] for records that end at `end`.
    pub(super) fn uncached(&self, bytes: &mut [u8], at: u64, end: u64) -> io::Result<Option<usize>> {
        let bytes = clamp_to_end(bytes, at, end);
        read_exact_at(self.data.as_ref(), bytes, at).map(|()| Some(bytes.len()))
    }

    /// Runs `work` on a blocking thread. It allocates its own buffers, so that reads waiting for a thread
    /// hold no memory.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let permit = self.shared.reads.clone().acquire_owned().await.map_err(|_| ReadError::Closing)?;
        let done = hay_blocking::blocking(self.shared.disk.as_ref(), move || {
            // The closure holds the permit, because the caller may cancel.
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| ReadError::Closing)?
    }
}

/// Shortens the buffer so that a read at `at` does not pass `end`.
fn clamp_to_end(bytes: &mut [u8], at: u64, end: u64) -> &mut [u8] {
    let len = bytes.len().min(end.saturating_sub(at) as usize);
    bytes.get_mut(..len).unwrap_or_default()
}

/// Returns a range of the buffer. A small range is copied, so that it does not keep a large buffer alive.
fn part(mut bytes: Vec<u8>, range: Range<usize>) -> Bytes {
    match bytes.get(range.clone()) {
        Some(slice) if slice.len() < bytes.len() / 2 => Bytes::copy_from_slice(slice),
        _ => {
            // Trim in place: slicing would allocate a shared reference count.
            bytes.truncate(range.end);
            let mut bytes = Bytes::from(bytes);
            bytes.advance(range.start);
            bytes
        }
    }
}

impl Located {
    /// Takes the index's candidates and the end of the records at the time of the lookup.
    ///
    /// # Errors
    /// Returns `Absent` or `Lost` if there are no candidates.
    pub(super) fn new(
        volume: Arc<Volume>,
        key: NeedleKey,
        cookie: Cookie,
        slots: Candidates,
        end: u64,
    ) -> Result<Self, ReadError> {
        let length_max = slots.length_max().ok_or_else(|| volume.absent())?;
        Ok(Self { volume, key, cookie, slots, length_max, end })
    }

    /// Upper bound on the needle's data length.
    pub fn length_max(&self) -> u32 {
        self.length_max
    }

    /// Upper bound on the memory needed to read `span`.
    pub fn buffer_bytes(&self, span: Span) -> usize {
        match span.reads_whole_record(self.length_max) {
            true => prefix_len(self.length_max) + self.length_max as usize,
            false => PREFIX_BYTES_MAX + span.blocks_bytes(self.length_max),
        }
    }

    /// Reads and verifies `span` of the needle.
    pub async fn read(self, span: Span) -> Result<Needle, ReadError> {
        let (bytes, name) = (self.buffer_bytes(span), (self.key, self.cookie));
        let get = move |volume: &Volume, slot, read_fn: ReadFn<'_>| volume.get(slot, name, span, read_fn);
        match self.slots.peek().map(|slot| self.try_cached(slot, bytes, &get)) {
            // The fast path: the first candidate is cached and correct.
            Some(Ok(Found::Needle(needle))) => {
                self.volume.record_read_metrics(&needle);
                Ok(needle)
            }
            // Box the rare path, because a future is as large as its largest state and gets moved.
            first => Box::pin(self.read_slow(bytes, get, first)).await,
        }
    }

    /// The slow path of `read`. `first` is the result of the first attempt.
    async fn read_slow(
        self,
        bytes: usize,
        get: impl Fn(&Volume, Slot, ReadFn<'_>) -> Result<Found<Needle>, ReadError> + Clone + Send + 'static,
        first: Option<Result<Found<Needle>, ReadError>>,
    ) -> Result<Needle, ReadError> {
        let read = self.search(bytes, get, first).await;
        match &read {
            Ok(needle) => self.volume.record_read_metrics(needle),
            Err(error) => self.volume.read_failed(error),
        }
        read
    }

    /// Reads a slot without blocking. Returns `WouldBlock` if it is not cached or is too large.
    fn try_cached<T>(
        &self,
        slot: Slot,
        bytes: usize,
        get: &impl Fn(&Volume, Slot, ReadFn<'_>) -> Result<Found<T>, ReadError>,
    ) -> Result<Found<T>, ReadError> {
        if bytes > INLINE_BYTES_MAX {
            return Ok(Found::WouldBlock);
        }
        let found = get(&self.volume, slot, &|bytes, at| self.volume.cached(bytes, at, self.end));
        if !matches!(found, Ok(Found::WouldBlock)) {
            self.volume.shared.metrics.reads_cached.increment(1);
        }
        found
    }

    /// Returns the first candidate that is this needle and is intact, waiting for the disk if necessary.
    /// `bytes` is the size of one read. `first` is the result of an earlier attempt on the first candidate,
    /// if any.
    pub(super) async fn search<T: Send + 'static>(
        &self,
        bytes: usize,
        get: impl Fn(&Volume, Slot, ReadFn<'_>) -> Result<Found<T>, ReadError> + Clone + Send + 'static,
        mut first: Option<Result<Found<T>, ReadError>>,
    ) -> Result<T, ReadError> {
        let mut failed = None;
        for slot in self.slots.clone() {
            let mut found = first.take().unwrap_or_else(|| self.try_cached(slot, bytes, &get));
            if matches!(found, Ok(Found::WouldBlock)) {
                found = self.read_uncached(bytes, slot, get.clone()).await;
            }
            match found {
                Ok(Found::Needle(found)) => return Ok(found),
                Ok(Found::DifferentNeedle | Found::WouldBlock) => {}
                Err(error) => {
                    self.volume.verify_after_error(&error).await;
                    failed = failed.or(Some(error));
                }
            }
        }
        // A corrupt record could be this needle or another with the same hash, so report the error instead of
        // absence.
        Err(failed.unwrap_or_else(|| self.volume.absent()))
    }

    /// Reads a slot that is not cached, by polling or on a blocking thread.
    async fn read_uncached<T: Send + 'static>(
        &self,
        bytes: usize,
        slot: Slot,
        get: impl Fn(&Volume, Slot, ReadFn<'_>) -> Result<Found<T>, ReadError> + Send + 'static,
    ) -> Result<Found<T>, ReadError> {
        let (volume, shared, end) = (&self.volume, &self.volume.shared, self.end);
        let started_at = shared.clock.monotonic();
        let wait = shared.polls.wait();
        // Polling has no effect on a simulated disk.
        let mut polls = bytes <= POLL_BYTES_MAX && shared.disk.simulated_latency().is_none() && wait.polls();
        let (mut found, mut polls_left) = (Ok(Found::WouldBlock), POLLS_MAX);
        while polls {
            tokio::task::yield_now().await;
            found = get(volume, slot, &|bytes, at| volume.cached(bytes, at, end));
            polls_left -= 1;
            // A late result counts as a failure, because a thread would have been as fast.
            let is_late =
                polls_left == 0 || wait.is_late(shared.clock.monotonic().saturating_sub(started_at));
            let is_ready = !matches!(found, Ok(Found::WouldBlock));
            polls = !is_ready && !is_late;
            if !polls {
                wait.record_poll(!is_late);
            }
        }
        if matches!(found, Ok(Found::WouldBlock)) {
            let shared_volume = volume.clone();
            let read = move || get(&shared_volume, slot, &|bytes, at| shared_volume.uncached(bytes, at, end));
            found = volume.blocking(read).await;
        }
        shared.metrics.read_seconds.record(shared.clock.monotonic().saturating_sub(started_at));
        found
    }
}

impl Volume {
    fn record_read_metrics(&self, needle: &Needle) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.shared.metrics.reads.increment(1);
        self.shared.metrics.read_bytes.increment(needle.data.len() as u64);
    }

    fn read_failed(&self, error: &ReadError) {
        match error {
            ReadError::Corrupt { offset, reason, .. } => {
                self.shared.metrics.corrupt.increment(1);
                tracing::error!(volume = %self.id, offset, reason, "corrupt needle read");
            }
            error => tracing::warn!(volume = %self.id, %error, "read failed"),
        }
    }
}
