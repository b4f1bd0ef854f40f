//! Splits bodies into chunks. Each chunk has one buffer, which grows as data arrives and is charged to the
//! upload budget.

use bytes::Bytes;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use hay_common::model::Chunk;
use http_body::Body;

use super::body::{BodyError, BodyReader};
use super::boundaries::BoundaryFinder;
use crate::limits::SMALL_BODY_BYTES_MAX;
use crate::memory::buffer::ChunkBuffer;
use crate::memory::chunk::BufferedChunk;
use crate::memory::gauge::GaugeGuard;
use crate::memory::uploads::UploadMemory;

/// Bytes scanned for a chunk boundary before yielding the thread. This takes about 50 µs.
const SCAN_BYTES_PER_YIELD: usize = 64 << 10;

/// The result of reading the start of a body, which shows whether it is small.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(crate) enum Start {
    /// The whole body.
    Small(BufferedChunk),
    /// The body exceeds [`Chunker::small_bytes_max`]. Continue with [`Chunker::next`].
    Large,
}

/// Splits one body into chunks.
pub(crate) struct Chunker<B> {
    reader: BodyReader<B>,
    memory: UploadMemory,
    /// Bytes received but not yet copied into a chunk.
    pending: Bytes,
    pending_charge: GaugeGuard,
    /// The chunk that is being filled.
    current: Option<ChunkBuffer>,
    chunk_bytes: usize,
    /// Finds content-defined boundaries. With `None`, chunks have a fixed size.
    finder: Option<BoundaryFinder>,
    /// See [`Chunker::with_verified_body`].
    verified_body: Option<Chunk>,
    /// The hash of the current chunk. See [`Chunker::hashing_on_arrival`].
    hasher: Option<Sha256>,
    small_bytes_max: usize,
    /// Whether the current chunk is complete.
    at_boundary: bool,
}

