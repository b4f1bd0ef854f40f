//! Uploads one local file, with retries, and compares the server's hash with the local one.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hay_command::{Progress, Stop};
use hay_common::clock::SharedClock;
use hay_common::ids::ContentHash;
use hay_common::limits::IDEMPOTENCY_KEPT;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, PIECES_WAITING, PieceBody, PutBody, Stored};
use tokio::sync::mpsc;

use super::chunked;
use super::source::{self, Opened, Source, SourceError};

/// Files of at least this size use a resumable, chunked upload.
const RESUMABLE_BYTES_MIN: u64 = 64 << 20;
/// How long to wait for the local reader after the connection has failed.
const READER_GRACE: Duration = Duration::from_secs(2);

/// Why an upload failed.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The local file could not be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A server or connection error.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// A stream could not be saved to a temporary file.
    #[error("cannot be saved to a temporary file for appending: {0}; set TMPDIR to a directory with space")]
    Spool(io::Error),
    /// A signal ended the upload of a stream.
    #[error("interrupted")]
    Interrupted,
    /// The server stored different bytes than were sent.
    #[error("was stored with hash {stored}, but the bytes sent have {sent}")]
    Differs {
        /// The hash computed locally.
        sent: ContentHash,
        /// The hash reported by the server.
        stored: ContentHash,
    },
}

impl From<UploadError> for Stop {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Api(error) => error.into(),
            UploadError::Source(SourceError::Changed) => {
                Self { code: "changed".into(), ..Self::local(error.to_string()) }
            }
            UploadError::Interrupted => Self { code: "interrupted".into(), ..Self::local(error.to_string()) },
            other => Self::local(other.to_string()),
        }
    }
}

/// The destination and options of an upload.
pub struct Destination<'a> {
    pub path: &'a RemotePath,
    pub content_type: Option<&'a str>,
    /// Append to the file instead of replacing it.
    pub appends: bool,
    /// Measures how long retries have been running.
    pub clock: &'a SharedClock,
}

/// The idempotency state of one write across its retries.
struct Once {
    key: String,
    /// Monotonic time of the first attempt.
    since: Duration,
    /// An append may have taken effect without being acknowledged.
    is_unsure: AtomicBool,
}

impl Once {
    /// Returns the error to report when giving up. If an append may have taken effect, the user must be
    /// warned: rerunning the command would use a new key and append twice.
    fn over(&self, error: ApiError) -> ApiError {
        match self.is_unsure.load(Ordering::Relaxed) && error.is_transient() {
            true => ApiError::Unsure { cause: error.to_string() },
            false => error,
        }
    }
}

impl Destination<'_> {
    fn once(&self, client: &Client) -> Once {
        let (key, since) = (client.idempotency_key(), self.clock.monotonic());
        Once { key, since, is_unsure: AtomicBool::new(false) }
    }

    async fn send_once(&self, client: &Client, once: &Once, body: PutBody) -> Result<Stored, ApiError> {
        if !self.appends {
            return client.put_once(self.path, &once.key, self.content_type, body).await;
        }
        let sent = client.append_once(self.path, &once.key, body).await;
        // The server remembers the key only for `IDEMPOTENCY_KEPT`, and a later retry would append again.
        // Stop at half that time, to allow for clock skew and the last attempt's transit.
        let is_late = self.clock.monotonic().saturating_sub(once.since) > IDEMPOTENCY_KEPT / 2;
        sent.map_err(|error| {
            once.is_unsure.fetch_or(is_late || error.may_have_acted(), Ordering::Relaxed);
            if is_late { once.over(error) } else { error }
        })
    }

    /// Compares hashes, except after an append, when the client does not know the entire file.
    fn compare(&self, sent: ContentHash, stored: &Stored) -> Result<(), UploadError> {
        if self.appends { Ok(()) } else { compare(sent, stored) }
    }
}

/// Uploads a local file and returns its size.
///
/// # Errors
/// After a failure, the server has stored either the entire file or nothing.
pub async fn upload_file(
    client: &Client,
    local: &Path,
    follow: bool,
    to: &Destination<'_>,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let once = to.once(client);
    let mut attempt = 0;
    loop {
        let path = local.to_owned();
        let source = blocking(move || source::open(&path, follow)).await??;
        let result = match source {
            Source::Whole { bytes, hash } => {
                let sent = bytes.len() as u64;
                send_whole(client, to, &once, bytes, hash).await?;
                progress.advance(sent);
                return Ok(sent);
            }
            Source::Stream(opened) if opened.len() >= RESUMABLE_BYTES_MIN && !to.appends => {
                let part = progress.part();
                let sent = chunked::upload(client, opened, to, None, &part).await;
                sent.inspect_err(|_| part.take_back())
            }
            Source::Stream(opened) => send_stream(client, to, &once, opened, progress).await,
        };
        let error = match result {
            Err(UploadError::Api(error)) => error,
            other => return other,
        };
        attempt += 1;
        if !client.pause(&error, attempt).await {
            return Err(once.over(error).into());
        }
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, UploadError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| SourceError::Io(io::Error::other(error)).into())
}

