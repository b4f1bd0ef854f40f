//! Routes for the directories in which a tenant audits its own reads and deletes.

use hay_api as api;
use hay_cluster_client::filer::Change;
use hay_cluster_client::filer::requests::AuditedDirectories;
use hay_common::error::ErrorCode;
use http::StatusCode;

use super::policy_path::open_for_policy;
use super::table::{AccessLevel, Call, Operation, Parameter, handler};
use super::undo::selected_path;
use crate::identity::auth::token;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::query::Query;

const ROUTE: &str = "/api/nfs/audit/directories";
const DIRECTORY: Parameter = Parameter::text("path", "The directory, or `/` for the whole tree.").required();

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get(ROUTE, "listAuditedDirectories", AccessLevel::Tenant)
            .handler(handler!(call => list(call)))
            .json_response::<api::AuditedDirectories>(200)
            .summary("Lists the audited directories of a tree.")
            .query([Parameter::text("path", "Any path in the tree. Default: `/`.")]),
        Operation::put(ROUTE, "enableAuditing", AccessLevel::TenantWriter)
            .handler(handler!(call => set(call, true)))
            .json_response::<api::AuditedDirectories>(200)
            .summary("Records the tenant's own reads, overwrites, deletes and renames below a directory.")
            .query([DIRECTORY])
            .errors([ErrorCode::NotFound, ErrorCode::TooLarge]),
        Operation::delete(ROUTE, "disableAuditing", AccessLevel::TenantWriter)
            .handler(handler!(call => set(call, false)))
            .json_response::<api::AuditedDirectories>(200)
            .summary("Ends the auditing of a directory. Its records stay.")
            .query([DIRECTORY])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
    ]
}

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let (path, caller) = open_for_policy(call.app, call.caller, selected_path(&call.request.head)?).await?;
    let mut body = api::AuditedDirectories::default();
    for directory in call.app.deps.filer.call(token(&caller), AuditedDirectories {}).await? {
        let since = api::Timestamp::from_unix_ms(directory.set_ms);
        body.directories.push(api::AuditedDirectory {
            path: format!("/{}{}", path.tree_prefix(), directory.path),
            since,
        });
    }
    Ok(reply::json(StatusCode::OK, &body))
}

async fn set(call: Call<'_>, is_on: bool) -> Result<Reply, HttpError> {
    let home = call.app.whoami(&call.caller).await?.principal.tenant;
    Query::parse(call.query())?
        .required("path", "parameter \"path\" is missing; use `/` for the whole tree")?;
    let (path, in_tree) = open_for_policy(call.app, call.caller, selected_path(&call.request.head)?).await?;
    let change = Change::AuditDirectory {
        tenant: in_tree.tree().unwrap_or(home),
        path: path.into_directory().into_string(),
        is_on,
    };
    call.app.deps.filer.administer(token(&call.caller), change, None).await?;
    list(call).await
}
