//! Resumable uploads, which span several requests.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, ManifestId, PrincipalId, UploadId};
use hay_common::model::Chunk;

use super::{Attributes, Caller, ChunkRef, Content, FilerClient, Put, PutFile, Session};
use crate::grpc::uploads as grpc;

/// A request to start an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewUpload {
    /// Randomly generated.
    pub id: UploadId,
    /// The put that completes the upload. Without a path, the upload is a part to be concatenated with
    /// others.
    pub put: PutFile,
    /// Total size in bytes, if known.
    pub size: Option<u64>,
    /// Size of the pieces, which may arrive in any order. `None` for a sequential upload.
    pub piece_bytes: Option<u32>,
    /// SHA-256 of the whole file, if declared.
    pub digest: Option<[u8; 32]>,
    /// Opaque protocol metadata, returned unchanged.
    pub note: String,
    /// How long the upload is kept after it last received data.
    pub life: Duration,
}

/// Received chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrived {
    /// Chunks listed in the command.
    Here(Vec<ChunkRef>),
    /// Chunks that were added to an unpublished manifest. The command consumes the manifest.
    Gathered(ManifestId),
}

/// A request to add chunks to an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeChunks {
    pub upload: UploadId,
    /// File offset of the first chunk. In a sequential upload, this may be the offset of a partial last
    /// chunk, which is then replaced.
    pub offset: u64,
    /// For a sequential upload, the number of bytes received so far. On a mismatch, nothing is added.
    pub behind: Option<u64>,
    /// At most [`hay_common::limits::REFS_PER_ROW_MAX`].
    pub chunks: Arrived,
}

/// An upload's progress, also used to detect concurrent changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct UploadSeen {
    pub chunks: u32,
    pub bytes: u64,
    /// How often received data was replaced.
    pub replaced: u64,
}

/// An upload in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    pub id: UploadId,
    /// Destination path. Empty for a part.
    pub path: String,
    pub attributes: Attributes,
    /// Total size in bytes, if known.
    pub size: Option<u64>,
    /// As in [`NewUpload::piece_bytes`].
    pub piece_bytes: Option<u32>,
    /// SHA-256 of the whole file, if declared.
    pub digest: Option<[u8; 32]>,
    /// Opaque protocol metadata, returned unchanged.
    pub note: String,
    /// When the upload started, in ms since the Unix epoch.
    pub begun_ms: u64,
    /// When the upload expires.
    pub expires_ms: u64,
    pub seen: UploadSeen,
    /// The principal that started the upload.
    pub begun_by: PrincipalId,
}

impl Upload {
    /// Copies the attributes given at the start of the upload into the result of its put.
    fn described(&self, mut put: Put) -> Put {
        put.entry.content_type = self.attributes.content_type.clone();
        put.entry.user_metadata = self.attributes.user_metadata.clone();
        put
    }
}

/// The result of a completed upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CameOfIt {
    /// The upload became a file.
    Put(Put),
    /// The upload was concatenated into another upload.
    Joined(UploadId),
}

/// The state of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundUpload {
    /// In progress.
    Open(Upload),
    /// Completed, with its result and its protocol metadata (`note`).
    Done(CameOfIt, String),
}

/// A run of consecutive chunks of an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadRun {
    /// Number of the first chunk.
    pub first: u32,
    pub chunks: u32,
    /// File offset of the first chunk.
    pub offset: u64,
    pub bytes: u64,
}

/// A page of the chunks that an upload has received.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UploadPage {
    /// In file order.
    pub runs: Vec<UploadRun>,
    /// The individual chunks, if requested.
    pub chunks: Vec<Chunk>,
    /// Number of the first chunk of the next page.
    pub next: Option<u32>,
}

/// A request to concatenate several pathless uploads into one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinUploads {
    /// Random id under which the result is recorded.
    pub id: UploadId,
    /// The put that creates the file.
    pub put: PutFile,
    /// Opaque protocol metadata, returned unchanged.
    pub note: String,
    /// The parts in file order, each with its progress when the root hash was computed.
    pub parts: Vec<(UploadId, UploadSeen)>,
    /// Root of the hash tree over all chunks.
    pub root_hash: ContentHash,
}

