//! Implements `--bandwidth`, a rate limit shared by all concurrent transfers.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Sleep;

/// Maximum burst after an idle period, as time at the configured rate.
const BURST_MAX: Duration = Duration::from_millis(100);
/// Bodies are sent in pieces of this size, so that concurrent transfers interleave fairly.
const PIECE_BYTES: usize = 16 << 10;

/// A rate limit shared by several transfers.
pub struct Bandwidth {
    bytes_per_s: u64,
    clock: SharedClock,
    /// Monotonic time at which all bytes reserved so far will have been transferred.
    reserved_until: Mutex<Duration>,
}

impl Bandwidth {
    /// Creates a limit of `bytes_per_s` bytes per second.
    pub fn new(bytes_per_s: u64, clock: SharedClock) -> Arc<Self> {
        let reserved_until = Mutex::new(clock.monotonic());
        Arc::new(Self { bytes_per_s: bytes_per_s.max(1), clock, reserved_until })
    }

    /// How long `bytes` take at this rate.
    pub(super) fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64)
    }

    /// Reserves `bytes` and returns how long to wait before transferring them.
    fn delay(&self, bytes: usize) -> Duration {
        let now = self.clock.monotonic();
        let mut reserved_until = self.reserved_until.lock();
        let start = now.saturating_sub(BURST_MAX).max(*reserved_until);
        *reserved_until = start + self.time_for(bytes as u64);
        start.saturating_sub(now)
    }

    /// Accounts for `bytes` received, sleeping if necessary to stay within the limit.
    pub(super) async fn throttle(&self, bytes: usize) {
        let delay = self.delay(bytes);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}

/// A rate-limited request body.
pub(super) struct ThrottledBody<B> {
    inner: B,
    bandwidth: Arc<Bandwidth>,
    /// Bytes read from `inner` but not yet sent.
    buffered: Bytes,
    wait: Option<Pin<Box<Sleep>>>,
}

impl<B> ThrottledBody<B> {
    pub(super) fn new(inner: B, bandwidth: Arc<Bandwidth>) -> Self {
        Self { inner, bandwidth, buffered: Bytes::new(), wait: None }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for ThrottledBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        while self.buffered.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.buffered = data,
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
                ended => return Poll::Ready(ended),
            }
        }
        let bytes = self.buffered.len().min(PIECE_BYTES);
        if self.wait.is_none() {
            // Even a zero-length sleep takes a millisecond.
            let delay = Some(self.bandwidth.delay(bytes)).filter(|delay| !delay.is_zero());
            self.wait = delay.map(|delay| Box::pin(tokio::time::sleep(delay)));
        }
        if let Some(wait) = &mut self.wait {
            ready!(wait.as_mut().poll(cx));
        }
        self.wait = None;
        Poll::Ready(Some(Ok(Frame::data(self.buffered.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.inner.size_hint().exact() {
            Some(remaining) => SizeHint::with_exact(remaining + self.buffered.len() as u64),
            None => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::clock::ManualClock;
    use http_body_util::{BodyExt, Full};

    #[test]
    fn reservations_share_one_rate() {
        let clock = ManualClock::at(0);
        clock.advance(Duration::from_secs(1));
        let bandwidth = Bandwidth::new(1_000, clock.clone());
        assert_eq!(bandwidth.delay(500), Duration::ZERO);
        assert_eq!(bandwidth.delay(500), Duration::from_millis(500));
        assert_eq!(bandwidth.delay(1), Duration::from_millis(1_000));
        clock.advance(Duration::from_secs(60));
        // An idle minute earns only `BURST_MAX` of burst.
        assert_eq!(bandwidth.delay(1_000), Duration::ZERO);
        assert_eq!(bandwidth.delay(1), Duration::from_millis(900));
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_body_is_delayed_but_unchanged() {
        let clock = ManualClock::at(0);
        let bandwidth = Bandwidth::new(PIECE_BYTES as u64, clock);
        let bytes = Bytes::from(vec![7; 5 * PIECE_BYTES + 1]);
        let body = ThrottledBody::new(Full::new(bytes.clone()), bandwidth);
        assert_eq!(body.size_hint().exact(), Some(bytes.len() as u64));
        let before = tokio::time::Instant::now();
        assert_eq!(body.collect().await.unwrap().to_bytes(), bytes);
        // The manual clock never advances, so piece n waits n seconds.
        assert_eq!(before.elapsed().as_secs(), 15);
    }
}
