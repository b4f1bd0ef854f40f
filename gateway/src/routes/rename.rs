//! The route that renames files and directories.

use hay_api as api;
use hay_cluster_client::filer::Intent;
use hay_common::error::ErrorCode;

use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::message::reply::HttpError;
use crate::message::request::conditions::{Conditions, Tags, unsatisfiable_if_match};
use crate::message::request::path::TreePath;
use crate::operations::entries::{RenameParams, rename_entry};

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(RENAME, rename(call, body))]
}

/// Renames the entry at `from`, to which `If-Match` applies.
async fn rename(call: Call<'_>, body: api::RenameRequest) -> Result<api::RenameResult, HttpError> {
    let Call { app, caller, .. } = call;
    let conditions = Conditions::parse_for_write(&call.head.headers)?;
    if conditions.if_none_match != Tags::Absent {
        let message = "If-None-Match is not supported for a rename; the destination is replaced only with \"replace\": true";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    }
    if conditions.is_unsatisfiable() {
        return Err(unsatisfiable_if_match().into());
    }
    let idempotency_key = call.idempotency_key.map(str::to_owned);
    let api::RenameRequest { from, to, replace } = body;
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
    Ok(api::RenameResult { from, to, replaced })
}
