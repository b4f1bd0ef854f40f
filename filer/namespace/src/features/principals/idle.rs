//! Finds the users of rules that may be deleted when their tenant is full, such as those of finished CI jobs.
//!
//! The subject gets a new user at its next sign-in. A user qualifies only if that one would have the same rights, so
//! nothing but the rule may have given it any, or taken any from it.
//!
//! Its tokens, sessions and links must have expired over an hour ago, and the longest idle go first. A user stays if it
//! is disabled or a manager, if it has a key, a grant, an event rule or another identity, if a bucket policy names it,
//! or if a manager has changed its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::USERS_PER_TENANT_MAX;
use hay_permissions::Relation;
use hay_permissions::s3::Principal;

use crate::access::accounts::identities_of;
use crate::access::permissions::{direct_groups, subject_of};
use crate::limits::{
    IDENTITIES_PER_TENANT_MAX, IDLE_USER_AGE_MIN, IDLE_USER_SCAN_ROWS_MAX, IDLE_USERS_REMOVED_MAX,
};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys};
use crate::schema::credentials::{CredentialRow, LastSignInRow, credentials, last_sign_ins};
use crate::schema::events::RulesRow;
use crate::schema::grants;
use crate::schema::keys::{self, Family, ID_BYTES, Key};
use crate::schema::principals::{PrincipalRow, identities, principal_names, principals};
use crate::schema::s3::buckets::PolicyRow;
use crate::schema::values::{KeyRow, PrincipalKind, Role, Row};

/// A user that may still qualify.
#[derive(Default)]
struct Candidate {
    name: String,
    /// When its last token, session or link expired. `None` if it has no credential, which would tell.
    until_ms: Option<u64>,
}

type Candidates = BTreeMap<PrincipalId, Candidate>;

/// Returns the limit that keeps a rule from creating another user, if one does.
pub(super) fn reached_limit(rows: &dyn Rows, tenant: TenantId) -> Result<Option<String>, RowsError> {
    for (range, max, noun) in [
        (principal_names(tenant, false), USERS_PER_TENANT_MAX, "users"),
        (identities(tenant, None), IDENTITIES_PER_TENANT_MAX, "identities"),
    ] {
        if collect_keys(rows, &range, Order::Forward, max)?.len() >= max {
            return Ok(Some(format!("{max} {noun}")));
        }
    }
    Ok(None)
}

/// Returns the ids and names of some idle users, the longest idle first.
pub(super) fn idle_users(
    rows: &dyn Rows,
    tenant: TenantId,
    now_ms: u64,
) -> Result<Vec<(PrincipalId, String)>, RowsError> {
    let mut users = users_of_rules(rows, tenant)?;
    let idle_ms = now_ms.saturating_sub(IDLE_USER_AGE_MIN.as_millis() as u64);
    users.retain(|_, user| user.until_ms.is_some_and(|until_ms| until_ms < idle_ms));
    if users.is_empty() || !exclude_named(rows, tenant, &mut users)? {
        return Ok(Vec::new());
    }
    let mut users: Vec<_> = users.into_iter().collect();
    users.sort_by_key(|(_, user)| user.until_ms);
    let mut idle = Vec::new();
    for (id, user) in users {
        if direct_groups(rows, tenant, id)?.iter().all(|(_, added_by)| *added_by == id) {
            idle.push((id, user.name));
        }
        if idle.len() == IDLE_USERS_REMOVED_MAX {
            break;
        }
    }
    Ok(idle)
}

/// The enabled members whose only identity is from a rule, and whom no manager has removed from a group.
fn users_of_rules(rows: &dyn Rows, tenant: TenantId) -> Result<Candidates, RowsError> {
    let (by_rule, others): (Vec<_>, Vec<_>) = identities_of(rows, tenant, None)?
        .into_iter()
        .map(|(_, row)| row)
        .partition(|row| row.role().is_some());
    let mut users: Candidates = by_rule.iter().map(|row| (row.user, Candidate::default())).collect();
    for row in others {
        users.remove(&row.user);
    }
    let is_complete =
        each_of_user(rows, &principals(tenant), &mut users, |user, row: PrincipalRow| {
            user.name = row.name;
            !row.is_disabled && row.kind == PrincipalKind::User(Role::Member)
        })? && each_of_user(rows, &last_sign_ins(tenant), &mut users, |_, row: LastSignInRow| {
            row.removals.is_empty()
        })? && each_of_user(rows, &credentials(tenant, None), &mut users, |user, row: CredentialRow| {
            user.until_ms = user.until_ms.max(Some(row.until_ms));
            true
        })?;
    Ok(if is_complete { users } else { Candidates::new() })
}

/// Removes the users that a key, a grant, an event rule or a bucket policy names. Returns false if there are too many
/// rows to be sure.
fn exclude_named(rows: &dyn Rows, tenant: TenantId, users: &mut Candidates) -> Result<bool, RowsError> {
    let (mut named, mut grantees) = (BTreeSet::new(), BTreeSet::new());
    let is_complete = each(rows, &keys::tenant_keys(tenant), |_, value| {
        named.insert(KeyRow::decode(value)?.principal);
        Ok(())
    })? && each(rows, &grants::holder_range(tenant), |key, _| {
        let (_, tuple) =
            grants::parse_subject_index(key).ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
        grantees.extend((tuple.userset.relation != Relation::MEMBER).then_some(tuple.subject));
        Ok(())
    })? && each(rows, &keys::all(Family::EventRules), |_, value| {
        named.extend(RulesRow::decode(value)?.rules.iter().filter_map(|rule| rule.owner?.user));
        Ok(())
    })? && each(rows, &keys::all(Family::BucketDocument), |key, value| {
        // A policy is the first kind of document.
        let statements =
            if key.ends_with(&[0]) { PolicyRow::decode(value)?.policy.statements } else { Vec::new() };
        for principal in statements.iter().flat_map(|statement| &statement.principals.items) {
            if let Principal::Named(principal) = principal {
                named.extend(principal.id.and_then(|id| PrincipalId::from_slice(&id.to_be_bytes())));
            }
        }
        Ok(())
    })?;
    users.retain(|id, _| !named.contains(id) && !grantees.contains(&subject_of(*id, false)));
    Ok(is_complete)
}

/// Visits the candidates' rows in a family whose keys start with a tenant and a user. `keeps` decides who stays one.
fn each_of_user<R: Row>(
    rows: &dyn Rows,
    range: &Range<Key>,
    users: &mut Candidates,
    keeps: impl Fn(&mut Candidate, R) -> bool,
) -> Result<bool, RowsError> {
    each(rows, range, |key, value| {
        if let Some(id) = key.get(1 + ID_BYTES..1 + 2 * ID_BYTES).and_then(PrincipalId::from_slice)
            && let Some(user) = users.get_mut(&id)
            && !keeps(user, R::decode(value)?)
        {
            users.remove(&id);
        }
        Ok(())
    })
}

/// Visits a range. Returns false if it has too many rows.
fn each(
    rows: &dyn Rows,
    range: &Range<Key>,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), RowsError>,
) -> Result<bool, RowsError> {
    let mut count = 0;
    rows.walk(range, Order::Forward, &mut |key, value| {
        visit(key, value)?;
        count += 1;
        Ok(if count < IDLE_USER_SCAN_ROWS_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(count < IDLE_USER_SCAN_ROWS_MAX)
}
