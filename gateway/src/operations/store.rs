//! Stores a byte stream as a file, for the native API and for S3.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};

use crate::app::App;
use crate::limits::CDC_FILE_BYTES_MAX;
use crate::tasks::run_detached;
use crate::transfer::ingest::body::ByteStream;
use crate::transfer::ingest::chunk::{Chunker, Start};
use crate::transfer::ingest::digest::Digest;
use crate::transfer::ingest::large::LargeUpload;
use crate::transfer::ingest::replay::hash_body;
use crate::transfer::ingest::small::store_small;
use crate::transfer::ingest::write::{ComputedDigests, FileWrite, Outcome};

/// How long to wait for a small body before verifying the token.
const UNVERIFIED_BODY_TIMEOUT: Duration = Duration::from_millis(100);

/// Options that do not affect the stored file.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StoreOptions {
    /// Verify the caller before the first read, which sends `100 Continue` to a client that waits for it.
    pub(crate) verify_first: bool,
    /// The SHA-256 that the whole body must have.
    pub(crate) sha256: Option<[u8; 32]>,
    /// Compute [`ComputedDigests::fixed_chunk_hash`].
    pub(crate) wants_fixed_chunk_hash: bool,
}

/// A failed write.
#[derive(Debug)]
pub(crate) struct StoreError {
    pub(crate) failure: Failure,
    /// Whether the byte stream was abandoned midway. Its connection must not be reused, since more of the
    /// data may still arrive.
    pub(crate) stream_abandoned: bool,
    /// The offset at which a sequential upload continues.
    pub(crate) upload_offset: Option<u64>,
}

impl StoreError {
    /// Classifies a failure that occurred while the stream was being read.
    pub(crate) fn while_receiving(app: &App, failure: Failure) -> Self {
        let interrupted = matches!(failure.code, ErrorCode::TooSlow | ErrorCode::IncompleteBody);
        Self { stream_abandoned: interrupted || app.is_stopping(), ..failure.into() }
    }
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> Self {
        Self { failure, stream_abandoned: false, upload_offset: None }
    }
}

/// Creates or replaces a file with the bytes of `body`.
///
/// # Errors
/// Returns any error from the stream, the filer or the volume servers. A partial file is never visible.
pub(crate) async fn store_file<W: FileWrite>(
    app: &Arc<App>,
    mut write: W,
    mut body: Chunker<impl ByteStream>,
    options: StoreOptions,
) -> Result<Outcome<W>, StoreError> {
    let length = body.declared_length();
    if length.is_none_or(|length| length <= body.small_bytes_max() as u64) {
        let start =
            read_start(app, &mut write, &mut body, options.verify_first).await.map_err(|failure| {
                let is_denied = matches!(failure.code, ErrorCode::Unauthenticated | ErrorCode::Forbidden);
                StoreError { stream_abandoned: !is_denied, ..failure.into() }
            })?;
        if let Start::Small(buffered) = start {
            let permit = app.admission.request_permit().await?;
            app.meters.received_bytes.increment(buffered.data.len() as u64);
            return Ok(store_small(&app.writes, write, buffered, options.sha256, permit).await?);
        }
    }
    // Boxed, so that small writes do not pay for this future's size.
    Box::pin(store_large(app, write, body, length, options)).await
}

/// Reads a body that may be small. A body that has already arrived, as is usual, needs no extra filer call.
/// The caller is verified before a longer wait.
async fn read_start(
    app: &App,
    write: &mut impl FileWrite,
    body: &mut Chunker<impl ByteStream>,
    verify_first: bool,
) -> Result<Start, Failure> {
    let length = body.declared_length();
    let mut start = pin!(body.start());
    if verify_first {
        write.verify(&app.writes, length).await?;
        return Ok(start.await?);
    }
    if let Ok(start) = tokio::time::timeout(UNVERIFIED_BODY_TIMEOUT, &mut start).await {
        return Ok(start?);
    }
    // Poll both, because a buffer that is not polled cannot be spilled when other uploads need its memory.
    let mut verified = pin!(write.verify(&app.writes, length));
    tokio::select! {
        biased;
        verified = &mut verified => {
            verified?;
            Ok(start.await?)
        }
        start = &mut start => {
            verified.await?;
            Ok(start?)
        }
    }
}

/// Checks the write with the filer, and only then receives the rest of the body.
async fn store_large<W: FileWrite>(
    app: &Arc<App>,
    mut write: W,
    mut body: Chunker<impl ByteStream>,
    length: Option<u64>,
    options: StoreOptions,
) -> Result<Outcome<W>, StoreError> {
    let session = app.deps.filer.session().await?;
    let plan = write.plan_large(&app.writes, &session, length).await?;
    let is_content_defined =
        plan.chunking == Chunking::Content && length.is_none_or(|length| length <= CDC_FILE_BYTES_MAX);
    if is_content_defined {
        body.use_content_defined_chunks(app.writes.boundary_finder(plan.encryption.as_ref()).await?);
    }
    let wanted_digest =
        (is_content_defined && options.wants_fixed_chunk_hash).then_some(Digest::FixedChunkHash);
    let digest = options.sha256.map(Digest::Sha256).or(wanted_digest);
    let while_receiving = |failure| StoreError::while_receiving(app, failure);
    if plan.is_retry {
        let hashed = hash_body(&mut body, digest).await.map_err(while_receiving)?;
        let digests =
            write.digests(ComputedDigests { md5: None, fixed_chunk_hash: hashed.fixed_chunk_hash })?;
        return Ok((write.stored_reply(&app.writes, hashed.hash).await?, digests));
    }
    // Run in a separate task, so that chunk references are released even if the client disconnects.
    let upload = LargeUpload::new(&app.writes, write, session, length, digest);
    run_detached(&app.tasks, upload.run(body)).await?.map_err(while_receiving)
}
