//! Bounds the request data that an HTTP/2 connection has received and its handlers have not read.
//!
//! A fast upload over distance needs a flow-control window of several MiB. Such windows bound nothing, because a
//! gateway has thousands of connections. The data that actually waits is therefore counted instead. Beyond a
//! small allowance it is charged to a shared pool, and if that is refused, the gateway stops reading the socket.
//! TCP then slows the client, as it does with HTTP/1.1.
//!
//! hyper does not report what it has buffered. The count is the bytes read from the socket, less those that
//! bodies have yielded. It also includes headers and the data of dropped bodies, so it is reset whenever no
//! body can have any data waiting.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use hay_common::limits::KIB;
use hay_fair::{FairPool, Owner, Permit};
use http::{Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use crate::admission::current_owner;
use crate::limits::HTTP2_BACKLOG_STEP_BYTES;

/// How long a paused connection gives its tasks to take their data before it looks again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The unread data of one connection.
pub(crate) struct Backlog {
    is_http2: AtomicBool,
    /// Its units are KiB.
    pool: FairPool,
    state: Mutex<State>,
}

struct State {
    bytes: usize,
    /// The bodies that have not ended.
    open_bodies: usize,
    /// Those of them that are not waiting for data, and may therefore have some.
    busy_bodies: usize,
    /// The owner of the request that last read its body.
    owner: Owner,
    /// Each permit covers one step beyond the first.
    permits: Vec<Permit>,
    paused_reader: Option<Waker>,
}

impl State {
    fn is_full(&self) -> bool {
        self.bytes >= (self.permits.len() + 1) * HTTP2_BACKLOG_STEP_BYTES
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.permits.truncate(bytes / HTTP2_BACKLOG_STEP_BYTES);
        if !self.is_full()
            && let Some(reader) = self.paused_reader.take()
        {
            reader.wake();
        }
    }
}

impl Backlog {
    pub(crate) fn new(pool: FairPool) -> Arc<Self> {
        let state = State {
            bytes: 0,
            open_bodies: 0,
            busy_bodies: 0,
            owner: Owner::UNKNOWN,
            permits: Vec::new(),
            paused_reader: None,
        };
        Arc::new(Self { is_http2: AtomicBool::new(false), pool, state: Mutex::new(state) })
    }

    /// Makes the reading of a request's body known to its connection.
    pub(crate) fn track(self: &Arc<Self>, request: Request<Incoming>) -> Request<ClientBody> {
        let backlog = (request.version() == Version::HTTP_2).then(|| self.open_body());
        let backlog = backlog.filter(|_| !request.body().is_end_stream());
        request.map(|body| ClientBody { body, backlog })
    }

    fn open_body(self: &Arc<Self>) -> BodyBacklog {
        self.is_http2.store(true, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.open_bodies += 1;
        state.busy_bodies += 1;
        BodyBacklog { backlog: Arc::clone(self), is_busy: true }
    }

    /// Counts `read_bytes`, and returns whether the socket may be read. `has_waited` means that the connection
    /// has been paused for [`RECHECK_INTERVAL`].
    fn may_read(&self, read_bytes: usize, has_waited: bool, reader: &Waker) -> bool {
        let mut state = self.state.lock();
        state.bytes = state.bytes.saturating_add(read_bytes);
        if has_waited && state.busy_bodies == 0 {
            state.set_bytes(0);
        }
        while state.is_full() {
            let step = (state.busy_bodies > 0)
                .then(|| self.pool.try_take(state.owner, HTTP2_BACKLOG_STEP_BYTES / KIB));
            let Some(Ok(permit)) = step else {
                state.paused_reader = Some(reader.clone());
                return false;
            };
            state.permits.push(permit);
        }
        true
    }
}

/// Reports the reading of one body to its connection, until it is dropped.
struct BodyBacklog {
    backlog: Arc<Backlog>,
    is_busy: bool,
}

impl BodyBacklog {
    /// Records that the body yielded `bytes`, or with `None`, that it waits for data.
    fn record(&mut self, owner: Owner, bytes: Option<usize>) {
        let mut state = self.backlog.state.lock();
        state.owner = owner;
        state.busy_bodies = state.busy_bodies + usize::from(bytes.is_some()) - usize::from(self.is_busy);
        self.is_busy = bytes.is_some();
        let remaining = state.bytes.saturating_sub(bytes.unwrap_or(0));
        state.set_bytes(remaining);
    }
}

impl Drop for BodyBacklog {
    fn drop(&mut self) {
        let mut state = self.backlog.state.lock();
        state.open_bodies -= 1;
        state.busy_bodies -= usize::from(self.is_busy);
        if state.open_bodies == 0 {
            state.set_bytes(0);
        }
    }
}

/// A request body as it comes from the connection.
pub(crate) struct ClientBody {
    body: Incoming,
    /// Set for an HTTP/2 body that has not ended.
    backlog: Option<BodyBacklog>,
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Self { body, backlog } = self.get_mut();
        let poll = Pin::new(&mut *body).poll_frame(cx);
        if let Some(open) = backlog {
            match &poll {
                Poll::Pending => open.record(current_owner(), None),
                Poll::Ready(Some(Ok(frame))) if !body.is_end_stream() => {
                    open.record(current_owner(), Some(frame.data_ref().map_or(0, Bytes::len)));
                }
                Poll::Ready(_) => *backlog = None,
            }
        }
        poll
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A connection that is not read while its backlog is full.
pub(crate) struct BoundedStream<S> {
    inner: S,
    backlog: Arc<Backlog>,
    /// Bytes that have been read, and not yet added to the backlog.
    read_bytes: usize,
    recheck: Option<Pin<Box<Sleep>>>,
}

impl<S> BoundedStream<S> {
    pub(crate) fn new(inner: S, backlog: Arc<Backlog>) -> Self {
        Self { inner, backlog, read_bytes: 0, recheck: None }
    }

    fn poll_backlog(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut has_waited = false;
        while !self.backlog.may_read(std::mem::take(&mut self.read_bytes), has_waited, cx.waker()) {
            let recheck = self.recheck.get_or_insert_with(|| Box::pin(tokio::time::sleep(RECHECK_INTERVAL)));
            ready!(recheck.as_mut().poll(cx));
            (self.recheck, has_waited) = (None, true);
        }
        self.recheck = None;
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BoundedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.backlog.is_http2.load(Ordering::Relaxed) {
            ready!(self.poll_backlog(cx));
        }
        let before = buf.filled().len();
        let poll = Pin::new(&mut self.inner).poll_read(cx, buf);
        self.read_bytes = self.read_bytes.saturating_add(buf.filled().len().saturating_sub(before));
        poll
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BoundedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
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
    use hay_common::clock::ManualClock;
    use hay_common::ids::TenantId;
    use tokio::io::{AsyncReadExt, Repeat};

    use super::*;

    const STEP: usize = HTTP2_BACKLOG_STEP_BYTES;

    /// A connection whose client sends without end, and a body of `tenant` that is not being read.
    fn connection(pool: &FairPool, tenant: u128) -> (BoundedStream<Repeat>, BodyBacklog) {
        let backlog = Backlog::new(pool.clone());
        let mut body = backlog.open_body();
        body.record(Owner::tenant(TenantId::from_random(tenant)), Some(0));
        (BoundedStream::new(tokio::io::repeat(0), backlog), body)
    }

    /// Returns how many steps are read before the connection stays paused, up to 100.
    async fn steps_read(stream: &mut BoundedStream<Repeat>) -> usize {
        let mut buffer = vec![0; STEP];
        for steps in 0..100 {
            if tokio::time::timeout(Duration::from_secs(1), stream.read(&mut buffer)).await.is_err() {
                return steps;
            }
        }
        100
    }

    #[tokio::test(start_paused = true)]
    async fn unread_data_is_bounded_for_each_tenant_and_released_as_it_is_read() {
        let pool = FairPool::elastic(4 * STEP / KIB, 4 * STEP / KIB, ManualClock::at(0));
        let (mut first, mut body) = connection(&pool, 1);
        let (mut second, _body) = connection(&pool, 1);
        let (mut other, _body) = connection(&pool, 2);
        assert_eq!(steps_read(&mut first).await, 1 + 4);
        assert_eq!(steps_read(&mut second).await, 1, "the tenant's share is used up");
        assert_eq!(steps_read(&mut other).await, 1 + 2);
        body.record(Owner::UNKNOWN, Some(5 * STEP));
        assert_eq!(pool.status().held, 2 * STEP / KIB);
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_that_no_body_will_yield_do_not_pause_the_connection_for_good() {
        let pool = FairPool::strict(1, ManualClock::at(0));
        let _all = pool.try_take(Owner::UNKNOWN, 1);
        let (mut stream, mut body) = connection(&pool, 1);
        assert_eq!(steps_read(&mut stream).await, 1);
        body.record(Owner::UNKNOWN, None);
        assert_eq!(steps_read(&mut stream).await, 100);
        drop(body);
        assert_eq!(steps_read(&mut stream).await, 100);
    }
}
