//! Routes for the link policy of a tenant or a shared namespace.

use hay_api as api;
use hay_cluster_client::filer::requests::LinkAllowanceAt;
use hay_cluster_client::filer::{Change, LinkCreators};
use hay_common::error::ErrorCode;
use http::StatusCode;

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::PUBLIC_LINK_TTL_MAX;
use crate::message::json;
use crate::message::reply::{self, HttpError, Reply};
use crate::routes::policy_path::open_for_policy;
use crate::routes::table::{AccessLevel, Call, Operation, Parameter, handler};
use crate::routes::tree;
use crate::routes::undo::selected_path;

const ROUTE: &str = "/api/nfs/public-link-policy";

pub(super) fn operations() -> [Operation; 2] {
    [
        Operation::get(ROUTE, "getLinkPolicy", AccessLevel::Authenticated)
            .handler(handler!(call => show(call)))
            .json_response::<api::LinkPolicy>(200)
            .summary("Returns who may create public links to the files of a tree, and for how long.")
            .query([Parameter::text("path", "Any path in the tree. Default: `/`.")])
            .errors([ErrorCode::NotFound, ErrorCode::InvalidPath]),
        Operation::put(ROUTE, "setLinkPolicy", AccessLevel::TenantWriter)
            .handler(handler!(call => set(call)))
            .json_body::<api::LinkPolicyChange>()
            .json_response::<api::LinkPolicy>(200)
            .summary("Changes the link policy of a tree. Existing links stop working while it forbids them.")
            .query([Parameter::text("path", "`/` (the default), `/shared/NAME` or `/tenant:NAME`.")])
            .errors([ErrorCode::NotFound, ErrorCode::InvalidPath]),
    ]
}

async fn show(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let (path, caller) = tree::open(app, caller, selected_path(&request.head)?).await?;
    describe(app, &caller, path.as_str()).await
}

async fn set(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let home = app.whoami(&caller).await?.principal.tenant;
    let (path, in_tree) = open_for_policy(app, caller, selected_path(&request.head)?).await?;
    if !path.is_root() {
        let text = "a link policy applies to a whole tree; use the path /, /shared/NAME or /tenant:NAME";
        return Err(HttpError::new(ErrorCode::InvalidPath, text));
    }
    let params: api::LinkPolicyChange = json::read(request.body).await?;
    let max_s = PUBLIC_LINK_TTL_MAX.as_secs();
    if params.max_lifetime.is_some_and(|seconds| !(1..=max_s).contains(&seconds)) {
        let text = format!("the maximum lifetime of links must be 1 second to {} days", max_s / 86_400);
        return Err(HttpError::new(ErrorCode::InvalidArgument, text));
    }
    let change = Change::SetLinkPolicy {
        tenant: in_tree.tree().unwrap_or(home),
        creators: params.creators.map(creators_from_json),
        lifetime_s_max: params.max_lifetime,
    };
    app.deps.filer.administer(token(&caller), change, None).await?;
    describe(app, &in_tree, "").await
}

async fn describe(app: &App, caller: &Authenticated, path: &str) -> Result<Reply, HttpError> {
    let allowed = app.deps.filer.call(token(caller), LinkAllowanceAt { path: path.to_owned() }).await?;
    let max_lifetime = allowed.policy.lifetime_s_max.unwrap_or(PUBLIC_LINK_TTL_MAX.as_secs());
    let body = api::LinkPolicy {
        creators: creators_json(allowed.policy.creators),
        max_lifetime,
        may_create: allowed.may_create,
    };
    Ok(reply::json(StatusCode::OK, &body))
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
