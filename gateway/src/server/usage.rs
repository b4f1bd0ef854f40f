//! Tracks a connection's activity: requests in flight, and bytes of partially received request headers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use hay_common::clock::SharedClock;
use tokio::sync::Notify;

use crate::limits::{HTTP_HEAD_SHORT_BYTES, HTTP_HEADS_BYTES_MAX};
use crate::memory::gauge::BufferGauge;

/// The activity of one connection.
pub(crate) struct Usage {
    in_work: AtomicUsize,
    requests: AtomicU64,
    /// Whether response data is waiting for the client to read it.
    is_writing: AtomicBool,
    /// When the connection became idle, in milliseconds on the monotonic clock.
    idle_since_ms: AtomicU64,
    /// Bytes read while no request was in flight: the partial headers of the next request.
    head_bytes: AtomicUsize,
    /// The total of `head_bytes` over all connections.
    heads: BufferGauge,
    /// Notified when a new connection needs this one's permit.
    wanted: Notify,
    clock: SharedClock,
}

impl Usage {
    /// Starts tracking a new connection.
    pub(crate) fn new(heads: BufferGauge, clock: SharedClock) -> Arc<Self> {
        let usage = Self {
            in_work: AtomicUsize::new(0),
            requests: AtomicU64::new(0),
            is_writing: AtomicBool::new(false),
            idle_since_ms: AtomicU64::new(0),
            head_bytes: AtomicUsize::new(0),
            heads,
            wanted: Notify::new(),
            clock,
        };
        usage.rest();
        Arc::new(usage)
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX)
    }

    /// Restarts the idle time.
    pub(crate) fn rest(&self) {
        self.idle_since_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Records a request, which is in flight until the returned guard is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> InWork {
        self.in_work.fetch_add(1, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.heads.forget(self.head_bytes.swap(0, Ordering::Relaxed));
        InWork(Arc::clone(self))
    }

    /// Whether any request has been received.
    pub(crate) fn had_requests(&self) -> bool {
        self.requests.load(Ordering::Relaxed) > 0
    }

    /// Records whether a write is blocked on the client.
    pub(crate) fn note_write(&self, waits: bool) {
        self.is_writing.store(waits, Ordering::Relaxed);
    }

    /// How long the connection has been idle. It is not idle while the client is still reading a response,
    /// which closing would truncate.
    pub(crate) fn idle_for(&self) -> Duration {
        match self.in_work.load(Ordering::Relaxed) {
            0 if !self.is_writing.load(Ordering::Relaxed) => Duration::from_millis(
                self.now_ms().saturating_sub(self.idle_since_ms.load(Ordering::Relaxed)),
            ),
            _ => Duration::ZERO,
        }
    }

    /// Asks the connection to close and release its permit.
    pub(crate) fn want(&self) {
        self.wanted.notify_one();
    }

    /// Resolves when the connection is asked to close.
    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Records bytes read from the client.
    ///
    /// # Errors
    /// Fails if partial headers exceed their total budget and this connection's are already long.
    pub(crate) fn note_read(&self, bytes: usize) -> io::Result<()> {
        if bytes == 0 || self.in_work.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
        // Judge by the size before this read, since one read may hold a whole request with its body.
        let before = self.head_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.heads.remember(bytes);
        if before > HTTP_HEAD_SHORT_BYTES && self.heads.held() > HTTP_HEADS_BYTES_MAX as u64 {
            return Err(io::Error::other("too many heads of requests are not complete"));
        }
        Ok(())
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.heads.forget(*self.head_bytes.get_mut());
    }
}

/// Marks a request as in flight until its last clone is dropped.
pub(crate) struct InWork(Arc<Usage>);

impl Clone for InWork {
    fn clone(&self) -> Self {
        self.0.in_work.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl Drop for InWork {
    fn drop(&mut self) {
        self.0.rest();
        self.0.in_work.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::clock::ManualClock;

    #[test]
    fn idleness_begins_with_the_end_of_the_last_request() {
        let clock = ManualClock::at(0);
        let usage = Usage::new(BufferGauge::default(), clock.clone());
        clock.advance(Duration::from_secs(3));
        assert_eq!((usage.idle_for(), usage.had_requests()), (Duration::from_secs(3), false));
        let (first, second) = (usage.begin(), usage.begin());
        clock.advance(Duration::from_secs(3));
        drop(first);
        assert_eq!((usage.idle_for(), usage.had_requests()), (Duration::ZERO, true));
        drop(second);
        clock.advance(Duration::from_secs(5));
        assert_eq!(usage.idle_for(), Duration::from_secs(5));
    }

    #[test]
    fn heads_that_nobody_completes_are_bounded_and_short_ones_are_read_all_the_same() {
        let heads = BufferGauge::default();
        let new = || Usage::new(heads.clone(), ManualClock::at(0));
        let many: Vec<_> = (0..4_000).map(|_| new()).collect();
        let in_two = |u: &Arc<Usage>| u.note_read(30_000).and_then(|()| u.note_read(30_000));
        let refused = many.iter().filter(|u| in_two(u).is_err()).count();
        assert!(refused > 3_000, "{refused}");
        new().note_read(HTTP_HEAD_SHORT_BYTES).unwrap();
        new().note_read(HTTP_HEAD_SHORT_BYTES + 1).expect("a small upload comes at once, with its head");
        let in_work = many[0].begin();
        let before = heads.held();
        many[0].note_read(1 << 20).unwrap();
        assert_eq!(heads.held(), before, "a body is not a head");
        drop((many, in_work));
        assert_eq!(heads.held(), 0);
    }
}
