//! Writes a small body that has arrived completely: in one internal call if the filer stages the bytes,
//! otherwise usually in three (plan, append or verify, commit).

use std::sync::Arc;

use hay_cluster_client::filer::s3::ObjectData;
use hay_cluster_client::filer::{ChunkRef, NewContent, Ticket};
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::Chunk;

use super::digest::check_digest;
use super::md5::FileMd5;
use super::path::WritePath;
use super::store::{chunk_of, encode_staged, hash_of};
use super::verify::may_reuse;
use super::write::{
    ComputedDigests, FileWrite, Outcome, Policy, SmallPlan, commit_chunk, is_retryable, new_ticket,
    retry_ticket,
};
use crate::memory::chunk::BufferedChunk;
use crate::tasks::run_detached;

/// A staged write leaves nothing in a volume, so it runs without a task and may be cancelled with the
/// request. Other writes run in their own task, which holds `permit` until it ends. An appended
/// needle must be reported to the filer even if the client disconnects.
///
/// # Errors
/// Returns `digest_mismatch` unless the body has `sha256`, or any error from the filer or the volume servers.
pub(crate) async fn store_small<W: FileWrite>(
    writes: &Arc<WritePath>,
    write: W,
    buffered: BufferedChunk,
    sha256: Option<[u8; 32]>,
    permit: impl Send + 'static,
) -> Result<Outcome<W>, Failure> {
    let mut md5 = FileMd5::for_write::<W>(writes);
    md5.update(&buffered.data).await?;
    let chunk = chunk_of(hash_of(&buffered).await?, &buffered.data)?;
    let digests = write.digests(ComputedDigests { md5: md5.finish().await?, fixed_chunk_hash: None })?;
    check_digest(sha256, chunk.hash.0)?;
    let mut small =
        SmallWrite { write, digests, chunk, buffered, ticket: new_ticket(writes).await?, was_refused: false };
    let staged = match small.try_staged(writes, small.write.known_policy(writes)).await {
        Ok(Some(reply)) => return Ok((reply, small.digests)),
        Err(error) if error.code != ErrorCode::IsLink => return Err(error),
        staged => staged.map(drop),
    };
    let task_writes = Arc::clone(writes);
    // Boxed, so that writes that have already finished do not pay for this future's size.
    let work = Box::pin(async move {
        let (writes, _permit) = (&*task_writes, permit);
        let stored = match staged {
            Ok(()) => small.store(writes).await,
            Err(error) => Err(error),
        };
        let reply = match stored {
            Ok(reply) => reply,
            Err(error) => small.store_through_link(writes, error).await?,
        };
        Ok((reply, small.digests))
    });
    run_detached(&writes.tasks, work).await?
}

struct SmallWrite<W: FileWrite> {
    write: W,
    digests: W::Digests,
    chunk: Chunk,
    buffered: BufferedChunk,
    ticket: Ticket,
    /// Whether the filer has refused to stage the bytes.
    was_refused: bool,
}

impl<W: FileWrite> SmallWrite<W> {
    /// Commits the file together with its bytes, if `policy` allows that. Returns `None` if nothing was done,
    /// and the ticket is then ready for another attempt.
    async fn try_staged(&mut self, writes: &WritePath, policy: Policy) -> Result<Option<W::Reply>, Failure> {
        let chunk = self.chunk;
        let Some(staged) = encode_staged(writes, chunk, &mut self.buffered, &policy).await? else {
            return Ok(None);
        };
        let data = ObjectData::Staged(staged);
        let error = match self.write.commit(writes, &self.ticket, chunk.hash, data, &self.digests).await {
            Ok(reply) => {
                writes.meters.staged_chunks.increment(1);
                return Ok(Some(reply));
            }
            Err(error) if is_retryable(&error) => error,
            Err(error) => return Err(error),
        };
        self.ticket = Box::pin(retry_ticket(writes, self.ticket.clone(), &error)).await?;
        self.was_refused = true;
        Ok(None)
    }

    /// Continues a write that was not staged under the known policy.
    async fn store(&mut self, writes: &WritePath) -> Result<W::Reply, Failure> {
        let error = match self.plan_and_commit(writes).await {
            // The session or sequence number expired before anything was done.
            Err(error) if is_retryable(&error) && error.code != ErrorCode::CopyGone => error,
            result => return result,
        };
        self.ticket = retry_ticket(writes, self.ticket.clone(), &error).await?;
        self.plan_and_commit(writes).await
    }

    async fn plan_and_commit(&mut self, writes: &WritePath) -> Result<W::Reply, Failure> {
        let chunk = self.chunk;
        let plan =
            self.write.plan_small(writes, &self.ticket, chunk, &self.digests, self.was_refused).await?;
        let (existing, policy) = match plan {
            SmallPlan::Finished(reply) => return Ok(reply),
            SmallPlan::Duplicate(copy, policy) => (Some(copy), policy),
            SmallPlan::Store(policy) => (None, policy),
        };
        if chunk.size == 0 {
            let data = ObjectData::Stored(NewContent::Empty);
            return self.write.commit(writes, &self.ticket, chunk.hash, data, &self.digests).await;
        }
        // Staging a duplicate takes one call fewer than verifying its copy.
        if let Some(reply) = self.try_staged(writes, policy).await? {
            return Ok(reply);
        }
        let is_reusable = match existing {
            Some(copy) => may_reuse(writes, &chunk.hash, &copy).await,
            None => false,
        };
        let reference = if is_reusable {
            writes.meters.deduplicated_chunks.increment(1);
            ChunkRef { chunk, new_copy: None }
        } else {
            self.write.store_chunk(writes, chunk, &mut self.buffered).await?
        };
        commit_chunk(writes, &self.write, self.ticket.clone(), reference, &mut self.buffered, &self.digests)
            .await
    }

    /// Starts again if `error` reports a link, because its destination may have a different policy.
    async fn store_through_link(&mut self, writes: &WritePath, error: Failure) -> Result<W::Reply, Failure> {
        self.write.follow_link(writes, error).await?;
        (self.ticket, self.was_refused) = (new_ticket(writes).await?, false);
        if let Some(reply) = self.try_staged(writes, self.write.known_policy(writes)).await? {
            return Ok(reply);
        }
        self.store(writes).await
    }
}
