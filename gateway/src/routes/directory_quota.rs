//! Routes for the quota of a bucket or another directory.

use hay_api as api;
use hay_cluster_client::filer::buckets::DirectoryQuota;
use hay_cluster_client::filer::requests::QuotaAt;
use hay_cluster_client::filer::{Change, Whoami};
use hay_common::error::{ErrorCode, Failure};

use super::call::Call;
use super::policy_path::open_for_policy;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_DIRECTORY_QUOTA, show(call)), serve!(SET_DIRECTORY_QUOTA, set(call, identity, body))]
}

pub(super) fn to_json(quota: DirectoryQuota) -> api::DirectoryQuota {
    api::DirectoryQuota { limit_bytes: quota.limit_bytes, used_bytes: quota.used_bytes }
}

fn directory(query: &Query) -> Result<TreePath, Failure> {
    let path = TreePath::parse_unencoded(query.text(api::PATH))?;
    if path.is_address() {
        let message = "snapshots, versions and the trash have no quota of their own; name a directory";
        return Err(Failure::new(ErrorCode::InvalidPath, message));
    }
    Ok(path.into_directory())
}

async fn show(call: Call<'_>) -> Result<api::DirectoryQuotaStatus, HttpError> {
    let (path, caller) = tree::open(call.app, call.caller, directory(call.query)?).await?;
    let filer = &call.app.deps.filer;
    let with_parents = call.query.flag(api::ENCLOSING);
    let quota = filer.call(token(&caller), QuotaAt { path: path.into_string(), with_parents }).await?;
    Ok(api::DirectoryQuotaStatus { quota: quota.map(to_json) })
}

async fn set(call: Call<'_>, identity: Whoami, body: api::SetDirectoryQuotaRequest) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let path = directory(call.query)?;
    let (path, in_tree) = open_for_policy(app, caller, path).await?;
    let api::SetDirectoryQuotaRequest { limit_bytes, .. } = body;
    let tenant = in_tree.tree().unwrap_or(identity.principal.tenant);
    let change = Change::SetDirectoryQuota { tenant, path: path.into_string(), limit_bytes };
    app.deps.filer.administer(token(&caller), change, None).await?;
    Ok(())
}
