//! The filer calls that a write makes while its chunks arrive.

use std::sync::Arc;

use hay_cluster_client::filer::{AddReferences, Discard, IncomingBytes, OwnedContents, Session};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::model::Chunk;

use super::path::WritePath;
use crate::identity::auth::{Authenticated, token};

/// A chunk's destination and quota impact, for the filer's checks before it is stored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Destination<'p> {
    /// The destination path. Without one, the tree's strictest encryption policy applies.
    pub(crate) path: Option<&'p str>,
    /// How the chunk will count against the quota.
    pub(crate) incoming: IncomingBytes,
}

impl<'p> Destination<'p> {
    /// For a chunk that adds `bytes` to the tenant's usage.
    pub(crate) fn adding(path: Option<&'p str>, bytes: u64) -> Self {
        Self { path, incoming: IncomingBytes { bytes, replaces: false, may_borrow: false } }
    }

    /// For a chunk that is a whole file and replaces any existing one.
    pub(crate) fn replacing(path: Option<&'p str>, chunk: &Chunk) -> Self {
        Self { path, incoming: IncomingBytes { bytes: chunk.size.into(), replaces: true, may_borrow: false } }
    }
}

/// The caller for whom chunks are stored. The native API and the S3 API authorise each step differently.
pub(crate) trait Uploader: Sync {
    fn caller(&self) -> &Authenticated;

    /// Whether the caller has stored this content earlier in the same upload, so that reusing it reveals nothing.
    fn has_sent(&self, _: &ContentHash) -> bool {
        false
    }

    /// Asks whether the tenant already has a content, and how a new copy must be encrypted.
    fn find_owned(
        &self,
        writes: &WritePath,
        hash: ContentHash,
        destination: Destination<'_>,
    ) -> impl Future<Output = Result<OwnedContents, Failure>> + Send;

    /// Adds references to an unpublished manifest.
    fn add_references(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        references: AddReferences,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Discards the data of a failed write.
    fn discard(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        discard: Discard,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Abandons an unpublished manifest.
    fn abandon(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        manifest: ManifestId,
    ) -> impl Future<Output = Result<(), Failure>> + Send {
        self.discard(
            writes,
            session,
            Discard { manifest: Some(manifest), stored_bytes: 0, chunks: Vec::new() },
        )
    }
}

impl Uploader for Authenticated {
    fn caller(&self) -> &Authenticated {
        self
    }

    async fn find_owned(
        &self,
        writes: &WritePath,
        hash: ContentHash,
        destination: Destination<'_>,
    ) -> Result<OwnedContents, Failure> {
        writes.deps.filer.find_owned(token(self), &[hash], destination.path, Some(destination.incoming)).await
    }

    async fn add_references(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        references: AddReferences,
    ) -> Result<(), Failure> {
        writes.deps.filer.add_references(token(self), session, references).await
    }

    async fn discard(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        discard: Discard,
    ) -> Result<(), Failure> {
        writes.deps.filer.discard(token(self), session, discard).await
    }

    async fn abandon(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        manifest: ManifestId,
    ) -> Result<(), Failure> {
        writes.deps.filer.abandon_manifest(token(self), session, manifest).await
    }
}