async fn send_whole(
    client: &Client,
    to: &Destination<'_>,
    once: &Once,
    bytes: Bytes,
    hash: ContentHash,
) -> Result<(), UploadError> {
    let sent = client.with_retries(|| to.send_once(client, once, PutBody::Whole(bytes.clone()))).await;
    to.compare(hash, &sent.map_err(|error| once.over(error))?)
}

pub(super) fn compare(sent: ContentHash, stored: &Stored) -> Result<(), UploadError> {
    match stored.etag {
        Some(stored) if stored == sent => Ok(()),
        Some(stored) => Err(UploadError::Differs { sent, stored }),
        None => Err(ApiError::Answer {
            what: "PUT".into(),
            cause: "it has no ETag that is a content hash".into(),
        }
        .into()),
    }
}

async fn send_stream(
    client: &Client,
    to: &Destination<'_>,
    once: &Once,
    opened: Opened,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let len = opened.len();
    let (tx, rx) = mpsc::channel(PIECES_WAITING);
    let stop = Arc::new(AtomicBool::new(false));
    let moved = progress.part();
    let this = moved.clone();
    let stopped = stop.clone();
    let reader = tokio::task::spawn_blocking(move || opened.send(&tx, &stopped, &this));
    let put = to.send_once(client, once, PutBody::Pieces(PieceBody::new(rx, Some(len)))).await;
    let read = join(reader, &stop, put.is_err()).await;
    settle(to, put, read).map(|()| len).inspect_err(|_| moved.take_back())
}

/// Waits for the local reader. If the request failed, stops the reader and waits only briefly.
async fn join(
    reader: tokio::task::JoinHandle<Result<ContentHash, SourceError>>,
    stop: &AtomicBool,
    failed: bool,
) -> Result<ContentHash, SourceError> {
    if failed {
        stop.store(true, Ordering::Relaxed);
        return match tokio::time::timeout(READER_GRACE, reader).await {
            Ok(Ok(read)) => read,
            Ok(Err(panicked)) => Err(io::Error::other(panicked).into()),
            Err(_) => Err(SourceError::Closed),
        };
    }
    reader.await.unwrap_or_else(|panicked| Err(io::Error::other(panicked).into()))
}

/// Combines both results. A local error takes priority, because a changed file also breaks the connection.
fn settle(
    to: &Destination<'_>,
    put: Result<Stored, ApiError>,
    read: Result<ContentHash, SourceError>,
) -> Result<(), UploadError> {
    match (read, put) {
        (Ok(hash), Ok(stored)) => to.compare(hash, &stored),
        (Ok(_) | Err(SourceError::Closed), Err(error)) => Err(error.into()),
        (Err(error), _) => Err(error.into()),
    }
}

