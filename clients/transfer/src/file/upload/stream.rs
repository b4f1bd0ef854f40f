//! Uploads a stream that can be read only once, such as stdin or a FIFO, at any pace.
//!
//! The gateway drops a request whose body is slow. A request therefore starts only when all its bytes have
//! been read, which also lets it be retried. A long stream becomes a chunked upload of unknown size.
//!
//! The stream is read in *blocks* of 8 MiB. A block is one chunk, unless a proxy requires smaller requests.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hay_common::hashing::Md5;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::manifest;
use hay_common::model::Chunk;
use hay_http_client::{ApiError, Client, Compression};
use hay_transfer_types::Progress;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use super::destination::{Destination, UploadError, blocking, compare};
use super::smaller::{self, Bodies};
use super::uploader::{upload_bytes, upload_file};
use crate::limits::{
    STREAM_CHUNKS_IN_FLIGHT, STREAM_POLL_INTERVAL, STREAM_RENEW_INTERVAL, STREAM_UPLOAD_TTL,
};
use crate::local::root::unnamed_file;
use crate::local::source::SourceError;

/// A chunk's bytes and their hash.
type HashedChunk = (Bytes, ContentHash);

/// A started upload.
#[derive(Clone, Copy)]
struct OpenUpload<'a> {
    id: &'a str,
    /// Divides the size of a block.
    chunk_bytes: usize,
    /// Set before anything after the first block is read. The upload can then no longer be repeated.
    has_read_on: &'a AtomicBool,
    compression: &'a Compression,
}

/// Uploads `input` and returns its size.
///
/// # Errors
/// After a failure, the server has stored either the entire stream or nothing.
pub async fn upload_stream(
    client: &Client,
    input: File,
    to: &Destination<'_>,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let input = Arc::new(input);
    let first = next_block(&input).await?;
    let size = first.len() as u64;
    let mut chunk_bytes = CHUNK_BYTES_MAX as u64;
    if first.len() < CHUNK_BYTES_MAX {
        let bytes = first.clone();
        let hash = blocking(move || content_hash(&bytes)).await?;
        match upload_bytes(client, to, first.clone(), hash).await {
            Err(error) if !to.appends => chunk_bytes = smaller::after_request(client, error, size).await?,
            sent => return sent,
        }
    } else if to.appends {
        return append(client, input, first, to, progress).await;
    }
    let mut interrupt = signal(SignalKind::interrupt()).map_err(SourceError::Io)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(SourceError::Io)?;
    loop {
        let attributes = Some(to.attributes);
        let id = client.begin_stream_upload_in(to.path, chunk_bytes, STREAM_UPLOAD_TTL, attributes).await?;
        let has_read_on = AtomicBool::new(false);
        let upload = OpenUpload {
            id: &id,
            chunk_bytes: chunk_bytes as usize,
            has_read_on: &has_read_on,
            compression: to.compression,
        };
        let sent = tokio::select! {
            // Ctrl-C also kills the producer, which must not be taken for the end of the stream.
            biased;
            _ = interrupt.recv() => Err(UploadError::Interrupted),
            _ = terminate.recv() => Err(UploadError::Interrupted),
            sent = async {
                let md5 = client.wants_md5(&id).await?.then(Md5::new);
                send_all(client, upload, &input, first.clone(), md5, STREAM_RENEW_INTERVAL, progress).await
            } => sent,
        };
        let Err(error) = sent else { return sent.inspect(|_| progress.confirm()) };
        let smaller = match has_read_on.load(Ordering::Relaxed) {
            true => None,
            false => smaller::after_upload(client, &error, &id, Bodies::Full, chunk_bytes, size).await,
        };
        let Some(smaller) = smaller else {
            // The stream cannot be read again, so the upload cannot be resumed. If this fails, it expires.
            let _ = client.abort_upload(&id).await;
            return Err(error);
        };
        progress.rewind();
        chunk_bytes = smaller;
    }
}

