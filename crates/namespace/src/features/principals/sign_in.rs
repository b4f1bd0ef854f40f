//! Finds the user of a verified identity, and creates it if a rule admits it (docs/design/access-control.md).
//!
//! A rule's user is an ordinary user with one identity. That identity's issuer also names the role and the
//! tenant, so no token reaches the user except through the rule.

use std::collections::BTreeSet;

use hay_common::audit::{Action, Event};
use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::principals::{RuleMatch, SignIn, SignedIn};

use super::{create, identities};
use crate::access::accounts::{check_name, find_tenant, is_active, name_of};
use crate::access::audit::{self, attribute_to, in_permissions_stream, new_event};
use crate::access::authentication::authenticate;
use crate::access::permissions::{self, direct_groups, subject_of};
use crate::command::{Context, TokenHash};
use crate::limits::AUDIT_PERMISSIONS_KEPT_MAX;
use crate::rows::{OpResult, Rows, RowsError, read, refuse};
use crate::schema::keys;
use crate::schema::principals::{IdentityRow, identity, principal, principal_name};
use crate::schema::values::{Answer, PrincipalKind, PrincipalNameRow, PrincipalRow, Role, TokenRow};

/// First state-machine version with sign-ins.
pub const SINCE: u8 = 13;

/// What the rows hold for a sign-in.
pub enum Found {
    /// [`crate::command::Op::SignIn`] must be applied first.
    Nothing,
    /// The user's groups differ from the rule's.
    Outdated(SignedIn),
    Current(SignedIn),
}

enum User {
    Existing(TokenRow, IdentityRow),
    New { tenant: TenantId, name: String, identity: Identity },
}

/// The memberships that a sign-in changes.
#[derive(Default)]
struct GroupChanges {
    join: BTreeSet<PrincipalId>,
    leave: Vec<PrincipalId>,
}

/// Looks up the user of a sign-in.
///
/// # Errors
/// `unauthenticated` if there is neither a rule nor a mapping. `forbidden` if the tenant is suspended, or the
/// rule cannot be applied to it.
pub fn find(rows: &dyn Rows, request: &SignIn) -> OpResult<Found> {
    let (User::Existing(auth, row), changes) = plan(rows, request)? else { return Ok(Found::Nothing) };
    let token = row.sign_in_token();
    if read::<TokenRow>(rows, &keys::token(&token))?.is_none() {
        return Ok(Found::Nothing);
    }
    let (user_name, tenant_name) = (display_name(rows, auth.tenant, row.user)?, name_of(rows, auth.tenant)?);
    let signed_in = SignedIn { token, user: row.user, user_name, tenant_name };
    let is_current = changes.join.is_empty() && changes.leave.is_empty();
    Ok(if is_current { Found::Current(signed_in) } else { Found::Outdated(signed_in) })
}

/// Writes the rows that [`find`] needs. Idempotent.
pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    request: &SignIn,
    new_user: PrincipalId,
) -> OpResult<Answer> {
    let (user, changes) = plan(context.batch, request)?;
    let (auth, row) = match user {
        User::Existing(auth, row) => (auth, row),
        User::New { tenant, name, identity } => {
            create(context, tenant, new_user, &name, PrincipalKind::User(Role::Member))?;
            let (auth, row) = identities::insert(context, tenant, new_user, Role::Member, &identity)?;
            let detail = format!("member, principal {new_user}, by a rule for {}", request.identity.issuer);
            record(context, &auth, Action::CreateUser, new_user, detail)?;
            (auth, row)
        }
    };
    context.batch.put(keys::token(&row.sign_in_token()), &auth);
    let member = format!("user {}", display_name(context.batch, auth.tenant, row.user)?);
    for group in changes.join {
        permissions::join(context, auth.tenant, &auth, group, subject_of(row.user, false))?;
        record(context, &auth, Action::AddMember, group, member.clone())?;
    }
    for group in changes.leave {
        permissions::leave(context, auth.tenant, group, subject_of(row.user, false))?;
        record(context, &auth, Action::RemoveMember, group, member.clone())?;
    }
    Ok(Answer::Done)
}

