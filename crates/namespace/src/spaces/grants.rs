//! Restrictions on grants inside a shared namespace.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use super::{is_space, member_of};
use crate::apply::{Applied, refuse};
use crate::limits::DELETE_BATCH_MAX;
use crate::permissions::{Grantee, held_in};
use crate::rows::{Order, Rows, keys_of};

/// Checks that a permission may be granted or revoked at a path. In a shared namespace, only members can
/// receive grants, and the root holds only the membership tuples. A former member therefore has no access
/// left.
///
/// # Errors
/// `invalid_argument` if the change breaks these rules; `too_large`.
pub(crate) fn may_grant(
    rows: &dyn Rows,
    (tree, path): (TenantId, &str),
    to: &Grantee,
    grants_to: Option<TenantId>,
) -> Applied<()> {
    if !is_space(rows, tree)? {
        return Ok(());
    }
    if path.is_empty() {
        let text =
            "who belongs to a shared namespace is changed by `hay namespace add-member` and `remove-member`";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let Some(holder) = grants_to else { return Ok(()) };
    let is_member = member_of(rows, tree, holder)?.is_some_and(|row| row.has_joined);
    if !matches!(to, Grantee::Tenant { .. }) || !is_member {
        let text = "in a shared namespace something is granted to the tenants that belong to it. What a member's users may do there is granted in that \
                    tenant's own tree, on the path of the namespace";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    // All of a member's grants are removed in the commit in which it leaves.
    if keys_of(rows, &held_in(tree, holder), Order::Forward, DELETE_BATCH_MAX)?.len() >= DELETE_BATCH_MAX {
        let text =
            format!("{DELETE_BATCH_MAX} permissions name that tenant in the shared namespace: revoke some");
        return refuse(ErrorCode::TooLarge, text);
    }
    Ok(())
}
