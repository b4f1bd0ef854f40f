//! Routes for the quota of a bucket or another directory.

use hay_api as api;
use hay_cluster_client::filer::Change;
use hay_cluster_client::filer::buckets::DirectoryQuota;
use hay_cluster_client::filer::requests::QuotaAt;
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::policy_path::open_for_policy;
use super::table::{AccessLevel, Call, Operation, Parameter, handler};
use super::tree;
use crate::identity::auth::token;
use crate::message::json;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;

const ROUTE: &str = "/api/nfs/directory-quota";
const PATH: Parameter = Parameter::text("path", "A bucket or another directory.").required();

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get(ROUTE, "getDirectoryQuota", AccessLevel::Viewer)
            .handler(handler!(call => show(call)))
            .json_response::<api::DirectoryQuotaStatus>(200)
            .summary("Returns a directory's quota and its exact usage.")
            .query([
                PATH,
                Parameter::flag("enclosing", "Also finds the quota of a readable directory above it."),
            ]),
        Operation::put(ROUTE, "setDirectoryQuota", AccessLevel::TenantWriter)
            .handler(handler!(call => set(call)))
            .json_body::<api::SetDirectoryQuotaRequest>()
            .empty_response(204)
            .summary("Sets or removes a directory's quota. Existing data is counted in the background.")
            .query([PATH])
            .errors([ErrorCode::NotFound, ErrorCode::InvalidPath, ErrorCode::PreconditionFailed]),
    ]
}

pub(super) fn to_json(quota: DirectoryQuota) -> api::DirectoryQuota {
    api::DirectoryQuota { limit_bytes: quota.limit_bytes, used_bytes: quota.used_bytes }
}

fn directory(query: &Query) -> Result<TreePath, Failure> {
    let path = query.required("path", "parameter \"path\" is missing; name a directory, such as /photos")?;
    let path = TreePath::parse_unencoded(path)?;
    if path.is_address() {
        let message = "snapshots, versions and the trash have no quota of their own; name a directory";
        return Err(Failure::new(ErrorCode::InvalidPath, message));
    }
    Ok(path.into_directory())
}

async fn show(call: Call<'_>) -> Result<Reply, HttpError> {
    let query = Query::parse(call.query())?;
    let (path, caller) = tree::open(call.app, call.caller, directory(&query)?).await?;
    let filer = &call.app.deps.filer;
    let with_parents = query.flag("enclosing")?;
    let quota = filer.call(token(&caller), QuotaAt { path: path.into_string(), with_parents }).await?;
    Ok(reply::json(StatusCode::OK, &api::DirectoryQuotaStatus { quota: quota.map(to_json) }))
}

async fn set(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let home = app.whoami(&caller).await?.principal.tenant;
    let path = directory(&Query::parse(request.head.uri.query())?)?;
    let (path, in_tree) = open_for_policy(app, caller, path).await?;
    let api::SetDirectoryQuotaRequest { limit_bytes, .. } = json::read(request.body).await?;
    let tenant = in_tree.tree().unwrap_or(home);
    let change = Change::SetDirectoryQuota { tenant, path: path.into_string(), limit_bytes };
    app.deps.filer.administer(token(&caller), change, None).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
