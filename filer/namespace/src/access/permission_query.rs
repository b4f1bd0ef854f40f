//! Queries that check and describe permissions.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::permissions::Grantee;
use hay_metadata::s3::S3Action;
use hay_permissions::{Relation, Subject};

use crate::access::accounts::{find_tenant, keys_of_principal, name_of, principal_by_id};
use crate::access::authentication::authenticate;
use crate::access::buckets::Denials;
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::path_tuples::PathTuples;
use crate::access::permissions::{
    self, Requester, RequiredAccess, SubjectSet, authorize_for, identify, principal_in,
};
use crate::command::{Caller, TokenHash};
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Refusal, Rows, RowsError, TreeView, entry_at, refuse};
use crate::schema::keys::Family;
use crate::schema::path::EntryPath;
use crate::schema::values::{Access, GrantRow, Role, TokenRow};
use crate::schema::{grants, principals};

pub use hay_metadata::permissions::{GrantInfo, GrantSelector};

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
