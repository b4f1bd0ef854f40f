//! Routes for the per-directory chunking policy.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::requests::ChunkingAt;
use hay_cluster_client::filer::{Change, DirectoryPolicy, SetChunking};
use hay_common::chunking::Chunking;
use hay_common::error::ErrorCode;
use http::StatusCode;

use super::policy_path::open_for_policy;
use super::table::{AccessLevel, HttpRequest, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::message::{json, reply};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/chunking", "getChunking", AccessLevel::Tenant)
            .handler(handler!(call => show(call.app, call.caller, call.query())))
            .json_response::<api::EffectiveChunking>(200)
            .summary("Returns the effective chunking policy at a path, and all such policies in its tree.")
            .query([Parameter::text("path", "A file or directory. Default: the root.")]),
        Operation::put("/api/nfs/chunking", "setChunking", AccessLevel::Administrator)
            .handler(handler!(call => set(call.app, call.caller, call.request)))
            .json_body::<api::SetChunkingRequest>()
            .json_response::<api::EffectiveChunking>(200)
            .summary("Sets the chunking policy for new writes below a directory.")
            .errors([ErrorCode::NotFound, ErrorCode::TooLarge]),
    ]
}

async fn show(app: &Arc<App>, caller: Authenticated, query: Option<&str>) -> Result<Reply, HttpError> {
    let query = Query::parse(query)?;
    let path = TreePath::parse_unencoded(query.text("path").unwrap_or_default())?;
    let (path, caller) = open_for_policy(app, caller, path).await?;
    effective_policy(app, &caller, &path).await
}

async fn effective_policy(app: &App, caller: &Authenticated, path: &TreePath) -> Result<Reply, HttpError> {
    let found = app.deps.filer.call(token(caller), ChunkingAt { path: path.as_str().to_owned() }).await?;
    let tree_prefix = path.tree_prefix();
    // Report paths with the prefix that the request used, such as `tenant:NAME/`.
    let directory = |policy: DirectoryPolicy<Chunking>| api::DirectoryChunking {
        path: format!("/{tree_prefix}{}", policy.path),
        chunking: policy.value,
        since: api::Timestamp::from_unix_ms(policy.set_ms),
    };
    let body = api::EffectiveChunking {
        path: format!("/{tree_prefix}{}", path.as_str()),
        chunking: found.chunking,
        set_on: found.set_on.map(|directory| format!("/{tree_prefix}{directory}")),
        directories: found.directories.into_iter().map(directory).collect(),
    };
    Ok(reply::json(StatusCode::OK, &body))
}

async fn set(app: &Arc<App>, caller: Authenticated, request: HttpRequest) -> Result<Reply, HttpError> {
    let administrator = app.administrator(&caller).await?.principal;
    let api::SetChunkingRequest { path, chunking } = json::read(request.body).await?;
    let (path, target_caller) = open_for_policy(app, caller, TreePath::parse_unencoded(&path)?).await?;
    let path = path.into_directory();
    let tenant = target_caller.tree().unwrap_or(administrator.tenant);
    let policy = chunking.map_or("inherit", |chunking| chunking.as_str());
    tracing::info!(by = %administrator.id, %tenant, path = path.as_str(), policy, "chunking policy change requested");
    let change = Change::Chunking(SetChunking { tenant, path: path.as_str().to_owned(), chunking });
    // The change is idempotent. It is submitted as `caller`, not `target_caller`, so that the target tenant's
    // audit log shows the administrator's own tenant.
    app.deps.filer.administer(token(&caller), change, None).await?;
    effective_policy(app, &target_caller, &path).await
}
