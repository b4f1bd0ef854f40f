//! Routes that report lost data, list the affected files and abandon a volume.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hay_api as api;
use hay_cluster_client::filer::losses::{LossCursor, LossScope, LostFile, LostFilesQuery};
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::admin::volume_id;
use super::table::{AFTER, AccessLevel, DRY_RUN, Operation, Parameter, handler};
use super::tree;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::losses::losses_json;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::operations::abandon;

pub(super) fn operations() -> Vec<Operation> {
    let volume = Parameter::text("volume", "Considers only the losses in the volume with this ID.");
    let doubtful =
        Parameter::flag("doubtful", "Also lists the files with data in a volume that awaits an audit.");
    vec![
        Operation::get("/api/nfs/losses", "getLosses", AccessLevel::Administrator)
            .handler(handler!(call => report(call.app, &call.caller, call.query())))
            .json_response::<api::Losses>(200)
            .summary("Returns the volumes with data that cannot be read.")
            .query([volume])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/losses/files", "listAllLostFiles", AccessLevel::Administrator)
            .handler(handler!(call => all_files(call.app, &call.caller, call.query())))
            .json_response::<api::LostFilePage>(200)
            .summary("Lists the files and versions of all tenants that cannot be read.")
            .query([volume, doubtful, AFTER])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/lost/{*path}", "listLostFiles", AccessLevel::Viewer)
            .handler(handler!(call => files(call.app, call.caller, call.params.0, call.query())))
            .json_response::<api::LostFilePage>(200)
            .summary(
                "Lists the files and versions at a path that cannot be read. A path that ends in a slash \
                 selects everything below a directory.",
            )
            .query([volume, doubtful, AFTER])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/volumes/{volume}/abandon", "abandonVolume", AccessLevel::Administrator)
            .handler(handler!(call => abandon(call.app, &call.caller, call.params.0, call.query())))
            .json_response::<api::AbandonedVolume>(200)
            .summary("Gives up the data in a volume that cannot be read. Readable data stays.")
            .query([DRY_RUN])
            .errors([ErrorCode::PreconditionFailed]),
    ]
}

async fn report(app: &Arc<App>, caller: &Authenticated, query: Option<&str>) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let volume = Query::parse(query)?.text("volume").map(volume_id).transpose()?;
    Ok(reply::json(StatusCode::OK, &losses_json(&app.deps.filer.losses(volume).await?)))
}

async fn all_files(app: &Arc<App>, caller: &Authenticated, query: Option<&str>) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    page(app, caller, LossScope::Cluster, "", query).await
}

async fn files(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let (path, caller) = tree::open(app, caller, TreePath::parse(raw_path)?).await?;
    page(app, &caller, LossScope::Path(path.as_str().to_owned()), &path.tree_prefix(), query).await
}

/// `tree_prefix` is how the request addressed another tenant or a shared namespace.
async fn page(
    app: &App,
    caller: &Authenticated,
    scope: LossScope,
    tree_prefix: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let query = Query::parse(query)?;
    let volume = query.text("volume").map(volume_id).transpose()?;
    let from = query.text("after").filter(|after| !after.is_empty()).map(parse_cursor).transpose()?;
    let with_doubtful = query.flag("doubtful")?;
    let query = LostFilesQuery { caller: token(caller), scope, volume, with_doubtful, from };
    let found = app.deps.filer.lost_files(query).await?;
    let to_json = |file: LostFile| api::LostFile {
        tenant: file.tree,
        path: format!("{tree_prefix}{}", file.path),
        version: file.version.map(|version| version.to_string()),
        size: file.size,
        volume: file.volume,
        abandoned: file.is_abandoned,
    };
    let next = found.next.map(|next| format!("{}.{}", next.chunk, URL_SAFE_NO_PAD.encode(next.key)));
    let files = found.files.into_iter().map(to_json).collect();
    Ok(reply::json(StatusCode::OK, &api::LostFilePage { files, next, auditing: found.is_auditing }))
}

fn parse_cursor(text: &str) -> Result<LossCursor, Failure> {
    let parse = |(chunk, key): (&str, &str)| {
        Some(LossCursor { key: URL_SAFE_NO_PAD.decode(key).ok()?, chunk: chunk.parse().ok()? })
    };
    let message = "parameter \"after\" is invalid; use the previous page's `next`";
    text.split_once('.').and_then(parse).ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, message))
}

async fn abandon(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let (volume, dry_run) = (volume_id(id)?, Query::parse(query)?.flag("dry_run")?);
    let dropped = if dry_run {
        abandon::check(app, volume).await?
    } else {
        tracing::warn!(by = %admin_id, %volume, "volume abandonment requested");
        abandon::abandon(app, volume).await?
    };
    Ok(reply::json(StatusCode::OK, &api::AbandonedVolume { volume, dry_run, dropped }))
}
