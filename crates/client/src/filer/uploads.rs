//! Uploads that take several requests.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, ManifestId, PrincipalId, UploadId};
use hay_common::model::Chunk;

use super::{Attributes, Caller, ChunkRef, Content, FilerClient, Put, PutFile, Session};
use crate::grpc::uploads as grpc;

/// Begins an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewUpload {
    /// Its id. Random.
    pub id: UploadId,
    /// What it ends in. Without a path: a part of which others make a file.
    pub put: PutFile,
    /// Bytes of the whole, where that is known.
    pub size: Option<u64>,
    /// It comes in pieces of so many bytes, in any order; `None`: each behind those before it.
    pub piece_bytes: Option<u32>,
    /// SHA-256 of the whole, where it is announced.
    pub digest: Option<[u8; 32]>,
    /// What a protocol gives back as it came.
    pub note: String,
    /// How long it is kept after something has come.
    pub life: Duration,
}

/// Chunks that have come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrived {
    /// These.
    Here(Vec<ChunkRef>),
    /// Those that were added to an unpublished manifest, which is no more after this.
    Gathered(ManifestId),
}

/// Gives chunks to an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeChunks {
    /// Which.
    pub upload: UploadId,
    /// Where in the file they begin. In an upload that comes in order they may begin where its last chunk does that is not full, and take
    /// its place.
    pub offset: u64,
    /// How many bytes had come of an upload that comes in order, or nothing is taken.
    pub behind: Option<u64>,
    /// At most [`hay_common::limits::REFS_PER_ROW_MAX`].
    pub chunks: Arrived,
}

/// What has come of an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct UploadSeen {
    /// Chunks.
    pub chunks: u32,
    /// Their bytes.
    pub bytes: u64,
    /// How often something that had come gave way to something else.
    pub replaced: u64,
}

/// An upload that is under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    /// Which.
    pub id: UploadId,
    /// Where its file is to stand; empty: it is a part.
    pub path: String,
    /// What is kept beside the bytes.
    pub attributes: Attributes,
    /// Bytes of the whole, where that is known.
    pub size: Option<u64>,
    /// As in [`NewUpload::piece_bytes`].
    pub piece_bytes: Option<u32>,
    /// SHA-256 of the whole, where it was announced.
    pub digest: Option<[u8; 32]>,
    /// What a protocol gives back as it came.
    pub note: String,
    /// When it was begun, in ms since 1970.
    pub begun_ms: u64,
    /// When it is given up.
    pub expires_ms: u64,
    /// What has come.
    pub seen: UploadSeen,
    /// Who has begun it.
    pub begun_by: PrincipalId,
}

impl Upload {
    /// Its file, with what was said of it when it was begun.
    fn described(&self, mut put: Put) -> Put {
        put.entry.content_type = self.attributes.content_type.clone();
        put.entry.user_metadata = self.attributes.user_metadata.clone();
        put
    }
}

/// What came of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CameOfIt {
    /// A file.
    Put(Put),
    /// It went into another.
    Joined(UploadId),
}

/// What is known of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundUpload {
    /// It is under way.
    Open(Upload),
    /// It is complete, and what a protocol gives back as it came.
    Done(CameOfIt, String),
}

/// Chunks of an upload that stand one behind the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadRun {
    /// The number of the first.
    pub first: u32,
    /// How many.
    pub chunks: u32,
    /// Where the first begins in the file.
    pub offset: u64,
    /// Bytes of all.
    pub bytes: u64,
}

/// A page of what has come of an upload.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UploadPage {
    /// In the order of the file.
    pub runs: Vec<UploadRun>,
    /// The chunks themselves, where they were asked for.
    pub chunks: Vec<Chunk>,
    /// The number from which the next page goes on.
    pub next: Option<u32>,
}

/// Makes one file of several uploads that have no path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinUploads {
    /// The id under which that is remembered. Random.
    pub id: UploadId,
    /// What they become.
    pub put: PutFile,
    /// What a protocol gives back as it came.
    pub note: String,
    /// In the order of the file, with what had come when the root was made.
    pub parts: Vec<(UploadId, UploadSeen)>,
    /// The hash of the root of all chunks.
    pub root_hash: ContentHash,
}

impl FilerClient {
    /// Begins an upload. Gives its id: another than the one that is wanted where the same request had begun it before, under its
    /// `Idempotency-Key`.
    pub async fn begin_upload(&self, caller: Caller, new: NewUpload) -> Result<Option<UploadId>, Failure> {
        let outcome = self.commit_anywhere(caller, grpc::begin_op(new)).await?;
        Ok(UploadId::from_slice(&outcome.made))
    }

    /// Gives chunks to an upload. Failures as for [`FilerClient::put`]; `upload_conflict` where it is complete, or somebody else has gone on.
    pub async fn take_chunks(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        take: TakeChunks,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::take_op(take)).await.map(drop)
    }

    /// Says how many bytes an upload has of which that was not known.
    pub async fn set_upload_size(&self, caller: Caller, upload: UploadId, size: u64) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::set_size_op(upload, size)).await.map(drop)
    }

    /// Makes the file of an upload appear. `upload_conflict` where something else had come than was `seen`.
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

    /// The same with other chunks that hold the same bytes. What came of the upload is given up. `note`: what a protocol is given back from now on.
    /// Failures also as for [`FilerClient::put`].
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

    /// Gives an upload up. `begun_by`: whose it is, where it is another's, for those who manage the tree.
    pub async fn abort_upload(
        &self,
        caller: Caller,
        upload: UploadId,
        begun_by: Option<PrincipalId>,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::abort_op(upload, begun_by)).await.map(drop)
    }

    /// Makes one file of several uploads.
    pub async fn join_uploads(&self, caller: Caller, join: JoinUploads) -> Result<Put, Failure> {
        crate::grpc::filer::put_done(self.commit_anywhere(caller, grpc::join_op(join)).await?)
    }

    /// An upload of the caller's.
    pub async fn upload(&self, caller: Caller, id: UploadId) -> Result<FoundUpload, Failure> {
        self.once_more((), |()| grpc::one(&self.0.filer, caller, id)).await
    }

    /// At most `limit` uploads of the caller's after the one of id `after`, and whether there are more.
    pub async fn uploads(
        &self,
        caller: Caller,
        after: Option<UploadId>,
        limit: u32,
    ) -> Result<(Vec<Upload>, bool), Failure> {
        self.once_more((), |()| grpc::list(&self.0.filer, caller, after, limit)).await
    }

    /// As [`FilerClient::uploads`], those of everybody into the tree, for those who manage it. `after`: who began the last one, and its id.
    pub async fn all_uploads(
        &self,
        caller: Caller,
        after: Option<(PrincipalId, UploadId)>,
        limit: u32,
    ) -> Result<(Vec<Upload>, bool), Failure> {
        self.once_more((), |()| grpc::list_all(&self.0.filer, caller, after, limit)).await
    }

    /// What has come of an upload, from chunk `from` on.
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
