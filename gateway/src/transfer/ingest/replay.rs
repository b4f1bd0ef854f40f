//! Handles a retry whose `Idempotency-Key` has already been answered. The body is only hashed, to verify that
//! it is the same, since there may no longer be space or quota to store it.

use hay_cluster_client::filer::{BeginResult, Put, PutFile};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::manifest::{RootBuilder, content_hash};

use super::body::ByteStream;
use super::chunk::Chunker;
use super::digest::{Digest, StreamingDigest};
use super::path::WritePath;
use super::store::{chunk_of, hash_of};
use crate::identity::auth::{Authenticated, token};

/// A body that was hashed but not stored.
pub(crate) struct HashedBody {
    /// The content hash that a file with these chunks would have.
    pub(crate) hash: ContentHash,
    pub(crate) size: u64,
    /// The result of [`Digest::FixedChunkHash`].
    pub(crate) fixed_chunk_hash: Option<ContentHash>,
}

/// Reads and hashes a whole body.
///
/// # Errors
/// Fails if the body cannot be read, or with `digest_mismatch`.
pub(crate) async fn hash_body(
    chunker: &mut Chunker<impl ByteStream>,
    digest: Option<Digest>,
) -> Result<HashedBody, Failure> {
    let (mut root, mut first, mut digest) = (RootBuilder::new(), None, digest.map(StreamingDigest::new));
    while let Some(buffered) = chunker.next().await? {
        let chunk = chunk_of(hash_of(&buffered).await?, &buffered.data)?;
        if let Some(digest) = &mut digest {
            digest.update(buffered.data.clone()).await?;
        }
        root.push(chunk);
        first.get_or_insert(chunk);
    }
    let fixed_chunk_hash = match digest {
        Some(digest) => digest.check().await?,
        None => None,
    };
    let (count, size) = (root.chunk_count(), root.size());
    let hash = match first {
        Some(only) if count == 1 => only.hash,
        _ => root.finish().unwrap_or_else(|| content_hash(&[])),
    };
    Ok(HashedBody { hash, size, fixed_chunk_hash })
}

/// Returns the stored response of an identical earlier write.
///
/// # Errors
/// Returns `idempotency_conflict` if the earlier request differed, and `unavailable` if its response has just
/// expired.
pub(crate) async fn stored_response(
    writes: &WritePath,
    caller: &Authenticated,
    put: &PutFile,
) -> Result<Put, Failure> {
    let ticket = writes.deps.filer.session().await?.ticket();
    match writes.deps.filer.begin(token(caller), &ticket, put, None, Some(0)).await? {
        BeginResult::Finished(put) => Ok(put),
        BeginResult::Proceed { .. } => {
            let message =
                "the stored response for this idempotency key has just expired; send the request again";
            Err(Failure::new(ErrorCode::Unavailable, message))
        }
    }
}
