//! Tests of multiplexed calls: how they differ from plain calls, and where they must not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{FuturesUnordered, StreamExt};
use hay_common::error::ErrorCode;
use hay_common::limits::RPC_MULTIPLEXED_BYTES_MAX;
use parking_lot::Mutex;
use prost::Message;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use super::control::until;
use super::fixture::{AbortOnDrop, Binding, Caller, Cluster, NOW_MS, listen};
use super::shared::{CALLS_MAX, ServiceUnderTest, request};
use super::volume::{FakeService, Fixture};
use crate::limits::{CLOCK_SKEW_MAX, CREDENTIAL_TTL, RPC_MULTIPLEX_QUEUE_BYTES_MAX};
use crate::sign::CREDENTIAL_KEY;
use crate::transport::{self, Channels};
use crate::v1::{
    AppendBatchRequest, AppendItem, MultiplexedCall, MultiplexedReply, ReadBatchRequest, VolumeStatusReply,
    VolumeStatusRequest,
};
use crate::{
    Credentials, DynVolume, Layer, Layered, Payload, Role, Rpc, remote_volume, serve_volume, to_failure,
};

const SHORT: Option<Duration> = Some(Duration::from_millis(50));

/// A volume server on a local port. Dropping `stop` shuts it down.
struct Server {
    core: Arc<FakeService>,
    cluster: Cluster,
    address: String,
    stop: watch::Sender<()>,
    task: JoinHandle<()>,
}

async fn serve<L: Layer>(layer: L, calls_max: usize) -> Server {
    let (cluster, core) = (Cluster::new(), Arc::new(FakeService::default()));
    let (incoming, address) = listen().await;
    let layered = Arc::new(Layered { inner: core.clone(), layer });
    let router = transport::server().add_service(serve_volume(layered, cluster.guard(calls_max)));
    let (stop, mut stopped) = watch::channel(());
    let stopped = async move { drop(stopped.changed().await) };
    let serving = router.serve_with_incoming_shutdown(incoming, stopped);
    Server { core, cluster, address, stop, task: tokio::spawn(async { serving.await.unwrap() }) }
}

/// Returns a client for `address` with the gateway role.
fn client_of(cluster: &Cluster, address: &str) -> DynVolume {
    let (key, clock) = (cluster.key.clone(), cluster.clock.clone());
    let credentials = Credentials::new(key, Cluster::peer(Role::Gateway), clock);
    remote_volume(Channels::lazy(address).unwrap(), credentials)
}

impl Server {
    fn client(&self) -> DynVolume {
        client_of(&self.cluster, &self.address)
    }

    /// Opens the `Carry` stream with a plain gRPC client whose flow-control window is `window` bytes.
    async fn open_stream(&self, window: u32) -> (mpsc::Sender<MultiplexedCall>, Streaming<MultiplexedReply>) {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address)).unwrap();
        let mut grpc = tonic::client::Grpc::new(endpoint.initial_stream_window_size(window).connect_lazy());
        grpc.ready().await.unwrap();
        let (calls, sent) = mpsc::channel(1000);
        let mut request = Request::new(ReceiverStream::new(sent));
        let token = self.cluster.key.mint(Cluster::peer(Role::Gateway), NOW_MS);
        request.metadata_mut().insert_bin(CREDENTIAL_KEY, MetadataValue::from_bytes(&token));
        let path = PathAndQuery::from_static("/haystore.v1.Volume/Carry");
        let codec = ProstCodec::<MultiplexedCall, MultiplexedReply>::default();
        (calls, grpc.streaming(request, path, codec).await.unwrap().into_inner())
    }
}

fn status_call(id: u64) -> MultiplexedCall {
    MultiplexedCall { id, method: Bytes::from_static(b"VolumeStatus"), ..MultiplexedCall::default() }
}

async fn ping(client: &DynVolume, timeout: Option<Duration>) -> Result<(), ErrorCode> {
    let reply = client.volume_status(request(VolumeStatusRequest::default(), timeout)).await;
    reply.map(drop).map_err(|status| to_failure(&status).code)
}

