//! Shared namespaces: trees that several tenants use together (docs/design/tenants.md).
//!
//! A shared namespace is a tree like a tenant's, without API keys of its own. Members have only the
//! access that permission tuples grant them, starting with one tuple per tenant on the root. Each member has
//! a *mount*, a link to the namespace, in its own tree, so a tenant becomes a member only by joining or by an
//! administrator's action.
//!
//! The gateway resolves a mount with one extra call, so filer commands know nothing of mounts.
//!
//! Leaving removes all of a member's tuples in one commit, so it can have at most 500. Users get their grants on the
//! mount, because grants inside the namespace would reveal them to other tenants.
//!
//! Links and shares are excluded from a namespace, because no tenant can consent for all members.

use std::collections::BTreeSet;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::policies::SetEncryption;
use hay_permissions::Relation;

use crate::access::accounts::{check_name, find_tenant, insert_tree};
use crate::access::membership::{is_owner, member_of};
use crate::access::permissions::{revoke_member, set_member_relation};
use crate::command::Context;
use crate::contents::{chunking, encryption, quota};
use crate::features::leases::holders::end_revoked;
use crate::features::public_links;
use crate::limits::{INVITATIONS_PER_INVITER_MAX, NAMESPACE_MEMBERS_MAX, NAMESPACES_PER_TENANT_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, read, refuse};
use crate::schema::keys::{self, Family};
use crate::schema::shared_namespaces::{
    MemberRow, SharedNamespaceRow, last_id, member, members, membership, memberships, mount_path,
    namespace_key,
};
use crate::schema::values::{Answer, DeletedTenantRow, EmptyValue, Row, TenantRow, TokenRow};
use crate::tree::event_rules;

mod mount;
pub mod query;

pub use mount::mounted;

pub use hay_metadata::namespaces::{ChangeNamespace, NamespaceOp, NewMember, NewNamespace};

/// First state-machine version with shared namespaces.
pub const SINCE: u8 = 4;

/// An existing shared namespace.
struct Namespace<'n> {
    name: &'n str,
    row: SharedNamespaceRow,
}

/// Looks up a namespace by name. Only administrators, members and invitees can see it.
fn visible_namespace(
    rows: &dyn Rows,
    auth: &TokenRow,
    name: &str,
) -> Result<Option<SharedNamespaceRow>, RowsError> {
    let Some(row) = read::<SharedNamespaceRow>(rows, &namespace_key(name))? else { return Ok(None) };
    let is_visible = auth.administrator || member_of(rows, row.id, auth.tenant)?.is_some();
    Ok(is_visible.then_some(row))
}

/// Like `visible_namespace`, but fails with `not_found`.
fn find<'n>(rows: &dyn Rows, auth: &TokenRow, name: &'n str) -> OpResult<Namespace<'n>> {
    match visible_namespace(rows, auth, name)? {
        Some(row) => Ok(Namespace { name, row }),
        None => refuse(
            ErrorCode::NotFound,
            format!("shared namespace {name:?} not found, or your tenant is not a member"),
        ),
    }
}

/// Creates or changes a namespace. `auth` is already known to act for its tenant and to have write access.
pub(crate) fn change(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &ChangeNamespace,
) -> OpResult<Answer> {
    let name = request.name.as_str();
    if let NamespaceOp::Create(new) = &request.op {
        return create(context, auth, name, new);
    }
    // If `Leave` removes an inactive mount, it is finished unless the tenant has also been invited again, in
    // which case it declines that too. An administrator sees all namespaces, so test for actual membership.
    let as_member = TokenRow { administrator: false, ..*auth };
    if request.op == NamespaceOp::Leave
        && mount::remove_inactive(context, auth, name)?
        && visible_namespace(context.batch, &as_member, name)?.is_none()
    {
        return Ok(Answer::Done);
    }
    let namespace = find(context.batch, auth, name)?;
    let (id, can_manage) =
        (namespace.row.id, auth.administrator || is_owner(context.batch, namespace.row.id, auth.tenant)?);
    if !can_manage && !matches!(request.op, NamespaceOp::Join { .. } | NamespaceOp::Leave) {
        let text = "this operation requires an owner of the shared namespace or a cluster administrator";
        return refuse(ErrorCode::Forbidden, text);
    }
    match &request.op {
        NamespaceOp::Delete => return delete(context, auth, &namespace),
        NamespaceOp::Create(_) => {}
        NamespaceOp::AddMember { member, seed } => {
            let (tenant, relation) = resolve_member(context.batch, member, namespace.row.default)?;
            // An administrator adds the tenant directly, without an invitation.
            add_member(context, auth, &namespace, tenant, relation, auth.administrator, *seed)?;
        }
        NamespaceOp::Join { seed } => {
            let Some(invited) = member_of(context.batch, id, auth.tenant)? else {
                return refuse(
                    ErrorCode::NotFound,
                    format!("your tenant is not invited to shared namespace {name:?}"),
                );
            };
            let joins_now = true;
            add_member(context, auth, &namespace, auth.tenant, invited.relation, joins_now, *seed)?;
        }
        NamespaceOp::RemoveMember { member } => {
            let tenant = find_tenant(context.batch, member)?;
            remove_member(context, auth, &namespace, tenant, &format!("tenant {member:?}"))?;
        }
        NamespaceOp::Leave => remove_member(context, auth, &namespace, Some(auth.tenant), "your tenant")?,
    }
    Ok(Answer::Done)
}

