//! Writes empty and single-chunk files: in one internal call if the filer stages the bytes, otherwise in at
//! most three (begin, append, commit). To *stage* a content is to keep it in the metadata store until a
//! background job moves it to a volume.

use std::sync::Arc;

use hay_client::filer::{BeginResult, ChunkRef, NewContent, Put, PutFile, PutStaged, Ticket};
use hay_client::writer::APPEND_RETRY;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::CopyId;
use hay_common::model::Chunk;
use hay_common::staged::StagedData;

use super::chunk::BufferedChunk;
use super::digest::check_digest;
use super::links::follow_link;
use super::md5::FileMd5;
use super::params::PutParams;
use super::store::{append, chunk_of, encode, hash_of};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::encryption::format::ciphertext_bytes;
use crate::tasks::run_detached;

/// Returns a session and sequence number for a request. Every attempt to publish its file uses this ticket.
pub(crate) async fn new_ticket(app: &App) -> Result<Ticket, Failure> {
    Ok(app.deps.filer.session().await?.ticket())
}

/// Whether the error means that nothing was done and the write may be retried.
pub(crate) fn is_retryable(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::CopyGone | ErrorCode::SessionExpired | ErrorCode::SequencePassed)
}

/// Returns the ticket for a retry after such an error: the same one, unless it can no longer take effect.
pub(crate) async fn retry_ticket(app: &App, ticket: Ticket, error: &Failure) -> Result<Ticket, Failure> {
    match error.code {
        ErrorCode::SessionExpired => new_ticket(app).await,
        ErrorCode::SequencePassed => Ok(ticket.next_in_session()),
        _ => Ok(ticket),
    }
}

/// Writes a body that was fully received before any filer call. A small one is staged with the commit. For
/// others, `Begin` gets the hash, and finishes the write if the tenant already has an unencrypted copy.
///
/// A staged write leaves nothing in a volume, so it runs without a task and may be cancelled with the
/// request. Other writes run in their own task, which holds `permit` until it ends. An appended
/// needle must be reported to the filer even if the client disconnects.
///
/// # Errors
/// Returns `digest_mismatch`, or any error from the filer or the volume servers.
pub(crate) async fn put_small(
    app: &Arc<App>,
    caller: Authenticated,
    mut params: PutParams,
    mut buffered: BufferedChunk,
    permit: impl Send + 'static,
) -> Result<Put, Failure> {
    let mut md5 = FileMd5::new(app);
    md5.update(&buffered.data).await?;
    let hash = hash_of(&buffered.data).await?;
    params.md5 = md5.finish().await?;
    check_digest(params.digest, hash.0)?;
    let chunk = chunk_of(hash, &buffered.data)?;
    let stage_attempt = match try_staged(app, &caller, &params, chunk, &mut buffered).await? {
        (_, Some(put)) if is_final(&put) => return put,
        stage_attempt => stage_attempt,
    };
    let task_app = Arc::clone(app);
    // Boxed, so that writes that have already finished do not pay for this future's size.
    let work = Box::pin(async move {
        let _permit = permit;
        match put_chunk(&task_app, &caller, &params, chunk, &mut buffered, stage_attempt).await {
            Err(error) if error.code == ErrorCode::IsLink => {
                let (target_path, caller) = follow_link(&task_app, &caller, &params.path, error).await?;
                let params = PutParams { link_target: Some(target_path), ..params };
                // The link's destination may have a different encryption policy.
                buffered.required_encryption = None;
                let stage_attempt = try_staged(&task_app, &caller, &params, chunk, &mut buffered).await?;
                put_chunk(&task_app, &caller, &params, chunk, &mut buffered, stage_attempt).await
            }
            put => put,
        }
    });
    run_detached(app, work).await?
}

/// A write's ticket, and the filer's reply if staging was attempted.
type StageAttempt = (Ticket, Option<Result<Put, Failure>>);

/// Whether this result leaves nothing to retry.
fn is_final(put: &Result<Put, Failure>) -> bool {
    !matches!(put, Err(error) if is_retryable(error) || error.code == ErrorCode::IsLink)
}

/// Tries a staged write if the chunk is within the filer's staging limit.
async fn try_staged(
    app: &App,
    caller: &Authenticated,
    params: &PutParams,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
) -> Result<StageAttempt, Failure> {
    let ticket = new_ticket(app).await?;
    // The gateway learns the staging limit when it opens a session. If encryption may be required, `Begin`
    // must be called first.
    let fits = chunk.size > 0 && chunk.size <= app.deps.filer.stage_bytes_max();
    let stage_result = match fits {
        true => Some(stage(app, caller, params, chunk, buffered, &ticket).await),
        false => None,
    };
    Ok((ticket, stage_result))
}

/// Continues a write after [`try_staged`].
async fn put_chunk(
    app: &App,
    caller: &Authenticated,
    params: &PutParams,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
    (mut ticket, stage_result): StageAttempt,
) -> Result<Put, Failure> {
    let may_stage = stage_result.is_none();
    match stage_result {
        Some(Err(error)) if is_retryable(&error) => ticket = retry_ticket(app, ticket, &error).await?,
        Some(put) => return put,
        None => {}
    }
    match begin_with_hash(app, caller, params, chunk, may_stage, buffered, ticket.clone()).await {
        // The session or sequence number expired before anything was done.
        Err(error) if is_retryable(&error) && error.code != ErrorCode::CopyGone => {
            let ticket = retry_ticket(app, ticket, &error).await?;
            begin_with_hash(app, caller, params, chunk, may_stage, buffered, ticket).await
        }
        put => put,
    }
}

