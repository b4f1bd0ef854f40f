//! Looks up an object and reads ranges of it.

use std::ops::Range;
use std::sync::Arc;

use hay_cluster_client::filer::s3::{
    FoundObject, ObjectAspect, ObjectLookup, ObjectQuery, ObjectRef, S3Read, S3Write, VersionId,
};
use hay_cluster_client::filer::{ChunkRange, HintUse, ManifestQuery};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, ManifestId};
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_common::model::LocatedChunk;
use hay_s3::headers::CustomerKey;

use super::encryption::Decryptor;
use crate::operations::read::{FileData, read_chunks};
use crate::s3::request::S3Request;
use crate::transfer::download::downloader::{Downloader, FileRef};
use crate::transfer::download::path::ReadPath;

/// An object in the bucket of `request`, as the client named it.
pub(super) struct Source {
    pub(super) request: Arc<S3Request>,
    pub(super) object: ObjectRef,
}

impl Source {
    pub(super) async fn look_up(
        &self,
        aspect: ObjectAspect,
        chunks: ChunkRange,
        wants_parts: bool,
    ) -> Result<ObjectLookup, Failure> {
        let query = ObjectQuery { object: self.object.clone(), aspect, chunks, wants_parts };
        self.request.query(S3Read::Object(query)).await
    }

    /// Opens a non-empty range of the object that a lookup with `hints` has found. `key` must be verified.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read, with `copy_gone` if the lookup must be repeated without hints.
    pub(super) async fn read(
        self,
        found: &mut FoundObject,
        hints: HintUse,
        key: Option<CustomerKey>,
        range: Range<u64>,
    ) -> Result<FileData, Failure> {
        let (app, info) = (Arc::clone(&self.request.app), &found.info);
        let is_hinted =
            hints == HintUse::Accept && info.manifest.is_none() && info.size <= RPC_BULK_PART_BYTES as u64;
        let file = FileRef {
            path: String::new(),
            content_hash: Some(info.content_hash),
            manifest: info.manifest,
            is_hinted,
        };
        let start = range.start;
        let open = OpenObject { source: self, version: info.version };
        let data = read_chunks(&app, open, file, std::mem::take(&mut found.chunks), range).await?;
        match key {
            Some(key) => Decryptor::new(key, found, start).wrap(&app, data),
            None => Ok(data),
        }
    }
}

/// An object that is being read.
struct OpenObject {
    source: Source,
    version: Option<VersionId>,
}

impl OpenObject {
    /// Names the version that was found, so that a newer one does not affect the download.
    fn found(&self) -> ObjectRef {
        ObjectRef { key: self.source.object.key.clone(), version: self.version }
    }
}

impl Downloader for OpenObject {
    fn read_weight(&self, reads: &ReadPath) -> impl Future<Output = u32> + Send {
        reads.read_weight(&self.source.request.caller)
    }

    fn cache_owner(&self) -> Option<[u8; 32]> {
        self.source.request.caller.cache_owner()
    }

    async fn read_manifest(
        &self,
        _: &ReadPath,
        manifest: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        self.source
            .request
            .query(S3Read::Chunks(self.found(), ManifestQuery { manifest, first_number, count }))
            .await
    }

    async fn locate(
        &self,
        _: &ReadPath,
        file: &FileRef,
        range: ChunkRange,
    ) -> Result<Option<Vec<LocatedChunk>>, Failure> {
        let chunks_of = |lookup| match lookup {
            ObjectLookup::Found(found) if Some(found.info.content_hash) == file.content_hash => {
                Some(found.chunks)
            }
            _ => None,
        };
        let chunks = chunks_of(self.source.look_up(ObjectAspect::Data, range, false).await?);
        if chunks.is_some() || self.version == self.source.object.version {
            return Ok(chunks);
        }
        // The version has been superseded. Naming it takes a right that the caller may lack, so it comes second.
        let superseded = Source { request: Arc::clone(&self.source.request), object: self.found() };
        Ok(superseded.look_up(ObjectAspect::Data, range, false).await.ok().and_then(chunks_of))
    }

    async fn report_damaged(&self, _: &ReadPath, hash: ContentHash, copy: CopyId) -> Result<(), Failure> {
        self.source.request.commit(S3Write::ReportDamaged(self.found(), hash, copy)).await.map(drop)
    }
}
