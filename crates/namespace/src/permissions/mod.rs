//! Permissions: the access that tenants grant in their trees, stored as relationship tuples
//! (docs/design/access-control.md).
//!
//! A tuple names an entry by its permanent id. A renamed file therefore keeps its grants, and a new entry at
//! a deleted entry's path has none.

use std::fmt;
use std::ops::Range;

use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, refuse};
use super::audit;
use super::command::Idempotency;
use super::path::EntryPath;
use super::people::Named;
use super::rows::{Order, Rows, RowsError, keys_of, read};
use super::spaces::may_grant;
use super::tenants::keys_behind;
use crate::limits::{AUDIT_PERMISSIONS_KEPT_MAX, DELETE_BATCH_MAX, GRANTS_PER_ENTRY_MAX};
use crate::schema::grants::{self, NOBODYS};
use crate::schema::keys::{self, Family, Key};
use crate::schema::people;
use crate::schema::values::{
    Answer, Attribute, EntryRow, GrantRow, HeldRow, Mark, PrincipalRow, TenantNameRow, TenantRow, TokenRow,
};

mod groups;
mod guest;
pub mod query;
mod sight;
mod somebody;

pub(super) use groups::{forget_principal, join, leave, members, principal_in, subject_of};
pub(super) use guest::is_open_to;
pub use guest::{Need, Visitor, enter, enter_for, is_hidden_denial, visit};
pub use sight::Sight;
use somebody::Somebody;

/// The relations that can be granted, strongest first.
const GRANTED: [Relation; 3] = [Relation::OWNER, Relation::EDITOR, Relation::VIEWER];

/// Grants or revokes a permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    /// Refers to the entry that has this path when the command is applied.
    pub path: String,
    pub to: Grantee,
    pub change: PermitChange,
    pub idempotency: Option<Idempotency>,
}

/// The recipient of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    /// Every authenticated caller.
    Everybody,
    /// A tenant's own keys and its managers.
    Tenant {
        /// The tenant's name or id.
        name: String,
    },
    /// One key, user or group, by id.
    Key {
        /// The name or id of its tenant.
        tenant: String,
        principal: PrincipalId,
    },
    /// A user or group of the tenant that owns the tree.
    Named(Named),
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everybody => f.write_str("everybody"),
            Self::Tenant { name } => write!(f, "tenant {name}"),
            Self::Key { tenant, principal } => write!(f, "principal {principal} of tenant {tenant}"),
            Self::Named(named) => fmt::Display::fmt(named, f),
        }
    }
}

/// A grant or a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PermitChange {
    Grant {
        relation: Relation,
        /// The grant is valid only before this time, in ms.
        expires_ms: Option<u64>,
    },
    Revoke {
        /// `None` revokes all relations.
        relation: Option<Relation>,
    },
}

/// Looks up a tenant by name or id.
pub(super) fn tenant_named(rows: &dyn Rows, name: &str) -> Result<Option<TenantId>, RowsError> {
    match name.parse::<TenantId>() {
        Ok(id) => Ok(read(rows, &keys::tenant(id))?.filter(|row: &TenantRow| !row.is_space()).map(|_| id)),
        Err(_) => Ok(read::<TenantNameRow>(rows, &keys::tenant_name(name))?.map(|row| row.tenant)),
    }
}

impl Grantee {
    /// Returns the grantee's tenant and the subjects by which tuples in `tree` may name it. A principal given
    /// by id may have been deleted, so both its user form and its group form are returned.
    ///
    /// # Errors
    /// `not_found` if the tenant, or a named user or group, does not exist.
    fn subjects(&self, rows: &dyn Rows, tree: TenantId) -> Applied<(TenantId, Vec<Subject>)> {
        let known = |name: &str| -> Applied<TenantId> {
            match tenant_named(rows, name)? {
                Some(tenant) => Ok(tenant),
                None => refuse(ErrorCode::NotFound, format!("there is no tenant {name:?}")),
            }
        };
        Ok(match self {
            Self::Everybody => (NOBODYS, vec![Subject::Everybody]),
            Self::Tenant { name } => {
                let tenant = known(name)?;
                (tenant, vec![Subject::Set(guest::members_of(tenant))])
            }
            Self::Key { tenant, principal } => {
                (known(tenant)?, vec![subject_of((*principal, false)), subject_of((*principal, true))])
            }
            Self::Named(named) => {
                let (id, row) = named.find(rows, tree)?;
                (tree, vec![subject_of((id, row.is_group()))])
            }
        })
    }

    /// Returns the tenant and the one subject of an existing grantee.
    ///
    /// # Errors
    /// Those of [`Grantee::subjects`]; `not_found` if the tenant has no such key, user or group.
    fn somebody(&self, rows: &dyn Rows, tree: TenantId) -> Applied<(TenantId, Subject)> {
        let (tenant, subjects) = self.subjects(rows, tree)?;
        let Self::Key { tenant: name, principal } = self else {
            return Ok((tenant, subjects.into_iter().next().unwrap_or(Subject::Everybody)));
        };
        if let Some(row) = read::<PrincipalRow>(rows, &people::principal(tenant, *principal))? {
            return Ok((tenant, subject_of((*principal, row.is_group()))));
        }
        match keys_behind(rows, tenant, *principal)?.is_empty() {
            false => Ok((tenant, subject_of((*principal, false)))),
            true => refuse(
                ErrorCode::NotFound,
                format!("tenant {name:?} has no key, user or group with the id {principal}"),
            ),
        }
    }
}

