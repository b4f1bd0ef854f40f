//! Files made of others on the server: copies, several that are joined, one with something appended or replaced (docs/design/large-files.md).
//!
//! All of them are one thing: a new list of chunks from parts of files and new bytes. Whole chunks of files in the same tree are counted once more, and no byte of
//! them moves. What is cut is read and stored anew. Between trees all bytes move: that somebody has a content is no reason to let another have it.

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

/// How often something is made anew because a file was changed that it is made of. Other gateways may append to it, too.
const AGAIN: RetryPolicy = RetryPolicy {
    attempts_max: 60,
    pause_first: Duration::from_millis(2),
    pause_max: Duration::from_millis(250),
};

/// A file that is to be made.
#[derive(Clone)]
pub(crate) struct Target {
    /// Whoever asks, in the tree where it is to stand.
    pub(crate) caller: Authenticated,
    /// The put, but for its content.
    pub(crate) put: PutFile,
}

/// A place among the requests in work. It is to be kept until a file is made, also when the client goes away: else he could have any number of them made at once, and wait for none.
///
/// # Errors
/// `overloaded`.
pub(crate) async fn keep_place(
    app: &App,
    caller: &Authenticated,
) -> Result<(OwnedSemaphorePermit, Taken), Failure> {
    Ok((App::enter(&app.requests)?, app.place(&app.portions.requests, caller).await?))
}

/// Makes a file of other files, which may be changed meanwhile: then it is made anew. Asked once more under its `Idempotency-Key` it gives the first answer, whatever
/// became of them.
///
/// # Errors
/// What `once` says; `source_changed` where that goes on for too long.
pub(crate) async fn settle<F>(app: &App, target: &Target, once: impl Fn() -> F) -> Result<Put, Failure>
where
    F: Future<Output = Result<Put, Failure>>,
{
    if target.put.idempotency.is_some() {
        let ticket = app.deps.filer.session().await?.ticket();
        let asked = app.deps.filer.begin(token(&target.caller), &ticket, &target.put, None, None).await;
        // What else is to be said of it is said below.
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

/// Whether a refusal says that nothing was done, and that the same may go well a moment later.
fn may_pass(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::SourceChanged
            | ErrorCode::CopyGone
            | ErrorCode::SessionExpired
            | ErrorCode::SequencePassed
    )
}

/// Makes a file of `pieces`, which come from the files in `of`. With a link in its path it is made where that leads.
///
/// # Errors
/// What the volumes or the filer say; `source_changed` where one of the files is not what it was.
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
            // Its copies can't be relied on, or are not kept as they are to be here. The bytes are still to be had.
            Err(gone) if gone.code == ErrorCode::CopyGone => {}
            done => return done,
        }
    }
    let mut is_secret = false;
    if size > COMPOSED_CHUNK_BYTES_MIN as u64 {
        // Before anything moves.
        match filer.begin(caller, &session.ticket(), &target.put, None, Some(size)).await? {
            Begun::Finished(put) => return Ok(put),
            Begun::Proceed { seal, .. } => is_secret = seal.is_some(),
        }
    }
    list::List::new(app, (target, session), (size, is_secret)).make(pieces, of).await
}
