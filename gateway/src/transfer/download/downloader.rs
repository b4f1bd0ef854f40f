//! The filer calls that a read makes after its first lookup.

use hay_cluster_client::filer::{ChunkRange, ManifestQuery};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, ManifestId};
use hay_common::model::LocatedChunk;

use super::path::ReadPath;
use crate::identity::auth::{Authenticated, token};

/// Identifies the file being downloaded, so that its chunks can be located again.
#[derive(Debug, Clone)]
pub(crate) struct FileRef {
    pub(crate) path: String,
    pub(crate) content_hash: Option<ContentHash>,
    pub(crate) manifest: Option<ManifestId>,
    /// Whether the chunk's location may come from a hint. A read then fails with `copy_gone`, before its first
    /// byte, if the location is unreadable and the file has changed since the lookup.
    pub(crate) is_hinted: bool,
}

/// The caller for whom chunks are read. The native API and the S3 API authorise each step differently.
pub(crate) trait Downloader: Send + Sync + 'static {
    /// See [`ReadPath::read_weight`].
    fn read_weight(&self, reads: &ReadPath) -> impl Future<Output = u32> + Send;

    /// The hash of the caller's token, if its reads may use the read cache.
    fn cache_owner(&self) -> Option<[u8; 32]> {
        None
    }

    /// Returns up to `count` chunks of a manifest, starting with chunk `first_number`.
    fn read_manifest(
        &self,
        reads: &ReadPath,
        manifest: ManifestId,
        first_number: u32,
        count: u32,
    ) -> impl Future<Output = Result<Vec<LocatedChunk>, Failure>> + Send;

    /// Looks the file up again. Returns `None` if its content has changed.
    fn locate(
        &self,
        reads: &ReadPath,
        source: &FileRef,
        range: ChunkRange,
    ) -> impl Future<Output = Result<Option<Vec<LocatedChunk>>, Failure>> + Send;

    /// Reports that a copy of a chunk is damaged or missing.
    fn report_damaged(
        &self,
        reads: &ReadPath,
        hash: ContentHash,
        copy: CopyId,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

impl Downloader for Authenticated {
    fn read_weight(&self, reads: &ReadPath) -> impl Future<Output = u32> + Send {
        reads.read_weight(self)
    }

    fn cache_owner(&self) -> Option<[u8; 32]> {
        Some(self.token_hash())
    }

    async fn read_manifest(
        &self,
        reads: &ReadPath,
        manifest: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        let query = ManifestQuery { manifest, first_number, count };
        reads.deps.filer.call(token(self), query).await
    }

    async fn locate(
        &self,
        reads: &ReadPath,
        source: &FileRef,
        range: ChunkRange,
    ) -> Result<Option<Vec<LocatedChunk>>, Failure> {
        let resolved = reads.deps.filer.resolve(token(self), source.path.clone(), range).await?;
        Ok((resolved.entry.content_hash == source.content_hash).then_some(resolved.chunks))
    }

    async fn report_damaged(&self, reads: &ReadPath, hash: ContentHash, copy: CopyId) -> Result<(), Failure> {
        reads.deps.filer.report_damaged(token(self), hash, copy).await
    }
}