fn plan(rows: &dyn Rows, request: &SignIn) -> OpResult<(User, GroupChanges)> {
    identities::check_usable(&request.identity)?;
    let Some(rule) = &request.rule else {
        return match existing_user(rows, &request.identity)? {
            Some(user) => Ok((user, GroupChanges::default())),
            None => refuse(ErrorCode::Unauthenticated, "the identity is not mapped to a user"),
        };
    };
    let Some(tenant) = find_tenant(rows, &rule.tenant)? else {
        return unusable(rule, "the tenant does not exist; create it or correct the rule");
    };
    if !is_active(rows, tenant)? {
        return unusable(rule, "the tenant is suspended until a cluster administrator resumes it");
    }
    let user = user_of_rule(rows, tenant, rule, &request.identity)?;
    let mut changes = GroupChanges { join: groups_of_rule(rows, tenant, rule)?, leave: Vec::new() };
    if let User::Existing(_, row) = &user {
        for (group, added_by) in direct_groups(rows, tenant, row.user)? {
            // Memberships that a manager has added stay.
            if !changes.join.remove(&group) && added_by == row.user {
                changes.leave.push(group);
            }
        }
    }
    Ok((user, changes))
}

fn existing_user(rows: &dyn Rows, mapped: &Identity) -> OpResult<Option<User>> {
    let hash = TokenHash(mapped.token_hash());
    if read::<TokenRow>(rows, &keys::token(&hash))?.is_none() {
        return Ok(None);
    }
    let auth = authenticate(rows, &hash)?;
    Ok(read(rows, &identity(auth.tenant, auth.principal, &hash))?.map(|row| User::Existing(auth, row)))
}

fn user_of_rule(rows: &dyn Rows, tenant: TenantId, rule: &RuleMatch, verified: &Identity) -> OpResult<User> {
    let issuer = format!("role {} in {tenant} of {}", rule.role, verified.issuer);
    let identity = Identity { issuer, subject: verified.subject.clone() };
    if let Some(user) = existing_user(rows, &identity)? {
        return Ok(user);
    }
    let name = format!("{}:{}", rule.role, verified.subject.replace('%', "%25").replace('/', "%2F"));
    check_name("user", &name)?;
    identities::check_usable(&identity)?;
    // Adopting that user would give the subject its grants.
    if rows.get(&principal_name(tenant, false, &name))?.is_some() {
        let reason = format!("user {name:?} does not belong to the rule; delete it to admit the subject");
        return unusable(rule, &reason);
    }
    Ok(User::New { tenant, name, identity })
}

fn groups_of_rule(rows: &dyn Rows, tenant: TenantId, rule: &RuleMatch) -> OpResult<BTreeSet<PrincipalId>> {
    let mut ids = BTreeSet::new();
    for name in rule.groups.iter().chain(&rule.claimed_groups) {
        let row: Option<PrincipalNameRow> = match check_name("group", name) {
            Ok(()) => read(rows, &principal_name(tenant, true, name))?,
            Err(_) => None,
        };
        if row.is_none() && rule.groups.contains(name) {
            return unusable(rule, &format!("group {name:?} does not exist; create it or correct the rule"));
        }
        ids.extend(row.map(|row| row.principal));
    }
    Ok(ids)
}

fn unusable<T>(rule: &RuleMatch, reason: &str) -> OpResult<T> {
    refuse(
        ErrorCode::Forbidden,
        format!("cannot assume role {:?} in tenant {:?}: {reason}", rule.role, rule.tenant),
    )
}

/// Falls back to the id of a deleted group, whose memberships are removed only later.
fn display_name(rows: &dyn Rows, tenant: TenantId, id: PrincipalId) -> Result<String, RowsError> {
    Ok(read::<PrincipalRow>(rows, &principal(tenant, id))?.map_or_else(|| id.to_string(), |row| row.name))
}

fn record(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    action: Action,
    object: PrincipalId,
    detail: String,
) -> OpResult<()> {
    let event = Event { detail, ..new_event(action, display_name(context.batch, auth.tenant, object)?) };
    let (chain, event) = attribute_to(context, Some(auth), auth.tenant, event);
    audit::record_bounded(context, in_permissions_stream(chain), event, AUDIT_PERMISSIONS_KEPT_MAX)?;
    Ok(())
}
