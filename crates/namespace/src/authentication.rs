//! Identifies the caller from the hash of its bearer token.

use hay_common::error::ErrorCode;

use crate::command::TokenHash;
use crate::log_state::log_time;
use crate::refusal::{OpResult, refuse};
use crate::rows::{Rows, read};
use crate::schema::keys;
use crate::schema::values::{Access, TokenRow};

/// Returns the principal that a token identifies.
///
/// # Errors
/// `unauthenticated` if the token is unknown or has expired; `forbidden` if its tenant is suspended.
pub fn authenticate(rows: &dyn Rows, token: &TokenHash) -> OpResult<TokenRow> {
    let Some(auth) = read::<TokenRow>(rows, &keys::token(token))? else {
        return refuse(
            ErrorCode::Unauthenticated,
            "the bearer token is invalid; it is unknown or was revoked",
        );
    };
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
    Ok(auth)
}

/// Fails with `forbidden` unless the principal has write access.
pub(super) fn require_write(auth: &TokenRow) -> OpResult<()> {
    match auth.access {
        Access::Write => Ok(()),
        Access::Read => {
            refuse(ErrorCode::Forbidden, format!("principal {} has read-only access", auth.principal))
        }
    }
}
