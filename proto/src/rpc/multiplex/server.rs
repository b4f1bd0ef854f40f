//! Server side of call multiplexing. The response body of `Carry` reads calls whenever it is polled for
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

use super::frames::{Encoded, Frames, put, put_with};
use super::{BUFFER_BYTES, CONTENT_TYPE_GRPC};
use crate::limits::{RPC_MULTIPLEX_CALLS_PER_YIELD, RPC_MULTIPLEX_INLINE_CALLS_MAX};
use crate::rpc::credential::Credential;
use crate::rpc::{Guard, Peer, RequestId, set_timeout, with_request_id};
use crate::v1::{CarriedAnswer, CarriedCall, CarriedTrailer};

/// Starts a call to the named method. Returns `None` if the service has no such method.
pub(in crate::rpc) type Dispatcher = Arc<dyn Fn(&[u8], IncomingCall) -> Option<CallFuture> + Send + Sync>;

/// A call in flight.
pub(in crate::rpc) type CallFuture = BoxFuture<'static, Answer>;

/// The result of a call.
pub(in crate::rpc) struct Answer {
    id: u64,
    /// Encoded only when the send buffer has space.
    outcome: Result<Box<dyn Encoded>, Status>,
}

/// An authenticated call.
pub(in crate::rpc) struct IncomingCall {
    call: CarriedCall,
    peer: Peer,
}

impl IncomingCall {
    /// Runs the call with `handle`. The service's guard sees it as an in-process call by `peer`, in the scope
    /// of its request id.
    pub(in crate::rpc) fn run<Q, R, F>(
        self,
        handle: impl FnOnce(Request<Q>) -> F + Send + 'static,
    ) -> CallFuture
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
        F: Future<Output = Result<tonic::Response<R>, Status>> + Send + 'static,
    {
        let Self { call: CarriedCall { id, message, request_id, timeout_ms, .. }, peer } = self;
        let reply = async move {
            let message = Q::decode(message).map_err(|error| Status::internal(error.to_string()))?;
            let mut request = Request::new(message);
            request.extensions_mut().insert(peer);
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
        let broken =
            || Err(Status::unavailable("the request handler panicked; the outcome of the call is unknown"));
        Box::pin(caught.map(move |outcome| Answer { id, outcome: outcome.unwrap_or_else(|_| broken()) }))
    }
}

/// Serves the calls in `calls` on behalf of the holder of `credential`.
pub(in crate::rpc) fn serve(
    calls: Body,
    credential: Arc<Credential>,
    guard: Arc<Guard>,
    begin: Dispatcher,
) -> Response<Body> {
    let mut response = Response::new(Body::new(ReplyBody {
        calls: Some(calls),
        frames: Frames::default(),
        credential,
        guard,
        begin,
        work: JoinSet::new(),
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
    begin: Dispatcher,
    /// Calls that did not complete inline.
    work: JoinSet<Answer>,
    handles: BTreeMap<u64, AbortHandle>,
    /// Large replies, sent in pieces one reply at a time. `remainder` is the remainder of the current one.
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
        let had_finished = self.collect(cx);
        if let Err(status) = self.take(cx) {
            return Poll::Ready(Some(trailers(&status)));
        }
        // Collect again: tasks spawned just now wake this body only if the set has been polled since.
        let has_finished = self.collect(cx) || had_finished;
        self.add_piece();
        // Calls that waited for the same event finish together. Yield once so that their replies share a
        // write.
        let waits = has_finished && !self.work.is_empty() && !std::mem::replace(&mut self.has_yielded, true);
        if !waits && !self.out.is_empty() {
            self.has_yielded = false;
            return Poll::Ready(Some(Ok(Frame::data(self.out.split().freeze()))));
        }
        self.calls_read = 0;
        if waits {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.calls.is_none() && self.work.is_empty() {
            return Poll::Ready(Some(trailers(&Status::new(Code::Ok, ""))));
        }
        Poll::Pending
    }
}

impl ReplyBody {
    /// Queues the replies of finished tasks. Returns whether there were any.
    fn collect(&mut self, cx: &mut Context<'_>) -> bool {
        let mut any = false;
        while self.out.len() < RPC_MULTIPLEXED_BYTES_MAX
            && let Poll::Ready(Some(done)) = self.work.poll_join_next(cx)
        {
            // An error means that the call was cancelled.
            if let Ok(answer) = done {
                self.handles.remove(&answer.id);
                self.answer(answer);
                any = true;
            }
        }
        any
    }

    /// Starts incoming calls while the send buffer has space for replies.
    fn take(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        while self.out.len() < RPC_MULTIPLEXED_BYTES_MAX {
            if self.calls_read >= RPC_MULTIPLEX_CALLS_PER_YIELD {
                cx.waker().wake_by_ref();
                break;
            }
            if let Some(call) = self.frames.next()? {
                self.calls_read += 1;
                self.begin(CarriedCall::decode(call).map_err(|error| Status::internal(error.to_string()))?);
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

    fn begin(&mut self, call: CarriedCall) {
        let (id, method) = (call.id, call.method.clone());
        if method.is_empty() {
            if let Some(work) = self.handles.remove(&id) {
                work.abort();
            }
            self.large.retain(|(reply_id, _)| *reply_id != id);
            self.remainder.take_if(|(reply_id, _)| *reply_id == id);
            return;
        }
        let peer = match self.guard.holder(&self.credential) {
            Ok(peer) => peer,
            Err(status) => return self.answer(Answer { id, outcome: Err(status) }),
        };
        let Some(mut work) = (self.begin)(&method, IncomingCall { call, peer }) else {
            return self.answer(Answer { id, outcome: Err(Status::unimplemented("")) });
        };
        // Most reads complete on the first poll and need no task. The no-op waker is safe because a pending
        // call is polled again by its own task.
        if self.calls_read <= RPC_MULTIPLEX_INLINE_CALLS_MAX
            && let Poll::Ready(answer) = work.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            return self.answer(answer);
        }
        self.handles.insert(id, self.work.spawn(work));
    }

    fn answer(&mut self, Answer { id, outcome }: Answer) {
        let envelope = CarriedAnswer { id, ..CarriedAnswer::default() };
        match outcome {
            Ok(reply) if reply.length() > RPC_MULTIPLEXED_BYTES_MAX => self.large.push_back((id, reply)),
            Ok(reply) => put_with(&mut self.out, &envelope, &*reply),
            Err(status) => {
                put(&mut self.out, &CarriedAnswer { trailers: trailer_fields(&status), ..envelope })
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
            let left = remainder.len() as u64;
            put(&mut self.out, &CarriedAnswer { id, message, left, trailers: Vec::new() });
            self.remainder = (left > 0).then_some((id, remainder));
        }
    }
}

fn headers(status: &Status) -> HeaderMap {
    let mut headers = HeaderMap::new();
    // Values that are invalid in headers are omitted, as for a plain call.
    let _ = status.add_header(&mut headers);
    headers
}

fn trailer_fields(status: &Status) -> Vec<CarriedTrailer> {
    let trailers = headers(status);
    let trailer_fields = trailers.iter().map(|(name, value)| CarriedTrailer {
        name: Bytes::copy_from_slice(name.as_ref()),
        value: Bytes::copy_from_slice(value.as_bytes()),
    });
    trailer_fields.collect()
}

fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    Ok(Frame::trailers(headers(status)))
}
