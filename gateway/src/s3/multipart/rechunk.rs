//! Stores an upload's data again in the chunks that a PUT would make, so that equal files are deduplicated
//! whatever their part sizes (docs/design/gateway.md). The upload stays intact until the command that publishes it.
//!
//! A part's offset in the object is unknown until completion, so its chunks may differ from those that a PUT would
//! make, and would not be deduplicated with them.

use std::collections::HashSet;
use std::sync::Arc;

use hay_cluster_client::filer::s3::{
    ChunkBatch, CompleteMultipart, MultipartRead, MultipartReply, MultipartWrite, ObjectEncryption,
    ObjectRef, OpenUpload, S3Code, S3Read, S3Write, UnexpectedReply, UploadRef, WriteTarget, Written,
};
use hay_cluster_client::filer::{AddReferences, ChunkRange, Discard, IncomingBytes, OwnedContents, Session};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, ManifestId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::LocatedChunk;
use parking_lot::Mutex;

use super::query;
use super::window::window;
use crate::identity::auth::Authenticated;
use crate::limits::RECHUNK_BYTES_MAX;
use crate::operations::resumable::data::UploadData;
use crate::operations::resumable::rechunk::store_again;
use crate::s3::request::S3Request;
use crate::transfer::download::downloader::{Downloader, FileRef};
use crate::transfer::download::path::ReadPath;
use crate::transfer::ingest::boundaries::BoundaryFinder;
use crate::transfer::ingest::large::BodyIngest;
use crate::transfer::ingest::md5::FileMd5;
use crate::transfer::ingest::path::WritePath;
use crate::transfer::ingest::uploader::{Destination, Uploader};

/// Whether rechunking can lead to deduplication. A single part was chunked like a PUT.
pub(super) fn may_help(open: &OpenUpload) -> bool {
    !matches!(open.encryption, ObjectEncryption::Customer(_))
        && open.parts.iter().filter(|part| part.info.size > 0).count() > 1
        && size_of(open) <= RECHUNK_BYTES_MAX
}

/// Whether the parts already consist of the fixed-size chunks of the whole object.
pub(super) fn has_fixed_chunks(open: &OpenUpload) -> bool {
    let (chunk_bytes, mut offset) = (CHUNK_BYTES_MAX as u64, 0);
    open.parts.iter().filter(|part| part.info.size > 0).all(|part| {
        let is_aligned = offset % chunk_bytes == 0;
        offset += part.info.size;
        is_aligned && u64::from(part.chunk_count) == part.info.size.div_ceil(chunk_bytes)
    })
}

fn size_of(open: &OpenUpload) -> u64 {
    open.parts.iter().map(|part| part.info.size).sum()
}

/// The listed parts of an upload, which are read as one file and stored again.
pub(super) struct Parts {
    request: Arc<S3Request>,
    upload: UploadRef,
    open: OpenUpload,
    /// The parts' chunks so far. Even a caller who may not learn what the tenant has need not store these again.
    /// [`RECHUNK_BYTES_MAX`] bounds them to a few MiB.
    known: Mutex<HashSet<ContentHash>>,
}

impl Parts {
    pub(super) fn new(request: Arc<S3Request>, upload: UploadRef, open: OpenUpload) -> Self {
        Self { request, upload, open, known: Mutex::default() }
    }

    /// Rechunks the parts and publishes the object. Without a `finder`, the chunks have a fixed size.
    pub(super) async fn publish(
        self,
        finder: Option<BoundaryFinder>,
        complete: CompleteMultipart,
    ) -> Result<Written, Failure> {
        let (app, manifest) = (Arc::clone(&self.request.app), complete.manifest);
        let chunks = self.open.parts.iter().map(|part| part.chunk_count).sum();
        let data = UploadData { manifest, chunks, bytes: size_of(&self.open) };
        let session = app.deps.filer.session().await?;
        let ingest = BodyIngest {
            declared_length: Some(data.bytes),
            ..BodyIngest::new(&app.writes, self, session, None)
        };
        let mut body = match Box::pin(store_again(&app, &ingest, data, manifest, finder, FileMd5::OFF)).await
        {
            Err(failure) if failure.code == ErrorCode::Corrupt => {
                return S3Code::InvalidPart.fail("a part is damaged; upload the parts again");
            }
            result => result?,
        };
        let written = async {
            let command = MultipartWrite::CompleteRechunked(complete, body.content(manifest)?.1);
            ingest.caller.commit(&ingest.session, S3Write::Multipart(command)).await
        }
        .await;
        ingest.release_manifest(manifest, &body, written.as_ref().map(|_| true)).await;
        written
    }

    fn target(&self) -> WriteTarget {
        WriteTarget { key: self.upload.key.clone(), upload: Some(self.upload.id), wants_encryption: false }
    }

    async fn commit(&self, session: &Arc<Session>, write: S3Write) -> Result<Written, Failure> {
        self.request.commit_with(&session.ticket(), write).await
    }
}

impl Downloader for Parts {
    async fn read_weight(&self, _: &ReadPath) -> u32 {
        0
    }

    async fn read_manifest(
        &self,
        _: &ReadPath,
        _: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        let (parts, skip) = window(&self.open, first_number);
        let batch = ChunkBatch { upload: self.upload.clone(), revision: self.open.revision, parts, skip };
        let MultipartReply::Located(page) = query(&self.request, MultipartRead::Locate(batch)).await? else {
            return Err(UnexpectedReply.into());
        };
        self.known.lock().extend(page.iter().map(|located| located.chunk.hash));
        let numbered = page.into_iter().zip(first_number..).take(count as usize);
        Ok(numbered.map(|(located, number)| LocatedChunk { number, ..located }).collect())
    }

    async fn locate(
        &self,
        _: &ReadPath,
        _: &FileRef,
        _: ChunkRange,
    ) -> Result<Option<Vec<LocatedChunk>>, Failure> {
        Ok(None)
    }

    /// Needs the right to read the key. Without it, the scrub finds the damage later.
    async fn report_damaged(&self, _: &ReadPath, hash: ContentHash, copy: CopyId) -> Result<(), Failure> {
        let object = ObjectRef { key: self.upload.key.clone(), version: None };
        self.request.commit(S3Write::ReportDamaged(object, hash, copy)).await.map(drop)
    }
}

impl Uploader for Parts {
    fn caller(&self) -> &Authenticated {
        &self.request.caller
    }

    fn has_sent(&self, hash: &ContentHash) -> bool {
        self.known.lock().contains(hash)
    }

    async fn find_owned(
        &self,
        _: &WritePath,
        hash: ContentHash,
        _: Destination<'_>,
    ) -> Result<OwnedContents, Failure> {
        // The parts already count against the quota.
        let incoming = IncomingBytes { bytes: 0, replaces: false, may_borrow: false };
        self.request.query(S3Read::FindOwned { target: self.target(), hashes: vec![hash], incoming }).await
    }

    async fn add_references(
        &self,
        _: &WritePath,
        session: &Arc<Session>,
        references: AddReferences,
    ) -> Result<(), Failure> {
        let add = MultipartWrite::AddRechunked(self.upload.clone(), references);
        self.commit(session, S3Write::Multipart(add)).await.map(drop)
    }

    async fn discard(&self, _: &WritePath, session: &Arc<Session>, discard: Discard) -> Result<(), Failure> {
        self.commit(session, S3Write::Discard(self.target(), discard)).await.map(drop)
    }
}