/// Uploads bytes from memory and returns their size.
pub(super) async fn upload_bytes(
    client: &Client,
    to: &Destination<'_>,
    (bytes, hash): (Bytes, ContentHash),
) -> Result<u64, UploadError> {
    let size = bytes.len() as u64;
    send_whole(client, to, &to.once(client), bytes, hash).await.map(|()| size)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::source::WHOLE_BYTES_MAX;
    use super::*;
    use hay_common::clock::{Clock, ManualClock};
    use hay_common::error::ErrorCode;
    use hay_common::hashing::content_hash;
    use hay_http_client::config::Target;
    use hay_http_client::scripted::{Act, Asked, answer, play};

    fn stored(bytes: &[u8]) -> Vec<u8> {
        answer("201 Created", &format!("etag: \"{}\"\r\n", content_hash(bytes)), b"")
    }

    async fn upload(bytes: &[u8], script: Vec<Act>) -> (Result<u64, UploadError>, Vec<Asked>) {
        upload_by(bytes, script, false, ManualClock::at(0)).await
    }

    async fn upload_by(
        bytes: &[u8],
        script: Vec<Act>,
        appends: bool,
        clock: SharedClock,
    ) -> (Result<u64, UploadError>, Vec<Asked>) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, bytes).unwrap();
        let (client, log) = play(script).await;
        let path = RemotePath::parse("/x").unwrap();
        let to = Destination { path: &path, content_type: Some("text/plain"), appends, clock: &clock };
        let sent = upload_file(&client, &file, false, &to, &Progress::hidden()).await;
        let log = log.lock().clone();
        (sent, log)
    }

    fn large() -> Vec<u8> {
        (0..WHOLE_BYTES_MAX as usize * 3 + 17).map(|i| (i / 3) as u8).collect()
    }

    #[tokio::test]
    async fn large_files_stream_with_their_length_and_again_after_a_loss() {
        let bytes = large();
        let (sent, log) = upload(&bytes, vec![Act::Hang, Act::Answer(stored(&bytes))]).await;
        assert_eq!(sent.unwrap(), bytes.len() as u64);
        assert_eq!(log.len(), 2);
        assert!(log[1].body == bytes);
        assert_eq!(log[1].header("content-length"), Some(bytes.len().to_string().as_str()));
        assert_eq!(log[1].header("content-type"), Some("text/plain"));
        assert_eq!(log[0].header("idempotency-key"), log[1].header("idempotency-key"));
    }

    /// A clock that advances six minutes on every reading.
    struct Slow(AtomicU64);

    impl Clock for Slow {
        fn wall_ms(&self) -> u64 {
            self.0.fetch_add(360_000, Ordering::Relaxed)
        }

        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.wall_ms())
        }
    }

    #[tokio::test]
    async fn what_the_server_may_have_forgotten_is_not_appended_again() {
        for bytes in [b"small".to_vec(), large()] {
            let script = || vec![Act::Hang, Act::Answer(stored(&bytes))];
            let (sent, log) = upload_by(&bytes, script(), true, ManualClock::at(0)).await;
            assert_eq!((sent.unwrap(), log.len()), (bytes.len() as u64, 2));
            let (sent, log) = upload_by(&bytes, script(), true, Arc::new(Slow(AtomicU64::new(0)))).await;
            assert!(matches!(sent, Err(UploadError::Api(ApiError::Unsure { .. }))), "{sent:?}");
            assert_eq!(log.len(), 1);
        }
    }

    #[tokio::test]
    async fn what_may_have_been_appended_is_not_taken_for_what_never_left() {
        // The server receives the bytes and dies; its proxy answers the retries.
        let away = || Act::Answer(answer("503 Service Unavailable", "", b""));
        let script = || vec![Act::Hang, away(), away(), away(), away(), away()];
        let (small, large) = (b"small".to_vec(), large());
        let append = |bytes| upload_by(bytes, script(), true, ManualClock::at(0));
        let ((small, _), (large, _)) = tokio::join!(append(&small), append(&large));
        for sent in [small, large] {
            assert!(matches!(sent, Err(UploadError::Api(ApiError::Unsure { .. }))), "{sent:?}");
        }
        // A port that is bound but not listening refuses connections.
        let taken = tokio::net::TcpSocket::new_v4().unwrap();
        taken.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (client, _) = play(vec![]).await;
        let servers = vec![format!("http://{}", taken.local_addr().unwrap())];
        let target = Target { servers, ..client.target().clone() };
        let client = Client::new(target, client.random().clone()).unwrap();
        let path = RemotePath::parse("/x").unwrap();
        let clock: SharedClock = ManualClock::at(0);
        let to = Destination { path: &path, content_type: None, appends: true, clock: &clock };
        let bytes = Bytes::from_static(b"small");
        let sent = send_whole(&client, &to, &to.once(&client), bytes.clone(), content_hash(&bytes)).await;
        assert!(matches!(sent, Err(UploadError::Api(ApiError::Connection { .. }))), "{sent:?}");
    }

    #[tokio::test]
    async fn other_bytes_than_were_sent_are_no_success() {
        for bytes in [b"small".to_vec(), large()] {
            let (sent, _) = upload(&bytes, vec![Act::Answer(stored(b"other"))]).await;
            assert!(matches!(sent, Err(UploadError::Differs { .. })), "{sent:?}");
        }
    }

    #[tokio::test]
    async fn a_file_that_is_kept_in_other_chunks_is_compared_as_it_was_sent() {
        let bytes = large();
        let (stored, sent) = (content_hash(b"other"), content_hash(&bytes));
        let tags = format!("etag: \"{stored}\"\r\nx-haystore-sent-etag: \"{sent}\"\r\n");
        let (sent, log) = upload(&bytes, vec![Act::Answer(answer("201 Created", &tags, b""))]).await;
        assert_eq!(sent.unwrap(), bytes.len() as u64);
        assert_eq!(log[0].header("x-haystore-want-sent-etag"), Some("?1"));
    }

    #[tokio::test]
    async fn an_early_refusal_of_a_large_file_is_heard() {
        let body = br#"{"error":{"code":"storage_full","message":"no room"}}"#;
        let refusal = answer("507 Insufficient Storage", "", body);
        let (sent, log) = upload(&large(), vec![Act::AnswerEarly(refusal)]).await;
        let Err(UploadError::Api(error)) = sent else { panic!("{sent:?}") };
        assert_eq!(error.code(), Some(ErrorCode::StorageFull));
        assert_eq!(log.len(), 1);
    }
}
