//! Receives one numbered chunk (a piece) of an upload.

use std::sync::Arc;

use bytes::Bytes;
use hay_client::filer::{Arrived, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ManifestId;
use hay_common::limits::FILE_BYTES_MAX;
use http_body::Body;

use super::stored::{Target, give};
use super::{Ongoing, path_of};
use crate::app::{App, token};
use crate::ingest::chunk::Chunker;
use crate::ingest::digest::Digest;
use crate::ingest::large::{Gathering, counted};

/// Returns a piece's offset in the file and its length. The length is exact if the total size is known, and
/// otherwise a maximum.
///
/// # Errors
/// Returns `invalid_argument` if the number is out of range, and `upload_conflict` for a sequential upload.
pub(crate) fn place_of(upload: &Upload, number: u64) -> Result<(u64, u64), Failure> {
    let Some(piece) = upload.piece_bytes.map(u64::from) else {
        let text = "this upload comes in order, and has no chunks with numbers: see docs/uploads.md";
        return Err(Failure::new(ErrorCode::UploadConflict, text));
    };
    let size = upload.size.unwrap_or(FILE_BYTES_MAX);
    match number.checked_mul(piece).filter(|offset| *offset < size) {
        Some(offset) => Ok((offset, piece.min(size - offset))),
        None => Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("there is no chunk {number}: the upload has {}, from 0 on", size.div_ceil(piece)),
        )),
    }
}

/// Checks a piece's `length` against the expected length `most`.
///
/// # Errors
/// Returns `invalid_argument` on a mismatch.
pub(crate) fn check_length(upload: &Upload, (length, most): (u64, u64)) -> Result<(), Failure> {
    if length == most || (upload.size.is_none() && (1..most).contains(&length)) {
        return Ok(());
    }
    let text = format!("this chunk has {most} bytes, and {length} are sent");
    Err(Failure::new(ErrorCode::InvalidArgument, text))
}

/// Receives a body and adds it to an upload atomically. Must run in its own task, like [`Gathering::run`].
pub(super) async fn receive<B>(
    gathering: Gathering,
    chunker: &mut Chunker<B>,
    target: Target,
) -> Result<(), Failure>
where
    B: Body<Data = Bytes> + Unpin,
{
    let manifest = ManifestId::from_random(gathering.app.deps.random.u128());
    let outcome = gathering.run(manifest, chunker).await?;
    let Gathering { app, caller, session, .. } = &gathering;
    if let Some(mut single) = outcome.single {
        let chunk = (single.reference, &mut single.arrived.chunk);
        return give(app, (caller, session), target, chunk).await;
    }
    if outcome.referenced == 0 {
        return Err(Failure::new(ErrorCode::InvalidArgument, "a chunk has at least one byte"));
    }
    let take = target.take(Arrived::Gathered(manifest));
    let taken = app.deps.filer.take_chunks(token(caller), session, take).await;
    if let Err(refused) = &taken {
        gathering.discard(Some((manifest, counted(refused, outcome.stored_bytes))), Vec::new()).await;
    }
    taken
}

/// Receives the piece at `offset`, which has at most `most` bytes.
///
/// # Errors
/// Returns any error from the body, the volume servers or the filer. The upload is then unchanged.
pub(crate) async fn take<B>(
    app: &Arc<App>,
    (at, upload): (&Ongoing, &Upload),
    (offset, most): (u64, u64),
    digest: Option<[u8; 32]>,
    mut chunker: Chunker<B>,
) -> Result<(), Failure>
where
    B: Body<Data = Bytes> + Unpin,
{
    let gathering = Gathering {
        app: Arc::clone(app),
        caller: at.caller,
        session: app.deps.filer.session().await?,
        announced: chunker.announced(),
        digest: digest.map(Digest::Sha256),
        before: 0,
        most,
        path: path_of(upload).map(str::to_owned),
        is_put: false,
    };
    receive(gathering, &mut chunker, Target { upload: at.id, offset, behind: None }).await
}
