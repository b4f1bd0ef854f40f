use super::*;
use crate::admission::testing::{LightWait, assert_pool_is_fair};
use crate::memory::gauge::BufferGauge;
use crate::memory::ledger::{LedgerLimits, SpillLimits};
use crate::memory::spill::SpillDir;
use crate::memory::spill::tests::{Fault, FaultyDisk};
use crate::transfer::ingest::body::tests::rules;
use crate::transfer::ingest::body::{BodyError, BodyReader};
use crate::transfer::ingest::chunk::{Chunker, Start};
use futures::StreamExt;
use hay_common::clock::ManualClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::random::SeededRandom;
use http_body::Frame;
use http_body_util::StreamBody;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

const CHUNK: usize = 300_000;
const GROWING_POOL_BYTES: usize = 2 * CHUNK;

/// The chunks of a body, or its error.
type Received = Result<Vec<Vec<u8>>, BodyError>;

/// A budget that fits one body, and that any competing upload needs entirely.
struct TightBudget {
    memory: UploadMemory,
    clock: Arc<ManualClock>,
    gauge: BufferGauge,
    disk: FaultyDisk,
    _dir: tempfile::TempDir,
}

fn tight_limits() -> LedgerLimits {
    LedgerLimits {
        small_bytes: SMALL_BODY_BYTES_MAX,
        small_buffer_max: SMALL_BODY_BYTES_MAX,
        growing_bytes: GROWING_POOL_BYTES,
        slots: 0,
        spill_after_idle: Duration::from_millis(10),
        evict_after_idle: Duration::from_secs(1),
        wait_max: Duration::from_secs(60),
        spill: SpillLimits {
            bytes: 64 * MIB,
            concurrency: 4,
            preferred_min: 8 * KIB,
            buffer_max: CHUNK,
            pause: Duration::from_secs(1),
            stuck_after: Duration::from_secs(1),
        },
    }
}

fn tight_budget() -> TightBudget {
    let (clock, gauge, disk) = (ManualClock::at(0), BufferGauge::default(), FaultyDisk::new());
    let dir = tempfile::tempdir().unwrap();
    let spill_dir = SpillDir::open(Arc::new(disk.clone()), dir.path().to_owned(), 0).unwrap();
    let memory = UploadMemory::new(tight_limits(), clock.clone(), gauge.clone(), Some(spill_dir));
    TightBudget { memory, clock, gauge, disk, _dir: dir }
}

impl TightBudget {
    /// Simulates competing uploads that take each pool's whole memory in turn, while the clock advances.
    async fn apply_pressure(&self, step: Duration) {
        for bytes in [SMALL_BODY_BYTES_MAX, GROWING_POOL_BYTES] {
            // Let the body receive what was sent first.
            tokio::time::sleep(STEP / 20).await;
            // Time out and retry: without slots, a request that kept waiting would block the body queued
            // after it.
            while tokio::time::timeout(STEP / 8, self.memory.new_allocation().grow(bytes)).await.is_err() {
                self.clock.advance(step);
                tokio::time::sleep(STEP / 20).await;
            }
        }
    }

