//! Who is in which group: tuples `group#member@…` among those of permissions.

use hay_common::ids::{PrincipalId, TenantId};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};
use uuid::Uuid;

use super::remove;
use super::somebody::Looks;
use crate::apply::Context;
use crate::limits::DELETE_BATCH_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, keys_of};
use crate::schema::grants;
use crate::schema::keys::{Family, Key};
use crate::schema::people::principal;
use crate::schema::values::{GrantRow, HeldRow, Mark, TokenRow};

fn group(id: Id) -> Object {
    Object { kind: Kind::Group, id }
}

fn id_of(id: PrincipalId) -> Id {
    Id(*id.as_bytes())
}

fn principal_of(id: &Id) -> PrincipalId {
    PrincipalId(Uuid::from_bytes(id.0))
}

/// All who are in a group.
pub(super) fn members_of_group(id: Id) -> Userset {
    Userset { object: group(id), relation: Relation::MEMBER }
}

/// By what tuples name a user, or with the second a group.
pub fn subject_of((id, is_group): (PrincipalId, bool)) -> Subject {
    match is_group {
        true => Subject::Set(members_of_group(id_of(id))),
        false => Subject::Principal(id_of(id)),
    }
}

/// The user, the key or the group that a subject is.
pub fn principal_in(subject: &Subject) -> Option<PrincipalId> {
    match subject {
        Subject::Principal(id) => Some(principal_of(id)),
        Subject::Set(set) if set.object.kind == Kind::Group => Some(principal_of(&set.object.id)),
        Subject::Set(_) | Subject::Object(_) | Subject::Everybody => None,
    }
}

/// The tuples of those who are in a group themselves.
pub fn members(tenant: TenantId, id: PrincipalId) -> std::ops::Range<Key> {
    grants::grants_on(tenant, &group(id_of(id)))
}

fn membership((id, subject): (PrincipalId, Subject)) -> Tuple {
    Tuple { of: members_of_group(id_of(id)), subject }
}

/// Puts somebody into a group.
pub(crate) fn join(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    by: &TokenRow,
    joined: (PrincipalId, Subject),
) {
    let tuple = membership(joined);
    let row = GrantRow {
        expires_ms: None,
        made_ms: context.moment(),
        by: by.principal,
        holder: tenant,
        path: String::new(),
    };
    context.batch.put(grants::held(tenant, tenant, &tuple), &HeldRow { expires_ms: None });
    context.batch.put(grants::grant(tenant, &tuple), &row);
}

/// Takes somebody out of a group. Says whether he was in it.
pub(crate) fn leave(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    left: (PrincipalId, Subject),
) -> Result<bool, RowsError> {
    remove(context, grants::grant(tenant, &membership(left)))
}

/// After the end of a user or a group: takes it out of groups, and takes back what it had in its own tenant's tree, as far as that is no more than
/// one command should do. Nobody has its id any more, so what is left, there and in others' trees, opens nothing.
pub(crate) fn forget_principal(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    gone: (PrincipalId, bool),
) -> Result<(), RowsError> {
    let held = grants::held_by(tenant, tenant, &subject_of(gone));
    for key in keys_of(context.batch, &held, Order::Forward, DELETE_BATCH_MAX)? {
        let (_, tuple) = grants::holding(&key).ok_or_else(|| RowsError::cut_short(Family::Held))?;
        remove(context, grants::grant(tenant, &tuple))?;
    }
    if let (id, true) = gone {
        // Its members may be many, and go soon.
        context.batch.put(grants::grants_end(context.log_ms, &members(tenant, id).start), &Mark);
    }
    Ok(())
}

/// The groups that a subject is in, itself or by other groups, in the order of their ids. There are no more than a tenant has, and groups that
/// hold one another are found once, by as many rows as say so: behind the last look no more are found.
pub(super) fn groups_of(
    rows: &dyn Rows,
    home: TenantId,
    subject: Subject,
    looks: &Looks,
) -> Result<Vec<Id>, RowsError> {
    let (mut found, mut to_see): (Vec<Id>, _) = (Vec::new(), vec![subject]);
    let mut is_over = false;
    while let (Some(subject), false) = (to_see.pop(), is_over) {
        let mut named = Vec::new();
        rows.walk(&grants::memberships(home, &subject), Order::Forward, &mut |key, _| {
            is_over = !looks.take(rows)?;
            if is_over {
                return Ok(Walk::Stop);
            }
            let (_, tuple) = grants::holding(key).ok_or_else(|| RowsError::cut_short(Family::Held))?;
            named.push(tuple.of.object.id);
            Ok(Walk::On)
        })?;
        for id in named {
            let Err(place) = found.binary_search(&id) else { continue };
            // The tuples of a removed group go a little later.
            if rows.get(&principal(home, principal_of(&id)))?.is_some() {
                found.insert(place, id);
                to_see.push(Subject::Set(members_of_group(id)));
            }
        }
    }
    Ok(found)
}
