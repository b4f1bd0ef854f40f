//! Lists the principals that can read an entry.
//!
//! The users and keys of the tenants that the caller may know are checked one by one, as their requests would be.
//! Other tenants appear only as their grants name them.
//!
//! A second evaluation, from grants to members, could disagree with the code that checks requests.
//!
//! A policy can test what only a request knows, such as its address. It is therefore evaluated twice. In the best case,
//! every such Allow applies and no such Deny does; the worst case is the reverse. If the results differ, the access is
//! conditional.

use std::collections::BTreeSet;

use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::principals::PrincipalRef;
use hay_metadata::review::{AccessItem, Reader, Reason};
use hay_permissions::s3::Known;
use hay_permissions::{Relation, Subject};

use super::target::Target;
use crate::access::accounts::{is_active, name_of, principal_by_id};
use crate::access::authentication::authenticate_signer;
use crate::access::buckets::{Prospect, s3_prospect};
use crate::access::grant_list::StoredGrant;
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::{Requester, principal_in};
use crate::limits::{CREDENTIALS_PER_USER_MAX, GRANTS_LISTED_MAX, REVIEW_PAGE_MAX};
use crate::rows::scan::successor;
use crate::rows::{OpResult, Order, Rows, RowsError, first, unless_refused};
use crate::schema::credentials::{CredentialRow, credentials};
use crate::schema::grants::NO_TENANT;
use crate::schema::keys::{self, Family, ID_BYTES, Key};
use crate::schema::principals::principals;
use crate::schema::values::{Access, KeyRow, PrincipalKind, PrincipalRow, Row, TokenRow};
use crate::tree::saved::scan;

/// Returns a page of items, and the cursor of the next.
pub(super) fn page(target: &Target<'_>, after: Option<&[u8]>) -> OpResult<(Vec<AccessItem>, Option<Key>)> {
    let mut items = if after.is_none() { unnamed(target)? } else { Vec::new() };
    let tenants: BTreeSet<_> =
        target.grants.iter().map(|grant| grant.row.holder).chain([target.tenant]).collect();
    let mut ranges = Vec::new();
    for tenant in tenants.into_iter().filter(|tenant| sees_names(target, *tenant)) {
        if is_active(target.rows, tenant)? {
            ranges.extend([(tenant, keys::tenant_keys(tenant)), (tenant, principals(tenant))]);
        }
    }
    ranges.sort_by(|one, other| one.1.start.cmp(&other.1.start));
    let mut examined = 0;
    for (home, mut range) in ranges {
        range.start = range.start.max(after.unwrap_or_default().to_vec());
        while !range.is_empty()
            && let Some((key, value)) = first(target.rows, &range, Order::Forward)?
        {
            if examined >= REVIEW_PAGE_MAX || items.len() >= GRANTS_LISTED_MAX {
                return Ok((items, Some(key)));
            }
            examined += 1;
            if let Some((name, auth)) = principal_of(target.rows, home, &key, &value)? {
                let reader =
                    Reader { name, tenant: Some(name_of(target.rows, home)?), id: Some(auth.principal) };
                items.extend(of_principal(target, &reader, auth, &mut examined)?);
            }
            range.start = successor(&key);
        }
    }
    Ok((items, None))
}

fn sees_names(target: &Target<'_>, tenant: TenantId) -> bool {
    tenant != NO_TENANT && (target.caller.administrator || target.caller.tenant == tenant)
}

/// The name and token row of a user or tenant key that can make requests. A user's keys count as the user.
fn principal_of(
    rows: &dyn Rows,
    home: TenantId,
    key: &[u8],
    value: &[u8],
) -> Result<Option<(String, TokenRow)>, RowsError> {
    if key.first() == Some(&(Family::TenantKey as u8)) {
        let name = format!("key:{}", String::from_utf8_lossy(keys::tenant_key_name(key)));
        let auth = unless_refused(authenticate_signer(rows, &KeyRow::decode(value)?.token))?;
        return Ok(auth.filter(|auth| auth.user.is_none()).map(|auth| (name, auth)));
    }
    let row = PrincipalRow::decode(value)?;
    let id = key.get(1 + ID_BYTES..).and_then(PrincipalId::from_slice);
    let id = id.ok_or_else(|| RowsError::truncated_key(Family::Principal))?;
    Ok(user_row(home, id, &row).map(|auth| (format!("user:{}", row.name), auth)))
}

/// The token row that a new key of an enabled user would have.
pub(super) fn user_row(home: TenantId, id: PrincipalId, row: &PrincipalRow) -> Option<TokenRow> {
    match row.kind {
        PrincipalKind::User(role) if !row.is_disabled => {
            Some(TokenRow { user: Some(role), ..TokenRow::new(id, home, Access::Write) })
        }
        _ => None,
    }
}

/// The item of a principal that needs no grant.
pub(super) fn with_role(item: AccessItem, auth: &TokenRow) -> AccessItem {
    let role = match auth.user {
        _ if auth.administrator => "administrator",
        Some(_) => "manager",
        None => "tenant key",
    };
    let relation = if auth.access == Access::Write { Relation::OWNER } else { Relation::VIEWER };
    AccessItem { via: Some(role.to_owned()), relation, expires_ms: auth.ends_ms, ..item }
}

/// Marks the items of a key that has a policy. The policy is not evaluated, so they are an upper bound.
pub(super) fn within_key_policy(mut items: Vec<AccessItem>, auth: &TokenRow) -> Vec<AccessItem> {
    for item in items.iter_mut().filter(|_| auth.policy.is_some()) {
        item.condition = Some("at most the S3 requests that the key's policy allows".to_owned());
    }
    items
}

