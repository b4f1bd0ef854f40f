//! Whether the keys of a tenant open anything, and what it is called.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use super::{check_name, ordinary, secrets::change_tokens};
use crate::apply::{Applied, Context, refuse};
use crate::command::TokenHash;
use crate::schema::keys;
use crate::schema::values::{Answer, TenantNameRow, TenantRow, TokenRow};

/// Suspends a tenant, or resumes it. It stands in the row of each token: no request has to look for it.
pub(super) fn suspend(
    context: &mut Context<'_, '_>,
    asking: &TokenHash,
    tenant: TenantId,
    is_suspended: bool,
) -> Applied<Answer> {
    let (row, all) = ordinary(context, asking, tenant, "suspended")?;
    // Said once more it stays as long as it is.
    if row.suspended_ms.is_some() != is_suspended {
        for (_, key) in &all {
            change_tokens(context, key, |row| TokenRow { is_suspended, ..row })?;
        }
        let suspended_ms = is_suspended.then_some(context.wall_ms);
        context.batch.put(keys::tenant(tenant), &TenantRow { suspended_ms, ..row });
    }
    Ok(Answer::Tenant { id: tenant })
}

/// Gives a tenant another name. All else knows it by its id: whoever has the old name next finds nothing behind it.
pub(super) fn rename(
    context: &mut Context<'_, '_>,
    asking: &TokenHash,
    tenant: TenantId,
    name: &str,
) -> Applied<Answer> {
    check_name("tenant", name)?;
    // Filers look for the administrators' tenant by its name when they start.
    let (row, _) = ordinary(context, asking, tenant, "renamed")?;
    if row.name != name {
        let by_name = keys::tenant_name(name);
        if context.exists(&by_name)? {
            return refuse(ErrorCode::AlreadyExists, format!("there is a tenant {name:?} already"));
        }
        context.batch.remove(keys::tenant_name(&row.name));
        context.batch.put(by_name, &TenantNameRow { tenant });
        context.batch.put(keys::tenant(tenant), &TenantRow { name: name.to_owned(), ..row });
    }
    Ok(Answer::Tenant { id: tenant })
}
