//! Keys and values of bucket settings.
//!
//! The settings that most requests need are in one small row. Each larger setting has a row of its own, so
//! that only the requests that use it decode it.
//!
//! A top-level directory has a row 90, and attribute 9, only while one of its settings differs from the default. It
//! has a row 92 while it has CORS rules, or a policy or ACL that may allow unsigned requests; once an object has
//! had such an ACL, the row stays. All these rows are removed with the directory. A row 92 of a deleted tenant is
//! ignored. From version 11, CORS rules alone get a row 92 only if there is none, and a public bucket can take it
//! over. The activation of version 11 writes row 9f, as undecided, if the store had version 8 to 10.

use std::ops::Range;

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{
    Acl, CorsRule, LifecycleRule, LifecycleSpelling, LockSettings, Ownership, Policy, PublicAccessBlock,
    StoreSettings, Tags, Versioning,
};
use serde::{Deserialize, Serialize};

use crate::schema::keys::{Family, ID_BYTES, Key, key, under};
use crate::schema::values::{Attribute, EntryRow, Row};

/// The key of a bucket's [`BucketSettings`]. `id` is that of its directory.
pub fn bucket(tenant: TenantId, id: EntryId) -> Key {
    key(Family::Bucket, &[tenant.as_bytes(), id.as_bytes()])
}

/// The [`BucketSettings`] of all of a tenant's buckets.
pub fn buckets(tenant: TenantId) -> Range<Key> {
    under(key(Family::Bucket, &[tenant.as_bytes()]))
}

/// The tenant and the directory in a key of [`bucket`] or of a [`LifecycleRow`].
pub fn bucket_in(key: &[u8]) -> Option<(TenantId, EntryId)> {
    let (tenant, id) = key.get(1..)?.split_at_checked(ID_BYTES)?;
    Some((TenantId::from_slice(tenant)?, EntryId::from_slice(id)?))
}

/// The key of the [`StoreSettings`].
pub fn store_settings() -> Key {
    key(Family::StoreSettings, &[])
}

impl Row for StoreSettings {
    const NAME: &'static str = "store-settings";
}

/// The key of a [`PublicNameRow`].
pub fn public_name(name: &str) -> Key {
    key(Family::PublicName, &[name.as_bytes()])
}

/// The settings of a bucket. The row exists only while a setting differs from its default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketSettings {
    /// The name of the directory, which cannot be renamed while it has this row.
    pub name: String,
    pub versioning: Versioning,
    pub lock: Option<LockSettings>,
    /// Whether new objects get SSE-S3 by default.
    pub is_encrypted: bool,
    pub acl: Acl,
    pub block: Option<PublicAccessBlock>,
    pub ownership: Option<Ownership>,
    pub has_policy: bool,
    pub has_tags: bool,
    pub has_cors: bool,
    pub has_lifecycle: bool,
    /// Whether the policy may allow an unsigned request.
    pub has_anonymous_policy: bool,
    /// Whether an object has ever had an ACL that allows unsigned requests.
    pub has_anonymous_objects: bool,
}

impl BucketSettings {
    /// Whether unsigned requests, or their preflight requests, should find the bucket by a [`PublicNameRow`].
    pub fn has_public_name(&self) -> bool {
        self.has_cors || self.admits_anonymous()
    }

    /// Whether a policy or an ACL may allow an unsigned request.
    pub fn admits_anonymous(&self) -> bool {
        self.has_anonymous_policy || self.has_anonymous_objects || self.acl.admits_anonymous()
    }

    /// Whether ACLs are disabled.
    pub fn ignores_acls(&self) -> bool {
        self.ownership == Some(Ownership::BucketOwnerEnforced)
    }
}

impl Row for BucketSettings {
    const NAME: &'static str = "bucket";
}

impl EntryRow {
    /// Whether the entry is the directory of a bucket that has [`BucketSettings`].
    pub fn has_settings(&self) -> bool {
        self.attributes.contains(&Attribute::HasSettings)
    }
}

/// The bucket that has claimed a name for unsigned requests. A deleted tenant's claim is void.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicNameRow {
    pub tenant: TenantId,
}

impl Row for PublicNameRow {
    const NAME: &'static str = "public-name";
}

/// A setting that has a row of its own.
pub trait Document: Row {
    fn key(tenant: TenantId, id: EntryId) -> Key;
}

macro_rules! documents {
    ($($(#[$doc:meta])* $row:ident { $field:ident: $value:ty } = $name:literal, $family:ident, $kind:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub struct $row {
            pub $field: $value,
        }

        impl Row for $row {
            const NAME: &'static str = $name;
        }

        impl Document for $row {
            fn key(tenant: TenantId, id: EntryId) -> Key {
                key(Family::$family, &[tenant.as_bytes(), id.as_bytes(), &$kind])
            }
        }
    )*};
}

documents! {
    /// A bucket's policy, with the ids of its principals.
    PolicyRow { policy: Policy } = "bucket-policy", BucketDocument, [0];
    /// The policy as the client wrote it.
    PolicyTextRow { text: String } = "bucket-policy-text", BucketDocument, [1];
    /// A bucket's tags.
    TagsRow { tags: Tags } = "bucket-tags", BucketDocument, [2];
    /// A bucket's rules for cross-origin requests.
    CorsRow { rules: Vec<CorsRule> } = "bucket-cors", BucketDocument, [3];
    /// How the client wrote the lifecycle rules. Absent for the default spelling.
    SpellingRow { spelling: LifecycleSpelling } = "bucket-lifecycle-spelling", BucketDocument, [4];
    /// A bucket's lifecycle rules. They have their own family, which the lifecycle job scans.
    LifecycleRow { rules: Vec<LifecycleRule> } = "bucket-lifecycle", BucketLifecycle, [];
}
