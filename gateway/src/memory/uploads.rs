//! Upload memory shared between tasks: the [`Ledger`] under a lock, with asynchronous waiting.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use hay_common::buffers::Buffers;
use hay_common::clock::SharedClock;
use hay_common::limits::CHUNK_BYTES_MAX;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::aside::AsideRoom;
use super::gauge::{BufferGauge, Held};
use super::ledger::{Changes, HolderId, Ledger, LedgerLimits};
use crate::limits::{CHUNK_BUFFERS_KEPT, CHUNK_BUFFERS_SPARE_MAX};

/// While bodies wait, one task rechecks the ledger at this interval, since idle timeouts expire without an
/// event.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// The buffer was evicted because its client was idle or slow while others waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Evicted;

/// A notification to a body that is waiting for its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum News {
    /// The buffer was evicted.
    Evicted,
    /// The buffer must be spilled.
    SetAside,
}

/// Why a buffer could not grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoGrowth {
    /// The buffer was evicted.
    Evicted,
    /// No memory became free in time.
    NoRoom,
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
    aside: Option<Arc<AsideRoom>>,
    times_aside: AtomicU64,
    /// Total budget in bytes. `leased` is the part in use.
    budget: usize,
    leased: AtomicUsize,
    /// Spare full-size chunk buffers. Together with `leased`, they never exceed the budget.
    whole: Buffers,
}

struct State {
    ledger: Ledger,
    /// One notifier per share, woken by the ledger's decisions.
    wakers: HashMap<HolderId, Arc<Fate>>,
    /// Whether the periodic recheck task is running.
    is_looked_after: bool,
    /// Whether the task that frees spare buffers is running. `is_busy`: whether one was used since its last
    /// check.
    is_tidied: bool,
    is_busy: bool,
}

#[derive(Default)]
struct Fate {
    news: Notify,
    // One of the constants below. Written under the state's lock.
    verdict: AtomicU8,
}

const NOTHING: u8 = 0;
const GRANTED: u8 = 1;
const EVICTED: u8 = 2;
const SET_ASIDE: u8 = 3;

