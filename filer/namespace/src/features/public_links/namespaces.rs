//! The public links to shared namespaces: their owners manage them, and they end with their creator's membership.
//!
//! Removing a member of a shared namespace deletes up to 500 of its links. A link that is older than its creator's
//! membership is refused in any case.

use hay_common::ids::TenantId;

use super::remove;
use crate::access::membership::{is_owner, member_of};
use crate::access::permissions::Requester;
use crate::command::Context;
use crate::limits::{DELETE_BATCH_MAX, NAMESPACES_PER_TENANT_MAX};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys};
use crate::schema::keys::Family;
use crate::schema::public_links::{PublicLinkRow, links};
use crate::schema::shared_namespaces::{last_id, memberships};
use crate::schema::values::Row;

/// First state-machine version in which a command finds a link through its namespace's owner, and in which the removal
/// of a member deletes its links.
pub(super) const SINCE: u8 = 29;

/// The shared namespaces that a tenant owns.
pub(super) fn owned_by(rows: &dyn Rows, tenant: TenantId) -> Result<Vec<TenantId>, RowsError> {
    let has_joined = true;
    let joined = memberships(tenant, has_joined);
    let mut owned = Vec::new();
    for key in collect_keys(rows, &joined, Order::Forward, NAMESPACES_PER_TENANT_MAX)? {
        let namespace = last_id(&key).ok_or_else(|| RowsError::truncated_key(Family::Membership))?;
        if is_owner(rows, namespace, tenant)? {
            owned.push(namespace);
        }
    }
    Ok(owned)
}

/// Whether the creator's tenant has left the link's namespace and joined it again.
pub(super) fn is_of_earlier_membership(
    rows: &dyn Rows,
    creator: &Requester,
    row: &PublicLinkRow,
) -> Result<bool, RowsError> {
    if !creator.is_foreign() {
        return Ok(false);
    }
    Ok(member_of(rows, row.tree, row.home)?.is_some_and(|member| member.since_ms > row.created_ms))
}

/// Deletes as many of a former member's links as fit one command. [`is_of_earlier_membership`] ends the others.
pub(crate) fn on_member_removed(
    context: &mut Context<'_, '_>,
    namespace: TenantId,
    member: TenantId,
) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let mut ended = Vec::new();
    context.batch.walk(&links(namespace), Order::Forward, &mut |key, value| {
        if PublicLinkRow::decode(value)?.home == member {
            ended.push(key.to_vec());
        }
        Ok(if ended.len() < DELETE_BATCH_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    ended.iter().try_for_each(|key| remove(context, key))
}
