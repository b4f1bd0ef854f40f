//! Tenants, their quotas and their rate limits.

use hay_common::ids::TenantId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A quota. Null fields mean unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quota {
    /// Maximum total size of the files and of the uploads in progress.
    pub hard_bytes: Option<u64>,
    /// Size above which a warning is reported.
    pub soft_bytes: Option<u64>,
    /// Maximum number of files, directories and open uploads.
    pub hard_objects: Option<u64>,
    /// Number of files and directories above which a warning is reported.
    pub soft_objects: Option<u64>,
}

/// The usage and quota of a tenant or shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TreeUsage {
    /// The name of the tenant or shared namespace.
    pub name: String,
    /// Total size of the files. Duplicate files each count in full.
    pub logical_bytes: u64,
    /// All entries except directories, so also links and mounts.
    pub files: u64,
    pub directories: u64,
    /// Bytes of uploads in progress.
    pub uploading_bytes: u64,
    pub quota: Quota,
    /// A warning for each exceeded soft limit.
    pub warnings: Vec<String>,
}

/// A tenant's usage and quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Usage")]
pub struct TenantUsage {
    pub tenant: TenantId,
    #[serde(flatten)]
    pub usage: TreeUsage,
    /// The bytes that count against the quota, including uploads in progress. Present only if the quota counts
    /// distinct bytes, and never in the cluster's status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distinct_bytes: Option<u64>,
    /// How many of `files` are active mounts of shared namespaces. Never in the cluster's status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mounts: Option<u64>,
}

/// A tenant, with its usage and quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tenant {
    #[serde(rename = "tenant")]
    pub id: TenantId,
    #[serde(flatten)]
    pub usage: TreeUsage,
    pub created: Timestamp,
    /// When the tenant was deleted, while its files are still being removed. Otherwise null.
    pub deleted: Option<Timestamp>,
    /// When the tenant was suspended, or null if it is active.
    pub suspended: Option<Timestamp>,
    /// Whether the tenant's own keys create and manage other tenants.
    #[serde(default)]
    pub is_provisioner: bool,
    /// The provisioner that the tenant belongs to, or null.
    pub provisioner: Option<TenantId>,
    /// How many of `files` are active mounts of shared namespaces.
    #[serde(default)]
    pub mounts: u64,
    /// The bytes that count against the quota, including uploads in progress. Present only if the quota counts
    /// distinct bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distinct_bytes: Option<u64>,
}

/// A page of tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TenantsPage")]
pub struct TenantPage {
    pub tenants: Vec<Tenant>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A deleted tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Deleted")]
pub struct DeletedTenant {
    pub id: TenantId,
}

/// Creates a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewTenant")]
#[serde(deny_unknown_fields)]
pub struct CreateTenantRequest {
    pub name: String,
}

/// Assigns a tenant to a provisioner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Assignment")]
#[serde(deny_unknown_fields)]
pub struct SetProvisionerRequest {
    /// The provisioner's name or ID. Omitted or null means none.
    pub provisioner: Option<String>,
}

/// Renames a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewName")]
#[serde(deny_unknown_fields)]
pub struct RenameTenantRequest {
    pub name: String,
}

/// A quota. Omitted or null fields mean unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewQuota")]
#[serde(deny_unknown_fields)]
pub struct SetQuotaRequest {
    /// Bytes, or text such as `"1.5GiB"`.
    #[serde(default, deserialize_with = "hay_common::units::json::size")]
    pub hard_bytes: Option<u64>,
    /// Bytes, or text such as `"1.5GiB"`.
    #[serde(default, deserialize_with = "hay_common::units::json::size")]
    pub soft_bytes: Option<u64>,
    pub hard_objects: Option<u64>,
    pub soft_objects: Option<u64>,
}

/// How a quota counts bytes. With `logical`, every file counts in full. With `distinct`, each of the tenant's
/// contents counts once across files, snapshots, versions and the trash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum QuotaCount {
    Logical,
    Distinct,
}

/// Sets how a tenant's quota counts bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewQuotaCount")]
#[serde(deny_unknown_fields)]
pub struct SetQuotaCountRequest {
    pub count: QuotaCount,
}

/// A tenant's rate limits, which each gateway enforces on its own. Null fields mean unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RateLimits {
    /// Requests a second.
    pub requests_per_s: Option<u64>,
    /// Downloaded bytes a second.
    pub read_bytes_per_s: Option<u64>,
    /// Uploaded bytes a second.
    pub write_bytes_per_s: Option<u64>,
}

/// A tenant's new rate limits. Omitted or null fields mean unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewRateLimits")]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetRateLimitsRequest {
    /// Requests a second, from 1 to 10,000,000.
    pub requests_per_s: Option<u64>,
    /// Downloaded bytes a second, or text such as `"10MB"`. From 1 KiB to 1 TiB.
    #[serde(default, deserialize_with = "hay_common::units::json::size")]
    pub read_bytes_per_s: Option<u64>,
    /// Uploaded bytes a second, or text such as `"10MB"`. From 1 KiB to 1 TiB.
    #[serde(default, deserialize_with = "hay_common::units::json::size")]
    pub write_bytes_per_s: Option<u64>,
}

impl From<RateLimits> for SetRateLimitsRequest {
    fn from(limits: RateLimits) -> Self {
        let RateLimits { requests_per_s, read_bytes_per_s, write_bytes_per_s } = limits;
        Self { requests_per_s, read_bytes_per_s, write_bytes_per_s }
    }
}
