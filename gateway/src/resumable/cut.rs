//! Rechunks an upload whose destination uses content-defined chunking.
//!
//! An upload's chunks have the client's boundaries and arrive in any order. At completion, the data is reread
//! and stored as new chunks, except those that the tenant already has. One command then publishes the file
//! and discards the upload. A failure before that leaves the upload intact.

use std::sync::Arc;

use bytes::Bytes;
use hay_client::filer::{Attributes, Begun, Condition, NewIds, Put, PutFile, Session, Upload};
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::{CHUNK_BYTES_MAX, CUT_BYTES_MIN, FILE_BYTES_MAX, RPC_BULK_TIMEOUT};
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::mpsc;

use super::stored::read_all;
use super::{Note, Ongoing, path_of};
use crate::app::{App, token};
use crate::ingest::body::{BodyReader, BodyRules, EndMark, STOPPING_PATIENCE};
use crate::ingest::chunk::Chunker;
use crate::ingest::cutter::{Cutter, cutter};
use crate::ingest::digest::Digest;
use crate::ingest::large::Gathering;
use crate::limits::CUT_ANEW_BYTES_MAX;
use crate::memory::rate::RateLimits;

/// A pending rechunking of an upload.
pub(super) struct Cut {
    cutter: Cutter,
    session: Arc<Session>,
}

/// Whether quota or disks cannot hold the file alongside the upload. The file then keeps its original chunks.
pub(super) fn has_no_room(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::QuotaExceeded | ErrorCode::StorageFull)
}

impl Cut {
    /// Prepares to rechunk an upload, or returns `None` if it keeps its original chunks.
    ///
    /// # Errors
    /// Returns any error that a PUT of the file would get.
    pub(super) async fn of(app: &App, at: &Ongoing, upload: &Upload) -> Result<Option<Self>, Failure> {
        let bytes = upload.seen.bytes;
        let may_be_cut = (CUT_BYTES_MIN as u64 + 1..=CUT_ANEW_BYTES_MAX).contains(&bytes);
        let Some(path) = path_of(upload).filter(|_| may_be_cut) else { return Ok(None) };
        let put = PutFile {
            path: path.to_owned(),
            condition: Condition::default(),
            attributes: Attributes::default(),
            ids: NewIds::draw(app.deps.random.as_ref()),
            idempotency: None,
        };
        let session = app.deps.filer.session().await?;
        match app.deps.filer.begin(token(&at.caller), &session.ticket(), &put, None, Some(bytes)).await {
            Ok(Begun::Proceed { seal, chunking: Chunking::Content, .. }) => {
                Ok(Some(Self { cutter: cutter(app, seal.as_ref()).await?, session }))
            }
            Ok(_) => Ok(None),
            Err(full) if has_no_room(&full) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Rereads and rechunks an upload, then publishes its file. `sent` is the content hash of the original
    /// chunks. Must run in its own task, so that a client that disconnects finds the file when it retries.
    ///
    /// # Errors
    /// Returns `digest_mismatch`, `upload_conflict` if data arrived meanwhile, or any error from the filer or
    /// the volume servers.
    pub(super) async fn make(
        self,
        app: &Arc<App>,
        at: &Ongoing,
        upload: &Upload,
        sent: ContentHash,
    ) -> Result<Put, Failure> {
        let manifest = ManifestId::from_random(app.deps.random.u128());
        let gathering = Gathering {
            app: Arc::clone(app),
            caller: at.caller,
            session: self.session,
            announced: None,
            digest: upload.digest.map(Digest::Sha256),
            before: 0,
            most: FILE_BYTES_MAX,
            path: path_of(upload).map(str::to_owned),
            is_put: false,
        };
        let (parts, mut coming) = mpsc::channel::<Bytes>(1);
        let body = StreamBody::new(futures::stream::poll_fn(move |cx| {
            coming.poll_recv(cx).map(|part| part.map(|part| Ok::<_, Failure>(Frame::data(part))))
        }));
        let reader = BodyReader::new(body, Some(upload.seen.bytes), rules(app), app.deps.clock.clone());
        let mut chunker = Chunker::new(reader, app.uploads.clone(), CHUNK_BYTES_MAX);
        chunker.cut_by(self.cutter);
        let storing = async {
            let stored = gathering.run(manifest, &mut chunker).await;
            // Dropping the chunker stops the reader.
            drop(chunker);
            stored
        };
        let reading = async move {
            let read = read_all(app, (at, upload), &parts, true).await;
            drop(parts);
            read
        };
        let (read, stored) = tokio::join!(reading, storing);
        // Prefer the read error, which explains a truncated body.
        let mut outcome = stored.map_err(|failure| read.err().unwrap_or(failure))?;
        let note = Note { sent: sent.to_string(), ..Note::of(&upload.note) }.to_text();
        let put = match outcome.content(manifest) {
            Ok((hash, content)) => {
                let (caller, session) = (token(&at.caller), &gathering.session);
                let put = app.deps.filer.complete_upload_cut(caller, session, upload, (content, note)).await;
                put.and_then(|put| with_content(put, hash))
            }
            Err(failure) => Err(failure),
        };
        gathering.give_up(manifest, &outcome, &put).await;
        put
    }
}

/// Checks that the file has the expected content. Another gateway may have completed the upload first with
/// different data.
fn with_content(put: Put, hash: ContentHash) -> Result<Put, Failure> {
    match put.entry.content_hash == Some(hash) {
        true => Ok(put),
        false => Err(Failure::new(ErrorCode::UploadConflict, "the upload was completed as another file")),
    }
}

/// Body rules for data read from volume servers, which is limited only by the RPC timeout.
fn rules(app: &App) -> BodyRules {
    let rate = RateLimits { bytes_per_s_min: 1, window: RPC_BULK_TIMEOUT };
    let stopping = app.stopping.clone();
    BodyRules { rate, pressure: rate, end: EndMark::Given, stopping, stopping_patience: STOPPING_PATIENCE }
}