/// A layer that does nothing.
struct NoopLayer;

impl Layer for NoopLayer {
    async fn around<Q, R, F, Fut>(&self, _: Rpc, request: Request<Q>, next: F) -> Result<Response<R>, Status>
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        next(request).await
    }
}

/// A layer that panics on `ReadBatch`.
struct PanicLayer;

impl Layer for PanicLayer {
    async fn around<Q, R, F, Fut>(
        &self,
        rpc: Rpc,
        request: Request<Q>,
        next: F,
    ) -> Result<Response<R>, Status>
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        assert_ne!(rpc, Rpc::VolumeReadBatch, "injected panic");
        next(request).await
    }
}

#[tokio::test]
async fn dropped_call_is_cancelled_on_server() {
    let fixture = Arc::new(Fixture::new(Binding::Wire, 1).await);
    fixture.control().hang();
    let first = tokio::spawn({
        let fixture = fixture.clone();
        async move { fixture.ping(Caller::Role(Role::Filer), None).await }
    });
    until("the call", async || fixture.control().entered.load(Ordering::SeqCst) == 1).await;
    let code = async || to_failure(&fixture.ping(Caller::Role(Role::Filer), SHORT).await.unwrap_err()).code;
    assert_eq!(code().await, ErrorCode::Overloaded);
    first.abort();
    // The permit is released, so the next call is admitted and hangs.
    until("the call to end", async || code().await == ErrorCode::DeadlineExceeded).await;
    fixture.control().release();
    until("a free permit", async || fixture.ping(Caller::Role(Role::Filer), None).await.is_ok()).await;
}

/// Proxies one connection at a time, each until `interrupted` changes.
async fn relay(listener: TcpListener, to: String, mut interrupted: watch::Receiver<()>) {
    loop {
        let (mut downstream, _) = listener.accept().await.unwrap();
        let mut upstream = TcpStream::connect(&to).await.unwrap();
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut downstream, &mut upstream) => {}
            _ = interrupted.changed() => {}
        }
    }
}

#[tokio::test]
async fn calls_fail_when_connection_closes() {
    let server = serve(NoopLayer, CALLS_MAX).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client_of(&server.cluster, &listener.local_addr().unwrap().to_string());
    let (interrupted, until_interrupted) = watch::channel(());
    let relayed = tokio::spawn(relay(listener, server.address.clone(), until_interrupted));
    ping(&client, None).await.unwrap();

    server.core.control.hang();
    let calls: Vec<_> = (0..CALLS_MAX)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(
                async move { client.volume_status(Request::new(VolumeStatusRequest::default())).await },
            )
        })
        .collect();
    until("the calls", async || server.core.control.entered.load(Ordering::SeqCst) == 1 + CALLS_MAX).await;
    interrupted.send_replace(());
    for call in calls {
        let status = call.await.unwrap().unwrap_err();
        assert_eq!(to_failure(&status).code, ErrorCode::Unavailable);
        assert!(status.message().contains("unknown"), "{status}");
    }
    // The handlers were cancelled too, and the next call uses a new connection.
    until("free permits", async || ping(&client, SHORT).await == Err(ErrorCode::DeadlineExceeded)).await;
    server.core.control.release();
    until("a reply", async || ping(&client, None).await.is_ok()).await;
    relayed.abort();
}

#[tokio::test]
async fn calls_beyond_limit_are_rejected() {
    const CALLS: usize = 2000;
    let server = serve(NoopLayer, CALLS_MAX).await;
    let client = server.client();
    server.core.control.hang();
    let mut calls: FuturesUnordered<_> = (0..CALLS).map(|_| ping(&client, None)).collect();
    for _ in 0..CALLS - CALLS_MAX {
        assert_eq!(calls.next().await, Some(Err(ErrorCode::Overloaded)));
    }
    assert_eq!(server.core.control.entered.load(Ordering::SeqCst), CALLS_MAX);
    server.core.control.release();
    assert!(calls.all(async |answer| answer.is_ok()).await);
}

