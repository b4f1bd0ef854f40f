use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::TcpListener;
use tonic::codegen::http::HeaderMap;

use super::*;

/// Echoes `calls` calls on each connection, then closes it.
async fn echo(listener: TcpListener, calls: usize, connections: Arc<AtomicUsize>) {
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        connections.fetch_add(1, Ordering::SeqCst);
        let mut connection = h2::server::handshake(socket).await.unwrap();
        let mut answers = Vec::new();
        for _ in 0..calls {
            let (request, mut respond) = connection.accept().await.unwrap().unwrap();
            assert_eq!(request.uri().path(), "/echo");
            answers.push(tokio::spawn(async move {
                let mut body = request.into_body();
                let mut stream = respond.send_response(Response::new(()), false).unwrap();
                while let Some(data) = body.data().await.transpose().unwrap() {
                    body.flow_control().release_capacity(data.len()).unwrap();
                    stream.send_data(data, false).unwrap();
                }
                stream.send_trailers(HeaderMap::new()).unwrap();
            }));
        }
        connection.graceful_shutdown();
        // Drive the connection until the client has read all replies.
        while connection.accept().await.is_some() {}
        for answer in answers {
            answer.await.unwrap();
        }
    }
}

async fn listening(calls: usize) -> (UnaryChannel, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channel = UnaryChannel::lazy(&listener.local_addr().unwrap().to_string()).unwrap();
    let connections = Arc::new(AtomicUsize::new(0));
    tokio::spawn(echo(listener, calls, connections.clone()));
    (channel, connections)
}

/// Sends `bytes` bytes and returns the number received.
async fn call(channel: &UnaryChannel, bytes: usize) -> Result<usize, Status> {
    let body = Body::new(Once(Some(Bytes::from(vec![7; bytes]))));
    let mut reply = channel.clone().call(Request::post("/echo").body(body).unwrap()).await?.into_body();
    let mut received = 0;
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut reply).poll_frame(cx)).await.transpose()? {
        received += frame.data_ref().map_or(0, Bytes::len);
    }
    Ok(received)
}

/// A body in one frame.
struct Once(Option<Bytes>);

impl http_body::Body for Once {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.take().map(|bytes| Ok(Frame::data(bytes))))
    }
}

#[tokio::test]
async fn calls_of_all_sizes_share_one_connection() {
    let sizes = [0, 1, 5_000, 3 << 20, 4 << 20];
    let (channel, connections) = listening(3 * sizes.len()).await;
    for _ in 0..3 {
        let received = futures::future::join_all(sizes.iter().map(|size| call(&channel, *size))).await;
        assert_eq!(received.into_iter().map(Result::unwrap).collect::<Vec<_>>(), sizes);
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn closed_connection_is_reopened() {
    let (channel, connections) = listening(1).await;
    for n in 1..=5 {
        assert_eq!(call(&channel, n).await.unwrap(), n);
        assert_eq!(connections.load(Ordering::SeqCst), n);
    }
}

#[tokio::test]
async fn refused_connection_fails_fast_and_is_retried() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let channel = UnaryChannel::lazy(&address.to_string()).unwrap();
    for _ in 0..3 {
        assert_eq!(call(&channel, 1).await.unwrap_err().code(), tonic::Code::Unavailable);
    }
    tokio::spawn(echo(TcpListener::bind(address).await.unwrap(), 1, Arc::default()));
    assert_eq!(call(&channel, 1).await.unwrap(), 1);
}

#[tokio::test]
async fn missed_ping_closes_connection() {
    let (socket, _silent_peer) = tokio::io::duplex(1 << 20);
    let mut opened = open(std::future::ready(Ok(socket)), Duration::from_millis(20)).await.unwrap();
    let (reply, _stream) = opened.requests.send_request(Request::new(()), true).unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(60), reply)
        .await
        .expect("the missed ping must close the connection");
    assert!(ended.is_err());
}
