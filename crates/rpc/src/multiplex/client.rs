//! Client side of call multiplexing. A caller appends its call to the send buffer and waits for the stream
//! driver to deliver the reply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use hay_common::limits::RPC_MULTIPLEXED_BYTES_MAX;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::oneshot;
use tonic::codegen::http::header::{CONTENT_TYPE, HeaderValue, TE};
use tonic::codegen::http::{self, StatusCode, Uri};
use tonic::{Request, Response, Status};

use super::frames::{put, put_nested};
use super::{BUFFER_BYTES, CONTENT_TYPE_GRPC, MultiplexedCall, StreamDriver};
use crate::limits::{RPC_CONNECT_TIMEOUT, RPC_MULTIPLEX_QUEUE_BYTES_MAX};
use crate::request_id;
use crate::sign::{CREDENTIAL_KEY, timeout_ms};
use crate::traces::TRACEPARENT;
use crate::unary::{Connected, UnaryChannel, connection_error};

/// The outcome of trying to multiplex a call.
pub(crate) enum Dispatch<Q, R> {
    /// The result of the multiplexed call.
    Multiplexed(Result<Response<R>, Status>),
    /// The call must use its own stream.
    OwnStream(Request<Q>),
}

/// A request extension: see [`use_own_stream`].
#[derive(Clone)]
struct OwnStream;

/// Makes the call use its own stream. A caller that expects a large reply knows that before the server does,
/// and a multiplexed large reply would arrive in pieces between other replies.
pub fn use_own_stream<T>(request: &mut Request<T>) {
    request.extensions_mut().insert(OwnStream);
}

/// Multiplexes one service's calls over a connection.
pub(crate) struct Multiplexer {
    channel: UnaryChannel,
    /// Path of the service's multiplexing method, `Carry`.
    path: &'static str,
    current: Mutex<Option<Current>>,
}

/// The stream that is open or being opened, and its credential.
struct Current {
    credential: Option<HeaderValue>,
    opening: Opening,
}

type Opening = Shared<BoxFuture<'static, Result<Arc<Stream>, Status>>>;

impl Multiplexer {
    pub(crate) fn new(channel: UnaryChannel, path: &'static str) -> Self {
        Self { channel, path, current: Mutex::new(None) }
    }

    /// Sends `request` as a multiplexed call to `method`. Returns the request if it must use its own stream.
    pub(crate) async fn call<Q, R>(&self, method: &'static str, request: Request<Q>) -> Dispatch<Q, R>
    where
        Q: Message,
        R: Message + Default,
    {
        if request.get_ref().encoded_len() > RPC_MULTIPLEXED_BYTES_MAX
            || request.extensions().get::<OwnStream>().is_some()
        {
            return Dispatch::OwnStream(request);
        }
        let opening = self.opening(request.metadata().as_ref().get(CREDENTIAL_KEY));
        let call = match opening.await {
            Ok(stream) => Call::start(stream, method, &request),
            Err(status) => return Dispatch::Multiplexed(Err(status)),
        };
        let Some(call) = call else { return Dispatch::OwnStream(request) };
        drop(request);
        let reply = call.reply().await.and_then(|reply| {
            R::decode(reply).map_err(|error| Status::internal(format!("invalid reply to {method}: {error}")))
        });
        Dispatch::Multiplexed(reply.map(Response::new))
    }

    fn opening(&self, credential: Option<&HeaderValue>) -> Opening {
        let mut current = self.current.lock();
        let is_usable = |existing: &&Current| {
            existing.credential.as_ref() == credential
                && existing
                    .opening
                    .peek()
                    .is_none_or(|result| result.as_ref().is_ok_and(|stream| !stream.0.lock().has_ended))
        };
        if let Some(existing) = current.as_ref().filter(is_usable) {
            return existing.opening.clone();
        }
        let credential = credential.cloned();
        let opening = open(self.channel.clone(), self.path, credential.clone()).boxed().shared();
        // Finish opening the stream even if all callers stop waiting, as for a connection.
        tokio::spawn(opening.clone());
        current.insert(Current { credential, opening }).opening.clone()
    }
}

async fn open(
    channel: UnaryChannel,
    path: &'static str,
    credential: Option<HeaderValue>,
) -> Result<Arc<Stream>, Status> {
    let opened = async {
        let Connected { mut requests, drivers } = channel.ready().await?;
        let mut request =
            http::Request::post(channel.absolute_uri(Uri::from_static(path))?).body(()).map_err(internal)?;
        let headers = request.headers_mut();
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE_GRPC));
        if let Some(credential) = credential {
            headers.insert(CREDENTIAL_KEY, credential);
        }
        let (response, calls) = requests.send_request(request, false).map_err(connection_error)?;
        let response = response.await.map_err(connection_error)?;
        match Status::from_header_map(response.headers()) {
            Some(status) => return Err(status),
            None if response.status() != StatusCode::OK => {
                return Err(Status::unavailable(format!("HTTP status {}", response.status())));
            }
            None => {}
        }
        let out = BytesMut::with_capacity(BUFFER_BYTES);
        let state = Arc::new(Mutex::new(StreamState { out, ..StreamState::default() }));
        let driver = StreamDriver::new(state.clone(), requests, calls, response.into_body());
        drivers.send(driver).await.map_err(|_| connection_lost())?;
        // A driver queued just as the connection closes would never run, and its callers would never be
        // notified.
        if drivers.is_closed() {
            return Err(connection_lost());
        }
        Ok(Arc::new(Stream(state)))
    };
    let timed_out = |_| Err(Status::unavailable("timed out opening a multiplexed stream"));
    tokio::time::timeout(RPC_CONNECT_TIMEOUT, opened).await.unwrap_or_else(timed_out)
}

