//! Suspending, resuming and renaming tenants.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use super::{non_admin_tenant, provisioners};
use crate::access::accounts::{change_tokens, check_name};
use crate::command::{Context, TokenHash};
use crate::rows::{OpResult, refuse};
use crate::schema::keys;
use crate::schema::values::{Answer, TenantNameRow, TenantRow, TokenRow};

/// Suspends or resumes a tenant. The state is copied into each token row, which saves a lookup on every
/// request.
pub(super) fn set_suspended(
    context: &mut Context<'_, '_>,
    caller_token: &TokenHash,
    tenant: TenantId,
    is_suspended: bool,
) -> OpResult<Answer> {
    let (row, key_rows) = non_admin_tenant(context, caller_token, tenant, "suspended")?;
    // Repeating the command keeps the original suspension time.
    if row.suspended_ms.is_some() != is_suspended {
        for (_, key) in &key_rows {
            change_tokens(context, key, |row| TokenRow { is_suspended, ..row })?;
        }
        let suspended_ms = is_suspended.then_some(context.wall_ms);
        context.batch.put(keys::tenant(tenant), &TenantRow { suspended_ms, ..row });
    }
    Ok(Answer::Tenant { id: tenant })
}

/// Renames a tenant. Everything else refers to it by id, so the next holder of the old name inherits nothing.
pub(super) fn rename(
    context: &mut Context<'_, '_>,
    caller_token: &TokenHash,
    tenant: TenantId,
    name: &str,
) -> OpResult<Answer> {
    check_name("tenant", name)?;
    // Filers look up the administrators' tenant by name at startup.
    let (row, _) = non_admin_tenant(context, caller_token, tenant, "renamed")?;
    if row.name != name {
        let by_name = keys::tenant_name(name);
        if context.exists(&by_name)? {
            return refuse(ErrorCode::AlreadyExists, format!("tenant {name:?} already exists"));
        }
        provisioners::on_tenant_renamed(context, tenant, &row.name, name)?;
        context.batch.remove(keys::tenant_name(&row.name));
        context.batch.put(by_name, &TenantNameRow { tenant });
        context.batch.put(keys::tenant(tenant), &TenantRow { name: name.to_owned(), ..row });
    }
    Ok(Answer::Tenant { id: tenant })
}
