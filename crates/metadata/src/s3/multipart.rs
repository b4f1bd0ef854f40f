//! Multipart uploads.
//!
//! To complete an upload, the gateway reads the parts' chunks in batches to compute the root hash, and has the
//! filer add each batch to the object's manifest. The command that publishes the object adds the last batch.
//!
//! If the parts' chunks differ from those that a PUT would make, the gateway *rechunks* instead: it reads the
//! parts and stores their data again, in a manifest that it fills itself.

use hay_common::chunking::Chunking;
use hay_common::encryption::RequiredEncryption;
use hay_common::ids::{ContentHash, EntryId, ManifestId, UploadId};
use hay_common::model::{Chunk, LocatedChunk};
use serde::{Deserialize, Serialize};

use super::{
    ChecksumAlgorithm, Digests, ObjectData, ObjectEncryption, ObjectRef, ObjectSettings, WriteCondition,
    Written,
};
use crate::files::{AddReferences, NewContent};

/// An upload in the request's bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRef {
    pub key: String,
    /// Starts with the creation time, so that the uploads of a key sort by age.
    pub id: UploadId,
}

/// The checksum that an upload's parts carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadChecksum {
    pub algorithm: ChecksumAlgorithm,
    /// Whether the object's checksum covers its data instead of the parts' checksums.
    pub is_full_object: bool,
}

/// Starts an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateUpload {
    pub upload: UploadRef,
    pub settings: ObjectSettings,
    pub checksum: Option<UploadChecksum>,
}

/// Adds or replaces a part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPart {
    pub upload: UploadRef,
    /// From 1 to 10,000.
    pub number: u16,
    pub data: ObjectData,
    pub digests: Digests,
}

/// Selects the chunks of some parts. The filer takes as many as one command may add.
///
/// A request fails with `source_changed` if one of the parts was replaced after `revision`, and with
/// `NoSuchUpload` if the upload is no longer open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkBatch {
    pub upload: UploadRef,
    /// See [`OpenUpload::revision`].
    pub revision: u64,
    /// Part numbers, ascending.
    pub parts: Vec<u16>,
    /// The number of chunks to leave out at the start.
    pub skip: u32,
}

/// Publishes an upload as an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteMultipart {
    /// Names all parts of the object, and skips the chunks that `manifest` already has.
    pub last_batch: ChunkBatch,
    /// Random for each attempt to complete the upload.
    pub manifest: ManifestId,
    /// The root of the manifest's hash tree. Ignored for an object of at most one chunk.
    pub root: ContentHash,
    pub digests: Digests,
    pub condition: WriteCondition,
    /// As in [`super::NewObject`].
    pub entry_id: EntryId,
    pub directory_seed: u128,
}

/// A part of an upload or of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartInfo {
    pub number: u16,
    pub size: u64,
    pub digests: Digests,
}

/// The object from which a part will be copied. The fields are those of [`super::CopyObject`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartSource {
    pub bucket: String,
    pub object: ObjectRef,
    pub owner: Option<String>,
    pub hash: ContentHash,
    pub modified_ms: u64,
}

/// Commands on uploads, other than [`PutPart`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MultipartWrite {
    Create(CreateUpload),
    /// Appends a batch to the object's manifest. Its bytes already count against the quota as parts.
    Assemble(ManifestId, ChunkBatch),
    Complete(CompleteMultipart),
    Abort(UploadRef),
    /// Appends the next new chunks to a manifest. Like the parts' chunks, they add nothing to the quota.
    AddRechunked(UploadRef, AddReferences),
    /// Like `Complete`, with a content that replaces the parts' chunks. `skip`, `manifest` and `root` are ignored.
    CompleteRechunked(CompleteMultipart, NewContent),
    /// Makes the object inherit the revocable share from which the source was imported.
    InheritShare(UploadRef, PartSource),
}

impl MultipartWrite {
    /// Whether filers before state-machine version 11 can decode the command.
    pub fn is_known_to_all_versions(&self) -> bool {
        matches!(self, Self::Create(_) | Self::Assemble(..) | Self::Complete(_) | Self::Abort(_))
    }
}

/// Queries on uploads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MultipartRead {
    /// [`MultipartReply::Page`]: the parts whose numbers follow `after`.
    ListParts { upload: UploadRef, after: u16, limit: u32 },
    /// [`MultipartReply::Open`] or [`MultipartReply::Completed`]. `parts` are ascending part numbers.
    Prepare { upload: UploadRef, parts: Vec<u16> },
    /// [`MultipartReply::Chunks`].
    Chunks(ChunkBatch),
    /// [`MultipartReply::Plan`]. Fails if the object could not be published under `condition`.
    Plan { upload: UploadRef, condition: WriteCondition },
    /// [`MultipartReply::Located`]: the first page of a batch. The chunks' numbers and offsets are 0.
    Locate(ChunkBatch),
}

/// Replies to [`MultipartRead`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MultipartReply {
    Page(PartPage),
    Open(OpenUpload),
    Completed(CompletedUpload),
    Chunks(Vec<Chunk>),
    /// In place of `Page`, for an upload with a storage class other than the standard one.
    PageInClass(PartPage, String),
    Plan(CompletionPlan),
    Located(Vec<LocatedChunk>),
}

/// How an upload's object is to be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletionPlan {
    /// How a PUT would be chunked. `None` if the upload cannot be rechunked.
    pub chunking: Option<Chunking>,
    pub required_encryption: Option<RequiredEncryption>,
    /// Whether the object will get a version id.
    pub is_versioned: bool,
}

/// A part of an open upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadedPart {
    pub info: PartInfo,
    pub chunk_count: u32,
    /// In ms since the Unix epoch.
    pub modified_ms: u64,
}

/// A page of an upload's parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartPage {
    pub parts: Vec<UploadedPart>,
    pub is_truncated: bool,
    pub checksum: Option<UploadChecksum>,
    /// The name of the bucket's tenant.
    pub owner: String,
    /// The canonical id of the caller that started the upload.
    pub initiator: String,
}

/// An upload that can be completed, with the requested parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenUpload {
    /// The number of parts stored so far, including replaced ones.
    pub revision: u64,
    pub checksum: Option<UploadChecksum>,
    pub encryption: ObjectEncryption,
    pub parts: Vec<UploadedPart>,
}

/// The result of a completion, which is kept for retries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedUpload {
    pub digests: Digests,
    pub encryption: ObjectEncryption,
    pub written: Written,
}
