//! Finds the user of a verified identity, and creates it if a rule admits it (docs/design/tenants.md).
//!
//! A rule's user is an ordinary user with one identity. That identity's issuer also names the role and the
//! tenant, so no token reaches the user except through the rule.
//!
//! The gateway sends a rule's result to the filer as a sign-in. This extra call writes only if the token is new or its
//! groups have changed.
//!
//! - With a real user, grants and audit records need no second kind of principal.
//! - Each set of groups has a credential: a row with its own token hash, to which sessions and links refer as to a key.
//!   Jobs that share a subject thus never share groups. A manager can remove a group from such a row, but could not
//!   from a list inside a token.
//! - Disabling keeps the user, because a rule would recreate a deleted one.
//! - Rules precede mapped identities and never take over an existing user, so a manager cannot claim another tenant's
//!   pod by mapping its subject first.
//! - A sign-in returns a hash of the identity, user id and mapping time, so old credentials never revive.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use hay_common::audit::{Action, Event};
use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::principals::{PrincipalRef, RuleMatch, SignIn, SignedIn, TokenSignIn};

use super::credentials::Wanted;
use super::idle::{idle_users, reached_limit};
use super::{create, delete, identities};
use crate::access::accounts::{check_name, find_tenant, is_active, name_of};
use crate::access::audit::{self, attribute_to, in_permissions_stream, new_event};
use crate::access::authentication::authenticate;
use crate::access::permissions::{self, direct_groups, subject_of};
use crate::command::{Context, TokenHash};
use crate::limits::AUDIT_PERMISSIONS_KEPT_MAX;
use crate::rows::{OpResult, Rows, RowsError, read, refuse};
use crate::schema::credentials::{LastSignInRow, last_sign_in};
use crate::schema::grants::Start;
use crate::schema::keys;
use crate::schema::principals::{IdentityRow, identity, principal, principal_name};
use crate::schema::values::{
    Answer, DISPLACEMENT_SINCE, PrincipalKind, PrincipalNameRow, PrincipalRow, Role, TokenRow,
};

/// First state-machine version with sign-ins.
pub const SINCE: u8 = 13;

/// What the rows hold for a sign-in.
pub enum Found {
    /// The sign-in must be applied first.
    Nothing {
        tenant: TenantId,
        is_new_user: bool,
    },
    /// The user can act, but its stored groups or the time of its last sign-in differ from the token's.
    Outdated(TenantId, SignedIn),
    Current(SignedIn),
}

/// A sign-in, in either of its forms.
#[derive(Clone)]
pub enum Request {
    /// All credentials of the user get the groups of this token. Only old log entries have this form.
    Shared(SignIn),
    Token(TokenSignIn),
}

impl Request {
    pub fn sign_in(&self) -> &SignIn {
        let (Self::Shared(sign_in) | Self::Token(TokenSignIn { sign_in, .. })) = self;
        sign_in
    }
}

enum User {
    Existing(TokenRow, IdentityRow),
    New { tenant: TenantId, name: String, identity: Identity },
}

/// What a sign-in changes for its user.
#[derive(Default)]
struct Changes {
    join: BTreeSet<PrincipalId>,
    leave: Vec<PrincipalId>,
    /// Set if the token is the user's newest so far.
    last: Option<LastSignInRow>,
    credential: Option<Wanted>,
}

/// Looks up the user of a sign-in.
///
/// # Errors
/// `unauthenticated` if there is neither a rule nor a mapping. `forbidden` if the tenant is suspended, or the
/// rule cannot be applied to it.
pub fn find(rows: &dyn Rows, request: &Request) -> OpResult<Found> {
    let (auth, row, groups) = match resolve(rows, request.sign_in())? {
        (User::Existing(auth, row), groups) => (auth, row, groups),
        (User::New { tenant, .. }, _) => return Ok(Found::Nothing { tenant, is_new_user: true }),
    };
    let changes = plan(rows, request, &auth, &row, groups)?;
    let (token, is_stored) = match &changes.credential {
        Some(wanted) => (wanted.row.token, wanted.is_stored(rows)?),
        None => (row.sign_in_token(), read::<TokenRow>(rows, &keys::token(&row.sign_in_token()))?.is_some()),
    };
    if !is_stored {
        return Ok(Found::Nothing { tenant: auth.tenant, is_new_user: false });
    }
    let (user_name, tenant_name) = (display_name(rows, auth.tenant, row.user)?, name_of(rows, auth.tenant)?);
    let signed_in = SignedIn { token, user: row.user, user_name, tenant_name };
    let is_current = changes.join.is_empty() && changes.leave.is_empty() && changes.last.is_none();
    Ok(if is_current { Found::Current(signed_in) } else { Found::Outdated(auth.tenant, signed_in) })
}

