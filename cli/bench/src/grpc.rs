//! The bare gRPC baseline, relevant because Haystore's services communicate by gRPC. Large objects are
//! streamed in 1 MiB messages. Small ones mimic a request's internal calls: two for a read and three for a
//! write, with the object in the second call.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;

use bytes::Bytes;
use futures::future::{BoxFuture, Ready, ready};
use futures::stream::{self, Stream};
use hay_common::limits::RPC_BULK_PART_BYTES;
use http::uri::PathAndQuery;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tonic::server::{ClientStreamingService, ServerStreamingService, UnaryService};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use super::content::Contents;
use super::load::{Load, LoadError};

// Method paths of the baseline service.
const READ_METHOD: &str = "/haystore.bench.Baseline/Read";
const WRITE_METHOD: &str = "/haystore.bench.Baseline/Write";
const CALL_METHOD: &str = "/haystore.bench.Baseline/Call";
/// Largest object measured with unary calls. Haystore streams larger ones too.
pub const CALL_BYTES_MAX: u64 = 1 << 20;
/// Flow-control windows large enough never to stall a stream on loopback.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
const FRAME_BYTES: u32 = 1 << 20;

/// A request, which may ask for the object.
#[derive(Clone, PartialEq, prost::Message)]
struct CallRequest {
    #[prost(bool, tag = "1")]
    object: bool,
    /// The payload of a write.
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

/// One message with part of the object.
#[derive(Clone, PartialEq, prost::Message)]
struct Part {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
}

type Parts = Pin<Box<dyn Stream<Item = Result<Part, Status>> + Send>>;

/// Streams an object from memory.
#[derive(Clone)]
struct FromMemory(Bytes);

impl ServerStreamingService<CallRequest> for FromMemory {
    type Response = Part;
    type ResponseStream = Parts;
    type Future = Ready<Result<Response<Parts>, Status>>;

    fn call(&mut self, _: Request<CallRequest>) -> Self::Future {
        let parts: Parts = Box::pin(stream::iter(split_into_parts(self.0.clone()).map(Ok)));
        ready(Ok(Response::new(parts)))
    }
}

/// Discards a streamed object and acknowledges it.
struct Discard;

impl ClientStreamingService<Part> for Discard {
    type Response = CallRequest;
    type Future = BoxFuture<'static, Result<Response<CallRequest>, Status>>;

    fn call(&mut self, request: Request<Streaming<Part>>) -> Self::Future {
        Box::pin(async move {
            let mut parts = request.into_inner();
            while parts.message().await?.is_some() {}
            Ok(Response::new(CallRequest::default()))
        })
    }
}

impl UnaryService<CallRequest> for FromMemory {
    type Response = Part;
    type Future = Ready<Result<Response<Part>, Status>>;