/// Sends `first` and the rest of `input`, and completes the upload. Returns the size of the stream. Reads nothing
/// until the server has `first`.
async fn send_all(
    client: &Client,
    upload: OpenUpload<'_>,
    input: &Arc<File>,
    first: Bytes,
    mut md5: Option<Md5>,
    renew_interval: Duration,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let (mut chunks, mut in_flight) = (Vec::new(), JoinSet::new());
    let send = |first_number: usize, pieces: Vec<HashedChunk>, progress: Progress| {
        let client = client.clone();
        let id = upload.id.to_owned();
        let compression = upload.compression.clone();
        async move {
            for (number, piece) in (first_number..).zip(pieces) {
                // The first block shows that full chunks pass a proxy, while the stream can still be repeated.
                if first_number == 0 {
                    client.send_chunk(&id, number, piece).await?;
                } else {
                    let size = piece.0.len() as u64;
                    let wire_bytes = client.send_chunk_compressed(&id, number, piece, &compression).await?;
                    progress.note_compression(size.saturating_sub(wire_bytes));
                }
            }
            Ok::<_, ApiError>(())
        }
    };
    let join_error = |error| SourceError::Io(io::Error::other(error));
    let mut block = first;
    while !block.is_empty() {
        let (number, size) = (chunks.len(), block.len());
        let (bytes, chunk_bytes) = (block.clone(), upload.chunk_bytes);
        let pieces = blocking(move || split(&bytes, chunk_bytes)).await?;
        chunks.extend(pieces.iter().map(|piece| Chunk { hash: piece.1, size: piece.0.len() as u32 }));
        in_flight.spawn(send(number, pieces.clone(), progress.clone()));
        progress.advance(size as u64);
        if let Some(mut hasher) = md5.take() {
            let bytes = block.clone();
            let add = move || {
                hasher.update(&bytes);
                hasher
            };
            md5 = Some(blocking(add).await?);
        }
        if size < CHUNK_BYTES_MAX {
            break;
        }
        if number == 0
            && let Some(sent) = in_flight.join_next().await
        {
            sent.map_err(join_error)??;
        }
        upload.has_read_on.store(true, Ordering::Relaxed);
        let mut next = std::pin::pin!(next_block(input));
        block = loop {
            tokio::select! {
                Some(sent) = in_flight.join_next() => sent.map_err(join_error)??,
                read = &mut next, if in_flight.len() < STREAM_CHUNKS_IN_FLIGHT => break read?,
                // Only data postpones the upload's expiry, so repeat the last block.
                () = tokio::time::sleep(renew_interval), if in_flight.is_empty() => {
                    in_flight.spawn(send(number, pieces.clone(), Progress::hidden()));
                }
            }
        };
    }
    while let Some(sent) = in_flight.join_next().await {
        sent.map_err(join_error)??;
    }
    let (hash, size) =
        (manifest::content_hash(&chunks), chunks.iter().map(|chunk| u64::from(chunk.size)).sum());
    let md5 = md5.map(Md5::finalize);
    compare(hash, &client.complete_upload_with_md5(upload.id, hash, size, md5).await?)?;
    Ok(size)
}

fn split(block: &Bytes, chunk_bytes: usize) -> Vec<HashedChunk> {
    block.chunks(chunk_bytes).map(|chunk| (block.slice_ref(chunk), content_hash(chunk))).collect()
}

/// Appends a long stream. Only a single request is atomic, so the stream is first saved to a temporary file.
async fn append(
    client: &Client,
    input: Arc<File>,
    mut chunk: Bytes,
    to: &Destination<'_>,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let random = Arc::clone(client.random());
    let spool = move || {
        let mut file = unnamed_file(random.as_ref()).map_err(UploadError::Spool)?;
        loop {
            file.write_all(&chunk).map_err(UploadError::Spool)?;
            if chunk.len() < CHUNK_BYTES_MAX {
                return Ok::<_, UploadError>(file);
            }
            chunk = read_block(&input)?;
        }
    };
    let file = blocking(spool).await??;
    // The file has no other name.
    let descriptors = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };
    let path = PathBuf::from(format!("{descriptors}/{}", file.as_raw_fd()));
    upload_file(client, &path, true, to, None, progress).await
}

async fn next_block(input: &Arc<File>) -> Result<Bytes, UploadError> {
    let input = Arc::clone(input);
    Ok(blocking(move || read_block(&input)).await??)
}

/// Reads one block, which is short only at the end of the stream. Blocks the thread.
fn read_block(input: &File) -> Result<Bytes, SourceError> {
    let (mut bytes, mut input) = (Vec::with_capacity(CHUNK_BYTES_MAX), input.take(CHUNK_BYTES_MAX as u64));
    loop {
        match input.read_to_end(&mut bytes) {
            Ok(_) => return Ok(bytes.into()),
            // Another process may have made the shared descriptor non-blocking.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                std::thread::sleep(STREAM_POLL_INTERVAL)
            }
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use hay_common::clock::SystemClock;
    use hay_http_client::mock::{Step, response, start_mock};

    use super::*;

    #[tokio::test]
    async fn idle_stream_renews_upload_until_rejected() {
        let stored = || Step::Respond(response("204 No Content", "", b""));
        let (client, log) =
            start_mock(vec![stored(), stored(), Step::Respond(response("404 Not Found", "", b""))]).await;
        let (reader, _writer) = UnixStream::pair().unwrap();
        reader.set_nonblocking(true).unwrap();
        let input = Arc::new(File::from(OwnedFd::from(reader)));
        let bytes = Bytes::from(vec![7; CHUNK_BYTES_MAX]);
        let upload = OpenUpload {
            id: "ab",
            chunk_bytes: CHUNK_BYTES_MAX,
            has_read_on: &AtomicBool::default(),
            compression: &Compression::new(SystemClock::shared()),
        };
        let interval = Duration::from_millis(1);
        let sent =
            send_all(&client, upload, &input, bytes.clone(), None, interval, &Progress::hidden()).await;
        assert!(matches!(sent, Err(UploadError::Api(_))), "{sent:?}");
        let log = log.lock();
        assert_eq!(log.len(), 3);
        assert!(log.iter().all(|request| request.head.contains("/ab/chunk/0 ") && request.body == bytes));
    }
}
