//! Creates provisioners, and records which tenants belong to them. [`crate::access::provisioning`] decides what
//! they may do.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};

use super::{create, non_admin_tenant};
use crate::access::accounts::existing_tenant;
use crate::access::provisioning::{is_provisioner, provisioner_of};
use crate::command::{Context, TokenHash};
use crate::rows::{OpResult, Order, RowsError, first, refuse};
use crate::schema::provisioning::{
    Provisioning, provisioned_name, provisioned_names, provisioned_tenant, provisioning,
};
use crate::schema::values::{Answer, EmptyValue, TenantNameRow, TokenRow};

pub(super) fn create_provisioner(
    context: &mut Context<'_, '_>,
    name: &str,
    tenant: TenantId,
    root: EntryId,
) -> OpResult<Answer> {
    let answer = create(context, name, tenant, root)?;
    context.batch.put(provisioning(tenant), &Provisioning::Provisioner);
    Ok(answer)
}

/// Creates a tenant, which belongs to the caller if that is a provisioner.
pub(super) fn create_tenant(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    name: &str,
    tenant: TenantId,
    root: EntryId,
) -> OpResult<Answer> {
    let answer = create(context, name, tenant, root)?;
    if auth.provisioner {
        attach(context, tenant, name, auth.tenant);
    }
    Ok(answer)
}

pub(super) fn assign(
    context: &mut Context<'_, '_>,
    caller_token: &TokenHash,
    tenant: TenantId,
    provisioner: Option<TenantId>,
) -> OpResult<Answer> {
    let (row, _) = non_admin_tenant(context, caller_token, tenant, "assigned to a provisioner")?;
    if is_provisioner(context.batch, tenant)? {
        let text = format!("tenant {:?} is a provisioner, and cannot belong to one", row.name);
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    detach(context, tenant, &row.name)?;
    let Some(provisioner) = provisioner else { return Ok(Answer::Done) };
    let name = existing_tenant(context.batch, provisioner)?.name;
    if !is_provisioner(context.batch, provisioner)? {
        let text = format!(
            "tenant {name:?} is not a provisioner; create one with `hay tenant create --provisioner`"
        );
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    attach(context, tenant, &row.name, provisioner);
    Ok(Answer::Done)
}

fn attach(context: &mut Context<'_, '_>, tenant: TenantId, name: &str, provisioner: TenantId) {
    context.batch.put(provisioning(tenant), &Provisioning::ProvisionedBy(provisioner));
    context.batch.put(provisioned_tenant(provisioner, tenant), &EmptyValue);
    context.batch.put(provisioned_name(provisioner, name), &TenantNameRow { tenant });
}

/// Takes a tenant from its provisioner, if it has one.
pub(crate) fn detach(context: &mut Context<'_, '_>, tenant: TenantId, name: &str) -> Result<(), RowsError> {
    if let Some(provisioner) = provisioner_of(context.batch, tenant)? {
        context.batch.remove(provisioned_name(provisioner, name));
    }
    forget(context, tenant)
}

/// Removes the rows that outlive a deleted tenant, once it has no usage left to export.
pub(crate) fn forget(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    if let Some(provisioner) = provisioner_of(context.batch, tenant)? {
        context.batch.remove(provisioning(tenant));
        context.batch.remove(provisioned_tenant(provisioner, tenant));
    }
    Ok(())
}

pub(super) fn on_tenant_renamed(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    old_name: &str,
    new_name: &str,
) -> Result<(), RowsError> {
    if let Some(provisioner) = provisioner_of(context.batch, tenant)? {
        context.batch.remove(provisioned_name(provisioner, old_name));
        context.batch.put(provisioned_name(provisioner, new_name), &TenantNameRow { tenant });
    }
    Ok(())
}

/// # Errors
/// `precondition_failed` for a provisioner that has tenants.
pub(super) fn on_tenant_deleted(context: &mut Context<'_, '_>, tenant: TenantId, name: &str) -> OpResult<()> {
    match context.read(&provisioning(tenant))? {
        Some(Provisioning::ProvisionedBy(provisioner)) => {
            context.batch.remove(provisioned_name(provisioner, name));
        }
        Some(Provisioning::Provisioner) => {
            if first(context.batch, &provisioned_names(tenant), Order::Forward)?.is_some() {
                let text = format!(
                    "provisioner {name:?} still has tenants; release them with `hay tenant unassign`, or suspend it"
                );
                return refuse(ErrorCode::PreconditionFailed, text);
            }
            context.batch.remove(provisioning(tenant));
        }
        None => {}
    }
    Ok(())
}
