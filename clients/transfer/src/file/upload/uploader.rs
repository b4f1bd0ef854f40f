//! Uploads one local file, with retries, and compares the server's hash with the local one.

use std::fs::Metadata;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hay_api::BatchWriteRecord;
use hay_common::clock::SharedClock;
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_http_client::config::is_local;
use hay_http_client::remote::RemotePath;
use hay_http_client::{
    ApiError, Attributes, Client, Compression, PieceBody, PutBody, Stored, UPLOAD_QUEUE_PIECES,
};
use hay_transfer_types::attributes::{FileAttributes, guess_content_type};
use hay_transfer_types::{Error, Progress};
use tokio::sync::mpsc;

use super::chunked::{self, SplitFile};
use super::delta::Delta;
use super::destination::{Destination, Idempotency, UploadError, blocking};
use super::smaller;
use super::unchanged::{Existing, LocalFile, is_unchanged};
use crate::limits::{BATCH_FILE_BYTES_MAX, COMPRESSED_FILE_BYTES_MIN, DELTA_FILE_BYTES_MIN};
use crate::local::source::{self, OpenFile, Source, SourceError};
use crate::store::batch::{Batched, Batcher, SmallFile};

/// Files of at least this size use a resumable, chunked upload.
const RESUMABLE_BYTES_MIN: u64 = 64 << 20;
/// How long to wait for the local reader after the connection has failed.
const READER_GRACE: Duration = Duration::from_secs(2);

/// How local files are read and sent, and which attributes are stored with them.
#[derive(Clone, Default)]
pub struct UploadOptions {
    /// Follow a symlink.
    pub follow: bool,
    /// Store the mode and modification time.
    pub preserve: bool,
    /// Guessed from the extension if `None`.
    pub content_type: Option<String>,
    /// A stored file to reuse data from. If it is of no use, the file that is replaced is tried.
    pub base: Option<RemotePath>,
    /// Set if the command has many files.
    pub batcher: Option<Arc<Batcher<SmallFile>>>,
    /// Shares the measurements of the link among many files.
    pub compression: Option<Compression>,
}

impl UploadOptions {
    /// The attributes to store at `path` for `local`. A stream has no `metadata`.
    pub fn attributes(&self, local: &Path, metadata: Option<&Metadata>, path: &RemotePath) -> Attributes {
        let guess = || guess_content_type(path.as_str()).or_else(|| guess_content_type(local.to_str()?));
        let preserved = metadata.filter(|_| self.preserve).map(FileAttributes::of_local);
        Attributes {
            content_type: self.content_type.clone().or_else(|| guess().map(str::to_owned)),
            metadata: preserved.unwrap_or_default().to_metadata(),
        }
    }
}

