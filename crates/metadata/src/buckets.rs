//! The sizes of buckets, and the quotas of directories.

use serde::{Deserialize, Serialize};

use crate::s3::Versioning;

/// A request for a page of the buckets that the caller may list, ordered by name. Links and shared namespaces are
/// omitted, because their data belongs to other trees.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketsQuery {
    /// Selects one bucket. The page is empty if the caller has no such bucket.
    pub name: Option<String>,
    /// Cursor: start after this name. Empty for the first page.
    pub after: String,
    pub limit: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketSummaries {
    pub buckets: Vec<BucketSummary>,
    /// If set, the next page starts after this name.
    pub next: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSummary {
    pub name: String,
    /// In ms since the Unix epoch.
    pub created_ms: u64,
    pub versioning: Versioning,
    /// Whether the policy or an ACL may allow an unsigned request. Only some gateways may accept those.
    pub is_public: bool,
    /// `None` until the filer's first scan of the bucket is complete. The query starts that scan.
    pub size: Option<BucketSize>,
    pub quota: Option<DirectoryQuota>,
}

/// The logical size of a bucket. Folders, delete markers and open uploads are not included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketSize {
    /// The size of the current objects.
    pub bytes: u64,
    pub objects: u64,
    pub noncurrent_bytes: u64,
    pub noncurrent_versions: u64,
    /// When the scan began, in ms since the Unix epoch.
    pub measured_ms: u64,
}

/// A limit on the logical bytes of a directory's files, noncurrent versions and open uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryQuota {
    pub limit_bytes: u64,
    /// `None` while the existing data is being counted.
    pub used_bytes: Option<u64>,
}
