//! Client side of call multiplexing. A caller appends its call to the send buffer and waits for the carrier
//! to deliver the reply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use h2::client::SendRequest;
use hay_common::limits::RPC_CARRIED_BYTES_MAX;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::oneshot;
use tonic::codegen::http::header::{CONTENT_TYPE, HeaderValue, TE};
use tonic::codegen::http::{self, StatusCode, Uri};
use tonic::{Code, Request, Response, Status};

use super::frames::{put, put_with};
use super::{BUFFER_BYTES, CONTENT_TYPE_GRPC, Carrier};
use crate::limits::{RPC_CARRIED_WAITING_BYTES_MAX, RPC_CONNECT_TIMEOUT};
use crate::rpc::request_id;
use crate::rpc::sign::{CREDENTIAL_KEY, timeout_ms};
use crate::rpc::unary::{Connected, UnaryChannel, broken};
use crate::v1::CarriedCall;

/// The outcome of trying to multiplex a call.
pub(in crate::rpc) enum Way<Q, R> {
    /// The result of the multiplexed call.
    Shared(Result<Response<R>, Status>),
    /// The call must use its own stream.
    Own(Request<Q>),
}

/// A request extension: see [`alone`].
#[derive(Clone)]
struct Alone;

/// Makes the call use its own stream. A caller that expects a large reply knows that before the server does,
/// and a multiplexed large reply would arrive in pieces between other replies.
pub fn alone<T>(request: &mut Request<T>) {
    request.extensions_mut().insert(Alone);
}

/// Multiplexes one service's calls over a connection.
pub(in crate::rpc) struct Calls {
    channel: UnaryChannel,
    /// Path of the service's `Carry` method.
    path: &'static str,
    current: Mutex<Option<Current>>,
}

/// The stream that is open or being opened, and its credential.
struct Current {
    credential: Option<HeaderValue>,
    opening: Opening,
}

type Opening = Shared<BoxFuture<'static, Result<Found, Status>>>;

#[derive(Clone)]
enum Found {
    Stream(Arc<Stream>),
    /// The server is too old to support `Carry`. This is remembered until the connection closes.
    Nothing(SendRequest<Bytes>),
}

impl Found {
    fn has_ended(&self) -> bool {
        match self {
            Self::Stream(stream) => stream.0.lock().has_ended,
            Self::Nothing(requests) => {
                let ready = requests.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
                matches!(ready, Poll::Ready(Err(_)))
            }
        }
    }
}

impl Calls {
    pub(in crate::rpc) fn new(channel: UnaryChannel, path: &'static str) -> Self {
        Self { channel, path, current: Mutex::new(None) }
    }