impl UploadMemory {
    /// Creates upload memory that is counted in `gauge`. Without a spill directory, spilling is disabled
    /// regardless of `limits`.
    pub(crate) fn new(
        mut limits: LedgerLimits,
        clock: SharedClock,
        gauge: BufferGauge,
        aside: Option<AsideRoom>,
    ) -> Self {
        let wait_max = limits.wait_max;
        if aside.is_none() {
            limits.aside.bytes = 0;
        }
        let state = State {
            ledger: Ledger::new(limits),
            wakers: HashMap::new(),
            is_looked_after: false,
            is_tidied: false,
            is_busy: false,
        };
        let inner = Inner {
            state: Mutex::new(state),
            clock,
            gauge,
            wait_max,
            aside: aside.map(Arc::new),
            times_aside: AtomicU64::new(0),
            budget: limits.small_bytes + limits.open_bytes + limits.slots * CHUNK_BYTES_MAX,
            leased: AtomicUsize::new(0),
            whole: Buffers::new(CHUNK_BYTES_MAX, 0),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns an empty reservation.
    pub(crate) fn share(&self) -> Share {
        let fate = Arc::new(Fate::default());
        let mut state = self.inner.state.lock();
        let id = state.ledger.open();
        state.wakers.insert(id, Arc::clone(&fate));
        drop(state);
        let lease = Lease { inner: Arc::clone(&self.inner), id, bytes: AtomicUsize::new(0) };
        Share { lease: Arc::new(lease), fate, idle: false }
    }

    /// Accounts for bytes that no share covers.
    pub(crate) fn count(&self, bytes: usize) -> Held {
        self.inner.gauge.hold(bytes)
    }

    /// Bytes currently spilled.
    pub(crate) fn aside_bytes(&self) -> usize {
        self.inner.state.lock().ledger.aside_bytes()
    }

    /// Total number of spills.
    pub(crate) fn times_aside(&self) -> u64 {
        self.inner.times_aside.load(Ordering::Relaxed)
    }
}

impl Inner {
    fn settle(&self, state: &mut State) {
        if !state.ledger.has_waiters() {
            return;
        }
        let Changes { granted, evicted, to_set_aside } = state.ledger.settle(self.clock.monotonic());
        for (ids, verdict) in [(granted, GRANTED), (evicted, EVICTED), (to_set_aside, SET_ASIDE)] {
            for fate in ids.iter().filter_map(|id| state.wakers.get(id)) {
                fate.verdict.store(verdict, Ordering::Release);
                fate.news.notify_one();
            }
        }
    }

    /// Rechecks the ledger periodically until there are no waiters.
    async fn look_after(inner: Weak<Self>) {
        loop {
            tokio::time::sleep(LOOK_AGAIN).await;
            let Some(inner) = inner.upgrade() else { return };
            let mut state = inner.state.lock();
            if !state.ledger.has_waiters() {
                state.is_looked_after = false;
                return;
            }
            inner.settle(&mut state);
        }
    }
}

impl Inner {
    /// Records a share's change in size, and frees spare buffers to stay within the budget.
    fn count(&self, before: usize, now: usize) {
        self.gauge.remember(now.saturating_sub(before));
        self.gauge.forget(before.saturating_sub(now));
        let leased = match now.checked_sub(before) {
            Some(more) => self.leased.fetch_add(more, Ordering::Relaxed) + more,
            None => self.leased.fetch_sub(before - now, Ordering::Relaxed) - (before - now),
        };
        let spare = self.budget.saturating_sub(leased) / CHUNK_BYTES_MAX;
        self.whole.limit(spare.min(CHUNK_BUFFERS_SPARE_MAX));
    }

    /// Starts the task that frees spare buffers once they go unused.
    fn tidy_later(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.is_busy = true;
        if !std::mem::replace(&mut state.is_tidied, true) {
            tokio::spawn(Self::tidy(Arc::downgrade(self)));
        }
    }

    async fn tidy(inner: Weak<Self>) {
        loop {
            tokio::time::sleep(CHUNK_BUFFERS_KEPT).await;
            let Some(inner) = inner.upgrade() else { return };
            let mut state = inner.state.lock();
            if !std::mem::replace(&mut state.is_busy, false) {
                state.is_tidied = false;
                drop(state);
                // The limit is raised again when a share next changes size.
                inner.whole.limit(0);
                return;
            }
        }
    }
}

/// A share's memory, which is released when its last user drops it.
pub(crate) struct Lease {
    inner: Arc<Inner>,
    id: HolderId,
    bytes: AtomicUsize,
}

impl Lease {
    fn count(&self, bytes: usize) {
        self.inner.count(self.bytes.swap(bytes, Ordering::Relaxed), bytes);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.count(0);
        let mut state = self.inner.state.lock();
        state.ledger.release(self.id);
        state.wakers.remove(&self.id);
        self.inner.settle(&mut state);
    }
}

/// A reservation of upload memory, released on drop.
pub(crate) struct Share {
    lease: Arc<Lease>,
    fate: Arc<Fate>,
    idle: bool,
}

impl Share {
    fn inner(&self) -> &Inner {
        &self.lease.inner
    }

    /// Keeps the memory charged even after the share is dropped. For threads that work on the buffer.
    pub(crate) fn lease(&self) -> Arc<Lease> {
        Arc::clone(&self.lease)
    }

    /// The spill directory, if there is one.
    pub(crate) fn aside_room(&self) -> Option<Arc<AsideRoom>> {
        self.inner().aside.clone()
    }

    /// Waits until the reservation can grow to `to` bytes.
    ///
    /// # Errors
    /// Fails if the buffer was evicted or the wait timed out.
    pub(crate) async fn grow(&mut self, to: usize) -> Result<(), NoGrowth> {
        self.idle = false;
        let granted = {
            let mut state = self.inner().state.lock();
            if self.verdict() == EVICTED {
                return Err(NoGrowth::Evicted);
            }
            self.fate.verdict.store(NOTHING, Ordering::Release);
            let granted = state.ledger.grow(self.lease.id, to);
            if !granted && !state.is_looked_after {
                state.is_looked_after = true;
                tokio::spawn(Inner::look_after(Arc::downgrade(&self.lease.inner)));
            }
            self.inner().settle(&mut state);
            granted
        };
        if !granted {
            let Ok(waited) = tokio::time::timeout(self.inner().wait_max, self.wait()).await else {
                // Leave the queue now. The data received so far may still be stored, and others must not wait
                // for that.
                self.tell(|ledger, id, _| ledger.stop_waiting(id));
                return Err(NoGrowth::NoRoom);
            };
            waited.map_err(|Evicted| NoGrowth::Evicted)?;
        }
        self.lease.count(to.max(self.lease.bytes.load(Ordering::Relaxed)));
        Ok(())
    }

    /// Takes a spare full-size chunk buffer, if there is one and no other body is waiting for the memory.
    pub(crate) fn whole(&mut self) -> Option<Vec<u8>> {
        let mut buffer = self.inner().whole.take()?;
        if !self.inner().state.lock().ledger.grow_now(self.lease.id, CHUNK_BYTES_MAX) {
            self.inner().whole.give(buffer);
            return None;
        }
        self.lease.count(CHUNK_BYTES_MAX);
        buffer.clear();
        Some(buffer)
    }

    /// Converts a complete chunk to `Bytes`. A full-size buffer is recycled when they are dropped.
    pub(crate) fn bytes(&self, chunk: Vec<u8>) -> Bytes {
        if chunk.capacity() != CHUNK_BYTES_MAX {
            return chunk.into();
        }
        self.lease.inner.tidy_later();
        let all = 0..chunk.len();
        self.inner().whole.lend(chunk, all)
    }

    async fn wait(&self) -> Result<(), Evicted> {
        loop {
            match self.verdict() {
                GRANTED => return Ok(()),
                EVICTED => return Err(Evicted),
                _ => self.fate.news.notified().await,
            }
        }
    }

    fn verdict(&self) -> u8 {
        self.fate.verdict.load(Ordering::Acquire)
    }

    /// Marks the buffer as waiting for its client.
    pub(crate) fn idle(&mut self) {
        if !self.idle {
            self.idle = true;
            let now = self.inner().clock.monotonic();
            self.inner().state.lock().ledger.idle(self.lease.id, now);
        }
    }

    /// Records that data arrived. `is_slow` means below the minimum rate under memory pressure.
    ///
    /// # Errors
    /// Fails if the buffer was evicted meanwhile.
    pub(crate) fn active(&mut self, is_slow: bool) -> Result<(), Evicted> {
        if self.idle {
            self.idle = false;
            let now = self.inner().clock.monotonic();
            let mut state = self.inner().state.lock();
            state.ledger.active(self.lease.id, is_slow, now);
            // It was just chosen for a spill, so let the ledger choose another.
            if self.verdict() == SET_ASIDE {
                self.fate.verdict.store(NOTHING, Ordering::Release);
                self.inner().settle(&mut state);
            }
        }
        if self.verdict() == EVICTED { Err(Evicted) } else { Ok(()) }
    }

    /// Resolves when other uploads need this buffer's memory.
    pub(crate) async fn news(&self) -> News {
        loop {
            match self.verdict() {
                EVICTED => return News::Evicted,
                SET_ASIDE => return News::SetAside,
                _ => self.fate.news.notified().await,
            }
        }
    }

    /// Records that `bytes` were spilled and the buffer is empty.
    pub(crate) fn set_aside(&mut self, bytes: usize) {
        self.inner().times_aside.fetch_add(1, Ordering::Relaxed);
        self.lease.count(0);
        self.tell(|ledger, id, _| ledger.set_aside(id, bytes));
    }

    /// Records a failed spill. The buffer keeps its memory.
    pub(crate) fn not_set_aside(&mut self) {
        self.tell(|ledger, id, now| ledger.not_set_aside(id, now));
    }

    /// Records that the spilled data is back in memory.
    pub(crate) fn taken_back(&mut self) {
        self.tell(|ledger, id, _| ledger.taken_back(id));
    }

    fn tell(&self, what: impl FnOnce(&mut Ledger, HolderId, Duration)) {
        let now = self.inner().clock.monotonic();
        let mut state = self.inner().state.lock();
        if self.verdict() == SET_ASIDE {
            self.fate.verdict.store(NOTHING, Ordering::Release);
        }
        what(&mut state.ledger, self.lease.id, now);
        self.inner().settle(&mut state);
    }

    /// Marks the chunk as complete, so that it is never spilled or evicted.
    ///
    /// # Errors
    /// Fails if the buffer was already evicted.
    pub(crate) fn seal(&mut self) -> Result<(), Evicted> {
        self.tell(|ledger, id, _| ledger.seal(id));
        if self.verdict() == EVICTED { Err(Evicted) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::ledger::AsideLimits;
    use hay_common::clock::ManualClock;

    fn memory(open_bytes: usize, slots: usize) -> (UploadMemory, Arc<ManualClock>) {
        patient_memory(open_bytes, slots, Duration::from_secs(60))
    }

    fn patient_memory(
        open_bytes: usize,
        slots: usize,
        wait_max: Duration,
    ) -> (UploadMemory, Arc<ManualClock>) {
        let clock = ManualClock::at(0);
        let limits = LedgerLimits {
            small_bytes: 100,
            small_each: 10,
            open_bytes,
            slots,
            park_idle: Duration::from_millis(10),
            pressure_idle: Duration::from_secs(3),
            wait_max,
            aside: AsideLimits { bytes: 0, at_once: 0, worth: 0, each: 0, pause: Duration::ZERO },
        };
        (UploadMemory::new(limits, clock.clone(), BufferGauge::default(), None), clock)
    }

    #[tokio::test]
    async fn a_waiter_goes_on_when_another_is_dropped() {
        let (memory, _) = memory(100, 0);
        let mut first = memory.share();
        first.grow(100).await.unwrap();
        let mut second = memory.share();
        let waiting = tokio::spawn(async move { second.grow(50).await.map(|()| second) });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(first);
        waiting.await.unwrap().unwrap();
        assert_eq!((memory.inner.gauge.held(), memory.inner.gauge.peak()), (0, 100));
    }

    #[tokio::test]
    async fn a_stalled_one_is_told_that_it_lost_its_buffer() {
        let (memory, clock) = memory(100, 0);
        let mut stalled = memory.share();
        stalled.grow(100).await.unwrap();
        stalled.idle();
        clock.advance(Duration::from_secs(4));
        let mut working = memory.share();
        working.grow(80).await.unwrap();
        assert_eq!(stalled.news().await, News::Evicted);
        assert_eq!(stalled.active(false), Err(Evicted));
        assert_eq!(stalled.grow(101).await, Err(NoGrowth::Evicted));
    }

    #[tokio::test]
    async fn one_that_stops_waiting_leaves_no_trace() {
        let (memory, _) = memory(100, 0);
        let mut first = memory.share();
        first.grow(100).await.unwrap();
        let mut impatient = memory.share();
        assert!(tokio::time::timeout(Duration::from_millis(50), impatient.grow(50)).await.is_err());
        drop(impatient);
        assert!(!memory.inner.state.lock().ledger.has_waiters());
        assert_eq!(memory.inner.state.lock().wakers.len(), 1);
    }

    #[tokio::test]
    async fn nobody_waits_for_ever() {
        let (memory, _) = patient_memory(100, 0, Duration::from_millis(30));
        let mut first = memory.share();
        first.grow(100).await.unwrap();
        let mut late = memory.share();
        assert_eq!(late.grow(50).await, Err(NoGrowth::NoRoom));
        assert!(!memory.inner.state.lock().ledger.has_waiters(), "it is in nobody's way");
    }

    #[tokio::test]
    async fn buffers_of_whole_chunks_are_used_again_as_long_as_nobody_needs_the_memory() {
        let (memory, _) = memory(3 * CHUNK_BYTES_MAX, 0);
        let mut first = memory.share();
        first.grow(CHUNK_BYTES_MAX).await.unwrap();
        assert!(first.whole().is_none());
        let buffer = Vec::with_capacity(CHUNK_BYTES_MAX);
        let place = buffer.as_ptr();
        drop((first.bytes(buffer), first));
        let mut second = memory.share();
        second.grow(1_000).await.unwrap();
        let again = second.whole().unwrap();
        assert_eq!((again.as_ptr(), again.len()), (place, 0));
        assert_eq!(memory.inner.gauge.held(), CHUNK_BYTES_MAX as u64, "it is paid for");
        drop(second.bytes(again));
        let mut greedy = memory.share();
        greedy.grow(2 * CHUNK_BYTES_MAX).await.unwrap();
        assert!(second.whole().is_none());
    }

    #[tokio::test]
    async fn one_that_trickles_gives_way_although_it_is_never_idle_for_long() {
        let (memory, _) = memory(100, 0);
        let mut trickling = memory.share();
        trickling.grow(100).await.unwrap();
        trickling.idle();
        trickling.active(true).unwrap();
        trickling.idle();
        let mut working = memory.share();
        working.grow(80).await.unwrap();
        assert_eq!(trickling.news().await, News::Evicted);
    }
}