    fn call(&mut self, request: Request<CallRequest>) -> Self::Future {
        let data = if request.get_ref().object { self.0.clone() } else { Bytes::new() };
        ready(Ok(Response::new(Part { data })))
    }
}

/// Runs a bare gRPC server that serves `object` from memory.
pub async fn serve(listener: TcpListener, object: Bytes) -> std::io::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let object = object.clone();
        tokio::spawn(async move {
            let service = service_fn(move |request: hyper::Request<Incoming>| {
                let object = FromMemory(object.clone());
                async move { Ok::<_, Infallible>(respond(object, request).await) }
            });
            // The client reports broken connections.
            let _ = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_frame_size(FRAME_BYTES)
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn respond(
    object: FromMemory,
    request: hyper::Request<Incoming>,
) -> hyper::Response<tonic::body::Body> {
    let parts = || tonic::server::Grpc::new(ProstCodec::<Part, CallRequest>::default());
    match request.uri().path() {
        READ_METHOD => parts().server_streaming(object, request).await,
        CALL_METHOD => parts().unary(object, request).await,
        _ => {
            let mut sink = tonic::server::Grpc::new(ProstCodec::<CallRequest, Part>::default());
            sink.client_streaming(Discard, request).await
        }
    }
}

/// The operation that the load repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exchange {
    /// Download the object as a stream.
    ReadStream,
    /// Upload the object as a stream.
    WriteStream,
    /// Two unary calls, like a small read.
    ReadCalls,
    /// Three unary calls, like a small write.
    WriteCalls,
}

/// Repeatedly transfers the object and verifies downloads. Streams use one connection per worker. Unary calls
/// share a connection, as they do between servers, which batches system calls; separate connections would
/// make the baseline easier to match.
pub struct GrpcLoad {
    address: SocketAddr,
    contents: Contents,
    object: Bytes,
    exchange: Exchange,
}

impl GrpcLoad {
    /// Creates a load that transfers object 0 of `contents`.
    pub fn new(address: SocketAddr, contents: Contents, exchange: Exchange) -> Self {
        let object = contents.object_bytes(0);
        Self { address, contents, object, exchange }
    }

    async fn call(
        &self,
        grpc: &mut tonic::client::Grpc<Channel>,
        request: CallRequest,
    ) -> Result<Part, LoadError> {
        grpc.ready().await.map_err(|e| LoadError::ConnectionLost(e.to_string()))?;
        let codec = ProstCodec::<CallRequest, Part>::default();
        let response = grpc.unary(Request::new(request), PathAndQuery::from_static(CALL_METHOD), codec).await;
        Ok(response.map_err(|s| connection_lost(&s))?.into_inner())
    }

    async fn read_calls(&self, grpc: &mut tonic::client::Grpc<Channel>) -> Result<(), LoadError> {
        self.call(grpc, CallRequest::default()).await?;
        let part = self.call(grpc, CallRequest { object: true, data: Bytes::new() }).await?;
        let mut verifier = self.contents.verifier(0);
        verifier.update(&part.data)?;
        Ok(verifier.finish()?)
    }

    async fn write_calls(&self, grpc: &mut tonic::client::Grpc<Channel>) -> Result<(), LoadError> {
        self.call(grpc, CallRequest::default()).await?;
        self.call(grpc, CallRequest { object: false, data: self.object.clone() }).await?;
        self.call(grpc, CallRequest::default()).await.map(drop)
    }

    async fn read_stream(&self, grpc: &mut tonic::client::Grpc<Channel>) -> Result<(), LoadError> {
        grpc.ready().await.map_err(|e| LoadError::ConnectionLost(e.to_string()))?;
        let codec = ProstCodec::<CallRequest, Part>::default();
        let path = PathAndQuery::from_static(READ_METHOD);
        let response = grpc
            .server_streaming(Request::new(CallRequest::default()), path, codec)
            .await
            .map_err(|s| connection_lost(&s))?;
        let mut parts = response.into_inner();
        let mut verifier = self.contents.verifier(0);
        while let Some(part) = parts.message().await.map_err(|s| connection_lost(&s))? {
            verifier.update(&part.data)?;
        }
        Ok(verifier.finish()?)
    }

    async fn write_stream(&self, grpc: &mut tonic::client::Grpc<Channel>) -> Result<(), LoadError> {
        grpc.ready().await.map_err(|e| LoadError::ConnectionLost(e.to_string()))?;
        let codec = ProstCodec::<Part, CallRequest>::default();
        let path = PathAndQuery::from_static(WRITE_METHOD);
        let request = Request::new(stream::iter(split_into_parts(self.object.clone())));
        grpc.client_streaming(request, path, codec).await.map(drop).map_err(|s| connection_lost(&s))
    }
}

/// Splits an object into stream messages.
fn split_into_parts(mut remaining: Bytes) -> impl Iterator<Item = Part> + Send {
    std::iter::from_fn(move || {
        let data = remaining.split_to(remaining.len().min(RPC_BULK_PART_BYTES));
        (!data.is_empty()).then_some(Part { data })
    })
}

fn connection_lost(status: &Status) -> LoadError {
    LoadError::ConnectionLost(status.to_string())
}

impl Load for GrpcLoad {
    type Session = tonic::client::Grpc<Channel>;

    async fn open(&self) -> Result<Self::Session, LoadError> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address))
            .map_err(|e| LoadError::Start(e.to_string()))?
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .tcp_nodelay(true);
        let channel =
            endpoint.connect().await.map_err(|e| LoadError::Connect(self.address, e.to_string()))?;
        Ok(tonic::client::Grpc::new(channel))
    }

    async fn open_all(&self, workers: usize) -> Result<Vec<Self::Session>, LoadError> {
        let calls = matches!(self.exchange, Exchange::ReadCalls | Exchange::WriteCalls);
        let mut sessions = Vec::with_capacity(workers);
        for _ in 0..workers {
            let shared = sessions.first().filter(|_| calls).cloned();
            sessions.push(match shared {
                Some(shared) => shared,
                None => self.open().await?,
            });
        }
        Ok(sessions)
    }

    async fn execute(&self, grpc: &mut Self::Session, _: u64) -> Result<(), LoadError> {
        match self.exchange {
            Exchange::ReadStream => self.read_stream(grpc).await,
            Exchange::WriteStream => self.write_stream(grpc).await,
            Exchange::ReadCalls => self.read_calls(grpc).await,
            Exchange::WriteCalls => self.write_calls(grpc).await,
        }
    }
}