/// Uploads a local file and returns its size, or `None` if the stored file already has that content and those
/// attributes.
pub async fn upload_if_changed(
    client: &Client,
    clock: &SharedClock,
    local: &Path,
    path: &RemotePath,
    existing: Existing,
    options: &UploadOptions,
    progress: &Progress,
) -> Result<Option<u64>, Error> {
    // The time is read before the data, so a concurrent change never leaves old data with the new time.
    let owned = local.to_owned();
    let metadata = blocking(move || std::fs::metadata(owned)).await?;
    let metadata = metadata.map_err(|error| UploadError::Source(error.into()))?;
    let attributes = options.attributes(local, Some(&metadata), path);
    let size = metadata.len();
    let may_reuse_replaced = size > DELTA_FILE_BYTES_MIN && !matches!(existing, Existing::Nothing);
    let is_tried_anyway = |base: &RemotePath| may_reuse_replaced && base == path;
    let named_base =
        options.base.as_ref().filter(|base| size > BATCH_FILE_BYTES_MAX && !is_tried_anyway(base));
    let compare_with = |base| Box::pin(Delta::find(client, base, local, options.follow, progress));
    // One pass over a large file finds out both whether it has changed and where.
    let compares_first = may_reuse_replaced && named_base.is_none() && size > CHUNK_BYTES_MAX as u64;
    let mut delta = if compares_first { compare_with(path).await? } else { None };
    let comparison = delta.as_deref().map(Delta::comparison);
    let file = LocalFile { path: local, size, follow: options.follow, comparison };
    if is_unchanged(client, path, existing, file, &attributes).await? {
        progress.skip(size);
        return Ok(None);
    }
    let compression = options.compression.clone().unwrap_or_else(|| Compression::new(clock.clone()));
    let to = Destination { path, attributes: &attributes, appends: false, clock, compression: &compression };
    if let Some(base) = named_base
        && let Some(delta) = compare_with(base).await?
        && let Some(size) = Box::pin(delta.upload(client, &to, progress)).await?
    {
        return Ok(Some(size));
    }
    if may_reuse_replaced && !compares_first {
        delta = compare_with(path).await?;
    }
    if let Some(delta) = delta
        && let Some(size) = Box::pin(delta.upload(client, &to, progress)).await?
    {
        return Ok(Some(size));
    }
    Ok(Some(upload_file(client, local, options.follow, &to, options.batcher.as_deref(), progress).await?))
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
    batcher: Option<&Batcher<SmallFile>>,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let idempotency = to.idempotency(client);
    let mut attempt = 0;
    let mut may_compress = !to.appends;
    loop {
        let path = local.to_owned();
        let source = blocking(move || source::open(&path, follow)).await??;
        let (size, error) = match source {
            Source::InMemory { bytes, hash } => {
                let size = bytes.len() as u64;
                let batched = match batcher {
                    Some(batcher) => Some(
                        batcher.offer((batch_record(to, &idempotency, hash), bytes.clone()), size).await?,
                    ),
                    None => None,
                };
                let sent = match &batched {
                    Some(Batched::Done(stored)) => to.compare(hash, stored),
                    Some(Batched::Declined { .. }) | None => {
                        send_bytes(client, to, &idempotency, bytes, hash).await
                    }
                };
                let Err(error) = sent else {
                    progress.advance(size);
                    return Ok(size);
                };
                (size, error)
            }
            Source::Stream(open_file) => {
                let size = open_file.len();
                let needs_chunks =
                    !to.appends && (size >= RESUMABLE_BYTES_MIN || size > client.upload_bytes_max());
                let is_chunked =
                    needs_chunks || (may_compress && gains_by_compression(client, to, &open_file).await?);
                let sent = if is_chunked {
                    let chunk_bytes = smaller::first_chunk_bytes(client, size);
                    send_chunked(client, to, open_file, chunk_bytes, progress).await
                } else {
                    send_stream(client, to, &idempotency, open_file, progress).await
                };
                if is_chunked
                    && !needs_chunks
                    && sent.as_ref().is_err_and(UploadError::may_spare_single_request)
                {
                    may_compress = false;
                    continue;
                }
                let Err(UploadError::Api(error)) = sent else { return sent };
                attempt += 1;
                if client.back_off(&error, attempt).await {
                    continue;
                }
                let error = UploadError::from(idempotency.final_error(error));
                if is_chunked {
                    return Err(error);
                }
                (size, error)
            }
        };
        // Only a single request appends atomically.
        if to.appends {
            return Err(error);
        }
        // Unlike a large single request, an upload can borrow the quota of the file that it replaces.
        let may_borrow = size > CHUNK_BYTES_MAX as u64
            && matches!(&error, UploadError::Api(cause) if cause.code() == Some(ErrorCode::QuotaExceeded));
        let chunk_bytes = if may_borrow {
            smaller::first_chunk_bytes(client, size)
        } else {
            smaller::after_request(client, error, size).await?
        };
        let path = local.to_owned();
        let open_file = blocking(move || source::open_file(&path, follow)).await??;
        return send_chunked(client, to, open_file, chunk_bytes, progress).await;
    }
}

/// Whether a file that could go in one request is better sent in chunks, since only those can be compressed.
async fn gains_by_compression(
    client: &Client,
    to: &Destination<'_>,
    file: &OpenFile,
) -> Result<bool, UploadError> {
    // On loopback, finding out the link's speed would cost a file of this size too much.
    let may_be_slow = client.has_bandwidth_limit() || !is_local(client.server());
    if file.len() < COMPRESSED_FILE_BYTES_MIN || !may_be_slow || !to.compression.is_on() {
        return Ok(false);
    }
    let file = file.try_clone().map_err(SourceError::Io)?;
    Ok(blocking(move || file.is_compressible()).await??)
}

async fn send_chunked(
    client: &Client,
    to: &Destination<'_>,
    open_file: OpenFile,
    chunk_bytes: u64,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let progress = progress.child();
    let data = SplitFile::new(Arc::new(open_file), chunk_bytes);
    let sent = Box::pin(chunked::upload(client, data, to, None, &progress)).await;
    sent.inspect(|_| progress.confirm()).inspect_err(|_| progress.rewind())
}

