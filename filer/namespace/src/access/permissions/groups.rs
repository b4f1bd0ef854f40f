//! Group membership, stored as `group#member@…` tuples alongside the permission tuples.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{PrincipalId, TenantId};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};
use uuid::Uuid;

use super::subjects::ReadBudget;
use super::{RENEWAL_SINCE, remove};
use crate::command::Context;
use crate::limits::{DELETE_BATCH_MAX, GROUPS_PER_TENANT_MAX};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::credentials::CredentialRow;
use crate::schema::grants::{self, Moment, Start};
use crate::schema::keys::{Family, Key};
use crate::schema::principals::principal;
use crate::schema::values::{EmptyValue, GrantIndexRow, GrantRow, TokenRow};

fn group(id: Id) -> Object {
    Object { kind: Kind::Group, id }
}

fn id_of(id: PrincipalId) -> Id {
    Id(*id.as_bytes())
}

fn principal_of(id: &Id) -> PrincipalId {
    PrincipalId(Uuid::from_bytes(id.0))
}

/// The set of all members of a group.
pub(super) fn members_of_group(id: Id) -> Userset {
    Userset { object: group(id), relation: Relation::MEMBER }
}

/// The tuple subject for a user, or for a group if `is_group` is set.
pub fn subject_of(id: PrincipalId, is_group: bool) -> Subject {
    match is_group {
        true => Subject::Set(members_of_group(id_of(id))),
        false => Subject::Principal(id_of(id)),
    }
}

/// The id of the user, key or group that a subject names.
pub fn principal_in(subject: &Subject) -> Option<PrincipalId> {
    match subject {
        Subject::Principal(id) => Some(principal_of(id)),
        Subject::Set(set) if set.object.kind == Kind::Group => Some(principal_of(&set.object.id)),
        Subject::Set(_) | Subject::Object(_) | Subject::Everybody => None,
    }
}

/// The key range of the tuples of a group's direct members.
pub fn members(tenant: TenantId, id: PrincipalId) -> std::ops::Range<Key> {
    grants::grants_on(tenant, &group(id_of(id)))
}

fn membership(id: PrincipalId, subject: Subject) -> Tuple {
    Tuple { userset: members_of_group(id_of(id)), subject }
}

/// Adds a subject to a group. An existing membership keeps its start.
pub(crate) fn join(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    granter: &TokenRow,
    group_id: PrincipalId,
    member: Subject,
    start: Start,
) -> Result<(), RowsError> {
    let tuple = membership(group_id, member);
    let key = grants::grant(tenant, &tuple);
    let old: Option<GrantRow> = if context.version >= RENEWAL_SINCE { context.read(&key)? } else { None };
    let row = GrantRow {
        expires_ms: None,
        start: old.as_ref().map_or(start, |old| old.start),
        created_ms: old.map_or(context.timestamp_ms(), |old| old.created_ms),
        granted_by: granter.principal,
        holder: tenant,
        path: String::new(),
    };
    context.batch.put(grants::subject_index(tenant, tenant, &tuple), &GrantIndexRow { expires_ms: None });
    context.batch.put(key, &row);
    Ok(())
}

/// Returns the groups that contain a user directly, each with the principal that added the user.
pub(crate) fn direct_groups(
    rows: &dyn Rows,
    tenant: TenantId,
    user: PrincipalId,
) -> Result<Vec<(PrincipalId, PrincipalId)>, RowsError> {
    let (range, mut found) = (grants::memberships(tenant, &subject_of(user, false)), Vec::new());
    for key in collect_keys(rows, &range, Order::Forward, GROUPS_PER_TENANT_MAX)? {
        let (_, tuple) =
            grants::parse_subject_index(&key).ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
        let row: Option<GrantRow> = read(rows, &grants::grant(tenant, &tuple))?;
        found.extend(row.map(|row| (principal_of(&tuple.userset.object.id), row.granted_by)));
    }
    Ok(found)
}

/// Removes a subject from a group. Returns whether it was a member.
pub(crate) fn leave(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    group_id: PrincipalId,
    member: Subject,
) -> Result<bool, RowsError> {
    remove(context, grants::grant(tenant, &membership(group_id, member)))
}

/// Removes a deleted user's or group's memberships and its grants in its own tenant's tree, up to one
/// command's batch limit. Its id is never reused, so remaining grants, here or in other trees, give no
/// access.
pub(crate) fn remove_principal_grants(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: PrincipalId,
    is_group: bool,
) -> Result<(), RowsError> {
    let index_range = grants::subject_range(tenant, tenant, &subject_of(id, is_group));
    for key in collect_keys(context.batch, &index_range, Order::Forward, DELETE_BATCH_MAX)? {
        let (_, tuple) =
            grants::parse_subject_index(&key).ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
        remove(context, grants::grant(tenant, &tuple))?;
    }
    if is_group {
        // A group may have many members, so their tuples are removed in the background.
        context.batch.put(grants::grant_expiry(context.log_ms, &members(tenant, id).start), &EmptyValue);
    }
    Ok(())
}

