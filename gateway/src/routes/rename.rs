//! The route that renames files and directories.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::Intent;
use hay_common::error::ErrorCode;
use http::StatusCode;

use super::table::{AccessLevel, HttpRequest, NO_FOLLOW, Operation, Parameter, WRITE_OPTIONS, handler};
use super::tree;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::conditions::{Conditions, Tags, unsatisfiable_if_match};
use crate::message::request::idempotency;
use crate::message::request::path::TreePath;
use crate::message::{json, reply};
use crate::operations::entries::{RenameParams, rename_entry};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/rename", "rename", AccessLevel::Editor)
            .handler(handler!(call => rename(call.app, call.caller, call.request)))
            .json_body::<api::RenameRequest>()
            .json_response::<api::RenameResult>(200)
            .summary("Renames a file or directory atomically.")
            .headers([Parameter::text("If-Match", "A list of ETags, or `*`. The file at `from` must match.")])
            .headers([WRITE_OPTIONS, NO_FOLLOW])
            .idempotent()
            .errors([
                ErrorCode::AlreadyExists,
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::DirectoryNotEmpty,
                ErrorCode::PreconditionFailed,
                ErrorCode::QuotaExceeded,
                ErrorCode::IsLink,
                ErrorCode::Overloaded,
            ]),
    ]
}

/// Renames the entry at `from`, to which `If-Match` applies.
pub(super) async fn rename(
    app: &Arc<App>,
    caller: Authenticated,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let headers = &request.head.headers;
    app.whoami(&caller).await?;
    let conditions = Conditions::parse_for_write(headers)?;
    if conditions.if_none_match != Tags::Absent {
        let message = "If-None-Match is not supported for a rename; the destination is replaced only with \"replace\": true";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    }
    if conditions.is_unsatisfiable() {
        return Err(unsatisfiable_if_match().into());
    }
    let idempotency_key = idempotency::key(headers)?;
    let api::RenameRequest { from, to, replace } = json::read(request.body).await?;
    let (from, from_caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&from)?, Intent::Write).await?;
    let (to, to_caller) = tree::open_for(app, caller, TreePath::parse_unencoded(&to)?, Intent::Write).await?;
    if from_caller.tree() != to_caller.tree() {
        let message =
            "cannot rename between tenants or shared namespaces; copy the file and delete the original";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    }
    let condition = conditions.to_write_condition();
    let params = RenameParams { from: from.as_str(), to: to.as_str(), replace, condition, idempotency_key };
    let replaced = rename_entry(app, &from_caller, params).await?;
    let [from, to] = [from, to].map(|path| format!("{}{}", path.tree_prefix(), path.as_str()));
    Ok(reply::json(StatusCode::OK, &api::RenameResult { from, to, replaced }))
}