fn batch_record(to: &Destination<'_>, idempotency: &Idempotency, hash: ContentHash) -> BatchWriteRecord {
    let mut record = BatchWriteRecord::default();
    record.path = to.path.absolute();
    record.content_type.clone_from(&to.attributes.content_type);
    record.metadata.clone_from(&to.attributes.metadata);
    record.sha256 = Some(hash.to_string());
    record.idempotency_key = Some(idempotency.key.clone());
    record
}

async fn send_bytes(
    client: &Client,
    to: &Destination<'_>,
    idempotency: &Idempotency,
    bytes: Bytes,
    hash: ContentHash,
) -> Result<(), UploadError> {
    let sent =
        client.with_retries(|| to.send_attempt(client, idempotency, PutBody::Buffered(bytes.clone()))).await;
    to.compare(hash, &sent.map_err(|error| idempotency.final_error(error))?)
}

async fn send_stream(
    client: &Client,
    to: &Destination<'_>,
    idempotency: &Idempotency,
    open_file: OpenFile,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let len = open_file.len();
    let (tx, rx) = mpsc::channel(UPLOAD_QUEUE_PIECES);
    let stop = Arc::new(AtomicBool::new(false));
    let attempt_progress = progress.child();
    let reader_progress = attempt_progress.clone();
    let stopped = stop.clone();
    let reader = tokio::task::spawn_blocking(move || open_file.send(&tx, &stopped, &reader_progress));
    let put = to.send_attempt(client, idempotency, PutBody::Streamed(PieceBody::new(rx, Some(len)))).await;
    let read = join_reader(reader, &stop, put.is_err()).await;
    combine_results(to, put, read).map(|()| len).inspect_err(|_| attempt_progress.rewind())
}