/// Returns the entry at a path, with its exact path. A directory may be named without its slash.
pub(super) fn named(rows: &dyn Rows, tenant: TenantId, path: &str) -> Applied<(String, EntryRow)> {
    let parsed = EntryPath::parse(path)?;
    let found = guest::around(rows, tenant, parsed, true)?.into_iter().next();
    match found.filter(|(found, _)| found.trim_end_matches('/') == path.trim_end_matches('/')) {
        Some(found) => Ok(found),
        None => refuse(ErrorCode::NotFound, format!("nothing is at {path:?}")),
    }
}

fn object_of(row: &EntryRow) -> Object {
    Object { kind: Kind::Entry, id: Id(*row.id.as_bytes()) }
}

/// Applies a grant or revocation. The caller is already authorised: see [`Visitor::may_act`].
pub(super) fn permit(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &Permit) -> Applied<Answer> {
    let tenant = who.tenant;
    let (path, row) = named(context.batch, tenant, &wanted.path)?;
    if row.is_link() && !row.is_mount() {
        let text =
            format!("{path:?} is a link, which opens nothing: who may see what it leads to is granted there");
        return refuse(ErrorCode::IsLink, text);
    }
    let (id, object) = (row.id, object_of(&row));
    let tuple = |relation, subject| Tuple { of: Userset { object, relation }, subject };
    match wanted.change {
        PermitChange::Grant { relation, expires_ms } => {
            let (holder, subject) = wanted.to.somebody(context.batch, tenant)?;
            may_grant(context.batch, (tenant, &path), &wanted.to, Some(holder))?;
            if row.is_mount() && holder != tenant {
                let text = "here the tenant's own users and groups are let in: others come by `hay namespace add-member`";
                return refuse(ErrorCode::InvalidArgument, text);
            }
            if holder == tenant && Somebody::named(context.batch, holder, subject)?.acts_for_tenant() {
                let text = "the keys of a tenant and its managers open its own tree without a grant";
                return refuse(ErrorCode::InvalidArgument, text);
            }
            let grant = GrantRow {
                expires_ms,
                made_ms: context.moment(),
                by: who.principal,
                holder,
                path: path.clone(),
            };
            make(context, tenant, &tuple(relation, subject), grant)?;
            if !row.is_granted() {
                let mut row = row;
                row.attributes.push(Attribute::Granted);
                context.batch.put(keys::entry(tenant, path.as_bytes()), &row);
            }
        }
        PermitChange::Revoke { relation } => {
            may_grant(context.batch, (tenant, &path), &wanted.to, None)?;
            // A revoked key's grants remain until they are revoked too, so the grantee need not exist.
            let (_, subjects) = wanted.to.subjects(context.batch, tenant)?;
            let mut revoked = false;
            for relation in GRANTED.into_iter().filter(|one| relation.is_none_or(|wanted| wanted == *one)) {
                for subject in &subjects {
                    revoked |= remove(context, grants::grant(tenant, &tuple(relation, *subject)))?;
                }
            }
            if !revoked {
                return refuse(
                    ErrorCode::NotFound,
                    format!(
                        "nothing like that is granted at {path:?} itself: what holds there may come from above"
                    ),
                );
            }
        }
    }
    let told = audit::of_permit(context, (tenant, id), wanted)?;
    audit::record_some(context, told, AUDIT_PERMISSIONS_KEPT_MAX)?;
    Ok(Answer::Done)
}

