//! Administrative routes that start work on the off-site copy. The leading filer does that work in the background.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{OffsiteReply, OffsiteRequest};
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::table::{AccessLevel, Operation, handler};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/offsite/point", "requestOffsitePoint", AccessLevel::Administrator)
            .handler(handler!(call => start(call.app, &call.caller, OffsiteRequest::Point)))
            .json_response::<api::OffsiteRequested>(200)
            .summary("Starts to publish a recovery point. The cluster's status shows when it is complete.")
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/offsite/audit", "auditOffsite", AccessLevel::Administrator)
            .handler(handler!(call => start(call.app, &call.caller, OffsiteRequest::Audit)))
            .json_response::<api::OffsiteRequested>(200)
            .summary("Starts to read the entire off-site copy, and to ship again what is damaged.")
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/offsite/end", "endOffsite", AccessLevel::Administrator)
            .handler(handler!(call => start(call.app, &call.caller, OffsiteRequest::End)))
            .json_response::<api::OffsiteRequested>(200)
            .summary("Ends an off-site copy whose setting was removed. The bucket is not changed.")
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/offsite/heal", "healFromOffsite", AccessLevel::Administrator)
            .handler(handler!(call => healing(call.app, &call.caller, OffsiteRequest::Heal)))
            .json_response::<api::OffsiteHealing>(200)
            .summary("Starts to heal lost contents from the off-site copy, unless that is in progress.")
            .errors([ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/offsite/heal", "getOffsiteHealing", AccessLevel::Administrator)
            .handler(handler!(call => healing(call.app, &call.caller, OffsiteRequest::Progress)))
            .json_response::<api::OffsiteHealing>(200)
            .summary("Returns the progress of the latest healing.")
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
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

async fn start(app: &Arc<App>, caller: &Authenticated, request: OffsiteRequest) -> Result<Reply, HttpError> {
    let mut requested = api::OffsiteRequested::default();
    requested.time_ms = send(app, caller, request).await?.time_ms;
    Ok(reply::json(StatusCode::OK, &requested))
}

async fn healing(
    app: &Arc<App>,
    caller: &Authenticated,
    request: OffsiteRequest,
) -> Result<Reply, HttpError> {
    let Some(progress) = send(app, caller, request).await?.healing else {
        let text = "the leading filer has begun no healing; start it with `hay offsite heal`";
        return Err(Failure::new(ErrorCode::NotFound, text).into());
    };
    let mut healing = api::OffsiteHealing::default();
    healing.finished = progress.is_finished;
    healing.healed = progress.healed;
    healing.healed_bytes = progress.healed_bytes;
    healing.missing = progress.missing;
    healing.problem = progress.problem;
    Ok(reply::json(StatusCode::OK, &healing))
}
