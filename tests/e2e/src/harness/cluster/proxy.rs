//! The fault-injecting network of a test cluster: a TCP proxy in front of every port.
//!
//! The proxy identifies a caller by asking the kernel which process owns its socket. All processes can
//! therefore use the same addresses, while each pair still has its own link.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::sockets::caller_of;

/// Maximum bytes forwarded at a time.
const SEGMENT_BYTES_MAX: usize = 64 << 10;
/// Maximum segments in flight in one direction of a connection.
const SEGMENTS_IN_FLIGHT_MAX: usize = 128;

/// The behaviour of one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Condition {
    /// Bytes pass normally.
    #[default]
    Open,
    /// Bytes are held until the link is restored, as when a network drops all packets.
    Cut,
    /// Adds this latency without reducing throughput.
    Delayed(Duration),
    /// Limits throughput to this many bytes per second.
    Slow(u64),
}

/// The link from one process to another: the behaviour of its two directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Link {
    pub requests: Condition,
    pub replies: Condition,
}

impl Link {
    /// Blocks both directions.
    pub const CUT: Self = Self { requests: Condition::Cut, replies: Condition::Cut };
    /// Delivers requests but blocks replies.
    pub const NO_REPLIES: Self = Self { requests: Condition::Open, replies: Condition::Cut };

    /// A link with the same behaviour in both directions.
    pub fn both(condition: Condition) -> Self {
        Self { requests: condition, replies: condition }
    }
}

/// The faulty links, keyed by the names of caller and callee.
type Links = HashMap<(String, String), Link>;

/// While a capture runs, the bytes read from each socket, keyed by its local and remote address.
type Capture = Arc<Mutex<Option<HashMap<(SocketAddr, SocketAddr), Vec<u8>>>>>;

/// All links of a cluster.
pub struct Network {
    links: watch::Sender<Links>,
    /// Process names by pid.
    processes: Arc<Mutex<HashMap<u32, String>>>,
    capture: Capture,
    runtime: Option<Runtime>,
}

