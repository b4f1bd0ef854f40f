//! DELETE of files and directories.

use hay_api as api;
use hay_cluster_client::filer::Intent;
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::call::Call;
use super::table::{Operation, serve_custom};
use super::tree;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::conditions::{Conditions, unsatisfiable_if_match};
use crate::message::request::path::TreePath;
use crate::meters::RouteLabel;
use crate::operations::entries::{DeleteParams, delete_entry};

pub(super) fn operations() -> Vec<Operation> {
    vec![serve_custom!(REMOVE_FILE, |call| remove(call, call.path()?)).label(RouteLabel::Delete)]
}

async fn remove(call: Call<'_>, path: TreePath) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, caller) = tree::open_for(app, caller, path, Intent::Delete).await?;
    let conditions = Conditions::parse_for_write(&call.head.headers)?;
    let recursive = call.query.flag(api::RECURSIVE);
    let idempotency_key = call.idempotency_key.map(str::to_owned);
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
