//! Shared namespaces: trees that several tenants use together (docs/design/sharing.md). The code calls one a
//! *space*, to avoid confusion with this crate's name.
//!
//! A space is a partition like a tenant's, without keys of its own. All members are restricted callers there,
//! and a tuple on the root defines each tenant's access. Each member has a mount in its own tree, so a tenant
//! becomes a member only by joining or by an administrator's action.

use std::collections::BTreeSet;

use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_permissions::Relation;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, refuse};
use super::encryption::SetEncryption;
use super::permissions::{let_in, put_out, tenant_named};
use super::rows::{Order, Rows, RowsError, Walk, keys_of, read};
use super::tenants::{check_name, plant};
use super::{chunking, encryption, quota};
use crate::limits::{SPACE_INVITATIONS_FROM_ONE_MAX, SPACE_MEMBERS_MAX, SPACES_PER_TENANT_MAX};
use crate::schema::keys::{self, Family};
use crate::schema::spaces::{
    MemberRow, SpaceRow, last_id, member, members, membership, memberships, mount_path, space,
};
use crate::schema::values::{Answer, DeletedTenantRow, Mark, Row, TenantRow, TokenRow};

mod grants;
mod invitation;
mod mount;
pub mod query;

pub(super) use grants::may_grant;
pub use invitation::RESERVED_SINCE;
pub(super) use invitation::{check_not_reserved, destination, invited_at, not_joined};
pub use mount::mounted;
pub(super) use mount::stays;

/// First state-machine version with shared namespaces.
pub const SINCE: u8 = 4;

/// Creates or changes a shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSpace {
    pub name: String,
    pub deed: SpaceDeed,
}

/// The operation of a [`ChangeSpace`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpaceDeed {
    /// Creates the namespace.
    Create(NewSpace),
    /// Deletes the namespace and frees its name. Its contents are removed in the background.
    Delete,
    /// Adds or invites a tenant, or changes a member's relation.
    Admit {
        member: NewMember,
        /// A random seed for the ids of new entries.
        seed: u128,
    },
    /// Removes a member or withdraws an invitation.
    Dismiss {
        /// The tenant's name or id.
        member: String,
    },
    /// The caller's tenant accepts an invitation.
    Join {
        /// As in `Admit`.
        seed: u128,
    },
    /// The caller's tenant declines an invitation, or leaves.
    Leave,
}

/// A new shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSpace {
    /// A random id.
    pub id: TenantId,
    /// The id of the root directory.
    pub root: EntryId,
    /// The name or id of the owning tenant. `None` means the caller's.
    pub owner: Option<String>,
    /// The members besides the owner.
    pub members: Vec<NewMember>,
    /// The relation of members that are added without one.
    pub default: Relation,
    /// As in [`SpaceDeed::Admit`].
    pub seed: u128,
    /// A new secret, used if the namespace is to be encrypted and none exists yet.
    pub key: Option<WrappedKey>,
}

/// A tenant to add or invite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMember {
    /// The name or id of a tenant.
    pub tenant: String,
    /// `None` selects the namespace's default relation.
    pub relation: Option<Relation>,
}

impl SpaceDeed {
    /// Whether the operation increases the space used.
    pub fn grows(&self) -> bool {
        matches!(self, Self::Create(_) | Self::Admit { .. } | Self::Join { .. })
    }

    /// Whether `answer` is a possible reply to this operation.
    pub fn could_answer(&self, answer: &Answer) -> bool {
        match self {
            Self::Create(_) | Self::Delete => matches!(answer, Answer::Tenant { .. }),
            _ => *answer == Answer::Done,
        }
    }
}

/// An existing shared namespace.
struct Space<'n> {
    name: &'n str,
    row: SpaceRow,
}

/// Whether a tenant id belongs to a shared namespace.
pub(super) fn is_space(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.is_space()))
}

/// Returns a tenant's membership or invitation.
fn member_of(rows: &dyn Rows, space: TenantId, tenant: TenantId) -> Result<Option<MemberRow>, RowsError> {
    read(rows, &member(space, tenant))
}

/// Whether a tenant owns a shared namespace.
pub(super) fn is_owner(rows: &dyn Rows, space: TenantId, tenant: TenantId) -> Result<bool, RowsError> {
    let row = member_of(rows, space, tenant)?;
    Ok(row.is_some_and(|row| row.has_joined && row.relation == Relation::OWNER))
}

/// Looks up a namespace by name. Only administrators, members and invitees can see it.
fn known(rows: &dyn Rows, who: &TokenRow, name: &str) -> Result<Option<SpaceRow>, RowsError> {
    let Some(row) = read::<SpaceRow>(rows, &space(name))? else { return Ok(None) };
    let is_known = who.administrator || member_of(rows, row.id, who.tenant)?.is_some();
    Ok(is_known.then_some(row))
}

