//! The read path: one index lookup, one disk read, and verification of the checksums, key and cookie.
//!
//! The index returns candidate records. There is almost always exactly one, and it is the right needle. For a
//! small range of a large needle, only the block checksums and the requested blocks are read.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};
use hay_common::disk::read_exact_at;
use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{
    BLOCK_BYTES, Candidates, FRONT_BYTES_MAX, Front, NeedleError, NeedleHeader, Slot, front_len,
};

use super::error::ReadError;
use super::index::NeedleIndex;
use super::rules::{Rule, is_broken};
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

/// A range of a needle's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span {
    /// From this offset to the end.
    From(u32),
    /// An offset and a length. The whole range must exist.
    Exact(u32, u32),
}

impl Span {
    /// The needle's whole data.
    pub const ALL: Self = Self::From(0);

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

    /// The start of the out-of-range error message.
    pub(super) fn wanted(self) -> String {
        match self {
            Self::From(start) => format!("there is no byte {start}"),
            Self::Exact(start, bytes) => format!("{bytes} bytes from {start} do not lie"),
        }
    }

    /// Upper bound on the span's length in a needle of at most `length_max` bytes.
    pub fn bytes_max(self, length_max: u32) -> usize {
        match self {
            Self::From(start) => length_max.saturating_sub(start) as usize,
            Self::Exact(_, bytes) => bytes.min(length_max) as usize,
        }
    }

    /// The size of the blocks that contain the span, in a needle of at most `length_max` bytes.
    fn blocks_bytes(self, length_max: u32) -> usize {
        let (start, end) = match self {
            Self::From(start) => (start, length_max),
            Self::Exact(start, bytes) => (start, start.saturating_add(bytes).min(length_max)),
        };
        let start = start as usize / BLOCK_BYTES * BLOCK_BYTES;
        (end as usize).next_multiple_of(BLOCK_BYTES).saturating_sub(start)
    }

    /// Whether to fetch the whole record, which takes a single read.
    fn takes_all(self, length_max: u32) -> bool {
        length_max as usize <= BLOCK_BYTES || self.bytes_max(length_max) >= length_max as usize / 2
    }
}

/// Larger records are read on a blocking thread even if cached. Copying and checksumming them would block an
/// async thread for longer than the hand-off takes.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// The largest read that polls the page cache repeatedly. Each poll copies the bytes that have arrived so
/// far.
const AGAIN_BYTES_MAX: usize = 16 << 10;
/// Maximum polls per read, however many reads are waiting. Polling keeps a thread busy, and other services
/// may share the cores.
const AGAIN_MAX: u32 = 200;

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
pub(super) type Fill<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<Option<usize>>;

/// The result of reading one candidate slot.
pub(super) enum Found<T> {
    Needle(T),
    /// Another needle whose name has the same hash.
    Other,
    /// The read would block.
    Later,
}

impl Found<Needle> {
    fn new(NeedleHeader { codec, length, .. }: NeedleHeader, data: Bytes) -> Self {
        Self::Needle(Needle { codec, length, data })
    }
}

impl Volume {
    /// Returns the candidates from an in-memory index and the end of the records. Returns `None` if the index
    /// is on disk.
    pub(super) fn known(&self, key: NeedleKey, cookie: Cookie) -> Option<(Candidates, u64)> {
        let name = self.seeds.name(key, cookie);
        let content = self.content.read();
        match &content.index {
            NeedleIndex::Memory(index) => Some((index.candidates(name), content.end)),
            NeedleIndex::Rows(_) => None,
        }
    }

    /// Looks a needle up in an on-disk index.
    pub(super) async fn locate(
        self: Arc<Self>,
        key: NeedleKey,
        cookie: Cookie,
    ) -> Result<Located, ReadError> {
        let (own, volume) = (self.clone(), self.id);
        let look = move || {
            let failed = |source| ReadError::Io { volume, offset: 0, source };
            let slots = own.slots(key, cookie).map_err(failed)?;
            Ok((slots, own.content.read().end))
        };
        let slots = self.blocking(look).await?;
        Located::new(self, (key, cookie), slots)
    }

