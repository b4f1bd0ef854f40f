//! What is granted, for those who may know it.

use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};
use hay_permissions::{Relation, Subject};

use super::guest::{Near, around};
use super::somebody::Somebody;
use super::{Grantee, Need, enter_for, name_of, object_of, principal_in, tenant_named, visit};
use crate::apply::{Applied, Refusal, authenticate, log_time, refuse};
use crate::command::{Caller, TokenHash};
use crate::limits::GRANTS_LISTED_MAX;
use crate::moves::Tree;
use crate::path::EntryPath;
use crate::people::Named;
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys::{Family, Key};
use crate::schema::values::{Access, GrantRow, Row};
use crate::schema::{grants, people};
use crate::spaces::is_space;
use crate::tenants::keys_behind;

/// Something that is granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantInfo {
    /// On what: where that is, or was when it was granted. See [`WhichGrants`].
    pub path: String,
    /// Which relation.
    pub relation: Relation,
    /// To whom, by the name of the tenant.
    pub to: Grantee,
    /// Until when, in ms.
    pub expires_ms: Option<u64>,
    /// Since when, in ms.
    pub made_ms: u64,
    /// By whom.
    pub by: PrincipalId,
}

/// Which grants are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichGrants {
    /// Those on what is at a path, and on the directories above it, from there outwards.
    At(String),
    /// All of the tree, in no order, each with the path that it had then; after the cursor.
    All(Vec<u8>),
}

/// A page of grants, and where the next one begins.
pub type GrantsPage = (Vec<GrantInfo>, Option<Vec<u8>>);

/// The tenant of a name, where the caller may see what is at a path of its tree.
///
/// # Errors
/// `not_found`, the same whether or not there is such a tenant or path; only administrators hear more.
pub fn open(rows: &dyn Rows, token: &TokenHash, name: &str, path: &str) -> Applied<TenantId> {
    let tree = tree_named(rows, token, name)?;
    let who = enter_for(rows, Caller { token: *token, tree }, Need::Read(path))?;
    Ok(who.tenant)
}

/// The tree of a tenant by its name or id; `None`: it is the caller's own. Whether it is open to him is found out with what he wants there.
///
/// # Errors
/// `unauthenticated`; `not_found` to administrators.
pub fn tree_named(rows: &dyn Rows, token: &TokenHash, name: &str) -> Applied<Option<TenantId>> {
    let who = authenticate(rows, token)?;
    match tenant_named(rows, name)? {
        None if who.administrator => refuse(ErrorCode::NotFound, format!("there is no tenant {name:?}")),
        // An id that nobody has: the rest is as for a tenant that lets nobody in.
        found => Ok(Some(found.unwrap_or(grants::NOBODYS)).filter(|tree| *tree != who.tenant)),
    }
}

/// Whether the caller, or somebody else, has a relation to what is at a path.
///
/// # Errors
/// `not_found` where the caller may not know; `forbidden` where it asks for others and may not let them.
pub fn check(
    rows: &dyn Rows,
    caller: Caller,
    path: &str,
    relation: Relation,
    other: Option<&Grantee>,
) -> Applied<bool> {
    let visitor = visit(rows, caller)?;
    let who = visitor.who;
    visitor.may_now(rows, if other.is_some() { Need::Share(path) } else { Need::Read(path) })?;
    let now_ms = log_time(rows)?.max(rows.clock_ms());
    let may_change = |access| relation == Relation::VIEWER || access == Access::Write;
    let (somebody, access) = match (other, visitor.guest_of) {
        (None, None) => return Ok(may_change(who.access)),
        (None, Some(home)) => match visitor.somebody(rows, home, (relation, now_ms)) {
            Err(Refusal::Failure(_)) => return Ok(false),
            somebody => (somebody?, who.access),
        },
        (Some(other), _) => {
            visitor.may_name(other)?;
            if !matches!(other, Grantee::Tenant { .. }) && is_space(rows, who.tenant)? {
                let text =
                    "in a shared namespace this is asked of a tenant, whose users may do no more than that";
                return refuse(ErrorCode::InvalidArgument, text);
            }
            let (home, subject) = other.somebody(rows, who.tenant)?;
            (Somebody::named(rows, home, subject)?, access_of(rows, home, other)?)
        }
    };
    // A key that may only read changes nothing anywhere.
    if !may_change(access) || (somebody.home == who.tenant && somebody.acts_for_tenant()) {
        return Ok(may_change(access));
    }
    let (path, tree) = (EntryPath::parse(path)?, Tree::of(rows, who.tenant)?);
    let near = Near::of(&tree, who.tenant, &somebody);
    // As who does it is let in: he may what is said here, and no more.
    let Some(held) = near.any(Relation::VIEWER, now_ms)? else { return Ok(false) };
    Ok(near.at(path, true)?.has_by(&held, relation, now_ms)?)
}

