//! DELETE of files and directories.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::Intent;
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;
use http::request::Parts;

use super::table::{AccessLevel, NO_FOLLOW, Operation, Parameter, WRITE_OPTIONS, handler};
use super::tree;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::conditions::{Conditions, unsatisfiable_if_match};
use crate::message::request::idempotency;
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::meters::RouteLabel;
use crate::operations::entries::{DeleteParams, delete_entry};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::delete("/api/nfs/files/{*path}", "removeFile", AccessLevel::Editor)
            .handler(handler!(call => remove(call.app, call.caller, call.params.0, &call.request.head)))
            .json_response::<api::RemoveResult>(200)
            .empty_response(204)
            .summary("Deletes a file or an empty directory, or with `recursive` a directory tree.")
            .query([Parameter::flag("recursive", "Also deletes everything below the directory.")])
            .headers([Parameter::text("If-Match", "A list of ETags, or `*`. The file must match.")])
            .headers([WRITE_OPTIONS, NO_FOLLOW])
            .idempotent()
            .errors([
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::DirectoryNotEmpty,
                ErrorCode::PreconditionFailed,
                ErrorCode::IsLink,
            ])
            .label(RouteLabel::Delete),
    ]
}

pub(super) async fn remove(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let (path, caller) = tree::open_for(app, caller, TreePath::parse(raw_path)?, Intent::Delete).await?;
    let conditions = Conditions::parse_for_write(&head.headers)?;
    let recursive = Query::parse(head.uri.query())?.flag("recursive")?;
    let idempotency_key = idempotency::key(&head.headers)?;
    if path.is_mount() {
        let message = "cannot delete the mount of a shared namespace; use `hay namespace leave` or `hay namespace delete`";
        return Err(Failure::new(ErrorCode::InvalidPath, message).into());
    }
    if path.is_root() {
        return Err(Failure::new(ErrorCode::InvalidPath, "cannot delete the root directory").into());
    }
    if conditions.is_unsatisfiable() {
        app.whoami(&caller).await?;
        return Err(unsatisfiable_if_match().into());
    }
    let condition = conditions.to_write_condition();
    let params = DeleteParams { path: path.as_str(), recursive, condition, idempotency_key };
    let removed = delete_entry(app, &caller, params).await?;
    Ok(match recursive {
        true => reply::json(StatusCode::OK, &api::RemoveResult { removed }),
        false => reply::empty(StatusCode::NO_CONTENT),
    })
}
