//! Server side of call multiplexing. The stream's response body reads calls whenever it is polled for
//! replies. The server therefore stops reading from a peer that accepts no replies, and calls that arrive
//! together are answered together.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use hay_common::limits::RPC_MULTIPLEXED_BYTES_MAX;
use http_body::{Body as _, Frame};
use prost::Message;
use tokio::task::{AbortHandle, JoinSet};
use tonic::body::Body;
use tonic::codegen::http::header::{CONTENT_TYPE, HeaderValue};
use tonic::codegen::http::{HeaderMap, Response};
use tonic::{Code, Request, Status};

use super::frames::{Encoded, Frames, put, put_nested};
use super::{BUFFER_BYTES, CONTENT_TYPE_GRPC, MultiplexedCall, MultiplexedReply, ReplyTrailer};
use crate::credential::Credential;
use crate::limits::{RPC_MULTIPLEX_CALLS_PER_YIELD, RPC_MULTIPLEX_INLINE_CALLS_MAX};
use crate::traces::TRACEPARENT;
use crate::{Guard, Peer, RequestId, set_timeout, with_request_id};

/// Starts a call to the named method. Returns `None` if the service has no such method.
pub(crate) type Dispatcher = Arc<dyn Fn(&[u8], IncomingCall) -> Option<CallFuture> + Send + Sync>;

/// A call in flight.
pub(crate) type CallFuture = BoxFuture<'static, FinishedCall>;

/// The result of a call.
pub(crate) struct FinishedCall {
    id: u64,
    /// Encoded only when the send buffer has space.
    outcome: Result<Box<dyn Encoded>, Status>,
}

/// An authenticated call.
pub(crate) struct IncomingCall {
    call: MultiplexedCall,
    peer: Peer,
}

impl IncomingCall {
    /// Runs the call with `handle`. The service's guard sees it as an in-process call by `peer`, in the scope
    /// of its request id.
    pub(crate) fn run<Q, R, F>(self, handle: impl FnOnce(Request<Q>) -> F + Send + 'static) -> CallFuture
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
        F: Future<Output = Result<tonic::Response<R>, Status>> + Send + 'static,
    {
        let Self { call: MultiplexedCall { id, message, request_id, timeout_ms, traceparent, .. }, peer } =
            self;
        let reply = async move {
            let message = Q::decode(message).map_err(|error| Status::internal(error.to_string()))?;
            let mut request = Request::new(message);
            request.extensions_mut().insert(peer);
            if !traceparent.is_empty()
                && let Ok(value) = traceparent.try_into()
            {
                request.metadata_mut().insert(TRACEPARENT, value);
            }
            if let Some(ms) = timeout_ms {
                set_timeout(&mut request, Duration::from_millis(ms));
            }
            let reply = match request_id {
                Some(id) => with_request_id(RequestId(id), handle(request)).await,
                None => handle(request).await,
            };
            Ok(Box::new(reply?.into_inner()) as Box<dyn Encoded>)
        };
        // A panicking handler fails only its own call, as it would on a separate stream.
        let caught = AssertUnwindSafe(reply).catch_unwind();
        let panicked =
            || Err(Status::unavailable("the request handler panicked; the outcome of the call is unknown"));
        Box::pin(
            caught.map(move |outcome| FinishedCall { id, outcome: outcome.unwrap_or_else(|_| panicked()) }),
        )
    }
}

/// Serves the calls in `calls` on behalf of the holder of `credential`.
pub(crate) fn serve(
    calls: Body,
    credential: Arc<Credential>,
    guard: Arc<Guard>,
    dispatcher: Dispatcher,
) -> Response<Body> {
    let mut response = Response::new(Body::new(ReplyBody {
        calls: Some(calls),
        frames: Frames::default(),
        credential,
        guard,
        dispatcher,
        tasks: JoinSet::new(),
        handles: BTreeMap::new(),
        large: VecDeque::new(),
        remainder: None,
        out: BytesMut::with_capacity(BUFFER_BYTES),
        calls_read: 0,
        has_yielded: false,
    }));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE_GRPC));
    response
}

struct ReplyBody {
    /// `None` once the request stream has ended.
    calls: Option<Body>,
    frames: Frames,
    credential: Arc<Credential>,
    guard: Arc<Guard>,
    dispatcher: Dispatcher,
    /// Calls that did not complete inline.
    tasks: JoinSet<FinishedCall>,
    handles: BTreeMap<u64, AbortHandle>,
    /// Large replies, sent in pieces one reply at a time. `remainder` is the unsent part of the current one.
    large: VecDeque<(u64, Box<dyn Encoded>)>,
    remainder: Option<(u64, Bytes)>,
    out: BytesMut,
    /// Calls read since this task last yielded.
    calls_read: usize,
    /// Set after yielding once, so that other finishing calls can join the next write.
    has_yielded: bool,
}

