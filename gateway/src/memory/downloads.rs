//! Read-ahead memory for downloads, which is reserved for one part (the data of one RPC message) at a time.
//!
//! When stalled clients hold most of it, a download continues in a separate *transit* pool. There it holds
//! only one part, which is copied out in small pieces as the client reads, and dropped if the client stalls.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::limits::{KIB, RPC_BULK_PART_BYTES};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::gauge::{BufferGauge, GaugeGuard};
use crate::limits::DOWNLOAD_PREFETCH_CHUNKS_MAX;

/// Granularity of the budget.
const UNIT_BYTES: usize = 64 * KIB;
/// Percentage of the budget reserved for transit.
const TRANSIT_PERCENT: usize = 25;

/// A gateway's read-ahead budget. Cheap to clone.
#[derive(Clone)]
pub(crate) struct DownloadMemory {
    read_ahead: Arc<Semaphore>,
    transit: Arc<Semaphore>,
    /// One permit per prefetched manifest entry.
    chunks: Arc<Semaphore>,
    gauge: BufferGauge,
}

/// A memory reservation, released on drop.
pub(crate) struct Reservation {
    _units: Option<OwnedSemaphorePermit>,
    _gauge_guard: GaugeGuard,
}

/// The reservation for one part.
pub(crate) enum PartMemory {
    /// May be held for as long as the client needs.
    ReadAhead(Reservation),
    /// May be held only while the client reads promptly.
    Transit(Reservation),
}

impl Reservation {
    /// Shrinks the reservation to `bytes`.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        if let Some(units) = &mut self._units {
            drop(units.split(units.num_permits().saturating_sub(bytes.div_ceil(UNIT_BYTES))));
        }
        self._gauge_guard.resize(bytes);
    }
}

impl DownloadMemory {
    /// Creates a budget of `bytes`.
    pub(crate) fn new(bytes: usize, gauge: BufferGauge) -> Self {
        let part = RPC_BULK_PART_BYTES / UNIT_BYTES;
        let total = (bytes / UNIT_BYTES).max(2 * part);
        let transit = (total * TRANSIT_PERCENT / 100).max(part);
        let semaphore = |units| Arc::new(Semaphore::new(units));
        let chunks = semaphore(DOWNLOAD_PREFETCH_CHUNKS_MAX);
        Self { read_ahead: semaphore(total - transit), transit: semaphore(transit), chunks, gauge }
    }

    /// Reserves memory for a part of `bytes` from whichever pool is free first. Transit memory is held only
    /// briefly, so the wait is short.
    pub(crate) async fn reserve(&self, bytes: usize) -> PartMemory {
        let bytes = bytes.min(RPC_BULK_PART_BYTES);
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(1);
        let read_ahead = Arc::clone(&self.read_ahead).acquire_many_owned(units);
        let transit = Arc::clone(&self.transit).acquire_many_owned(units);
        let reservation =
            |permit: Result<_, _>| Reservation { _units: permit.ok(), _gauge_guard: self.gauge.hold(bytes) };
        tokio::select! {
            biased;
            permit = read_ahead => PartMemory::ReadAhead(reservation(permit)),
            permit = transit => PartMemory::Transit(reservation(permit)),
        }
    }

    /// Reserves `count` prefetched manifest entries, if the budget allows.
    pub(crate) fn try_reserve_chunks(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.chunks).try_acquire_many_owned(u32::try_from(count).ok()?).ok()
    }

    /// Accounts for the small piece that any download may hold. It is counted but not limited.
    pub(crate) fn count_piece(&self, bytes: usize) -> Reservation {
        Reservation { _units: None, _gauge_guard: self.gauge.hold(bytes) }
    }
}

/// Attaches `guard` to the bytes, so that it is dropped only after the connection has written and dropped
/// them.
pub(crate) fn attach_guard<K: Send + 'static>(data: Bytes, guard: K) -> Bytes {
    struct Guarded<K> {
        data: Bytes,
        _guard: K,
    }
    impl<K> AsRef<[u8]> for Guarded<K> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    Bytes::from_owner(Guarded { data, _guard: guard })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const PART: usize = RPC_BULK_PART_BYTES;

    #[tokio::test]
    async fn memory_is_released_with_the_last_slice() {
        let memory = DownloadMemory::new(2 * PART, BufferGauge::default());
        let reservation = memory.reserve(PART).await;
        assert!(matches!(reservation, PartMemory::ReadAhead(_)));
        let bytes = attach_guard(Bytes::from_static(b"hello"), reservation);
        let slice = bytes.slice(1..3);
        drop(bytes);
        let transit = memory.reserve(PART).await;
        assert!(matches!(transit, PartMemory::Transit(_)));
        assert!(memory.reserve(PART).now_or_never().is_none());
        assert_eq!(&slice[..], b"el");
        drop(slice);
        assert!(matches!(memory.reserve(1).await, PartMemory::ReadAhead(_)));
        drop(transit);
        assert_eq!((memory.gauge.held(), memory.gauge.peak()), (0, 2 * PART as u64));
    }

    #[tokio::test]
    async fn small_piece_is_allowed_when_the_budget_is_full() {
        let memory = DownloadMemory::new(2 * PART, BufferGauge::default());
        let _all = (memory.reserve(PART).await, memory.reserve(PART).await);
        let (one, two) = (memory.count_piece(10), memory.count_piece(10));
        assert_eq!(memory.gauge.held(), 2 * PART as u64 + 20);
        drop((one, two));
    }
}