impl<B> Chunker<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    /// Creates a chunker for fixed chunks of `chunk_bytes`.
    pub(crate) fn new(reader: BodyReader<B>, memory: UploadMemory, chunk_bytes: usize) -> Self {
        let pending_charge = memory.track(0);
        let (pending, current, finder) = (Bytes::new(), None, None);
        Self {
            reader,
            memory,
            pending,
            pending_charge,
            current,
            chunk_bytes,
            finder,
            verified_body: None,
            hasher: None,
            small_bytes_max: SMALL_BODY_BYTES_MAX,
            at_boundary: false,
        }
    }

    /// Spares hashing a body of one chunk again. The reader must withhold the last byte until it has verified that
    /// the body has this size and hash.
    pub(crate) fn with_verified_body(self, verified_body: Option<Chunk>) -> Self {
        Self { verified_body, ..self }
    }

    /// Hashes the bytes as they arrive, so that a chunk can be stored as soon as it is complete. This suits a body that
    /// waits for its MD5 anyway. Otherwise it is faster to hash several chunks at once.
    pub(crate) fn hashing_on_arrival(self) -> Self {
        Self { hasher: Some(Sha256::new()), ..self }
    }

    /// Raises the size up to which a body is small. It must stay below the smallest content-defined chunk.
    pub(crate) fn with_small_bytes_max(self, small_bytes_max: usize) -> Self {
        Self { small_bytes_max, ..self }
    }

    /// The size up to which a body is received before its write is planned.
    pub(crate) fn small_bytes_max(&self) -> usize {
        self.small_bytes_max
    }

    /// Adds the hash if `chunk` is the verified body.
    fn add_known_hash(&self, chunk: BufferedChunk) -> BufferedChunk {
        let whole_body = self.verified_body.filter(|body| body.size as usize == chunk.data.len());
        BufferedChunk { known_hash: whole_body.map(|body| body.hash).or(chunk.known_hash), ..chunk }
    }

    /// Switches to content-defined chunking. Must be called before more than a small body has been read.
    pub(crate) fn use_content_defined_chunks(&mut self, finder: BoundaryFinder) {
        self.finder = Some(finder);
    }

    /// Reads a body that may be small.
    ///
    /// # Errors
    /// See [`BodyError`].
    pub(crate) async fn start(&mut self) -> Result<Start, BodyError> {
        let limit = self.small_bytes_max.min(self.chunk_bytes);
        let Some(first) = self.reader.next(None).await? else {
            return Ok(Start::Small(BufferedChunk::new(Bytes::new(), None, None)));
        };
        if first.len() <= limit && self.reader.is_finished() {
            let charge = Some(self.memory.track(first.len()));
            return Ok(Start::Small(self.add_known_hash(BufferedChunk::new(first, None, charge))));
        }
        self.set_pending(first);
        loop {
            if self.buffered() + self.pending.len() > limit {
                return Ok(Start::Large);
            }
            self.buffer_pending(self.pending.len()).await?;
            if !self.refill().await? {
                return Ok(Start::Small(self.finish().await?));
            }
        }
    }

    /// Returns the next chunk, or `None` at the end. Every chunk but the last is full or ends at a
    /// content-defined boundary.
    ///
    /// # Errors
    /// See [`BodyError`].
    pub(crate) async fn next(&mut self) -> Result<Option<BufferedChunk>, BodyError> {
        loop {
            let at_boundary = std::mem::take(&mut self.at_boundary);
            if at_boundary || (self.pending.is_empty() && !self.refill().await?) {
                return match self.current {
                    Some(_) => Ok(Some(BufferedChunk { at_boundary, ..self.finish().await? })),
                    None => Ok(None),
                };
            }
            let bytes = self.scan();
            self.buffer_pending(bytes).await?;
            if self.finder.is_some() && !self.pending.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns how many of the pending bytes go into the current chunk now, and records whether they complete
    /// it.
    fn scan(&mut self) -> usize {
        let buffered = self.buffered();
        let (bytes, at_boundary) = match &mut self.finder {
            None => {
                let capacity = self.chunk_bytes.saturating_sub(buffered);
                (capacity.min(self.pending.len()), capacity <= self.pending.len())
            }
            Some(finder) => {
                finder.take(buffered, self.pending.get(..SCAN_BYTES_PER_YIELD).unwrap_or(&self.pending))
            }
        };
        self.at_boundary = at_boundary;
        bytes
    }

    /// Bytes remaining, if the client declared a length.
    pub(crate) fn declared_length(&self) -> Option<u64> {
        self.reader.remaining()
    }

    /// Starts the first chunk with the contents of `buffer`, which must be shorter than a chunk.
    pub(crate) fn prepend(&mut self, buffer: ChunkBuffer) {
        // The hasher has not seen these bytes.
        (self.current, self.hasher) = (Some(buffer), None);
    }

    /// Returns the partial chunk of an interrupted body, if its data is still available.
    pub(crate) async fn take_partial(&mut self) -> Option<BufferedChunk> {
        // The hasher may have seen bytes that the buffer had no memory for.
        self.hasher = None;
        match self.current {
            Some(_) => self.finish().await.ok(),
            None => None,
        }
    }

    fn buffered(&self) -> usize {
        self.current.as_ref().map_or(0, ChunkBuffer::len)
    }

    /// Reads into `pending`. Returns false at the end of the body.
    async fn refill(&mut self) -> Result<bool, BodyError> {
        match self.reader.next(self.current.as_mut()).await? {
            None => Ok(false),
            Some(bytes) => {
                self.set_pending(bytes);
                Ok(true)
            }
        }
    }

    fn set_pending(&mut self, bytes: Bytes) {
        self.pending_charge.resize(bytes.len());
        self.pending = bytes;
    }

    /// Moves the first `bytes` of `pending` into the current chunk. They must fit.
    async fn buffer_pending(&mut self, bytes: usize) -> Result<(), BodyError> {
        let mut part = self.pending.split_to(bytes);
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&part);
        }
        let pending_bytes = self.pending.len();
        let expected_bytes = self.reader.remaining().and_then(|r| usize::try_from(r).ok());
        let expected_bytes = expected_bytes.map(|r| r.saturating_add(pending_bytes));
        let current = self.current.get_or_insert_with(|| ChunkBuffer::new(&self.memory));
        let appended = current.fill_from(&mut part, self.chunk_bytes, expected_bytes).await;
        self.pending_charge.resize(self.pending.len());
        appended.map_err(|cause| self.reader.buffer_error(cause))
    }

    async fn finish(&mut self) -> Result<BufferedChunk, BodyError> {
        let current = self.current.take().unwrap_or_else(|| ChunkBuffer::new(&self.memory));
        let (data, allocation) = current.finish().await.map_err(|cause| self.reader.buffer_error(cause))?;
        let known_hash = self.hasher.as_mut().map(|hasher| ContentHash(std::mem::take(hasher).finalize()));
        let chunk = BufferedChunk::new(allocation.to_recyclable_bytes(data), Some(allocation), None);
        Ok(self.add_known_hash(BufferedChunk { known_hash, ..chunk }))
    }

    /// Releases the current chunk when it is no longer needed, since nothing would poll it for spill
    /// requests.
    pub(crate) fn release_buffer(&mut self) {
        self.current = None;
        self.set_pending(Bytes::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::gauge::BufferGauge;
    use crate::memory::ledger::{LedgerLimits, SpillLimits};
    use crate::transfer::ingest::body::tests::{data, rules, scripted};
    use crate::transfer::ingest::boundaries::tests::finder;
    use hay_common::clock::ManualClock;
    use hay_common::limits::{CHUNK_BYTES_MAX, MIB};
    use hay_common::random::{Random, SeededRandom};
    use std::time::Duration;

    fn chunker(
        frames: Vec<Vec<u8>>,
        declared_length: Option<u64>,
        chunk_bytes: usize,
    ) -> (Chunker<impl Body<Data = Bytes> + Unpin>, BufferGauge) {
        let clock = ManualClock::at(0);
        let gauge = BufferGauge::default();
        let limits = LedgerLimits {
            small_bytes: MIB,
            small_buffer_max: SMALL_BODY_BYTES_MAX,
            growing_bytes: 16 * MIB,
            slots: 1,
            spill_after_idle: Duration::from_millis(10),
            evict_after_idle: Duration::from_secs(3),
            wait_max: Duration::from_secs(60),
            spill: SpillLimits {
                bytes: 0,
                concurrency: 0,
                preferred_min: 0,
                buffer_max: 0,
                pause: Duration::ZERO,
                stuck_after: Duration::from_secs(3),
            },
        };
        let memory = UploadMemory::new(limits, clock.clone(), gauge.clone(), None);
        let steps = frames.iter().map(|f| (Duration::ZERO, data(f))).collect();
        let reader = BodyReader::new(scripted(steps, clock.clone()), declared_length, rules(), clock);
        (Chunker::new(reader, memory, chunk_bytes), gauge)
    }

    fn random_frames(bytes: &[u8], random: &dyn Random) -> Vec<Vec<u8>> {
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
    async fn chunks_are_independent_of_framing() {
        let chunk_bytes = 300_000;
        for seed in 0..40 {
            let random = SeededRandom::shared(seed);
            let edges = [0, 1, 65_535, 65_536, 65_537, 299_999, 300_000, 300_001, 600_000, 1_000_000];
            let mut bytes = vec![0; edges[seed as usize % edges.len()]];
            random.fill(&mut bytes);
            let declared_length = (seed % 2 == 0).then_some(bytes.len() as u64);
            let (chunker, gauge) =
                chunker(random_frames(&bytes, random.as_ref()), declared_length, chunk_bytes);
            let mut chunker = chunker.hashing_on_arrival();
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
                        assert_eq!(chunk.known_hash.unwrap().0, Sha256::digest(&chunk.data), "seed {seed}");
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
    async fn chunks_end_at_content_defined_boundaries() {
        for seed in 0..4 {
            let random = SeededRandom::shared(seed);
            let mut bytes = vec![0; 9 * MIB + 5];
            random.fill(&mut bytes);
            let (mut whole_input, mut rest, mut expected) = (finder(1), &bytes[..], Vec::new());
            while !rest.is_empty() {
                let (taken, at_boundary) = whole_input.take(0, rest);
                let (chunk, remainder) = rest.split_at(taken);
                expected.push((chunk.to_vec(), at_boundary));
                rest = remainder;
            }
            let declared_length = (seed % 2 == 0).then_some(bytes.len() as u64);
            let (mut chunker, gauge) =
                chunker(random_frames(&bytes, random.as_ref()), declared_length, CHUNK_BYTES_MAX);
            assert!(matches!(chunker.start().await.unwrap(), Start::Large));
            chunker.use_content_defined_chunks(finder(1));
            let mut chunks = Vec::new();
            while let Some(chunk) = chunker.next().await.unwrap() {
                chunks.push((chunk.data.to_vec(), chunk.at_boundary));
            }
            assert!(chunks == expected && chunks.len() > 1, "seed {seed}: {} chunks", chunks.len());
            assert_eq!(gauge.held(), 0, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn stalled_body_holds_little_memory() {
        let clock = ManualClock::at(0);
        let (mut chunker, gauge) = chunker(vec![vec![1; 100_000]], Some(8 << 20), CHUNK_BYTES_MAX);
        drop(clock);
        assert!(matches!(chunker.start().await.unwrap(), Start::Large));
        assert!(chunker.next().await.is_err(), "the body is truncated");
        assert_eq!(gauge.peak(), (256 << 10) + 100_000, "the peak is the buffer plus one frame");
    }

    #[tokio::test]
    async fn short_buffer_never_exceeds_the_declared_length() {
        let (mut chunker, gauge) =
            chunker(vec![vec![1; 70_000], vec![2; 10_000]], Some(80_000), CHUNK_BYTES_MAX);
        assert!(matches!(chunker.start().await.unwrap(), Start::Large));
        assert_eq!(chunker.next().await.unwrap().unwrap().data.len(), 80_000);
        assert!(chunker.next().await.unwrap().is_none());
        assert_eq!(gauge.peak(), 150_000, "the peak is the buffer plus one frame");
    }

    #[tokio::test]
    async fn next_body_of_a_similar_size_reuses_the_buffer() {
        let (first, gauge) = chunker(Vec::new(), None, CHUNK_BYTES_MAX);
        let mut addresses = Vec::new();
        for (byte, len) in [(1, 4 * MIB - 5), (2, 4 * MIB), (3, 2 * MIB + 1)] {
            let bytes = vec![byte; len];
            let frames = bytes.chunks(32 << 10).map(<[u8]>::to_vec).collect();
            let (mut chunker, _) = chunker(frames, Some(len as u64), CHUNK_BYTES_MAX);
            chunker.memory = first.memory.clone();
            assert!(matches!(chunker.start().await.unwrap(), Start::Large));
            let chunk = chunker.next().await.unwrap().unwrap();
            assert!(chunk.data == bytes);
            assert_eq!(gauge.held(), 4 * MIB as u64);
            addresses.push(chunk.data.as_ptr());
        }
        let spare = first.memory.new_allocation().take_spare(4 * MIB).unwrap();
        assert_eq!(addresses, [spare.as_ptr(); 3]);
    }
}