    fn absent(&self) -> ReadError {
        match self.state.load().incomplete {
            true => ReadError::Lost(self.id),
            false => ReadError::Absent(self.id),
        }
    }

    fn fault(&self, slot: Slot, error: io::Error) -> ReadError {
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
        fill: Fill<'_>,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        let mut bytes = vec![0; len];
        let read = self.fetch_into(slot, from, &mut bytes, fill)?.map(|read| read.len());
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
        fill: Fill<'_>,
    ) -> Result<Option<&'a [u8]>, ReadError> {
        let read = fill(bytes, slot.offset + from as u64).map_err(|error| self.fault(slot, error))?;
        Ok(read.map(|read| bytes.get(..read).unwrap_or_default()))
    }

    /// Decodes the header and checksums of the record at `slot`. Returns `None` if it belongs to another
    /// needle.
    pub(super) fn front<'a>(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        bytes: &'a [u8],
    ) -> Result<Option<Front<'a>>, ReadError> {
        let name = match is_broken(Rule::NameCompared) {
            true => self.name_at(slot).ok().flatten().unwrap_or(name),
            false => name,
        };
        match Front::decode(bytes, self.seeds, slot.offset, name.0, name.1) {
            Ok(front) => Ok(Some(front)),
            Err(NeedleError::Other) => Ok(None),
            Err(error) => Err(self.corrupt(slot, error.to_string())),
        }
    }

    fn get(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        span: Span,
        fill: Fill<'_>,
    ) -> Result<Found<Needle>, ReadError> {
        if !span.takes_all(slot.length_max) {
            return self.get_blocks(slot, name, span, fill);
        }
        let len = front_len(slot.length_max) + slot.length_max as usize;
        if len > SCRATCH_BYTES {
            let Some(bytes) = self.fetch(slot, 0, len, fill)? else { return Ok(Found::Later) };
            let found = self.wanted(slot, name, span, &bytes)?;
            return Ok(found.map_or(Found::Other, |(needle, range)| Found::new(needle, part(bytes, range))));
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let place = scratch.get_mut(..len).unwrap_or_default();
            let Some(bytes) = self.fetch_into(slot, 0, place, fill)? else { return Ok(Found::Later) };
            let found = self.wanted(slot, name, span, bytes)?;
            let copied = |range| Bytes::copy_from_slice(bytes.get(range).unwrap_or_default());
            Ok(found.map_or(Found::Other, |(needle, range)| Found::new(needle, copied(range))))
        })
    }

    /// Verifies a whole record and returns the position of `span` within `bytes`. Returns `None` if it
    /// belongs to another needle.
    fn wanted(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        span: Span,
        bytes: &[u8],
    ) -> Result<Option<(NeedleHeader, Range<usize>)>, ReadError> {
        let Some(front) = self.front(slot, name, bytes)? else { return Ok(None) };
        let length = front.needle.length;
        let range = span.within(length)?;
        if !is_broken(Rule::ChecksumCompared) {
            front.data(bytes).map_err(|error| self.corrupt(slot, error.to_string()))?;
        }
        let start = front_len(length);
        Ok(Some((front.needle, start + range.start..start + range.end)))
    }

    /// Reads a small range of a large needle.
    fn get_blocks(
        &self,
        slot: Slot,
        name: (NeedleKey, Cookie),
        span: Span,
        fill: Fill<'_>,
    ) -> Result<Found<Needle>, ReadError> {
        let Some(bytes) = self.fetch(slot, 0, FRONT_BYTES_MAX, fill)? else { return Ok(Found::Later) };
        let Some(front) = self.front(slot, name, &bytes)? else { return Ok(Found::Other) };
        let range = span.within(front.needle.length)?;
        let data = self.blocks(slot, &front, range, fill)?;
        Ok(data.map_or(Found::Later, |data| Found::new(front.needle, data)))
    }

    /// Reads and verifies the blocks that contain `range`, and returns that range.
    pub(super) fn blocks(
        &self,
        slot: Slot,
        front: &Front<'_>,
        range: Range<usize>,
        fill: Fill<'_>,
    ) -> Result<Option<Bytes>, ReadError> {
        let length = front.needle.length;
        let first = range.start / BLOCK_BYTES;
        let start = first * BLOCK_BYTES;
        let end = range.end.next_multiple_of(BLOCK_BYTES).min(length as usize);
        let buffers = &self.shared.buffers;
        // Only full-size parts use pooled buffers. Others are allocated exactly, to match the budget reserved
        // for them.
        let is_part = end - start == READ_PART_BYTES;
        let mut buffer = if is_part { buffers.filled() } else { vec![0; end - start] };
        let place = buffer.get_mut(..end - start).unwrap_or_default();
        let Some(bytes) = self.fetch_into(slot, front_len(length) + start, place, fill)? else {
            buffers.give(buffer);
            return Ok(None);
        };
        let fits = front.sums.fit(first, bytes) || is_broken(Rule::BlockSumCompared);
        if bytes.len() != end - start || !fits {
            return Err(self.corrupt(slot, NeedleError::Data.to_string()));
        }
        let range = range.start - start..range.end - start;
        Ok(Some(if is_part { buffers.lend(buffer, range) } else { part(buffer, range) }))
    }

    /// A non-blocking [`Fill`] for records that end at `end`.
    pub(super) fn cached(&self, bytes: &mut [u8], at: u64, end: u64) -> io::Result<Option<usize>> {
        let bytes = before(bytes, at, end);
        let len = bytes.len();
        // The kernel may return only the cached part, which counts as a miss.
        let read = self.data.try_read_cached(bytes, at)?;
        Ok(read.filter(|read| *read == len || is_broken(Rule::CachedWhole)))
    }

    /// A blocking [`Fill`] for records that end at `end`.
    pub(super) fn uncached(&self, bytes: &mut [u8], at: u64, end: u64) -> io::Result<Option<usize>> {
        let bytes = before(bytes, at, end);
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
fn before(bytes: &mut [u8], at: u64, end: u64) -> &mut [u8] {
    let len = bytes.len().min(end.saturating_sub(at) as usize);
    bytes.get_mut(..len).unwrap_or_default()
}

/// Returns a range of the buffer. A small range is copied, so that it does not keep a large buffer alive.
fn part(mut bytes: Vec<u8>, range: Range<usize>) -> Bytes {
    match bytes.get(range.clone()) {
        Some(few) if few.len() < bytes.len() / 2 => Bytes::copy_from_slice(few),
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
        (key, cookie): (NeedleKey, Cookie),
        (slots, end): (Candidates, u64),
    ) -> Result<Self, ReadError> {
        let length_max = slots.length_max().ok_or_else(|| volume.absent())?;
        Ok(Self { volume, key, cookie, slots, length_max, end })
    }

    /// Upper bound on the needle's data length.
    pub fn length_max(&self) -> u32 {
        self.length_max
    }

    /// Upper bound on the memory needed to read `span`.
    pub fn held_bytes(&self, span: Span) -> usize {
        match span.takes_all(self.length_max) {
            true => front_len(self.length_max) + self.length_max as usize,
            false => FRONT_BYTES_MAX + span.blocks_bytes(self.length_max),
        }
    }

    /// Reads and verifies `span` of the needle.
    pub async fn read(self, span: Span) -> Result<Needle, ReadError> {
        let (bytes, name) = (self.held_bytes(span), (self.key, self.cookie));
        let get = move |volume: &Volume, slot, fill: Fill<'_>| volume.get(slot, name, span, fill);
        match self.slots.peek().map(|slot| self.look(slot, bytes, &get)) {
            // The fast path: the first candidate is cached and correct.
            Some(Ok(Found::Needle(needle))) => {
                self.volume.count(&needle);
                Ok(needle)
            }
            // Box the rare path, because a future is as large as its largest state and gets moved.
            first => Box::pin(self.read_on(bytes, get, first)).await,
        }
    }

    /// The slow path of `read`. `first` is the result of the first attempt.
    async fn read_on(
        self,
        bytes: usize,
        get: impl Fn(&Volume, Slot, Fill<'_>) -> Result<Found<Needle>, ReadError> + Clone + Send + 'static,
        first: Option<Result<Found<Needle>, ReadError>>,
    ) -> Result<Needle, ReadError> {
        let read = self.search(bytes, get, first).await;
        match &read {
            Ok(needle) => self.volume.count(needle),
            Err(error) => self.volume.read_failed(error),
        }
        read
    }

    /// Reads a slot without blocking. Returns `Later` if it is not cached or is too large.
    fn look<T>(
        &self,
        slot: Slot,
        bytes: usize,
        get: &impl Fn(&Volume, Slot, Fill<'_>) -> Result<Found<T>, ReadError>,
    ) -> Result<Found<T>, ReadError> {
        if bytes > INLINE_BYTES_MAX {
            return Ok(Found::Later);
        }
        let found = get(&self.volume, slot, &|bytes, at| self.volume.cached(bytes, at, self.end));
        if !matches!(found, Ok(Found::Later)) {
            self.volume.shared.meters.reads_cached.increment(1);
        }
        found
    }

    /// Returns the first candidate that is this needle and is intact, waiting for the disk if necessary.
    /// `bytes` is the size of one read. `first` is the result of an earlier attempt on the first candidate,
    /// if any.
    pub(super) async fn search<T: Send + 'static>(
        &self,
        bytes: usize,
        get: impl Fn(&Volume, Slot, Fill<'_>) -> Result<Found<T>, ReadError> + Clone + Send + 'static,
        mut first: Option<Result<Found<T>, ReadError>>,
    ) -> Result<T, ReadError> {
        let mut failed = None;
        for slot in self.slots.clone() {
            let mut found = first.take().unwrap_or_else(|| self.look(slot, bytes, &get));
            if matches!(found, Ok(Found::Later)) {
                found = self.waited(bytes, slot, get.clone()).await;
            }
            match found {
                Ok(Found::Needle(found)) => return Ok(found),
                Ok(Found::Other | Found::Later) => {}
                Err(error) => {
                    self.volume.met(&error).await;
                    failed = failed.or(Some(error));
                }
            }
        }
        // A corrupt record could be this needle or another with the same hash, so report the error instead of
        // absence.
        Err(failed.unwrap_or_else(|| self.volume.absent()))
    }

    /// Reads a slot that is not cached, by polling or on a blocking thread.
    async fn waited<T: Send + 'static>(
        &self,
        bytes: usize,
        slot: Slot,
        get: impl Fn(&Volume, Slot, Fill<'_>) -> Result<Found<T>, ReadError> + Send + 'static,
    ) -> Result<Found<T>, ReadError> {
        let (volume, shared, end) = (&self.volume, &self.volume.shared, self.end);
        let before = shared.clock.monotonic();
        let wait = shared.looks.wait();
        // Polling has no effect on a simulated disk.
        let mut looks = bytes <= AGAIN_BYTES_MAX && shared.disk.takes().is_none() && wait.looks();
        let (mut found, mut left) = (Ok(Found::Later), AGAIN_MAX);
        while looks {
            tokio::task::yield_now().await;
            found = get(volume, slot, &|bytes, at| volume.cached(bytes, at, end));
            left -= 1;
            // A late result counts as a failure, because a thread would have been as fast.
            let is_late = left == 0 || wait.is_late(shared.clock.monotonic().saturating_sub(before));
            let has_come = !matches!(found, Ok(Found::Later));
            looks = !has_come && !is_late;
            if !looks {
                wait.looked(!is_late);
            }
        }
        if matches!(found, Ok(Found::Later)) {
            let own = volume.clone();
            let read = move || get(&own, slot, &|bytes, at| own.uncached(bytes, at, end));
            found = volume.blocking(read).await;
        }
        shared.meters.read_seconds.record(shared.clock.monotonic().saturating_sub(before));
        found
    }
}

impl Volume {
    fn count(&self, needle: &Needle) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.shared.meters.reads.increment(1);
        self.shared.meters.read_bytes.increment(needle.data.len() as u64);
    }

    fn read_failed(&self, error: &ReadError) {
        match error {
            ReadError::Corrupt { offset, reason, .. } => {
                self.shared.meters.corrupt.increment(1);
                tracing::error!(volume = %self.id, offset, reason, "a needle is damaged");
            }
            error => tracing::warn!(volume = %self.id, %error, "a read failed"),
        }
    }
}
