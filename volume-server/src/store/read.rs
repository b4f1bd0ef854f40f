//! Reading a needle: one look into the index, one read of the disk, every checksum, key and cookie compared.
//!
//! The index leads to records that may be the one; nearly always there is one, and it is. Of a needle that is longer than a
//! block only the blocks are read that are wanted, behind their sums.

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

/// A needle's data, or a range of them, verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Needle {
    /// As it was given at the append.
    pub codec: u8,
    /// Bytes of all its data.
    pub length: u32,
    /// What was asked for.
    pub data: Bytes,
}

/// What is wanted of a needle's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span {
    /// From there to the end.
    From(u32),
    /// From there so many bytes, all of which must be there.
    Exact(u32, u32),
}

impl Span {
    /// All of it.
    pub const ALL: Self = Self::From(0);

    /// The range in a needle of `length` bytes. Whoever reads knows how long the needle is: a range beyond it is an error,
    /// and never a shorter answer.
    pub(super) fn within(self, length: u32) -> Result<Range<usize>, ReadError> {
        let (start, end) = match self {
            Self::From(start) => (start, Some(length)),
            Self::Exact(start, bytes) => (start, start.checked_add(bytes)),
        };
        match end {
            Some(end) if start <= end && end <= length => Ok(start as usize..end as usize),
            _ => Err(ReadError::OutOfRange { span: self, length }),
        }
    }

    /// In words.
    pub(super) fn wanted(self) -> String {
        match self {
            Self::From(start) => format!("there is no byte {start}"),
            Self::Exact(start, bytes) => format!("{bytes} bytes from {start} do not lie"),
        }
    }

    /// Bytes at most, of a needle of at most `length_max`.
    pub fn bytes_max(self, length_max: u32) -> usize {
        match self {
            Self::From(start) => length_max.saturating_sub(start) as usize,
            Self::Exact(_, bytes) => bytes.min(length_max) as usize,
        }
    }

    /// Bytes of the blocks that hold it, of a needle of at most `length_max`.
    fn blocks_bytes(self, length_max: u32) -> usize {
        let (start, end) = match self {
            Self::From(start) => (start, length_max),
            Self::Exact(start, bytes) => (start, start.saturating_add(bytes).min(length_max)),
        };
        let start = start as usize / BLOCK_BYTES * BLOCK_BYTES;
        (end as usize).next_multiple_of(BLOCK_BYTES).saturating_sub(start)
    }

    /// Whether all of the record is read for it: then one read does.
    fn takes_all(self, length_max: u32) -> bool {
        length_max as usize <= BLOCK_BYTES || self.bytes_max(length_max) >= length_max as usize / 2
    }
}

/// Records above this are read on a thread that may block even if they are cached: copying and summing them would hold
/// up an async thread for longer than the hop costs.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// Up to so many bytes are looked for more than once: each look copies what has come of them so far.
const AGAIN_BYTES_MAX: usize = 16 << 10;
/// … and no more often than this, however many wait: each look keeps a thread at work, and other roles may share its cores.
const AGAIN_MAX: u32 = 200;

/// Records up to this are read into memory that each thread keeps: of what was read only the data are allocated.
const SCRATCH_BYTES: usize = 8 << 10;

thread_local! {
    static SCRATCH: RefCell<[u8; SCRATCH_BYTES]> = const { RefCell::new([0; SCRATCH_BYTES]) };
}

/// A needle that may be here, as the index knows it; nothing is read yet.
pub struct Located {
    pub(super) volume: Arc<Volume>,
    pub(super) key: NeedleKey,
    pub(super) cookie: Cookie,
    slots: Candidates,
    length_max: u32,
    /// Where the volume's records ended when it was found. Its own ends before: nothing behind is read because it might be longer.
    pub(super) end: u64,
}

/// How bytes at an offset of the file come: whole, cut short by the end of the records, or not without waiting.
pub(super) type Fill<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<Option<usize>>;

/// What stands at a slot.
pub(super) enum Found<T> {
    Needle(T),
    /// Another needle, whose name has the same hash.
    Other,
    /// Not known without waiting for the disk.
    Later,
}

impl Found<Needle> {
    fn new(NeedleHeader { codec, length, .. }: NeedleHeader, data: Bytes) -> Self {
        Self::Needle(Needle { codec, length, data })
    }
}

impl Volume {
    /// Records that may be a needle's, and where all records end; `None` where the index is on disk.
    pub(super) fn known(&self, key: NeedleKey, cookie: Cookie) -> Option<(Candidates, u64)> {
        let name = self.seeds.name(key, cookie);
        let content = self.content.read();
        match &content.index {
            NeedleIndex::Memory(index) => Some((index.candidates(name), content.end)),
            NeedleIndex::Rows(_) => None,
        }
    }

    /// Where a needle may be, by an index on disk.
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

    /// Reads from the record's byte `from` on, at most `len` bytes: the records may end before.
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

    /// The same into memory that is there.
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

    /// The front of the record at `slot`, if it is that needle's. `Other` where it is another's.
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

    /// Where in the bytes of a record stands what is wanted of it, all of it verified; `None` where it is another's.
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

    /// Little of a long needle.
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