/// Commits a small file together with its bytes, in one call.
async fn stage(
    app: &App,
    caller: &Authenticated,
    params: &PutParams,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
    ticket: &Ticket,
) -> Result<Put, Failure> {
    encode(app, &chunk, buffered).await?;
    let content = NewContent::Chunk(ChunkRef { chunk, new_copy: None });
    let staged = PutStaged {
        file: PutFile { content, ..params.commit_command(chunk.hash) },
        staged_bytes_max: 0,
        copy: CopyId::from_random(app.deps.random.u128()),
        codec: buffered.codec,
        data: StagedData::new(buffered.data.clone()),
    };
    let put = app.deps.filer.put_staged(token(caller), ticket, staged, params.md5).await?;
    app.meters.staged_chunks.increment(1);
    Ok(put)
}

/// Upper bound on a chunk's encoded size.
pub(crate) fn encoded_bytes_max(chunk: &Chunk, buffered: &BufferedChunk) -> usize {
    let bytes = chunk.size as usize;
    if buffered.required_encryption.is_some() { ciphertext_bytes(bytes) } else { bytes }
}

/// Calls `Begin` with the hash and finishes the write. With `may_stage`, the bytes may still be staged if the
/// filer allows it.
async fn begin_with_hash(
    app: &App,
    caller: &Authenticated,
    params: &PutParams,
    chunk: Chunk,
    may_stage: bool,
    buffered: &mut BufferedChunk,
    mut ticket: Ticket,
) -> Result<Put, Failure> {
    let is_empty = chunk.size == 0;
    let command = params.commit_command(chunk.hash);
    let content = match is_empty {
        true => NewContent::Empty,
        false => NewContent::Chunk(ChunkRef { chunk, new_copy: None }),
    };
    // Without the hash, the time taken cannot tell a presigned URL's holder that the tenant has the content.
    let content = (!caller.is_presigned()).then_some((content, params.md5));
    let outcome =
        app.deps.filer.begin(token(caller), &ticket, &command, content, Some(u64::from(chunk.size))).await?;
    match outcome {
        BeginResult::Finished(put) => {
            app.meters.deduplicated_chunks.increment(u64::from(!is_empty));
            Ok(put)
        }
        BeginResult::Proceed {
            required_encryption: required,
            required_secret: Some(existing_secret),
            ..
        } => {
            // The tenant already has this content. Verify that the stored copy can be decrypted, because the
            // client may delete its own copy once this write succeeds.
            app.secrets.unwrap_cached(&existing_secret).await?;
            app.meters.deduplicated_chunks.increment(1);
            buffered.required_encryption = required.map(Box::new);
            let existing = ChunkRef { chunk, new_copy: None };
            commit(app, caller, params, chunk, buffered, ticket, Some(existing)).await
        }
        BeginResult::Proceed { .. } if is_empty => {
            app.deps.filer.put(token(caller), &ticket, command, NewContent::Empty, params.md5).await
        }
        BeginResult::Proceed { required_encryption: required, stage_bytes_max, .. } => {
            buffered.required_encryption = required.map(Box::new);
            // Encryption makes the data longer.
            if may_stage && encoded_bytes_max(&chunk, buffered) <= stage_bytes_max as usize {
                match stage(app, caller, params, chunk, buffered, &ticket).await {
                    Err(error) if is_retryable(&error) => {
                        ticket = retry_ticket(app, ticket, &error).await?;
                    }
                    put => return put,
                }
            }
            commit(app, caller, params, chunk, buffered, ticket, None).await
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
    params: &PutParams,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
    ticket: Ticket,
    stored: Option<ChunkRef>,
) -> Result<Put, Failure> {
    let publish = |ticket, content| async move {
        app.deps
            .filer
            .put(token(caller), &ticket, params.commit_command(chunk.hash), content, params.md5)
            .await
    };
    commit_with(app, (chunk, buffered), ticket, stored, publish).await
}

/// Like [`commit`], for any command that publishes one chunk.
pub(crate) async fn commit_with<T, F>(
    app: &App,
    (chunk, buffered): (Chunk, &mut BufferedChunk),
    mut ticket: Ticket,
    mut stored: Option<ChunkRef>,
    publish: impl Fn(Ticket, NewContent) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut attempt = 0;
    loop {
        attempt += 1;
        let reference = match stored {
            Some(stored) => stored,
            None => append(app, chunk, buffered).await?,
        };
        let error = match publish(ticket.clone(), NewContent::Chunk(reference)).await {
            Err(failure) if is_retryable(&failure) => failure,
            result => return result,
        };
        let Some(pause) = APPEND_RETRY.pause(attempt, app.deps.random.as_ref()) else { return Err(error) };
        tokio::time::sleep(pause).await;
        // A copy must be committed in the session in which it was appended. Only this error leaves the
        // session valid and the copy usable.
        stored = (error.code == ErrorCode::SequencePassed).then_some(reference);
        ticket = retry_ticket(app, ticket, &error).await?;
    }
}
