//! Upload memory shared between tasks: the [`Ledger`] under a lock, with asynchronous waiting.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use hay_common::buffers::Buffers;
use hay_common::clock::SharedClock;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_fair::{FairPool, Permit, PoolMeters};
use hay_rpc::Phase;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::gauge::{BufferGauge, GaugeGuard};
use super::ledger::{Changes, HolderId, Ledger, LedgerLimits};
use super::spill::SpillDir;
use crate::admission::{Overload, current_owner};
use crate::limits::{
    BODY_MEMORY_OVERLOAD_AFTER, CHUNK_BUFFER_REUSED_BYTES_MIN, CHUNK_BUFFERS_SPARE_BYTES_MAX,
    CHUNK_BUFFERS_SPARE_TTL,
};

/// While bodies wait, one task rechecks the ledger at this interval, since idle timeouts expire without an
/// event.
const REBALANCE_INTERVAL: Duration = Duration::from_millis(5);

/// How long a slow body waits for its turn to spill, before it asks for more memory instead.
const SPILL_TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// The buffer was evicted because its client was idle or slow while others waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Evicted;

/// A notification to a body that is waiting for its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reclaim {
    /// The buffer was evicted.
    Evicted,
    /// The buffer must be spilled.
    Spill,
}

/// Why a buffer could not grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GrowError {
    /// The buffer was evicted.
    Evicted,
    /// No memory became free in time.
    OutOfMemory,
}

/// The capacity of a reusable buffer for a chunk of up to `bytes`. Returns `None` if the chunk would fill at
/// most half of the smallest one.
pub(super) fn reusable_capacity(bytes: usize) -> Option<usize> {
    let capacity = bytes.checked_next_power_of_two()?;
    (CHUNK_BUFFER_REUSED_BYTES_MIN..=CHUNK_BYTES_MAX).contains(&capacity).then_some(capacity)
}

/// A gateway's upload memory.
#[derive(Clone)]
pub(crate) struct UploadMemory {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
    clock: SharedClock,
    gauge: BufferGauge,
    wait_max: Duration,
    spill: Option<Arc<SpillDir>>,
    spill_count: AtomicU64,
    /// Limits the spills that buffers start themselves.
    spill_turns: FairPool,
    meters: PoolMeters,
    /// Total budget in bytes. `allocated_bytes` is the part in use.
    budget: usize,
    allocated_bytes: AtomicUsize,
    /// Spare chunk buffers. Together with `allocated_bytes`, they never exceed the budget.
    spare_buffers: Buffers,
}

struct State {
    ledger: Ledger,
    /// One notifier per allocation, woken by the ledger's decisions.
    wakers: HashMap<HolderId, Arc<Signal>>,
    /// Whether the periodic recheck task is running.
    is_rebalancing: bool,
    /// Whether the task that frees spare buffers is running.
    is_trimming: bool,
    /// Whether a spare buffer was used since that task's last check.
    spare_was_used: bool,
}

#[derive(Default)]
struct Signal {
    /// Notified when `decision` changes.
    decided: Notify,
    // One of the constants below. Written under the state's lock.
    decision: AtomicU8,
}

const UNDECIDED: u8 = 0;
const GRANTED: u8 = 1;
const EVICTED: u8 = 2;
const SPILL: u8 = 3;

