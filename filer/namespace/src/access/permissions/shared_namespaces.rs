//! Restrictions on grants inside a shared namespace.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use super::{Grantee, PermissionChange, SetPermission, grants_to_tenant};
use crate::access::membership::{is_shared_namespace, member_of};
use crate::limits::DELETE_BATCH_MAX;
use crate::rows::{OpResult, Order, Rows, collect_keys, refuse};

/// Checks that a permission may be granted or revoked at a path. In a shared namespace, only members can
/// receive grants, and the root holds only the membership tuples. A former member therefore has no access
/// left.
///
/// # Errors
/// `invalid_argument` if the change breaks these rules; `too_large`.
pub(crate) fn check_grant_allowed(
    rows: &dyn Rows,
    tree: TenantId,
    path: &str,
    request: &SetPermission,
    grantee_tenant: Option<TenantId>,
) -> OpResult<()> {
    if !is_shared_namespace(rows, tree)? {
        return Ok(());
    }
    let member = grantee_tenant.map_or(Ok(None), |holder| member_of(rows, tree, holder))?;
    let member = member.filter(|row| row.has_joined);
    let only_includes_earlier = member.is_some_and(|row| {
        request.change == PermissionChange::GrantWithEarlier { relation: row.relation, expires_ms: None }
    });
    if path.is_empty() && !only_includes_earlier {
        if matches!(request.change, PermissionChange::GrantWithEarlier { .. }) {
            let text = "to include the earlier snapshots of a shared namespace, name a tenant that has joined it, \
                 with the permission that `hay namespace show` lists and no expiry";
            return refuse(ErrorCode::InvalidArgument, text);
        }
        let text = "access to the root of a shared namespace comes from membership; use `hay namespace \
             add-member` or `remove-member`";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    // `grantee_tenant` is `None` for a revocation, which needs no further check.
    let Some(holder) = grantee_tenant else { return Ok(()) };
    if !matches!(request.to, Grantee::Tenant { .. }) || member.is_none() {
        let text = "in a shared namespace, access can be granted only to member tenants; grant access to \
             a member's users on the mount path in that tenant's own tree";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    // All of a member's grants are removed in the commit in which it leaves.
    if collect_keys(rows, &grants_to_tenant(tree, holder), Order::Forward, DELETE_BATCH_MAX)?.len()
        >= DELETE_BATCH_MAX
    {
        let text = format!(
            "the tenant has reached the limit of {DELETE_BATCH_MAX} grants in this shared \
                 namespace; revoke some first"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    Ok(())
}