    /// Sends `request` as a multiplexed call to `method`. Returns the request if it must use its own stream.
    pub(in crate::rpc) async fn carry<Q, R>(&self, method: &'static str, request: Request<Q>) -> Way<Q, R>
    where
        Q: Message,
        R: Message + Default,
    {
        if request.get_ref().encoded_len() > RPC_CARRIED_BYTES_MAX
            || request.extensions().get::<Alone>().is_some()
        {
            return Way::Own(request);
        }
        let opening = self.opening(request.metadata().as_ref().get(CREDENTIAL_KEY));
        let call = match opening.await {
            Ok(Found::Stream(stream)) => Call::begin(stream, method, &request),
            Ok(Found::Nothing(_)) => None,
            Err(status) => return Way::Shared(Err(status)),
        };
        let Some(call) = call else { return Way::Own(request) };
        drop(request);
        let reply = call.answer().await.and_then(|reply| {
            R::decode(reply).map_err(|error| Status::internal(format!("the answer of {method}: {error}")))
        });
        Way::Shared(reply.map(Response::new))
    }

    fn opening(&self, credential: Option<&HeaderValue>) -> Opening {
        let mut current = self.current.lock();
        let is_good = |known: &&Current| {
            known.credential.as_ref() == credential
                && known
                    .opening
                    .peek()
                    .is_none_or(|found| found.as_ref().is_ok_and(|found| !found.has_ended()))
        };
        if let Some(known) = current.as_ref().filter(is_good) {
            return known.opening.clone();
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
) -> Result<Found, Status> {
    let opened = async {
        let Connected { mut requests, carriers } = channel.ready().await?;
        let mut request =
            http::Request::post(channel.whole(Uri::from_static(path))?).body(()).map_err(internal)?;
        let headers = request.headers_mut();
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE_GRPC));
        if let Some(credential) = credential {
            headers.insert(CREDENTIAL_KEY, credential);
        }
        let (answer, calls) = requests.send_request(request, false).map_err(broken)?;
        let answer = answer.await.map_err(broken)?;
        match Status::from_header_map(answer.headers()) {
            Some(status) if status.code() == Code::Unimplemented => return Ok(Found::Nothing(requests)),
            Some(status) => return Err(status),
            None if answer.status() != StatusCode::OK => {
                return Err(Status::unavailable(format!("HTTP status {}", answer.status())));
            }
            None => {}
        }
        let out = BytesMut::with_capacity(BUFFER_BYTES);
        let traffic = Arc::new(Mutex::new(Traffic { out, ..Traffic::default() }));
        let carrier = Carrier::new(traffic.clone(), requests, calls, answer.into_body());
        carriers.send(carrier).await.map_err(|_| gone())?;
        // A carrier queued just as the connection closes would never run, and its callers would never be
        // notified.
        if carriers.is_closed() {
            return Err(gone());
        }
        Ok(Found::Stream(Arc::new(Stream(traffic))))
    };
    let late = |_| Err(Status::unavailable("no stream for calls in time"));
    tokio::time::timeout(RPC_CONNECT_TIMEOUT, opened).await.unwrap_or_else(late)
}

fn internal(error: http::Error) -> Status {
    Status::internal(error.to_string())
}

fn gone() -> Status {
    Status::unavailable("the connection broke; whether the call arrived is not known")
}

/// State shared between a stream's callers and its carrier.
#[derive(Default)]
pub(super) struct Traffic {
    /// Encoded calls that have not been sent yet.
    pub(super) out: BytesMut,
    /// Pending callers by call id.
    pub(super) callers: BTreeMap<u64, Caller>,
    last_id: u64,
    /// The stream accepts no further calls.
    pub(super) has_ended: bool,
    /// Wakes the carrier when it has work.
    pub(super) carrier: Option<Waker>,
}

/// A caller that is waiting for a reply.
pub(super) struct Caller {
    pub(super) answer: oneshot::Sender<Result<Bytes, Status>>,
    /// The pieces of a large reply received so far.
    pub(super) pieces: BytesMut,
}

fn wake(mut traffic: MutexGuard<'_, Traffic>) {
    let carrier = traffic.carrier.take();
    drop(traffic);
    if let Some(carrier) = carrier {
        carrier.wake();
    }
}

/// Keeps a stream open while it has calls in flight or may get more.
struct Stream(Arc<Mutex<Traffic>>);

impl Drop for Stream {
    fn drop(&mut self) {
        let mut traffic = self.0.lock();
        traffic.has_ended = true;
        wake(traffic);
    }
}

/// A multiplexed call in flight. Dropping it before the reply cancels it on the server.
struct Call {
    stream: Arc<Stream>,
    id: u64,
    answer: oneshot::Receiver<Result<Bytes, Status>>,
}

impl Call {
    /// Returns `None` if the stream has ended or its queue is full.
    fn begin<Q: Message>(stream: Arc<Stream>, method: &'static str, request: &Request<Q>) -> Option<Self> {
        let mut traffic = stream.0.lock();
        if traffic.has_ended || traffic.out.len() >= RPC_CARRIED_WAITING_BYTES_MAX {
            return None;
        }
        traffic.last_id += 1;
        let id = traffic.last_id;
        let around = CarriedCall {
            id,
            message: Bytes::new(),
            method: Bytes::from_static(method.as_bytes()),
            request_id: request_id().map(|id| id.0),
            timeout_ms: timeout_ms(request.metadata()),
        };
        put_with(&mut traffic.out, &around, request.get_ref());
        let (sender, answer) = oneshot::channel();
        traffic.callers.insert(id, Caller { answer: sender, pieces: BytesMut::new() });
        wake(traffic);
        Some(Self { stream, id, answer })
    }

    async fn answer(mut self) -> Result<Bytes, Status> {
        (&mut self.answer).await.unwrap_or_else(|_| Err(gone()))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut traffic = self.stream.0.lock();
        if traffic.callers.remove(&self.id).is_some() {
            put(&mut traffic.out, &CarriedCall { id: self.id, ..CarriedCall::default() });
            wake(traffic);
        }
    }
}