/// Like `known`, but fails with `not_found`.
fn find<'n>(rows: &dyn Rows, who: &TokenRow, name: &'n str) -> Applied<Space<'n>> {
    match known(rows, who, name)? {
        Some(row) => Ok(Space { name, row }),
        None => refuse(ErrorCode::NotFound, format!("your tenant belongs to no shared namespace {name:?}")),
    }
}

/// Creates or changes a namespace. `who` is already known to act for its tenant and to have write access.
pub(super) fn change(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &ChangeSpace) -> Applied<Answer> {
    let name = wanted.name.as_str();
    if let SpaceDeed::Create(new) = &wanted.deed {
        return create(context, who, name, new);
    }
    // Leaving also declines a new invitation. An administrator sees all namespaces, so test for actual
    // membership.
    let as_member = TokenRow { administrator: false, ..*who };
    if wanted.deed == SpaceDeed::Leave
        && mount::remove_closed(context, who, name)?
        && known(context.batch, &as_member, name)?.is_none()
    {
        return Ok(Answer::Done);
    }
    let space = find(context.batch, who, name)?;
    let (id, may_manage) =
        (space.row.id, who.administrator || is_owner(context.batch, space.row.id, who.tenant)?);
    if !may_manage && !matches!(wanted.deed, SpaceDeed::Join { .. } | SpaceDeed::Leave) {
        let text = "only a tenant that owns the shared namespace may do this, and administrators";
        return refuse(ErrorCode::Forbidden, text);
    }
    match &wanted.deed {
        SpaceDeed::Delete => return end(context, who, &space),
        SpaceDeed::Create(_) => {}
        SpaceDeed::Admit { member, seed } => {
            let (tenant, relation) = named(context.batch, member, space.row.default)?;
            // An administrator adds the tenant directly, without an invitation.
            admit(context, who, &space, (tenant, relation, who.administrator), *seed)?;
        }
        SpaceDeed::Join { seed } => {
            let Some(asked) = member_of(context.batch, id, who.tenant)? else {
                return refuse(ErrorCode::NotFound, format!("your tenant is not asked into {name:?}"));
            };
            admit(context, who, &space, (who.tenant, asked.relation, true), *seed)?;
        }
        SpaceDeed::Dismiss { member } => {
            let tenant = tenant_named(context.batch, member)?;
            dismiss(context, who, &space, tenant, &format!("tenant {member:?}"))?;
        }
        SpaceDeed::Leave => dismiss(context, who, &space, Some(who.tenant), "your tenant")?,
    }
    Ok(Answer::Done)
}

/// Resolves a new member to its tenant id and relation.
fn named(rows: &dyn Rows, wanted: &NewMember, default: Relation) -> Applied<(TenantId, Relation)> {
    let relation = wanted.relation.unwrap_or(default);
    if ![Relation::OWNER, Relation::EDITOR, Relation::VIEWER].contains(&relation) {
        return refuse(ErrorCode::InvalidArgument, "a member is `owner`, `editor` or `viewer`");
    }
    match tenant_named(rows, &wanted.tenant)? {
        Some(tenant) => Ok((tenant, relation)),
        None => refuse(ErrorCode::NotFound, format!("there is no tenant {:?}", wanted.tenant)),
    }
}