impl http_body::Body for ReplyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let had_finished = self.collect_finished(cx);
        if let Err(status) = self.read_calls(cx) {
            return Poll::Ready(Some(trailers(&status)));
        }
        // Collect again: tasks spawned just now wake this body only if the set has been polled since.
        let has_finished = self.collect_finished(cx) || had_finished;
        self.add_piece();
        // Calls that waited for the same event finish together. Yield once so that their replies share a
        // write.
        let should_yield =
            has_finished && !self.tasks.is_empty() && !std::mem::replace(&mut self.has_yielded, true);
        if !should_yield && !self.out.is_empty() {
            self.has_yielded = false;
            return Poll::Ready(Some(Ok(Frame::data(self.out.split().freeze()))));
        }
        self.calls_read = 0;
        if should_yield {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.calls.is_none() && self.tasks.is_empty() {
            return Poll::Ready(Some(trailers(&Status::new(Code::Ok, ""))));
        }
        Poll::Pending
    }
}

impl ReplyBody {
    /// Queues the replies of finished tasks. Returns whether there were any.
    fn collect_finished(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_finished = false;
        while self.out.len() < RPC_MULTIPLEXED_BYTES_MAX
            && let Poll::Ready(Some(done)) = self.tasks.poll_join_next(cx)
        {
            // An error means that the call was cancelled.
            if let Ok(finished) = done {
                self.handles.remove(&finished.id);
                self.queue_reply(finished);
                has_finished = true;
            }
        }
        has_finished
    }

    /// Starts incoming calls while the send buffer has space for replies.
    fn read_calls(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        while self.out.len() < RPC_MULTIPLEXED_BYTES_MAX {
            if self.calls_read >= RPC_MULTIPLEX_CALLS_PER_YIELD {
                cx.waker().wake_by_ref();
                break;
            }
            if let Some(call) = self.frames.next()? {
                self.calls_read += 1;
                self.start_call(
                    MultiplexedCall::decode(call).map_err(|error| Status::internal(error.to_string()))?,
                );
                continue;
            }
            let Some(calls) = &mut self.calls else { break };
            match Pin::new(calls).poll_frame(cx) {
                Poll::Ready(Some(frame)) => {
                    if let Ok(data) = frame?.into_data() {
                        self.frames.add(data);
                    }
                }
                Poll::Ready(None) => self.calls = None,
                Poll::Pending => break,
            }
        }
        Ok(())
    }

    fn start_call(&mut self, call: MultiplexedCall) {
        let (id, method) = (call.id, call.method.clone());
        if method.is_empty() {
            if let Some(task) = self.handles.remove(&id) {
                task.abort();
            }
            self.large.retain(|(reply_id, _)| *reply_id != id);
            self.remainder.take_if(|(reply_id, _)| *reply_id == id);
            return;
        }
        let peer = match self.guard.holder(&self.credential) {
            Ok(peer) => peer,
            Err(status) => return self.queue_reply(FinishedCall { id, outcome: Err(status) }),
        };
        let Some(mut future) = (self.dispatcher)(&method, IncomingCall { call, peer }) else {
            return self.queue_reply(FinishedCall { id, outcome: Err(Status::unimplemented("")) });
        };
        // Most reads complete on the first poll and need no task. The no-op waker is safe because a pending
        // call is polled again by its own task.
        if self.calls_read <= RPC_MULTIPLEX_INLINE_CALLS_MAX
            && let Poll::Ready(finished) = future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            return self.queue_reply(finished);
        }
        self.handles.insert(id, self.tasks.spawn(future));
    }

    fn queue_reply(&mut self, FinishedCall { id, outcome }: FinishedCall) {
        let envelope = MultiplexedReply { id, ..MultiplexedReply::default() };
        match outcome {
            Ok(reply) if reply.length() > RPC_MULTIPLEXED_BYTES_MAX => self.large.push_back((id, reply)),
            Ok(reply) => put_nested(&mut self.out, &envelope, &*reply),
            Err(status) => {
                put(&mut self.out, &MultiplexedReply { trailers: trailer_fields(&status), ..envelope })
            }
        }
    }

    /// Queues one piece of a large reply, so that other replies can be interleaved.
    fn add_piece(&mut self) {
        if self.remainder.is_none() {
            self.remainder = self.large.pop_front().map(|(id, reply)| {
                let mut encoded = BytesMut::with_capacity(reply.length());
                reply.append_to(&mut encoded);
                (id, encoded.freeze())
            });
        }
        if let Some((id, mut remainder)) = self.remainder.take() {
            let message = remainder.split_to(remainder.len().min(RPC_MULTIPLEXED_BYTES_MAX));
            let remaining_bytes = remainder.len() as u64;
            put(&mut self.out, &MultiplexedReply { id, message, remaining_bytes, trailers: Vec::new() });
            self.remainder = (remaining_bytes > 0).then_some((id, remainder));
        }
    }
}

fn headers(status: &Status) -> HeaderMap {
    let mut headers = HeaderMap::new();
    // Values that are invalid in headers are omitted, as for a plain call.
    let _ = status.add_header(&mut headers);
    headers
}

fn trailer_fields(status: &Status) -> Vec<ReplyTrailer> {
    let trailers = headers(status);
    let trailer_fields = trailers.iter().map(|(name, value)| ReplyTrailer {
        name: Bytes::copy_from_slice(name.as_ref()),
        value: Bytes::copy_from_slice(value.as_bytes()),
    });
    trailer_fields.collect()
}

pub(crate) fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    Ok(Frame::trailers(headers(status)))
}