/// Resolves a new member to its tenant id and relation.
fn resolve_member(rows: &dyn Rows, request: &NewMember, default: Relation) -> OpResult<(TenantId, Relation)> {
    let relation = request.relation.unwrap_or(default);
    if ![Relation::OWNER, Relation::EDITOR, Relation::VIEWER].contains(&relation) {
        return refuse(
            ErrorCode::InvalidArgument,
            "a member's relation must be `owner`, `editor` or `viewer`",
        );
    }
    match find_tenant(rows, &request.tenant)? {
        Some(tenant) => Ok((tenant, relation)),
        None => refuse(ErrorCode::NotFound, format!("tenant {:?} not found", request.tenant)),
    }
}

fn create(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    name: &str,
    request: &NewNamespace,
) -> OpResult<Answer> {
    check_name("shared namespace", name)?;
    if request.default != Relation::VIEWER && request.default != Relation::EDITOR {
        let text = "the default relation for members must be `viewer` or `editor`";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    // Check this before looking up each member: commands are applied serially, so a long list would block all
    // others.
    if request.members.len() > NAMESPACE_MEMBERS_MAX {
        let text = format!("a shared namespace can have at most {NAMESPACE_MEMBERS_MAX} members");
        return refuse(ErrorCode::TooLarge, text);
    }
    if context.exists(&namespace_key(name))? {
        return refuse(ErrorCode::AlreadyExists, format!("shared namespace {name:?} already exists"));
    }
    if context.exists(&keys::tenant(request.id))? || context.exists(&keys::deleted_tenant(request.id))? {
        return refuse(ErrorCode::InvalidArgument, format!("id {} has already been used", request.id));
    }
    let owner = match &request.owner {
        None => auth.tenant,
        Some(tenant) => {
            resolve_member(
                context.batch,
                &NewMember { tenant: tenant.clone(), relation: None },
                request.default,
            )?
            .0
        }
    };
    if owner != auth.tenant && !auth.administrator {
        return refuse(
            ErrorCode::Forbidden,
            "only a cluster administrator can create a shared namespace for another tenant",
        );
    }
    // Otherwise a tenant could bypass its quota by creating namespaces.
    if !auth.administrator && quota::usage(context.batch, owner)?.quota.is_hard() {
        let text = "a tenant with a hard quota cannot create a shared namespace, which would bypass the \
             quota; ask a cluster administrator to create it and set its quota";
        return refuse(ErrorCode::Forbidden, text);
    }
    let row = SharedNamespaceRow { id: request.id, default: request.default };
    insert_tree(context, &mount_path(name), request.id, request.root);
    inherit_encryption(context, auth, owner, request)?;
    context.batch.put(namespace_key(name), &row);
    let namespace = Namespace { name, row };
    // The owner joins at once (`true`). Other members do so only if an administrator adds them.
    add_member(context, auth, &namespace, owner, Relation::OWNER, true, request.seed)?;
    for (member_index, member) in request.members.iter().enumerate() {
        let (tenant, relation) = resolve_member(context.batch, member, request.default)?;
        if tenant != owner {
            // Each member's mount uses two ids.
            let mount_id_base = request.seed.wrapping_add(2 * (member_index as u128 + 1));
            add_member(context, auth, &namespace, tenant, relation, auth.administrator, mount_id_base)?;
        }
    }
    Ok(Answer::Tenant { id: request.id })
}

/// Gives a new namespace the encryption policy of its owner's root directory.
fn inherit_encryption(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    owner: TenantId,
    new_namespace: &NewNamespace,
) -> OpResult<()> {
    let mode = encryption::policy_mode(context.batch, owner, Some(""))?;
    if mode == Encryption::None {
        return Ok(());
    }
    let (path, key) = (String::new(), new_namespace.key.clone());
    let request = SetEncryption { tenant: new_namespace.id, path, encryption: Some(mode), key };
    encryption::set(context, auth, &request).map(drop)
}

/// Makes a tenant a member with one relation to the root. Without `joins_now`, a non-member is only invited.
fn add_member(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    namespace: &Namespace<'_>,
    tenant: TenantId,
    relation: Relation,
    joins_now: bool,
    mount_id_base: u128,
) -> OpResult<()> {
    let id = namespace.row.id;
    let existing_member = member_of(context.batch, id, tenant)?;
    let was_member = existing_member.is_some_and(|row| row.has_joined);
    let has_joined = joins_now || was_member;
    if relation != Relation::OWNER && is_last_owner(context.batch, id, tenant)? && !auth.administrator {
        return last_owner_error();
    }
    if existing_member.is_none() && is_full(context.batch, &members(id), NAMESPACE_MEMBERS_MAX)? {
        let text = format!(
            "a shared namespace can have at most {NAMESPACE_MEMBERS_MAX} members, including invitees"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    if existing_member.is_none_or(|row| row.has_joined != has_joined)
        && is_full(context.batch, &memberships(tenant, has_joined), NAMESPACES_PER_TENANT_MAX)?
    {
        let kind = if has_joined { "memberships in" } else { "invitations to" };
        let text = format!(
            "the tenant has reached the limit of {NAMESPACES_PER_TENANT_MAX} {kind} shared namespaces"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    if existing_member.is_none() && !has_joined && is_at_invitation_limit(context.batch, auth.tenant, tenant)?
    {
        let text = format!(
            "your tenant already has {INVITATIONS_PER_INVITER_MAX} open invitations to that \
             tenant; wait for a response or withdraw some"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    let since_ms = existing_member
        .filter(|_| was_member == has_joined)
        .map_or(context.timestamp_ms(), |row| row.since_ms);
    // The index key includes `has_joined`, so joining replaces the invitation's key.
    context.batch.remove(membership(tenant, !has_joined, id));
    context.batch.put(membership(tenant, has_joined, id), &EmptyValue);
    context.batch.put(member(id, tenant), &MemberRow { relation, since_ms, has_joined });
    if has_joined {
        set_member_relation(context, auth.principal, id, tenant, relation)?;
    }
    match has_joined && !was_member {
        true => mount::create(context, auth, namespace, tenant, mount_id_base),
        false => Ok(()),
    }
}

/// Whether a range has at least `max` rows.
fn is_full(rows: &dyn Rows, range: &std::ops::Range<keys::Key>, max: usize) -> Result<bool, RowsError> {
    Ok(collect_keys(rows, range, Order::Forward, max)?.len() >= max)
}

/// Whether `tenant` has reached the limit on open invitations to namespaces that `inviter` owns.
fn is_at_invitation_limit(rows: &dyn Rows, inviter: TenantId, tenant: TenantId) -> Result<bool, RowsError> {
    let ids = |of_tenant, has_joined| -> Result<BTreeSet<TenantId>, RowsError> {
        let keys = collect_keys(
            rows,
            &memberships(of_tenant, has_joined),
            Order::Forward,
            NAMESPACES_PER_TENANT_MAX,
        )?;
        keys.iter()
            .map(|key| last_id(key).ok_or_else(|| RowsError::truncated_key(Family::Membership)))
            .collect()
    };
    // `false` selects invitations, and `true` selects joined namespaces.
    let invited = ids(tenant, false)?;
    if invited.len() < INVITATIONS_PER_INVITER_MAX {
        return Ok(false);
    }
    let mut count = 0;
    for namespace in ids(inviter, true)?.intersection(&invited) {
        count += usize::from(is_owner(rows, *namespace, inviter)?);
    }
    Ok(count >= INVITATIONS_PER_INVITER_MAX)
}

/// Whether a tenant is the namespace's only remaining owner.
fn is_last_owner(rows: &dyn Rows, namespace: TenantId, tenant: TenantId) -> Result<bool, RowsError> {
    if !is_owner(rows, namespace, tenant)? {
        return Ok(false);
    }
    let others = members_of(rows, namespace)?.into_iter().filter(|(other, _)| *other != tenant);
    Ok(!others.into_iter().any(|(_, row)| row.has_joined && row.relation == Relation::OWNER))
}

fn last_owner_error<T>() -> OpResult<T> {
    let text = "the tenant is the last owner of the shared namespace; make another member an owner \
         first, or delete the namespace";
    refuse(ErrorCode::PreconditionFailed, text)
}

/// Returns a namespace's members and invitees. Skips deleted tenants, whose rows are removed later.
pub(crate) fn members_of(
    rows: &dyn Rows,
    namespace: TenantId,
) -> Result<Vec<(TenantId, MemberRow)>, RowsError> {
    let mut all = Vec::new();
    rows.walk(&members(namespace), Order::Forward, &mut |key, value| {
        let tenant = last_id(key).ok_or_else(|| RowsError::truncated_key(Family::NamespaceMember))?;
        all.push((tenant, MemberRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    let mut existing = Vec::with_capacity(all.len());
    for entry in all {
        if rows.get(&keys::tenant(entry.0))?.is_some() {
            existing.push(entry);
        }
    }
    Ok(existing)
}

/// Removes a member or withdraws an invitation.
fn remove_member(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    namespace: &Namespace<'_>,
    tenant: Option<TenantId>,
    description: &str,
) -> OpResult<()> {
    let id = namespace.row.id;
    let existing = match tenant {
        Some(tenant) => member_of(context.batch, id, tenant)?.map(|row| (tenant, row)),
        None => None,
    };
    let Some((tenant, row)) = existing else {
        return refuse(
            ErrorCode::NotFound,
            format!("{description} is not a member of shared namespace {:?}", namespace.name),
        );
    };
    if is_last_owner(context.batch, id, tenant)? && !auth.administrator {
        return last_owner_error();
    }
    public_links::namespaces::on_member_removed(context, id, tenant)?;
    remove_membership(context, auth, namespace, tenant, row)
}

/// Removes the rows of a membership or invitation, and a member's grants. Deactivates its mount.
fn remove_membership(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    namespace: &Namespace<'_>,
    tenant: TenantId,
    row: MemberRow,
) -> OpResult<()> {
    let id = namespace.row.id;
    context.batch.remove(member(id, tenant));
    context.batch.remove(membership(tenant, row.has_joined, id));
    if row.has_joined {
        revoke_member(context, id, tenant)?;
        end_revoked(context, id)?;
        event_rules::on_member_removed(context, id, tenant)?;
        mount::deactivate(context, auth, namespace, tenant)?;
    }
    Ok(())
}

/// Deletes a namespace. Its tree is removed like a deleted tenant's: see
/// [`crate::apply::sweep::clear_tenants`].
fn delete(context: &mut Context<'_, '_>, auth: &TokenRow, namespace: &Namespace<'_>) -> OpResult<Answer> {
    let id = namespace.row.id;
    for (tenant, row) in members_of(context.batch, id)? {
        remove_membership(context, auth, namespace, tenant, row)?;
    }
    let Some(existing) = context.read::<TenantRow>(&keys::tenant(id))? else {
        return Err(
            RowsError::Contradiction(format!("name index refers to missing shared namespace {id}")).into()
        );
    };
    encryption::on_tenant_deleted(context, id, &existing)?;
    chunking::on_tenant_deleted(context, id);
    let TenantRow { name, created_ms, .. } = existing;
    context.batch.remove(namespace_key(namespace.name));
    context.batch.remove(keys::tenant(id));
    context.batch.remove(keys::pending_renames(id));
    let row = DeletedTenantRow { name, created_ms, deleted_ms: context.wall_ms };
    context.batch.put(keys::deleted_tenant(id), &row);
    Ok(Answer::Tenant { id })
}

/// Removes up to `max` membership rows of a deleted tenant or namespace. Returns the number removed.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut removed = Vec::new();
    for has_joined in [false, true] {
        for key in collect_keys(
            context.batch,
            &memberships(tenant, has_joined),
            Order::Forward,
            max - removed.len(),
        )? {
            let id = last_id(&key).ok_or_else(|| RowsError::truncated_key(Family::Membership))?;
            context.batch.remove(member(id, tenant));
            removed.push(key);
        }
    }
    // Only the rows of members that were deleted before the namespace remain.
    removed.extend(collect_keys(context.batch, &members(tenant), Order::Forward, max - removed.len())?);
    let done = removed.len();
    removed.into_iter().for_each(|key| context.batch.remove(key));
    Ok(done)
}
