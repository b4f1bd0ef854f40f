//! Splits bodies into chunks. Each chunk has one buffer, which grows as data arrives and is charged to the
//! upload budget.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::encryption::SealWith;
use hay_common::model::Codec;
use http_body::Body;

use super::body::{BodyFault, BodyReader};
use super::cutter::Cutter;
use crate::encryption::sealed::ContentKey;
use crate::limits::SMALL_BODY_BYTES_MAX;
use crate::memory::buffer::ChunkBuffer;
use crate::memory::gauge::Held;
use crate::memory::uploads::{Lease, Share, UploadMemory};

/// Bytes scanned for a chunk boundary before yielding the thread. This takes about 50 µs.
const LOOKED_THROUGH_AT_ONCE: usize = 64 << 10;

/// A complete chunk in memory, with its memory reservation.
pub(crate) struct FullChunk {
    /// The chunk's bytes, as received until they are encoded for storage.
    pub(crate) data: Bytes,
    /// The current encoding of `data`.
    pub(crate) codec: Codec,
    /// The encryption that the filer requires before the data leaves the gateway. Set by the code that
    /// queried the filer.
    pub(crate) seal_with: Option<Box<SealWith>>,
    /// The key that decrypts `data`, if it is encrypted.
    pub(crate) key: Option<ContentKey>,
    /// Whether the chunk ended at a boundary or the size limit, so that more chunks may follow.
    pub(crate) is_cut: bool,
    /// Released once the chunk is stored and referenced. `None` if it arrived as one frame in the
    /// connection's buffer.
    share: Option<Share>,
    /// Accounts for memory that `share` does not cover.
    _counted: Option<Held>,
}

impl FullChunk {
    /// Wraps unencoded bytes.
    pub(crate) fn new(data: Bytes, share: Option<Share>, counted: Option<Held>) -> Self {
        Self {
            data,
            codec: Codec::PLAIN,
            seal_with: None,
            key: None,
            is_cut: false,
            share,
            _counted: counted,
        }
    }

    /// Keeps the memory charged even after the chunk is dropped. For threads that work on its bytes.
    pub(crate) fn lease(&self) -> Option<Arc<Lease>> {
        self.share.as_ref().map(Share::lease)
    }

    /// Replaces the data with another encoding of the same content.
    pub(crate) fn recode(&mut self, codec: Codec, data: Bytes) {
        (self.codec, self.data) = (codec, data);
    }
}

/// The result of reading the start of a body.
pub(crate) enum Start {
    /// The whole body.
    Small(FullChunk),
    /// The body is too large to be a small one. Continue with [`Chunker::next`].
    Large,
}

/// Splits one body into chunks.
pub(crate) struct Chunker<B> {
    reader: BodyReader<B>,
    memory: UploadMemory,
    /// Bytes received but not yet copied into a chunk.
    carry: Bytes,
    carry_counted: Held,
    /// The chunk that is being filled.
    open: Option<ChunkBuffer>,
    chunk_bytes: usize,
    /// Finds content-defined boundaries. With `None`, chunks have a fixed size.
    cutter: Option<Cutter>,
    /// Whether the open chunk is complete.
    is_cut: bool,
}

