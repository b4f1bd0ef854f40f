//! Shared namespaces: trees that several tenants use together (docs/design/sharing.md). In the code one is a *space*, for all around it is a namespace.
//!
//! A space is a partition like a tenant's, without keys of its own. Whoever comes there is a guest: a tuple on its root says what his tenant may do. Each
//! member has a mount in its own tree, so that a tenant is a member only by its own will, or by an administrator's.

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
mod mount;
pub mod query;

pub(super) use grants::may_grant;
pub use mount::mounted;
pub(super) use mount::stays;

/// From this version of what commands do on there are shared namespaces.
pub const SINCE: u8 = 4;

/// Makes a shared namespace, or changes one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSpace {
    /// Its name.
    pub name: String,
    /// What is done.
    pub deed: SpaceDeed,
}

/// See [`ChangeSpace`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpaceDeed {
    /// Makes it.
    Create(NewSpace),
    /// Ends it: nobody finds it any more, and its name is free. What is in it is removed in the background.
    Delete,
    /// Has a tenant be a member, or asks whether it wants to be one. Or says that a member may something else.
    Admit {
        /// Whom.
        member: NewMember,
        /// The ids of what is made follow from it. Random.
        seed: u128,
    },
    /// Has a tenant be a member no longer.
    Dismiss {
        /// Its name or id.
        member: String,
    },
    /// The caller's tenant accepts.
    Join {
        /// As in `Admit`.
        seed: u128,
    },
    /// The caller's tenant declines, or leaves.
    Leave,
}

/// A new shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSpace {
    /// Its id. Random.
    pub id: TenantId,
    /// The id of its root.
    pub root: EntryId,
    /// The name or id of the tenant that owns it; `None`: the caller's.
    pub owner: Option<String>,
    /// The others.
    pub members: Vec<NewMember>,
    /// What members may do of whom nothing else is said.
    pub default: Relation,
    /// As in [`SpaceDeed::Admit`].
    pub seed: u128,
    /// Taken where its contents are to be encrypted, and there is no secret for that yet.
    pub key: Option<WrappedKey>,
}

/// Who is to be a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMember {
    /// The name or id of a tenant.
    pub tenant: String,
    /// What it may do; `None`: what is said for all.
    pub relation: Option<Relation>,
}

impl SpaceDeed {
    /// Whether it makes the store grow.
    pub fn grows(&self) -> bool {
        matches!(self, Self::Create(_) | Self::Admit { .. } | Self::Join { .. })
    }

    /// Whether `answer` is one that it gives.
    pub fn could_answer(&self, answer: &Answer) -> bool {
        match self {
            Self::Create(_) | Self::Delete => matches!(answer, Answer::Tenant { .. }),
            _ => *answer == Answer::Done,
        }
    }
}

/// A space that is there.
struct Space<'n> {
    name: &'n str,
    row: SpaceRow,
}

/// Whether the tree of a tenant is that of a shared namespace.
pub(super) fn is_space(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.is_space()))
}

/// What is known of a tenant as a member.
fn member_of(rows: &dyn Rows, space: TenantId, tenant: TenantId) -> Result<Option<MemberRow>, RowsError> {
    read(rows, &member(space, tenant))
}

/// Whether a tenant owns a shared namespace.
pub(super) fn is_owner(rows: &dyn Rows, space: TenantId, tenant: TenantId) -> Result<bool, RowsError> {
    let row = member_of(rows, space, tenant)?;
    Ok(row.is_some_and(|row| row.has_joined && row.relation == Relation::OWNER))
}

/// The space of a name, for administrators and those who belong to it or are asked to.
fn known(rows: &dyn Rows, who: &TokenRow, name: &str) -> Result<Option<SpaceRow>, RowsError> {
    let Some(row) = read::<SpaceRow>(rows, &space(name))? else { return Ok(None) };
    let is_known = who.administrator || member_of(rows, row.id, who.tenant)?.is_some();
    Ok(is_known.then_some(row))
}

/// The same, where there has to be one.
fn find<'n>(rows: &dyn Rows, who: &TokenRow, name: &'n str) -> Applied<Space<'n>> {
    match known(rows, who, name)? {
        Some(row) => Ok(Space { name, row }),
        None => refuse(ErrorCode::NotFound, format!("your tenant belongs to no shared namespace {name:?}")),
    }
}

/// Makes or changes a space. That `who` acts for his tenant, and may write, was found out before.
pub(super) fn change(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &ChangeSpace) -> Applied<Answer> {
    let name = wanted.name.as_str();
    if let SpaceDeed::Create(new) = &wanted.deed {
        return create(context, who, name, new);
    }
    // Whoever is asked anew declines by this as well. An administrator, who knows all of them, need not belong to it.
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
            // An administrator says it for everybody.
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

/// The tenant that is to be a member, and what it may do.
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
    // Before each is looked at: all others wait for this command.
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
    // Else whoever may store little would store as much as he likes in namespaces of his own.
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
            // Each takes two ids.
            let seed = new.seed.wrapping_add(2 * (nth as u128 + 1));
            admit(context, who, &space, (tenant, relation, who.administrator), seed)?;
        }
    }
    Ok(Answer::Tenant { id: new.id })
}

/// Has contents of a new space be kept as those of its owner's whole tree.
fn encrypt_as(context: &mut Context<'_, '_>, who: &TokenRow, owner: TenantId, new: &NewSpace) -> Applied<()> {
    let said = encryption::wanted(context.batch, owner, Some(""))?;
    if said == Encryption::None {
        return Ok(());
    }
    let (path, key) = (String::new(), new.key.clone());
    let wanted = SetEncryption { tenant: new.id, path, encryption: Some(said), key };
    encryption::set(context, who, &wanted).map(drop)
}

/// Has a tenant be a member with one relation to the root, or asks it where `joins` is not said.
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

/// Whether a range has as many rows as it may.
fn is_full(rows: &dyn Rows, range: &std::ops::Range<keys::Key>, max: usize) -> Result<bool, RowsError> {
    Ok(keys_of(rows, range, Order::Forward, max)?.len() >= max)
}

/// Whether a tenant is asked into as many namespaces of another as it may be.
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

/// Whether a tenant is the only one that can still say who the members are.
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

/// The members of a space and those who are asked. Tenants that are deleted are none any more, though their rows go a little later.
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

/// Takes a tenant out, or takes back that it was asked.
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

/// Removes all that says of a tenant that it is a member, or asked to be.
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

/// Ends a space. Its tree goes as a deleted tenant's does: see [`super::tenants::clear`].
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

/// Forgets what says to which spaces a deleted tenant belonged, and who belonged to a deleted space. Says how many rows.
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
    // Only of tenants that were deleted before the space was.
    gone.extend(keys_of(context.batch, &members(tenant), Order::Forward, max - gone.len())?);
    let done = gone.len();
    gone.into_iter().for_each(|key| context.batch.remove(key));
    Ok(done)
}
