//! A tenant's users and groups (docs/design/access-control.md).
//!
//! A user is a named principal that can hold keys. Unless the user manages the tenant, access to the tenant's
//! tree comes from tuples that name the user or one of the user's groups. Ids of users and groups are never
//! reused, so grants to a deleted principal give no access.

use std::fmt;

use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::USERS_PER_TENANT_MAX;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, may_write, refuse};
use super::command::Change;
use super::permissions::{self, subject_of};
use super::rows::{Order, Rows, RowsError, keys_of, read};
use super::tenants::{change_tokens, check_name, forget_key, keys_behind, known};
use crate::limits::GROUPS_PER_TENANT_MAX;
use crate::schema::keys;
use crate::schema::people::{principal, principal_name, principal_names, principals};
use crate::schema::values::{Answer, KeyRow, PrincipalNameRow, PrincipalRow, Role, Sort, TokenRow};

pub mod identities;
pub mod query;

/// First state-machine version with users and groups.
pub const SINCE: u8 = 3;

/// A user or group of a tenant, identified by its name or its id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Named {
    User(String),
    Group(String),
}

impl Named {
    fn parts(&self) -> (&str, bool) {
        match self {
            Self::User(name) => (name, false),
            Self::Group(name) => (name, true),
        }
    }

    /// Looks up the name of a user or group by id.
    pub fn of(rows: &dyn Rows, tenant: TenantId, id: PrincipalId) -> Result<Option<Self>, RowsError> {
        let row: Option<PrincipalRow> = read(rows, &principal(tenant, id))?;
        Ok(row.map(|row| if row.is_group() { Self::Group(row.name) } else { Self::User(row.name) }))
    }

    /// Looks up the id and row of this user or group.
    ///
    /// # Errors
    /// `not_found`.
    pub fn find(&self, rows: &dyn Rows, tenant: TenantId) -> Applied<(PrincipalId, PrincipalRow)> {
        let (name, is_group) = self.parts();
        let id = match name.parse() {
            Ok(id) => Some(id),
            Err(_) => {
                let named: Option<PrincipalNameRow> = read(rows, &principal_name(tenant, is_group, name))?;
                named.map(|row| row.principal)
            }
        };
        if let Some(id) = id
            && let Some(row) = read::<PrincipalRow>(rows, &principal(tenant, id))?
            && row.is_group() == is_group
        {
            return Ok((id, row));
        }
        refuse(ErrorCode::NotFound, format!("the tenant has no {self}"))
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Group(name) => write!(f, "group {name}"),
        }
    }
}

/// A change to a tenant's users or groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeopleChange {
    /// Creates a user without keys, or an empty group.
    Create {
        /// A random id.
        id: PrincipalId,
        name: String,
        /// Whether to create a user, with its role, or a group.
        sort: Sort,
    },
    /// Deletes a user with all its keys, or a group without its members.
    Delete(Named),
    /// Sets a user's role in the tenant.
    SetRole { user: String, role: Role },
    /// Adds a user or group to a group.
    AddMember {
        group: String,
        /// Adding a group adds all its members.
        member: Named,
    },
    /// Removes a user or group from a group.
    RemoveMember { group: String, member: Named },
    /// Maps an OpenID Connect identity to a user. See [`identities::SINCE`].
    AddIdentity { user: String, identity: Identity },
    /// Removes such a mapping.
    RemoveIdentity { user: String, identity: Identity },
}

impl PeopleChange {
    /// The minimum state-machine version for this change.
    pub fn since(&self) -> u8 {
        match self {
            Self::AddIdentity { .. } | Self::RemoveIdentity { .. } => identities::SINCE,
            _ => SINCE,
        }
    }

    /// Whether the change increases the space used.
    pub fn grows(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::AddMember { .. } | Self::AddIdentity { .. })
    }

    /// Whether `answer` is a possible reply to this change.
    pub fn could_answer(&self, answer: &Answer) -> bool {
        match self {
            Self::Create { .. } => matches!(answer, Answer::Key { .. }),
            _ => *answer == Answer::Done,
        }
    }
}

/// Authorises an administrative change. Administrators may make any change, and managers those that concern
/// their tenant's users.
///
/// # Errors
/// `forbidden`.
pub(super) fn may_change(rows: &dyn Rows, who: &TokenRow, change: &Change) -> Applied<()> {
    if who.administrator {
        return Ok(());
    }
    match change {
        Change::People { tenant, .. } if who.manages(*tenant) => return Ok(()),
        // The caller is already known to act for its tenant. The shared namespace code checks what that
        // tenant may do.
        Change::Space(_) => return may_write(who),
        Change::MakeKey(key) if key.user.is_some() && who.manages(key.tenant) => return Ok(()),
        Change::RevokeKey { tenant, name } | Change::RotateKey { tenant, name, .. }
            if who.manages(*tenant) =>
        {
            let row: Option<KeyRow> = read(rows, &keys::tenant_key(*tenant, name))?;
            return match row {
                Some(row) if !is_of_user(rows, *tenant, &row)? => refuse(
                    ErrorCode::Forbidden,
                    format!("key {name:?} is the tenant's own: it takes the cluster's administrator"),
                ),
                Some(_) | None => Ok(()),
            };
        }
        _ => {}
    }
    refuse(ErrorCode::Forbidden, "only the cluster's administrator may do this")
}