fn internal(error: http::Error) -> Status {
    Status::internal(error.to_string())
}

fn connection_lost() -> Status {
    Status::unavailable("connection lost; the outcome of the call is unknown")
}

/// State shared between a stream's callers and its driver.
#[derive(Default)]
pub(super) struct StreamState {
    /// Encoded calls that have not been sent yet.
    pub(super) out: BytesMut,
    /// Pending callers by call id.
    pub(super) callers: BTreeMap<u64, Caller>,
    last_id: u64,
    /// The stream accepts no further calls.
    pub(super) has_ended: bool,
    /// Wakes the stream driver when it has work.
    pub(super) driver: Option<Waker>,
}

/// A caller that is waiting for a reply.
pub(super) struct Caller {
    pub(super) reply: oneshot::Sender<Result<Bytes, Status>>,
    /// The pieces of a large reply received so far.
    pub(super) pieces: BytesMut,
}

fn wake(mut state: MutexGuard<'_, StreamState>) {
    let driver = state.driver.take();
    drop(state);
    if let Some(driver) = driver {
        driver.wake();
    }
}

/// Keeps a stream open while it has calls in flight or may get more.
struct Stream(Arc<Mutex<StreamState>>);

impl Drop for Stream {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.has_ended = true;
        wake(state);
    }
}

/// A multiplexed call in flight. Dropping it before the reply cancels it on the server.
struct Call {
    stream: Arc<Stream>,
    id: u64,
    reply: oneshot::Receiver<Result<Bytes, Status>>,
}

impl Call {
    /// Returns `None` if the stream has ended or its queue is full.
    fn start<Q: Message>(stream: Arc<Stream>, method: &'static str, request: &Request<Q>) -> Option<Self> {
        let mut state = stream.0.lock();
        if state.has_ended || state.out.len() >= RPC_MULTIPLEX_QUEUE_BYTES_MAX {
            return None;
        }
        state.last_id += 1;
        let id = state.last_id;
        let envelope = MultiplexedCall {
            id,
            message: Bytes::new(),
            method: Bytes::from_static(method.as_bytes()),
            request_id: request_id().map(|id| id.0),
            timeout_ms: timeout_ms(request.metadata()),
            traceparent: request
                .metadata()
                .get(TRACEPARENT)
                .map(|value| Bytes::copy_from_slice(value.as_bytes()))
                .unwrap_or_default(),
        };
        put_nested(&mut state.out, &envelope, request.get_ref());
        let (sender, reply) = oneshot::channel();
        state.callers.insert(id, Caller { reply: sender, pieces: BytesMut::new() });
        wake(state);
        Some(Self { stream, id, reply })
    }

    async fn reply(mut self) -> Result<Bytes, Status> {
        (&mut self.reply).await.unwrap_or_else(|_| Err(connection_lost()))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut state = self.stream.0.lock();
        if state.callers.remove(&self.id).is_some() {
            put(&mut state.out, &MultiplexedCall { id: self.id, ..MultiplexedCall::default() });
            wake(state);
        }
    }
}
