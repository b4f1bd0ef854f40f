//! Streams a stored file to a consumer and verifies its content hash.
//!
//! A piece is one buffer as it arrives from the network. Pieces are not aligned with the file's chunks.

use std::io;

use bytes::Bytes;
use hay_common::hashing::ContentHasher;
use hay_common::ids::ContentHash;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, DOWNLOAD_QUEUE_PIECES, DownloadEvent, Fetched};
use hay_transfer_types::{Error, ErrorKind, Progress};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinError;

use crate::local::error::LocalError;

/// Why a download failed.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// A server or connection error.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// A local file system error.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The received bytes do not match the file's content hash.
    #[error("the downloaded data is corrupt: its content hash is {actual}, expected {expected}")]
    HashMismatch {
        /// The file's ETag.
        expected: ContentHash,
        /// The hash of the received bytes.
        actual: ContentHash,
    },
}

impl From<io::Error> for DownloadError {
    fn from(error: io::Error) -> Self {
        Self::Local(LocalError::Io(error))
    }
}

impl From<DownloadError> for Error {
    fn from(error: DownloadError) -> Self {
        match error {
            DownloadError::Api(error) => error.into(),
            DownloadError::Local(LocalError::Io(error)) => error.into(),
            DownloadError::Local(error @ LocalError::RefusedName { .. }) => Self::local(error.to_string()),
            DownloadError::Local(error) => Self::new(ErrorKind::UnsafeTarget, error.to_string()),
            DownloadError::HashMismatch { .. } => Self::new(ErrorKind::Damaged, error.to_string()),
        }
    }
}

/// The receiving end of a download, for use on a blocking thread.
pub struct DownloadStream {
    pieces: mpsc::Receiver<DownloadEvent>,
    end: oneshot::Receiver<Fetched>,
    progress: Progress,
    hasher: ContentHasher,
}

impl DownloadStream {
    /// Returns the next bytes, or `None` at the end of the stream.
    pub fn next_piece(&mut self) -> Option<Bytes> {
        let piece = loop {
            match self.pieces.blocking_recv()? {
                DownloadEvent::ChunkSizes(sizes) => self.hasher = ContentHasher::with_chunk_sizes(sizes),
                DownloadEvent::Bytes(piece) => break piece,
            }
        };
        self.hasher.push(&piece);
        self.progress.advance(piece.len() as u64);
        Some(piece)
    }

    /// Drains the stream and checks that it was complete and has the expected hash.
    ///
    /// # Errors
    /// Returns `Cancelled` if the stream broke (the fetching task has the cause), or `HashMismatch` if the
    /// hash differs.
    pub fn verify(mut self) -> Result<Fetched, DownloadError> {
        while self.next_piece().is_some() {}
        let fetched = self.end.blocking_recv().map_err(|_| ApiError::Cancelled)?;
        check_hash(fetched, self.hasher.finish())
    }
}

pub fn check_hash(fetched: Fetched, actual: ContentHash) -> Result<Fetched, DownloadError> {
    if actual == fetched.etag {
        Ok(fetched)
    } else {
        Err(DownloadError::HashMismatch { expected: fetched.etag, actual })
    }
}

/// Downloads `path` into `consume`, which runs on a blocking thread.
///
/// # Errors
/// Returns the root cause: the consumer's error, unless the consumer only saw the stream break.
pub async fn download<T: Send + 'static>(
    client: &Client,
    path: &RemotePath,
    progress: &Progress,
    consume: impl FnOnce(DownloadStream) -> Result<T, DownloadError> + Send + 'static,
) -> Result<T, DownloadError> {
    let (tx, pieces) = mpsc::channel(DOWNLOAD_QUEUE_PIECES);
    let (end_tx, end) = oneshot::channel();
    let stream = DownloadStream { pieces, end, progress: progress.clone(), hasher: ContentHasher::new() };
    let consumer = tokio::task::spawn_blocking(move || consume(stream));
    let fetched = client.fetch(path, &tx).await;
    drop(tx);
    if let Ok(fetched) = &fetched {
        // If the consumer has exited, its error is reported below.
        let _ = end_tx.send(*fetched);
    } else {
        drop(end_tx);
    }
    combine_results(consumer.await, fetched)
}

/// Returns the consumer's result. If the consumer failed only because the stream broke, returns the fetch
/// error instead, which has the cause.
pub fn combine_results<T, F>(
    consumed: Result<Result<T, DownloadError>, JoinError>,
    fetched: Result<F, ApiError>,
) -> Result<T, DownloadError> {
    match (consumed.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into())), fetched) {
        (Err(DownloadError::Api(ApiError::Cancelled)), Err(error)) => Err(error.into()),
        (consumed, _) => consumed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::hashing::content_hash;
    use hay_common::manifest;
    use hay_common::model::Chunk;

    fn stream(pieces: &[&'static [u8]], end: Option<Fetched>) -> DownloadStream {
        from_events(pieces.iter().map(|piece| DownloadEvent::Bytes(Bytes::from_static(piece))).collect(), end)
    }

    fn from_events(events: Vec<DownloadEvent>, end: Option<Fetched>) -> DownloadStream {
        let (tx, rx) = mpsc::channel(events.len().max(1));
        for message in events {
            tx.try_send(message).unwrap();
        }
        let (end_tx, end_rx) = oneshot::channel();
        if let Some(end) = end {
            end_tx.send(end).unwrap();
        }
        DownloadStream { pieces: rx, end: end_rx, progress: Progress::hidden(), hasher: ContentHasher::new() }
    }

    #[test]
    fn verify_rejects_wrong_or_truncated_data() {
        let fetched = Fetched { etag: content_hash(b"hello"), size: 5 };
        assert_eq!(stream(&[b"hel", b"lo"], Some(fetched)).verify().unwrap(), fetched);
        let damaged = stream(&[b"hel", b"l0"], Some(fetched)).verify();
        assert!(matches!(damaged, Err(DownloadError::HashMismatch { .. })));
        let truncated = stream(&[b"hel"], Some(fetched)).verify();
        assert!(matches!(truncated, Err(DownloadError::HashMismatch { .. })));
    }

    #[test]
    fn verify_uses_chunk_boundaries() {
        let chunk = |bytes: &[u8]| Chunk { hash: content_hash(bytes), size: bytes.len() as u32 };
        let etag = manifest::content_hash(&[chunk(b"hel"), chunk(b"lo, you")]);
        let verify = |sizes: &[u32], bytes: &'static [u8]| {
            let events = vec![
                DownloadEvent::ChunkSizes(sizes.to_vec()),
                DownloadEvent::Bytes(Bytes::from_static(bytes)),
            ];
            from_events(events, Some(Fetched { etag, size: 10 })).verify()
        };
        assert!(verify(&[3, 7], b"hello, you").is_ok());
        for (sizes, bytes) in [([3, 7], b"hello, yov"), ([3, 7], b"Hello, you"), ([4, 6], b"hello, you")] {
            assert!(matches!(verify(&sizes, bytes), Err(DownloadError::HashMismatch { .. })), "{sizes:?}");
        }
    }

    #[test]
    fn broken_stream_fails_verification() {
        let broken = stream(&[b"hello"], None).verify();
        assert!(matches!(broken, Err(DownloadError::Api(ApiError::Cancelled))));
    }
}