impl<B> Chunker<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    /// Creates a chunker for fixed chunks of `chunk_bytes`.
    pub(crate) fn new(reader: BodyReader<B>, memory: UploadMemory, chunk_bytes: usize) -> Self {
        let carry_counted = memory.count(0);
        let (carry, open, cutter) = (Bytes::new(), None, None);
        Self { reader, memory, carry, carry_counted, open, chunk_bytes, cutter, is_cut: false }
    }

    /// Switches to content-defined chunking. Must be called before more than a small body has been read.
    pub(crate) fn cut_by(&mut self, cutter: Cutter) {
        self.cutter = Some(cutter);
    }

    /// Reads a body that may be small.
    ///
    /// # Errors
    /// See [`BodyFault`].
    pub(crate) async fn start(&mut self) -> Result<Start, BodyFault> {
        let limit = SMALL_BODY_BYTES_MAX.min(self.chunk_bytes);
        let Some(first) = self.reader.next(None).await? else {
            return Ok(Start::Small(FullChunk::new(Bytes::new(), None, None)));
        };
        if first.len() <= limit && self.reader.is_finished() {
            let counted = Some(self.memory.count(first.len()));
            return Ok(Start::Small(FullChunk::new(first, None, counted)));
        }
        self.carry_on(first);
        loop {
            if self.have() + self.carry.len() > limit {
                return Ok(Start::Large);
            }
            self.take_carry(self.carry.len()).await?;
            if !self.refill().await? {
                return Ok(Start::Small(self.finish().await?));
            }
        }
    }

    /// Returns the next chunk, or `None` at the end. Every chunk but the last is full or ends at a
    /// content-defined boundary.
    ///
    /// # Errors
    /// See [`BodyFault`].
    pub(crate) async fn next(&mut self) -> Result<Option<FullChunk>, BodyFault> {
        loop {
            let is_cut = std::mem::take(&mut self.is_cut);
            if is_cut || (self.carry.is_empty() && !self.refill().await?) {
                return match self.open {
                    Some(_) => Ok(Some(FullChunk { is_cut, ..self.finish().await? })),
                    None => Ok(None),
                };
            }
            let bytes = self.look_through();
            self.take_carry(bytes).await?;
            if self.cutter.is_some() && !self.carry.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns how many of the carried bytes go into the open chunk now, and records whether they complete
    /// it.
    fn look_through(&mut self) -> usize {
        let have = self.have();
        let (bytes, is_cut) = match &mut self.cutter {
            None => {
                let room = self.chunk_bytes.saturating_sub(have);
                (room.min(self.carry.len()), room <= self.carry.len())
            }
            Some(cutter) => {
                cutter.take(have, self.carry.get(..LOOKED_THROUGH_AT_ONCE).unwrap_or(&self.carry))
            }
        };
        self.is_cut = is_cut;
        bytes
    }

    /// Bytes remaining, if the client declared a length.
    pub(crate) fn announced(&self) -> Option<u64> {
        self.reader.remaining()
    }

    /// Starts the first chunk with the contents of `buffer`, which must be shorter than a chunk.
    pub(crate) fn begin_with(&mut self, buffer: ChunkBuffer) {
        self.open = Some(buffer);
    }

    /// Returns the partial chunk of an interrupted body, if its data is still available.
    pub(crate) async fn rest(&mut self) -> Option<FullChunk> {
        match self.open {
            Some(_) => self.finish().await.ok(),
            None => None,
        }
    }

    fn have(&self) -> usize {
        self.open.as_ref().map_or(0, ChunkBuffer::len)
    }

    /// Reads into `carry`. Returns false at the end of the body.
    async fn refill(&mut self) -> Result<bool, BodyFault> {
        match self.reader.next(self.open.as_mut()).await? {
            None => Ok(false),
            Some(bytes) => {
                self.carry_on(bytes);
                Ok(true)
            }
        }
    }

    fn carry_on(&mut self, bytes: Bytes) {
        self.carry_counted.resize(bytes.len());
        self.carry = bytes;
    }

    /// Moves the first `bytes` of `carry` into the open chunk. They must fit.
    async fn take_carry(&mut self, bytes: usize) -> Result<(), BodyFault> {
        let mut part = self.carry.split_to(bytes);
        let behind = self.carry.len();
        let to_come = self.reader.remaining().and_then(|r| usize::try_from(r).ok());
        let to_come = to_come.map(|r| r.saturating_add(behind));
        let open = self.open.get_or_insert_with(|| ChunkBuffer::new(&self.memory));
        let taken = open.take(&mut part, self.chunk_bytes, to_come).await;
        self.carry_counted.resize(self.carry.len());
        taken.map_err(|loss| self.reader.lost(loss))
    }

    async fn finish(&mut self) -> Result<FullChunk, BodyFault> {
        let open = self.open.take().unwrap_or_else(|| ChunkBuffer::new(&self.memory));
        let (data, share) = open.whole().await.map_err(|loss| self.reader.lost(loss))?;
        Ok(FullChunk::new(share.bytes(data), Some(share), None))
    }

    /// Releases the open chunk when it is no longer needed, since nothing would poll it for spill requests.
    pub(crate) fn forget_open(&mut self) {
        self.open = None;
        self.carry_on(Bytes::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingest::body::tests::{data, rules, scripted};
    use crate::ingest::cutter::tests::cutter;
    use crate::memory::gauge::BufferGauge;
    use crate::memory::ledger::{AsideLimits, LedgerLimits};
    use hay_common::clock::ManualClock;
    use hay_common::limits::{CHUNK_BYTES_MAX, MIB};
    use hay_common::random::{Random, SeededRandom};
    use std::time::Duration;

    fn chunker(
        frames: Vec<Vec<u8>>,
        announced: Option<u64>,
        chunk_bytes: usize,
    ) -> (Chunker<impl Body<Data = Bytes> + Unpin>, BufferGauge) {
        let clock = ManualClock::at(0);
        let gauge = BufferGauge::default();
        let limits = LedgerLimits {
            small_bytes: MIB,
            small_each: SMALL_BODY_BYTES_MAX,
            open_bytes: 16 * MIB,
            slots: 1,
            park_idle: Duration::from_millis(10),
            pressure_idle: Duration::from_secs(3),
            wait_max: Duration::from_secs(60),
            aside: AsideLimits { bytes: 0, at_once: 0, worth: 0, each: 0, pause: Duration::ZERO },
        };
        let memory = UploadMemory::new(limits, clock.clone(), gauge.clone(), None);
        let steps = frames.iter().map(|f| (Duration::ZERO, data(f))).collect();
        let reader = BodyReader::new(scripted(steps, clock.clone()), announced, rules(), clock);
        (Chunker::new(reader, memory, chunk_bytes), gauge)
    }

    fn cut(bytes: &[u8], random: &dyn Random) -> Vec<Vec<u8>> {
        let mut rest = bytes;
        let mut frames = Vec::new();
        while !rest.is_empty() {
            let (frame, after) = rest.split_at((1 + random.u32() as usize % 40_000).min(rest.len()));
            frames.push(frame.to_vec());
            rest = after;
        }
        frames
    }

    #[tokio::test]
    async fn chunks_are_the_same_however_the_bytes_arrive() {
        let chunk_bytes = 300_000;
        for seed in 0..40 {
            let random = SeededRandom::shared(seed);
            let edges = [0, 1, 65_535, 65_536, 65_537, 299_999, 300_000, 300_001, 600_000, 1_000_000];
            let mut bytes = vec![0; edges[seed as usize % edges.len()]];
            random.fill(&mut bytes);
            let announced = (seed % 2 == 0).then_some(bytes.len() as u64);
            let (mut chunker, gauge) = chunker(cut(&bytes, random.as_ref()), announced, chunk_bytes);
            let mut chunks = Vec::new();
            match chunker.start().await.unwrap() {
                Start::Small(chunk) => {
                    assert!(bytes.len() <= SMALL_BODY_BYTES_MAX, "seed {seed}");
                    chunks.push(chunk.data.to_vec());
                }
                Start::Large => {
                    assert!(bytes.len() > SMALL_BODY_BYTES_MAX, "seed {seed}");
                    while let Some(chunk) = chunker.next().await.unwrap() {
                        assert!(gauge.held() >= chunk.data.len() as u64, "seed {seed}");
                        chunks.push(chunk.data.to_vec());
                    }
                }
            }
            let all_but_last = chunks.len().saturating_sub(1);
            assert!(chunks.iter().take(all_but_last).all(|c| c.len() == chunk_bytes), "seed {seed}");
            assert_eq!(chunks.concat(), bytes, "seed {seed}");
            assert_eq!(gauge.held(), 0, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn chunks_end_where_their_content_says_so() {
        for seed in 0..4 {
            let random = SeededRandom::shared(seed);
            let mut bytes = vec![0; 9 * MIB + 5];
            random.fill(&mut bytes);
            let (mut alone, mut rest, mut expected) = (cutter(1), &bytes[..], Vec::new());
            while !rest.is_empty() {
                let (taken, is_cut) = alone.take(0, rest);
                let (chunk, behind) = rest.split_at(taken);
                expected.push((chunk.to_vec(), is_cut));
                rest = behind;
            }
            let announced = (seed % 2 == 0).then_some(bytes.len() as u64);
            let (mut chunker, gauge) = chunker(cut(&bytes, random.as_ref()), announced, CHUNK_BYTES_MAX);
            assert!(matches!(chunker.start().await.unwrap(), Start::Large));
            chunker.cut_by(cutter(1));
            let mut chunks = Vec::new();
            while let Some(chunk) = chunker.next().await.unwrap() {
                chunks.push((chunk.data.to_vec(), chunk.is_cut));
            }
            assert!(chunks == expected && chunks.len() > 1, "seed {seed}: {} chunks", chunks.len());
            assert_eq!(gauge.held(), 0, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn a_stalled_body_holds_little_more_than_it_sent() {
        let clock = ManualClock::at(0);
        let (mut chunker, gauge) = chunker(vec![vec![1; 100_000]], Some(8 << 20), CHUNK_BYTES_MAX);
        drop(clock);
        assert!(matches!(chunker.start().await.unwrap(), Start::Large));
        assert!(chunker.next().await.is_err(), "cut short");
        assert_eq!(gauge.peak(), (256 << 10) + 100_000, "the buffer, and the frame until it was copied");
    }

    #[tokio::test]
    async fn a_known_length_is_not_exceeded() {
        let (mut chunker, gauge) =
            chunker(vec![vec![1; 70_000], vec![2; 10_000]], Some(80_000), CHUNK_BYTES_MAX);
        assert!(matches!(chunker.start().await.unwrap(), Start::Large));
        assert_eq!(chunker.next().await.unwrap().unwrap().data.len(), 80_000);
        assert!(chunker.next().await.unwrap().is_none());
        assert_eq!(gauge.peak(), 150_000, "the buffer, and the frame until it was copied");
    }
}
