//! The read buffer below a TLS connection. rustls alone would read 4 KiB per system call.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::limits::{TLS_BULK_BUFFER_BYTES, TLS_READ_BUFFER_BYTES};

/// A socket whose read buffer is large only while it receives bulk data.
pub(super) struct BufferedSocket {
    socket: TcpStream,
    buffer: Vec<u8>,
    consumed: usize,
}

impl BufferedSocket {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self { socket, buffer: Vec::with_capacity(TLS_READ_BUFFER_BYTES), consumed: 0 }
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, buffer, consumed } = self.get_mut();
        if *consumed == buffer.len() {
            // The last read predicts the next. An idle connection's keepalive ping shrinks the buffer.
            let is_bulk = buffer.len() >= TLS_READ_BUFFER_BYTES;
            let capacity = if is_bulk { TLS_BULK_BUFFER_BYTES } else { TLS_READ_BUFFER_BYTES };
            if !buffer.is_empty() && buffer.capacity() != capacity {
                *buffer = Vec::with_capacity(capacity);
            }
            buffer.clear();
            *consumed = 0;
            ready!(tokio_util::io::poll_read_buf(Pin::new(socket), cx, buffer))?;
        }
        let unread = buffer.get(*consumed..).unwrap_or_default();
        let bytes = unread.get(..into.remaining()).unwrap_or(unread);
        into.put_slice(bytes);
        *consumed += bytes.len();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
