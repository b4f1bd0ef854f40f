//! Handles request bodies that the handler did not read to the end.
//!
//! A connection with unread body data cannot be reused. Unless the response says so, the client would send
//! its next request there and get no response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT};
use http::request::Parts;
use http::{HeaderValue, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;

use crate::admission::{Admission, Meter};
use crate::limits::{DRAINED_BODY_BYTES_MAX, DRAINED_BODY_TIMEOUT, UNREAD_BODY_TIMEOUT};
use crate::message::activity::InFlight;
use crate::message::backlog::ClientBody;
use crate::message::reply::Reply;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A request body. If it is dropped before its end, the remainder goes to its `Unread`.
pub(crate) struct RequestBody<B: Body = ClientBody> {
    /// `None` for an in-memory body, and during drop.
    body: Option<B>,
    /// Whether the body has been polled, which sends `100 Continue` to a client that expects it.
    was_polled: bool,
    ended: bool,
    return_slot: Option<ReturnSlot<B>>,
    /// The data of an in-memory body that did not come from a connection.
    buffered: Option<Bytes>,
    /// `None` unless data comes from a connection.
    meter: Option<Meter>,
}

/// The slot that receives a dropped body, together with `was_polled`.
type ReturnSlot<B> = Arc<Mutex<Option<(B, bool)>>>;

/// Receives the unread remainder of a body.
pub(crate) struct Unread<B = ClientBody> {
    return_slot: Option<ReturnSlot<B>>,
    /// Whether the client waits for `100 Continue` before it sends the body.
    expects_continue: bool,
    version: Version,
}

impl<B: Body> RequestBody<B> {
    pub(crate) fn new(body: B, head: &Parts) -> (Self, Unread<B>) {
        let return_slot = (!body.is_end_stream()).then(Arc::default);
        let unread = Unread {
            return_slot: return_slot.clone(),
            expects_continue: head.headers.contains_key(EXPECT),
            version: head.version,
        };
        let request = Self {
            body: Some(body),
            was_polled: false,
            ended: false,
            meter: return_slot.is_some().then(|| Meter::for_request(Admission::current())),
            return_slot,
            buffered: None,
        };
        (request, unread)
    }
}

impl RequestBody {
    /// Wraps a body that is already in memory.
    pub(crate) fn from_bytes(bytes: Bytes) -> Self {
        let buffered = Some(bytes).filter(|bytes| !bytes.is_empty());
        Self { body: None, was_polled: false, ended: true, return_slot: None, buffered, meter: None }
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for RequestBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Some(bytes) = self.buffered.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        self.was_polled = true;
        let Self { body: Some(body), meter, .. } = &mut *self else { return Poll::Ready(None) };
        let mut poll_body = |cx: &mut Context<'_>| Pin::new(&mut *body).poll_frame(cx).map_err(Into::into);
        let frame = ready!(match meter {
            Some(meter) => meter.poll_frame(cx, poll_body),
            None => poll_body(cx),
        });
        // No frame follows the end of the body or an error.
        self.ended = !matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.is_none()
            && self.meter.as_ref().is_none_or(Meter::is_empty)
            && self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.body.as_ref().map(Body::size_hint).unwrap_or_default();
        match (&self.buffered, &self.meter) {
            (Some(bytes), _) => SizeHint::with_exact(bytes.len() as u64),
            (None, Some(meter)) => meter.size_hint(&rest),
            (None, None) => rest,
        }
    }
}

impl<B: Body> Drop for RequestBody<B> {
    fn drop(&mut self) {
        if let (Some(body), Some(return_slot)) = (self.body.take(), &self.return_slot)
            && !self.ended
            && !body.is_end_stream()
        {
            *return_slot.lock() = Some((body, self.was_polled));
        }
    }
}

impl<B> Unread<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Send,
{
    /// Drains the remainder if that finishes quickly. Otherwise marks the response as closing the connection,
    /// and keeps draining in the background, so that a client that is still sending sees the response instead
    /// of a reset. The connection counts as busy meanwhile. A body that is still waiting for `100 Continue`
    /// is not read.
    pub(crate) async fn drain_or_close(self, reply: &mut Reply, tasks: &TaskTracker, in_flight: &InFlight) {
        let Some((mut body, was_polled)) = self.return_slot.and_then(|return_slot| return_slot.lock().take())
        else {
            return;
        };
        let expects_continue = self.expects_continue && !was_polled;
        if reply.headers().contains_key(CONNECTION) {
            return;
        }
        let mut remaining = DRAINED_BODY_BYTES_MAX;
        if !expects_continue {
            let reading = tokio::time::timeout(UNREAD_BODY_TIMEOUT, drain(&mut body, &mut remaining));
            if matches!(reading.await, Ok(true)) {
                return;
            }
        }
        // An HTTP/2 stream can end without closing the connection.
        if self.version < Version::HTTP_2 {
            reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if !expects_continue && remaining > 0 {
            let in_flight = in_flight.clone();
            tasks.spawn(async move {
                let _in_flight = in_flight;
                // The body is dropped whatever the result.
                let _ = tokio::time::timeout(DRAINED_BODY_TIMEOUT, drain(&mut body, &mut remaining)).await;
            });
        }
    }
}

/// Discards up to `remaining` bytes. Returns whether the body ended within them.
async fn drain<B: Body<Data = Bytes> + Unpin>(body: &mut B, remaining: &mut usize) -> bool {
    while *remaining > 0 {
        match body.frame().await {
            Some(Ok(frame)) => *remaining = remaining.saturating_sub(frame.data_ref().map_or(0, Bytes::len)),
            Some(Err(_)) | None => return true,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::{StreamExt, stream};
    use hay_common::clock::ManualClock;
    use hay_common::error::ErrorCode;
    use http::{Request, Response};
    use http_body_util::StreamBody;
    use tokio::sync::mpsc;

    use super::*;
    use crate::memory::gauge::BufferGauge;
    use crate::message::activity::Activity;
    use crate::message::reply::HttpError;

    type Frames = mpsc::UnboundedReceiver<Bytes>;

    fn body(frames: Frames) -> impl Body<Data = Bytes, Error = hyper::Error> + Send + Unpin {
        let frames =
            stream::unfold(frames, async |mut frames| frames.recv().await.map(|data| (data, frames)));
        StreamBody::new(Box::pin(frames.map(|data| Ok(Frame::data(data)))))
    }

    fn refusal() -> Reply {
        HttpError::new(ErrorCode::Forbidden, "no").into_reply()
    }

    fn closes_connection<T>(reply: &Response<T>) -> bool {
        reply.headers().get(CONNECTION).is_some_and(|value| value == "close")
    }

    #[tokio::test]
    async fn unfinished_body_closes_the_connection() {
        let part = Bytes::from(vec![7; 1 << 20]);
        let too_many = DRAINED_BODY_BYTES_MAX / part.len() + 1;
        let in_flight = Activity::new(BufferGauge::default(), ManualClock::at(0)).begin();
        // (parts sent, whether more may follow, expects 100 Continue, received it, response closes the
        // connection)
        for (parts, may_send_more, expects_continue, was_polled, closes) in [
            (3, false, false, false, false),
            (3, true, false, false, true),
            (too_many, false, false, false, true),
            (0, true, true, false, true),
            (3, false, true, true, false),
        ] {
            let (sender, frames) = mpsc::unbounded_channel();
            (0..parts).for_each(|_| sender.send(part.clone()).unwrap());
            let sender = may_send_more.then_some(sender);
            let mut head = Request::builder().version(Version::HTTP_11);
            if expects_continue {
                head = head.header(EXPECT, "100-continue");
            }
            let (head, ()) = head.body(()).unwrap().into_parts();
            let (mut request, unread) = RequestBody::new(body(frames), &head);
            if was_polled {
                request.frame().await.unwrap().unwrap();
            }
            drop(request);
            let (mut reply, tasks) = (refusal(), TaskTracker::new());
            unread.drain_or_close(&mut reply, &tasks, &in_flight).await;
            assert_eq!(
                closes_connection(&reply),
                closes,
                "{parts} parts, more to come: {may_send_more}, expects 100 Continue: {expects_continue}"
            );
            drop(sender);
            tasks.close();
            tasks.wait().await;
        }
    }

    #[tokio::test]
    async fn background_drain_keeps_the_connection_busy() {
        let (partial_headers, clock) = (BufferGauge::default(), ManualClock::at(0));
        let activity = Activity::new(partial_headers.clone(), clock.clone());
        let in_flight = activity.begin();
        let (sender, frames) = mpsc::unbounded_channel();
        let (head, ()) = Request::new(()).into_parts();
        let (request, unread) = RequestBody::new(body(frames), &head);
        drop(request);
        let (mut reply, tasks) = (refusal(), TaskTracker::new());
        unread.drain_or_close(&mut reply, &tasks, &in_flight).await;
        drop((reply, in_flight));
        clock.advance(Duration::from_secs(1));
        activity.record_read(1 << 20).unwrap();
        assert_eq!((partial_headers.held(), activity.idle_for()), (0, Duration::ZERO));
        drop(sender);
        tasks.close();
        tasks.wait().await;
        clock.advance(Duration::from_secs(1));
        activity.record_read(10).unwrap();
        assert_eq!((partial_headers.held(), activity.idle_for()), (10, Duration::from_secs(1)));
    }

    #[tokio::test]
    async fn fully_read_body_keeps_the_connection() {
        let (sender, frames) = mpsc::unbounded_channel();
        sender.send(Bytes::from_static(b"all")).unwrap();
        drop(sender);
        let (head, ()) = Request::new(()).into_parts();
        let (request, unread) = RequestBody::new(body(frames), &head);
        assert_eq!(request.collect().await.unwrap().to_bytes(), "all");
        let mut reply = refusal();
        let in_flight = Activity::new(BufferGauge::default(), ManualClock::at(0)).begin();
        unread.drain_or_close(&mut reply, &TaskTracker::new(), &in_flight).await;
        assert!(!closes_connection(&reply));
    }
}
