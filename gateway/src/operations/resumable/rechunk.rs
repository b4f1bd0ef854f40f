//! Rechunks an upload whose destination uses content-defined chunking.
//!
//! An upload's chunks have the client's boundaries and arrive in any order. At completion, the data is reread
//! and stored as new chunks, except those that the tenant already has. One command then publishes the file
//! and discards the upload. A failure before that leaves the upload intact.
//!
//! A gateway rechunks eight files at a time, and one for each tenant.

use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::filer::{Attributes, BeginResult, NewIds, Put, PutFile, Session, Upload};
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::{CDC_CHUNK_BYTES_MIN, CHUNK_BYTES_MAX, RPC_BULK_TIMEOUT};
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::mpsc;

use super::data::{UploadData, read_all};
use super::{UploadHandle, UploadNote, path_of};
use crate::app::App;
use crate::identity::auth::token;
use crate::limits::RECHUNK_BYTES_MAX;
use crate::memory::rate::RateLimits;
use crate::transfer::download::downloader::Downloader;
use crate::transfer::ingest::body::{BodyReader, BodyRules, EndDetection, SHUTDOWN_STALL_TIMEOUT};
use crate::transfer::ingest::boundaries::BoundaryFinder;
use crate::transfer::ingest::chunk::Chunker;
use crate::transfer::ingest::digest::Digest;
use crate::transfer::ingest::large::{BodyIngest, IngestedBody};
use crate::transfer::ingest::md5::FileMd5;
use crate::transfer::ingest::uploader::Uploader;

/// A pending rechunking of an upload.
pub(crate) struct Rechunking {
    finder: BoundaryFinder,
    session: Arc<Session>,
}

/// Whether quota or disks cannot hold the file alongside the upload. The file then keeps its original chunks.
pub(crate) fn is_out_of_space(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::QuotaExceeded | ErrorCode::StorageFull)
}

impl Rechunking {
    /// Prepares to rechunk an upload, or returns `None` if it keeps its original chunks.
    ///
    /// # Errors
    /// Returns any error that a PUT of the file would get.
    pub(crate) async fn prepare(
        app: &App,
        handle: &UploadHandle,
        upload: &Upload,
    ) -> Result<Option<Self>, Failure> {
        let bytes = upload.progress.bytes;
        let is_eligible = (CDC_CHUNK_BYTES_MIN as u64 + 1..=RECHUNK_BYTES_MAX).contains(&bytes);
        let Some(path) = path_of(upload).filter(|_| is_eligible) else { return Ok(None) };
        let put =
            PutFile::new(path.to_owned(), Attributes::default(), NewIds::generate(app.deps.random.as_ref()));
        let session = app.deps.filer.session().await?;
        match app.deps.filer.begin(token(&handle.caller), &session.ticket(), &put, None, Some(bytes)).await {
            Ok(BeginResult::Proceed { required_encryption, chunking: Chunking::Content, .. }) => {
                Ok(Some(Self {
                    finder: app.writes.boundary_finder(required_encryption.as_ref()).await?,
                    session,
                }))
            }
            Ok(_) => Ok(None),
            Err(failure) if is_out_of_space(&failure) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Rereads and rechunks an upload, then publishes its file. `fixed_chunk_hash` is the content hash of the
    /// original chunks. Must run in its own task, so that a client that disconnects finds the file when it
    /// retries.
    ///
    /// # Errors
    /// Returns `digest_mismatch`, `upload_conflict` if data arrived meanwhile, or any error from the filer or
    /// the volume servers.
    pub(crate) async fn run(
        self,
        app: &Arc<App>,
        handle: &UploadHandle,
        upload: &Upload,
        fixed_chunk_hash: ContentHash,
    ) -> Result<Put, Failure> {
        let manifest = ManifestId::from_random(app.deps.random.u128());
        let ingest = BodyIngest {
            digest: upload.digest.map(Digest::Sha256),
            ..BodyIngest::new(&app.writes, handle.caller, self.session, path_of(upload))
        };
        let known_md5 = super::md5::finish(app, handle, upload, fixed_chunk_hash).await;
        let md5 = if known_md5.is_some() { FileMd5::OFF } else { FileMd5::new(&app.writes) };
        let data = UploadData::of(upload);
        let mut outcome = Box::pin(store_again(app, &ingest, data, manifest, Some(self.finder), md5)).await?;
        let note = UploadNote {
            fixed_chunk_hash: fixed_chunk_hash.to_string(),
            ..UploadNote::parse(&upload.client_metadata)
        }
        .to_text();
        let put = match outcome.content(manifest) {
            Ok((hash, content)) => {
                let (caller, session) = (token(&handle.caller), &ingest.session);
                let put = app
                    .deps
                    .filer
                    .complete_rechunked_upload(
                        caller,
                        session,
                        upload,
                        content,
                        note,
                        known_md5.or(outcome.md5),
                    )
                    .await;
                put.and_then(|put| check_content_hash(put, hash))
            }
            Err(failure) => Err(failure),
        };
        // Another gateway may have completed the upload first.
        let is_used = put.as_ref().map(|put| put.entry.manifest == Some(manifest));
        ingest.release_manifest(manifest, &outcome, is_used).await;
        put
    }
}

/// Rereads `data` and stores it in the unpublished `manifest`. Without a `finder`, the chunks have a fixed size.
///
/// # Errors
/// Returns any error from the filer or the volume servers, after abandoning the manifest.
pub(crate) async fn store_again<C: Uploader + Downloader>(
    app: &App,
    ingest: &BodyIngest<C>,
    data: UploadData,
    manifest: ManifestId,
    finder: Option<BoundaryFinder>,
    md5: FileMd5,
) -> Result<IngestedBody, Failure> {
    let (parts, mut incoming) = mpsc::channel::<Bytes>(1);
    let body = StreamBody::new(futures::stream::poll_fn(move |cx| {
        incoming.poll_recv(cx).map(|part| part.map(|part| Ok::<_, Failure>(Frame::data(part))))
    }));
    let reader = BodyReader::new(body, Some(data.bytes), rules(app), app.deps.clock.clone());
    let mut chunker = Chunker::new(reader, app.writes.uploads.clone(), CHUNK_BYTES_MAX);
    if let Some(finder) = finder {
        chunker.use_content_defined_chunks(finder);
    }
    let storing = async {
        let stored = ingest.run_with_md5(manifest, &mut chunker, md5).await;
        // Dropping the chunker stops the reader.
        drop(chunker);
        stored
    };
    let reading = async move {
        let read = read_all(app, &ingest.caller, data, &parts, true).await;
        drop(parts);
        read
    };
    let (read, stored) = tokio::join!(reading, storing);
    // Prefer the read error, which explains a truncated body.
    stored.map_err(|failure| read.err().unwrap_or(failure))
}

/// Checks that the file has the expected content. Another gateway may have completed the upload first with
/// different data.
fn check_content_hash(put: Put, hash: ContentHash) -> Result<Put, Failure> {
    match put.entry.content_hash == Some(hash) {
        true => Ok(put),
        false => Err(Failure::new(
            ErrorCode::UploadConflict,
            "the upload was already completed with different content",
        )),
    }
}

/// Body rules for data read from volume servers, which is limited only by the RPC timeout.
fn rules(app: &App) -> BodyRules {
    let rate = RateLimits { bytes_per_s_min: 1, window: RPC_BULK_TIMEOUT };
    let stopping = app.stopping.clone();
    BodyRules {
        rate,
        pressure: rate,
        end: EndDetection::Framing,
        stopping,
        shutdown_stall_timeout: SHUTDOWN_STALL_TIMEOUT,
    }
}
