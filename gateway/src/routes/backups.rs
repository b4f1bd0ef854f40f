//! Metadata backup routes. They require an administrator, because a backup covers all tenants.

use std::sync::Arc;
use std::time::Duration;

use hay_api as api;
use hay_cluster_client::filer::{Backup, BackupsChange};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::BackupId;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};

use super::table::{AccessLevel, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::{BACKUP_RETENTION_DEFAULT, BACKUP_RETENTION_S_MAX};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::message::request::query::Query;
use crate::operations::backup::store_part;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/backups", "listBackups", AccessLevel::Administrator)
            .handler(handler!(call => backups(call.app, &call.caller, &Method::GET, None)))
            .json_response::<api::BackupList>(200)
            .summary("Lists the retained metadata backups."),
        Operation::post("/api/nfs/backups", "beginBackup", AccessLevel::Administrator)
            .handler(handler!(call => backups(call.app, &call.caller, &Method::POST, call.query())))
            .json_response::<api::BackupList>(200)
            .summary(
                "Starts a metadata backup and retains the data it references. Returns the same list as \
                 `listBackups`.",
            )
            .query([
                Parameter::number(
                    "keep",
                    1,
                    BACKUP_RETENTION_S_MAX,
                    "Retention in seconds. Default: one week.",
                ),
                Parameter::text("id", "A client-chosen UUID. Repeating it renews that backup's retention."),
            ])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::delete("/api/nfs/backups/{id}", "releaseBackup", AccessLevel::Administrator)
            .handler(handler!(call => release(call.app, &call.caller, call.params.0)))
            .empty_response(204)
            .summary("Releases the data retained for a backup."),
        Operation::get("/api/nfs/backups/{id}/rows", "readBackup", AccessLevel::Administrator)
            .handler(handler!(call => export(call.app, &call.caller, call.params.0, call.query())))
            .binary_response("application/octet-stream", [200])
            .summary("Returns the next bytes of a backup, or an empty body past its end.")
            .query([Parameter::number("from", 0, usize::MAX, "Byte offset to read from.")])
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/backups/{id}/volumes", "storeBackup", AccessLevel::Administrator)
            .handler(handler!(call => store(call.app, &call.caller, call.params.0, call.query())))
            .json_response::<api::StoredBackupPart>(200)
            .summary(
                "Stores a part of a backup in a volume. A final call without `part` stores a descriptor.",
            )
            .query([Parameter::number("part", 1, u32::MAX as usize, "Number of the 1 MiB part, from 1.")])
            .errors([ErrorCode::NotFound, ErrorCode::KeyUnavailable]),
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

/// Lists the retained backups. `POST` starts a new one first.
pub(super) async fn backups(
    app: &Arc<App>,
    caller: &Authenticated,
    method: &Method,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let mut change = None;
    if *method == Method::POST {
        let query = Query::parse(query)?;
        let retention_s =
            query.seconds("keep", BACKUP_RETENTION_DEFAULT.as_secs() as usize, 1, BACKUP_RETENTION_S_MAX)?;
        let id = query.text("id").map(parse_backup_id).transpose()?;
        let id = id.unwrap_or_else(|| BackupId::from_random(app.deps.random.u128()));
        tracing::info!(by = %admin_id, %id, "metadata backup requested");
        change = Some(BackupsChange::Begin(id, Duration::from_secs(retention_s as u64)));
    }
    let retained = app.deps.filer.backups(Some(token(caller)), change).await?;
    let backups = retained.iter().map(backup_json).collect();
    Ok(reply::json(StatusCode::OK, &api::BackupList { backups }))
}

/// Releases the data retained for a backup.
pub(super) async fn release(app: &Arc<App>, caller: &Authenticated, id: &str) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let id = parse_backup_id(id)?;
    tracing::info!(by = %admin_id, %id, "metadata backup release requested");
    app.deps.filer.backups(Some(token(caller)), Some(BackupsChange::Release(id))).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Returns the next bytes of a backup, starting at byte `from=`, or an empty body past its end.
pub(super) async fn export(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let query = Query::parse(query)?;
    let from = query.text("from").unwrap_or("0").parse::<u64>();
    let from = from.map_err(|_| Failure::new(ErrorCode::InvalidArgument, "`from` must be a byte offset"))?;
    let data = app.deps.filer.read_backup(parse_backup_id(id)?, from).await?;
    let mut reply = Response::new(ReplyBody::full(data));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(reply)
}

/// Stores part `part=` (from 1) of a backup in a volume. Without `part`, stores the descriptor, which must
/// come last.
pub(super) async fn store(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let id = parse_backup_id(id)?;
    let number = Query::parse(query)?.count("part", 0, u32::MAX as usize)? as u32;
    Ok(reply::json(StatusCode::OK, &store_part(app, Some(token(caller)), id, number).await?))
}
