//! Queries that list and check permissions.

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

/// A grant as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantInfo {
    /// The entry's current path, or its path when the grant was made. See [`WhichGrants`].
    pub path: String,
    pub relation: Relation,
    /// The grantee, with its tenant given by name.
    pub to: Grantee,
    /// When the grant expires, in ms.
    pub expires_ms: Option<u64>,
    /// When the grant was made, in ms.
    pub made_ms: u64,
    /// The principal that made the grant.
    pub by: PrincipalId,
}

/// Selects the grants to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichGrants {
    /// The grants on a path and its ancestors, from the innermost outwards.
    At(String),
    /// All grants of the tree after this cursor, in unspecified order. Each shows its path at the time of the
    /// grant.
    All(Vec<u8>),
}

/// A page of grants, and the cursor for the next page.
pub type GrantsPage = (Vec<GrantInfo>, Option<Vec<u8>>);

/// Resolves a tenant's name, provided that the caller may read `path` in its tree.
///
/// # Errors
/// `not_found`, whether or not the tenant or path exists. Only administrators get more detail.
pub fn open(rows: &dyn Rows, token: &TokenHash, name: &str, path: &str) -> Applied<TenantId> {
    let tree = tree_named(rows, token, name)?;
    let who = enter_for(rows, Caller { token: *token, tree }, Need::Read(path))?;
    Ok(who.tenant)
}

/// Resolves a tenant's name or id to a tree, or to `None` for the caller's own. Access is checked later, with
/// the operation.
///
/// # Errors
/// `unauthenticated`; `not_found`, for administrators only, if the tenant does not exist.
pub fn tree_named(rows: &dyn Rows, token: &TokenHash, name: &str) -> Applied<Option<TenantId>> {
    let who = authenticate(rows, token)?;
    match tenant_named(rows, name)? {
        None if who.administrator => refuse(ErrorCode::NotFound, format!("there is no tenant {name:?}")),
        // An unknown name maps to an unused id, which behaves like a tenant that grants nothing.
        found => Ok(Some(found.unwrap_or(grants::NOBODYS)).filter(|tree| *tree != who.tenant)),
    }
}

/// Whether the caller, or the grantee `other`, has `relation` to the entry at a path.
///
/// # Errors
/// `not_found` if the caller may not see the path; `forbidden` if it asks about `other` but may not grant
/// there.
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
    // A read-only key cannot write anywhere.
    if !may_change(access) || (somebody.home == who.tenant && somebody.acts_for_tenant()) {
        return Ok(may_change(access));
    }
    let (path, tree) = (EntryPath::parse(path)?, Tree::of(rows, who.tenant)?);
    let near = Near::of(&tree, who.tenant, &somebody);
    // Use the same steps as the real access check, so that the results agree.
    let Some(held) = near.any(Relation::VIEWER, now_ms)? else { return Ok(false) };
    Ok(near.at(path, true)?.has_by(&held, relation, now_ms)?)
}

/// The access limit of a tenant's own key. Users, groups and tenants count as writable, since they can get
/// new keys.
fn access_of(rows: &dyn Rows, home: TenantId, whom: &Grantee) -> Result<Access, RowsError> {
    let Grantee::Key { principal, .. } = whom else { return Ok(Access::Write) };
    if rows.get(&people::principal(home, *principal))?.is_some() {
        return Ok(Access::Write);
    }
    let keys = keys_behind(rows, home, *principal)?;
    let may_write = keys.iter().any(|(_, key)| key.access == Access::Write);
    Ok(if may_write { Access::Write } else { Access::Read })
}

/// Lists grants. An owner from another tenant sees none above the directories that it owns.
///
/// # Errors
/// `not_found` or `forbidden` unless the caller is the tree's tenant, an administrator or an owner.
pub fn list(rows: &dyn Rows, caller: Caller, which: &WhichGrants) -> Applied<GrantsPage> {
    let path = match which {
        WhichGrants::At(path) => path.as_str(),
        WhichGrants::All(_) => "",
    };
    let visitor = visit(rows, caller)?;
    visitor.may_now(rows, Need::Share(path))?;
    let (tenant, mut found) = (visitor.who.tenant, Vec::new());
    // Other tenants must not learn the names of this tenant's users and groups.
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

/// Appends up to `max` grants from a range. Returns the last key if there are more. Only users and groups of
/// the tenant `named` are shown by name.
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