    /// A range of a needle by the blocks that hold it.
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
        // Others are held in as little memory as they need: that is what was taken for them.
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

    /// As [`Fill`], of records that end at `end`: never waits.
    pub(super) fn cached(&self, bytes: &mut [u8], at: u64, end: u64) -> io::Result<Option<usize>> {
        let bytes = before(bytes, at, end);
        let len = bytes.len();
        // The kernel gives what is cached of it, which may be a part.
        let read = self.data.try_read_cached(bytes, at)?;
        Ok(read.filter(|read| *read == len || is_broken(Rule::CachedWhole)))
    }

    /// As [`Fill`], of records that end at `end`: waits for the disk.
    pub(super) fn uncached(&self, bytes: &mut [u8], at: u64, end: u64) -> io::Result<Option<usize>> {
        let bytes = before(bytes, at, end);
        read_exact_at(self.data.as_ref(), bytes, at).map(|()| Some(bytes.len()))
    }

    /// Runs `work` where it may block. What it needs memory for it makes itself: whoever waits for a thread holds none.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let permit = self.shared.reads.clone().acquire_owned().await.map_err(|_| ReadError::Closing)?;
        let done = hay_blocking::blocking(self.shared.disk.as_ref(), move || {
            // Held by the work, not by a caller who may go.
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| ReadError::Closing)?
    }
}

/// As much of the room for what stands at `at` as there is in front of `end`.
fn before(bytes: &mut [u8], at: u64, end: u64) -> &mut [u8] {
    let len = bytes.len().min(end.saturating_sub(at) as usize);
    bytes.get_mut(..len).unwrap_or_default()
}

/// A slice; a small one of a large buffer must not keep it in memory.
fn part(mut bytes: Vec<u8>, range: Range<usize>) -> Bytes {
    match bytes.get(range.clone()) {
        Some(few) if few.len() < bytes.len() / 2 => Bytes::copy_from_slice(few),
        _ => {
            // Cut by its owner: a second handle on it, as for a slice, would be allocated.
            bytes.truncate(range.end);
            let mut bytes = Bytes::from(bytes);
            bytes.advance(range.start);
            bytes
        }
    }
}

impl Located {
    /// By the `slots` that the index leads to, and where all records ended then.
    ///
    /// # Errors
    /// Absent, or lost, where there are none.
    pub(super) fn new(
        volume: Arc<Volume>,
        (key, cookie): (NeedleKey, Cookie),
        (slots, end): (Candidates, u64),
    ) -> Result<Self, ReadError> {
        let length_max = slots.length_max().ok_or_else(|| volume.absent())?;
        Ok(Self { volume, key, cookie, slots, length_max, end })
    }

    /// Bytes of its data at most.
    pub fn length_max(&self) -> u32 {
        self.length_max
    }

    /// Bytes that reading `span` of it holds at most.
    pub fn held_bytes(&self, span: Span) -> usize {
        match span.takes_all(self.length_max) {
            true => front_len(self.length_max) + self.length_max as usize,
            false => FRONT_BYTES_MAX + span.blocks_bytes(self.length_max),
        }
    }

    /// Reads and verifies what is wanted of it.
    ///
    /// # Errors
    /// Absent, corrupt and failed are told apart; `OutOfRange`.
    pub async fn read(self, span: Span) -> Result<Needle, ReadError> {
        let (bytes, name) = (self.held_bytes(span), (self.key, self.cookie));
        let get = move |volume: &Volume, slot, fill: Fill<'_>| volume.get(slot, name, span, fill);
        match self.slots.peek().map(|slot| self.look(slot, bytes, &get)) {
            // Nearly always.
            Some(Ok(Found::Needle(needle))) => {
                self.volume.count(&needle);
                Ok(needle)
            }
            // Boxed, as whatever is seldom: a future is moved with all that it may ever hold.
            first => Box::pin(self.read_on(bytes, get, first)).await,
        }
    }

    /// The same where the first look was not enough: `first` has come of it.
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

    /// What stands at a slot, if it is cached.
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

    /// The first of the records that is this needle's and whole, whether it is cached or not. `bytes`: what is read for one;
    /// `first`: what has come of a look at the first, where there was one.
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
        // A damaged record may have been this needle's, or another's with the same hash: that can't be told any more.
        Err(failed.unwrap_or_else(|| self.volume.absent()))
    }

    /// What stands at a slot that is not cached.
    async fn waited<T: Send + 'static>(
        &self,
        bytes: usize,
        slot: Slot,
        get: impl Fn(&Volume, Slot, Fill<'_>) -> Result<Found<T>, ReadError> + Send + 'static,
    ) -> Result<Found<T>, ReadError> {
        let (volume, shared, end) = (&self.volume, &self.volume.shared, self.end);
        let before = shared.clock.monotonic();
        let wait = shared.looks.wait();
        // A simulated disk brings nothing by being looked at.
        let mut looks = bytes <= AGAIN_BYTES_MAX && shared.disk.takes().is_none() && wait.looks();
        let (mut found, mut left) = (Ok(Found::Later), AGAIN_MAX);
        while looks {
            tokio::task::yield_now().await;
            found = get(volume, slot, &|bytes, at| volume.cached(bytes, at, end));
            left -= 1;
            // What comes late would have come as soon by a thread.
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
