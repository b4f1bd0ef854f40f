//! Routes that report lost data, list the affected files and abandon a volume.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hay_api as api;
use hay_cluster_client::filer::losses::{LossCursor, LossScope, LostFile, LostFilesQuery};
use hay_common::error::{ErrorCode, Failure};

use super::admin::volume_id;
use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::message::reply::losses::losses_json;
use crate::message::request::path::TreePath;
use crate::operations::abandon;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_LOSSES, report(call)),
        serve!(LIST_ALL_LOST_FILES, all_files(call)),
        serve!(LIST_LOST_FILES, files(call, path)),
        serve!(ABANDON_VOLUME, abandon(call)),
    ]
}

async fn report(call: Call<'_>) -> Result<api::Losses, HttpError> {
    call.app.administrator(&call.caller).await?;
    let volume = call.query.optional(api::VOLUME).map(volume_id).transpose()?;
    Ok(losses_json(&call.app.deps.filer.losses(volume).await?))
}

async fn all_files(call: Call<'_>) -> Result<api::LostFilePage, HttpError> {
    call.app.administrator(&call.caller).await?;
    page(call, LossScope::Cluster, "").await
}

async fn files(call: Call<'_>, path: TreePath) -> Result<api::LostFilePage, HttpError> {
    let (path, caller) = tree::open(call.app, call.caller, path).await?;
    page(Call { caller, ..call }, LossScope::Path(path.as_str().to_owned()), &path.tree_prefix()).await
}

/// `tree_prefix` is how the request addressed another tenant or a shared namespace.
async fn page(call: Call<'_>, scope: LossScope, tree_prefix: &str) -> Result<api::LostFilePage, HttpError> {
    let volume = call.query.optional(api::VOLUME).map(volume_id).transpose()?;
    let from = call.query.non_empty(api::AFTER).map(parse_cursor).transpose()?;
    let with_doubtful = call.query.flag(api::DOUBTFUL);
    let query = LostFilesQuery { caller: token(&call.caller), scope, volume, with_doubtful, from };
    let found = call.app.deps.filer.lost_files(query).await?;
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
    Ok(api::LostFilePage { files, next, auditing: found.is_auditing })
}

fn parse_cursor(text: &str) -> Result<LossCursor, Failure> {
    let parse = |(chunk, key): (&str, &str)| {
        Some(LossCursor { key: URL_SAFE_NO_PAD.decode(key).ok()?, chunk: chunk.parse().ok()? })
    };
    let message = "parameter \"after\" is invalid; use the previous page's `next`";
    text.split_once('.').and_then(parse).ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, message))
}

async fn abandon(call: Call<'_>) -> Result<api::AbandonedVolume, HttpError> {
    let Call { app, caller, .. } = call;
    let admin_id = app.administrator(&caller).await?.principal.id;
    let volume = volume_id(call.name)?;
    let dry_run = call.query.flag(api::DRY_RUN);
    let dropped = if dry_run {
        abandon::check(app, volume).await?
    } else {
        tracing::warn!(by = %admin_id, %volume, "volume abandonment requested");
        abandon::abandon(app, volume).await?
    };
    Ok(api::AbandonedVolume { volume, dry_run, dropped })
}
