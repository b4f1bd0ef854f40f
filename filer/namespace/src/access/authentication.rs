//! Identifies the caller from the hash of its bearer token, and checks its role.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use crate::command::TokenHash;
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Rows, read, refuse};
use crate::schema::keys;
use crate::schema::values::{Access, TokenRow};

/// Returns the principal that a token identifies.
///
/// # Errors
/// `unauthenticated` if the token is unknown or has expired; `forbidden` if its tenant is suspended or its
/// user or key is disabled, or if the key has a policy, which only S3 requests evaluate.
pub fn authenticate(rows: &dyn Rows, token: &TokenHash) -> OpResult<TokenRow> {
    let auth = authenticate_signer(rows, token)?;
    if auth.policy.is_some() {
        let text = "the key has a policy, so it only signs S3 requests; use a key without a policy";
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(auth)
}

/// Like [`authenticate`], but admits a key that has a policy. The caller must apply that policy, or grant nothing.
pub(crate) fn authenticate_signer(rows: &dyn Rows, token: &TokenHash) -> OpResult<TokenRow> {
    let auth = known_token(rows, token)?;
    if let Some(end) = auth.ends_ms
        && end <= log_time(rows)?.max(rows.clock_ms())
    {
        let text = "the key has expired, or this secret was replaced by a rotation; ask for a new one";
        return refuse(ErrorCode::Unauthenticated, text);
    }
    if auth.is_suspended {
        let text = "the tenant is suspended; its keys are disabled until a cluster administrator resumes it";
        return refuse(ErrorCode::Forbidden, text);
    }
    if auth.is_disabled {
        return refuse(ErrorCode::Forbidden, "the user is disabled; a manager can run `hay user enable`");
    }
    if auth.is_key_disabled {
        let text = "the key is disabled; a manager or an administrator can run `hay key enable`";
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(auth)
}

/// Checks a token for a gateway that refuses privileged credentials. The key's state does not count, because it
/// may change before the request is served.
///
/// # Errors
/// `unauthenticated` if the token is unknown; `forbidden` if it is an administrator's or a provisioner's.
pub fn refuse_privileged(rows: &dyn Rows, token: &TokenHash) -> OpResult<()> {
    let auth = known_token(rows, token)?;
    if auth.administrator || auth.provisioner {
        let text = "this gateway refuses the credentials of administrators and provisioners; use a tenant's key, \
                    or a gateway without --refuse-privileged";
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(())
}

fn known_token(rows: &dyn Rows, token: &TokenHash) -> OpResult<TokenRow> {
    match token_row(rows, token)? {
        Some(auth) => Ok(auth),
        None => {
            refuse(ErrorCode::Unauthenticated, "the bearer token is invalid; it is unknown or was revoked")
        }
    }
}

/// A credential has the present state of its identity.
fn token_row(rows: &dyn Rows, token: &TokenHash) -> OpResult<Option<TokenRow>> {
    let row = read::<TokenRow>(rows, &keys::token(token))?;
    let Some(credential) = row.and_then(|row| row.credential) else { return Ok(row) };
    let parent = read::<TokenRow>(rows, &keys::token(&credential.parent))?;
    Ok(parent.map(|parent| TokenRow { credential: Some(credential), ..parent }))
}

/// Fails with `forbidden` unless the principal has write access.
pub(crate) fn require_write(auth: &TokenRow) -> OpResult<()> {
    match auth.access {
        Access::Write => Ok(()),
        Access::Read => {
            refuse(ErrorCode::Forbidden, format!("principal {} has read-only access", auth.principal))
        }
    }
}

/// Fails with `forbidden` for a user who does not manage the tenant. Guards tenant-wide queries and actions.
pub(crate) fn require_tenant_access(auth: &TokenRow) -> OpResult<()> {
    match auth.is_ordinary_user() {
        false => Ok(()),
        true => refuse(
            ErrorCode::Forbidden,
            "this operation requires a tenant manager or one of the tenant's own keys",
        ),
    }
}

/// Checks that the caller may manage the tenant's users.
///
/// # Errors
/// `forbidden`, whether or not the tenant exists.
pub(crate) fn require_manager(auth: &TokenRow, tenant: TenantId) -> OpResult<()> {
    match auth.manages(tenant) {
        true => Ok(()),
        false => refuse(
            ErrorCode::Forbidden,
            "this operation requires a cluster administrator or a manager of the tenant",
        ),
    }
}

/// Fails with `forbidden` unless the principal is a cluster administrator.
pub(crate) fn require_administrator(auth: &TokenRow) -> OpResult<()> {
    match auth.administrator {
        true => Ok(()),
        false => refuse(ErrorCode::Forbidden, "this operation requires a cluster administrator"),
    }
}