impl UploadMemory {
    /// Creates upload memory that is counted in `gauge`. Without a spill directory, spilling is disabled
    /// regardless of `limits`.
    pub(crate) fn new(
        mut limits: LedgerLimits,
        clock: SharedClock,
        gauge: BufferGauge,
        spill: Option<SpillDir>,
    ) -> Self {
        let wait_max = limits.wait_max;
        if spill.is_none() {
            limits.spill.bytes = 0;
        }
        let state = State {
            ledger: Ledger::new(limits),
            wakers: HashMap::new(),
            is_rebalancing: false,
            is_trimming: false,
            spare_was_used: false,
        };
        let budget = limits.small_bytes + limits.growing_bytes + limits.slots * CHUNK_BYTES_MAX;
        let inner = Inner {
            state: Mutex::new(state),
            spill_turns: FairPool::strict(limits.spill.concurrency, clock.clone()).named("spills"),
            clock,
            gauge,
            wait_max,
            spill: spill.map(Arc::new),
            spill_count: AtomicU64::new(0),
            budget,
            meters: PoolMeters::new("upload_memory_bytes", budget),
            allocated_bytes: AtomicUsize::new(0),
            spare_buffers: Buffers::with_capacities(CHUNK_BUFFER_REUSED_BYTES_MIN..=CHUNK_BYTES_MAX, 0),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns an empty reservation for the current request.
    pub(crate) fn new_allocation(&self) -> Allocation {
        let (signal, tenant) = (Arc::new(Signal::default()), current_owner().tenant);
        let mut state = self.inner.state.lock();
        let id = state.ledger.register(tenant);
        state.wakers.insert(id, Arc::clone(&signal));
        drop(state);
        let memory_guard = MemoryGuard { inner: Arc::clone(&self.inner), id, bytes: AtomicUsize::new(0) };
        Allocation { memory_guard: Arc::new(memory_guard), signal, idle: false, is_lagging: false }
    }

    /// Accounts for bytes that no allocation covers.
    pub(crate) fn track(&self, bytes: usize) -> GaugeGuard {
        self.inner.gauge.hold(bytes)
    }

    /// Bytes currently spilled.
    pub(crate) fn spilled_bytes(&self) -> usize {
        self.inner.state.lock().ledger.spilled_bytes()
    }

    pub(crate) fn overload(&self) -> Option<Overload> {
        let now = self.inner.clock.monotonic();
        let tenant = self.inner.state.lock().ledger.starved_tenant(now, BODY_MEMORY_OVERLOAD_AFTER)?;
        Some(Overload { limit: "upload_memory", tenant })
    }

    /// Total number of spills.
    pub(crate) fn spill_count(&self) -> u64 {
        self.inner.spill_count.load(Ordering::Relaxed)
    }
}

impl Inner {
    fn rebalance(&self, state: &mut State) {
        if !state.ledger.has_waiters() {
            return;
        }
        let Changes { granted, evicted, to_spill } = state.ledger.rebalance(self.clock.monotonic());
        for (ids, decision) in [(granted, GRANTED), (evicted, EVICTED), (to_spill, SPILL)] {
            for signal in ids.iter().filter_map(|id| state.wakers.get(id)) {
                signal.decision.store(decision, Ordering::Release);
                signal.decided.notify_one();
            }
        }
    }

    /// Rechecks the ledger periodically until there are no waiters.
    async fn rebalance_periodically(inner: Weak<Self>) {
        loop {
            tokio::time::sleep(REBALANCE_INTERVAL).await;
            let Some(inner) = inner.upgrade() else { return };
            let mut state = inner.state.lock();
            if !state.ledger.has_waiters() {
                state.is_rebalancing = false;
                return;
            }
            inner.rebalance(&mut state);
        }
    }
}

impl Inner {
    /// Records an allocation's change in size, and frees spare buffers to stay within the budget.
    fn record_resize(&self, old_bytes: usize, new_bytes: usize) {
        self.meters.record_use(old_bytes, new_bytes);
        self.gauge.charge(new_bytes.saturating_sub(old_bytes));
        self.gauge.release(old_bytes.saturating_sub(new_bytes));
        let allocated_bytes = match new_bytes.checked_sub(old_bytes) {
            Some(more) => self.allocated_bytes.fetch_add(more, Ordering::Relaxed) + more,
            None => {
                self.allocated_bytes.fetch_sub(old_bytes - new_bytes, Ordering::Relaxed)
                    - (old_bytes - new_bytes)
            }
        };
        self.spare_buffers
            .limit(self.budget.saturating_sub(allocated_bytes).min(CHUNK_BUFFERS_SPARE_BYTES_MAX));
    }

    /// Starts the task that frees spare buffers once they go unused.
    fn schedule_trim(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.spare_was_used = true;
        if !std::mem::replace(&mut state.is_trimming, true) {
            tokio::spawn(Self::trim_spare_buffers(Arc::downgrade(self)));
        }
    }

    async fn trim_spare_buffers(inner: Weak<Self>) {
        loop {
            tokio::time::sleep(CHUNK_BUFFERS_SPARE_TTL).await;
            let Some(inner) = inner.upgrade() else { return };
            let mut state = inner.state.lock();
            if !std::mem::replace(&mut state.spare_was_used, false) {
                state.is_trimming = false;
                drop(state);
                // The limit is raised again when an allocation next changes size.
                inner.spare_buffers.limit(0);
                return;
            }
        }
    }
}

/// Keeps an allocation's memory charged to the budget until its last user drops it.
pub(crate) struct MemoryGuard {
    inner: Arc<Inner>,
    id: HolderId,
    bytes: AtomicUsize,
}

impl MemoryGuard {
    fn resize(&self, bytes: usize) {
        self.inner.record_resize(self.bytes.swap(bytes, Ordering::Relaxed), bytes);
    }
}

impl Drop for MemoryGuard {
    fn drop(&mut self) {
        self.resize(0);
        let mut state = self.inner.state.lock();
        state.ledger.release(self.id);
        state.wakers.remove(&self.id);
        self.inner.rebalance(&mut state);
    }
}

/// A reservation of upload memory, released on drop.
pub(crate) struct Allocation {
    memory_guard: Arc<MemoryGuard>,
    signal: Arc<Signal>,
    idle: bool,
    is_lagging: bool,
}

impl Allocation {
    fn inner(&self) -> &Inner {
        &self.memory_guard.inner
    }

    /// Keeps the memory charged even after the allocation is dropped. For threads that work on the buffer.
    pub(crate) fn memory_guard(&self) -> Arc<MemoryGuard> {
        Arc::clone(&self.memory_guard)
    }

    /// The spill directory, if there is one.
    pub(crate) fn spill_dir(&self) -> Option<Arc<SpillDir>> {
        self.inner().spill.clone()
    }

    /// Waits until the reservation can grow to `to` bytes.
    ///
    /// # Errors
    /// Fails if the buffer was evicted or the wait timed out.
    pub(crate) async fn grow(&mut self, to: usize) -> Result<(), GrowError> {
        self.idle = false;
        let granted = {
            let mut state = self.inner().state.lock();
            if self.decision() == EVICTED {
                return Err(GrowError::Evicted);
            }
            self.signal.decision.store(UNDECIDED, Ordering::Release);
            let granted = state.ledger.grow(self.memory_guard.id, to);
            if !granted && !state.is_rebalancing {
                state.is_rebalancing = true;
                tokio::spawn(Inner::rebalance_periodically(Arc::downgrade(&self.memory_guard.inner)));
            }
            self.inner().rebalance(&mut state);
            granted
        };
        if !granted {
            let Ok(waited) = tokio::time::timeout(self.inner().wait_max, self.wait()).await else {
                // Leave the queue now. The data received so far may still be stored, and others must not wait
                // for that.
                self.update_ledger(|ledger, id, _| ledger.cancel_request(id));
                return Err(GrowError::OutOfMemory);
            };
            waited.map_err(|Evicted| GrowError::Evicted)?;
        }
        self.memory_guard.resize(to.max(self.memory_guard.bytes.load(Ordering::Relaxed)));
        Ok(())
    }

    /// Whether memory is so plentiful that the buffer may take `bytes` although it needs fewer.
    pub(crate) fn can_round_up(&self, bytes: usize) -> bool {
        self.inner().state.lock().ledger.can_round_up(self.memory_guard.id, bytes)
    }

    /// Whether the client is fast, and memory is plentiful enough to give it `bytes` early.
    pub(crate) fn can_fill_soon(&self, bytes: usize) -> bool {
        !self.is_lagging && self.can_round_up(bytes)
    }

    /// Takes a spare buffer of `capacity` bytes, if there is one and no other body is waiting for the memory.
    /// The reservation must not be larger than that.
    pub(crate) fn take_spare(&mut self, capacity: usize) -> Option<Vec<u8>> {
        let mut buffer = self.inner().spare_buffers.take(capacity)?;
        if !self.inner().state.lock().ledger.try_grow(self.memory_guard.id, capacity) {
            self.inner().spare_buffers.give(buffer);
            return None;
        }
        self.memory_guard.resize(capacity);
        buffer.clear();
        Some(buffer)
    }

    /// Converts a complete chunk to `Bytes`. A buffer of a reusable size is recycled when they are dropped.
    pub(crate) fn to_recyclable_bytes(&self, chunk: Vec<u8>) -> Bytes {
        if reusable_capacity(chunk.capacity()) != Some(chunk.capacity()) {
            return chunk.into();
        }
        self.memory_guard.inner.schedule_trim();
        let all = 0..chunk.len();
        self.inner().spare_buffers.lend(chunk, all)
    }

    async fn wait(&self) -> Result<(), Evicted> {
        let _waiting = Phase::Memory.enter();
        let _counted = self.inner().meters.begin_wait(self.inner().clock.as_ref());

        loop {
            match self.decision() {
                GRANTED => return Ok(()),
                EVICTED => return Err(Evicted),
                _ => self.signal.decided.notified().await,
            }
        }
    }

    fn decision(&self) -> u8 {
        self.signal.decision.load(Ordering::Acquire)
    }

    /// Marks the buffer as waiting for its client.
    pub(crate) fn mark_idle(&mut self) {
        if !self.idle {
            self.idle = true;
            let now = self.inner().clock.monotonic();
            self.inner().state.lock().ledger.mark_idle(self.memory_guard.id, now);
        }
    }

    /// Records that data arrived. `is_slow` means below the minimum rate under memory pressure.
    ///
    /// # Errors
    /// Fails if the buffer was evicted meanwhile.
    pub(crate) fn mark_active(&mut self, is_slow: bool) -> Result<(), Evicted> {
        if self.idle {
            self.idle = false;
            let now = self.inner().clock.monotonic();
            let mut state = self.inner().state.lock();
            state.ledger.mark_active(self.memory_guard.id, is_slow, now);
            // It was just chosen for a spill, so let the ledger choose another.
            if self.decision() == SPILL {
                self.signal.decision.store(UNDECIDED, Ordering::Release);
                self.inner().rebalance(&mut state);
            }
        }
        if self.decision() == EVICTED { Err(Evicted) } else { Ok(()) }
    }

    /// Records whether the client is too slow to fill a chunk soon.
    pub(crate) fn set_lagging(&mut self, is_lagging: bool) {
        if std::mem::replace(&mut self.is_lagging, is_lagging) != is_lagging {
            self.inner().state.lock().ledger.set_lagging(self.memory_guard.id, is_lagging);
        }
    }

    /// Waits for a turn to spill unasked. Returns `None` if the client is fast, or the disk is unusable or busy.
    pub(crate) async fn spill_turn(&self) -> Option<Permit> {
        let inner = self.inner();
        if !self.is_lagging || !inner.state.lock().ledger.may_spill(inner.clock.monotonic()) {
            return None;
        }
        tokio::time::timeout(SPILL_TURN_TIMEOUT, inner.spill_turns.take(current_owner(), 1)).await.ok()
    }

    /// Total bytes that all buffers have spilled.
    pub(crate) fn total_spilled_bytes(&self) -> usize {
        self.inner().state.lock().ledger.spilled_bytes()
    }

    /// Resolves when other uploads need this buffer's memory.
    pub(crate) async fn reclaim_request(&self) -> Reclaim {
        loop {
            match self.decision() {
                EVICTED => return Reclaim::Evicted,
                SPILL => return Reclaim::Spill,
                _ => self.signal.decided.notified().await,
            }
        }
    }

    /// Records that `bytes` were spilled and the buffer is empty.
    pub(crate) fn record_spill(&mut self, bytes: usize) {
        self.inner().spill_count.fetch_add(1, Ordering::Relaxed);
        self.memory_guard.resize(0);
        self.update_ledger(|ledger, id, _| ledger.record_spill(id, bytes));
    }

    /// Records a failed spill. The buffer keeps its memory.
    pub(crate) fn spill_failed(&mut self) {
        self.update_ledger(|ledger, id, now| ledger.spill_failed(id, now));
    }

    /// Records that the spilled data is back in memory.
    pub(crate) fn spill_restored(&mut self) {
        self.update_ledger(|ledger, id, _| ledger.spill_restored(id));
    }

    fn update_ledger(&self, update: impl FnOnce(&mut Ledger, HolderId, Duration)) {
        let now = self.inner().clock.monotonic();
        let mut state = self.inner().state.lock();
        if self.decision() == SPILL {
            self.signal.decision.store(UNDECIDED, Ordering::Release);
        }
        update(&mut state.ledger, self.memory_guard.id, now);
        self.inner().rebalance(&mut state);
    }

    /// Marks the chunk as complete, so that it is never spilled or evicted.
    ///
    /// # Errors
    /// Fails if the buffer was already evicted.
    pub(crate) fn mark_complete(&mut self) -> Result<(), Evicted> {
        self.update_ledger(|ledger, id, _| ledger.mark_complete(id));
        if self.decision() == EVICTED { Err(Evicted) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::ledger::SpillLimits;
    use hay_common::clock::ManualClock;

    fn memory(growing_bytes: usize, slots: usize) -> (UploadMemory, Arc<ManualClock>) {
        memory_with_timeout(growing_bytes, slots, Duration::from_secs(60))
    }

    fn memory_with_timeout(
        growing_bytes: usize,
        slots: usize,
        wait_max: Duration,
    ) -> (UploadMemory, Arc<ManualClock>) {
        let clock = ManualClock::at(0);
        let limits = LedgerLimits {
            small_bytes: 100,
            small_buffer_max: 10,
            growing_bytes,
            slots,
            spill_after_idle: Duration::from_millis(10),
            evict_after_idle: Duration::from_secs(3),
            wait_max,
            spill: SpillLimits {
                bytes: 0,
                concurrency: 0,
                preferred_min: 0,
                buffer_max: 0,
                pause: Duration::ZERO,
                stuck_after: Duration::from_secs(3),
            },
        };
        (UploadMemory::new(limits, clock.clone(), BufferGauge::default(), None), clock)
    }

    #[tokio::test]
    async fn dropping_an_allocation_wakes_a_waiter() {
        let (memory, _) = memory(100, 0);
        let mut first = memory.new_allocation();
        first.grow(100).await.unwrap();
        let mut second = memory.new_allocation();
        let waiting = tokio::spawn(async move { second.grow(50).await.map(|()| second) });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(first);
        waiting.await.unwrap().unwrap();
        assert_eq!((memory.inner.gauge.held(), memory.inner.gauge.peak()), (0, 100));
    }

    #[tokio::test]
    async fn stalled_body_is_notified_of_eviction() {
        let (memory, clock) = memory(100, 0);
        let mut stalled = memory.new_allocation();
        stalled.grow(100).await.unwrap();
        stalled.mark_idle();
        clock.advance(Duration::from_secs(4));
        let mut active = memory.new_allocation();
        active.grow(80).await.unwrap();
        assert_eq!(stalled.reclaim_request().await, Reclaim::Evicted);
        assert_eq!(stalled.mark_active(false), Err(Evicted));
        assert_eq!(stalled.grow(101).await, Err(GrowError::Evicted));
    }

    #[tokio::test]
    async fn cancelled_waiter_is_removed() {
        let (memory, _) = memory(100, 0);
        let mut first = memory.new_allocation();
        first.grow(100).await.unwrap();
        let mut impatient = memory.new_allocation();
        assert!(tokio::time::timeout(Duration::from_millis(50), impatient.grow(50)).await.is_err());
        drop(impatient);
        assert!(!memory.inner.state.lock().ledger.has_waiters());
        assert_eq!(memory.inner.state.lock().wakers.len(), 1);
    }

    #[tokio::test]
    async fn waiting_for_memory_times_out() {
        let (memory, _) = memory_with_timeout(100, 0, Duration::from_millis(30));
        let mut first = memory.new_allocation();
        first.grow(100).await.unwrap();
        let mut late = memory.new_allocation();
        assert_eq!(late.grow(50).await, Err(GrowError::OutOfMemory));
        assert!(!memory.inner.state.lock().ledger.has_waiters(), "the timed-out waiter blocks no other");
    }

    #[tokio::test]
    async fn spare_buffers_are_reused_without_pressure() {
        let (memory, _) = memory(3 * CHUNK_BYTES_MAX, 0);
        let mut first = memory.new_allocation();
        first.grow(CHUNK_BYTES_MAX).await.unwrap();
        assert!(first.take_spare(CHUNK_BYTES_MAX).is_none());
        let buffer = Vec::with_capacity(CHUNK_BYTES_MAX);
        let address = buffer.as_ptr();
        drop((first.to_recyclable_bytes(buffer), first));
        let mut second = memory.new_allocation();
        second.grow(1_000).await.unwrap();
        let reused = second.take_spare(CHUNK_BYTES_MAX).unwrap();
        assert_eq!((reused.as_ptr(), reused.len()), (address, 0));
        assert_eq!(memory.inner.gauge.held(), CHUNK_BYTES_MAX as u64, "the buffer is charged to the budget");
        drop(second.to_recyclable_bytes(reused));
        let mut greedy = memory.new_allocation();
        greedy.grow(2 * CHUNK_BYTES_MAX).await.unwrap();
        assert!(second.take_spare(CHUNK_BYTES_MAX).is_none());
    }

    #[tokio::test]
    async fn trickling_body_is_evicted_although_never_idle() {
        let (memory, _) = memory(100, 0);
        let mut trickling = memory.new_allocation();
        trickling.grow(100).await.unwrap();
        trickling.mark_idle();
        trickling.mark_active(true).unwrap();
        trickling.mark_idle();
        let mut active = memory.new_allocation();
        active.grow(80).await.unwrap();
        assert_eq!(trickling.reclaim_request().await, Reclaim::Evicted);
    }
}
