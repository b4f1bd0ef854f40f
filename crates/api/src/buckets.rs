//! The sizes of buckets, and the quotas of buckets and other directories.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Timestamp, Versioning};

/// A bucket with its size and main settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Bucket {
    pub name: String,
    pub created: Timestamp,
    pub versioning: Versioning,
    /// Whether its policy or an ACL may allow unsigned requests, on gateways that accept those.
    pub public: bool,
    /// Null until the first scan of the bucket has ended.
    pub size: Option<BucketSize>,
    pub quota: Option<DirectoryQuota>,
}

/// What a background scan found in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketSize {
    /// Logical bytes, including old versions but not unfinished uploads.
    pub bytes: u64,
    /// The number of current objects, without folders.
    pub objects: u64,
    /// The part of `bytes` that old versions hold.
    pub noncurrent_bytes: u64,
    pub noncurrent_versions: u64,
    /// Later changes may be missing.
    pub measured: Timestamp,
}

/// A page of a tenant's buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketPage {
    pub buckets: Vec<Bucket>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A limit on the logical bytes below a directory, including old versions and unfinished uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectoryQuota {
    pub limit_bytes: u64,
    /// The exact usage. Null while the existing data is being counted.
    pub used_bytes: Option<u64>,
}

/// Whether a directory has a quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectoryQuotaStatus {
    pub quota: Option<DirectoryQuota>,
}

/// Sets or removes a directory's quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetDirectoryQuotaRequest {
    /// Bytes, or text such as `"1.5GiB"`. Null or omitted removes the quota.
    #[serde(default, deserialize_with = "hay_common::units::json::size")]
    pub limit_bytes: Option<u64>,
}
