//! Writes empty and single-chunk files: in one internal call if the filer stages the bytes, otherwise in at
//! most three (begin, append, commit).

use std::sync::Arc;

use hay_client::filer::{Begun, ChunkRef, Content, Put, StagedCopy, Ticket};
use hay_client::writer::REPEATS;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::Chunk;
use hay_common::staged::StagedData;

use super::behind::behind;
use super::chunk::FullChunk;
use super::store::{append, chunk_of, code, hash_of};
use super::{PutAsk, apart};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::encryption::sealed::sealed_bytes;

/// Returns a session and sequence number for a request. Every attempt to publish its file uses this ticket.
async fn new_ticket(app: &App) -> Result<Ticket, Failure> {
    Ok(app.deps.filer.session().await?.ticket())
}

/// Whether the error means that nothing was done and the write may be retried.
fn may_go_on(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::CopyGone | ErrorCode::SessionExpired | ErrorCode::SequencePassed)
}

/// Returns the ticket for a retry after such an error: the same one, unless it can no longer take effect.
async fn ticket_after(app: &App, ticket: Ticket, refused: &Failure) -> Result<Ticket, Failure> {
    match refused.code {
        ErrorCode::SessionExpired => new_ticket(app).await,
        ErrorCode::SequencePassed => Ok(ticket.another()),
        _ => Ok(ticket),
    }
}

/// Writes a body that was fully received before any filer call. A small one is staged with the commit. For
/// others, `Begin` gets the hash, and finishes the write if the tenant already has an unencrypted copy.
///
/// A staged write leaves nothing in a volume, so it runs without a task and may be cancelled with the
/// request. Other writes run in their own task, which holds the permit `place` until it ends. An appended
/// needle must be reported to the filer even if the client disconnects.
///
/// # Errors
/// Returns `digest_mismatch`, or any error from the filer or the volume servers.
pub(crate) async fn put_known(
    app: &Arc<App>,
    caller: Authenticated,
    ask: PutAsk,
    mut full: FullChunk,
    place: impl Send + 'static,
) -> Result<Put, Failure> {
    let hash = hash_of(&full.data).await?;
    check_digest(ask.digest, hash.0)?;
    let chunk = chunk_of(hash, &full.data)?;
    let tried = match try_staged(app, &caller, &ask, chunk, &mut full).await? {
        (_, Some(put)) if is_final(&put) => return put,
        tried => tried,
    };
    let shared = Arc::clone(app);
    // Boxed, so that writes that have already finished do not pay for this future's size.
    let work = Box::pin(async move {
        let _place = place;
        match put_chunk(&shared, &caller, &ask, chunk, &mut full, tried).await {
            Err(refused) if refused.code == ErrorCode::IsLink => {
                let (there, caller) = behind(&shared, &caller, &ask.path, refused).await?;
                let ask = PutAsk { behind: Some(there), ..ask };
                // The link's destination may have a different encryption policy.
                full.seal_with = None;
                let tried = try_staged(&shared, &caller, &ask, chunk, &mut full).await?;
                put_chunk(&shared, &caller, &ask, chunk, &mut full, tried).await
            }
            put => put,
        }
    });
    apart(app, work).await?
}

/// A write's ticket, and the filer's reply if staging was attempted.
type Tried = (Ticket, Option<Result<Put, Failure>>);

/// Whether this result leaves nothing to retry.
fn is_final(put: &Result<Put, Failure>) -> bool {
    !matches!(put, Err(refused) if may_go_on(refused) || refused.code == ErrorCode::IsLink)
}

/// Tries a staged write if the chunk is within the filer's staging limit.
async fn try_staged(
    app: &App,
    caller: &Authenticated,
    ask: &PutAsk,
    chunk: Chunk,
    full: &mut FullChunk,
) -> Result<Tried, Failure> {
    let ticket = new_ticket(app).await?;
    // The first session reports the limit. If encryption may be required, `Begin` must be called first.
    let may_come = chunk.size > 0 && chunk.size <= app.deps.filer.stage_bytes_max();
    let said = match may_come {
        true => Some(stage(app, caller, ask, chunk, full, &ticket).await),
        false => None,
    };
    Ok((ticket, said))
}

/// Continues a write after [`try_staged`].
async fn put_chunk(
    app: &App,
    caller: &Authenticated,
    ask: &PutAsk,
    chunk: Chunk,
    full: &mut FullChunk,
    (mut ticket, said): Tried,
) -> Result<Put, Failure> {
    let may_stage = said.is_none();
    match said {
        Some(Err(refused)) if may_go_on(&refused) => ticket = ticket_after(app, ticket, &refused).await?,
        Some(put) => return put,
        None => {}
    }
    match begin_known(app, caller, ask, (chunk, may_stage), full, ticket.clone()).await {
        // The session or sequence number expired before anything was done.
        Err(refused) if may_go_on(&refused) && refused.code != ErrorCode::CopyGone => {
            let ticket = ticket_after(app, ticket, &refused).await?;
            begin_known(app, caller, ask, (chunk, may_stage), full, ticket).await
        }
        put => put,
    }
}