impl FilerClient {
    /// Starts an upload and returns its id. A retry with the same `Idempotency-Key` returns the original id,
    /// not the requested one.
    pub async fn begin_upload(&self, caller: Caller, new: NewUpload) -> Result<Option<UploadId>, Failure> {
        let outcome = self.commit_anywhere(caller, grpc::begin_op(new)).await?;
        Ok(UploadId::from_slice(&outcome.made))
    }

    /// Adds chunks to an upload. Fails with `upload_conflict` if the upload is complete or another request
    /// has advanced it. Other failures are as for [`FilerClient::put`].
    pub async fn take_chunks(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        take: TakeChunks,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::take_op(take)).await.map(drop)
    }

    /// Sets the size of an upload that was started without one.
    pub async fn set_upload_size(&self, caller: Caller, upload: UploadId, size: u64) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::set_size_op(upload, size)).await.map(drop)
    }

    /// Publishes an upload as a file. Fails with `upload_conflict` if its progress differs from `seen`.
    pub async fn complete_upload(
        &self,
        caller: Caller,
        upload: &Upload,
        seen: UploadSeen,
        root_hash: ContentHash,
    ) -> Result<Put, Failure> {
        let op = grpc::complete_op(upload, seen, root_hash);
        let put = crate::grpc::filer::put_done(self.commit_anywhere(caller, op).await?)?;
        Ok(upload.described(put))
    }

    /// Like `complete_upload`, but publishes the rechunked `content` and releases the original chunks. `note`
    /// replaces the upload's protocol metadata. Can also fail as [`FilerClient::put`] does.
    pub async fn complete_upload_cut(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        upload: &Upload,
        (content, note): (Content, String),
    ) -> Result<Put, Failure> {
        let op = grpc::complete_cut_op(upload, content, note);
        let put = crate::grpc::filer::put_done(self.commit(caller, &session.ticket(), op).await?)?;
        Ok(upload.described(put))
    }

    /// Aborts an upload. A manager of the tree can abort another principal's upload by setting `begun_by`.
    pub async fn abort_upload(
        &self,
        caller: Caller,
        upload: UploadId,
        begun_by: Option<PrincipalId>,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::abort_op(upload, begun_by)).await.map(drop)
    }

    /// Concatenates several uploads into one file.
    pub async fn join_uploads(&self, caller: Caller, join: JoinUploads) -> Result<Put, Failure> {
        crate::grpc::filer::put_done(self.commit_anywhere(caller, grpc::join_op(join)).await?)
    }

    /// Returns one of the caller's uploads.
    pub async fn upload(&self, caller: Caller, id: UploadId) -> Result<FoundUpload, Failure> {
        self.once_more((), |()| grpc::one(&self.0.filer, caller, id)).await
    }

    /// Returns up to `limit` of the caller's uploads after the id `after`, and whether more follow.
    pub async fn uploads(
        &self,
        caller: Caller,
        after: Option<UploadId>,
        limit: u32,
    ) -> Result<(Vec<Upload>, bool), Failure> {
        self.once_more((), |()| grpc::list(&self.0.filer, caller, after, limit)).await
    }

    /// Like [`FilerClient::uploads`], but lists the uploads of all principals in the tree. For its managers.
    /// `after` holds the principal and id of the previous page's last upload.
    pub async fn all_uploads(
        &self,
        caller: Caller,
        after: Option<(PrincipalId, UploadId)>,
        limit: u32,
    ) -> Result<(Vec<Upload>, bool), Failure> {
        self.once_more((), |()| grpc::list_all(&self.0.filer, caller, after, limit)).await
    }

    /// Lists the chunks that an upload has received, starting with number `from`.
    pub async fn upload_chunks(
        &self,
        caller: Caller,
        upload: UploadId,
        from: u32,
        with_chunks: bool,
    ) -> Result<UploadPage, Failure> {
        self.once_more((), |()| grpc::chunks(&self.0.filer, caller, (upload, from), with_chunks)).await
    }
}
