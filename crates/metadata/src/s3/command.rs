//! The changes that an S3 request can commit, and their result.

use hay_common::encryption::WrappedKey;
use hay_common::ids::{ContentHash, CopyId, EntryId, UploadId};
use hay_common::model::{Chunk, Codec};
use hay_common::staged::StagedData;
use hay_permissions::s3::Acl;
use serde::{Deserialize, Serialize};

use super::{
    CreateBucket, Digests, MultipartWrite, ObjectRef, ObjectSettings, PutPart, Retention, Setting, Tags,
    VersionId, WriteCondition,
};
use crate::files::{AddReferences, ChunkRef, Discard, NewContent};

/// A change to a bucket or its objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum S3Write {
    CreateBucket(CreateBucket),
    DeleteBucket,
    SetBucket(Setting),
    PutObject(PutObject),
    CopyObject(CopyObject),
    DeleteObject(DeleteObject),
    UpdateObject(ObjectRef, ObjectUpdate),
    PutPart(PutPart),
    Multipart(MultipartWrite),
    /// Adds chunks to the unpublished manifest of an object or part.
    AddChunks(WriteTarget, AddReferences),
    /// Discards the data of a failed write, or a manifest that it did not use.
    Discard(WriteTarget, Discard),
    /// Gives the bucket's tenant a secret for SSE-S3, unless it has one.
    CreateSecret(WriteTarget, WrappedKey),
    /// Reports that a copy of one of the object's chunks is damaged or missing.
    ReportDamaged(ObjectRef, ContentHash, CopyId),
    /// For administrators, without a bucket.
    SetStore(super::ChangeStoreSettings),
}

impl S3Write {
    /// Whether the change may increase the space used.
    pub fn grows(&self) -> bool {
        match self {
            Self::CreateBucket(_)
            | Self::PutObject(_)
            | Self::CopyObject(_)
            | Self::PutPart(_)
            | Self::AddChunks(..)
            | Self::CreateSecret(..) => true,
            Self::Multipart(write) => !matches!(write, MultipartWrite::Abort(_)),
            // Access must be revocable even on a full disk.
            Self::SetBucket(_)
            | Self::SetStore(_)
            | Self::UpdateObject(..)
            | Self::DeleteBucket
            | Self::DeleteObject(_)
            | Self::Discard(..)
            | Self::ReportDamaged(..) => false,
        }
    }

    /// The key of the object or upload that the change concerns.
    pub fn key(&self) -> Option<&str> {
        Some(match self {
            Self::CreateBucket(_) | Self::DeleteBucket | Self::SetBucket(_) | Self::SetStore(_) => {
                return None;
            }
            Self::PutObject(PutObject { object, .. }) | Self::CopyObject(CopyObject { object, .. }) => {
                &object.key
            }
            Self::DeleteObject(DeleteObject { object, .. })
            | Self::UpdateObject(object, _)
            | Self::ReportDamaged(object, ..) => &object.key,
            Self::AddChunks(target, _) | Self::Discard(target, _) | Self::CreateSecret(target, _) => {
                &target.key
            }
            Self::Multipart(MultipartWrite::Create(create)) => &create.upload.key,
            Self::Multipart(
                MultipartWrite::Complete(complete) | MultipartWrite::CompleteRechunked(complete, _),
            ) => &complete.last_batch.upload.key,
            Self::PutPart(PutPart { upload, .. })
            | Self::Multipart(
                MultipartWrite::Assemble(_, super::ChunkBatch { upload, .. })
                | MultipartWrite::Abort(upload)
                | MultipartWrite::AddRechunked(upload, _)
                | MultipartWrite::InheritShare(upload, _),
            ) => &upload.key,
        })
    }

    /// The data of an object or part.
    pub fn data(&self) -> Option<&ObjectData> {
        match self {
            Self::PutObject(PutObject { data, .. }) | Self::PutPart(PutPart { data, .. }) => Some(data),
            _ => None,
        }
    }

    /// The chunks that the change stores or references, other than staged ones.
    pub fn chunks(&self) -> &[ChunkRef] {
        match (self, self.data()) {
            (_, Some(ObjectData::Stored(NewContent::Chunk(chunk))))
            | (Self::Multipart(MultipartWrite::CompleteRechunked(_, NewContent::Chunk(chunk))), _) => {
                std::slice::from_ref(chunk)
            }
            (Self::AddChunks(_, add) | Self::Multipart(MultipartWrite::AddRechunked(_, add)), _) => {
                &add.chunks
            }
            (Self::Discard(_, discard), _) => &discard.chunks,
            _ => &[],
        }
    }
}

/// The object or part that a transfer will write. Each step of the transfer is authorised for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteTarget {
    pub key: String,
    /// Set for a part.
    pub upload: Option<UploadId>,
    /// Whether the request asks for SSE-S3. The bucket's default and an upload's setting apply regardless.
    pub wants_encryption: bool,
}

/// The data of a new object or part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectData {
    /// Chunks that are in volumes, or that the tenant already has.
    Stored(NewContent),
    /// A small chunk that is included in the command. Parts are never staged.
    Staged(StagedChunk),
}

/// See [`crate::files::PutStaged`], which has the same fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedChunk {
    pub chunk: Chunk,
    pub copy: CopyId,
    pub codec: Codec,
    pub data: StagedData,
    /// The filer sets this; a client leaves it 0.
    pub staged_bytes_max: u64,
}

/// Where and how an object is written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewObject {
    /// A key that ends in a slash is a folder marker, which has no data.
    pub key: String,
    pub settings: ObjectSettings,
    pub condition: WriteCondition,
    /// Random. The id of the entry if it is new, and the source of the random part of a version id.
    pub entry_id: EntryId,
    /// As in [`crate::files::PutFile::directory_seed`].
    pub directory_seed: u128,
}

/// Creates or replaces an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutObject {
    pub object: NewObject,
    pub data: ObjectData,
    pub digests: Digests,
}

/// Creates an object that shares the chunks, the digests and the part list of another in the same tree.
///
/// Fails with `source_changed` if the source is no longer as described. Fails with `copy_gone` if the chunks
/// cannot be shared, in which case the gateway must read and store the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyObject {
    pub object: NewObject,
    pub source_bucket: String,
    pub source: ObjectRef,
    /// `x-amz-source-expected-bucket-owner`.
    pub source_owner: Option<String>,
    pub source_hash: ContentHash,
    pub source_modified_ms: u64,
}

/// Deletes an object or one of its versions. Succeeds if there is none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteObject {
    pub object: ObjectRef,
    pub condition: WriteCondition,
    pub bypass_governance: bool,
    /// A random base for the ids of a delete marker, and of the parent directories of an uncovered version.
    pub seed: u128,
}

/// A change to an existing version that leaves its data and modification time as they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectUpdate {
    PutTags(Tags),
    DeleteTags,
    Acl(Acl),
    Retention { retention: Option<Retention>, bypass_governance: bool },
    LegalHold(bool),
}

/// The result of an [`S3Write`]. Fields that do not apply have their default value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Written {
    /// The version that was created, changed or removed. `None` if the bucket has never had versioning.
    pub version: Option<VersionId>,
    /// Whether that version is a delete marker.
    pub is_delete_marker: bool,
    /// In ms since the Unix epoch.
    pub modified_ms: u64,
    /// Whether the object or upload has SSE-S3.
    pub is_encrypted: bool,
}
