//! Streams a stored file to a consumer and verifies its content hash.

use std::io;

use bytes::Bytes;
use hay_command::{Progress, Stop};
use hay_common::hashing::ContentHasher;
use hay_common::ids::ContentHash;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, Coming, Fetched, PIECES_IN_FLIGHT};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinError;

use super::local::LocalError;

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
    #[error("the bytes that came have the content hash {got}, not {expected}: they are damaged")]
    Damaged {
        /// The file's ETag.
        expected: ContentHash,
        /// The hash of the received bytes.
        got: ContentHash,
    },
}

impl From<io::Error> for DownloadError {
    fn from(error: io::Error) -> Self {
        Self::Local(LocalError::Io(error))
    }
}

impl From<DownloadError> for Stop {
    fn from(error: DownloadError) -> Self {
        match error {
            DownloadError::Api(error) => error.into(),
            DownloadError::Local(LocalError::Io(error)) => error.into(),
            DownloadError::Local(error) => {
                Self { code: "unsafe_target".into(), ..Self::local(error.to_string()) }
            }
            DownloadError::Damaged { .. } => {
                Self { code: "damaged".into(), ..Self::local(error.to_string()) }
            }
        }
    }
}

/// The receiving end of a download, for use on a blocking thread.
pub struct Incoming {
    pieces: mpsc::Receiver<Coming>,
    end: oneshot::Receiver<Fetched>,
    progress: Progress,
    hasher: ContentHasher,
}

impl Incoming {
    /// Returns the next bytes, or `None` at the end of the stream.
    pub fn next(&mut self) -> Option<Bytes> {
        let piece = loop {
            match self.pieces.blocking_recv()? {
                Coming::Cut(sizes) => self.hasher = ContentHasher::cut(sizes),
                Coming::Bytes(piece) => break piece,
            }
        };
        self.hasher.push(&piece);
        self.progress.advance(piece.len() as u64);
        Some(piece)
    }

    /// Drains the stream and checks that it was complete and has the expected hash.
    ///
    /// # Errors
    /// Returns `Cancelled` if the stream broke (the fetching task has the cause), or `Damaged` if the hash
    /// differs.
    pub fn verify(mut self) -> Result<Fetched, DownloadError> {
        while self.next().is_some() {}
        let fetched = self.end.blocking_recv().map_err(|_| ApiError::Cancelled)?;
        verdict(fetched, self.hasher.finish())
    }
}

fn verdict(fetched: Fetched, got: ContentHash) -> Result<Fetched, DownloadError> {
    if got == fetched.etag {
        Ok(fetched)
    } else {
        Err(DownloadError::Damaged { expected: fetched.etag, got })
    }
}

/// Downloads `path` into `take`, which runs on a blocking thread.
///
/// # Errors
/// Returns the root cause: the consumer's error, unless the consumer only saw the stream break.
pub async fn download<T: Send + 'static>(
    client: &Client,
    path: &RemotePath,
    progress: &Progress,
    take: impl FnOnce(Incoming) -> Result<T, DownloadError> + Send + 'static,
) -> Result<T, DownloadError> {
    let (tx, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
    let (end_tx, end) = oneshot::channel();
    let incoming = Incoming { pieces, end, progress: progress.clone(), hasher: ContentHasher::new() };
    let taker = tokio::task::spawn_blocking(move || take(incoming));
    let fetched = client.fetch(path, &tx).await;
    drop(tx);
    if let Ok(fetched) = &fetched {
        // If the consumer has exited, its error is reported below.
        let _ = end_tx.send(*fetched);
    } else {
        drop(end_tx);
    }
    settle(taker.await, fetched)
}

/// Combines both results. The consumer's wins, unless it only saw the stream break.
pub fn settle<T, F>(
    taken: Result<Result<T, DownloadError>, JoinError>,
    fetched: Result<F, ApiError>,
) -> Result<T, DownloadError> {
    match (taken.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into())), fetched) {
        (Err(DownloadError::Api(ApiError::Cancelled)), Err(error)) => Err(error.into()),
        (taken, _) => taken,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::hashing::content_hash;
    use hay_common::manifest;
    use hay_common::model::Chunk;

    fn incoming(pieces: &[&'static [u8]], end: Option<Fetched>) -> Incoming {
        coming(pieces.iter().map(|piece| Coming::Bytes(Bytes::from_static(piece))).collect(), end)
    }

    fn coming(all: Vec<Coming>, end: Option<Fetched>) -> Incoming {
        let (tx, rx) = mpsc::channel(all.len().max(1));
        for one in all {
            tx.try_send(one).unwrap();
        }
        let (end_tx, end_rx) = oneshot::channel();
        if let Some(end) = end {
            end_tx.send(end).unwrap();
        }
        Incoming { pieces: rx, end: end_rx, progress: Progress::new("test"), hasher: ContentHasher::new() }
    }

    #[test]
    fn only_the_right_bytes_pass() {
        let fetched = Fetched { etag: content_hash(b"hello"), size: 5 };
        assert_eq!(incoming(&[b"hel", b"lo"], Some(fetched)).verify().unwrap(), fetched);
        let damaged = incoming(&[b"hel", b"l0"], Some(fetched)).verify();
        assert!(matches!(damaged, Err(DownloadError::Damaged { .. })));
        let cut = incoming(&[b"hel"], Some(fetched)).verify();
        assert!(matches!(cut, Err(DownloadError::Damaged { .. })));
    }

    #[test]
    fn one_wrong_byte_shows_whatever_the_chunks_are() {
        let chunk = |bytes: &[u8]| Chunk { hash: content_hash(bytes), size: bytes.len() as u32 };
        let etag = manifest::content_hash(&[chunk(b"hel"), chunk(b"lo, you")]);
        let verify = |sizes: &[u32], bytes: &'static [u8]| {
            let all = vec![Coming::Cut(sizes.to_vec()), Coming::Bytes(Bytes::from_static(bytes))];
            coming(all, Some(Fetched { etag, size: 10 })).verify()
        };
        assert!(verify(&[3, 7], b"hello, you").is_ok());
        for (sizes, bytes) in [([3, 7], b"hello, yov"), ([3, 7], b"Hello, you"), ([4, 6], b"hello, you")] {
            assert!(matches!(verify(&sizes, bytes), Err(DownloadError::Damaged { .. })), "{sizes:?}");
        }
    }

    #[test]
    fn a_broken_stream_is_never_taken_for_a_whole_file() {
        let broken = incoming(&[b"hello"], None).verify();
        assert!(matches!(broken, Err(DownloadError::Api(ApiError::Cancelled))));
    }
}