#[tokio::test]
async fn handler_panic_fails_only_its_call() {
    let server = serve(PanicLayer, CALLS_MAX).await;
    let client = server.client();
    server.core.control.hang();
    let mut hanging = Box::pin(ping(&client, None));
    let entered = async || server.core.control.entered.load(Ordering::SeqCst) == 1;
    tokio::select! {
        _ = &mut hanging => panic!("the call should hang"),
        () = until("the call", entered) => {}
    }
    let broken = client.read_batch(Request::new(ReadBatchRequest::default())).await.unwrap_err();
    assert_eq!(to_failure(&broken).code, ErrorCode::Unavailable);
    server.core.control.release();
    hanging.await.unwrap();
}

#[tokio::test]
async fn shutdown_finishes_in_flight_calls_only() {
    let server = serve(NoopLayer, CALLS_MAX).await;
    let (idle, busy) = (server.client(), server.client());
    ping(&idle, None).await.unwrap();
    server.core.control.hang();
    let mut last = Box::pin(ping(&busy, None));
    let entered = async || server.core.control.entered.load(Ordering::SeqCst) == 2;
    tokio::select! {
        _ = &mut last => panic!("the call should hang"),
        () = until("the call", entered) => {}
    }
    drop(server.stop);
    until("new calls to be rejected", async || ping(&idle, SHORT).await == Err(ErrorCode::Unavailable)).await;
    server.core.control.release();
    last.await.unwrap();
    // The server exits although both clients still exist, because they have closed their streams.
    tokio::time::timeout(Duration::from_secs(60), server.task).await.expect("the server must exit").unwrap();
    assert_eq!(ping(&busy, None).await, Err(ErrorCode::Unavailable));
}

#[tokio::test]
async fn credential_is_checked_for_each_call() {
    let server = serve(NoopLayer, CALLS_MAX).await;
    let (calls, mut answers) = server.open_stream(1 << 20).await;
    calls.send(status_call(7)).await.unwrap();
    let answer = answers.message().await.unwrap().unwrap();
    assert_eq!((answer.id, answer.remaining_bytes, answer.trailers.len()), (7, 0, 0));
    assert!(VolumeStatusReply::decode(answer.message).unwrap().ready);

    // A large reply arrives in pieces, interleaved with other replies.
    let bytes = 10 * RPC_MULTIPLEXED_BYTES_MAX;
    server.core.control.reply_bytes.store(bytes, Ordering::SeqCst);
    calls.send(status_call(8)).await.unwrap();
    calls.send(MultiplexedCall { method: Bytes::from_static(b"ReadBatch"), ..status_call(9) }).await.unwrap();
    let mut seen = BTreeMap::<u64, (BytesMut, u64)>::new();
    while seen.len() < 2 || seen.values().any(|(_, remaining_bytes)| *remaining_bytes > 0) {
        let answer = answers.message().await.unwrap().unwrap();
        let (body, remaining_bytes) = seen.entry(answer.id).or_default();
        body.extend_from_slice(&answer.message);
        *remaining_bytes = answer.remaining_bytes;
    }
    let large = VolumeStatusReply::decode(seen.remove(&8).unwrap().0).unwrap();
    assert_eq!(large.node.len(), bytes);
    server.core.control.reply_bytes.store(0, Ordering::SeqCst);

    let mut refused = async |call: MultiplexedCall| {
        calls.send(call).await.unwrap();
        let trailers = answers.message().await.unwrap().unwrap().trailers;
        let trailer = |name| trailers.iter().find(|t| t.name == name).map(|t| t.value.clone());
        (trailer("grpc-status").unwrap(), trailer("hay-code").unwrap_or_default())
    };
    let unknown = MultiplexedCall { method: Bytes::from_static(b"Nothing"), ..status_call(10) };
    assert_eq!(refused(unknown).await, ("12".into(), "".into()));
    let forbidden = MultiplexedCall { method: Bytes::from_static(b"DeleteBatch"), ..status_call(11) };
    assert_eq!(refused(forbidden).await, ("7".into(), "forbidden".into()));
    let malformed = MultiplexedCall { message: Bytes::from_static(b"\xff"), ..status_call(12) };
    assert_eq!(refused(malformed).await.0, "13");
    // The credential expires while the stream stays open.
    server.cluster.clock.advance(CREDENTIAL_TTL + CLOCK_SKEW_MAX);
    assert_eq!(refused(status_call(13)).await, ("16".into(), "credential_refused".into()));
    drop(calls);
    assert!(answers.message().await.unwrap().is_none(), "the reply stream ends with the request stream");
}

