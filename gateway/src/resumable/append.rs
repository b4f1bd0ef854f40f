//! Appends to a sequential upload. Used by both tus and the IETF draft.
//!
//! An upload has the same chunks as any file, so its last chunk is usually partial. That is stored as a small
//! piece, and later data as further pieces. When the chunk fills, one full chunk replaces them all. Small
//! requests therefore do not each rewrite the partial chunk.

use std::sync::Arc;

use bytes::Bytes;
use hay_client::filer::{Session, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::REFS_PER_ROW_MAX;
use http_body::Body;

use super::piece::receive;
use super::stored::{Target, give, last_chunk};
use super::{CHUNK, Ongoing, path_of};
use crate::app::App;
use crate::ingest::chunk::{Chunker, FullChunk};
use crate::ingest::digest::Digest;
use crate::ingest::large::Gathering;
use crate::ingest::store::{Place, chunk_of, hash_of, own_or_append_at};

/// Maximum pieces of a partial chunk. One more causes them to be merged.
const PARTS_MAX: u64 = REFS_PER_ROW_MAX as u64 - 1;

/// The result of appending a body.
#[derive(Debug)]
pub(crate) struct Appended {
    /// Bytes of the upload that are now stored.
    pub(crate) end: u64,
    /// The error that stopped the body, if any.
    pub(crate) fault: Option<Failure>,
}

/// Returns the offset of the next chunk to store: the end of the upload for another piece, or the start of
/// the partial chunk if that will be replaced.
fn begins_at(upload: &Upload, coming: Option<u64>) -> u64 {
    let had = upload.seen.bytes;
    let full = had - had % CHUNK;
    let parts = u64::from(upload.seen.chunks).saturating_sub(had / CHUNK);
    let stays_small = |coming: u64| {
        let end = had.saturating_add(coming);
        coming == 0 || (parts < PARTS_MAX && end < full + CHUNK && upload.size != Some(end))
    };
    if coming.is_some_and(stays_small) { had } else { full }
}

/// Appends a body to an upload, keeping the received data if the body is interrupted. Must run in its own
/// task, so that this data is stored even if the client disconnects.
///
/// # Errors
/// Fails only if the append cannot start. Later errors are returned in `Appended`.
pub(crate) async fn append<B>(
    app: &Arc<App>,
    at: &Ongoing,
    upload: &Upload,
    mut chunker: Chunker<B>,
) -> Result<Appended, Failure>
where
    B: Body<Data = Bytes> + Unpin,
{
    let (had, offset) = (upload.seen.bytes, begins_at(upload, chunker.announced()));
    if offset < had {
        chunker.begin_with(last_chunk(app, &at.caller, upload).await?);
    }
    let session = app.deps.filer.session().await?;
    let mut going = Going { app, at, upload, session, offset, end: had };
    let mut waiting = None;
    loop {
        // Receive the next chunk while the previous one is being stored.
        let coming = async { Ok::<_, Failure>(chunker.next().await) };
        let fault = match tokio::try_join!(coming, going.store(waiting.take())) {
            Ok((Ok(Some(chunk)), ())) => {
                waiting = Some(chunk);
                continue;
            }
            Ok((Ok(None), ())) => return Ok(Appended { end: going.end, fault: None }),
            Ok((Err(fault), ())) => {
                let rest = chunker.rest().await;
                going.store(rest).await.err().unwrap_or_else(|| fault.into())
            }
            Err(failure) => failure,
        };
        return Ok(Appended { end: going.end, fault: Some(fault) });
    }
}

/// The state of an append in progress.
struct Going<'a> {
    app: &'a App,
    at: &'a Ongoing,
    upload: &'a Upload,
    session: Arc<Session>,
    /// Offset of the next chunk.
    offset: u64,
    /// Current size of the upload. Exceeds `offset` until the first chunk has replaced the partial one.
    end: u64,
}

impl Going<'_> {
    async fn store(&mut self, full: Option<FullChunk>) -> Result<(), Failure> {
        let Some(mut full) = full else { return Ok(()) };
        let end = self.offset + full.data.len() as u64;
        // The chunk may contain only bytes that were already stored.
        if end <= self.end {
            return Ok(());
        }
        self.app.meters.received_bytes.increment(end - self.end);
        let chunk = chunk_of(hash_of(&full.data).await?, &full.data)?;
        let place = Place::beside(path_of(self.upload), end - self.end);
        let reference = own_or_append_at(self.app, &self.at.caller, (chunk, place), &mut full).await?;
        let target = Target { upload: self.at.id, offset: self.offset, behind: Some(self.end) };
        give(self.app, (&self.at.caller, &self.session), target, (reference, &mut full)).await?;
        (self.offset, self.end) = (end, end);
        Ok(())
    }
}

/// Appends a body atomically, because its digest can be verified only at its end.
///
/// # Errors
/// Returns `digest_mismatch`, or any error from the body, the volume servers or the filer.
pub(crate) async fn append_whole<B>(
    app: &Arc<App>,
    at: &Ongoing,
    upload: &Upload,
    digest: Digest,
    mut chunker: Chunker<B>,
) -> Result<Appended, Failure>
where
    B: Body<Data = Bytes> + Unpin,
{
    let (had, announced) = (upload.seen.bytes, chunker.announced());
    let offset = begins_at(upload, announced);
    // One command must be able to adopt all the chunks.
    let most = REFS_PER_ROW_MAX as u64 * CHUNK;
    if announced.is_none_or(|coming| coming > most - CHUNK) {
        let text = format!(
            "bytes with a checksum come with their Content-Length, and at most {} at once",
            most - CHUNK
        );
        return Err(Failure::new(ErrorCode::TooLarge, text));
    }
    if offset < had {
        chunker.begin_with(last_chunk(app, &at.caller, upload).await?);
    }
    let gathering = Gathering {
        app: Arc::clone(app),
        caller: at.caller,
        session: app.deps.filer.session().await?,
        announced: None,
        digest: Some(digest),
        before: (had - offset) as usize,
        most,
        path: path_of(upload).map(str::to_owned),
        is_put: false,
    };
    receive(gathering, &mut chunker, Target { upload: at.id, offset, behind: Some(had) }).await?;
    Ok(Appended { end: had + announced.unwrap_or_default(), fault: None })
}