/// Adds the number of the user's credentials that were checked to `examined`.
fn of_principal(
    target: &Target<'_>,
    reader: &Reader,
    auth: TokenRow,
    examined: &mut usize,
) -> OpResult<Vec<AccessItem>> {
    if let Some(items) = native(target, reader, auth)? {
        return Ok(within_key_policy(items, &auth));
    }
    let mut items = Vec::new();
    if auth.tenant == target.tenant && target.admits(&Requester::in_tree(auth, target.tenant))? {
        let prospect = s3_prospect(target.rows, (target.token, auth), target.tenant, &target.path)?;
        if prospect != Prospect::Denied {
            items.push(target.item(reader.clone(), Reason::Policy, target.bucket(), prospect));
        }
    }
    // An identity provider's token can have other groups than the user's stored memberships.
    let range = credentials(auth.tenant, Some(auth.principal));
    for (_, credential) in scan::<CredentialRow>(target.rows, b"", &range, CREDENTIALS_PER_USER_MAX)?.rows {
        *examined += 1;
        if credential.until_ms > target.now_ms
            && let Some(auth) = unless_refused(authenticate_signer(target.rows, &credential.token))?
            && let Some(found) = native(target, reader, auth)?
        {
            let condition = "only with an earlier token that names the group";
            items.extend(
                found.into_iter().map(|item| AccessItem { condition: Some(condition.to_owned()), ..item }),
            );
            break;
        }
    }
    Ok(items)
}

/// The reasons for a principal's native access, other than a grant to everybody. `None` if it has no such access.
fn native(target: &Target<'_>, reader: &Reader, auth: TokenRow) -> OpResult<Option<Vec<AccessItem>>> {
    let requester = Requester::in_tree(auth, target.tenant);
    let Some(strongest) = requester.strongest_access(&target.tree, &target.path, target.now_ms)? else {
        return Ok(None);
    };
    let prospect = target.prospect(&requester, Known::Principal)?;
    if prospect == Prospect::Denied {
        return Ok(None);
    }
    if requester.restricted_home.is_none() {
        return Ok(Some(vec![with_role(target.item(reader.clone(), Reason::Role, "", prospect), &auth)]));
    }
    let limit = if auth.access == Access::Write { strongest } else { Relation::VIEWER };
    let subjects = requester.subject_set(target.rows, auth.tenant, Relation::VIEWER, target.now_ms)?;
    let subjects: BTreeSet<_> = subjects.subjects().filter(|(holder, _)| *holder != NO_TENANT).collect();
    let mut items = Vec::new();
    for grant in
        target.grants.iter().filter(|grant| subjects.contains(&(grant.row.holder, grant.tuple.subject)))
    {
        let item = of_grant(target, reader.clone(), grant, prospect)?;
        // A weaker relation compares as greater.
        items.push(AccessItem { relation: item.relation.max(limit), ..item });
    }
    Ok(Some(items))
}

fn of_grant(
    target: &Target<'_>,
    reader: Reader,
    grant: &StoredGrant,
    prospect: Prospect,
) -> OpResult<AccessItem> {
    let holder = grant.row.holder;
    let grantee = match principal_in(&grant.tuple.subject) {
        Some(id) => principal_by_id(target.rows, holder, id)?,
        None => None,
    };
    let (reason, via) = match (grantee, grant.tuple.subject) {
        (Some(PrincipalRef::Group(name)), _) => {
            (Reason::Group, sees_names(target, holder).then(|| format!("group:{name}")))
        }
        _ if grant.row.path.is_empty() && is_shared_namespace(target.rows, target.tenant)? => {
            (Reason::Namespace, None)
        }
        (_, Subject::Set(_)) => (Reason::Grant, Some(format!("tenant:{}", name_of(target.rows, holder)?))),
        _ => (Reason::Grant, None),
    };
    let item = target.item(reader, reason, &grant.row.path, prospect);
    Ok(AccessItem { via, relation: grant.tuple.userset.relation, expires_ms: grant.row.expires_ms, ..item })
}

/// The administrators, and the grantees whose users and keys are not listed by name.
fn unnamed(target: &Target<'_>) -> OpResult<Vec<AccessItem>> {
    let any_key = |tenant| TokenRow::new(PrincipalId(NO_TENANT.0), tenant, Access::Write);
    let mut items = Vec::new();
    let administrator = TokenRow { administrator: true, ..any_key(NO_TENANT) };
    let prospect = target.prospect(&Requester::in_tree(administrator, target.tenant), Known::Principal)?;
    if prospect != Prospect::Denied {
        items.push(with_role(
            target.item(Reader::class("administrators"), Reason::Role, "", prospect),
            &administrator,
        ));
    }
    for grant in target.grants.iter().filter(|grant| !sees_names(target, grant.row.holder)) {
        let id = principal_in(&grant.tuple.subject);
        let (name, home, known) = match grant.tuple.subject {
            // No other tenant can read a file from a revocable share.
            Subject::Everybody if target.entry.source_share().is_some() => {
                ("everybody", target.tenant, Known::Nothing)
            }
            Subject::Everybody => ("everybody", NO_TENANT, Known::Nothing),
            _ if !is_active(target.rows, grant.row.holder)? => continue,
            _ => (if id.is_some() { "principal" } else { "tenant" }, grant.row.holder, Known::Tenant),
        };
        let prospect = target.prospect(&Requester::in_tree(any_key(home), target.tenant), known)?;
        if prospect != Prospect::Denied {
            let tenant = (home != NO_TENANT).then(|| name_of(target.rows, home)).transpose()?;
            let item = of_grant(target, Reader { name: name.to_owned(), tenant, id }, grant, prospect)?;
            let admits_users = name == "tenant" && is_shared_namespace(target.rows, target.tenant)?;
            items.push(AccessItem { admits_users, ..item });
        }
    }
    Ok(items)
}
