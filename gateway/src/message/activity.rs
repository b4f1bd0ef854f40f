//! Tracks a connection's activity: requests in flight, and bytes of partially received request headers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use hay_common::clock::SharedClock;
use tokio::sync::Notify;

use crate::limits::{HTTP_PARTIAL_HEADERS_BYTES_MAX, HTTP_SHORT_HEADERS_BYTES, TLS_HEAD_OVERHEAD_BYTES};
use crate::memory::gauge::BufferGauge;

/// The activity of one connection.
pub(crate) struct Activity {
    in_flight: AtomicUsize,
    requests: AtomicU64,
    /// Whether response data is waiting for the client to read it.
    is_writing: AtomicBool,
    /// When the connection became idle, in milliseconds on the monotonic clock.
    idle_since_ms: AtomicU64,
    /// Bytes read while no request was in flight: the partial headers of the next request.
    head_bytes: AtomicUsize,
    /// Up to this size, `head_bytes` is exempt from the total budget.
    short_head_bytes: AtomicUsize,
    /// The total of `head_bytes` over all connections.
    partial_headers: BufferGauge,
    /// Notified when a new connection needs this one's permit.
    close_requested: Notify,
    clock: SharedClock,
}

impl Activity {
    /// Starts tracking a new connection.
    pub(crate) fn new(partial_headers: BufferGauge, clock: SharedClock) -> Arc<Self> {
        let activity = Self {
            in_flight: AtomicUsize::new(0),
            requests: AtomicU64::new(0),
            is_writing: AtomicBool::new(false),
            idle_since_ms: AtomicU64::new(0),
            head_bytes: AtomicUsize::new(0),
            short_head_bytes: AtomicUsize::new(HTTP_SHORT_HEADERS_BYTES),
            partial_headers,
            close_requested: Notify::new(),
            clock,
        };
        activity.reset_idle_time();
        Arc::new(activity)
    }

    /// Marks the connection as encrypted. Its handshake then counts as partial headers.
    pub(crate) fn expect_tls(&self) {
        self.short_head_bytes.store(HTTP_SHORT_HEADERS_BYTES + TLS_HEAD_OVERHEAD_BYTES, Ordering::Relaxed);
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX)
    }

    /// Restarts the idle time.
    pub(crate) fn reset_idle_time(&self) {
        self.idle_since_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Records a request, which is in flight until the returned guard is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> InFlight {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.partial_headers.release(self.head_bytes.swap(0, Ordering::Relaxed));
        InFlight(Arc::clone(self))
    }

    /// Whether any request has been received.
    pub(crate) fn had_requests(&self) -> bool {
        self.requests.load(Ordering::Relaxed) > 0
    }

    /// Records whether a write is blocked on the client.
    pub(crate) fn record_write(&self, is_blocked: bool) {
        self.is_writing.store(is_blocked, Ordering::Relaxed);
    }

    /// How long the connection has been idle. It is not idle while the client is still reading a response,
    /// which closing would truncate.
    pub(crate) fn idle_for(&self) -> Duration {
        match self.in_flight.load(Ordering::Relaxed) {
            0 if !self.is_writing.load(Ordering::Relaxed) => Duration::from_millis(
                self.now_ms().saturating_sub(self.idle_since_ms.load(Ordering::Relaxed)),
            ),
            _ => Duration::ZERO,
        }
    }

    /// Asks the connection to close and release its permit.
    pub(crate) fn request_close(&self) {
        self.close_requested.notify_one();
    }

    /// Resolves when the connection is asked to close.
    pub(crate) async fn close_requested(&self) {
        self.close_requested.notified().await;
    }

    /// Records bytes read from the client.
    ///
    /// # Errors
    /// Fails if partial headers exceed their total budget and this connection's are already long.
    pub(crate) fn record_read(&self, bytes: usize) -> io::Result<()> {
        if bytes == 0 || self.in_flight.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
        // Judge by the size before this read, since one read may hold a whole request with its body.
        let before = self.head_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.partial_headers.charge(bytes);
        if before > self.short_head_bytes.load(Ordering::Relaxed)
            && self.partial_headers.held() > HTTP_PARTIAL_HEADERS_BYTES_MAX as u64
        {
            return Err(io::Error::other("too many connections have incomplete request headers"));
        }
        Ok(())
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.partial_headers.release(*self.head_bytes.get_mut());
    }
}

/// Marks a request as in flight until its last clone is dropped.
pub(crate) struct InFlight(Arc<Activity>);

impl Clone for InFlight {
    fn clone(&self) -> Self {
        self.0.in_flight.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.reset_idle_time();
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::clock::ManualClock;

    #[test]
    fn idle_time_starts_after_the_last_request() {
        let clock = ManualClock::at(0);
        let activity = Activity::new(BufferGauge::default(), clock.clone());
        clock.advance(Duration::from_secs(3));
        assert_eq!((activity.idle_for(), activity.had_requests()), (Duration::from_secs(3), false));
        let (first, second) = (activity.begin(), activity.begin());
        clock.advance(Duration::from_secs(3));
        drop(first);
        assert_eq!((activity.idle_for(), activity.had_requests()), (Duration::ZERO, true));
        drop(second);
        clock.advance(Duration::from_secs(5));
        assert_eq!(activity.idle_for(), Duration::from_secs(5));
    }

    #[test]
    fn partial_headers_are_bounded_except_short_ones() {
        let partial_headers = BufferGauge::default();
        let new = || Activity::new(partial_headers.clone(), ManualClock::at(0));
        let many: Vec<_> = (0..4_000).map(|_| new()).collect();
        let read_in_two_steps = |activity: &Arc<Activity>| {
            activity.record_read(30_000).and_then(|()| activity.record_read(30_000))
        };
        let rejected = many.iter().filter(|activity| read_in_two_steps(activity).is_err()).count();
        assert!(rejected > 3_000, "{rejected}");
        new().record_read(HTTP_SHORT_HEADERS_BYTES).unwrap();
        new()
            .record_read(HTTP_SHORT_HEADERS_BYTES + 1)
            .expect("a small upload arrives together with its headers");
        let encrypted = new();
        encrypted.expect_tls();
        (0..6).for_each(|_| encrypted.record_read(4_096).expect("a record arrives in several reads"));
        read_in_two_steps(&encrypted).unwrap_err();
        drop(encrypted);
        let in_flight = many[0].begin();
        let before = partial_headers.held();
        many[0].record_read(1 << 20).unwrap();
        assert_eq!(partial_headers.held(), before, "body bytes do not count as headers");
        drop((many, in_flight));
        assert_eq!(partial_headers.held(), 0);
    }
}
