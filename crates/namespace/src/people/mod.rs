//! The users of a tenant, and groups of them (docs/design/access-control.md).
//!
//! A user is a principal with a name, to whom keys are given. What he may do in his tenant's tree is what tuples say of him or of a group
//! that he is in, unless he manages the tenant. His id, and that of a group, is never used again: what was granted to somebody who is gone is
//! nobody's.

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

/// From this version of what commands do on there are users and groups.
pub const SINCE: u8 = 3;

/// A user or a group of a tenant, by name. Its id may stand there instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Named {
    /// A user.
    User(String),
    /// A group.
    Group(String),
}

impl Named {
    fn parts(&self) -> (&str, bool) {
        match self {
            Self::User(name) => (name, false),
            Self::Group(name) => (name, true),
        }
    }

    /// The user or group of an id, by its name.
    ///
    /// # Errors
    /// When rows can't be read.
    pub fn of(rows: &dyn Rows, tenant: TenantId, id: PrincipalId) -> Result<Option<Self>, RowsError> {
        let row: Option<PrincipalRow> = read(rows, &principal(tenant, id))?;
        Ok(row.map(|row| if row.is_group() { Self::Group(row.name) } else { Self::User(row.name) }))
    }

    /// Finds it.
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

/// A change of who the users of a tenant are, and their groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeopleChange {
    /// Makes a user without keys, or an empty group.
    Create {
        /// Its id. Random.
        id: PrincipalId,
        /// Its name.
        name: String,
        /// What it is.
        sort: Sort,
    },
    /// Removes a user with all his keys, or a group, whose members stay.
    Delete(Named),
    /// Says what a user is to his tenant.
    SetRole {
        /// His name.
        user: String,
        /// What he is.
        role: Role,
    },
    /// Puts somebody into a group.
    AddMember {
        /// Its name.
        group: String,
        /// Whom. Another group brings all its members.
        member: Named,
    },
    /// Takes somebody out of a group.
    RemoveMember {
        /// Its name.
        group: String,
        /// Whom.
        member: Named,
    },
    /// Says what an issuer of tokens calls a user. See [`identities::SINCE`].
    AddIdentity {
        /// His name.
        user: String,
        /// What he is called, and by whom.
        identity: Identity,
    },
    /// Takes that back.
    RemoveIdentity {
        /// His name.
        user: String,
        /// What he is not called any more.
        identity: Identity,
    },
}

impl PeopleChange {
    /// From which version of what commands do on there is this.
    pub fn since(&self) -> u8 {
        match self {
            Self::AddIdentity { .. } | Self::RemoveIdentity { .. } => identities::SINCE,
            _ => SINCE,
        }
    }

    /// Whether it makes the store grow.
    pub fn grows(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::AddMember { .. } | Self::AddIdentity { .. })
    }

    /// Whether `answer` is one that it gives.
    pub fn could_answer(&self, answer: &Answer) -> bool {
        match self {
            Self::Create { .. } => matches!(answer, Answer::Key { .. }),
            _ => *answer == Answer::Done,
        }
    }
}

/// Lets administrators make any change, and managers what concerns the users of their tenant.
///
/// # Errors
/// `forbidden`.
pub(super) fn may_change(rows: &dyn Rows, who: &TokenRow, change: &Change) -> Applied<()> {
    if who.administrator {
        return Ok(());
    }
    match change {
        Change::People { tenant, .. } if who.manages(*tenant) => return Ok(()),
        // Whoever comes here acts for his tenant. What that may do with a shared namespace is found out there.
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

/// Whether a key is a user's, and not the tenant's own.
pub(super) fn is_of_user(rows: &dyn Rows, tenant: TenantId, key: &KeyRow) -> Result<bool, RowsError> {
    Ok(rows.get(&principal(tenant, key.principal))?.is_some())
}

/// Refuses users who do not manage their tenant what is for the tenant to know, or to do.
///
/// # Errors
/// `forbidden`.
pub(super) fn acts_for_tenant(who: &TokenRow) -> Applied<()> {
    match who.is_members() {
        false => Ok(()),
        true => refuse(
            ErrorCode::Forbidden,
            "this takes a user who manages the tenant, or a key of the tenant's own",
        ),
    }
}

/// Changes users and groups.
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

/// The ids of a group and of whoever joins or leaves it, and whether that is a group, too.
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
    // It stands in each of his tokens: no request has to look for it.
    for (_, key) in keys_behind(context.batch, tenant, id)? {
        change_tokens(context, &key, |row| TokenRow { user: Some(role), ..row })?;
    }
    Ok(Answer::Done)
}

/// Forgets some users and groups of a deleted tenant. Says how many rows.
pub(super) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut gone = Vec::new();
    for range in [principal_names(tenant, false), principal_names(tenant, true), principals(tenant)] {
        gone.extend(keys_of(context.batch, &range, Order::Forward, max - gone.len())?);
    }
    let done = gone.len();
    gone.into_iter().for_each(|key| context.batch.remove(key));
    Ok(done)
}
