//! The interface between the write path and an API. The path decides when a body is read, staged, appended and
//! committed, and how that is retried. An API supplies only its filer calls, since each authorises differently.

use std::sync::Arc;

use hay_cluster_client::filer::s3::ObjectData;
use hay_cluster_client::filer::{ChunkRef, NewContent, Session, Ticket};
use hay_cluster_client::writer::APPEND_RETRY;
use hay_common::chunking::Chunking;
use hay_common::encryption::RequiredEncryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::model::{Chunk, Copy, Md5};

use super::path::WritePath;
use super::store::{append, avoid_abandoned};
use super::uploader::Uploader;
use crate::identity::auth::Authenticated;
use crate::memory::chunk::BufferedChunk;

/// How a small content may be stored. The default forbids staging.
#[derive(Default)]
pub(crate) struct Policy {
    pub(crate) encryption: Option<Box<RequiredEncryption>>,
    /// Applies to the encrypted size.
    pub(crate) stage_bytes_max: u32,
}

/// The filer's decision about a small content.
pub(crate) enum SmallPlan<T> {
    /// The file is committed, and needs no bytes.
    Finished(T),
    /// The tenant has this copy, which is not verified yet. The policy applies if the bytes are stored instead.
    Duplicate(Box<Copy>, Policy),
    Store(Policy),
}

/// The filer's decision about a large body.
pub(crate) struct LargePlan {
    pub(crate) encryption: Option<RequiredEncryption>,
    pub(crate) chunking: Chunking,
    /// The idempotency key has already been answered: see [`FileWrite::stored_reply`].
    pub(crate) is_retry: bool,
}

/// What the write path computes from a body besides its content hash.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ComputedDigests {
    pub(crate) md5: Option<Md5>,
    /// The content hash that the file would have with fixed-size chunks. Set only on request, and only if
    /// the file has content-defined chunks.
    pub(crate) fixed_chunk_hash: Option<ContentHash>,
}

/// The filer's reply to a write, and the digests that were committed.
pub(crate) type Outcome<W> = (<W as FileWrite>::Reply, <W as FileWrite>::Digests);

/// One write of a native file, an S3 object or an S3 part.
pub(crate) trait FileWrite: Send + Sync + 'static {
    type Reply: Send + 'static;
    type Digests: Send + Sync + 'static;
    type Uploader: Uploader + Send;
    const BYTES_MAX: u64;
    /// Whether the write path must compute the MD5, because the body does not.
    const NEEDS_MD5: bool;

    fn caller(&self) -> &Authenticated;

    /// Returns the caller for whom a large body's chunks are stored, and their path if its calls need one.
    fn uploader(&self) -> (Self::Uploader, Option<String>);

    /// Checks the caller before the gateway waits for a body that may be small.
    fn verify(
        &mut self,
        writes: &WritePath,
        length: Option<u64>,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The policy as far as it is known without a filer call. The filer refuses a commit that violates its own.
    fn known_policy(&self, writes: &WritePath) -> Policy;

    /// Plans a small write that was not staged under the known policy. `was_refused` if that was attempted.
    fn plan_small(
        &self,
        writes: &WritePath,
        ticket: &Ticket,
        chunk: Chunk,
        digests: &Self::Digests,
        was_refused: bool,
    ) -> impl Future<Output = Result<SmallPlan<Self::Reply>, Failure>> + Send;

    /// Stores a small content in a volume, after [`SmallPlan::Store`].
    fn store_chunk(
        &self,
        writes: &WritePath,
        chunk: Chunk,
        buffered: &mut BufferedChunk,
    ) -> impl Future<Output = Result<ChunkRef, Failure>> + Send {
        append(writes, chunk, buffered)
    }

    /// Checks a large write, and that its encryption key is available.
    fn plan_large(
        &mut self,
        writes: &WritePath,
        session: &Arc<Session>,
        length: Option<u64>,
    ) -> impl Future<Output = Result<LargePlan, Failure>> + Send;

    /// Returns the digests to commit, once the body has ended.
    fn digests(&self, computed: ComputedDigests) -> Result<Self::Digests, Failure>;

    /// Publishes the file. `hash` is its content hash.
    fn commit(
        &self,
        writes: &WritePath,
        ticket: &Ticket,
        hash: ContentHash,
        data: ObjectData,
        digests: &Self::Digests,
    ) -> impl Future<Output = Result<Self::Reply, Failure>> + Send;

    /// Whether a refused commit will succeed under another name. The filer has collected its new copy. A write must
    /// limit how often it fails in this way.
    fn needs_another_copy(_: &Failure) -> bool {
        false
    }

    /// Whether the published file has the manifest that its commit named.
    fn has_manifest(_: &Self::Reply, _: ManifestId) -> bool {
        true
    }

    /// Redirects the write if `error` reports a link that it may follow. Otherwise returns an error.
    fn follow_link(
        &mut self,
        _: &WritePath,
        error: Failure,
    ) -> impl Future<Output = Result<(), Failure>> + Send {
        async { Err(error) }
    }

    /// Returns the reply to an earlier write with the same idempotency key and content hash.
    fn stored_reply(
        &self,
        _: &WritePath,
        _: ContentHash,
    ) -> impl Future<Output = Result<Self::Reply, Failure>> + Send {
        async { Err(Failure::new(ErrorCode::Internal, "this API has no idempotency keys")) }
    }
}

