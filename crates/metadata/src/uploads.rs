//! Resumable uploads, which span several requests.
//!
//! A *piece* is the fixed-size unit that a client sends in an unordered upload. A *chunk* is the unit of
//! storage, and a piece is stored as one or more chunks. A *part* is a whole upload without a path, which is
//! later concatenated with others.

use hay_common::ids::{ContentHash, ManifestId, PrincipalId, UploadId};
use hay_common::model::Chunk;
use serde::{Deserialize, Serialize};

use crate::files::{AddReferences, Attributes, ChunkRef, NewContent, Put, PutFile};

/// An operation on an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadOp {
    /// Starts an upload.
    Begin(BeginUpload),
    /// Adds chunks.
    AddChunks(AddChunks),
    /// Sets the total size of an upload that was started without one.
    SetSize {
        upload: UploadId,
        /// Size in bytes.
        size: u64,
    },
    /// Completes the upload and publishes its file.
    Complete(CompleteUpload),
    /// Aborts the upload.
    Abort {
        upload: UploadId,
        /// The principal that started the upload, if not the caller. Requires managing the tree.
        started_by: Option<PrincipalId>,
    },
    /// Concatenates several uploads into one file.
    Join(JoinUploads),
    /// Completes the upload with rechunked content.
    CompleteRechunked(CompleteRechunked),
    /// Removes the stored result of a completed upload. Its file stays.
    Forget { upload: UploadId },
    /// Adds chunks to the manifest of a piece that is still arriving. They may borrow quota, like the upload's own.
    AddReferences { upload: UploadId, request: AddReferences },
    /// Aborts an upload that is not a resumable one. Requires managing the tree.
    AbortOther(OtherUploadId),
}

/// Starts an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginUpload {
    /// A random id.
    pub upload: UploadId,
    /// The request that creates the file when the upload completes; its `content` is ignored. Without a path,
    /// the upload is a part to be concatenated with others.
    pub file: PutFile,
    /// The total size in bytes, if known.
    pub size: Option<u64>,
    pub mode: UploadMode,
    /// SHA-256 of the whole file, if the client declared it.
    pub digest: Option<[u8; 32]>,
    /// As in [`Upload::client_metadata`].
    pub client_metadata: String,
    /// How long the upload is kept after data last arrived, in ms.
    pub ttl_ms: u64,
}

/// The order in which an upload's bytes arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadMode {
    /// In pieces of this size, in any order.
    Pieces {
        /// The last piece may be shorter.
        bytes: u32,
    },
    /// Sequentially.
    Sequential,
}

impl UploadMode {
    /// Returns the size of the pieces, or `None` for a sequential upload.
    pub fn piece_bytes(self) -> Option<u32> {
        match self {
            Self::Pieces { bytes } => Some(bytes),
            Self::Sequential => None,
        }
    }
}

/// Adds chunks to an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddChunks {
    pub upload: UploadId,
    /// The byte offset of the first chunk. For a sequential upload, this is either the current end, or the
    /// start of the partial last chunk, which is then replaced.
    pub offset: u64,
    /// For a sequential upload, the expected number of bytes received so far. A mismatch means that another
    /// request has continued the upload, and the command is refused.
    pub expected_bytes: Option<u64>,
    pub chunks: ChunkSource,
}

/// The chunks to add.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkSource {
    /// Chunks listed in the command.
    Inline(Vec<ChunkRef>),
    /// All chunks of an unpublished manifest, which is then removed.
    Manifest(ManifestId),
}

/// Completes an upload and publishes its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteUpload {
    pub upload: UploadId,
    /// The file's path, repeated for the permission check. It must match the upload's.
    pub path: String,
    /// The upload's state when the root hash was computed.
    pub progress: UploadProgress,
    /// The root of the hash tree over the upload's chunks.
    pub root: ContentHash,
}

/// Completes an upload with different chunks that hold the same bytes. The filer cannot verify that the
/// bytes are the same, and trusts the gateway that reread and stored them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteRechunked {
    pub upload: UploadId,
    /// As in [`CompleteUpload::path`].
    pub path: String,
    /// The upload's state when the gateway read it for rechunking.
    pub progress: UploadProgress,
    /// The rechunked content.
    pub content: NewContent,
    /// Replaces [`Upload::client_metadata`].
    pub client_metadata: String,
}

/// Concatenates several uploads into a file, and ends them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinUploads {
    /// A random id under which the result is stored.
    pub upload: UploadId,
    /// The request that creates the file. Its content comes from `parts`.
    pub file: PutFile,
    /// As in [`Upload::client_metadata`].
    pub client_metadata: String,
    /// The parts, in file order.
    pub parts: Vec<ConcatPart>,
    /// The root of the hash tree over all chunks.
    pub root: ContentHash,
}

/// One upload in a concatenation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConcatPart {
    pub upload: UploadId,
    /// The part's state when the root hash was computed.
    pub progress: UploadProgress,
}

/// A summary of an upload's received data, used to detect concurrent changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UploadProgress {
    /// Number of chunks.
    pub chunks: u32,
    /// Their total size.
    pub bytes: u64,
    /// Number of times that data already received was overwritten.
    pub replaced: u64,
}

/// An upload in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub id: UploadId,
    /// Destination path. Empty for a part.
    pub path: String,
    pub attributes: Attributes,
    /// Total size in bytes, if known.
    pub size: Option<u64>,
    /// Size of the pieces, which may arrive in any order. `None` for a sequential upload.
    pub piece_bytes: Option<u32>,
    /// SHA-256 of the whole file, if declared.
    pub digest: Option<[u8; 32]>,
    /// Opaque protocol metadata, returned unchanged.
    pub client_metadata: String,
    /// When the upload started, in ms since the Unix epoch.
    pub started_ms: u64,
    /// When the upload expires.
    pub expires_ms: u64,
    pub progress: UploadProgress,
    /// The principal that started the upload.
    pub started_by: PrincipalId,
}

/// Identifies an [`OtherUpload`] within its tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OtherUploadId {
    /// An S3 multipart upload, by the part of its row's key that follows the tenant.
    Multipart(Vec<u8>),
    /// The data of one request, such as a PUT, that is still running or whose gateway has crashed.
    Request(ManifestId),
}

/// An upload that counts against the quota, but is not a resumable one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherUpload {
    pub id: OtherUploadId,
    /// Unknown for a request, as is the start.
    pub path: Option<String>,
    pub bytes: u64,
    pub started_ms: Option<u64>,
    pub expires_ms: u64,
}

/// The state of an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadStatus {
    /// In progress.
    Open(Upload),
    Done {
        result: UploadResult,
        /// As in [`Upload::client_metadata`].
        client_metadata: String,
        /// When the filer forgets the upload, in ms since the Unix epoch.
        expires_ms: u64,
    },
}

/// The result of a completed upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadResult {
    /// The upload became a file.
    Put(Put),
    /// The upload was concatenated into another upload.
    Joined(UploadId),
}

/// A page of an upload's received chunks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChunksPage {
    /// In file order.
    pub runs: Vec<Run>,
    /// The individual chunks, if requested.
    pub chunks: Vec<Chunk>,
    /// The chunk number at which the next page starts.
    pub next: Option<u32>,
}

/// A run of consecutive chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The number of the first chunk.
    pub first: u32,
    /// Number of chunks.
    pub chunks: u32,
    /// The byte offset of the first chunk in the file.
    pub offset: u64,
    /// Total size of the chunks.
    pub bytes: u64,
}