/// What the keys of a tenant's own principal may do at all. Users, groups and tenants may have others tomorrow.
fn access_of(rows: &dyn Rows, home: TenantId, whom: &Grantee) -> Result<Access, RowsError> {
    let Grantee::Key { principal, .. } = whom else { return Ok(Access::Write) };
    if rows.get(&people::principal(home, *principal))?.is_some() {
        return Ok(Access::Write);
    }
    let keys = keys_behind(rows, home, *principal)?;
    let may_write = keys.iter().any(|(_, key)| key.access == Access::Write);
    Ok(if may_write { Access::Write } else { Access::Read })
}

/// What is granted. Other tenants that are owners are told of no directory above their own.
///
/// # Errors
/// `not_found` or `forbidden` to all but the tree's own tenant, administrators and owners.
pub fn list(rows: &dyn Rows, caller: Caller, which: &WhichGrants) -> Applied<GrantsPage> {
    let path = match which {
        WhichGrants::At(path) => path.as_str(),
        WhichGrants::All(_) => "",
    };
    let visitor = visit(rows, caller)?;
    visitor.may_now(rows, Need::Share(path))?;
    let (tenant, mut found) = (visitor.who.tenant, Vec::new());
    // Who belongs to the tenant is not for others to find out.
    let named = (visitor.guest_of.is_none_or(|home| home == tenant)).then_some(tenant);
    match which {
        WhichGrants::At(path) => {
            let tree = Tree::of(rows, tenant)?;
            for (path, row) in around(&tree, tenant, EntryPath::parse(path)?, true)? {
                if row.is_granted() {
                    match visitor.may_now(rows, Need::Share(&path)) {
                        Ok(()) => {}
                        Err(Refusal::Failure(_)) => break,
                        Err(error) => return Err(error),
                    }
                    let range = grants::grants_on(tenant, &object_of(&row));
                    let left = GRANTS_LISTED_MAX - found.len();
                    if page(rows, range, (Some(&path), named), left, &mut found)?.is_some() {
                        let text = format!(
                            "more than {GRANTS_LISTED_MAX} grants hold here: list all of the tree, page by page"
                        );
                        return refuse(ErrorCode::TooLarge, text);
                    }
                }
            }
            Ok((found, None))
        }
        WhichGrants::All(after) => {
            let (mut range, front) = (grants::grants_on_entries(tenant), grants::grants_in(tenant).start);
            if !after.is_empty() {
                range.start = [front.as_slice(), after.as_slice(), &[0]].concat().max(range.start);
            }
            let front = front.len();
            let last = page(rows, range, (None, named), GRANTS_LISTED_MAX, &mut found)?;
            Ok((found, last.and_then(|key| key.get(front..).map(<[u8]>::to_vec))))
        }
    }
}

/// Adds at most `max` grants of a range. Gives the key of the last one where there are more. `named`: of which tenant users and groups are
/// told by their names.
fn page(
    rows: &dyn Rows,
    range: std::ops::Range<Key>,
    (path, named): (Option<&str>, Option<TenantId>),
    max: usize,
    found: &mut Vec<GrantInfo>,
) -> Result<Option<Key>, RowsError> {
    let (mut raw, mut more) = (Vec::new(), false);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        more = raw.len() == max;
        if more {
            return Ok(Walk::Stop);
        }
        raw.push((key.to_vec(), GrantRow::decode(value)?));
        Ok(Walk::On)
    })?;
    let last = raw.last().map(|(key, _)| key.clone()).filter(|_| more);
    for (key, row) in raw {
        let (_, tuple) = grants::granted(&key).ok_or_else(|| RowsError::cut_short(Family::Grant))?;
        let to = match (tuple.subject, principal_in(&tuple.subject)) {
            (Subject::Everybody, _) => Grantee::Everybody,
            (_, None) => Grantee::Tenant { name: name_of(rows, row.holder)? },
            (_, Some(principal)) => match Named::of(rows, row.holder, principal)? {
                Some(found) if named == Some(row.holder) => Grantee::Named(found),
                _ => Grantee::Key { tenant: name_of(rows, row.holder)?, principal },
            },
        };
        let GrantRow { expires_ms, made_ms, by, path: then, .. } = row;
        let path = path.map_or(then, str::to_owned);
        found.push(GrantInfo { path, relation: tuple.of.relation, to, expires_ms, made_ms, by });
    }
    Ok(last)
}
