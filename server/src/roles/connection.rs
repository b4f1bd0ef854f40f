//! Accepts connections on a gRPC port, with a connection limit, concurrent handshakes, and forced close at
//! shutdown.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use hay_rpc::tls::{Accepted, CertifiedRoles, InternalTls};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use crate::limits::RPC_CONNECTIONS_MAX;

/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An accepted connection that holds a permit of the connection limit.
pub struct Connection {
    accepted: Accepted,
    abort_token: Pin<Box<WaitForCancellationFutureOwned>>,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    /// Returns the connections that complete their handshake on `listener`, which is bound to `ip` and
    /// advertised as `address`. Handshakes count towards [`RPC_CONNECTIONS_MAX`], and further connections wait
    /// in the kernel's queue. Cancelling `stop` closes the port, and cancelling `abort_token` aborts all accepted
    /// connections.
    pub fn incoming(
        listener: TcpListener,
        ip: IpAddr,
        address: String,
        tls: Arc<InternalTls>,
        stop: CancellationToken,
        abort_token: CancellationToken,
    ) -> impl Stream<Item = io::Result<Self>> + Send + 'static {
        InternalTls::register_port_metrics();
        let (sender, mut connections) = mpsc::channel(1);
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            let permits = Arc::new(Semaphore::new(RPC_CONNECTIONS_MAX));
            let mut handshakes = JoinSet::new();
            // The semaphore is never closed.
            while let Ok(permit) = permits.clone().acquire_owned().await {
                let socket = match listener.accept().await {
                    Ok((socket, _)) => socket,
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept gRPC connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                        continue;
                    }
                };
                while handshakes.try_join_next().is_some() {}
                let (tls, sender, address) = (tls.clone(), sender.clone(), address.clone());
                let abort_token = Box::pin(abort_token.clone().cancelled_owned());
                handshakes.spawn(async move {
                    let accepted = tls.accept(socket, ip, &address).await?;
                    sender.send(Ok(Self { accepted, abort_token, _permit: permit })).await.ok()
                });
            }
        }));
        futures::stream::poll_fn(move |cx| connections.poll_recv(cx))
    }
}

impl Connected for Connection {
    /// tonic attaches this to every request, where the guard finds it.
    type ConnectInfo = Option<CertifiedRoles>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.accepted.roles
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.abort_token.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the server is stopping",
            )));
        }
        Pin::new(&mut self.accepted.socket).poll_read(cx, into)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.accepted.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.accepted.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.accepted.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.accepted.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.accepted.socket).poll_shutdown(cx)
    }
}
