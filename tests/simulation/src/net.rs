//! gRPC over turmoil's TCP: connectors, listeners, and tracing of the received bytes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::Stream;
use hay_rpc::UnaryChannel;
use hay_rpc::transport::{self, AddressError, Channels};
use hay_simulated_disk::SimulatedDisk;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;
use turmoil::net::{TcpListener, TcpStream};

use crate::trace::Trace;

thread_local! {
    /// The trace of the simulation that runs on this thread.
    static TRACE: RefCell<Option<Arc<Trace>>> = const { RefCell::new(None) };
    /// The disks of that simulation's machines, by address.
    static DISKS: RefCell<BTreeMap<IpAddr, SimulatedDisk>> = const { RefCell::new(BTreeMap::new()) };
}

/// Registers a machine's disk, so that anything its process sends after a crash in the same step is
/// discarded.
pub fn mute_after_crash(machine: IpAddr, disk: SimulatedDisk) {
    DISKS.with_borrow_mut(|disks| disks.insert(machine, disk));
}

fn is_dead(machine: IpAddr) -> bool {
    DISKS.with_borrow(|disks| disks.get(&machine).is_some_and(SimulatedDisk::has_crashed))
}

/// Sets the trace that records received bytes.
pub fn set_trace(trace: Option<Arc<Trace>>) {
    TRACE.set(trace);
}

/// One end of a connection.
pub struct Connection(TcpStream);

impl Connected for Connection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let read = Pin::new(&mut self.0).poll_read(cx, into);
        if read.is_ready() {
            let received = &into.filled()[before..];
            TRACE.with_borrow(|trace| {
                if let (Some(trace), Ok(local), Ok(remote)) = (trace, self.0.local_addr(), self.0.peer_addr())
                {
                    trace.record_received(remote, local, received);
                }
            });
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.0.local_addr().is_ok_and(|local| is_dead(local.ip())) {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

type ConnectFuture = Pin<Box<dyn Future<Output = io::Result<TokioIo<Connection>>> + Send>>;

fn connect(uri: Uri) -> ConnectFuture {
    Box::pin(async move {
        let address = uri.authority().ok_or(io::ErrorKind::InvalidInput)?.to_string();
        Ok(TokioIo::new(Connection(TcpStream::connect(address).await?)))
    })
}

/// Creates channels to `address` (`MACHINE:PORT`) that connect on first use.
pub fn dial(address: &str) -> Result<Channels, AddressError> {
    let endpoint = transport::endpoint(address)?;
    let open_connection =
        |address: String| async move { io::Result::Ok(Connection(TcpStream::connect(address).await?)) };
    Ok(Channels {
        small: UnaryChannel::dialling(address, open_connection)?,
        bulk: endpoint.connect_with_connector_lazy(tower::service_fn(connect)),
    })
}

/// Listens on `port` of the current simulated machine, and yields the incoming connections.
pub async fn listen(port: u16) -> io::Result<impl Stream<Item = io::Result<Connection>> + Send + 'static> {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    Ok(futures::stream::unfold(listener, |listener| async move {
        let accepted = listener.accept().await;
        Some((accepted.map(|(stream, _)| Connection(stream)), listener))
    }))
}
