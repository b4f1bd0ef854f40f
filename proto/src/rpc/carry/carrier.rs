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

use super::client::Traffic;
use super::frames::Frames;
use crate::rpc::MESSAGE_BYTES_MAX;
use crate::rpc::unary::broken;
use crate::v1::{CarriedAnswer, CarriedTrailer};

/// Drives a connection and its multiplexed streams.
pub(in crate::rpc) struct Driver<S> {
    connection: Connection<S, Bytes>,
    joining: mpsc::Receiver<Carrier>,
    carriers: Vec<Carrier>,
}

impl<S> Driver<S> {
    pub(in crate::rpc) fn new(connection: Connection<S, Bytes>, joining: mpsc::Receiver<Carrier>) -> Self {
        Self { connection, joining, carriers: Vec::new() }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Future for Driver<S> {
    type Output = Result<(), h2::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        while let Poll::Ready(Some(carrier)) = this.joining.poll_recv(cx) {
            this.carriers.push(carrier);
        }
        loop {
            // Received data is delivered below. Data sent there is written in the next iteration.
            let connection = this.connection.poll_unpin(cx);
            let mut has_sent = false;
            this.carriers.retain_mut(|carrier| match carrier.poll(cx) {
                Poll::Ready(Ok(())) => {
                    has_sent = true;
                    true
                }
                Poll::Ready(Err(why)) => {
                    tracing::debug!(%why, "a stream of calls ended");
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
pub(in crate::rpc) struct Carrier {
    traffic: Arc<Mutex<Traffic>>,
    /// Used to detect that the connection accepts no new streams, which means that the peer is shutting down.
    requests: SendRequest<Bytes>,
    calls: SendStream<Bytes>,
    answers: RecvStream,
    frames: Frames,
    /// Set after yielding once, so that other callers can join the next write.
    has_waited: bool,
}

impl Carrier {
    pub(super) fn new(
        traffic: Arc<Mutex<Traffic>>,
        requests: SendRequest<Bytes>,
        calls: SendStream<Bytes>,
        answers: RecvStream,
    ) -> Self {
        Self { traffic, requests, calls, answers, frames: Frames::default(), has_waited: false }
    }

    /// Returns `Ready(Ok)` after sending data, or `Ready(Err)` with the reason why the stream ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match self.receive(cx) {
            Ok(()) => self.send(cx),
            Err(status) => Poll::Ready(Err(status)),
        }
    }

    fn receive(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        while let Poll::Ready(data) = self.answers.poll_data(cx) {
            let data = data.ok_or_else(|| Status::unavailable("the other end ended it"))?.map_err(broken)?;
            self.answers.flow_control().release_capacity(data.len()).map_err(broken)?;
            self.frames.add(data);
            while let Some(message) = self.frames.next()? {
                let answer = CarriedAnswer::decode(message).map_err(|e| Status::internal(e.to_string()))?;
                self.hand_on(answer);
            }
        }
        Ok(())
    }

    /// Delivers a reply to its caller. Replies to cancelled calls are discarded.
    fn hand_on(&self, answer: CarriedAnswer) {
        let CarriedAnswer { id, message, left, trailers } = answer;
        let mut traffic = self.traffic.lock();
        let Some(caller) = traffic.callers.get_mut(&id) else { return };
        let outcome = if !trailers.is_empty() {
            Err(status(trailers))
        } else if left == 0 && caller.pieces.is_empty() {
            Ok(message)
        } else {
            let missing = message.len().saturating_add(usize::try_from(left).unwrap_or(usize::MAX));
            if caller.pieces.len().saturating_add(missing) > MESSAGE_BYTES_MAX {
                Err(Status::out_of_range(format!("an answer has more than {MESSAGE_BYTES_MAX} bytes")))
            } else {
                caller.pieces.reserve(missing);
                caller.pieces.extend_from_slice(&message);
                if left > 0 {
                    return;
                }
                Ok(std::mem::take(&mut caller.pieces).freeze())
            }
        };
        let caller = traffic.callers.remove(&id);
        drop(traffic);
        // The caller may have been dropped in the meantime.
        let _ = caller.map(|caller| caller.answer.send(outcome));
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let is_leaving = matches!(self.requests.poll_ready(cx), Poll::Ready(Err(_)));
        let mut traffic = self.traffic.lock();
        traffic.has_ended |= is_leaving;
        if traffic.has_ended && traffic.callers.is_empty() {
            return Poll::Ready(Err(Status::cancelled("nobody needs it")));
        }
        traffic.carrier = Some(cx.waker().clone());
        if traffic.out.is_empty() {
            return Poll::Pending;
        }
        // With concurrent callers, yield once so that more calls can be batched into one write.
        if traffic.callers.len() > 1 && !std::mem::replace(&mut self.has_waited, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.has_waited = false;
        self.calls.reserve_capacity(traffic.out.len());
        while self.calls.capacity() == 0 {
            let room = ready!(self.calls.poll_capacity(cx));
            room.ok_or_else(|| Status::unavailable("the other end takes no more"))?.map_err(broken)?;
        }
        let here = traffic.out.len().min(self.calls.capacity());
        let data = traffic.out.split_to(here).freeze();
        drop(traffic);
        Poll::Ready(self.calls.send_data(data, false).map_err(broken))
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        let mut traffic = self.traffic.lock();
        traffic.has_ended = true;
        let callers = std::mem::take(&mut traffic.callers);
        traffic.out = BytesMut::new();
        drop(traffic);
        // Callers fail in call order, which keeps runs deterministic.
        drop(callers);
    }
}

/// Builds the status that a plain call would have returned in its trailers.
fn status(trailers: Vec<CarriedTrailer>) -> Status {
    let mut headers = HeaderMap::new();
    for CarriedTrailer { name, value } in trailers {
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(&name), HeaderValue::from_maybe_shared(value))
        {
            // Trailers beyond the map's capacity are not needed.
            let _ = headers.try_append(name, value);
        }
    }
    // The details are unused, and tonic panics if they are not valid base64.
    headers.remove("grpc-status-details-bin");
    Status::from_header_map(&headers).unwrap_or_else(|| Status::unknown("a failure without a status"))
}
