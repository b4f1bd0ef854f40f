use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use futures::FutureExt;
use tokio::net::{TcpListener, TcpSocket};

use super::*;
use crate::limits::DNS_LOOKUPS_PER_NAME_MAX;

/// What the name server does with a query.
#[derive(Clone, Copy)]
enum Reply {
    Address(SocketAddr),
    NoSuchName,
    Lost,
}

/// A name server whose replies a test controls. Lost queries block until it is dropped.
struct Dns {
    /// The replies to the next queries. The last one is repeated.
    replies: Arc<Mutex<Vec<Reply>>>,
    queries: Arc<AtomicUsize>,
    _release: mpsc::Sender<()>,
}

impl Dns {
    fn target(replies: &[Reply]) -> (Self, Arc<Target>) {
        let (_release, released) = mpsc::channel();
        let dns = Self { replies: Arc::new(Mutex::new(replies.to_vec())), queries: Arc::default(), _release };
        let (replies, queries, released) = (dns.replies.clone(), dns.queries.clone(), Mutex::new(released));
        let resolver = move |_: &str| {
            queries.fetch_add(1, Ordering::SeqCst);
            let mut replies = replies.lock();
            let reply = if replies.len() > 1 { replies.remove(0) } else { replies[0] };
            drop(replies);
            match reply {
                Reply::Address(address) => Ok(vec![address]),
                Reply::NoSuchName => Err(io::Error::other("no such name")),
                Reply::Lost => Err(io::Error::other(released.lock().recv().unwrap_err())),
            }
        };
        (dns, Target::new("peer.test:1", Arc::new(resolver)))
    }

    fn set(&self, reply: Reply) {
        *self.replies.lock() = vec![reply];
    }
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns an address that drops connection requests, because its accept queue is full.
async fn black_hole() -> (impl Sized, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let queued = TcpStream::connect(address).await.unwrap();
    ((listener, queued), address)
}

/// Retries as callers do, and returns the address that was reached.
async fn reach(target: &Arc<Target>) -> SocketAddr {
    for _ in 0..3_000 {
        match target.clone().connect().await {
            Ok(stream) => return stream.peer_addr().unwrap(),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
    panic!("the peer was never reached");
}

#[tokio::test]
async fn lost_query_is_repeated() {
    let (_listener, address) = listener().await;
    let (_dns, target) = Dns::target(&[Reply::Lost, Reply::Address(address)]);
    assert_eq!(reach(&target).await, address);
}

#[tokio::test]
async fn known_peer_is_reached_whatever_dns_does() {
    let ((_listener, address), (_hole, outdated)) = (listener().await, black_hole().await);
    let (dns, target) = Dns::target(&[Reply::Address(address)]);
    assert_eq!(reach(&target).await, address);
    for reply in [Reply::Lost, Reply::NoSuchName, Reply::Address(outdated)] {
        dns.set(reply);
        assert_eq!(target.clone().connect().await.unwrap().peer_addr().unwrap(), address);
    }
}

#[tokio::test]
async fn first_connection_to_another_port_of_a_known_host_needs_no_answer() {
    let (_listener, address) = listener().await;
    let (_dns, known) = Dns::target(&[Reply::Address(address)]);
    reach(&known).await;
    for (host, is_reached) in [("peer.test", true), ("other.test", false)] {
        let no_answer = Arc::new(|_: &str| Err(io::Error::other("no answer")));
        let target = Target::new(&format!("{host}:{}", address.port()), no_answer);
        target.name.inherit([&*known.name].into_iter());
        assert_eq!(target.connect().await.is_ok(), is_reached, "{host}");
    }
}

#[tokio::test]
async fn silent_peer_fails_at_once_until_it_returns_at_a_new_address() {
    let ((_hole, old), (_listener, new)) = (black_hole().await, listener().await);
    let (dns, target) = Dns::target(&[Reply::Address(old)]);
    assert_eq!(target.clone().connect().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    let error =
        target.clone().connect().now_or_never().expect("the second attempt must not wait").unwrap_err();
    assert!(error.to_string().contains("peer.test:1"), "{error}");
    dns.set(Reply::Address(new));
    assert_eq!(reach(&target).await, new);
}

#[tokio::test]
async fn address_is_forgotten_once_the_peer_has_left_it() {
    let (listener, address) = listener().await;
    let (dns, target) = Dns::target(&[Reply::Address(address)]);
    reach(&target).await;
    dns.set(Reply::NoSuchName);
    drop(listener);
    target.clone().connect().await.unwrap_err();
    assert_eq!(target.name.remembered(), []);
}

#[tokio::test]
async fn lookups_in_flight_are_limited() {
    let (dns, target) = Dns::target(&[Reply::Lost]);
    let started: Vec<_> = (0..DNS_LOOKUPS_PER_NAME_MAX).map(|_| target.name.look_up()).collect();
    assert!(target.name.look_up().await.is_err());
    let queries = dns.queries.clone();
    drop(dns);
    for lookup in started {
        lookup.await.unwrap().unwrap_err();
    }
    assert_eq!(queries.load(Ordering::SeqCst), DNS_LOOKUPS_PER_NAME_MAX);
}

#[tokio::test]
async fn loopback_connections_have_no_silence_timeout() {
    let (_listener, address) = listener().await;
    let stream = connect(&address.to_string()).await.unwrap();
    assert!(stream.nodelay().unwrap());
    assert_eq!(sockopt::tcp_user_timeout(&stream).unwrap(), 0);
    detect_silence(&stream).unwrap();
    assert!(sockopt::socket_keepalive(&stream).unwrap());
    assert_eq!(u128::from(sockopt::tcp_user_timeout(&stream).unwrap()), TCP_SILENCE_TIMEOUT.as_millis());
}
