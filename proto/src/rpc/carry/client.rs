//! The callers' end: who calls writes into what goes out next, and sleeps until the carrier has the answer.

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

/// What became of a call.
pub(in crate::rpc) enum Way<Q, R> {
    /// It was carried with others.
    Shared(Result<Response<R>, Status>),
    /// It has to take a stream of its own.
    Own(Request<Q>),
}

/// A request extension: see [`alone`].
#[derive(Clone)]
struct Alone;

/// Has the call take a stream of its own: whoever asks for much knows it before the server does, and a large answer would come in pieces
/// among those of others.
pub fn alone<T>(request: &mut Request<T>) {
    request.extensions_mut().insert(Alone);
}

/// The calls of one service over a connection.
pub(in crate::rpc) struct Calls {
    channel: UnaryChannel,
    /// Of the method that carries the others.
    path: &'static str,
    current: Mutex<Option<Current>>,
}

/// The stream in use, or on its way, and the credential that it was opened with.
struct Current {
    credential: Option<HeaderValue>,
    opening: Opening,
}

type Opening = Shared<BoxFuture<'static, Result<Found, Status>>>;

#[derive(Clone)]
enum Found {
    Stream(Arc<Stream>),
    /// The other end is older and has none, for as long as this connection lives.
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

    /// Has `request` carried as a call of `method`, unless it or the other end is not made for that.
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
        // Driven to its end whoever still waits, like a connection.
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
        // What comes in just as the connection goes would lie there, and nobody would tell its callers.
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

/// What callers and the carrier of a stream share.
#[derive(Default)]
pub(super) struct Traffic {
    /// Calls on their way to the connection.
    pub(super) out: BytesMut,
    /// By the ids of their calls.
    pub(super) callers: BTreeMap<u64, Caller>,
    last_id: u64,
    /// It takes no further calls.
    pub(super) has_ended: bool,
    /// To be woken when there is something to do.
    pub(super) carrier: Option<Waker>,
}

/// Who waits for an answer.
pub(super) struct Caller {
    pub(super) answer: oneshot::Sender<Result<Bytes, Status>>,
    /// Of an answer that comes in pieces.
    pub(super) pieces: BytesMut,
}

fn wake(mut traffic: MutexGuard<'_, Traffic>) {
    let carrier = traffic.carrier.take();
    drop(traffic);
    if let Some(carrier) = carrier {
        carrier.wake();
    }
}

/// A stream, for as long as somebody calls or may call.
struct Stream(Arc<Mutex<Traffic>>);

impl Drop for Stream {
    fn drop(&mut self) {
        let mut traffic = self.0.lock();
        traffic.has_ended = true;
        wake(traffic);
    }
}

/// A call that was carried. Dropped before its answer it is given up at the other end, too.
struct Call {
    stream: Arc<Stream>,
    id: u64,
    answer: oneshot::Receiver<Result<Bytes, Status>>,
}

impl Call {
    /// `None` where the stream takes no more.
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
