//! A streaming request body fed by another task, of known or unknown length. A *piece* is one buffer
//! read from the local input; it is unrelated to the chunks in which the server stores a file.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;

/// Capacity of the channel between the local reader and the connection.
pub const UPLOAD_QUEUE_PIECES: usize = 2;

/// A message from the local reader.
#[derive(Debug)]
pub enum Piece {
    /// The next bytes.
    Data(Bytes),
    /// The end of the input. A body that stops without it fails, so a crashed reader is not mistaken for a
    /// finished one.
    End,
}

/// Tracks how the connection consumes a body, to detect a stalled server.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    /// Number of pieces consumed, including the end marker.
    pieces_consumed: AtomicU64,
    /// The connection is waiting for the local reader, so any delay is not the server's fault.
    awaiting_input: AtomicBool,
}

impl StallDetector {
    /// Resolves when the connection has consumed nothing for `limit` and is not waiting for the reader. This
    /// includes waiting for the response after the end. Detection can take up to twice `limit`.
    pub(super) async fn stalled(&self, limit: Duration) {
        loop {
            let before = self.pieces_consumed.load(Ordering::Relaxed);
            tokio::time::sleep(limit).await;
            if !self.awaiting_input.load(Ordering::Relaxed)
                && self.pieces_consumed.load(Ordering::Relaxed) == before
            {
                return;
            }
        }
    }
}

/// A request body whose pieces arrive through a channel.
pub struct PieceBody {
    stall_detector: Arc<StallDetector>,
    pieces: mpsc::Receiver<io::Result<Piece>>,
    remaining: Option<u64>,
    ended: bool,
}

impl PieceBody {
    /// Number of bytes remaining, if the length is known.
    pub fn remaining(&self) -> Option<u64> {
        self.remaining
    }

    /// Creates a body of exactly `length` bytes, or of unknown length if `None`.
    pub fn new(pieces: mpsc::Receiver<io::Result<Piece>>, length: Option<u64>) -> Self {
        Self { stall_detector: Arc::default(), pieces, remaining: length, ended: false }
    }

    /// Returns a handle for monitoring the body while it is sent.
    pub(super) fn stall_detector(&self) -> Arc<StallDetector> {
        self.stall_detector.clone()
    }

    fn data_frame(&mut self, data: Bytes) -> io::Result<Frame<Bytes>> {
        if let Some(remaining) = &mut self.remaining {
            *remaining = remaining
                .checked_sub(data.len() as u64)
                .ok_or_else(|| io::Error::other("the input is longer than its declared length"))?;
        }
        Ok(Frame::data(data))
    }
}

impl Body for PieceBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let next = self.pieces.poll_recv(cx);
        self.stall_detector.awaiting_input.store(next.is_pending(), Ordering::Relaxed);
        let next = ready!(next);
        self.stall_detector.pieces_consumed.fetch_add(1, Ordering::Relaxed);
        match next {
            Some(Ok(Piece::Data(data))) => Poll::Ready(Some(self.data_frame(data))),
            Some(Ok(Piece::End)) if self.remaining.unwrap_or(0) == 0 => {
                self.ended = true;
                Poll::Ready(None)
            }
            Some(Ok(Piece::End)) => {
                Poll::Ready(Some(Err(io::Error::other("the input is shorter than its declared length"))))
            }
            Some(Err(error)) => Poll::Ready(Some(Err(error))),
            None => {
                Poll::Ready(Some(Err(io::Error::other("the reader stopped before the end of the input"))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    async fn collect(pieces: Vec<io::Result<Piece>>, length: Option<u64>) -> io::Result<Bytes> {
        let (tx, rx) = mpsc::channel(8);
        for piece in pieces {
            tx.send(piece).await.unwrap();
        }
        drop(tx);
        PieceBody::new(rx, length).collect().await.map(http_body_util::Collected::to_bytes)
    }

    fn data(text: &'static str) -> io::Result<Piece> {
        Ok(Piece::Data(Bytes::from_static(text.as_bytes())))
    }

    #[tokio::test]
    async fn slow_reader_is_not_a_stall() {
        let limit = Duration::from_millis(10);
        let (tx, rx) = mpsc::channel(8);
        let mut body = PieceBody::new(rx, None);
        let stall_detector = body.stall_detector();
        // Waiting for the reader never counts as a stall.
        assert!(futures::poll!(body.frame()).is_pending());
        assert!(tokio::time::timeout(limit * 20, stall_detector.stalled(limit)).await.is_err());
        // Data is available, but the connection stops consuming it.
        tx.send(data("ab")).await.unwrap();
        tx.send(data("cd")).await.unwrap();
        body.frame().await.unwrap().unwrap();
        stall_detector.stalled(limit).await;
    }

    #[tokio::test]
    async fn body_requires_end_marker_and_exact_length() {
        assert_eq!(collect(vec![data("ab"), data("c"), Ok(Piece::End)], Some(3)).await.unwrap(), "abc");
        assert_eq!(collect(vec![data("ab"), Ok(Piece::End)], None).await.unwrap(), "ab");
        assert!(collect(vec![data("ab")], None).await.is_err(), "no end marker");
        assert!(collect(vec![data("ab"), Ok(Piece::End)], Some(3)).await.is_err(), "too short");
        assert!(collect(vec![data("ab"), data("cd"), Ok(Piece::End)], Some(3)).await.is_err(), "too long");
        assert!(collect(vec![data("ab"), Err(io::Error::other("x"))], None).await.is_err());
    }
}
