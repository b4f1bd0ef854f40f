//! Accepts connections on a gRPC port, with a connection limit, a timeout for the first bytes, and forced
//! close at shutdown.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use crate::limits::{RPC_CONNECTIONS_MAX, RPC_FIRST_BYTES_TIMEOUT};

/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An accepted connection that holds a permit of the connection limit.
pub struct Connection {
    stream: TcpStream,
    abort_token: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Timeout for the first bytes; `None` once they have arrived.
    first_bytes_timeout: Option<Pin<Box<Sleep>>>,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    /// Returns the stream of connections accepted on `listener`. Connections beyond [`RPC_CONNECTIONS_MAX`]
    /// wait in the kernel's queue. Cancelling `abort_token` aborts all accepted connections.
    pub fn incoming(
        listener: TcpListener,
        abort_token: CancellationToken,
    ) -> impl Stream<Item = io::Result<Self>> + Send + 'static {
        let permits = Arc::new(Semaphore::new(RPC_CONNECTIONS_MAX));
        futures::stream::unfold(
            (listener, permits, abort_token),
            |(listener, permits, abort_token)| async move {
                // The semaphore is never closed, so this cannot fail.
                let permit = permits.clone().acquire_owned().await.ok()?;
                let stream = loop {
                    match listener.accept().await {
                        Ok((stream, _)) => break stream,
                        Err(error) => {
                            tracing::warn!(%error, "cannot accept gRPC connection");
                            tokio::time::sleep(ACCEPT_PAUSE).await;
                        }
                    }
                };
                let nodelay = stream.set_nodelay(true);
                let connection = Self {
                    stream,
                    abort_token: Box::pin(abort_token.clone().cancelled_owned()),
                    first_bytes_timeout: Some(Box::pin(tokio::time::sleep(RPC_FIRST_BYTES_TIMEOUT))),
                    _permit: permit,
                };
                Some((nodelay.map(|()| connection), (listener, permits, abort_token)))
            },
        )
    }
}

impl Connected for Connection {
    type ConnectInfo = Option<SocketAddr>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.peer_addr().ok()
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
        let before = into.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, into);
        if into.filled().len() > before {
            self.first_bytes_timeout = None;
        } else if let (Poll::Pending, Some(first_bytes_timeout)) = (&read, self.first_bytes_timeout.as_mut())
            && first_bytes_timeout.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the peer sent no data after connecting",
            )));
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