/// Commits a small file together with its bytes, in one call.
async fn stage(
    app: &App,
    caller: &Authenticated,
    ask: &PutAsk,
    chunk: Chunk,
    full: &mut FullChunk,
    ticket: &Ticket,
) -> Result<Put, Failure> {
    code(app, &chunk, full).await?;
    let staged = StagedCopy {
        copy: CopyId::from_random(app.deps.random.u128()),
        codec: full.codec,
        data: StagedData::new(full.data.clone()),
    };
    let put =
        app.deps.filer.put_staged(token(caller), ticket, ask.command(chunk.hash), chunk, staged).await?;
    app.meters.staged_chunks.increment(1);
    Ok(put)
}

/// Upper bound on a chunk's encoded size.
fn longest(chunk: &Chunk, full: &FullChunk) -> usize {
    let bytes = chunk.size as usize;
    if full.seal_with.is_some() { sealed_bytes(bytes) } else { bytes }
}

/// Calls `Begin` with the hash and finishes the write. With `may_stage`, the bytes may still be staged if the
/// filer allows it.
async fn begin_known(
    app: &App,
    caller: &Authenticated,
    ask: &PutAsk,
    (chunk, may_stage): (Chunk, bool),
    full: &mut FullChunk,
    mut ticket: Ticket,
) -> Result<Put, Failure> {
    let is_empty = chunk.size == 0;
    let command = ask.command(chunk.hash);
    let content = match is_empty {
        true => Content::Empty,
        false => Content::Chunk(ChunkRef { chunk, new_copy: None }),
    };
    let begun = app
        .deps
        .filer
        .begin(token(caller), &ticket, &command, Some(content), Some(u64::from(chunk.size)))
        .await?;
    match begun {
        Begun::Finished(put) => {
            app.meters.own_chunks.increment(u64::from(!is_empty));
            Ok(put)
        }
        Begun::Proceed { seal, opener: Some(opener), .. } => {
            // The tenant already has this content. Verify that it can be decrypted, because the client may
            // delete its last readable copy.
            app.secrets.open(&opener).await?;
            app.meters.own_chunks.increment(1);
            full.seal_with = seal.map(Box::new);
            let own = ChunkRef { chunk, new_copy: None };
            commit(app, caller, ask, chunk, full, ticket, Some(own)).await
        }
        Begun::Proceed { .. } if is_empty => {
            app.deps.filer.put(token(caller), &ticket, command, Content::Empty).await
        }
        Begun::Proceed { seal, stage_bytes_max, .. } => {
            full.seal_with = seal.map(Box::new);
            // Encryption makes the data longer.
            if may_stage && longest(&chunk, full) <= stage_bytes_max as usize {
                match stage(app, caller, ask, chunk, full, &ticket).await {
                    Err(refused) if may_go_on(&refused) => {
                        ticket = ticket_after(app, ticket, &refused).await?;
                    }
                    put => return put,
                }
            }
            commit(app, caller, ask, chunk, full, ticket, None).await
        }
    }
}

/// Appends a chunk unless it is already `stored`, and publishes the file. Retries if the copy is gone or the
/// session has expired, since the bytes are still in memory.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn commit(
    app: &App,
    caller: &Authenticated,
    ask: &PutAsk,
    chunk: Chunk,
    full: &mut FullChunk,
    mut ticket: Ticket,
    mut stored: Option<ChunkRef>,
) -> Result<Put, Failure> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let reference = match stored {
            Some(stored) => stored,
            None => append(app, chunk, full).await?,
        };
        let content = Content::Chunk(reference);
        let put = app.deps.filer.put(token(caller), &ticket, ask.command(chunk.hash), content).await;
        let refused = match put {
            Err(failure) if may_go_on(&failure) => failure,
            done => return done,
        };
        let Some(pause) = REPEATS.pause(attempt, app.deps.random.as_ref()) else { return Err(refused) };
        tokio::time::sleep(pause).await;
        // A copy must be committed in the session in which it was appended. Only this error leaves the
        // session valid and the copy usable.
        stored = (refused.code == ErrorCode::SequencePassed).then_some(reference);
        ticket = ticket_after(app, ticket, &refused).await?;
    }
}

/// Compares the received SHA-256 with the announced one.
///
/// # Errors
/// Returns `digest_mismatch` if they differ.
pub(crate) fn check_digest(announced: Option<[u8; 32]>, found: [u8; 32]) -> Result<(), Failure> {
    match announced {
        Some(announced) if announced != found => Err(Failure::new(
            ErrorCode::DigestMismatch,
            format!(
                "the bytes that arrived have SHA-256 {}, announced was {}: nothing was stored",
                ContentHash(found),
                ContentHash(announced)
            ),
        )),
        _ => Ok(()),
    }
}