/// Returns the groups that contain a subject directly or through other groups, sorted by id. Each group is
/// visited once, so cycles terminate and the tenant's number of groups bounds the result. Each membership row
/// counts against `budget`, and the search stops when that is exhausted.
pub(super) fn groups_of(
    rows: &dyn Rows,
    home: TenantId,
    subject: Subject,
    budget: &ReadBudget,
) -> Result<Vec<Id>, RowsError> {
    add_outer_groups(rows, home, Vec::new(), vec![subject], budget)
}

/// Like [`groups_of`], for a user with the groups of one token. Of the user's stored memberships, those that a
/// manager has added count too.
pub(super) fn groups_of_credential(
    rows: &dyn Rows,
    home: TenantId,
    user: PrincipalId,
    credential: &CredentialRow,
    budget: &ReadBudget,
) -> Result<Vec<Id>, RowsError> {
    let mut direct = BTreeSet::new();
    if !credential.outlives_token {
        direct.extend(&credential.groups);
    }
    for (group, added_by) in direct_groups(rows, home, user)? {
        if added_by != user || credential.groups.binary_search(&group).is_ok() {
            direct.insert(group);
        }
    }
    let mut found = Vec::new();
    for group in direct {
        if budget.take(rows)? && rows.get(&principal(home, group))?.is_some() {
            found.push(id_of(group));
        }
    }
    let pending = found.iter().map(|id| Subject::Set(members_of_group(*id))).collect();
    add_outer_groups(rows, home, found, pending, budget)
}

fn add_outer_groups(
    rows: &dyn Rows,
    home: TenantId,
    mut found: Vec<Id>,
    mut pending: Vec<Subject>,
    budget: &ReadBudget,
) -> Result<Vec<Id>, RowsError> {
    let mut is_exhausted = false;
    while let (Some(subject), false) = (pending.pop(), is_exhausted) {
        let mut direct_groups = Vec::new();
        rows.walk(&grants::memberships(home, &subject), Order::Forward, &mut |key, _| {
            is_exhausted = !budget.take(rows)?;
            if is_exhausted {
                return Ok(Walk::Stop);
            }
            let (_, tuple) = grants::parse_subject_index(key)
                .ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
            direct_groups.push(tuple.userset.object.id);
            Ok(Walk::Continue)
        })?;
        for id in direct_groups {
            let Err(index) = found.binary_search(&id) else { continue };
            // A deleted group's tuples are removed only later.
            if rows.get(&principal(home, principal_of(&id)))?.is_some() {
                found.insert(index, id);
                pending.push(Subject::Set(members_of_group(id)));
            }
        }
    }
    Ok(found)
}

/// Returns since when a user has been in each of its sorted `groups`. A chain of memberships is as old as its
/// newest one, and the oldest chain counts. Groups beyond a [`ReadBudget`] are left out. `token_groups` have no
/// rows, and count from `token_since`.
pub(super) fn join_times(
    rows: &dyn Rows,
    home: TenantId,
    user: Id,
    groups: &[Id],
    token_groups: &[PrincipalId],
    token_since: Moment,
    since: fn(&GrantRow) -> Moment,
) -> Result<BTreeMap<Subject, Moment>, RowsError> {
    let (mut times, budget) = (BTreeMap::new(), ReadBudget::default());
    let mut pending = BTreeSet::from([(Moment::default(), Subject::Principal(user))]);
    let existing = token_groups.iter().filter(|group| groups.binary_search(&id_of(**group)).is_ok());
    pending.extend(existing.map(|group| (token_since, subject_of(*group, true))));
    while let Some((joined, subject)) = pending.pop_first() {
        if times.contains_key(&subject) {
            continue;
        }
        times.insert(subject, joined);
        let range = grants::memberships(home, &subject);
        for key in collect_keys(rows, &range, Order::Forward, GROUPS_PER_TENANT_MAX)? {
            if !budget.take(rows)? {
                return Ok(times);
            }
            let (_, tuple) = grants::parse_subject_index(&key)
                .ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
            if groups.binary_search(&tuple.userset.object.id).is_ok()
                && let Some(row) = read::<GrantRow>(rows, &grants::grant(home, &tuple))?
            {
                pending.insert((joined.latest(since(&row)), Subject::Set(tuple.userset)));
            }
        }
    }
    Ok(times)
}
