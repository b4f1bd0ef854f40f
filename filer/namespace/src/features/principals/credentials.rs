//! Creates, narrows and removes the [credentials](crate::schema::credentials) of external tokens.

use std::collections::BTreeSet;

use hay_common::audit::{Action, Chain, Event, Stream};
use hay_common::date::rfc3339;
use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::principals::{IssuedSession, TokenSignIn};
use sha2::{Digest, Sha256};

use crate::access::accounts::{identities_of, identity_key};
use crate::access::audit::{attribute_to, new_event, record_bounded};
use crate::access::authentication::authenticate;
use crate::command::{Context, TokenHash};
use crate::limits::{
    AUDIT_CROSS_TENANT_KEPT_MAX, CREDENTIAL_GRACE, CREDENTIALS_PER_USER_MAX, GROUPS_PER_TENANT_MAX,
};
use crate::rows::refusal::{OpResult, refuse};
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::credentials::{
    Credential, CredentialRow, LastSignInRow, credential, credentials, last_sign_in,
};
use crate::schema::keys::{self, Key};
use crate::schema::principals::{PrincipalRow, principal};
use crate::schema::values::{Answer, Row, TokenRow};

pub use crate::schema::credentials::SINCE;

/// The credential that a token needs.
pub(super) struct Wanted {
    key: Key,
    auth: TokenRow,
    pub row: CredentialRow,
}

impl Wanted {
    /// `parent` is the sign-in token of the user `auth`.
    pub fn new(
        auth: &TokenRow,
        parent: TokenHash,
        groups: &BTreeSet<PrincipalId>,
        last: &LastSignInRow,
        request: &TokenSignIn,
    ) -> Self {
        let TokenSignIn { outlives_token, until_ms, .. } = *request;
        // A removal has narrowed the earlier credential for these groups, so later tokens need another.
        let removed_ms =
            last.removals.iter().filter(|(group, _)| groups.contains(group)).map(|(_, ms)| *ms).max();
        // Bearer tokens contain no NUL.
        let mut hasher = Sha256::new().chain_update(b"credential\0").chain_update(parent.0);
        hasher.update([u8::from(outlives_token)]);
        hasher.update(removed_ms.unwrap_or_default().to_be_bytes());
        groups.iter().for_each(|group| hasher.update(group.as_bytes()));
        let token = TokenHash(hasher.finalize().into());
        let id = token.0.first_chunk().copied().unwrap_or_default();
        Self {
            key: credential(auth.tenant, auth.principal, &id),
            auth: TokenRow { credential: Some(Credential { id, parent }), ..*auth },
            row: CredentialRow {
                token,
                groups: groups.iter().copied().collect(),
                outlives_token,
                since_ms: 0,
                until_ms,
            },
        }
    }

    /// Whether the credential exists, and lasts long enough.
    pub fn is_stored(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        Ok(read::<CredentialRow>(rows, &self.key)?.is_some_and(|old| old.until_ms >= self.row.until_ms))
    }

    pub fn store(self, context: &mut Context<'_, '_>) -> OpResult<()> {
        let now_ms = context.timestamp_ms();
        let row = match context.read::<CredentialRow>(&self.key)? {
            Some(old) => CredentialRow {
                since_ms: if old.until_ms < now_ms { now_ms } else { old.since_ms },
                until_ms: old.until_ms.max(self.row.until_ms),
                ..old
            },
            None => {
                make_space(context, &self.auth)?;
                context.batch.put(keys::token(&self.row.token), &self.auth);
                CredentialRow { since_ms: now_ms, ..self.row }
            }
        };
        context.batch.put(self.key, &row);
        Ok(())
    }
}

