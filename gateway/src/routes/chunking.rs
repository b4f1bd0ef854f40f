//! Routes for the per-directory chunking policy.

use hay_api as api;
use hay_cluster_client::filer::requests::ChunkingAt;
use hay_cluster_client::filer::{Change, DirectoryPolicy, SetChunking, Whoami};
use hay_common::chunking::Chunking;

use super::call::Call;
use super::policy_path::open_for_policy;
use super::table::{Operation, serve};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::path::TreePath;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_CHUNKING, show(call)), serve!(SET_CHUNKING, set(call, identity, body))]
}

async fn show(call: Call<'_>) -> Result<api::EffectiveChunking, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, caller) = open_for_policy(app, caller, call.selected_path()?).await?;
    effective_policy(app, &caller, &path).await
}

async fn effective_policy(
    app: &App,
    caller: &Authenticated,
    path: &TreePath,
) -> Result<api::EffectiveChunking, HttpError> {
    let found = app.deps.filer.call(token(caller), ChunkingAt { path: path.as_str().to_owned() }).await?;
    let tree_prefix = path.tree_prefix();
    // Report paths with the prefix that the request used, such as `tenant:NAME/`.
    let directory = |policy: DirectoryPolicy<Chunking>| api::DirectoryChunking {
        path: format!("/{tree_prefix}{}", policy.path),
        chunking: policy.value,
        since: api::Timestamp::from_unix_ms(policy.set_ms),
    };
    Ok(api::EffectiveChunking {
        path: format!("/{tree_prefix}{}", path.as_str()),
        chunking: found.chunking,
        set_on: found.set_on.map(|directory| format!("/{tree_prefix}{directory}")),
        directories: found.directories.into_iter().map(directory).collect(),
    })
}

async fn set(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetChunkingRequest,
) -> Result<api::EffectiveChunking, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetChunkingRequest { path, chunking } = body;
    let (path, target_caller) = open_for_policy(app, caller, TreePath::parse_unencoded(&path)?).await?;
    let path = path.into_directory();
    let tenant = target_caller.tree().unwrap_or(identity.principal.tenant);
    let policy = chunking.map_or("inherit", |chunking| chunking.as_str());
    tracing::info!(by = %identity.principal.id, %tenant, path = path.as_str(), policy, "chunking policy change requested");
    let change = Change::Chunking(SetChunking { tenant, path: path.as_str().to_owned(), chunking });
    // The change is idempotent. It is submitted as `caller`, not `target_caller`, so that the target tenant's
    // audit log shows the administrator's own tenant.
    app.deps.filer.administer(token(&caller), change, None).await?;
    effective_policy(app, &target_caller, &path).await
}
