//! The reads that an S3 request can make, and their replies.

use hay_common::chunking::Chunking;
use hay_common::encryption::RequiredEncryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, KeyId};
use hay_common::model::LocatedChunk;
use serde::{Deserialize, Serialize};

use super::{
    BucketPage, CorsRule, ListingRead, ListingReply, MultipartRead, MultipartReply, NewObject,
    ObjectEncryption, ObjectInfo, ObjectRef, PartInfo, Setting, SettingKind, UploadChecksum, VersionId,
    WriteTarget,
};
use crate::keys::EncryptedSecret;
use crate::lookup::{ChunkRange, IncomingBytes, ManifestQuery, OwnedContents};

/// A read. The comment on each variant names its reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum S3Read {
    /// [`EncryptedSecret`]: the secret of an access key, to verify a signature. Needs no caller.
    AccessKey(KeyId),
    /// [`BucketPage`].
    ListBuckets { prefix: String, after: String, limit: u32 },
    /// `()`: checks that the bucket exists and may be listed.
    HeadBucket,
    /// `()`: the same check for GetBucketLocation.
    BucketLocation,
    /// [`BucketSetting`].
    Setting(SettingKind),
    /// `bool`: whether the bucket's policy is public.
    PolicyStatus,
    /// `Vec<CorsRule>`. Needs no permission, and is empty for a missing bucket.
    CorsRules,
    /// [`ObjectLookup`].
    Object(ObjectQuery),
    /// `Vec<LocatedChunk>`: further chunks of an object that was looked up with this manifest. Access is
    /// checked again.
    Chunks(ObjectRef, ManifestQuery),
    /// [`WriteCheck`]: checks a write before its data is received. `object` is `None` for a part.
    CheckWrite { target: WriteTarget, object: Option<Box<NewObject>>, size: Option<u64> },
    /// [`OwnedContents`]: as for [`crate::lookup::OwnedQuery`].
    FindOwned { target: WriteTarget, hashes: Vec<ContentHash>, incoming: IncomingBytes },
    /// [`ListingReply`].
    Listing(ListingRead),
    /// [`MultipartReply`].
    Multipart(MultipartRead),
    /// `()`: fails if every delete in the bucket would be denied, whatever its key and the policy.
    CheckDelete,
    /// [`super::StoreSettings`]. For administrators, without a bucket.
    StoreSettings,
    /// [`super::AccessRules`] for a native path, or for all buckets of the tree. Without a bucket.
    AccessRules { tree: Option<hay_common::ids::TenantId>, path: Option<String> },
}

impl S3Read {
    /// The key of the object or upload that the read concerns.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Object(ObjectQuery { object, .. }) | Self::Chunks(object, _) => Some(&object.key),
            Self::CheckWrite { target, .. } | Self::FindOwned { target, .. } => Some(&target.key),
            Self::Multipart(
                MultipartRead::ListParts { upload, .. }
                | MultipartRead::Prepare { upload, .. }
                | MultipartRead::Plan { upload, .. }
                | MultipartRead::Locate(super::ChunkBatch { upload, .. })
                | MultipartRead::Chunks(super::ChunkBatch { upload, .. }),
            ) => Some(&upload.key),
            _ => None,
        }
    }
}

/// What a request reads of an object, which decides the permission that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectAspect {
    /// The data and headers, for GET, HEAD or a copy.
    Data,
    Attributes,
    Tags,
    Acl,
    Retention,
    LegalHold,
}

/// Looks up an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectQuery {
    pub object: ObjectRef,
    pub aspect: ObjectAspect,
    /// The chunks to return.
    pub chunks: ChunkRange,
    /// Whether to return the part list. It is always returned for SSE-C, which needs the parts' nonces.
    pub wants_parts: bool,
}

/// The reply to an [`ObjectQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectLookup {
    Found(Box<FoundObject>),
    /// The selected version is a delete marker.
    DeleteMarker {
        version: VersionId,
        modified_ms: u64,
    },
}

/// An object with the requested chunks, from one snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundObject {
    pub info: ObjectInfo,
    pub chunks: Vec<LocatedChunk>,
    /// In object order.
    pub parts: Vec<PartInfo>,
    /// The number of tags. `info` lacks them if the caller may not read them.
    pub tag_count: u32,
    /// The name of the bucket's tenant. Set only for [`ObjectAspect::Acl`].
    pub owner: String,
    /// Whether the data was written through the native API.
    pub is_native: bool,
}

/// A setting of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSetting {
    /// The name of the bucket's tenant.
    pub owner: String,
    pub setting: Setting,
}

/// How the gateway must store the data of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCheck {
    pub required_encryption: Option<RequiredEncryption>,
    /// SSE-S3 applies, but the tenant has no secret yet. The gateway must create one and check again.
    pub needs_secret: bool,
    pub chunking: Chunking,
    /// As in [`crate::files::BeginResult::Proceed`].
    pub stage_bytes_max: u32,
    /// For a part, the upload's encryption.
    pub upload_encryption: ObjectEncryption,
    /// For a part, the upload's checksum.
    pub upload_checksum: Option<UploadChecksum>,
}

macro_rules! replies {
    ($($name:ident($reply:ty),)*) => {
        /// The reply to an [`S3Read`]. It converts from and to the type of each variant.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum S3Reply { $($name($reply),)* }

        $(impl From<$reply> for S3Reply {
            fn from(reply: $reply) -> Self {
                Self::$name(reply)
            }
        }

        impl TryFrom<S3Reply> for $reply {
            type Error = UnexpectedReply;

            fn try_from(reply: S3Reply) -> Result<Self, UnexpectedReply> {
                if let S3Reply::$name(reply) = reply { Ok(reply) } else { Err(UnexpectedReply) }
            }
        })*
    };
}

replies! {
    Done(()),
    Flag(bool),
    Secret(EncryptedSecret),
    Buckets(BucketPage),
    Setting(BucketSetting),
    CorsRules(Vec<CorsRule>),
    Object(ObjectLookup),
    Chunks(Vec<LocatedChunk>),
    WriteCheck(WriteCheck),
    Owned(OwnedContents),
    Listing(ListingReply),
    Multipart(MultipartReply),
    StoreSettings(super::StoreSettings),
    AccessRules(super::AccessRules),
}

/// A reply has another type than its query requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnexpectedReply;

impl From<UnexpectedReply> for Failure {
    fn from(_: UnexpectedReply) -> Self {
        Self::new(ErrorCode::Internal, "the filer's reply to an S3 query has an unexpected type")
    }
}
