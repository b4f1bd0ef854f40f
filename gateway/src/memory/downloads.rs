//! Read-ahead memory for downloads. When stalled clients hold most of it, a download continues in *transit*
//! memory: one part at a time, copied out in small pieces as the client reads, and dropped if the client
//! stalls.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::limits::{KIB, RPC_BULK_PART_BYTES};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::gauge::{BufferGauge, Held};
use crate::limits::DOWNLOAD_CHUNKS_KNOWN_MAX;

/// Granularity of the budget.
const UNIT_BYTES: usize = 64 * KIB;
/// Percentage of the budget reserved for transit.
const TRANSIT_PERCENT: usize = 25;

/// A gateway's read-ahead budget. Cheap to clone.
#[derive(Clone)]
pub(crate) struct DownloadMemory {
    ahead: Arc<Semaphore>,
    transit: Arc<Semaphore>,
    /// One permit per prefetched manifest entry.
    chunks: Arc<Semaphore>,
    gauge: BufferGauge,
}

/// A memory reservation, released on drop.
pub(crate) struct Prefetch {
    _units: Option<OwnedSemaphorePermit>,
    _held: Held,
}

/// The reservation for one part.
pub(crate) enum Room {
    /// May be held for as long as the client needs.
    Ahead(Prefetch),
    /// May be held only while the client reads promptly.
    Transit(Prefetch),
}

impl Prefetch {
    /// Shrinks the reservation to `bytes`.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        if let Some(units) = &mut self._units {
            drop(units.split(units.num_permits().saturating_sub(bytes.div_ceil(UNIT_BYTES))));
        }
        self._held.resize(bytes);
    }
}

impl DownloadMemory {
    /// Creates a budget of `bytes`.
    pub(crate) fn new(bytes: usize, gauge: BufferGauge) -> Self {
        let part = RPC_BULK_PART_BYTES / UNIT_BYTES;
        let all = (bytes / UNIT_BYTES).max(2 * part);
        let transit = (all * TRANSIT_PERCENT / 100).max(part);
        let places = |units| Arc::new(Semaphore::new(units));
        let chunks = places(DOWNLOAD_CHUNKS_KNOWN_MAX);
        Self { ahead: places(all - transit), transit: places(transit), chunks, gauge }
    }

    /// Reserves memory for a part of `bytes` from whichever pool is free first. Transit memory is held only
    /// briefly, so the wait is short.
    pub(crate) async fn room(&self, bytes: usize) -> Room {
        let bytes = bytes.min(RPC_BULK_PART_BYTES);
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(1);
        let ahead = Arc::clone(&self.ahead).acquire_many_owned(units);
        let transit = Arc::clone(&self.transit).acquire_many_owned(units);
        let room = |permit: Result<_, _>| Prefetch { _units: permit.ok(), _held: self.gauge.hold(bytes) };
        tokio::select! {
            biased;
            permit = ahead => Room::Ahead(room(permit)),
            permit = transit => Room::Transit(room(permit)),
        }
    }

    /// Reserves `count` prefetched manifest entries, if the budget allows.
    pub(crate) fn places_for_chunks(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.chunks).try_acquire_many_owned(u32::try_from(count).ok()?).ok()
    }

    /// Accounts for the small piece that any download may hold. It is counted but not limited.
    pub(crate) fn minimum(&self, bytes: usize) -> Prefetch {
        Prefetch { _units: None, _held: self.gauge.hold(bytes) }
    }
}

/// Attaches `kept` to the bytes, so that it is dropped only after the connection has written and dropped
/// them.
pub(crate) fn tied<K: Send + 'static>(data: Bytes, kept: K) -> Bytes {
    struct Tied<K> {
        data: Bytes,
        _kept: K,
    }
    impl<K> AsRef<[u8]> for Tied<K> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    Bytes::from_owner(Tied { data, _kept: kept })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const PART: usize = RPC_BULK_PART_BYTES;

    #[tokio::test]
    async fn room_comes_back_when_the_last_slice_is_gone() {
        let memory = DownloadMemory::new(2 * PART, BufferGauge::default());
        let room = memory.room(PART).await;
        assert!(matches!(room, Room::Ahead(_)));
        let bytes = tied(Bytes::from_static(b"hello"), room);
        let slice = bytes.slice(1..3);
        drop(bytes);
        let transit = memory.room(PART).await;
        assert!(matches!(transit, Room::Transit(_)));
        assert!(memory.room(PART).now_or_never().is_none());
        assert_eq!(&slice[..], b"el");
        drop(slice);
        assert!(matches!(memory.room(1).await, Room::Ahead(_)));
        drop(transit);
        assert_eq!((memory.gauge.held(), memory.gauge.peak()), (0, 2 * PART as u64));
    }

    #[tokio::test]
    async fn the_minimum_is_there_for_everybody() {
        let memory = DownloadMemory::new(2 * PART, BufferGauge::default());
        let _all = (memory.room(PART).await, memory.room(PART).await);
        let (one, two) = (memory.minimum(10), memory.minimum(10));
        assert_eq!(memory.gauge.held(), 2 * PART as u64 + 20);
        drop((one, two));
    }
}
