//! Exchanges MinIO's root credentials for a temporary token, in the drop-in mode.

use hay_api as api;
use hay_cluster_client::filer::SecretHash;
use hay_common::error::ErrorCode;
use hay_common::limits::ISSUED_TOKEN_TTL_MAX;
use hay_s3::access_key::AccessKey;
use http::request::Parts;

use super::table::{Operation, serve_public};
use crate::admission::current_sender;
use crate::app::App;
use crate::identity::auth::{Authenticated, basic_credentials};
use crate::identity::root_key::digest;
use crate::message::reply::HttpError;
use crate::message::request::query::Query;

/// Guesses wait in the same queues as those at a public link's password, under this id.
const GUESS_QUEUE_ID: u64 = 0;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve_public!(GET_ROOT_SIGN_IN, status), serve_public!(SIGN_IN_AS_ROOT, sign_in)]
}

async fn status(app: &App, _: &Parts, _: &Query) -> Result<api::RootSignInStatus, HttpError> {
    Ok(api::RootSignInStatus { enabled: app.config.s3.root_key.is_some() })
}

async fn sign_in(app: &App, head: &Parts, _: &Query) -> Result<api::RootToken, HttpError> {
    let Some(root) = &app.config.s3.root_key else {
        let text = "root credentials work only in the drop-in mode for MinIO; sign in with a token";
        return Err(HttpError::new(ErrorCode::PreconditionFailed, text));
    };
    let Some((id, secret)) = basic_credentials(&head.headers) else {
        let text = "send the root credentials with HTTP Basic authentication, as in `curl -u USER`";
        return Err(HttpError::new(ErrorCode::Unauthenticated, text));
    };
    let given = digest(&AccessKey { id, secret });
    let expected = SecretHash(digest(&root.credentials));
    let peer = current_sender();
    let guess = hex::encode(given);
    if !app.link_guesses.verify(GUESS_QUEUE_ID, peer, None, expected, &guess, async { Ok(given) }).await? {
        let text = "the user or password is wrong; use those of MINIO_ROOT_USER and MINIO_ROOT_PASSWORD";
        return Err(HttpError::new(ErrorCode::Unauthenticated, text));
    }
    let _permit = app.admission.request_permit().await?;
    // The stored key may have been disabled or revoked.
    let identity = app.whoami(&Authenticated::from_signature(root.token.0)).await?;
    let expires_ms = app.deps.clock.wall_ms() + ISSUED_TOKEN_TTL_MAX.as_secs() * 1_000;
    let token = app.credentials.tokens.issue(root.token.0, expires_ms, app.deps.random.as_ref());
    tracing::info!(to = %identity.principal.id, "temporary token issued for the root credentials");
    let expires_at = api::Timestamp::from_unix_ms(expires_ms);
    Ok(api::RootToken { token, expires_at, warning: root.warning().map(str::to_owned) })
}
