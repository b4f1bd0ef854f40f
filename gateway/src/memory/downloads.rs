//! Read-ahead memory for downloads, which is reserved for one part (the data of one RPC message) at a time.
//!
//! A client that stalls keeps its read-ahead. When stalled clients hold all of it, a fast download continues in a
//! separate *transit* pool. There it holds only one part, which is copied out in small pieces as the client
//! reads, and dropped if the client stalls.

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::limits::{KIB, RPC_BULK_PART_BYTES};
use hay_fair::{FairPool, Permit};
use hay_rpc::Phase;

use super::gauge::{BufferGauge, GaugeGuard};
use crate::admission::current_owner;
use crate::limits::DOWNLOAD_PREFETCH_CHUNKS_MAX;

/// Percentage of the budget reserved for transit.
const TRANSIT_PERCENT: usize = 25;
/// Percentage of the budget that is read-ahead for tenants within their equal share.
const RESERVE_PERCENT: usize = 15;
/// Percentage of the read-ahead memory up to which reads may start before their turn.
const SPARE_PERCENT: usize = 66;

/// A gateway's read-ahead budget. The units of its memory pools are KiB.
pub(crate) struct DownloadMemory {
    read_ahead: FairPool,
    transit: FairPool,
    /// One unit per prefetched manifest entry.
    chunks: FairPool,
    gauge: BufferGauge,
}

/// A memory reservation, released on drop.
pub(crate) struct Reservation {
    permit: Option<Permit>,
    gauge_guard: GaugeGuard,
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
        if let Some(permit) = &mut self.permit {
            permit.shrink_to(bytes.div_ceil(KIB));
        }
        self.gauge_guard.resize(bytes);
    }
}

impl DownloadMemory {
    /// Creates a budget of `bytes`.
    pub(crate) fn new(bytes: usize, gauge: BufferGauge, clock: &SharedClock) -> Self {
        let part = RPC_BULK_PART_BYTES / KIB;
        let total = (bytes / KIB).max(2 * part);
        let transit = (total * TRANSIT_PERCENT / 100).max(part);
        let reserve = (total * RESERVE_PERCENT / 100).min(total - transit - part);
        Self {
            read_ahead: FairPool::elastic(total - transit - reserve, reserve, clock.clone())
                .named("read_ahead_kib"),
            transit: FairPool::strict(transit, clock.clone()).named("transit_kib"),
            chunks: FairPool::elastic(
                DOWNLOAD_PREFETCH_CHUNKS_MAX,
                DOWNLOAD_PREFETCH_CHUNKS_MAX / 2,
                clock.clone(),
            )
            .named("prefetched_chunks"),
            gauge,
        }
    }

    /// Reserves memory for a part of `bytes` from whichever pool is free first. Transit memory is held only
    /// briefly, so the wait is short.
    pub(crate) async fn reserve(&self, bytes: usize) -> PartMemory {
        let (owner, bytes) = (current_owner(), bytes.min(RPC_BULK_PART_BYTES));
        let kib = bytes.div_ceil(KIB);
        let _waiting = Phase::Memory.enter();
        tokio::select! {
            biased;
            permit = self.read_ahead.take(owner, kib) => PartMemory::ReadAhead(self.reservation(permit, bytes)),
            permit = self.transit.take(owner, kib) => PartMemory::Transit(self.reservation(permit, bytes)),
        }
    }

    /// Reserves read-ahead memory for a part of `bytes`, if it is free.
    pub(crate) fn try_read_ahead(&self, bytes: usize) -> Option<Reservation> {
        let bytes = bytes.min(RPC_BULK_PART_BYTES);
        let permit = self.read_ahead.try_take(current_owner(), bytes.div_ceil(KIB)).ok()?;
        Some(self.reservation(permit, bytes))
    }

    /// Reserves read-ahead memory for a read that is not yet needed, if enough remains for those that are.
    pub(crate) fn try_spare(&self, bytes: usize) -> Option<Reservation> {
        let kib = bytes.div_ceil(KIB);
        let status = self.read_ahead.status();
        if status.held + kib > status.capacity * SPARE_PERCENT / 100 {
            return None;
        }
        let permit = self.read_ahead.try_take(current_owner(), kib).ok()?;
        Some(self.reservation(permit, bytes))
    }

    /// Whether more than half of the read-ahead memory is free.
    pub(crate) fn is_plentiful(&self) -> bool {
        let status = self.read_ahead.status();
        status.held < status.capacity / 2
    }

    fn reservation(&self, permit: Permit, bytes: usize) -> Reservation {
        Reservation { permit: Some(permit), gauge_guard: self.gauge.hold(bytes) }
    }

    /// Reserves `count` prefetched manifest entries, if the budget allows.
    pub(crate) fn try_reserve_chunks(&self, count: usize) -> Option<Permit> {
        self.chunks.try_take(current_owner(), count).ok()
    }

    /// Accounts for the small piece that any download may hold. It is counted but not limited.
    pub(crate) fn count_piece(&self, bytes: usize) -> Reservation {
        Reservation { permit: None, gauge_guard: self.gauge.hold(bytes) }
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
    use hay_common::clock::SystemClock;

    const PART: usize = RPC_BULK_PART_BYTES;

    #[tokio::test]
    async fn memory_is_released_with_the_last_slice() {
        let memory = DownloadMemory::new(2 * PART, BufferGauge::default(), &SystemClock::shared());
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
        let memory = DownloadMemory::new(2 * PART, BufferGauge::default(), &SystemClock::shared());
        let _all = (memory.reserve(PART).await, memory.reserve(PART).await);
        let (one, two) = (memory.count_piece(10), memory.count_piece(10));
        assert_eq!(memory.gauge.held(), 2 * PART as u64 + 20);
        drop((one, two));
    }
}
