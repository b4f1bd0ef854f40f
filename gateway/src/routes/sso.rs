//! The routes of single sign-on. They take no body, because the gateway never waits for an anonymous client.

use std::sync::Arc;

use hay_api as api;
use hay_common::error::ErrorCode;
use http::StatusCode;
use http::request::Parts;

use super::table::{AccessLevel, Handler, Operation, Parameter};
use crate::app::{App, Lifetime};
use crate::identity::auth::bearer_token;
use crate::identity::oidc::{Redeemed, Sso};
use crate::limits::STATUS_TIMEOUT;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/sso", "getSso", AccessLevel::Public)
            .handler(Handler::Public(|app, _| Box::pin(async { Ok(status(app)) })))
            .json_response::<api::SsoStatus>(200)
            .summary("Reports whether single sign-on is configured."),
        Operation::post("/api/nfs/sso/start", "startSso", AccessLevel::Public)
            .handler(Handler::Public(|app, head| Box::pin(start(app, head))))
            .json_response::<api::SsoStart>(200)
            .summary("Begins a sign-in at the issuer.")
            .query([
                Parameter::text("redirect_uri", "An address that is registered with the issuer.").required(),
                Parameter::number(
                    "port",
                    1,
                    u16::MAX.into(),
                    "The loopback port on which `hay login` waits.",
                ),
            ])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/sso/token", "redeemSsoTicket", AccessLevel::Public)
            .handler(Handler::Public(|app, head| Box::pin(token(app, head))))
            .json_response::<api::SsoToken>(200)
            .summary("Completes or renews a sign-in. Send the latest ticket as the bearer token.")
            .query([Parameter::text("code", "The code from the issuer's redirect. Omit it to renew.")])
            .errors([ErrorCode::Unauthenticated, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/sso/logout", "revokeSsoTicket", AccessLevel::Public)
            .handler(Handler::Public(|app, head| Box::pin(logout(app, head))))
            .json_response::<api::SsoLogout>(200)
            .summary("Ends the renewal of a sign-in. Send the latest ticket as the bearer token.")
            .errors([ErrorCode::Unauthenticated, ErrorCode::PreconditionFailed]),
    ]
}

fn status(app: &App) -> Reply {
    reply::json(
        StatusCode::OK,
        &api::SsoStatus { issuer: app.credentials.sso.as_ref().map(|sso| sso.issuer().to_owned()) },
    )
}

fn configured(app: &App) -> Result<&Arc<Sso>, HttpError> {
    let text = "single sign-on is not configured; start the gateways with --sso-issuer and --sso-client-id";
    app.credentials.sso.as_ref().ok_or_else(|| HttpError::new(ErrorCode::PreconditionFailed, text))
}

async fn start(app: &App, head: &Parts) -> Result<Reply, HttpError> {
    let (sso, query) = (configured(app)?, Query::parse(head.uri.query())?);
    let redirect_uri = query.required("redirect_uri", "the parameter `redirect_uri` is required")?;
    let port = query.text("port").map(|_| query.count("port", 1, u16::MAX.into())).transpose()?;
    Ok(reply::json(StatusCode::OK, &sso.start(redirect_uri, port).await?))
}

async fn token(app: &App, head: &Parts) -> Result<Reply, HttpError> {
    let (sso, query) = (configured(app)?, Query::parse(head.uri.query())?);
    let Redeemed { token, verified, former_user } =
        sso.redeem(&app.credentials.issuers, bearer_token(&head.headers)?, query.text("code")).await?;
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
    Ok(reply::json(StatusCode::OK, &token?))
}

async fn logout(app: &App, head: &Parts) -> Result<Reply, HttpError> {
    let revoked = configured(app)?.revoke(bearer_token(&head.headers)?).await?;
    Ok(reply::json(StatusCode::OK, &api::SsoLogout { revoked }))
}