fn create(context: &mut Context<'_, '_>, who: &TokenRow, name: &str, new: &NewSpace) -> Applied<Answer> {
    check_name("shared namespace", name)?;
    if new.default != Relation::VIEWER && new.default != Relation::EDITOR {
        let text = "members may be `viewer` or `editor` unless something else is said of them";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    // Check this before looking up each member, because all other commands wait.
    if new.members.len() > SPACE_MEMBERS_MAX {
        let text = format!("a shared namespace has at most {SPACE_MEMBERS_MAX} members");
        return refuse(ErrorCode::TooLarge, text);
    }
    if context.exists(&space(name))? {
        return refuse(ErrorCode::AlreadyExists, format!("there is a shared namespace {name:?} already"));
    }
    if context.exists(&keys::tenant(new.id))? || context.exists(&keys::deleted_tenant(new.id))? {
        return refuse(ErrorCode::InvalidArgument, format!("the id {} was used before", new.id));
    }
    let owner = match &new.owner {
        None => who.tenant,
        Some(tenant) => {
            named(context.batch, &NewMember { tenant: tenant.clone(), relation: None }, new.default)?.0
        }
    };
    if owner != who.tenant && !who.administrator {
        return refuse(ErrorCode::Forbidden, "only administrators make shared namespaces for other tenants");
    }
    // Otherwise a tenant could bypass its quota by creating namespaces.
    if !who.administrator && quota::usage(context.batch, owner)?.quota.is_hard() {
        let text = "your tenant may store a limited amount, and a shared namespace would count for none of it: an administrator makes one for you, and says \
                    what it may hold";
        return refuse(ErrorCode::Forbidden, text);
    }
    let row = SpaceRow { id: new.id, default: new.default };
    plant(context, &mount_path(name), new.id, new.root);
    encrypt_as(context, who, owner, new)?;
    context.batch.put(space(name), &row);
    let space = Space { name, row };
    admit(context, who, &space, (owner, Relation::OWNER, true), new.seed)?;
    for (nth, member) in new.members.iter().enumerate() {
        let (tenant, relation) = named(context.batch, member, new.default)?;
        if tenant != owner {
            // Each member's mount uses two ids.
            let seed = new.seed.wrapping_add(2 * (nth as u128 + 1));
            admit(context, who, &space, (tenant, relation, who.administrator), seed)?;
        }
    }
    Ok(Answer::Tenant { id: new.id })
}

/// Gives a new namespace the encryption policy of its owner's root directory.
fn encrypt_as(context: &mut Context<'_, '_>, who: &TokenRow, owner: TenantId, new: &NewSpace) -> Applied<()> {
    let said = encryption::wanted(context.batch, owner, Some(""))?;
    if said == Encryption::None {
        return Ok(());
    }
    let (path, key) = (String::new(), new.key.clone());
    let wanted = SetEncryption { tenant: new.id, path, encryption: Some(said), key };
    encryption::set(context, who, &wanted).map(drop)
}

/// Makes a tenant a member with one relation to the root. Without `joins`, a non-member is only invited.
fn admit(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    space: &Space<'_>,
    (tenant, relation, joins): (TenantId, Relation, bool),
    seed: u128,
) -> Applied<()> {
    let id = space.row.id;
    let before = member_of(context.batch, id, tenant)?;
    let was_member = before.is_some_and(|row| row.has_joined);
    let has_joined = joins || was_member;
    if relation != Relation::OWNER && is_last_owner(context.batch, id, tenant)? && !who.administrator {
        return nobody_left();
    }
    if before.is_none() && is_full(context.batch, &members(id), SPACE_MEMBERS_MAX)? {
        let text =
            format!("a shared namespace has at most {SPACE_MEMBERS_MAX} members, with those who are asked");
        return refuse(ErrorCode::TooLarge, text);
    }
    if before.is_none_or(|row| row.has_joined != has_joined)
        && is_full(context.batch, &memberships(tenant, has_joined), SPACES_PER_TENANT_MAX)?
    {
        let belongs = if has_joined { "belongs to" } else { "is asked into" };
        let text = format!(
            "the tenant {belongs} {SPACES_PER_TENANT_MAX} shared namespaces, and no more are possible"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    if before.is_none() && !has_joined && asks_much(context.batch, who.tenant, tenant)? {
        let text = format!(
            "your tenant asks it into {SPACE_INVITATIONS_FROM_ONE_MAX} shared namespaces already: wait until it has answered, or take some back"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    let since_ms = before.filter(|_| was_member == has_joined).map_or(context.moment(), |row| row.since_ms);
    context.batch.remove(membership(tenant, !has_joined, id));
    context.batch.put(membership(tenant, has_joined, id), &Mark);
    context.batch.put(member(id, tenant), &MemberRow { relation, since_ms, has_joined });
    if has_joined {
        let_in(context, who.principal, id, (tenant, relation))?;
    }
    match has_joined && !was_member {
        true => mount::make(context, who, space, tenant, seed),
        false => Ok(()),
    }
}

/// Whether a range has at least `max` rows.
fn is_full(rows: &dyn Rows, range: &std::ops::Range<keys::Key>, max: usize) -> Result<bool, RowsError> {
    Ok(keys_of(rows, range, Order::Forward, max)?.len() >= max)
}

/// Whether `tenant` has reached the limit on open invitations to namespaces that `by` owns.
fn asks_much(rows: &dyn Rows, by: TenantId, tenant: TenantId) -> Result<bool, RowsError> {
    let ids = |of, has_joined| -> Result<BTreeSet<TenantId>, RowsError> {
        let keys = keys_of(rows, &memberships(of, has_joined), Order::Forward, SPACES_PER_TENANT_MAX)?;
        keys.iter().map(|key| last_id(key).ok_or_else(|| RowsError::cut_short(Family::Membership))).collect()
    };
    let asked = ids(tenant, false)?;
    if asked.len() < SPACE_INVITATIONS_FROM_ONE_MAX {
        return Ok(false);
    }
    let mut count = 0;
    for space in ids(by, true)?.intersection(&asked) {
        count += usize::from(is_owner(rows, *space, by)?);
    }
    Ok(count >= SPACE_INVITATIONS_FROM_ONE_MAX)
}

/// Whether a tenant is the namespace's only remaining owner.
fn is_last_owner(rows: &dyn Rows, space: TenantId, tenant: TenantId) -> Result<bool, RowsError> {
    if !is_owner(rows, space, tenant)? {
        return Ok(false);
    }
    let others = members_of(rows, space)?.into_iter().filter(|(other, _)| *other != tenant);
    Ok(!others.into_iter().any(|(_, row)| row.has_joined && row.relation == Relation::OWNER))
}

fn nobody_left<T>() -> Applied<T> {
    let text =
        "no other tenant owns the shared namespace: delete it, or make another member its owner before";
    refuse(ErrorCode::PreconditionFailed, text)
}

/// Returns a namespace's members and invitees. Skips deleted tenants, whose rows are removed later.
fn members_of(rows: &dyn Rows, space: TenantId) -> Result<Vec<(TenantId, MemberRow)>, RowsError> {
    let mut all = Vec::new();
    rows.walk(&members(space), Order::Forward, &mut |key, value| {
        let tenant = last_id(key).ok_or_else(|| RowsError::cut_short(Family::SpaceMember))?;
        all.push((tenant, MemberRow::decode(value)?));
        Ok(Walk::On)
    })?;
    let mut there = Vec::with_capacity(all.len());
    for one in all {
        if rows.get(&keys::tenant(one.0))?.is_some() {
            there.push(one);
        }
    }
    Ok(there)
}

/// Removes a member or withdraws an invitation.
fn dismiss(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    space: &Space<'_>,
    tenant: Option<TenantId>,
    called: &str,
) -> Applied<()> {
    let id = space.row.id;
    let there = match tenant {
        Some(tenant) => member_of(context.batch, id, tenant)?.map(|row| (tenant, row)),
        None => None,
    };
    let Some((tenant, row)) = there else {
        return refuse(ErrorCode::NotFound, format!("{called} does not belong to {:?}", space.name));
    };
    if is_last_owner(context.batch, id, tenant)? && !who.administrator {
        return nobody_left();
    }
    forget(context, who, space, (tenant, row))
}

/// Removes the rows of a membership or invitation, and a member's grants. Closes its mount.
fn forget(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    space: &Space<'_>,
    (tenant, row): (TenantId, MemberRow),
) -> Applied<()> {
    let id = space.row.id;
    context.batch.remove(member(id, tenant));
    context.batch.remove(membership(tenant, row.has_joined, id));
    if row.has_joined {
        put_out(context, id, tenant)?;
        mount::close(context, who, space, tenant)?;
    }
    Ok(())
}

/// Deletes a namespace. Its tree is removed like a deleted tenant's: see [`super::tenants::clear`].
fn end(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &Space<'_>) -> Applied<Answer> {
    let id = wanted.row.id;
    for one in members_of(context.batch, id)? {
        forget(context, who, wanted, one)?;
    }
    let Some(there) = context.read::<TenantRow>(&keys::tenant(id))? else {
        return Err(RowsError::Contradiction(format!("shared namespace {id} is named, but not there")).into());
    };
    encryption::end(context, id, &there)?;
    chunking::end(context, id);
    let TenantRow { name, created_ms, .. } = there;
    context.batch.remove(space(wanted.name));
    context.batch.remove(keys::tenant(id));
    context.batch.remove(keys::moves(id));
    let row = DeletedTenantRow { name, created_ms, deleted_ms: context.wall_ms };
    context.batch.put(keys::deleted_tenant(id), &row);
    Ok(Answer::Tenant { id })
}

/// Removes up to `max` membership rows of a deleted tenant or namespace. Returns the number removed.
pub(super) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut gone = Vec::new();
    for has_joined in [false, true] {
        for key in keys_of(context.batch, &memberships(tenant, has_joined), Order::Forward, max - gone.len())?
        {
            let id = last_id(&key).ok_or_else(|| RowsError::cut_short(Family::Membership))?;
            context.batch.remove(member(id, tenant));
            gone.push(key);
        }
    }
    // Only the rows of members that were deleted before the namespace remain.
    gone.extend(keys_of(context.batch, &members(tenant), Order::Forward, max - gone.len())?);
    let done = gone.len();
    gone.into_iter().for_each(|key| context.batch.remove(key));
    Ok(done)
}
