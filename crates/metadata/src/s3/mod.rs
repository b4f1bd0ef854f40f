//! Commands and queries of the S3 API (docs/design/gateway.md).
//!
//! These types travel between gateway and filer in the postcard encoding that the log uses. Enum variants may
//! only be appended, and structs never change.

mod bucket;
mod command;
mod error;
mod listing;
mod multipart;
mod object;
mod query;
mod store;

use serde::{Deserialize, Serialize};

use crate::caller::TokenHash;

pub use crate::limits::{BATCH_CHUNKS_MAX, PART_BYTES_MAX, PART_BYTES_MIN, PART_NUMBER_MAX};
pub use bucket::*;
pub use command::*;
pub use error::{ErrorFields, S3Code};
pub use hay_permissions::s3::*;
pub use listing::*;
pub use multipart::*;
pub use object::*;
pub use query::*;
pub use store::*;

/// The token of an unsigned request. No key has it, so every native call refuses it.
pub const ANONYMOUS: TokenHash = TokenHash([0; 32]);

/// An operation on a bucket. The filer finds the bucket's tree, so the caller names none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRequest<Op> {
    /// Empty for an operation that has no bucket.
    pub bucket: String,
    pub context: RequestContext,
    pub op: Op,
}

/// A change.
pub type S3Command = BucketRequest<S3Write>;
/// A read.
pub type S3Query = BucketRequest<S3Read>;

/// The properties of an HTTP request that authorisation depends on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RequestContext {
    /// Values for policy conditions.
    pub values: Vec<(ConditionKey, String)>,
    /// `x-amz-expected-bucket-owner`.
    pub expected_owner: Option<String>,
}

impl RequestContext {
    /// The key among `values` that marks a form upload, for its event. No policy sees it, because an object's
    /// tags come from the object.
    pub const FORM_UPLOAD: ConditionKey = ConditionKey::ExistingObjectTag(String::new());

    /// Likewise, the key that marks a request with a presigned URL, for the audit log. Its value is the least
    /// lifetime of the URL in seconds, for the link policy, or empty for a form.
    pub fn presigned() -> ConditionKey {
        ConditionKey::ExistingObjectTag("presigned".to_owned())
    }

    /// Likewise, the key with which an administrator addresses the settings of a bucket of `expected_owner`.
    pub fn administered() -> ConditionKey {
        ConditionKey::ExistingObjectTag("administered".to_owned())
    }

    /// Likewise, the key that marks a request from a gateway that refuses unsigned requests. Such a request does not
    /// need the bucket's public name.
    pub fn signed_only() -> ConditionKey {
        ConditionKey::ExistingObjectTag("signed-only".to_owned())
    }

    /// Likewise, the key whose value is the number of an uploaded part, for the early check of a quota.
    pub fn part_number() -> ConditionKey {
        ConditionKey::ExistingObjectTag("part-number".to_owned())
    }

    /// The fields of [`ConditionKey::OriginalTime`].
    pub fn original_time(&self) -> Option<(u64, TokenHash)> {
        self.values.iter().find_map(|(key, _)| match *key {
            ConditionKey::OriginalTime { modified_ms, administrator } => {
                Some((modified_ms, TokenHash(administrator)))
            }
            _ => None,
        })
    }

    /// The tenant that a request with the key [`Self::administered`] names.
    pub fn administered_tenant(&self) -> Option<&str> {
        self.expected_owner.as_deref().filter(|_| self.has(&Self::administered()))
    }

    /// The policy that limits the caller's temporary credentials.
    pub fn session(&self) -> Option<&SessionPolicy> {
        self.values.iter().find_map(|(key, _)| match key {
            ConditionKey::Session(policy) => Some(policy),
            _ => None,
        })
    }

    pub fn has(&self, key: &ConditionKey) -> bool {
        self.values.iter().any(|(present, _)| present == key)
    }
}