fn stored(
    rows: &dyn Rows,
    tenant: TenantId,
    user: Option<PrincipalId>,
    max: usize,
) -> Result<Vec<(Key, CredentialRow)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(&credentials(tenant, user), Order::Forward, &mut |key, value| {
        found.push((key.to_vec(), CredentialRow::decode(value)?));
        Ok(if found.len() < max { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(found)
}

fn remove(context: &mut Context<'_, '_>, key: Key, row: &CredentialRow) {
    context.batch.remove(keys::token(&row.token));
    context.batch.remove(key);
}

/// Removes the user's expired credentials, and checks that it may have one more.
fn make_space(context: &mut Context<'_, '_>, auth: &TokenRow) -> OpResult<()> {
    let mut unexpired = 0;
    for (key, row) in stored(context.batch, auth.tenant, Some(auth.principal), CREDENTIALS_PER_USER_MAX)? {
        // A transfer may continue after its token has expired.
        if row.until_ms.saturating_add(CREDENTIAL_GRACE.as_millis() as u64) < context.log_ms {
            remove(context, key, &row);
        } else {
            unexpired += 1;
        }
    }
    if unexpired == CREDENTIALS_PER_USER_MAX {
        let text = format!(
            "the subject's tokens have had {CREDENTIALS_PER_USER_MAX} different sets of groups; wait until some \
             have expired, or delete its user"
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(())
}

/// Takes a group from the user's credentials, and from all tokens issued so far. Returns whether a credential had it.
pub(super) fn remove_group(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    user: PrincipalId,
    group: PrincipalId,
) -> Result<bool, RowsError> {
    if context.version < SINCE || identities_of(context.batch, tenant, Some(user))?.is_empty() {
        return Ok(false);
    }
    let mut last: LastSignInRow = context.read(&last_sign_in(tenant, user))?.unwrap_or_default();
    last.removals.retain(|(removed, _)| *removed != group);
    // The issuer's clock may be ahead.
    last.removals.insert(0, (group, context.timestamp_ms().max(last.issued_ms)));
    last.removals.truncate(GROUPS_PER_TENANT_MAX);
    context.batch.put(last_sign_in(tenant, user), &last);
    let mut was_member = false;
    for (key, mut row) in stored(context.batch, tenant, Some(user), CREDENTIALS_PER_USER_MAX)? {
        if let Ok(index) = row.groups.binary_search(&group) {
            row.groups.remove(index);
            context.batch.put(key, &row);
            was_member = true;
        }
    }
    if was_member && let Some(row) = context.read::<PrincipalRow>(&principal(tenant, user))? {
        // Cached permission decisions depend on this row, but not on credentials, which every renewal rewrites.
        context.batch.put(principal(tenant, user), &row);
    }
    Ok(was_member)
}

pub(super) fn on_user_deleted(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    user: PrincipalId,
) -> Result<(), RowsError> {
    if context.exists(&last_sign_in(tenant, user))? {
        context.batch.remove(last_sign_in(tenant, user));
        clear(context, tenant, Some(user), CREDENTIALS_PER_USER_MAX)?;
    }
    Ok(())
}

/// Removes up to `max` credentials of a user or tenant, and returns their number.
pub(super) fn clear(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    user: Option<PrincipalId>,
    max: usize,
) -> Result<usize, RowsError> {
    let found = stored(context.batch, tenant, user, max)?;
    let count = found.len();
    found.into_iter().for_each(|(key, row)| remove(context, key, &row));
    Ok(count)
}

/// Checks that the user of an external identity has recently presented a new token. A key always passes.
///
/// # Errors
/// Those of [`authenticate`]; `unauthenticated`.
pub fn check_sign_in(rows: &dyn Rows, token: &TokenHash, idle_ms_max: u64) -> OpResult<()> {
    let auth = authenticate(rows, token)?;
    if auth.user.is_none() {
        return Ok(());
    }
    let token = auth.credential.map_or(*token, |credential| credential.parent);
    let mut identities =
        identities_of(rows, auth.tenant, Some(auth.principal))?.into_iter().map(|(_, row)| row);
    let Some(identity) = identities.find(|row| identity_key(row).secrets().any(|(own, _)| *own == token))
    else {
        return Ok(());
    };
    let last: LastSignInRow = read(rows, &last_sign_in(auth.tenant, auth.principal))?.unwrap_or_default();
    if rows.clock_ms().saturating_sub(last.seen_ms.max(identity.created_ms)) > idle_ms_max {
        return refuse(ErrorCode::Unauthenticated, "the link's creator has not signed in for too long");
    }
    Ok(())
}

/// Audits the issuing of temporary S3 credentials.
pub(crate) fn record_session(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    session: &IssuedSession,
) -> OpResult<Answer> {
    let limit = if session.has_policy { ", with a session policy" } else { "" };
    let detail = format!(
        "temporary S3 credentials until {}{limit}, session {}",
        rfc3339(session.expires_ms),
        session.name
    );
    // Old logs must replay to the same records, which had no stream or action of their own.
    let event = Event { detail, ..new_event(Action::CreateKey, session.access_key_id.clone()) };
    let (chain, event) = attribute_to(context, Some(auth), auth.tenant, event);
    // A catalog may ask for each query, and must not displace the records of access changes.
    record_bounded(
        context,
        Chain { stream: Stream::CrossTenantReads, ..chain },
        event,
        AUDIT_CROSS_TENANT_KEPT_MAX,
    )?;
    Ok(Answer::Done)
}
