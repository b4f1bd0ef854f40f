//! Administrative routes that start work on the off-site copy. The leading filer does that work in the background.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{OffsiteReply, OffsiteRequest};
use hay_common::error::{ErrorCode, Failure};

use super::call::Call;
use super::table::{Operation, serve};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(REQUEST_OFFSITE_POINT, start(call, OffsiteRequest::Point)),
        serve!(AUDIT_OFFSITE, start(call, OffsiteRequest::Audit)),
        serve!(END_OFFSITE, start(call, OffsiteRequest::End)),
        serve!(HEAL_FROM_OFFSITE, healing(call, OffsiteRequest::Heal)),
        serve!(GET_OFFSITE_HEALING, healing(call, OffsiteRequest::Progress)),
    ]
}

async fn send(
    app: &Arc<App>,
    caller: &Authenticated,
    request: OffsiteRequest,
) -> Result<OffsiteReply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    if request != OffsiteRequest::Progress {
        tracing::info!(by = %admin_id, ?request, "off-site work requested");
    }
    Ok(app.deps.filer.call(token(caller), request).await?)
}

async fn start(call: Call<'_>, request: OffsiteRequest) -> Result<api::OffsiteRequested, HttpError> {
    let mut requested = api::OffsiteRequested::default();
    requested.time_ms = send(call.app, &call.caller, request).await?.time_ms;
    Ok(requested)
}

async fn healing(call: Call<'_>, request: OffsiteRequest) -> Result<api::OffsiteHealing, HttpError> {
    let Some(progress) = send(call.app, &call.caller, request).await?.healing else {
        let text = "the leading filer has begun no healing; start it with `hay offsite heal`";
        return Err(Failure::new(ErrorCode::NotFound, text).into());
    };
    let mut healing = api::OffsiteHealing::default();
    healing.finished = progress.is_finished;
    healing.healed = progress.healed;
    healing.healed_bytes = progress.healed_bytes;
    healing.missing = progress.missing;
    healing.problem = progress.problem;
    Ok(healing)
}