/// Whether a key belongs to a user rather than to the tenant itself.
pub(super) fn is_of_user(rows: &dyn Rows, tenant: TenantId, key: &KeyRow) -> Result<bool, RowsError> {
    Ok(rows.get(&principal(tenant, key.principal))?.is_some())
}

/// Fails with `forbidden` for a user who does not manage the tenant. Guards tenant-wide queries and actions.
pub(super) fn acts_for_tenant(who: &TokenRow) -> Applied<()> {
    match who.is_members() {
        false => Ok(()),
        true => refuse(
            ErrorCode::Forbidden,
            "this takes a user who manages the tenant, or a key of the tenant's own",
        ),
    }
}

/// Applies a change to users and groups.
pub(super) fn change(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    tenant: TenantId,
    wanted: &PeopleChange,
) -> Applied<Answer> {
    known(context.batch, tenant)?;
    match wanted {
        PeopleChange::Create { id, name, sort } => create(context, (tenant, *id), name, *sort),
        PeopleChange::Delete(named) => delete(context, tenant, named),
        PeopleChange::SetRole { user, role } => set_role(context, tenant, user, *role),
        PeopleChange::AddMember { group, member } => {
            let (group, member) = membership(context.batch, tenant, (group, member))?;
            if group == member.0 {
                return refuse(ErrorCode::InvalidArgument, "a group is no member of itself");
            }
            permissions::join(context, tenant, who, (group, subject_of(member)));
            Ok(Answer::Done)
        }
        PeopleChange::RemoveMember { group, member } => {
            let (id, found) = membership(context.batch, tenant, (group, member))?;
            match permissions::leave(context, tenant, (id, subject_of(found)))? {
                true => Ok(Answer::Done),
                false => refuse(ErrorCode::NotFound, format!("{member} is not in group {group} itself")),
            }
        }
        PeopleChange::AddIdentity { user, identity } => {
            identities::add(context, who, (tenant, user), identity)
        }
        PeopleChange::RemoveIdentity { user, identity } => {
            identities::remove(context, (tenant, user), identity)
        }
    }
}

/// Resolves the ids of a group and a member, and whether the member is itself a group.
fn membership(
    rows: &dyn Rows,
    tenant: TenantId,
    (group, member): (&str, &Named),
) -> Applied<(PrincipalId, (PrincipalId, bool))> {
    let (group, _) = Named::Group(group.to_owned()).find(rows, tenant)?;
    let (member, row) = member.find(rows, tenant)?;
    Ok((group, (member, row.is_group())))
}

fn create(
    context: &mut Context<'_, '_>,
    (tenant, id): (TenantId, PrincipalId),
    name: &str,
    sort: Sort,
) -> Applied<Answer> {
    let is_group = sort == Sort::Group;
    let (what, max) =
        if is_group { ("group", GROUPS_PER_TENANT_MAX) } else { ("user", USERS_PER_TENANT_MAX) };
    check_name(what, name)?;
    let by_name = principal_name(tenant, is_group, name);
    if context.exists(&by_name)? {
        return refuse(ErrorCode::AlreadyExists, format!("the tenant has a {what} {name:?} already"));
    }
    if context.exists(&principal(tenant, id))? {
        return refuse(ErrorCode::InvalidArgument, format!("the id {id} is in use"));
    }
    let all = keys_of(context.batch, &principal_names(tenant, is_group), Order::Forward, max)?;
    if all.len() >= max {
        return refuse(ErrorCode::TooLarge, format!("a tenant has at most {max} {what}s"));
    }
    context.batch.put(by_name, &PrincipalNameRow { principal: id });
    let row = PrincipalRow { name: name.to_owned(), created_ms: context.wall_ms, sort };
    context.batch.put(principal(tenant, id), &row);
    Ok(Answer::Key { id })
}

fn delete(context: &mut Context<'_, '_>, tenant: TenantId, named: &Named) -> Applied<Answer> {
    let (id, row) = named.find(context.batch, tenant)?;
    let is_group = row.is_group();
    context.batch.remove(principal_name(tenant, is_group, &row.name));
    context.batch.remove(principal(tenant, id));
    for (key, row) in keys_behind(context.batch, tenant, id)? {
        forget_key(context, key, &row);
    }
    permissions::forget_principal(context, tenant, (id, is_group))?;
    Ok(Answer::Done)
}

fn set_role(context: &mut Context<'_, '_>, tenant: TenantId, user: &str, role: Role) -> Applied<Answer> {
    let (id, row) = Named::User(user.to_owned()).find(context.batch, tenant)?;
    context.batch.put(principal(tenant, id), &PrincipalRow { sort: Sort::User(role), ..row });
    // The role is copied into each of the user's token rows, which saves a lookup on every request.
    for (_, key) in keys_behind(context.batch, tenant, id)? {
        change_tokens(context, &key, |row| TokenRow { user: Some(role), ..row })?;
    }
    Ok(Answer::Done)
}

/// Removes up to `max` rows of a deleted tenant's users and groups. Returns the number removed.
pub(super) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut gone = Vec::new();
    for range in [principal_names(tenant, false), principal_names(tenant, true), principals(tenant)] {
        gone.extend(keys_of(context.batch, &range, Order::Forward, max - gone.len())?);
    }
    let done = gone.len();
    gone.into_iter().for_each(|key| context.batch.remove(key));
    Ok(done)
}
