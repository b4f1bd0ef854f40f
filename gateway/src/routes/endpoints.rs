//! The gateway's settings that a manager needs to set up a user's clients and sign-in.

use std::sync::Arc;

use hay_api as api;
use http::StatusCode;

use super::table::{AccessLevel, Operation, handler};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/endpoints", "getEndpoints", AccessLevel::Manager)
            .handler(handler!(call => show(call.app, &call.caller)))
            .json_response::<api::Endpoints>(200)
            .summary("Returns this gateway's S3 endpoint and OpenID Connect issuers."),
    ]
}

async fn show(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, HttpError> {
    app.manager(caller).await?;
    let endpoints = api::Endpoints {
        s3_url: app.config.s3.public_url.clone(),
        s3_port: app.config.s3.port,
        s3_https: app.config.certificate.is_some(),
        oidc_issuers: app.credentials.issuers.names().map(str::to_owned).collect(),
    };
    Ok(reply::json(StatusCode::OK, &endpoints))
}
