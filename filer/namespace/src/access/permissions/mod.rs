//! Permissions: the access that tenants grant in their trees, stored as relationship tuples
//! (docs/design/tenants.md).
//!
//! A tuple names an entry by its permanent id. A renamed file therefore keeps its grants, and a new entry at
//! a deleted entry's path has none.
//!
//! Each tuple is stored by object and by subject, and a flag in each entry saves the lookup if it has none.
//!
//! Any grant authorises the internal calls that continue a transfer, because only gateways know their manifest ids.

use std::ops::Range;

use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};

use self::shared_namespaces::check_grant_allowed;
use crate::access::accounts::{find_principal, find_tenant, keys_of_principal};
use crate::access::audit;
use crate::command::Context;
use crate::limits::{AUDIT_PERMISSIONS_KEPT_MAX, DELETE_BATCH_MAX, GRANTS_PER_ENTRY_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, collect_keys, read, refuse};
use crate::schema::grants::{self, NO_TENANT, START_SINCE, Start};
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::EntryPath;
use crate::schema::principals;
use crate::schema::values::{Answer, Attribute, EmptyValue, EntryRow, GrantIndexRow, GrantRow, PrincipalRow};

mod access;
mod decision_cache;
mod groups;
pub(crate) mod path_tuples;
mod saved;
mod shared_namespaces;
mod subjects;

pub use access::{Requester, authorize_for, authorize_full, identify, is_hidden_denial};
pub(crate) use groups::{
    direct_groups, join, leave, members, principal_in, remove_principal_grants, subject_of,
};
pub(crate) use path_tuples::tenant_has_access;
pub(crate) use saved::start_now;
pub(crate) use subjects::SubjectSet;

pub use crate::command::description::RequiredAccess;
pub use hay_metadata::permissions::{Grantee, PermissionChange, SetPermission};

/// First state-machine version in which a renewed grant or membership keeps its creation time, from which on
/// the change feed is open to the grantee.
const RENEWAL_SINCE: u8 = 13;

/// The relations that can be granted, strongest first.
const GRANTABLE: [Relation; 3] = [Relation::OWNER, Relation::EDITOR, Relation::VIEWER];

/// Returns the grantee's tenant and the subjects by which tuples in `tree` may name it. A principal given
/// by id may have been deleted, so both its user form and its group form are returned.
///
/// # Errors
/// `not_found` if the tenant, or a named user or group, does not exist.
fn grantee_subjects(
    grantee: &Grantee,
    rows: &dyn Rows,
    tree: TenantId,
) -> OpResult<(TenantId, Vec<Subject>)> {
    let require_tenant = |name: &str| -> OpResult<TenantId> {
        match find_tenant(rows, name)? {
            Some(tenant) => Ok(tenant),
            None => refuse(ErrorCode::NotFound, format!("tenant {name:?} not found")),
        }
    };
    Ok(match grantee {
        Grantee::Everybody => (NO_TENANT, vec![Subject::Everybody]),
        Grantee::Tenant { name } => {
            let tenant = require_tenant(name)?;
            (tenant, vec![Subject::Set(subjects::members_of(tenant))])
        }
        Grantee::Key { tenant, principal } => {
            // The flag is `is_group`: the id may be that of a user or key (`false`), or of a group (`true`).
            (require_tenant(tenant)?, vec![subject_of(*principal, false), subject_of(*principal, true)])
        }
        Grantee::Named(reference) => {
            let (id, row) = find_principal(reference, rows, tree)?;
            (tree, vec![subject_of(id, row.is_group())])
        }
    })
}

