//! Writes multiplexed calls to a connection and delivers their replies. This runs in the task that drives the
//! connection, so a call wakes only that task.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use h2::client::{Connection, SendRequest};
use h2::{RecvStream, SendStream};
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};

use super::client::StreamState;
use super::frames::Frames;
use super::{MultiplexedReply, ReplyTrailer};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::unary::connection_error;

/// Drives a connection and its multiplexed streams.
pub(crate) struct ConnectionDriver<S> {
    connection: Connection<S, Bytes>,
    new_streams: mpsc::Receiver<StreamDriver>,
    drivers: Vec<StreamDriver>,
}

impl<S> ConnectionDriver<S> {
    pub(crate) fn new(connection: Connection<S, Bytes>, new_streams: mpsc::Receiver<StreamDriver>) -> Self {
        Self { connection, new_streams, drivers: Vec::new() }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Future for ConnectionDriver<S> {
    type Output = Result<(), h2::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        while let Poll::Ready(Some(driver)) = this.new_streams.poll_recv(cx) {
            this.drivers.push(driver);
        }
        loop {
            // Polling the connection does the socket I/O. The stream drivers then deliver what it has read,
            // and queue data that it writes in the next iteration.
            let connection = this.connection.poll_unpin(cx);
            let mut has_sent = false;
            this.drivers.retain_mut(|driver| match driver.poll(cx) {
                Poll::Ready(Ok(())) => {
                    has_sent = true;
                    true
                }
                Poll::Ready(Err(reason)) => {
                    tracing::debug!(%reason, "multiplexed stream closed");
                    false
                }
                Poll::Pending => true,
            });
            if connection.is_ready() || !has_sent {
                return connection;
            }
        }
    }
}

/// The connection side of one multiplexed stream. Dropping it fails all pending calls.
pub(crate) struct StreamDriver {
    state: Arc<Mutex<StreamState>>,
    /// Used to detect that the connection accepts no new streams, which means that the peer is shutting down.
    requests: SendRequest<Bytes>,
    calls: SendStream<Bytes>,
    replies: RecvStream,
    frames: Frames,
    /// Set after yielding once, so that other callers can join the next write.
    has_yielded: bool,
}

impl StreamDriver {
    pub(super) fn new(
        state: Arc<Mutex<StreamState>>,
        requests: SendRequest<Bytes>,
        calls: SendStream<Bytes>,
        replies: RecvStream,
    ) -> Self {
        Self { state, requests, calls, replies, frames: Frames::default(), has_yielded: false }
    }

    /// Returns `Ready(Ok)` after sending data, or `Ready(Err)` with the reason why the stream ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match self.receive(cx) {
            Ok(()) => self.send(cx),
            Err(status) => Poll::Ready(Err(status)),
        }
    }

    fn receive(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        while let Poll::Ready(data) = self.replies.poll_data(cx) {
            let data = data
                .ok_or_else(|| Status::unavailable("the peer closed the stream"))?
                .map_err(connection_error)?;
            self.replies.flow_control().release_capacity(data.len()).map_err(connection_error)?;
            self.frames.add(data);
            while let Some(message) = self.frames.next()? {
                let reply = MultiplexedReply::decode(message).map_err(|e| Status::internal(e.to_string()))?;
                self.deliver(reply);
            }
        }
        Ok(())
    }

    /// Delivers a reply to its caller. Replies to cancelled calls are discarded.
    fn deliver(&self, reply: MultiplexedReply) {
        let MultiplexedReply { id, message, remaining_bytes, trailers } = reply;
        let mut state = self.state.lock();
        let Some(caller) = state.callers.get_mut(&id) else { return };
        let outcome = if !trailers.is_empty() {
            Err(status(trailers))
        } else if remaining_bytes == 0 && caller.pieces.is_empty() {
            Ok(message)
        } else {
            let missing =
                message.len().saturating_add(usize::try_from(remaining_bytes).unwrap_or(usize::MAX));
            if caller.pieces.len().saturating_add(missing) > MESSAGE_BYTES_MAX {
                Err(Status::out_of_range(format!("reply exceeds the limit of {MESSAGE_BYTES_MAX} bytes")))
            } else {
                caller.pieces.reserve(missing);
                caller.pieces.extend_from_slice(&message);
                if remaining_bytes > 0 {
                    return;
                }
                Ok(std::mem::take(&mut caller.pieces).freeze())
            }
        };
        let caller = state.callers.remove(&id);
        drop(state);
        // The caller may have been dropped in the meantime.
        let _ = caller.map(|caller| caller.reply.send(outcome));
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let is_closing = matches!(self.requests.poll_ready(cx), Poll::Ready(Err(_)));
        let mut state = self.state.lock();
        state.has_ended |= is_closing;
        if state.has_ended && state.callers.is_empty() {
            return Poll::Ready(Err(Status::cancelled("the stream is no longer in use")));
        }
        state.driver = Some(cx.waker().clone());
        if state.out.is_empty() {
            return Poll::Pending;
        }
        // With concurrent callers, yield once so that more calls can be batched into one write.
        if state.callers.len() > 1 && !std::mem::replace(&mut self.has_yielded, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.has_yielded = false;
        self.calls.reserve_capacity(state.out.len());
        while self.calls.capacity() == 0 {
            let capacity = ready!(self.calls.poll_capacity(cx));
            capacity
                .ok_or_else(|| Status::unavailable("the peer accepts no more data"))?
                .map_err(connection_error)?;
        }
        let length = state.out.len().min(self.calls.capacity());
        let data = state.out.split_to(length).freeze();
        drop(state);
        Poll::Ready(self.calls.send_data(data, false).map_err(connection_error))
    }
}

impl Drop for StreamDriver {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.has_ended = true;
        let callers = std::mem::take(&mut state.callers);
        state.out = BytesMut::new();
        drop(state);
        // Callers fail in call order, which keeps runs deterministic.
        drop(callers);
    }
}

/// Builds the status that a plain call would have returned in its trailers.
fn status(trailers: Vec<ReplyTrailer>) -> Status {
    let mut headers = HeaderMap::new();
    for ReplyTrailer { name, value } in trailers {
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(&name), HeaderValue::from_maybe_shared(value))
        {
            // Trailers beyond the map's capacity are not needed.
            let _ = headers.try_append(name, value);
        }
    }
    // The details are unused, and tonic panics if they are not valid base64.
    headers.remove("grpc-status-details-bin");
    Status::from_header_map(&headers).unwrap_or_else(|| Status::unknown("call failed without a gRPC status"))
}
