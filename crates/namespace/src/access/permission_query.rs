//! Queries that list and check permissions.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::permissions::Grantee;
use hay_metadata::s3::S3Action;
use hay_permissions::{Relation, Subject};

use crate::access::accounts::{find_tenant, keys_of_principal, name_of, principal_by_id};
use crate::access::authentication::authenticate;
use crate::access::buckets::Denials;
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::path_tuples::{PathTuples, entries_on_path};
use crate::access::permissions::{
    self, Requester, RequiredAccess, SubjectSet, authorize_for, identify, object_of, principal_in,
};
use crate::command::{Caller, TokenHash};
use crate::limits::GRANTS_LISTED_MAX;
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Order, Refusal, Rows, RowsError, TreeView, Walk, entry_at, refuse};
use crate::schema::keys::{Family, Key};
use crate::schema::path::EntryPath;
use crate::schema::values::{Access, GrantRow, Role, Row, TokenRow};
use crate::schema::{grants, principals};

pub use hay_metadata::permissions::{GrantInfo, GrantSelector};

/// A page of grants, and the cursor for the next page.
pub type GrantsPage = (Vec<GrantInfo>, Option<Vec<u8>>);

/// Resolves a tenant's name, provided that the caller may read `path` in its tree.
///
/// # Errors
/// `not_found`, whether or not the tenant or path exists. Only administrators get more detail.
pub fn open(rows: &dyn Rows, token: &TokenHash, name: &str, path: &str) -> OpResult<TenantId> {
    let tree = resolve_tree(rows, token, name)?;
    let auth = authorize_for(rows, Caller::new(*token, tree), RequiredAccess::Read(path))?;
    Ok(auth.tenant)
}

/// Resolves a tenant's name or id to a tree, or to `None` for the caller's own. Access is checked later, with
/// the operation.
///
/// # Errors
/// `unauthenticated`; `not_found`, for administrators only, if the tenant does not exist.
pub fn resolve_tree(rows: &dyn Rows, token: &TokenHash, name: &str) -> OpResult<Option<TenantId>> {
    let auth = authenticate(rows, token)?;
    match find_tenant(rows, name)? {
        None if auth.administrator => refuse(ErrorCode::NotFound, format!("tenant {name:?} not found")),
        // An unknown name maps to an unused id, which behaves like a tenant that grants nothing.
        found => Ok(Some(found.unwrap_or(grants::NO_TENANT)).filter(|tree| *tree != auth.tenant)),
    }
}

/// Whether the caller, or `grantee` if given, has `relation` to the entry at a path.
///
/// # Errors
/// `not_found` if the caller may not see the path; `forbidden` if it asks about `grantee` but may not grant
/// there.
pub fn check(
    rows: &dyn Rows,
    caller: Caller,
    path: &str,
    relation: Relation,
    grantee: Option<&Grantee>,
) -> OpResult<bool> {
    let requester = identify(rows, caller)?;
    let auth = requester.auth;
    requester.authorize_now(
        rows,
        if grantee.is_some() { RequiredAccess::Share(path) } else { RequiredAccess::Read(path) },
    )?;
    let now_ms = log_time(rows)?.max(rows.clock_ms());
    let key_allows = |access| relation == Relation::VIEWER || access == Access::Write;
    if grantee.is_none() && is_denied(rows, &requester, path, relation)? {
        return Ok(false);
    }
    let (subject_set, access) = match (grantee, requester.restricted_home) {
        (None, None) => return Ok(key_allows(auth.access)),
        (None, Some(home)) => match requester.subject_set(rows, home, relation, now_ms) {
            Err(Refusal::Failure(_)) => return Ok(false),
            subject_set => (subject_set?, auth.access),
        },
        (Some(grantee), _) => {
            requester.check_grantee_form(grantee)?;
            if !matches!(grantee, Grantee::Tenant { .. }) && is_shared_namespace(rows, auth.tenant)? {
                let text = "in a shared namespace, only a tenant's access can be checked; its \
                     users have at most that access";
                return refuse(ErrorCode::InvalidArgument, text);
            }
            let (home, subject) = permissions::resolve_grantee(grantee, rows, auth.tenant)?;
            if let (Subject::Principal(_), Some(principal)) = (&subject, principal_in(&subject)) {
                let is_user = rows.get(&principals::principal(home, principal))?.is_some();
                let auth = TokenRow { principal, user: is_user.then_some(Role::Member), ..auth };
                if is_denied(
                    rows,
                    &Requester { auth, restricted_home: Some(home), ..requester },
                    path,
                    relation,
                )? {
                    return Ok(false);
                }
            }
            (SubjectSet::for_subject(rows, home, subject)?, access_of(rows, home, grantee)?)
        }
    };
    // A read-only key cannot write anywhere.
    if !key_allows(access) || (subject_set.home == auth.tenant && subject_set.acts_for_tenant()) {
        return Ok(key_allows(access));
    }
    let (path, tree) = (EntryPath::stored(path)?, TreeView::new(rows, auth.tenant)?);
    let tuples = PathTuples::new(&tree, auth.tenant, &subject_set);
    // Use the same steps as the real access check, so that the results agree.
    let Some(known_grant) = tuples.any(Relation::VIEWER, now_ms)? else { return Ok(false) };
    Ok(tuples.at(path, true)?.has_with_known_grant(&known_grant, relation, now_ms)?)
}