/// Writes the rows that [`find`] needs. Idempotent.
pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    request: &Request,
    new_user: PrincipalId,
) -> OpResult<Answer> {
    let (user, groups) = resolve(context.batch, request.sign_in())?;
    let (auth, row) = match user {
        User::Existing(auth, row) => (auth, row),
        User::New { tenant, name, identity } => {
            make_space(context, tenant)?;
            create(context, tenant, new_user, &name, PrincipalKind::User(Role::Member))?;
            let (auth, row) = identities::insert(context, tenant, new_user, Role::Member, &identity)?;
            let detail =
                format!("member, principal {new_user}, by a rule for {}", request.sign_in().identity.issuer);
            record(context, &auth, Action::CreateUser, new_user, detail)?;
            (auth, row)
        }
    };
    context.batch.put(keys::token(&row.sign_in_token()), &auth);
    let changes = plan(context.batch, request, &auth, &row, groups)?;
    if let Some(last) = changes.last {
        context.batch.put(
            last_sign_in(auth.tenant, row.user),
            &LastSignInRow { seen_ms: context.timestamp_ms(), ..last },
        );
    }
    if let Some(wanted) = changes.credential {
        wanted.store(context)?;
    }
    let member = format!("user {}", display_name(context.batch, auth.tenant, row.user)?);
    for group in changes.join {
        // The user may have been in the provider's group long before this sign-in.
        permissions::join(context, auth.tenant, &auth, group, subject_of(row.user, false), Start::default())?;
        record(context, &auth, Action::AddMember, group, member.clone())?;
    }
    for group in changes.leave {
        permissions::leave(context, auth.tenant, group, subject_of(row.user, false))?;
        record(context, &auth, Action::RemoveMember, group, member.clone())?;
    }
    Ok(Answer::Done)
}

/// Checks that a rule can create a user. As a query, it keeps a vain search for idle users out of the log.
///
/// # Errors
/// `too_large`.
pub fn check_space(rows: &dyn Rows, tenant: TenantId) -> OpResult<()> {
    match reached_limit(rows, tenant)? {
        Some(limit) if idle_users(rows, tenant, rows.clock_ms())?.is_empty() => refuse(
            ErrorCode::TooLarge,
            format!("a tenant can have at most {limit}, and no idle user was found; delete unused users"),
        ),
        _ => Ok(()),
    }
}

/// Deletes [idle users](super::idle) if the tenant has reached its limit of users or of identities.
fn make_space(context: &mut Context<'_, '_>, tenant: TenantId) -> OpResult<()> {
    if context.version < DISPLACEMENT_SINCE || reached_limit(context.batch, tenant)?.is_none() {
        return Ok(());
    }
    for (id, name) in idle_users(context.batch, tenant, context.log_ms)? {
        delete(context, tenant, &PrincipalRef::User(name.clone()))?;
        let detail = format!("principal {id}, idle, and removed at the tenant's limit");
        let (chain, event) =
            attribute_to(context, None, tenant, Event { detail, ..new_event(Action::DeleteUser, name) });
        audit::record_bounded(context, in_permissions_stream(chain), event, AUDIT_PERMISSIONS_KEPT_MAX)?;
    }
    Ok(())
}

/// Returns the user, and the groups that the rule gives to the token.
fn resolve(rows: &dyn Rows, request: &SignIn) -> OpResult<(User, BTreeSet<PrincipalId>)> {
    identities::check_usable(&request.identity)?;
    let Some(rule) = &request.rule else {
        return match existing_user(rows, &request.identity)? {
            Some(user) => Ok((user, BTreeSet::new())),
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
    Ok((user, groups_of_rule(rows, tenant, rule)?))
}

/// The user's stored memberships follow its newest token, so an older one restores nothing.
fn plan(
    rows: &dyn Rows,
    request: &Request,
    auth: &TokenRow,
    row: &IdentityRow,
    mut groups: BTreeSet<PrincipalId>,
) -> OpResult<Changes> {
    let has_rule = request.sign_in().rule.is_some();
    let mut changes = Changes::default();
    let mut recency = Ordering::Greater;
    let last: Option<LastSignInRow> = read(rows, &last_sign_in(auth.tenant, row.user))?;
    if let Request::Token(token) = request {
        recency = Some(token.issued_ms).cmp(&last.as_ref().map(|last| last.issued_ms));
        let last = last.unwrap_or_default();
        for (group, _) in last.removals.iter().filter(|(_, removed_ms)| token.issued_ms <= *removed_ms) {
            groups.remove(group);
        }
        changes.credential = has_rule.then(|| Wanted::new(auth, row.sign_in_token(), &groups, &last, token));
        changes.last = recency.is_gt().then_some(LastSignInRow { issued_ms: token.issued_ms, ..last });
    } else if let Some(last) = last {
        // The log entry does not have the token's age, so every removal counts.
        groups.retain(|group| last.removals.iter().all(|(removed, _)| removed != group));
    }
    if !has_rule || recency.is_lt() {
        return Ok(changes);
    }
    for (group, added_by) in direct_groups(rows, auth.tenant, row.user)? {
        // Memberships that a manager has added stay.
        if !groups.remove(&group) && added_by == row.user {
            changes.leave.push(group);
        }
    }
    // Of two tokens with the same time, either may be the older one.
    if recency.is_gt() {
        changes.join = groups;
    }
    Ok(changes)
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
    let issuer = IdentityRow::issuer_of_rule(&rule.role, tenant, &verified.issuer);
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
    let valid = rule.claimed_groups.iter().filter(|name| check_name("group", name).is_ok());
    rows.prefetch(valid.map(|name| principal_name(tenant, true, name)).collect())?;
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
