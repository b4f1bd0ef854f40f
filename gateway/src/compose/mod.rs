//! Server-side copy, concatenation, append and overwrite (docs/design/large-files.md).
//!
//! Each builds a new manifest from ranges of existing files and new bytes. Whole chunks in the same tree gain
//! a reference, and no data moves. Partial chunks are read and stored again. Between trees all data is
//! copied, because one tenant's reference to a content does not entitle another to it.

mod list;
mod part;
mod turns;

use std::sync::Arc;
use std::time::Duration;

use hay_client::filer::{Begun, Original, Put, PutFile};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::FILE_BYTES_MAX;
use hay_common::retry::RetryPolicy;
use tokio::sync::OwnedSemaphorePermit;

use crate::limits::COMPOSED_CHUNK_BYTES_MIN;

pub(crate) use self::part::{Origin, Piece};
pub(crate) use self::turns::Turns;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::ingest::behind::behind;
use crate::portions::Taken;

/// Retry policy for a source that changed during the operation. Other gateways may be appending to it too.
const AGAIN: RetryPolicy = RetryPolicy {
    attempts_max: 60,
    pause_first: Duration::from_millis(2),
    pause_max: Duration::from_millis(250),
};

/// The file to create or replace.
#[derive(Clone)]
pub(crate) struct Target {
    /// The caller, switched to the destination's tree.
    pub(crate) caller: Authenticated,
    /// The write, without its content.
    pub(crate) put: PutFile,
}

/// Takes a request permit, to be held until the file is written even if the client disconnects. Otherwise a
/// client could start unlimited work without waiting for it.
///
/// # Errors
/// Returns `overloaded` if no permit is available.
pub(crate) async fn keep_place(
    app: &App,
    caller: &Authenticated,
) -> Result<(OwnedSemaphorePermit, Taken), Failure> {
    Ok((App::enter(&app.requests)?, app.place(&app.portions.requests, caller).await?))
}

/// Runs `once`, and retries it if a source changed meanwhile. A retry under the same `Idempotency-Key`
/// returns the first response, whatever has happened to the sources.
///
/// # Errors
/// Returns the error of `once`, or `source_changed` when the attempts are exhausted.
pub(crate) async fn settle<F>(app: &App, target: &Target, once: impl Fn() -> F) -> Result<Put, Failure>
where
    F: Future<Output = Result<Put, Failure>>,
{
    if target.put.idempotency.is_some() {
        let ticket = app.deps.filer.session().await?.ticket();
        let asked = app.deps.filer.begin(token(&target.caller), &ticket, &target.put, None, None).await;
        // Any error will recur in the attempt below.
        if let Ok(Begun::Finished(put)) = asked {
            return Ok(put);
        }
    }
    let mut attempt = 0;
    loop {
        let refused = match once().await {
            Err(refused) if may_pass(refused.code) => refused,
            done => return done,
        };
        attempt += 1;
        let Some(pause) = AGAIN.pause(attempt, app.deps.random.as_ref()) else { return Err(refused) };
        tokio::time::sleep(pause).await;
    }
}

/// Whether the error means that nothing was done and a retry may succeed.
fn may_pass(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::SourceChanged
            | ErrorCode::CopyGone
            | ErrorCode::SessionExpired
            | ErrorCode::SequencePassed
    )
}

/// Builds a file from `pieces`, which come from the files in `of`. A link in the destination path is
/// followed.
///
/// # Errors
/// Returns `source_changed` if a source has changed, or any error from the volume servers or the filer.
pub(crate) async fn make(
    app: &Arc<App>,
    target: &Target,
    pieces: &[Piece],
    of: &[Original],
) -> Result<Put, Failure> {
    match make_at(app, target, pieces, of).await {
        Err(refused) if refused.code == ErrorCode::IsLink => {
            let (path, caller) = behind(app, &target.caller, &target.put.path, refused).await?;
            let target = Target { caller, put: PutFile { path, ..target.put.clone() } };
            make_at(app, &target, pieces, of).await
        }
        made => made,
    }
}

async fn make_at(app: &Arc<App>, target: &Target, pieces: &[Piece], of: &[Original]) -> Result<Put, Failure> {
    let size = pieces.iter().fold(0, |sum: u64, piece| sum.saturating_add(piece.size()));
    if size > FILE_BYTES_MAX {
        return Err(Failure::new(ErrorCode::TooLarge, format!("a file may have {FILE_BYTES_MAX} bytes")));
    }
    let (filer, caller) = (&app.deps.filer, token(&target.caller));
    let session = filer.session().await?;
    if let [Piece::Part(part)] = pieces
        && let Some(content) = part.content()
        && part.of.is_in_tree_of(app, &target.caller).await?
    {
        match filer.compose(caller, &session.ticket(), (target.put.clone(), content), of.to_vec()).await {
            // The existing copies are unreliable or lack the required encryption. Their data can still be
            // read and stored again.
            Err(gone) if gone.code == ErrorCode::CopyGone => {}
            done => return done,
        }
    }
    let mut is_secret = false;
    if size > COMPOSED_CHUNK_BYTES_MIN as u64 {
        // Check the write before any data is copied.
        match filer.begin(caller, &session.ticket(), &target.put, None, Some(size)).await? {
            Begun::Finished(put) => return Ok(put),
            Begun::Proceed { seal, .. } => is_secret = seal.is_some(),
        }
    }
    list::List::new(app, (target, session), (size, is_secret)).make(pieces, of).await
}