/// Returns the tenant and the one subject of an existing grantee.
///
/// # Errors
/// Those of [`grantee_subjects`]; `not_found` if the tenant has no such key, user or group.
pub(crate) fn resolve_grantee(
    grantee: &Grantee,
    rows: &dyn Rows,
    tree: TenantId,
) -> OpResult<(TenantId, Subject)> {
    let (tenant, subjects) = grantee_subjects(grantee, rows, tree)?;
    let Grantee::Key { tenant: name, principal } = grantee else {
        return Ok((tenant, subjects.into_iter().next().unwrap_or(Subject::Everybody)));
    };
    if let Some(row) = read::<PrincipalRow>(rows, &principals::principal(tenant, *principal))? {
        return Ok((tenant, subject_of(*principal, row.is_group())));
    }
    match keys_of_principal(rows, tenant, *principal)?.is_empty() {
        false => Ok((tenant, subject_of(*principal, false))),
        true => refuse(
            ErrorCode::NotFound,
            format!("tenant {name:?} has no key, user or group with the id {principal}"),
        ),
    }
}

/// Returns the entry at a path, with its exact path. A directory may be named without its slash.
pub(crate) fn lookup_entry(rows: &dyn Rows, tenant: TenantId, path: &str) -> OpResult<(String, EntryRow)> {
    let parsed = EntryPath::parse(path)?;
    let found = path_tuples::entries_on_path(rows, tenant, parsed, true)?.into_iter().next();
    match found.filter(|(found, _)| found.trim_end_matches('/') == path.trim_end_matches('/')) {
        Some(found) => Ok(found),
        None => refuse(ErrorCode::NotFound, format!("{path:?} not found")),
    }
}

pub(crate) fn object_of(row: &EntryRow) -> Object {
    Object { kind: Kind::Entry, id: Id(*row.id.as_bytes()) }
}

/// Applies a grant or revocation. The caller is already authorised: see
/// [`crate::access::permissions::access::Requester::authorize_action`].
pub(crate) fn apply_set_permission(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    request: &SetPermission,
) -> OpResult<Answer> {
    let auth = &requester.auth;
    let tenant = auth.tenant;
    let (path, row) = lookup_entry(context.batch, tenant, &request.path)?;
    if row.is_link() && !row.is_mount() {
        let text = format!("{path:?} is a link; grant access on its target instead");
        return refuse(ErrorCode::IsLink, text);
    }
    let (id, object) = (row.id, object_of(&row));
    let tuple = |relation, subject| Tuple { userset: Userset { object, relation }, subject };
    match request.change {
        PermissionChange::GrantWithEarlier { .. } if context.version < START_SINCE => {
            let text = "earlier snapshots cannot be included until all filers have been upgraded";
            return refuse(ErrorCode::Overloaded, text);
        }
        PermissionChange::Grant { relation, expires_ms }
        | PermissionChange::GrantWithEarlier { relation, expires_ms } => {
            let (holder, subject) = resolve_grantee(&request.to, context.batch, tenant)?;
            check_grant_allowed(context.batch, tenant, &path, request, Some(holder))?;
            if row.is_mount() && holder != tenant {
                let text = "grants on a mount apply only to the tenant's own users and groups; \
                     add other tenants with `hay namespace add-member`";
                return refuse(ErrorCode::InvalidArgument, text);
            }
            if holder == tenant && SubjectSet::for_subject(context.batch, holder, subject)?.acts_for_tenant()
            {
                let text =
                    "a tenant's own keys and managers already have full access to its tree and need no grant";
                return refuse(ErrorCode::InvalidArgument, text);
            }
            let wanted = match request.change {
                PermissionChange::GrantWithEarlier { .. } => {
                    saved::start_with_earlier(context, requester, &path)?
                }
                _ => start_now(context, tenant)?,
            };
            let grant = GrantRow {
                start: keep_start(context, tenant, object, subject, wanted)?,
                expires_ms,
                created_ms: context.timestamp_ms(),
                granted_by: auth.principal,
                holder,
                path: path.clone(),
            };
            insert_grant(context, tenant, &tuple(relation, subject), grant)?;
            if !row.has_grants() {
                let mut row = row;
                row.attributes.push(Attribute::HasGrants);
                context.batch.put(keys::entry(tenant, path.as_bytes()), &row);
            }
        }
        PermissionChange::Revoke { relation } => {
            check_grant_allowed(context.batch, tenant, &path, request, None)?;
            // A revoked key's grants remain until they are revoked too, so the grantee need not exist.
            let (_, subjects) = grantee_subjects(&request.to, context.batch, tenant)?;
            let mut revoked = false;
            for relation in
                GRANTABLE.into_iter().filter(|candidate| relation.is_none_or(|only| only == *candidate))
            {
                for subject in &subjects {
                    revoked |= remove(context, grants::grant(tenant, &tuple(relation, *subject)))?;
                }
            }
            if !revoked {
                return refuse(
                    ErrorCode::NotFound,
                    format!(
                        "no matching grant on {path:?} itself; access may be inherited from a \
                         parent directory"
                    ),
                );
            }
        }
    }
    let (chain, event) = audit::permission_event(context, tenant, id, request)?;
    audit::record_bounded(context, chain, event, AUDIT_PERMISSIONS_KEPT_MAX)?;
    Ok(Answer::Done)
}

