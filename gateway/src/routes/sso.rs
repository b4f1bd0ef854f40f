//! The routes of single sign-on. They take no body, because the gateway never waits for an anonymous client.

use std::sync::Arc;

use hay_api as api;
use hay_common::error::ErrorCode;
use http::request::Parts;

use super::table::{Operation, serve_public};
use crate::app::{App, Lifetime};
use crate::identity::auth::bearer_token;
use crate::identity::oidc::{Redeemed, Sso};
use crate::limits::STATUS_TIMEOUT;
use crate::message::reply::HttpError;
use crate::message::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_public!(GET_SSO, status),
        serve_public!(START_SSO, start),
        serve_public!(REDEEM_SSO_TICKET, token),
        serve_public!(REVOKE_SSO_TICKET, logout),
    ]
}

async fn status(app: &App, _: &Parts, _: &Query) -> Result<api::SsoStatus, HttpError> {
    Ok(api::SsoStatus { issuer: app.credentials.sso.as_ref().map(|sso| sso.issuer().to_owned()) })
}

fn configured(app: &App) -> Result<&Arc<Sso>, HttpError> {
    let text = "single sign-on is not configured; start the gateways with --sso-issuer and --sso-client-id";
    app.credentials.sso.as_ref().ok_or_else(|| HttpError::new(ErrorCode::PreconditionFailed, text))
}

async fn start(app: &App, _: &Parts, query: &Query) -> Result<api::SsoStart, HttpError> {
    let port = query.optional_number(api::LOOPBACK_PORT);
    Ok(configured(app)?.start(query.text(api::REDIRECT_URI), port).await?)
}

async fn token(app: &App, head: &Parts, query: &Query) -> Result<api::SsoToken, HttpError> {
    let sso = configured(app)?;
    let code = query.optional(api::SSO_CODE);
    let Redeemed { token, verified, former_user } =
        sso.redeem(&app.credentials.issuers, bearer_token(&head.headers)?, code).await?;
    // Records the time and the groups. The client needs its new ticket whatever happens, and its next request
    // reports a refusal.
    let rule = app.credentials.issuers.select_rule(&verified, None);
    let record = async {
        if let Some(user) = former_user {
            let _ = app.remove_groups(&verified, user).await;
        }
        app.sign_in(&verified, rule, Lifetime::Until(verified.expires_ms)).await
    };
    let _ = tokio::time::timeout(STATUS_TIMEOUT, record).await;
    Ok(token?)
}

async fn logout(app: &App, head: &Parts, _: &Query) -> Result<api::SsoLogout, HttpError> {
    let revoked = configured(app)?.revoke(bearer_token(&head.headers)?).await?;
    Ok(api::SsoLogout { revoked })
}