/// Whether a bucket's policy denies listing the directory at `path`, or what `relation` allows on the file.
fn is_denied(
    rows: &dyn Rows,
    requester: &Requester,
    path: &str,
    relation: Relation,
) -> Result<bool, RowsError> {
    let tree = TreeView::new(rows, requester.auth.tenant)?;
    let (mut denials, directory) =
        (Denials::new(&tree, requester), [path.trim_end_matches('/'), "/"].concat());
    match entry_at(&tree, requester.auth.tenant, &directory)? {
        Some(_) => Ok(relation == Relation::VIEWER && denials.denies_listing(&directory, false)?),
        None if relation == Relation::VIEWER => denials.denies_read(path),
        None => Ok(relation == Relation::EDITOR && denials.denies(S3Action::PutObject, path, None)?),
    }
}

/// The access limit of a tenant's own key. Users, groups and tenants count as having write access, since
/// they can get new keys.
fn access_of(rows: &dyn Rows, home: TenantId, grantee: &Grantee) -> Result<Access, RowsError> {
    let Grantee::Key { principal, .. } = grantee else { return Ok(Access::Write) };
    if rows.get(&principals::principal(home, *principal))?.is_some() {
        return Ok(Access::Write);
    }
    let keys = keys_of_principal(rows, home, *principal)?;
    let can_write = keys.iter().any(|(_, key)| key.access == Access::Write);
    Ok(if can_write { Access::Write } else { Access::Read })
}

/// Lists grants. An owner from another tenant sees none above the directories that it owns.
///
/// # Errors
/// `not_found` or `forbidden` unless the caller is the tree's tenant, an administrator or an owner.
pub fn list(rows: &dyn Rows, caller: Caller, selector: &GrantSelector) -> OpResult<GrantsPage> {
    let path = match selector {
        GrantSelector::At(path) => path.as_str(),
        GrantSelector::All(_) => "",
    };
    let requester = identify(rows, caller)?;
    requester.authorize_now(rows, RequiredAccess::Share(path))?;
    let (tenant, mut found) = (requester.auth.tenant, Vec::new());
    // Other tenants must not learn the names of this tenant's users and groups.
    let names_visible_in = (requester.restricted_home.is_none_or(|home| home == tenant)).then_some(tenant);
    match selector {
        GrantSelector::At(path) => {
            let tree = TreeView::new(rows, tenant)?;
            for (path, row) in entries_on_path(&tree, tenant, EntryPath::stored(path)?, true)? {
                if row.has_grants() {
                    match requester.authorize_now(rows, RequiredAccess::Share(&path)) {
                        Ok(()) => {}
                        Err(Refusal::Failure(_)) => break,
                        Err(error) => return Err(error),
                    }
                    let range = grants::grants_on(tenant, &object_of(&row));
                    let remaining = GRANTS_LISTED_MAX - found.len();
                    if page(rows, range, Some(&path), names_visible_in, remaining, &mut found)?.is_some() {
                        let text = format!(
                            "more than {GRANTS_LISTED_MAX} grants apply to this path; list all \
                             grants of the tree instead"
                        );
                        return refuse(ErrorCode::TooLarge, text);
                    }
                }
            }
            Ok((found, None))
        }
        GrantSelector::All(after) => {
            let (mut range, prefix) = (grants::grants_on_entries(tenant), grants::grants_in(tenant).start);
            if !after.is_empty() {
                range.start = [prefix.as_slice(), after.as_slice(), &[0]].concat().max(range.start);
            }
            let prefix = prefix.len();
            let last = page(rows, range, None, names_visible_in, GRANTS_LISTED_MAX, &mut found)?;
            Ok((found, last.and_then(|key| key.get(prefix..).map(<[u8]>::to_vec))))
        }
    }
}

/// Appends up to `max` grants from a range. Returns the last key if there are more. Only users and groups of
/// the tenant `names_visible_in` are shown by name.
fn page(
    rows: &dyn Rows,
    range: std::ops::Range<Key>,
    path: Option<&str>,
    names_visible_in: Option<TenantId>,
    max: usize,
    found: &mut Vec<GrantInfo>,
) -> Result<Option<Key>, RowsError> {
    let (mut grant_rows, mut more) = (Vec::new(), false);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        more = grant_rows.len() == max;
        if more {
            return Ok(Walk::Stop);
        }
        grant_rows.push((key.to_vec(), GrantRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    let last = grant_rows.last().map(|(key, _)| key.clone()).filter(|_| more);
    for (key, row) in grant_rows {
        found.push(grant_info(rows, &key, row, path, names_visible_in)?);
    }
    Ok(last)
}

/// Describes the grant with this key, under `path` if that is given.
pub(crate) fn grant_info(
    rows: &dyn Rows,
    key: &[u8],
    row: GrantRow,
    path: Option<&str>,
    names_visible_in: Option<TenantId>,
) -> Result<GrantInfo, RowsError> {
    let (_, tuple) = grants::parse_grant(key).ok_or_else(|| RowsError::truncated_key(Family::Grant))?;
    let to = match (tuple.subject, principal_in(&tuple.subject)) {
        (Subject::Everybody, _) => Grantee::Everybody,
        (_, None) => Grantee::Tenant { name: name_of(rows, row.holder)? },
        (_, Some(principal)) => match principal_by_id(rows, row.holder, principal)? {
            Some(found) if names_visible_in == Some(row.holder) => Grantee::Named(found),
            _ => Grantee::Key { tenant: name_of(rows, row.holder)?, principal },
        },
    };
    let GrantRow { expires_ms, created_ms, granted_by, path: granted_path, .. } = row;
    let path = path.map_or(granted_path, str::to_owned);
    Ok(GrantInfo { path, relation: tuple.userset.relation, to, expires_ms, created_ms, granted_by })
}