/// Returns the widest start among `wanted` and the subject's unexpired grants on the object. Two starts are never
/// combined, because the result could open more than either.
fn keep_start(
    context: &Context<'_, '_>,
    tenant: TenantId,
    object: Object,
    subject: Subject,
    wanted: Start,
) -> Result<Start, RowsError> {
    let mut start = wanted;
    for relation in GRANTABLE {
        let key = grants::grant(tenant, &Tuple { userset: Userset { object, relation }, subject });
        let old = context.read::<GrantRow>(&key)?.filter(|old| old.holds(context.timestamp_ms()));
        start = old.map(|old| old.start).filter(|old| !start.covers(*old)).unwrap_or(start);
    }
    Ok(start)
}

fn insert_grant(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    tuple: &Tuple,
    mut row: GrantRow,
) -> OpResult<()> {
    let Tuple { userset: Userset { object, relation }, subject } = tuple;
    let is_valid =
        GRANTABLE.contains(relation) && (*subject != Subject::Everybody || *relation == Relation::VIEWER);
    if !is_valid {
        let text =
            "the relation must be `owner`, `editor` or `viewer`, and public grants allow only `viewer`";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if row.expires_ms.is_some_and(|end| end <= row.created_ms) {
        return refuse(ErrorCode::InvalidArgument, "the grant's expiry must be in the future");
    }
    let key = grants::grant(tenant, tuple);
    let existing = collect_keys(
        context.batch,
        &grants::grants_on(tenant, object),
        Order::Forward,
        GRANTS_PER_ENTRY_MAX,
    )?;
    if existing.len() >= GRANTS_PER_ENTRY_MAX && !existing.contains(&key) {
        let text = format!(
            "{:?} has reached the limit of {GRANTS_PER_ENTRY_MAX} grants; revoke some first",
            row.path
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    if context.version >= RENEWAL_SINCE
        && let Some(old) = context.read::<GrantRow>(&key)?
        && old.path == row.path
        && old.expires_ms.is_none_or(|end| end > row.created_ms)
    {
        row.created_ms = old.created_ms;
    }
    // An existing tuple may have a different expiry.
    remove(context, key.clone())?;
    if let Some(end) = row.expires_ms {
        context.batch.put(grants::grant_expiry(end, &key), &EmptyValue);
    }
    context
        .batch
        .put(grants::subject_index(row.holder, tenant, tuple), &GrantIndexRow { expires_ms: row.expires_ms });
    context.batch.put(key, &row);
    Ok(())
}

/// Sets a member's relation to the root of a shared namespace, replacing the previous one.
pub(crate) fn set_member_relation(
    context: &mut Context<'_, '_>,
    granted_by: PrincipalId,
    namespace: TenantId,
    member: TenantId,
    relation: Relation,
) -> OpResult<()> {
    let (path, mut root) = lookup_entry(context.batch, namespace, "")?;
    let (object, subject) = (object_of(&root), Subject::Set(subjects::members_of(member)));
    let tuple = |relation| Tuple { userset: Userset { object, relation }, subject };
    let start = keep_start(context, namespace, object, subject, start_now(context, namespace)?)?;
    for other in GRANTABLE {
        remove(context, grants::grant(namespace, &tuple(other)))?;
    }
    let row = GrantRow {
        expires_ms: None,
        created_ms: context.timestamp_ms(),
        granted_by,
        holder: member,
        path,
        start,
    };
    insert_grant(context, namespace, &tuple(relation), row)?;
    if !root.has_grants() {
        root.attributes.push(Attribute::HasGrants);
        context.batch.put(keys::entry(namespace, b""), &root);
    }
    Ok(())
}

/// The key range of all grants to the tenant `holder` in another tree.
pub(crate) fn grants_to_tenant(tree: TenantId, holder: TenantId) -> Range<Key> {
    grants::subject_range(holder, tree, &Subject::Set(subjects::members_of(holder)))
}

/// Revokes all of a member's grants in a shared namespace. Their number is limited to fit one command.
pub(crate) fn revoke_member(
    context: &mut Context<'_, '_>,
    namespace: TenantId,
    member: TenantId,
) -> Result<(), RowsError> {
    for key in collect_keys(context.batch, &grants_to_tenant(namespace, member), Order::Forward, usize::MAX)?
    {
        let (_, tuple) =
            grants::parse_subject_index(&key).ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
        remove(context, grants::grant(namespace, &tuple))?;
    }
    Ok(())
}

/// Removes a tuple's two rows and its expiry row. Returns whether it existed.
fn remove(context: &mut Context<'_, '_>, key: Key) -> Result<bool, RowsError> {
    let Some(row) = context.read::<GrantRow>(&key)? else { return Ok(false) };
    let (tenant, tuple) = grants::parse_grant(&key).ok_or_else(|| RowsError::truncated_key(Family::Grant))?;
    if let Some(end) = row.expires_ms {
        context.batch.remove(grants::grant_expiry(end, &key));
    }
    context.batch.remove(grants::subject_index(row.holder, tenant, &tuple));
    context.batch.remove(key);
    Ok(true)
}

/// Queues a deleted entry's grants for background removal, since there may be many.
pub(crate) fn queue_grant_removal(context: &mut Context<'_, '_>, tenant: TenantId, row: &EntryRow) {
    if row.has_grants() {
        let prefix = grants::grants_on(tenant, &object_of(row)).start;
        context.batch.put(grants::grant_expiry(context.log_ms, &prefix), &EmptyValue);
    }
}

/// Removes tuples that have expired or whose entry was deleted.
pub(crate) fn expire(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    let due = collect_keys(
        context.batch,
        &keys::until(Family::GrantExpiry, context.log_ms),
        Order::Forward,
        *remaining,
    )?;
    for expiry_key in due {
        if *remaining == 0 {
            break;
        }
        let range = grants::expiring_grants(&expiry_key)
            .ok_or_else(|| RowsError::truncated_key(Family::GrantExpiry))?;
        let to_remove = collect_keys(context.batch, &range, Order::Forward, *remaining)?;
        *remaining -= to_remove.len();
        for key in to_remove {
            remove(context, key)?;
        }
        if *remaining > 0 {
            context.batch.remove(expiry_key);
            *remaining -= 1;
        }
    }
    Ok(())
}

/// Removes a batch of a deleted tenant's tuples: first those in its tree, then those that it held in other
/// trees. Returns the number removed.
pub(crate) fn remove_tenant_grants(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
) -> Result<usize, RowsError> {
    let own_grants =
        collect_keys(context.batch, &grants::grants_in(tenant), Order::Forward, DELETE_BATCH_MAX)?;
    let mut done = own_grants.len();
    for key in own_grants {
        remove(context, key)?;
    }
    if done == 0 {
        let index_keys =
            collect_keys(context.batch, &grants::holder_range(tenant), Order::Forward, DELETE_BATCH_MAX)?;
        done = index_keys.len();
        for key in index_keys {
            let (tree, tuple) = grants::parse_subject_index(&key)
                .ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
            remove(context, grants::grant(tree, &tuple))?;
            context.batch.remove(key);
        }
    }
    Ok(done)
}
