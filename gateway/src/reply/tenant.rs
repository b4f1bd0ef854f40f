//! JSON types for tenants and their usage.

use hay_client::filer::{Tenant, Usage};
use hay_common::ids::TenantId;
use schemars::JsonSchema;
use serde::Serialize;

use super::moment::Moment;

/// A quota. Null fields mean unlimited.
#[derive(Serialize, JsonSchema)]
struct QuotaJson {
    hard_bytes: Option<u64>,
    soft_bytes: Option<u64>,
    hard_objects: Option<u64>,
    soft_objects: Option<u64>,
}

/// The usage and quota of a tree.
#[derive(Serialize, JsonSchema)]
pub(crate) struct StoredJson {
    /// The name of the tenant or shared namespace.
    name: String,
    /// Total size of the files. Duplicate files each count in full.
    logical_bytes: u64,
    files: u64,
    directories: u64,
    /// Bytes of uploads in progress.
    uploading_bytes: u64,
    quota: QuotaJson,
    /// A warning for each exceeded soft limit.
    warnings: Vec<String>,
}

impl From<&Usage> for StoredJson {
    fn from(usage: &Usage) -> Self {
        Self {
            name: usage.name.clone(),
            logical_bytes: usage.logical_bytes,
            files: usage.files,
            directories: usage.directories,
            uploading_bytes: usage.uploading_bytes,
            quota: QuotaJson {
                hard_bytes: usage.quota.hard_bytes,
                soft_bytes: usage.quota.soft_bytes,
                hard_objects: usage.quota.hard_objects,
                soft_objects: usage.quota.soft_objects,
            },
            warnings: over_soft_limits(usage),
        }
    }
}

/// A tenant's usage and quota.
#[derive(Serialize, JsonSchema)]
pub(crate) struct UsageJson {
    tenant: TenantId,
    #[serde(flatten)]
    stored: StoredJson,
}

impl From<&Usage> for UsageJson {
    fn from(usage: &Usage) -> Self {
        Self { tenant: usage.tenant, stored: StoredJson::from(usage) }
    }
}

/// A tenant, with its usage and quota.
#[derive(Serialize, JsonSchema)]
pub(crate) struct TenantJson {
    #[serde(flatten)]
    usage: UsageJson,
    created: Moment,
    /// When the tenant was deleted, while its files are still being removed. Otherwise null.
    deleted: Option<Moment>,
    /// When the tenant was suspended, or null if it is active.
    suspended: Option<Moment>,
}

impl From<&Tenant> for TenantJson {
    fn from(tenant: &Tenant) -> Self {
        Self {
            usage: UsageJson::from(&tenant.usage),
            created: Moment::of(tenant.created_ms),
            deleted: tenant.deleted_ms.map(Moment::of),
            suspended: tenant.suspended_ms.map(Moment::of),
        }
    }
}

/// Returns a warning for each soft limit that the tenant exceeds.
pub(crate) fn over_soft_limits(usage: &Usage) -> Vec<String> {
    let bytes = usage.logical_bytes.saturating_add(usage.uploading_bytes);
    let objects = usage.files.saturating_add(usage.directories);
    let limits = [
        ("bytes", bytes, usage.quota.soft_bytes),
        ("files and directories", objects, usage.quota.soft_objects),
    ];
    let over =
        limits.into_iter().filter_map(|(what, used, soft)| Some((what, used, soft.filter(|s| used > *s)?)));
    over.map(|(what, used, soft)| {
        format!("tenant {:?} has {used} {what}, more than its soft limit of {soft}", usage.name)
    })
    .collect()
}
