//! What the link policy of a tree allows a caller: public links, and the lifetime of presigned URLs.
//!
//! The state machine checks the policy when it creates a link or records a new presigned URL, and the filer checks it
//! at each use of a link. A change therefore writes one row instead of revoking thousands.
//!
//! The server cannot tell the console's downloads from `hay presign`, so it shortens presigned URLs instead of refusing
//! them. Their creation time is not in the signature, so a policy cannot apply to existing ones.
//!
//! An S3 client signs its own URLs, so the filer limits another tenant's at each use, by the signing time. A signer can
//! state a future time, just as it can pass on its key: the limit prevents casual publication only.

use hay_common::ids::TenantId;
use hay_metadata::presigned::{LinkAllowance, LinkCreators, LinkPolicy};

use super::authentication::require_write;
use super::membership::is_owner;
use super::permissions::{Requester, RequiredAccess};
use crate::limits::RESTRICTED_PRESIGNED_TTL_MAX;
use crate::rows::log_state::active_version;
use crate::rows::{OpResult, Rows, RowsError, read, unless_refused};
use crate::schema::public_links::link_policy;

/// First state-machine version with [`LinkCreators::Default`], and in which the policy limits S3.
pub(crate) const DEFAULT_SINCE: u8 = 29;

pub(crate) fn load(rows: &dyn Rows, tree: TenantId) -> Result<LinkPolicy, RowsError> {
    if let Some(policy) = read(rows, &link_policy(tree))? {
        return Ok(policy);
    }
    let has_default = active_version(rows, u8::MAX)? >= DEFAULT_SINCE;
    let creators = if has_default { LinkCreators::Default } else { LinkCreators::Viewers };
    Ok(LinkPolicy { creators, lifetime_s_max: None })
}

/// Applies the policy of the addressed tree to a caller who can read `path`.
pub(crate) fn allowance(
    rows: &dyn Rows,
    requester: &Requester,
    path: &str,
    authorize: impl Fn(RequiredAccess<'_>) -> OpResult<()>,
) -> Result<LinkAllowance, RowsError> {
    let auth = &requester.auth;
    let policy = load(rows, auth.tenant)?;
    let is_default_at_home =
        policy.creators == LinkCreators::Default && is_of_owning_tenant(rows, requester)?;
    // A read-only key is a viewer, whatever its holder may do.
    let check = |need| unless_refused(require_write(auth).and_then(|()| authorize(need)));
    let may_create = match policy.creators {
        LinkCreators::Viewers => true,
        LinkCreators::Editors => check(RequiredAccess::Write(path))?.is_some(),
        LinkCreators::Default if is_default_at_home => check(RequiredAccess::Write(path))?.is_some(),
        LinkCreators::Default | LinkCreators::Owners => check(RequiredAccess::Share(path))?.is_some(),
        LinkCreators::Managers => check(RequiredAccess::Manage)?.is_some(),
        LinkCreators::Nobody => false,
    };
    let is_restricted = !may_create && !is_default_at_home;
    let restricted_s_max = is_restricted.then_some(RESTRICTED_PRESIGNED_TTL_MAX.as_secs());
    let presigned_s_max = restricted_s_max.into_iter().chain(policy.lifetime_s_max).min();
    Ok(LinkAllowance { policy, may_create, presigned_s_max })
}

/// Whether the caller's tenant has the tree, or owns the shared namespace. An administrator counts in every tree.
fn is_of_owning_tenant(rows: &dyn Rows, requester: &Requester) -> Result<bool, RowsError> {
    match requester.restricted_home {
        Some(home) if requester.is_foreign() => is_owner(rows, requester.auth.tenant, home),
        _ => Ok(true),
    }
}

/// The longest lifetime of the caller's presigned S3 URLs for `path`. Only other tenants have a limit. `rows` must have
/// the tree's overlay.
pub(crate) fn s3_lifetime_s_max(
    rows: &dyn Rows,
    requester: &Requester,
    path: &str,
    now_ms: u64,
) -> Result<Option<u64>, RowsError> {
    if is_of_owning_tenant(rows, requester)? || active_version(rows, u8::MAX)? < DEFAULT_SINCE {
        return Ok(None);
    }
    let allowed = allowance(rows, requester, path, |need| requester.authorize(rows, need, now_ms))?;
    Ok(allowed.presigned_s_max)
}
