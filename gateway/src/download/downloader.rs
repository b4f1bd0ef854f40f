//! The filer calls that a read makes after its first lookup.

use hay_client::filer::ChunkRange;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, ManifestId};
use hay_common::model::LocatedChunk;

use super::reader::FileRef;
use crate::app::{App, token};
use crate::auth::Authenticated;

/// The caller for whom chunks are read. The native API and the S3 API authorise each step differently.
pub(crate) trait Downloader: Send + Sync + 'static {
    /// See [`App::read_weight`].
    fn read_weight(&self, app: &App) -> impl Future<Output = u32> + Send;

    /// The hash of the caller's token, if its reads may use the read cache.
    fn cache_owner(&self) -> Option<[u8; 32]> {
        None
    }

    /// Returns up to `count` chunks of a manifest, starting with chunk `first_number`.
    fn read_manifest(
        &self,
        app: &App,
        manifest: ManifestId,
        first_number: u32,
        count: u32,
    ) -> impl Future<Output = Result<Vec<LocatedChunk>, Failure>> + Send;

    /// Looks the file up again. Returns `None` if its content has changed.
    fn locate(
        &self,
        app: &App,
        source: &FileRef,
        range: ChunkRange,
    ) -> impl Future<Output = Result<Option<Vec<LocatedChunk>>, Failure>> + Send;

    /// Reports that a copy of a chunk is damaged or missing.
    fn report_damaged(
        &self,
        app: &App,
        hash: ContentHash,
        copy: CopyId,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

impl Downloader for Authenticated {
    fn read_weight(&self, app: &App) -> impl Future<Output = u32> + Send {
        app.read_weight(self)
    }

    fn cache_owner(&self) -> Option<[u8; 32]> {
        Some(self.token_hash())
    }

    async fn read_manifest(
        &self,
        app: &App,
        manifest: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        app.deps.filer.read_manifest(token(self), manifest, first_number, count).await
    }

    async fn locate(
        &self,
        app: &App,
        source: &FileRef,
        range: ChunkRange,
    ) -> Result<Option<Vec<LocatedChunk>>, Failure> {
        let resolved = app.deps.filer.resolve(token(self), source.path.clone(), range).await?;
        Ok((resolved.entry.content_hash == source.content_hash).then_some(resolved.chunks))
    }

    async fn report_damaged(&self, app: &App, hash: ContentHash, copy: CopyId) -> Result<(), Failure> {
        app.deps.filer.report_damaged(token(self), hash, copy).await
    }
}
