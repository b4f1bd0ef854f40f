//! Metadata backup routes. They require an administrator, because a backup covers all tenants.

use hay_api as api;
use hay_cluster_client::filer::{Backup, BackupsChange};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::BackupId;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};

use super::call::Call;
use super::table::{Operation, serve, serve_custom};
use crate::identity::auth::token;
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::operations::backup::store_part;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_BACKUPS, list(call)),
        serve!(BEGIN_BACKUP, begin(call)),
        serve!(RELEASE_BACKUP, release(call)),
        serve_custom!(READ_BACKUP, |call| export(call)),
        serve!(STORE_BACKUP, store(call)),
    ]
}

fn backup_json(backup: &Backup) -> api::Backup {
    api::Backup {
        id: backup.id,
        taken: api::Timestamp::from_unix_ms(backup.taken_ms),
        remaining_s: backup.remaining_ms.map(|ms| ms / 1_000),
        restored_from: backup.is_source,
        bytes: backup.export.map(|(bytes, _)| bytes),
        sha256: backup.export.map(|(_, digest)| hex::encode(digest)),
        in_progress: backup.is_exporting,
        in_volumes: backup.in_volumes,
        problem: Some(backup.problem.clone()).filter(|problem| !problem.is_empty()),
    }
}

fn parse_backup_id(text: &str) -> Result<BackupId, Failure> {
    text.parse().map_err(|error| Failure::new(ErrorCode::InvalidArgument, format!("{error}")))
}

async fn list(call: Call<'_>) -> Result<api::BackupList, HttpError> {
    call.app.administrator(&call.caller).await?;
    retained(call, None).await
}

async fn begin(call: Call<'_>) -> Result<api::BackupList, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let retention = call.query.duration(api::KEEP);
    let id = call.query.optional(api::BACKUP_ID).map(parse_backup_id).transpose()?;
    let id = id.unwrap_or_else(|| BackupId::from_random(call.app.deps.random.u128()));
    tracing::info!(by = %admin_id, %id, "metadata backup requested");
    retained(call, Some(BackupsChange::Begin(id, retention))).await
}

/// Lists the backups that are retained after `change`.
async fn retained(call: Call<'_>, change: Option<BackupsChange>) -> Result<api::BackupList, HttpError> {
    let backups = call.app.deps.filer.backups(Some(token(&call.caller)), change).await?;
    Ok(api::BackupList { backups: backups.iter().map(backup_json).collect() })
}

/// Releases the data retained for a backup.
async fn release(call: Call<'_>) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let admin_id = app.administrator(&caller).await?.principal.id;
    let id = parse_backup_id(call.name)?;
    tracing::info!(by = %admin_id, %id, "metadata backup release requested");
    app.deps.filer.backups(Some(token(&caller)), Some(BackupsChange::Release(id))).await?;
    Ok(())
}

/// Returns the next bytes of a backup, starting at byte `from=`, or an empty body past its end.
async fn export(call: Call<'_>) -> Result<Reply, HttpError> {
    call.app.administrator(&call.caller).await?;
    let from = call.query.number(api::BACKUP_OFFSET) as u64;
    let data = call.app.deps.filer.read_backup(parse_backup_id(call.name)?, from).await?;
    let mut reply = Response::new(ReplyBody::full(data));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(reply)
}

/// Stores part `part=` (from 1) of a backup in a volume. Without `part`, stores the descriptor, which must
/// come last.
async fn store(call: Call<'_>) -> Result<api::StoredBackupPart, HttpError> {
    let Call { app, caller, .. } = call;
    app.administrator(&caller).await?;
    let id = parse_backup_id(call.name)?;
    let number = call.query.number(api::BACKUP_PART) as u32;
    Ok(store_part(app, Some(token(&caller)), id, number).await?)
}
