//! Which tenants are provisioners, and which tenants belong to each.

use std::ops::Range;

use hay_common::ids::TenantId;

use super::keys::{Family, Key, key, under};
use super::values::Row;

pub use hay_metadata::tenants::Provisioning;

/// The key of a tenant's [`Provisioning`]. It outlives a provisioned tenant, whose usage remains to be billed.
pub fn provisioning(tenant: TenantId) -> Key {
    key(Family::Provisioning, &[tenant.as_bytes()])
}

/// The key of a [`super::values::TenantNameRow`]. With these rows, a provisioner's listing reads no other tenant.
pub fn provisioned_name(provisioner: TenantId, name: &str) -> Key {
    key(Family::ProvisionedName, &[provisioner.as_bytes(), name.as_bytes()])
}

pub fn provisioned_names(provisioner: TenantId) -> Range<Key> {
    under(provisioned_name(provisioner, ""))
}

/// The key of an empty row, which exists while [`provisioning`] names the provisioner. The export walks these rows.
pub fn provisioned_tenant(provisioner: TenantId, tenant: TenantId) -> Key {
    key(Family::ProvisionedTenant, &[provisioner.as_bytes(), tenant.as_bytes()])
}

pub fn provisioned_tenants(provisioner: TenantId) -> Range<Key> {
    under(key(Family::ProvisionedTenant, &[provisioner.as_bytes()]))
}

impl Row for Provisioning {
    const NAME: &'static str = "provisioning";
}
