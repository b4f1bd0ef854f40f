//! Middleware for services, generic over all methods and over in-process and remote calls.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use hay_common::error::{ErrorCode, Failure};
use prost::Message;
use tokio::time::Sleep;
use tonic::{Request, Response, Status, Streaming};

use super::{BoxStream, Rpc, to_status};
use crate::limits::MESSAGE_BYTES_MAX;

/// Middleware that wraps calls to any method.
pub trait Layer: Send + Sync + 'static {
    /// Calls `next` with `request`, or rejects the call.
    fn around<Q, R, F, Fut>(
        &self,
        rpc: Rpc,
        request: Request<Q>,
        next: F,
    ) -> impl Future<Output = Result<Response<R>, Status>> + Send
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send;
}

impl<L: Layer> Layer for Arc<L> {
    fn around<Q, R, F, Fut>(
        &self,
        rpc: Rpc,
        request: Request<Q>,
        next: F,
    ) -> impl Future<Output = Result<Response<R>, Status>> + Send
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        L::around(self, rpc, request, next)
    }
}

/// Combines two layers, so that a service boxes one future per call instead of one per layer.
pub(crate) struct Stack<A, B>(pub(crate) A, pub(crate) B);

impl<A: Layer, B: Layer> Layer for Stack<A, B> {
    fn around<Q, R, F, Fut>(
        &self,
        rpc: Rpc,
        request: Request<Q>,
        next: F,
    ) -> impl Future<Output = Result<Response<R>, Status>> + Send
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let Self(outer, inner) = self;
        outer.around(rpc, request, move |request| inner.around(rpc, request, next))
    }
}

/// A service wrapped in a layer. It implements the service's trait.
pub struct Layered<S: ?Sized, L> {
    pub inner: Arc<S>,
    pub layer: L,
}

/// A method's request or reply: a message or a stream of messages.
pub trait Payload: Send + Sized + 'static {
    /// Encoded size in bytes. 0 for a stream, whose messages are measured individually.
    fn size(&self) -> usize;

    /// Keeps the call in flight until the reply ends. A single message has already ended, so `scope` is
    /// dropped.
    fn attach_scope(self, scope: CallScope) -> Self {
        drop(scope);
        self
    }
}

impl<T: Send + 'static> Payload for Streaming<T> {
    fn size(&self) -> usize {
        0
    }
}

impl<T: Message + 'static> Payload for BoxStream<T> {
    fn size(&self) -> usize {
        0
    }

    fn attach_scope(self, scope: CallScope) -> Self {
        let sleep = scope.time_left.map(|left| Box::pin(tokio::time::sleep(left)));
        Box::pin(GuardedStream { stream: Some((self, scope.permit)), sleep, rpc: scope.rpc })
    }
}

/// The permit and deadline of a call, which last as long as its reply.
pub struct CallScope {
    pub(crate) rpc: Rpc,
    pub(crate) permit: CallPermit,
    pub(crate) time_left: Option<Duration>,
}

/// A permit for one call in flight, released on drop.
pub(crate) struct CallPermit(Arc<AtomicUsize>);

impl CallPermit {
    /// Takes a permit, or returns `None` if `max` are taken.
    pub(crate) fn take(taken: &Arc<AtomicUsize>, max: usize) -> Option<Self> {
        // Increment first and undo it on drop, so that racing callers cannot exceed the limit.
        let permit = Self(taken.clone());
        (taken.fetch_add(1, Ordering::Relaxed) < max).then_some(permit)
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A reply stream that holds its call's permit, ends at the deadline, and rejects oversized messages.
struct GuardedStream<T> {
    /// Dropped with the permit as soon as the stream ends, even if the receiver keeps this wrapper.
    stream: Option<(BoxStream<T>, CallPermit)>,
    sleep: Option<Pin<Box<Sleep>>>,
    rpc: Rpc,
}

impl<T: Message> Stream for GuardedStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some((stream, _)) = &mut self.stream else { return Poll::Ready(None) };
        let item = match stream.as_mut().poll_next(cx) {
            Poll::Ready(Some(Ok(message))) => {
                Some(check_message_size(self.rpc, message.encoded_len()).map(|()| message))
            }
            Poll::Ready(ended) => ended,
            Poll::Pending => match self.sleep.as_mut().map(|sleep| sleep.as_mut().poll(cx)) {
                Some(Poll::Ready(())) => Some(Err(deadline_exceeded(self.rpc))),
                Some(Poll::Pending) | None => return Poll::Pending,
            },
        };
        if !matches!(item, Some(Ok(_))) {
            self.stream = None;
        }
        Poll::Ready(item)
    }
}

/// Rejects an oversized message. tonic does that for remote calls, but this is the only check for in-process
/// calls.
pub(crate) fn check_message_size(rpc: Rpc, bytes: usize) -> Result<(), Status> {
    if bytes <= MESSAGE_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "{}.{} message of {bytes} bytes exceeds the limit of {MESSAGE_BYTES_MAX} bytes",
        rpc.service(),
        rpc.name()
    );
    Err(to_status(Failure::new(ErrorCode::TooLarge, text)))
}

pub(crate) fn deadline_exceeded(rpc: Rpc) -> Status {
    let text = format!("{}.{} timed out; the outcome of the call is unknown", rpc.service(), rpc.name());
    to_status(Failure::new(ErrorCode::DeadlineExceeded, text))
}