#[tokio::test]
async fn unread_replies_apply_backpressure() {
    const CALLS: usize = 300;
    let server = serve(NoopLayer, CALLS_MAX).await;
    let control = &server.core.control;
    control.reply_bytes.store(RPC_MULTIPLEXED_BYTES_MAX / 2, Ordering::SeqCst);
    let (calls, mut answers) = server.open_stream(u32::from(u16::MAX)).await;
    for id in 0..CALLS as u64 {
        calls.send(status_call(id)).await.unwrap();
    }
    until("the first calls", async || control.entered.load(Ordering::SeqCst) > 2).await;
    // However long the test waits, the server runs only as many calls as its buffers and the window can hold.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(
        control.entered.load(Ordering::SeqCst) <= 20,
        "{} calls were started",
        control.entered.load(Ordering::SeqCst)
    );
    for _ in 0..CALLS {
        assert!(answers.message().await.unwrap().unwrap().trailers.is_empty());
    }
}

/// A server that records the called methods in order and never reads a request body. It rejects every method
/// except `Carry`.
async fn stalled_server(listener: TcpListener, called: Arc<Mutex<Vec<String>>>, calls_max: usize) {
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        let mut connection = h2::server::handshake(socket).await.unwrap();
        let mut open = Vec::new();
        for _ in 0..calls_max {
            let Some(Ok((request, mut respond))) = connection.accept().await else { break };
            let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
            let accepts = method == "Carry";
            called.lock().push(method);
            let answer = http::Response::builder().header("content-type", "application/grpc");
            let answer = if accepts { answer } else { answer.header("grpc-status", "5") };
            open.push((respond.send_response(answer.body(()).unwrap(), !accepts).unwrap(), request));
        }
        connection.graceful_shutdown();
        while connection.accept().await.is_some() {}
    }
}

/// Returns a client of a [`stalled_server`] and the list of methods called on it.
async fn stalled_server_client(calls_max: usize) -> (DynVolume, Arc<Mutex<Vec<String>>>, AbortOnDrop) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client_of(&Cluster::new(), &listener.local_addr().unwrap().to_string());
    let called = Arc::<Mutex<Vec<_>>>::default();
    let task = tokio::spawn(stalled_server(listener, called.clone(), calls_max));
    (client, called, AbortOnDrop(task))
}

#[tokio::test]
async fn send_queue_is_bounded() {
    const CALLS: usize = 300;
    const BYTES: usize = 60 << 10;
    let (client, called, _server) = stalled_server_client(CALLS).await;
    let append = async |_| {
        let item = AppendItem { data: vec![0; BYTES].into(), ..AppendItem::default() };
        let append = AppendBatchRequest { items: vec![item], ..AppendBatchRequest::default() };
        client.append_batch(Request::new(append)).await.map(drop)
    };
    let all = futures::future::join_all((0..CALLS).map(append));
    // The connection's own buffers hold at most as much as the queue.
    let multiplexed_max = 2 * RPC_MULTIPLEX_QUEUE_BYTES_MAX / BYTES;
    tokio::select! {
        _ = all => panic!("the calls should not all complete"),
        () = until("calls on their own streams", async || called.lock().len() > CALLS - multiplexed_max) => {}
    }
}
