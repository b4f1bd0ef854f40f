//! Routes for the link policy of a tenant or a shared namespace.

use hay_api as api;
use hay_cluster_client::filer::requests::LinkAllowanceAt;
use hay_cluster_client::filer::{Change, LinkCreators, Whoami};
use hay_common::error::ErrorCode;

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::PUBLIC_LINK_TTL_MAX;
use crate::message::reply::HttpError;
use crate::routes::call::Call;
use crate::routes::policy_path::open_for_policy;
use crate::routes::table::{Operation, serve};
use crate::routes::tree;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_LINK_POLICY, show(call)), serve!(SET_LINK_POLICY, set(call, identity, body))]
}

async fn show(call: Call<'_>) -> Result<api::LinkPolicy, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, caller) = tree::open(app, caller, call.selected_path()?).await?;
    describe(app, &caller, path.as_str()).await
}

async fn set(
    call: Call<'_>,
    identity: Whoami,
    params: api::LinkPolicyChange,
) -> Result<api::LinkPolicy, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, in_tree) = open_for_policy(app, caller, call.selected_path()?).await?;
    if !path.is_root() {
        let text = "a link policy applies to a whole tree; use the path /, /shared/NAME or /tenant:NAME";
        return Err(HttpError::new(ErrorCode::InvalidPath, text));
    }
    let max_s = PUBLIC_LINK_TTL_MAX.as_secs();
    if params.max_lifetime.is_some_and(|seconds| !(1..=max_s).contains(&seconds)) {
        let text = format!("the maximum lifetime of links must be 1 second to {} days", max_s / 86_400);
        return Err(HttpError::new(ErrorCode::InvalidArgument, text));
    }
    let change = Change::SetLinkPolicy {
        tenant: in_tree.tree().unwrap_or(identity.principal.tenant),
        creators: params.creators.map(creators_from_json),
        lifetime_s_max: params.max_lifetime,
    };
    app.deps.filer.administer(token(&caller), change, None).await?;
    describe(app, &in_tree, "").await
}

async fn describe(app: &App, caller: &Authenticated, path: &str) -> Result<api::LinkPolicy, HttpError> {
    let allowed = app.deps.filer.call(token(caller), LinkAllowanceAt { path: path.to_owned() }).await?;
    let max_lifetime = allowed.policy.lifetime_s_max.unwrap_or(PUBLIC_LINK_TTL_MAX.as_secs());
    Ok(api::LinkPolicy {
        creators: creators_json(allowed.policy.creators),
        max_lifetime,
        may_create: allowed.may_create,
    })
}

fn creators_json(creators: LinkCreators) -> api::LinkCreators {
    match creators {
        LinkCreators::Default => api::LinkCreators::Default,
        LinkCreators::Viewers => api::LinkCreators::Viewers,
        LinkCreators::Editors => api::LinkCreators::Editors,
        LinkCreators::Owners => api::LinkCreators::Owners,
        LinkCreators::Managers => api::LinkCreators::Managers,
        LinkCreators::Nobody => api::LinkCreators::Nobody,
    }
}

fn creators_from_json(creators: api::LinkCreators) -> LinkCreators {
    match creators {
        api::LinkCreators::Default => LinkCreators::Default,
        api::LinkCreators::Viewers => LinkCreators::Viewers,
        api::LinkCreators::Editors => LinkCreators::Editors,
        api::LinkCreators::Owners => LinkCreators::Owners,
        api::LinkCreators::Managers => LinkCreators::Managers,
        _ => LinkCreators::Nobody,
    }
}
