//! The gateway's settings that a manager needs to set up a user's clients and sign-in.

use hay_api as api;

use super::call::Call;
use super::table::{Operation, serve};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_ENDPOINTS, show(call))]
}

async fn show(Call { app, caller, .. }: Call<'_>) -> Result<api::Endpoints, HttpError> {
    app.manager(&caller).await?;
    Ok(api::Endpoints {
        s3_url: app.config.s3.public_url.clone(),
        s3_port: app.config.s3.port,
        s3_https: app.config.certificate.is_some(),
        oidc_issuers: app.credentials.issuers.names().map(str::to_owned).collect(),
    })
}
