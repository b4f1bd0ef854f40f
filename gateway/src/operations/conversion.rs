//! Encrypts existing contents: reads each weak copy, stores it again, and has the filer switch to the new copy
//! (docs/design/tenants.md).
//!
//! If the tenant has dropped the content meanwhile, the new copy is collected. A temporary upload would switch the
//! tenant's row too, but would need free quota.
//!
//! For `hay encryption apply`, the client holds the scan's cursor, and each request handles up to 64 chunks or about 16
//! MiB. The servers thus keep no job, and a new run skips what is encrypted. A rename can move a file behind the
//! cursor, so the client ends with a second scan that only counts.

use futures::future::join_all;
use hay_cluster_client::filer::conversion::{ConversionStep, WeakChunk};
use hay_cluster_client::filer::{Action, ChunkRange};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, ManifestId, TenantId};
use hay_common::model::LocatedChunk;

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::memory::buffer::ChunkBuffer;
use crate::memory::chunk::BufferedChunk;
use crate::operations::resumable::data::{buffer_failure, next_part};
use crate::transfer::download::downloader::{Downloader, FileRef};
use crate::transfer::download::path::ReadPath;
use crate::transfer::download::plan::ChunkSlice;
use crate::transfer::download::reader::Reader;
use crate::transfer::ingest::store::{append, commit_reference, hash_of};

/// On whose behalf chunks are encrypted.
#[derive(Clone, Copy)]
#[expect(clippy::large_enum_variant, reason = "a box would prevent copying, and a page has only one")]
pub(crate) enum Authority {
    Administrator(Authenticated),
    /// The gateway's own, for what the filer has queued in this tree.
    Background(TenantId),
}

/// A chunk that stays as it was, because its copy cannot be read.
pub(crate) struct Unreadable {
    pub(crate) chunk: WeakChunk,
    pub(crate) cause: Failure,
}

/// Encrypts the chunks of one page concurrently. An unreadable chunk does not stop the others.
///
/// # Errors
/// Returns `key_unavailable`, or an error of the filer or the volume servers for a write.
pub(crate) async fn encrypt_chunks(
    app: &App,
    authority: Authority,
    chunks: Vec<WeakChunk>,
) -> Result<Vec<Unreadable>, Failure> {
    // Without the key, nothing is worth reading.
    for chunk in &chunks {
        app.writes.secrets.unwrap_cached(&chunk.required.key).await?;
    }
    // Wait for all, so that no failure leaves another chunk appended but unrecorded.
    let results = join_all(chunks.into_iter().map(|chunk| encrypt_chunk(app, authority, chunk))).await;
    results.into_iter().filter_map(Result::transpose).collect()
}

async fn encrypt_chunk(
    app: &App,
    authority: Authority,
    weak: WeakChunk,
) -> Result<Option<Unreadable>, Failure> {
    let (chunk, filer) = (weak.located.chunk, &app.deps.filer);
    let mut buffer = ChunkBuffer::new(&app.writes.uploads);
    buffer.reserve(chunk.size as usize).await.map_err(buffer_failure)?;
    let mut buffered = match read_verified(app, authority, weak.located.clone(), buffer).await {
        Ok(buffered) => buffered,
        Err(cause) => return Ok(Some(Unreadable { chunk: weak, cause })),
    };
    buffered.required_encryption = Some(Box::new(weak.required));
    // A copy must be committed in the session in which it was appended.
    let session = &filer.session().await?;
    let reference = append(&app.writes, chunk, &mut buffered).await?;
    commit_reference(&app.writes, reference, &mut buffered, |reference| async move {
        match authority {
            Authority::Administrator(caller) => filer
                .commit_with(token(&caller), &session.ticket(), Action::ReplaceCopy(reference))
                .await
                .map(drop),
            Authority::Background(tenant) => {
                let step = ConversionStep::Replace { tenant, chunk: reference };
                let refused = || {
                    let message = format!("the filer refused the encrypted copy of content {}", chunk.hash);
                    Failure::new(ErrorCode::CopyGone, message)
                };
                filer.commit_conversion(step).await?.then_some(()).ok_or_else(refused)
            }
        }
    })
    .await?;
    Ok(None)
}

/// Reads a chunk and checks its hash, because the new copy replaces the only one for all the tenant's files.
async fn read_verified(
    app: &App,
    authority: Authority,
    located: LocatedChunk,
    mut buffer: ChunkBuffer,
) -> Result<BufferedChunk, Failure> {
    let (chunk, downloader) = (located.chunk, ScannedCopy(authority));
    let file = FileRef { path: String::new(), content_hash: None, manifest: None, is_hinted: false };
    let mut reader =
        Reader::new(&app.reads, &downloader, &file, ChunkSlice { located, start: 0, end: chunk.size });
    while let Some(mut bytes) = next_part(&mut reader).await? {
        buffer.fill_from(&mut bytes, chunk.size as usize, None).await.map_err(buffer_failure)?;
    }
    let (data, allocation) = buffer.finish().await.map_err(buffer_failure)?;
    let buffered = BufferedChunk::new(data.into(), Some(allocation), None);
    if hash_of(&buffered).await? != chunk.hash {
        let message = format!("the stored bytes do not match content {}; upload the file again", chunk.hash);
        return Err(Failure::new(ErrorCode::Corrupt, message));
    }
    Ok(buffered)
}

/// Reads only the copy that the scan named. Many files cannot be looked up by path, and the grace period keeps a copy that
/// has just been moved or released.
struct ScannedCopy(Authority);

impl Downloader for ScannedCopy {
    async fn read_weight(&self, _: &ReadPath) -> u32 {
        0
    }

    async fn read_manifest(
        &self,
        _: &ReadPath,
        _: ManifestId,
        _: u32,
        _: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        Ok(Vec::new())
    }

    async fn locate(
        &self,
        _: &ReadPath,
        _: &FileRef,
        _: ChunkRange,
    ) -> Result<Option<Vec<LocatedChunk>>, Failure> {
        Ok(None)
    }

    async fn report_damaged(&self, reads: &ReadPath, hash: ContentHash, copy: CopyId) -> Result<(), Failure> {
        match &self.0 {
            Authority::Administrator(caller) => caller.report_damaged(reads, hash, copy).await,
            // A report needs a token. The job shows the failure.
            Authority::Background(_) => Ok(()),
        }
    }
}
