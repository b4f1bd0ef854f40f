//! Routes for the fence of a mirror's target.

use hay_api as api;
use hay_cluster_client::filer::Action;
use hay_cluster_client::filer::mirror_fences::{ChangeFence, FenceOp, FenceRole, FenceSettings, MirrorFence};
use hay_cluster_client::filer::requests::MirrorFenceAt;
use hay_common::error::{ErrorCode, Failure};

use super::call::Call;
use super::policy_path::open_for_policy;
use super::table::{Operation, serve};
use super::tree;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_FENCE, show(call)),
        serve!(SET_FENCE, set(call, body)),
        serve!(CLAIM_FENCE, claim(call, body)),
    ]
}

fn directory(query: &Query) -> Result<TreePath, Failure> {
    let path = TreePath::parse_unencoded(query.text(api::PATH))?;
    if path.is_address() {
        let message = "snapshots, versions and the trash have no fence; name a directory";
        return Err(Failure::new(ErrorCode::InvalidPath, message));
    }
    Ok(path.into_directory())
}

async fn show(call: Call<'_>) -> Result<api::FenceStatus, HttpError> {
    let (path, caller) = tree::open(call.app, call.caller, directory(call.query)?).await?;
    let fence = call.app.deps.filer.call(token(&caller), MirrorFenceAt { path: path.into_string() }).await?;
    Ok(api::FenceStatus { fence: fence.map(to_json) })
}

async fn set(call: Call<'_>, body: api::SetFenceRequest) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let path = directory(call.query)?;
    let api::SetFenceRequest { fence, if_revision } = body;
    commit(app, caller, path, FenceOp::Set { settings: fence.map(from_json), if_revision }).await
}

async fn claim(call: Call<'_>, body: api::ClaimFenceRequest) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let path = directory(call.query)?;
    let api::ClaimFenceRequest { revision, source, run } = body;
    commit(app, caller, path, FenceOp::Claim { revision, source, run }).await
}

async fn commit(app: &App, caller: Authenticated, path: TreePath, op: FenceOp) -> Result<(), HttpError> {
    let (path, caller) = open_for_policy(app, caller, path).await?;
    let change = Box::new(ChangeFence { path: path.into_string(), op });
    app.deps.filer.commit(token(&caller), Action::MirrorFence(change)).await?;
    Ok(())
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
