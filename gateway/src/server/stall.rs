//! A stream wrapper that tracks how long writes have been blocked and how much the client sends.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hay_common::clock::SharedClock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::message::activity::Activity;

/// When the pending write first blocked, in milliseconds on the monotonic clock. `u64::MAX` if none is
/// blocked.
#[derive(Clone)]
pub(crate) struct StallTimer {
    since_ms: Arc<AtomicU64>,
    clock: SharedClock,
}

const NOT_STALLED: u64 = u64::MAX;

impl StallTimer {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { since_ms: Arc::new(AtomicU64::new(NOT_STALLED)), clock }
    }

    /// How long the client has read none of the pending data.
    pub(crate) fn stalled_for(&self) -> Duration {
        match self.since_ms.load(Ordering::Relaxed) {
            NOT_STALLED => Duration::ZERO,
            since => self.clock.monotonic().saturating_sub(Duration::from_millis(since)),
        }
    }

    fn record<T>(&self, poll: &Poll<io::Result<T>>) {
        if poll.is_ready() {
            self.since_ms.store(NOT_STALLED, Ordering::Relaxed);
        } else if self.since_ms.load(Ordering::Relaxed) == NOT_STALLED {
            let now = u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(NOT_STALLED - 1);
            self.since_ms.store(now, Ordering::Relaxed);
        }
    }
}

/// A stream that reports its reads and blocked writes.
pub(crate) struct MonitoredStream<S> {
    inner: S,
    stall_timer: StallTimer,
    activity: Arc<Activity>,
}

impl<S> MonitoredStream<S> {
    pub(crate) fn new(inner: S, stall_timer: StallTimer, activity: Arc<Activity>) -> Self {
        Self { inner, stall_timer, activity }
    }

    pub(crate) fn get_ref(&self) -> &S {
        &self.inner
    }

    pub(crate) fn into_inner(self) -> S {
        self.inner
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MonitoredStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let poll = Pin::new(&mut self.inner).poll_read(cx, buf);
        self.activity.record_read(buf.filled().len().saturating_sub(before))?;
        poll
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MonitoredStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.stall_timer.record(&poll);
        self.activity.record_write(poll.is_pending());
        poll
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.stall_timer.record(&poll);
        self.activity.record_write(poll.is_pending());
        poll
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::gauge::BufferGauge;
    use hay_common::clock::ManualClock;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn blocked_write_is_detected() {
        let clock = ManualClock::at(0);
        let stall_timer = StallTimer::new(clock.clone());
        let (server_side, mut client_side) = tokio::io::duplex(8);
        let activity = Activity::new(BufferGauge::default(), clock.clone());
        let mut server_side = MonitoredStream::new(server_side, stall_timer.clone(), Arc::clone(&activity));
        server_side.write_all(b"12345678").await.unwrap();
        assert_eq!(stall_timer.stalled_for(), Duration::ZERO);
        let mut blocked = Box::pin(server_side.write_all(b"9"));
        assert!(futures::poll!(&mut blocked).is_pending());
        clock.advance(Duration::from_secs(7));
        assert!(futures::poll!(&mut blocked).is_pending());
        assert_eq!(stall_timer.stalled_for(), Duration::from_secs(7));
        assert_eq!(activity.idle_for(), Duration::ZERO, "a connection with a blocked write is not idle");
        client_side.read_u8().await.unwrap();
        blocked.await.unwrap();
        assert_eq!(
            (stall_timer.stalled_for(), activity.idle_for()),
            (Duration::ZERO, Duration::from_secs(7))
        );
    }
}
