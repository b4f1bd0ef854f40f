//! Names the senders of requests, and decides who may see their activity.

use hay_common::ids::TenantId;
use hay_metadata::activity::Sender;
use hay_metadata::keys::KeyState;
use hay_metadata::tenants::CallerTenant;

use super::key_state;
use super::rate_limits::{bucket_owner, caller_tenant, state_of};
use crate::access::accounts::name_of;
use crate::access::audit::names::KeyNames;
use crate::access::authentication::{authenticate, authenticate_signer, require_tenant_access};
use crate::command::TokenHash;
use crate::rows::{OpResult, Rows};

/// Like [`caller_tenant`], with names.
pub fn named_caller(rows: &dyn Rows, token: &TokenHash) -> OpResult<Option<(CallerTenant, Sender)>> {
    let Some(tenant) = caller_tenant(rows, token)? else { return Ok(None) };
    let id = authenticate_signer(rows, token)?.principal;
    let name = KeyNames::default().principal(rows, tenant.id, id)?;
    let sender = sender(rows, tenant.id, name.unwrap_or_else(|| id.to_string()))?;
    Ok(Some((tenant, sender)))
}

/// Like [`named_caller`], with the caller's key.
pub fn keyed_caller(
    rows: &dyn Rows,
    token: &TokenHash,
) -> OpResult<Option<(CallerTenant, Sender, Option<KeyState>)>> {
    let Some((tenant, sender)) = named_caller(rows, token)? else { return Ok(None) };
    let auth = authenticate_signer(rows, token)?;
    // A credential comes from an external identity, which has no key.
    let key = if auth.credential.is_some() { None } else { key_state::find(rows, auth.tenant, token)? };
    Ok(Some((tenant, sender, key)))
}

/// Describes the sender of an unsigned request for a bucket.
pub fn anonymous_caller(rows: &dyn Rows, bucket: &str) -> OpResult<Option<(CallerTenant, Sender)>> {
    let Some(id) = bucket_owner(rows, bucket)? else { return Ok(None) };
    let state = state_of(rows, id)?;
    if state.is_suspended {
        return Ok(None);
    }
    let tenant = CallerTenant { id, is_administrator: false, is_provisioner: false, state };
    Ok(Some((tenant, sender(rows, id, "anonymous".to_owned())?)))
}

fn sender(rows: &dyn Rows, tenant: TenantId, caller: String) -> OpResult<Sender> {
    Ok(Sender { tenant: Some(tenant), tenant_name: Some(name_of(rows, tenant)?), caller: Some(caller) })
}

/// Returns the only tenant whose activity the caller may see, or `None` for an administrator.
///
/// # Errors
/// `unauthenticated`; `forbidden` for users who do not manage their tenant.
pub fn visible_tenant(rows: &dyn Rows, token: &TokenHash) -> OpResult<Option<TenantId>> {
    let auth = authenticate(rows, token)?;
    require_tenant_access(&auth)?;
    Ok((!auth.administrator).then_some(auth.tenant))
}
