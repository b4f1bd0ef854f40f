//! Converts tenants and their usage to the API's types.

use hay_api as api;
use hay_cluster_client::filer::{Provisioning, RateLimits, Tenant, Usage};

pub(crate) fn tree_usage_json(usage: &Usage) -> api::TreeUsage {
    api::TreeUsage {
        name: usage.name.clone(),
        logical_bytes: usage.logical_bytes,
        files: usage.files,
        directories: usage.directories,
        uploading_bytes: usage.uploading_bytes,
        quota: api::Quota {
            hard_bytes: usage.quota.hard_bytes,
            soft_bytes: usage.quota.soft_bytes,
            hard_objects: usage.quota.hard_objects,
            soft_objects: usage.quota.soft_objects,
        },
        warnings: soft_limit_warnings(usage),
    }
}

/// Omits the distinct bytes and the mounts, which the cluster's status does not show.
pub(crate) fn tenant_usage_json(usage: &Usage) -> api::TenantUsage {
    api::TenantUsage {
        tenant: usage.tenant,
        usage: tree_usage_json(usage),
        distinct_bytes: None,
        mounts: None,
    }
}

pub(crate) fn tenant_json(tenant: &Tenant) -> api::Tenant {
    api::Tenant {
        id: tenant.usage.tenant,
        usage: tree_usage_json(&tenant.usage),
        created: api::Timestamp::from_unix_ms(tenant.created_ms),
        deleted: tenant.deleted_ms.map(api::Timestamp::from_unix_ms),
        suspended: tenant.suspended_ms.map(api::Timestamp::from_unix_ms),
        is_provisioner: tenant.provisioning == Some(Provisioning::Provisioner),
        provisioner: match tenant.provisioning {
            Some(Provisioning::ProvisionedBy(provisioner)) => Some(provisioner),
            Some(Provisioning::Provisioner) | None => None,
        },
        mounts: tenant.mounts,
        distinct_bytes: tenant.usage.distinct_bytes,
    }
}

pub(crate) fn rate_limits_json(limits: RateLimits) -> api::RateLimits {
    let mut json = api::RateLimits::default();
    json.requests_per_s = limits.requests_per_s;
    json.read_bytes_per_s = limits.read_bytes_per_s;
    json.write_bytes_per_s = limits.write_bytes_per_s;
    json
}

/// Returns a warning for each soft limit that the tenant exceeds.
pub(crate) fn soft_limit_warnings(usage: &Usage) -> Vec<String> {
    let (byte_unit, bytes) = match usage.distinct_bytes {
        Some(bytes) => ("distinct bytes", bytes),
        None => ("bytes", usage.logical_bytes.saturating_add(usage.uploading_bytes)),
    };
    let objects = usage.files.saturating_add(usage.directories);
    let limits = [
        (byte_unit, bytes, usage.quota.soft_bytes),
        ("files and directories", objects, usage.quota.soft_objects),
    ];
    let exceeded =
        limits.into_iter().filter_map(|(unit, used, soft)| Some((unit, used, soft.filter(|s| used > *s)?)));
    exceeded
        .map(|(unit, used, soft)| {
            format!("tenant {:?} has {used} {unit}, more than its soft limit of {soft}", usage.name)
        })
        .collect()
}
