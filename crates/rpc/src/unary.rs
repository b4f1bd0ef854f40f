//! A lightweight gRPC channel for unary calls, with only the I/O task between the caller and the socket.
//!
//! tonic's channel passes each call through two tasks and its reply through a third, which costs more than
//! the rest of a small call. Most small calls are also multiplexed on one stream of this channel (see
//! `multiplex`).
//!
//! Request ids are excluded from HTTP/2 header compression, because they keep changing and would evict the credential
//! from its table.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use h2::client::SendRequest;
use h2::{Ping, PingPong, RecvStream, SendStream};
use hay_common::limits::RPC_STREAM_DEPTH;
use http_body::{Body as _, Frame};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::uri::{Authority, Scheme};
use tonic::codegen::http::{Request, Response, Uri};

use super::multiplex::{ConnectionDriver, StreamDriver};
use super::tls::refusal;
use super::transport::{AddressError, authority};
use crate::limits::{
    RPC_CONNECT_TIMEOUT, RPC_KEEPALIVE, RPC_REPLY_CONNECTION_WINDOW_BYTES, RPC_REPLY_FRAME_BYTES,
    RPC_REPLY_STREAM_WINDOW_BYTES, RPC_UNPACED_BYTES_MAX,
};

/// A connection for unary calls. It opens on first use and reconnects after a failure. Clones share it.
#[derive(Clone)]
pub struct UnaryChannel(Arc<Inner>);

struct Inner {
    authority: Authority,
    open: Arc<dyn Fn() -> BoxFuture<'static, Result<Connected, Status>> + Send + Sync>,
    /// The connection that is open or being opened.
    current: Mutex<Option<Opening>>,
}

/// A connection attempt, shared by all waiting callers. It continues if they stop waiting.
type Opening = Shared<BoxFuture<'static, Result<Connected, Status>>>;

/// Handles to an open connection.
#[derive(Clone)]
pub(crate) struct Connected {
    /// Starts calls that use their own stream.
    pub(crate) requests: SendRequest<Bytes>,
    /// Registers multiplexed streams with the connection's task.
    pub(crate) drivers: mpsc::Sender<StreamDriver>,
}

impl Connected {
    /// Waits until the connection accepts a request. Fails if it has closed.
    async fn ready(self) -> Result<Self, h2::Error> {
        Ok(Self { requests: self.requests.ready().await?, drivers: self.drivers })
    }
}

impl std::fmt::Debug for UnaryChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("UnaryChannel").field(&self.0.authority).finish()
    }
}

impl UnaryChannel {
    /// Creates a channel to `address` (`HOST:PORT`) without TLS.
    pub fn lazy(address: &str) -> Result<Self, AddressError> {
        Self::dialling(address, |address| async move { super::dial::connect(&address).await })
    }

    /// Creates a channel that opens its connections with `dial`.
    pub fn dialling<S, F>(
        address: &str,
        dial: impl Fn(String) -> F + Send + Sync + 'static,
    ) -> Result<Self, AddressError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        let (authority, address) = (authority(address)?, address.to_owned());
        let open = Arc::new(move || open(dial(address.clone()), RPC_KEEPALIVE).boxed());
        Ok(Self(Arc::new(Inner { authority, open, current: Mutex::new(None) })))
    }

    /// Creates a channel with its own connection to the same peer.
    pub(crate) fn another(&self) -> Self {
        let Inner { authority, open, .. } = &*self.0;
        Self(Arc::new(Inner { authority: authority.clone(), open: open.clone(), current: Mutex::new(None) }))
    }

    /// Returns a connection that is ready for a request.
    pub(crate) async fn ready(&self) -> Result<Connected, Status> {
        let opening = self.current(None);
        match opening.clone().await?.ready().await {
            Ok(ready) => Ok(ready),
            // The connection has closed since the last call. Nothing was sent, so reconnecting is safe.
            Err(_) => self.current(Some(&opening)).await?.ready().await.map_err(connection_error),
        }
    }

    /// Returns the current connection or attempt. Starts a new attempt if there is none, it failed, or it is
    /// `ended`.
    fn current(&self, ended: Option<&Opening>) -> Opening {
        let mut current = self.0.current.lock();
        let is_usable = |existing: &&Opening| {
            ended.is_none_or(|ended| !existing.ptr_eq(ended)) && !matches!(existing.peek(), Some(Err(_)))
        };
        if let Some(existing) = current.as_ref().filter(is_usable) {
            return existing.clone();
        }
        let opening = (self.0.open)().shared();
        // Finish the attempt even if all callers stop waiting. Otherwise its failure would not be noticed.
        tokio::spawn(opening.clone());
        current.insert(opening).clone()
    }

    /// Builds an absolute URI from `path` and the peer's address.
    pub(crate) fn absolute_uri(&self, path: Uri) -> Result<Uri, Status> {
        let mut parts = path.into_parts();
        (parts.scheme, parts.authority) = (Some(Scheme::HTTP), Some(self.0.authority.clone()));
        Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))
    }

    pub(crate) async fn send(self, request: Request<Body>) -> Result<Response<Reply>, Status> {
        let (mut head, mut body) = request.into_parts();
        head.uri = self.absolute_uri(head.uri)?;
        // The message is already in memory as one or a few frames, and is sent as fast as the peer accepts
        // it.
        let mut part = next(&mut body).await?;
        let sent = self.ready().await?.requests.send_request(Request::from_parts(head, ()), false);
        let (reply, mut stream) = sent.map_err(connection_error)?;
        loop {
            let following = next(&mut body).await?;
            let (data, is_last) = (part.unwrap_or_default(), following.is_none());
            // h2 buffers its input while the socket is blocked, even after the caller has gone, so only small
            // parts are queued without waiting for capacity. If the stream has ended, the response gives the
            // reason.
            let can_send = data.len() <= RPC_UNPACED_BYTES_MAX || wait_for_capacity(&mut stream).await?;
            if !can_send || stream.send_data(data, is_last).is_err() || is_last {
                break;
            }
            part = following;
        }
        Ok(reply.await.map_err(connection_error)?.map(Reply))
    }
}

