//! Tenants and their keys.
//!
//! Deleting a tenant takes one commit, which removes its tokens and frees its name. Its tree is removed
//! afterwards in bounded batches, each of which continues from whatever remains.
//!
//! Each token's row repeats the user's role and state, and the tenant's suspension, which saves a lookup. The limits on
//! keys and identities bound the commit that rewrites these rows.
//!
//! Deleting a user removes up to 500 grants; the rest stay stored without effect. Suspension blocks a tenant's shares,
//! which an attacker may have created, but not completed imports, for which the importers pay.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::declarations::Item;

use crate::access::accounts::{check_name, existing_tenant, identity_keys, insert_tree, remove_key};
use crate::access::audit::former_names;
use crate::access::authentication::authenticate;
use crate::command::{Context, TokenHash};
use crate::contents::{chunking, encryption};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, refuse};
use crate::schema::keys::{self, Key};
use crate::schema::values::{Answer, DeletedTenantRow, KeyRow, Row, TenantNameRow, TenantRow, TokenRow};
use crate::tree::audited;
use crate::tree::buckets::check_tenant_deletable;

mod change;
pub mod declarations;
mod imported;
pub mod key_policy;
pub mod key_state;
mod lifecycle;
pub(crate) mod provisioners;
pub mod query;
pub mod rate_limits;
mod reencryption;
mod secrets;
pub mod senders;
pub mod weights;

pub(crate) use change::administer;
pub use change::{Administer, Change};
pub use imported::was_created;
pub(crate) use reencryption::store_reencrypted;
pub use reencryption::{REENCRYPTION_SINCE, stored_secrets};
pub use secrets::{NewKey, NewSecret};

/// The name prefix of the administrator keys that a server registers at its first start.
const BOOTSTRAP_KEY_PREFIX: &str = "administrator-";

fn create(context: &mut Context<'_, '_>, name: &str, tenant: TenantId, root: EntryId) -> OpResult<Answer> {
    check_name("tenant", name)?;
    if context.exists(&keys::tenant_name(name))? {
        return refuse(ErrorCode::AlreadyExists, format!("tenant {name:?} already exists"));
    }
    if context.exists(&keys::tenant(tenant))? || context.exists(&keys::deleted_tenant(tenant))? {
        return refuse(ErrorCode::InvalidArgument, format!("id {tenant} has already been used"));
    }
    insert_tenant(context, name, tenant, root);
    Ok(Answer::Tenant { id: tenant })
}

/// Writes the rows of a new tenant.
pub(crate) fn insert_tenant(context: &mut Context<'_, '_>, name: &str, tenant: TenantId, root: EntryId) {
    context.batch.put(keys::tenant_name(name), &TenantNameRow { tenant });
    insert_tree(context, name, tenant, root);
}

/// Creates the named key for a bootstrap token if it has none. Data directories from before keys had names
/// lack it.
pub(crate) fn ensure_bootstrap_key(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    row: &TokenRow,
) -> Result<(), RowsError> {
    if row.administrator && !has_named_key(context.batch, row)? {
        secrets::write_key_row(context, &bootstrap_key_name(row), token, None, row);
    }
    Ok(())
}

fn bootstrap_key_name(row: &TokenRow) -> String {
    format!("{BOOTSTRAP_KEY_PREFIX}{:.8}", row.principal.to_string())
}

/// Whether a bootstrap token has its named key.
pub fn has_named_key(rows: &dyn Rows, row: &TokenRow) -> Result<bool, RowsError> {
    Ok(rows.get(&keys::tenant_key(row.tenant, &bootstrap_key_name(row)))?.is_some())
}

/// Returns a tenant with its keys and its users' identities. Refuses a tenant that has an administrator's
/// key, since the operation would lock administrators out.
fn non_admin_tenant(
    context: &Context<'_, '_>,
    caller_token: &TokenHash,
    tenant: TenantId,
    verb: &str,
) -> OpResult<(TenantRow, Vec<(Key, KeyRow)>)> {
    let tenant_row = existing_tenant(context.batch, tenant)?;
    let mut key_rows = Vec::new();
    // An administrator's tenant has such a token even if no key row names it. A provisioner cannot name its own.
    let mut has_admin_key = authenticate(context.batch, caller_token)?.tenant == tenant;
    context.batch.walk(&keys::tenant_keys(tenant), Order::Forward, &mut |key, value| {
        let row = KeyRow::decode(value)?;
        has_admin_key |= row.administrator;
        key_rows.push((key.to_vec(), row));
        Ok(Walk::Continue)
    })?;
    if has_admin_key {
        return refuse(
            ErrorCode::PreconditionFailed,
            format!("tenant {:?} has an administrator key and cannot be {verb}", tenant_row.name),
        );
    }
    key_rows.extend(identity_keys(context.batch, tenant, None)?);
    Ok((tenant_row, key_rows))
}

/// Removes a key, or an identity that stands for one, and keeps its name for the audit log.
pub(crate) fn retire_key(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    key: Key,
    row: &KeyRow,
) -> Result<(), RowsError> {
    if keys::tenant_keys(tenant).contains(&key) {
        former_names::keep_key(context, tenant, &key, row)?;
        let name = String::from_utf8_lossy(keys::tenant_key_name(&key)).into_owned();
        declarations::on_removed(context, tenant, &Item::Key(name));
    }
    remove_key(context, key, row);
    Ok(())
}

fn delete_tenant(
    context: &mut Context<'_, '_>,
    caller_token: &TokenHash,
    tenant: TenantId,
) -> OpResult<Answer> {
    let (existing, key_rows) = non_admin_tenant(context, caller_token, tenant, "deleted")?;
    check_tenant_deletable(context.batch, tenant, &existing)?;
    provisioners::on_tenant_deleted(context, tenant, &existing.name)?;
    encryption::on_tenant_deleted(context, tenant, &existing)?;
    chunking::on_tenant_deleted(context, tenant);
    audited::on_tenant_deleted(context, tenant, &existing);
    let TenantRow { name, created_ms, .. } = existing;
    for (key, row) in key_rows {
        retire_key(context, tenant, key, &row)?;
    }
    context.batch.remove(keys::tenant_name(&name));
    context.batch.remove(keys::tenant(tenant));
    // Unfinished renames are abandoned. `clear` removes each entry wherever it is, at its old or new path.
    context.batch.remove(keys::pending_renames(tenant));
    let row = DeletedTenantRow { name, created_ms, deleted_ms: context.wall_ms };
    context.batch.put(keys::deleted_tenant(tenant), &row);
    Ok(Answer::Tenant { id: tenant })
}