/// Returns a session and sequence number for a request. Every attempt to publish its file uses this ticket.
pub(super) async fn new_ticket(writes: &WritePath) -> Result<Ticket, Failure> {
    Ok(writes.deps.filer.session().await?.ticket())
}

/// Whether the error means that nothing was done and the write may be retried.
pub(super) fn is_retryable(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::CopyGone | ErrorCode::SessionExpired | ErrorCode::SequencePassed)
}

/// Returns the ticket for a retry after such an error: the same one, unless it can no longer take effect.
pub(super) async fn retry_ticket(
    writes: &WritePath,
    ticket: Ticket,
    error: &Failure,
) -> Result<Ticket, Failure> {
    match error.code {
        ErrorCode::SessionExpired => new_ticket(writes).await,
        ErrorCode::SequencePassed => Ok(ticket.next_in_session()),
        _ => Ok(ticket),
    }
}

/// Publishes a file of one stored chunk. Retries if the copy is gone or the session has expired, since the
/// bytes are still in memory, and returns the error of the last attempt.
pub(super) async fn commit_chunk<W: FileWrite>(
    writes: &WritePath,
    write: &W,
    mut ticket: Ticket,
    mut reference: ChunkRef,
    buffered: &mut BufferedChunk,
    digests: &W::Digests,
) -> Result<W::Reply, Failure> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let data = ObjectData::Stored(NewContent::Chunk(reference));
        let error = match write.commit(writes, &ticket, reference.chunk.hash, data, digests).await {
            Err(failure) if is_retryable(&failure) => failure,
            Err(failure) if W::needs_another_copy(&failure) => {
                ticket = new_ticket(writes).await?;
                reference = append(writes, reference.chunk, buffered).await?;
                continue;
            }
            result => return result,
        };
        if error.code == ErrorCode::CopyGone {
            avoid_abandoned(writes, reference.new_copy.as_slice()).await;
        }
        let Some(pause) = APPEND_RETRY.pause(attempt, writes.deps.random.as_ref()) else { return Err(error) };
        tokio::time::sleep(pause).await;
        ticket = retry_ticket(writes, ticket, &error).await?;
        // A copy must be committed in the session in which it was appended. Only this error leaves the
        // session valid and the copy usable.
        if error.code != ErrorCode::SequencePassed {
            reference = append(writes, reference.chunk, buffered).await?;
        }
    }
}