fn make(context: &mut Context<'_, '_>, tenant: TenantId, tuple: &Tuple, row: GrantRow) -> Applied<()> {
    let Tuple { of: Userset { object, relation }, subject } = tuple;
    let is_taken =
        GRANTED.contains(relation) && (*subject != Subject::Everybody || *relation == Relation::VIEWER);
    if !is_taken {
        let text = "`owner`, `editor` or `viewer` is granted, and to everybody `viewer` alone";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if row.expires_ms.is_some_and(|end| end <= row.made_ms) {
        return refuse(ErrorCode::InvalidArgument, "a grant can't end before it begins");
    }
    let key = grants::grant(tenant, tuple);
    let there =
        keys_of(context.batch, &grants::grants_on(tenant, object), Order::Forward, GRANTS_PER_ENTRY_MAX)?;
    if there.len() >= GRANTS_PER_ENTRY_MAX && !there.contains(&key) {
        let text = format!("{GRANTS_PER_ENTRY_MAX} grants name {:?} already: revoke some", row.path);
        return refuse(ErrorCode::TooLarge, text);
    }
    // An existing tuple may have a different expiry.
    remove(context, key.clone())?;
    if let Some(end) = row.expires_ms {
        context.batch.put(grants::grants_end(end, &key), &Mark);
    }
    context.batch.put(grants::held(row.holder, tenant, tuple), &HeldRow { expires_ms: row.expires_ms });
    context.batch.put(key, &row);
    Ok(())
}

/// Sets a member's relation to the root of a shared namespace, replacing the previous one.
pub(super) fn let_in(
    context: &mut Context<'_, '_>,
    by: PrincipalId,
    space: TenantId,
    (member, relation): (TenantId, Relation),
) -> Applied<()> {
    let (path, mut root) = named(context.batch, space, "")?;
    let (object, subject) = (object_of(&root), Subject::Set(guest::members_of(member)));
    let tuple = |relation| Tuple { of: Userset { object, relation }, subject };
    for other in GRANTED {
        remove(context, grants::grant(space, &tuple(other)))?;
    }
    let row = GrantRow { expires_ms: None, made_ms: context.moment(), by, holder: member, path };
    make(context, space, &tuple(relation), row)?;
    if !root.is_granted() {
        root.attributes.push(Attribute::Granted);
        context.batch.put(keys::entry(space, b""), &root);
    }
    Ok(())
}

/// The key range of all grants to the tenant `holder` in another tree.
pub(super) fn held_in(tree: TenantId, holder: TenantId) -> Range<Key> {
    grants::held_by(holder, tree, &Subject::Set(guest::members_of(holder)))
}

/// Revokes all of a member's grants in a shared namespace. Their number is limited to fit one command.
pub(super) fn put_out(
    context: &mut Context<'_, '_>,
    space: TenantId,
    member: TenantId,
) -> Result<(), RowsError> {
    for key in keys_of(context.batch, &held_in(space, member), Order::Forward, usize::MAX)? {
        let (_, tuple) = grants::holding(&key).ok_or_else(|| RowsError::cut_short(Family::Held))?;
        remove(context, grants::grant(space, &tuple))?;
    }
    Ok(())
}

/// Removes a tuple's two rows and its expiry row. Returns whether it existed.
fn remove(context: &mut Context<'_, '_>, key: Key) -> Result<bool, RowsError> {
    let Some(row) = context.read::<GrantRow>(&key)? else { return Ok(false) };
    let (tenant, tuple) = grants::granted(&key).ok_or_else(|| RowsError::cut_short(Family::Grant))?;
    if let Some(end) = row.expires_ms {
        context.batch.remove(grants::grants_end(end, &key));
    }
    context.batch.remove(grants::held(row.holder, tenant, &tuple));
    context.batch.remove(key);
    Ok(true)
}

/// Queues a deleted entry's grants for background removal, since there may be many.
pub(super) fn forget_entry(context: &mut Context<'_, '_>, tenant: TenantId, row: &EntryRow) {
    if row.is_granted() {
        let front = grants::grants_on(tenant, &object_of(row)).start;
        context.batch.put(grants::grants_end(context.log_ms, &front), &Mark);
    }
}

/// Removes tuples that have expired or whose entry was deleted.
pub(super) fn expire(context: &mut Context<'_, '_>, left: &mut usize) -> Result<(), RowsError> {
    let over =
        keys_of(context.batch, &keys::until(Family::GrantEnds, context.log_ms), Order::Forward, *left)?;
    for ends in over {
        if *left == 0 {
            break;
        }
        let range = grants::ending(&ends).ok_or_else(|| RowsError::cut_short(Family::GrantEnds))?;
        let doomed = keys_of(context.batch, &range, Order::Forward, *left)?;
        *left -= doomed.len();
        for key in doomed {
            remove(context, key)?;
        }
        if *left > 0 {
            context.batch.remove(ends);
            *left -= 1;
        }
    }
    Ok(())
}

/// Removes a batch of a deleted tenant's tuples: first those in its tree, then those that it held in other
/// trees. Returns the number removed.
pub(super) fn forget_tenant(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<usize, RowsError> {
    let made = keys_of(context.batch, &grants::grants_in(tenant), Order::Forward, DELETE_BATCH_MAX)?;
    let mut done = made.len();
    for key in made {
        remove(context, key)?;
    }
    if done == 0 {
        let held = keys_of(context.batch, &grants::held_from(tenant), Order::Forward, DELETE_BATCH_MAX)?;
        done = held.len();
        for key in held {
            let (of, tuple) = grants::holding(&key).ok_or_else(|| RowsError::cut_short(Family::Held))?;
            remove(context, grants::grant(of, &tuple))?;
            context.batch.remove(key);
        }
    }
    Ok(done)
}

/// A tenant's name for display. Falls back to the id for a deleted tenant.
pub(super) fn name_of(rows: &dyn Rows, tenant: TenantId) -> Result<String, RowsError> {
    let row: Option<TenantRow> = read(rows, &keys::tenant(tenant))?;
    Ok(row.map_or_else(|| tenant.to_string(), |row| row.name))
}
