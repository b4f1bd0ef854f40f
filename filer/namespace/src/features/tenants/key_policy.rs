//! Stores and shows the policies of keys. [`crate::access::buckets`] applies them.

use hay_common::error::ErrorCode;
use hay_common::ids::{KeyId, TenantId};
use hay_metadata::keys::KeyPolicy;

use crate::access::authentication::authenticate;
use crate::access::provisioning::require_key_manager;
use crate::command::{Context, TokenHash};
use crate::limits::KEY_POLICY_BYTES_MAX;
use crate::rows::{OpResult, Order, Rows, Walk, read, refuse};
use crate::schema::s3::buckets::PolicyTextRow;
use crate::schema::values::{KeyRow, Row};
use crate::schema::{key_policies, keys};

/// Stores the policy of a new key, and returns the id that the key's rows must have.
pub(super) fn store(context: &mut Context<'_, '_>, id: KeyId, policy: &KeyPolicy) -> OpResult<KeyId> {
    if policy.text.len() > KEY_POLICY_BYTES_MAX {
        let text = format!(
            "the key's policy is longer than {KEY_POLICY_BYTES_MAX} bytes; remove white space, or merge statements"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    // The policy outlives the secret that had this id.
    if context.exists(&key_policies::policy(id))? {
        return refuse(ErrorCode::AlreadyExists, "the access key id has already been used; choose another");
    }
    context.batch.put(key_policies::policy(id), &policy.policy);
    context.batch.put(key_policies::text(id), &PolicyTextRow { text: policy.text.clone() });
    Ok(id)
}

/// Returns the names of a tenant's keys that have a policy.
///
/// # Errors
/// `forbidden` unless the caller is an administrator, or manages or provisions the tenant.
pub fn names(rows: &dyn Rows, token: &TokenHash, tenant: TenantId) -> OpResult<Vec<String>> {
    require_key_manager(rows, &authenticate(rows, token)?, tenant)?;
    let mut names = Vec::new();
    rows.walk(&keys::tenant_keys(tenant), Order::Forward, &mut |key, value| {
        if KeyRow::decode(value)?.policy.is_some() {
            names.push(String::from_utf8_lossy(keys::tenant_key_name(key)).into_owned());
        }
        Ok(Walk::Continue)
    })?;
    Ok(names)
}

/// Returns a key's policy as it was written.
///
/// # Errors
/// As [`names`]; `not_found`.
pub fn text(rows: &dyn Rows, token: &TokenHash, tenant: TenantId, name: &str) -> OpResult<Option<String>> {
    require_key_manager(rows, &authenticate(rows, token)?, tenant)?;
    let Some(key) = read::<KeyRow>(rows, &keys::tenant_key(tenant, name))? else {
        return refuse(ErrorCode::NotFound, format!("the tenant has no key {name:?}; see `hay key list`"));
    };
    let Some(id) = key.policy else { return Ok(None) };
    Ok(read::<PolicyTextRow>(rows, &key_policies::text(id))?.map(|row| row.text))
}