/// Waits until the stream has send capacity. Returns false if it has ended.
async fn wait_for_capacity(stream: &mut SendStream<Bytes>) -> Result<bool, Status> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        match poll_fn(|cx| stream.poll_capacity(cx)).await {
            Some(capacity) => drop(capacity.map_err(connection_error)?),
            None => return Ok(false),
        }
    }
    Ok(true)
}

async fn next(body: &mut Body) -> Result<Option<Bytes>, Status> {
    let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose()?;
    // A request has no trailers.
    Ok(frame.and_then(|frame| frame.into_data().ok()))
}

async fn open<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    dialled: impl Future<Output = io::Result<S>>,
    keepalive: Duration,
) -> Result<Connected, Status> {
    let opened = async {
        let socket = dialled.await.map_err(|error| {
            refusal(&error).unwrap_or_else(|| Status::unavailable(format!("no connection: {error}")))
        })?;
        let mut builder = h2::client::Builder::new();
        builder.enable_push(false).initial_window_size(RPC_REPLY_STREAM_WINDOW_BYTES);
        builder
            .initial_connection_window_size(RPC_REPLY_CONNECTION_WINDOW_BYTES)
            .max_frame_size(RPC_REPLY_FRAME_BYTES);
        let (requests, mut connection) = builder.handshake(socket).await.map_err(connection_error)?;
        let pings = connection.ping_pong();
        let (drivers, new_streams) = mpsc::channel(RPC_STREAM_DEPTH);
        let task = tokio::spawn(async move {
            if let Err(error) = ConnectionDriver::new(connection, new_streams).await {
                tracing::debug!(%error, "connection closed");
            }
        });
        if let Some(pings) = pings {
            tokio::spawn(close_on_missed_ping(pings, keepalive, task.abort_handle()));
        }
        Ok(Connected { requests, drivers })
    };
    let timed_out = |_| Err(Status::unavailable("no connection: timed out"));
    tokio::time::timeout(RPC_CONNECT_TIMEOUT, opened).await.unwrap_or_else(timed_out)
}

/// Closes the connection, and fails its calls, when the peer stops answering pings.
async fn close_on_missed_ping(mut pings: PingPong, keepalive: Duration, connection: AbortHandle) {
    loop {
        tokio::time::sleep(keepalive).await;
        if !matches!(tokio::time::timeout(keepalive, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return connection.abort();
        }
    }
}

/// Converts a connection error. It is unknown whether the call reached the server.
pub(crate) fn connection_error(error: h2::Error) -> Status {
    Status::unavailable(format!("connection lost: {error}"))
}

impl Service<Request<Body>> for UnaryChannel {
    type Response = Response<Reply>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Reply>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.clone().send(request).boxed()
    }
}

/// A response body.
pub struct Reply(RecvStream);

impl http_body::Body for Reply {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match ready!(self.0.poll_data(cx)) {
            Some(data) => data.and_then(|data| {
                self.0.flow_control().release_capacity(data.len())?;
                Ok(Some(Frame::data(data)))
            }),
            None => ready!(self.0.poll_trailers(cx)).map(|trailers| trailers.map(Frame::trailers)),
        };
        Poll::Ready(frame.map_err(connection_error).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }
}

#[cfg(test)]
mod tests;
