//! What a policy can test about a request.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::SessionPolicy;

macro_rules! actions {
    ($($name:ident,)*) => {
        /// An action that a policy can allow or deny. A policy names it with the prefix `s3:`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        pub enum S3Action { $($name,)* }

        impl S3Action {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name without the prefix.
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }
        }
    };
}

actions! {
    CreateBucket,
    DeleteBucket,
    ListBucket,
    ListBucketVersions,
    ListBucketMultipartUploads,
    GetBucketLocation,
    GetBucketVersioning,
    PutBucketVersioning,
    GetBucketTagging,
    PutBucketTagging,
    GetBucketAcl,
    PutBucketAcl,
    GetBucketPolicy,
    PutBucketPolicy,
    DeleteBucketPolicy,
    GetBucketPolicyStatus,
    GetBucketPublicAccessBlock,
    PutBucketPublicAccessBlock,
    GetBucketOwnershipControls,
    PutBucketOwnershipControls,
    GetBucketCORS,
    PutBucketCORS,
    GetLifecycleConfiguration,
    PutLifecycleConfiguration,
    GetBucketObjectLockConfiguration,
    PutBucketObjectLockConfiguration,
    GetEncryptionConfiguration,
    PutEncryptionConfiguration,
    GetObject,
    GetObjectVersion,
    GetObjectAttributes,
    GetObjectVersionAttributes,
    PutObject,
    DeleteObject,
    DeleteObjectVersion,
    GetObjectAcl,
    GetObjectVersionAcl,
    PutObjectAcl,
    PutObjectVersionAcl,
    GetObjectTagging,
    GetObjectVersionTagging,
    PutObjectTagging,
    PutObjectVersionTagging,
    DeleteObjectTagging,
    DeleteObjectVersionTagging,
    GetObjectRetention,
    PutObjectRetention,
    GetObjectLegalHold,
    PutObjectLegalHold,
    BypassGovernanceRetention,
    AbortMultipartUpload,
    ListMultipartUploadParts,
    GetBucketNotification,
    PutBucketNotification,
}

/// A property of a request that a policy condition can test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConditionKey {
    // Supplied by the gateway.
    SourceIp,
    SecureTransport,
    Referer,
    Prefix,
    Delimiter,
    MaxKeys,
    VersionId,
    CannedAcl,
    GrantRead,
    GrantWrite,
    GrantReadAcp,
    GrantWriteAcp,
    GrantFullControl,
    CopySource,
    MetadataDirective,
    ServerSideEncryption,
    CustomerAlgorithm,
    StorageClass,
    RequestObjectTag(String),
    // Taken from the other fields of the `Request`.
    ExistingObjectTag(String),
    CurrentTime,
    UserName,
    PrincipalArn,
    /// No condition tests this. It carries a session's policy to the filer, because the encoding of the rest of a
    /// request is stored in the log, and cannot gain a field.
    Session(SessionPolicy),
    /// Likewise, the time at which another store wrote the new version. `administrator` is the hash of an
    /// administrator's token, because an old time lets lifecycle rules delete at once.
    OriginalTime {
        modified_ms: u64,
        administrator: [u8; 32],
    },
}

/// The caller of a request. The default is the caller of an unsigned request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requester<'a> {
    /// The id of the caller's own tenant.
    pub tenant: Option<u128>,
    /// The id of the user for whom the key acts.
    pub user: Option<u128>,
    pub key: Option<u128>,
    /// Whether the key is one of the tenant's own.
    pub is_root: bool,
    /// Whether the bucket is in another tree, where only native rights allow.
    pub is_foreign: bool,
    /// `aws:username`. Needed only if [`super::Policy::needs_names`].
    pub user_name: Option<&'a str>,
    /// `aws:PrincipalArn`. Needed only if [`super::Policy::needs_names`].
    pub arn: Option<&'a str>,
    /// A second value of `aws:PrincipalArn`, which names the caller's role, or one of the tenant's own keys.
    pub second_arn: Option<&'a str>,
}

/// One action on a bucket or an object.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub requester: Requester<'a>,
    pub action: S3Action,
    /// The object's key in the bucket that has the policy. `None` for an action on the bucket.
    pub key: Option<&'a str>,
    /// The values that the gateway supplies.
    pub values: &'a [(ConditionKey, String)],
    /// If set, a condition on `aws:SourceIp` is met in every Deny, and in no Allow.
    pub is_address_unknown: bool,
    /// The tags of the existing object.
    pub object_tags: &'a [(String, String)],
    pub now_ms: u64,
}

impl Request<'_> {
    pub(super) fn value(&self, key: &ConditionKey) -> Option<Cow<'_, str>> {
        use S3Action::{ListBucket, ListBucketMultipartUploads, ListBucketVersions};
        let is_listing = matches!(self.action, ListBucket | ListBucketVersions | ListBucketMultipartUploads);
        let text = match key {
            // A caller could add these parameters to any request, where they restrict nothing.
            ConditionKey::Prefix | ConditionKey::Delimiter | ConditionKey::MaxKeys if !is_listing => None,
            ConditionKey::CurrentTime => return Some((self.now_ms / 1000).to_string().into()),
            ConditionKey::UserName => self.requester.user_name,
            ConditionKey::PrincipalArn => self.requester.arn,
            ConditionKey::ExistingObjectTag(name) => find(self.object_tags, name),
            _ => find(self.values, key),
        };
        text.map(Cow::Borrowed)
    }
}

fn find<'a, K: PartialEq>(pairs: &'a [(K, String)], key: &K) -> Option<&'a str> {
    pairs.iter().find(|(candidate, _)| candidate == key).map(|(_, value)| value.as_str())
}