impl Network {
    pub fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("network")
            .enable_all()
            .build()
            .unwrap();
        Self {
            links: watch::Sender::default(),
            processes: Arc::default(),
            capture: Arc::default(),
            runtime: Some(runtime),
        }
    }

    /// Opens a proxy port in front of `target`, the address of the process `name`. The port stays open even
    /// while the process is down.
    pub fn port(&self, name: &str, target: SocketAddr) -> SocketAddr {
        let runtime = self.runtime.as_ref().expect("the network is up");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let _entered = runtime.enter();
        let listener = TcpListener::from_std(listener).unwrap();
        let (links, processes, name) = (self.links.subscribe(), self.processes.clone(), name.to_owned());
        let capture = self.capture.clone();
        runtime.spawn(async move {
            while let Ok((caller, from)) = listener.accept().await {
                let caller_name = caller_of(from, address, &processes).unwrap_or_default();
                tokio::spawn(relay(
                    caller,
                    target,
                    (caller_name, name.clone()),
                    links.clone(),
                    capture.clone(),
                ));
            }
        });
        address
    }

    /// Records that the process `name` now runs as `pid`.
    pub fn register_pid(&self, name: &str, pid: u32) {
        let mut processes = self.processes.lock().unwrap();
        processes.retain(|_, known| known != name);
        processes.insert(pid, name.to_owned());
    }

    /// Sets the behaviour of the link from `from` to `to`, including for data in flight.
    pub fn set(&self, from: &str, to: &str, link: Link) {
        self.links.send_modify(|links| {
            links.insert((from.to_owned(), to.to_owned()), link);
        });
    }

    /// Starts recording the traffic on all ports.
    pub fn start_capture(&self) {
        *self.capture.lock().unwrap() = Some(HashMap::new());
    }

    /// Stops recording, and returns the bytes of each direction of each connection.
    pub fn finish_capture(&self) -> Vec<Vec<u8>> {
        self.capture.lock().unwrap().take().expect("a capture is running").into_values().collect()
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.links.send_modify(Links::clear);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Do not block, since this may be dropped inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn relay(
    caller: TcpStream,
    target: SocketAddr,
    pair: (String, String),
    links: watch::Receiver<Links>,
    capture: Capture,
) {
    // A connection over a blocked link does not reach the target.
    if wait_for_link(&pair, &mut links.clone(), |link| link.requests, 0).await.is_err() {
        return;
    }
    // If the target is down, close the caller's connection, like a port without a listener.
    let Ok(callee) = TcpStream::connect(target).await else { return };
    let _ = (caller.set_nodelay(true), callee.set_nodelay(true));
    let (from_caller, to_caller) = caller.into_split();
    let (from_callee, to_callee) = callee.into_split();
    let (mut requests, mut replies) = (links.clone(), links);
    let requests = copy((from_caller, &capture), to_callee, &pair, &mut requests, |link| link.requests);
    let replies = copy((from_callee, &capture), to_caller, &pair, &mut replies, |link| link.replies);
    // The connection ends when either side closes.
    tokio::select! {
        _ = requests => {}
        _ = replies => {}
    }
}

/// Data in flight, with its earliest delivery time.
type Segment = (Instant, Vec<u8>);

async fn copy(
    from: (OwnedReadHalf, &Capture),
    to: OwnedWriteHalf,
    pair: &(String, String),
    links: &mut watch::Receiver<Links>,
    condition: impl Fn(&Link) -> Condition,
) -> io::Result<()> {
    // Buffer many segments, so that added latency does not limit throughput.
    let (segments, in_flight) = mpsc::channel(SEGMENTS_IN_FLIGHT_MAX);
    let reading = read_segments(from.0, from.1, segments, pair, links.clone(), &condition);
    let delivering = deliver_segments(to, in_flight, pair, links, &condition);
    tokio::try_join!(reading, delivering).map(drop)
}

async fn read_segments(
    mut from: OwnedReadHalf,
    capture: &Capture,
    segments: mpsc::Sender<Segment>,
    pair: &(String, String),
    links: watch::Receiver<Links>,
    condition: impl Fn(&Link) -> Condition,
) -> io::Result<()> {
    let ends = (from.local_addr()?, from.peer_addr()?);
    loop {
        let mut segment = Vec::with_capacity(SEGMENT_BYTES_MAX);
        let len = from.read_buf(&mut segment).await?;
        if let Some(streams) = capture.lock().unwrap().as_mut() {
            streams.entry(ends).or_default().extend(&segment);
        }
        let delay = match links.borrow().get(pair).map(&condition) {
            Some(Condition::Delayed(time)) => time,
            _ => Duration::ZERO,
        };
        if len == 0 || segments.send((Instant::now() + delay, segment)).await.is_err() {
            return Ok(());
        }
    }
}

async fn deliver_segments(
    mut to: OwnedWriteHalf,
    mut segments: mpsc::Receiver<Segment>,
    pair: &(String, String),
    links: &mut watch::Receiver<Links>,
    condition: impl Fn(&Link) -> Condition,
) -> io::Result<()> {
    while let Some((deliver_at, segment)) = segments.recv().await {
        tokio::time::sleep_until(deliver_at).await;
        wait_for_link(pair, links, &condition, segment.len() as u64).await?;
        to.write_all(&segment).await?;
    }
    // The end of the stream is subject to the link's state too.
    wait_for_link(pair, links, &condition, 0).await
}

/// Waits until the link lets `len` bytes pass.
async fn wait_for_link(
    pair: &(String, String),
    links: &mut watch::Receiver<Links>,
    condition: impl Fn(&Link) -> Condition,
    len: u64,
) -> io::Result<()> {
    loop {
        let current_condition = links.borrow_and_update().get(pair).map(&condition).unwrap_or_default();
        match current_condition {
            Condition::Open | Condition::Delayed(_) => return Ok(()),
            Condition::Slow(bytes_per_s) => {
                tokio::time::sleep(Duration::from_secs_f64(len as f64 / bytes_per_s as f64)).await;
                return Ok(());
            }
            Condition::Cut => links.changed().await.map_err(io::Error::other)?,
        }
    }
}