/// Waits for the local reader. If the request failed, stops the reader and waits only briefly.
async fn join_reader(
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

/// Combines the results of the request and of the local reader. A local error takes priority, because a
/// changed file also breaks the connection.
fn combine_results(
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
    bytes: Bytes,
    hash: ContentHash,
) -> Result<u64, UploadError> {
    let size = bytes.len() as u64;
    send_bytes(client, to, &to.idempotency(client), bytes, hash).await.map(|()| size)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::file::upload::uploader::source::IN_MEMORY_BYTES_MAX;
    use hay_common::clock::{Clock, ManualClock};
    use hay_common::hashing::content_hash;
    use hay_http_client::config::Target;
    use hay_http_client::mock::{RecordedRequest, Step, response, start_mock};

    fn stored(bytes: &[u8]) -> Vec<u8> {
        response("201 Created", &format!("etag: \"{}\"\r\n", content_hash(bytes)), b"")
    }

    async fn upload(bytes: &[u8], script: Vec<Step>) -> (Result<u64, UploadError>, Vec<RecordedRequest>) {
        upload_with(bytes, script, false, ManualClock::at(0)).await
    }

    async fn upload_with(
        bytes: &[u8],
        script: Vec<Step>,
        appends: bool,
        clock: SharedClock,
    ) -> (Result<u64, UploadError>, Vec<RecordedRequest>) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, bytes).unwrap();
        let (client, log) = start_mock(script).await;
        let path = RemotePath::parse("/x").unwrap();
        let attributes = Attributes { content_type: Some("text/plain".into()), ..Attributes::default() };
        let to = Destination {
            path: &path,
            attributes: &attributes,
            appends,
            clock: &clock,
            compression: &Compression::new(clock.clone()),
        };
        let sent = upload_file(&client, &file, false, &to, None, &Progress::hidden()).await;
        let log = log.lock().clone();
        (sent, log)
    }

    fn large() -> Vec<u8> {
        (0..IN_MEMORY_BYTES_MAX as usize * 3 + 17).map(|i| (i / 3) as u8).collect()
    }

    #[tokio::test]
    async fn large_file_is_streamed_and_retried() {
        let bytes = large();
        let (sent, log) = upload(&bytes, vec![Step::Disconnect, Step::Respond(stored(&bytes))]).await;
        assert_eq!(sent.unwrap(), bytes.len() as u64);
        assert_eq!(log.len(), 2);
        assert!(log[1].body == bytes);
        assert_eq!(log[1].header("content-length"), Some(bytes.len().to_string().as_str()));
        assert_eq!(log[1].header("content-type"), Some("text/plain"));
        assert_eq!(log[0].header("idempotency-key"), log[1].header("idempotency-key"));
    }

    /// A clock that advances six minutes on every reading.
    struct FastClock(AtomicU64);

    impl Clock for FastClock {
        fn wall_ms(&self) -> u64 {
            self.0.fetch_add(360_000, Ordering::Relaxed)
        }

        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.wall_ms())
        }
    }

    #[tokio::test]
    async fn append_is_not_retried_after_key_expiry() {
        for bytes in [b"small".to_vec(), large()] {
            let script = || vec![Step::Disconnect, Step::Respond(stored(&bytes))];
            let (sent, log) = upload_with(&bytes, script(), true, ManualClock::at(0)).await;
            assert_eq!((sent.unwrap(), log.len()), (bytes.len() as u64, 2));
            let (sent, log) =
                upload_with(&bytes, script(), true, Arc::new(FastClock(AtomicU64::new(0)))).await;
            assert!(matches!(sent, Err(UploadError::Api(ApiError::OutcomeUnknown { .. }))), "{sent:?}");
            assert_eq!(log.len(), 1);
        }
    }

    #[tokio::test]
    async fn unacknowledged_append_reports_unknown_outcome() {
        // The server receives the bytes and dies; its proxy answers the retries.
        let unavailable = || Step::Respond(response("503 Service Unavailable", "", b""));
        let script = || {
            vec![Step::Disconnect, unavailable(), unavailable(), unavailable(), unavailable(), unavailable()]
        };
        let (small, large) = (b"small".to_vec(), large());
        let append = |bytes| upload_with(bytes, script(), true, ManualClock::at(0));
        let ((small, _), (large, _)) = tokio::join!(append(&small), append(&large));
        for sent in [small, large] {
            assert!(matches!(sent, Err(UploadError::Api(ApiError::OutcomeUnknown { .. }))), "{sent:?}");
        }
        // A port that is bound but not listening refuses connections.
        let bound = tokio::net::TcpSocket::new_v4().unwrap();
        bound.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (client, _) = start_mock(vec![]).await;
        let servers = vec![format!("http://{}", bound.local_addr().unwrap())];
        let target = Target { servers, ..client.target().clone() };
        let client = Client::new(target, client.random().clone()).unwrap();
        let path = RemotePath::parse("/x").unwrap();
        let clock: SharedClock = ManualClock::at(0);
        let to = Destination {
            path: &path,
            attributes: &Attributes::default(),
            appends: true,
            clock: &clock,
            compression: &Compression::new(clock.clone()),
        };
        let bytes = Bytes::from_static(b"small");
        let sent =
            send_bytes(&client, &to, &to.idempotency(&client), bytes.clone(), content_hash(&bytes)).await;
        assert!(matches!(sent, Err(UploadError::Api(ApiError::Connection { .. }))), "{sent:?}");
    }

    #[tokio::test]
    async fn hash_mismatch_fails_upload() {
        for bytes in [b"small".to_vec(), large()] {
            let (sent, _) = upload(&bytes, vec![Step::Respond(stored(b"other"))]).await;
            assert!(matches!(sent, Err(UploadError::HashMismatch { .. })), "{sent:?}");
        }
    }

    #[tokio::test]
    async fn rechunked_file_is_compared_by_sent_etag() {
        let bytes = large();
        let (stored, sent) = (content_hash(b"other"), content_hash(&bytes));
        let tags = format!("etag: \"{stored}\"\r\nx-haystore-sent-etag: \"{sent}\"\r\n");
        let (sent, log) = upload(&bytes, vec![Step::Respond(response("201 Created", &tags, b""))]).await;
        assert_eq!(sent.unwrap(), bytes.len() as u64);
        assert_eq!(log[0].header("x-haystore-want-sent-etag"), Some("?1"));
    }

    #[tokio::test]
    async fn early_rejection_of_large_file_is_reported() {
        let body = br#"{"error":{"code":"storage_full","message":"disk full"}}"#;
        let rejection = response("507 Insufficient Storage", "", body);
        let (sent, log) = upload(&large(), vec![Step::RespondEarly(rejection)]).await;
        let Err(UploadError::Api(error)) = sent else { panic!("{sent:?}") };
        assert_eq!(error.code(), Some(ErrorCode::StorageFull));
        assert_eq!(log.len(), 1);
    }
}
