//! Routes for the fence of a mirror's target.

use hay_api as api;
use hay_cluster_client::filer::Action;
use hay_cluster_client::filer::mirror_fences::{ChangeFence, FenceOp, FenceRole, FenceSettings, MirrorFence};
use hay_cluster_client::filer::requests::MirrorFenceAt;
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::policy_path::open_for_policy;
use super::table::{AccessLevel, Call, Operation, Parameter, handler};
use super::tree;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::json;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;

const ROUTE: &str = "/api/nfs/fence";
const PATH: Parameter = Parameter::text("path", "A directory, or the root of a tree.").required();

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get(ROUTE, "getFence", AccessLevel::Viewer)
            .handler(handler!(call => show(call)))
            .json_response::<api::FenceStatus>(200)
            .summary("Returns the fence of exactly this directory.")
            .query([PATH]),
        Operation::put(ROUTE, "setFence", AccessLevel::Owner)
            .handler(handler!(call => set(call)))
            .json_body::<api::SetFenceRequest>()
            .empty_response(204)
            .summary("Sets, changes or releases the fence that limits who may write a directory.")
            .query([PATH])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed, ErrorCode::TooLarge]),
        Operation::post("/api/nfs/fence/claim", "claimFence", AccessLevel::Editor)
            .handler(handler!(call => claim(call)))
            .json_body::<api::ClaimFenceRequest>()
            .empty_response(204)
            .summary("Makes a run of a mirror the only writer. Needs the fence's user or an owner.")
            .query([PATH])
            .errors([ErrorCode::PreconditionFailed, ErrorCode::TooLarge]),
    ]
}

fn directory(query: Option<&str>) -> Result<TreePath, Failure> {
    let query = Query::parse(query)?;
    let path =
        query.required("path", "parameter \"path\" is missing; name a directory, such as /datasets")?;
    let path = TreePath::parse_unencoded(path)?;
    if path.is_address() {
        let message = "snapshots, versions and the trash have no fence; name a directory";
        return Err(Failure::new(ErrorCode::InvalidPath, message));
    }
    Ok(path.into_directory())
}

async fn show(call: Call<'_>) -> Result<Reply, HttpError> {
    let (path, caller) = tree::open(call.app, call.caller, directory(call.query())?).await?;
    let fence = call.app.deps.filer.call(token(&caller), MirrorFenceAt { path: path.into_string() }).await?;
    Ok(reply::json(StatusCode::OK, &api::FenceStatus { fence: fence.map(to_json) }))
}

async fn set(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let path = directory(request.head.uri.query())?;
    let api::SetFenceRequest { fence, if_revision } = json::read(request.body).await?;
    commit(app, caller, path, FenceOp::Set { settings: fence.map(from_json), if_revision }).await
}

async fn claim(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let path = directory(request.head.uri.query())?;
    let api::ClaimFenceRequest { revision, source, run } = json::read(request.body).await?;
    commit(app, caller, path, FenceOp::Claim { revision, source, run }).await
}

async fn commit(app: &App, caller: Authenticated, path: TreePath, op: FenceOp) -> Result<Reply, HttpError> {
    let (path, caller) = open_for_policy(app, caller, path).await?;
    let change = Box::new(ChangeFence { path: path.into_string(), op });
    app.deps.filer.commit(token(&caller), Action::MirrorFence(change)).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

fn from_json(settings: api::FenceSettings) -> FenceSettings {
    let api::FenceSettings { role, id, user, source, include, exclude } = settings;
    let role = match role {
        api::FenceRole::Protecting => FenceRole::Protecting,
        api::FenceRole::Protected => FenceRole::Protected,
        api::FenceRole::Promoting => FenceRole::Promoting,
        api::FenceRole::Promoted => FenceRole::Promoted,
        api::FenceRole::Returning => FenceRole::Returning,
        api::FenceRole::Demoted => FenceRole::Demoted,
        api::FenceRole::Restoring => FenceRole::Restoring,
    };
    FenceSettings { role, id, user, source, include, exclude }
}

fn to_json(fence: MirrorFence) -> api::Fence {
    let FenceSettings { role, id, user, source, include, exclude } = fence.settings;
    let role = match role {
        FenceRole::Protecting => api::FenceRole::Protecting,
        FenceRole::Protected => api::FenceRole::Protected,
        FenceRole::Promoting => api::FenceRole::Promoting,
        FenceRole::Promoted => api::FenceRole::Promoted,
        FenceRole::Returning => api::FenceRole::Returning,
        FenceRole::Demoted => api::FenceRole::Demoted,
        FenceRole::Restoring => api::FenceRole::Restoring,
    };
    api::Fence {
        settings: api::FenceSettings { role, id, user, source, include, exclude },
        revision: fence.revision,
        run: fence.holder.map(|run| run.number),
    }
}