    /// Receives a body in a background task, which returns its chunks or its error.
    fn receive(
        &self,
        declared_length: Option<u64>,
    ) -> (UnboundedSender<Bytes>, tokio::task::JoinHandle<Received>) {
        let (sender, receiver) = unbounded_channel::<Bytes>();
        let frames = futures::stream::unfold(receiver, |mut receiver| async move {
            let bytes = receiver.recv().await?;
            Some((Ok::<_, &'static str>(Frame::data(bytes)), receiver))
        });
        let reader =
            BodyReader::new(StreamBody::new(frames.boxed()), declared_length, rules(), self.clock.clone());
        let mut chunker = Chunker::new(reader, self.memory.clone(), CHUNK);
        let received = tokio::spawn(async move {
            let mut chunks = Vec::new();
            if let Start::Small(chunk) = chunker.start().await? {
                chunks.push(chunk.data.to_vec());
                return Ok(chunks);
            }
            while let Some(chunk) = chunker.next().await? {
                chunks.push(chunk.data.to_vec());
            }
            Ok(chunks)
        });
        (sender, received)
    }
}

const STEP: Duration = Duration::from_millis(20);

#[tokio::test]
async fn spilling_does_not_change_chunks() {
    let mut spills = 0;
    for seed in 0..60 {
        let tight_budget = tight_budget();
        let random = SeededRandom::shared(seed);
        let edges = [1, 30_000, 65_535, 65_536, 65_537, 299_999, 300_000, 300_001, 600_000, 1_000_000];
        let mut bytes = vec![0; edges[seed as usize % edges.len()]];
        random.fill(&mut bytes);
        let declared_length = random.u32().is_multiple_of(2).then_some(bytes.len() as u64);
        let (sender, received) = tight_budget.receive(declared_length);
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let longest = [100, 5_000, 70_000][random.u32() as usize % 3];
            let (frame, after) = rest.split_at((1 + random.u32() as usize % longest).min(rest.len()));
            sender.send(Bytes::copy_from_slice(frame)).unwrap();
            rest = after;
            if rest.is_empty() || random.u32().is_multiple_of(8) {
                tight_budget.apply_pressure(STEP).await;
            }
        }
        drop(sender);
        let chunks = received.await.unwrap().unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        assert!(chunks.iter().rev().skip(1).all(|c| c.len() == CHUNK), "seed {seed}");
        assert!(chunks.concat() == bytes, "seed {seed}: data differs");
        spills += tight_budget.memory.spill_count();
        assert_eq!((tight_budget.memory.spilled_bytes(), tight_budget.gauge.held()), (0, 0), "seed {seed}");
    }
    assert!(spills > 100, "spilled only {spills} times");
}

/// Receives a body that stalls after 200,000 bytes under memory pressure and then resumes, with the given
/// disk faults.
async fn receive_with_disk_faults(write_fault: Fault, read_fault: Fault) -> Received {
    let tight_budget = tight_budget();
    let (sender, received) = tight_budget.receive(None);
    sender.send(Bytes::from(vec![1; 200_000])).unwrap();
    tight_budget.disk.set(write_fault);
    tight_budget.apply_pressure(Duration::from_millis(100)).await;
    tight_budget.disk.set(read_fault);
    // The send fails if the body was evicted.
    _ = sender.send(Bytes::from(vec![2; 50_000]));
    drop(sender);
    let received_chunks = received.await.unwrap();
    assert_eq!(
        (tight_budget.memory.spilled_bytes(), tight_budget.gauge.held()),
        (0, 0),
        "{write_fault:?} {read_fault:?}"
    );
    received_chunks
}

#[tokio::test]
async fn failing_disk_evicts_only_the_stalled_body() {
    for fault in [Fault::Write, Fault::Open, Fault::Free(100_000)] {
        assert_eq!(
            receive_with_disk_faults(fault, Fault::None).await,
            Err(BodyError::TooSlow(4096)),
            "{fault:?}"
        );
    }
}

#[tokio::test]
async fn hung_disk_evicts_a_stalled_body_and_blocks_no_waiter() {
    let tight_budget = tight_budget();
    let mut stalled = Vec::new();
    for byte in [1, 2] {
        let (sender, received) = tight_budget.receive(None);
        sender.send(Bytes::from(vec![byte; 200_000])).unwrap();
        tokio::time::sleep(STEP).await;
        tight_budget.clock.advance(Duration::from_millis(20));
        stalled.push((sender, received));
    }
    tight_budget.disk.set(Fault::Hang);
    let mut competitor = tight_budget.memory.new_allocation();
    {
        let mut grown = std::pin::pin!(competitor.grow(CHUNK));
        let mut steps = 0;
        while tokio::time::timeout(STEP / 4, &mut grown).await.is_err() {
            steps += 1;
            assert!(steps < 50, "the waiter is blocked by a hung spill");
            tight_budget.clock.advance(Duration::from_millis(100));
        }
    }
    let (_, second) = stalled.pop().unwrap();
    assert_eq!(second.await.unwrap(), Err(BodyError::TooSlow(4096)));
    // The write finishes after all, and no data is lost.
    let (sender, first) = stalled.pop().unwrap();
    tight_budget.disk.set(Fault::None);
    sender.send(Bytes::from(vec![3; 50_000])).unwrap();
    drop(sender);
    assert_eq!(first.await.unwrap().unwrap().concat(), [vec![1; 200_000], vec![3; 50_000]].concat());
    assert_eq!(tight_budget.memory.spill_count(), 1);
}

#[tokio::test]
async fn data_during_a_failed_spill_ends_idleness() {
    let tight_budget = tight_budget();
    let (sender, received) = tight_budget.receive(None);
    sender.send(Bytes::from(vec![1; 200_000])).unwrap();
    tokio::time::sleep(STEP).await;
    tight_budget.clock.advance(Duration::from_millis(950));
    tight_budget.disk.set(Fault::Hang);
    let mut competitor = tight_budget.memory.new_allocation();
    {
        let mut grown = std::pin::pin!(competitor.grow(GROWING_POOL_BYTES));
        assert!(tokio::time::timeout(STEP, &mut grown).await.is_err());
        assert!(tight_budget.memory.spilled_bytes() > 0, "the spill is pending");
        sender.send(Bytes::from(vec![2; 1_000])).unwrap();
        tight_budget.disk.set(Fault::Write);
        while tight_budget.memory.spilled_bytes() > 0 {
            assert!(tokio::time::timeout(STEP / 20, &mut grown).await.is_err());
        }
        // Spilling is suspended for a second, and a body idle for less than that must not be evicted.
        tight_budget.disk.set(Fault::None);
        tight_budget.clock.advance(Duration::from_millis(900));
        assert!(tokio::time::timeout(STEP, &mut grown).await.is_err(), "an active body was evicted");
        tight_budget.clock.advance(Duration::from_millis(100));
        grown.await.unwrap();
    }
    drop(competitor);
    drop(sender);
    assert_eq!(received.await.unwrap().unwrap().concat(), [vec![1; 200_000], vec![2; 1_000]].concat());
    assert_eq!(tight_budget.memory.spill_count(), 1);
}

#[tokio::test]
async fn corrupt_spill_is_never_stored() {
    let whole = receive_with_disk_faults(Fault::None, Fault::None).await.unwrap();
    assert_eq!(whole.concat(), [vec![1; 200_000], vec![2; 50_000]].concat());
    for fault in [Fault::Flip, Fault::Short] {
        let error = receive_with_disk_faults(Fault::None, fault).await.unwrap_err();
        assert_eq!(error, BodyError::SpillLost, "{fault:?}");
        assert_eq!(Failure::from(error).code, ErrorCode::Unavailable);
    }
}

#[tokio::test]
async fn dropped_body_releases_memory_and_spill_file() {
    let tight_budget = tight_budget();
    let (sender, received) = tight_budget.receive(None);
    sender.send(Bytes::from(vec![1; 200_000])).unwrap();
    tight_budget.apply_pressure(STEP).await;
    assert_eq!(tight_budget.memory.spilled_bytes(), 200_000);
    assert_eq!(tight_budget.gauge.held(), 0);
    received.abort();
    assert!(received.await.is_err());
    assert_eq!(tight_budget.memory.spilled_bytes(), 0);
    drop(sender);
}

#[tokio::test]
async fn buffers_are_rounded_up_only_while_half_of_the_pool_is_free() {
    const BODY: usize = MIB + MIB / 10;
    let limits = LedgerLimits { growing_bytes: 8 * MIB, ..tight_limits() };
    let memory = UploadMemory::new(limits, ManualClock::at(0), BufferGauge::default(), None);
    let mut buffers = Vec::new();
    for _ in 0..5 {
        let mut buffer = ChunkBuffer::new(&memory);
        let mut body = Bytes::from(vec![1; BODY]);
        let filled = futures::FutureExt::now_or_never(buffer.fill_from(&mut body, CHUNK_BYTES_MAX, Some(0)));
        assert_eq!(filled, Some(Ok(())));
        buffers.push(buffer);
    }
    let capacities: Vec<_> = buffers.iter().map(|buffer| buffer.tail.capacity()).collect();
    assert_eq!(capacities, [2 * MIB, 2 * MIB, BODY, BODY, BODY]);
}

#[tokio::test]
async fn slow_sender_keeps_only_a_small_buffer_once_it_has_been_spilled() {
    let tight_budget = tight_budget();
    let (mut buffer, mut sent) = (ChunkBuffer::new(&tight_budget.memory), Vec::new());
    buffer.set_lagging(true);
    for n in 0..100 {
        let mut frame = Bytes::from(vec![n; 2_900]);
        sent.extend_from_slice(&frame);
        buffer.fill_from(&mut frame, CHUNK, None).await.unwrap();
        if n == 0 {
            buffer.spill().await.unwrap();
        }
    }
    assert_eq!(tight_budget.gauge.peak(), SMALL_BODY_BYTES_MAX as u64);
    assert!(buffer.finish().await.unwrap().0 == sent);
}

#[tokio::test]
async fn only_a_slow_senders_spill_file_is_written_back_early() {
    for is_slow in [false, true] {
        let tight_budget = tight_budget();
        let mut buffer = ChunkBuffer::new(&tight_budget.memory);
        buffer.set_lagging(is_slow);
        for length in [crate::limits::SPILL_WRITE_BACK_BYTES, 1, SMALL_BODY_BYTES_MAX] {
            buffer.fill_from(&mut Bytes::from(vec![0; length]), 2 * CHUNK, None).await.unwrap();
            if length > SMALL_BODY_BYTES_MAX {
                buffer.spill().await.unwrap();
            }
        }
        assert_eq!(tight_budget.disk.written_back() > 0, is_slow);
    }
}

#[tokio::test(start_paused = true)]
async fn turns_to_spill_are_shared_fairly() {
    let tight_budget = tight_budget();
    let take_turn = async || {
        let mut allocation = tight_budget.memory.new_allocation();
        allocation.set_lagging(true);
        allocation.spill_turn().await
    };
    assert_pool_is_fair(LightWait::OneRelease, take_turn).await;
}
